//! Relaxes the source's settings of lost topics during their copy, because those settings could
//! refuse, change or delete restored records. The final values are first stored in the checkpoint
//! of each topic's first partition, so that any later run can put them back.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::configs::{Setting, SettingsResource};
use client::admin::{Admin, TIMEOUT};
use client::wait::Wait;

use super::checkpoint::restoration::SettingChanges;
use super::context::BackfillContext;
use super::error::{Error, Result};
use super::topics::partition::PartitionPair;
use crate::codes::FailbackFailure;

const POLL_PAUSE: Duration = Duration::from_millis(100);
/// The number of topics that one request changes.
const TOPICS_MAX: usize = 500;
const NO_TIME_LIMIT: &str = "9223372036854775807";

/// Each of these applies only if the source knows it. Compaction would also refuse the padding.
const RELAXED: [(&str, &str); 8] = [
    ("cleanup.policy", "delete"),
    ("max.message.bytes", "2147483000"),
    ("message.timestamp.after.max.ms", NO_TIME_LIMIT),
    ("message.timestamp.before.max.ms", NO_TIME_LIMIT),
    ("message.timestamp.difference.max.ms", NO_TIME_LIMIT),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];

/// These delete nothing, like an empty `cleanup.policy`.
const KEEP_ALL: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

type Settings = BTreeMap<String, Setting>;

/// Whether a backfill has relaxed a topic with these settings. The unusual limit of sizes tells it
/// from a topic whose owner has lifted all limits.
pub(crate) fn is_relaxed(settings: &Settings) -> bool {
    relaxation(settings).is_empty()
}

/// The settings of a copy, as the source gets them. A copy has no `cleanup.policy` while a change
/// of it waits. Older brokers cannot take that, and either policy may delete what the source kept.
pub(crate) fn with_policy(mut settings: Settings) -> Settings {
    let policy = settings.get("cleanup.policy").and_then(|setting| setting.value.as_deref());
    if policy == Some("") {
        settings.extend(KEEP_ALL.map(|(key, value)| {
            let value = Some(value.to_owned());
            (key.to_owned(), Setting { value, is_default: false, is_explicit: true })
        }));
    }
    settings
}

/// Must follow the first checkpoints of a run, and precede its first write.
pub async fn relax(context: &BackfillContext<'_>, partitions: &mut [PartitionPair]) -> Result<()> {
    let lost = partitions.iter().filter(|partition| holds_final_settings(partition));
    let names: Vec<_> = lost.map(|partition| partition.topic.name().to_owned()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let ours = context.standby.topic_settings(&names).await?;
    let theirs = context.source.topic_settings(&names).await.map_err(Error::SourceSettings)?;
    let mut changes = BTreeMap::new();
    for partition in partitions.iter_mut().filter(|partition| holds_final_settings(partition)) {
        let name = partition.topic.name();
        let Some((ours, theirs)) = ours.get(name).zip(theirs.get(name)) else {
            return Err(FailbackFailure::SourceNotReady.into());
        };
        note_final_values(&mut partition.checkpoint.final_settings, ours, theirs);
        changes.insert(name.to_owned(), relaxation(theirs));
    }
    context.store.save(partitions).await?;
    Box::pin(apply(&context.source, changes)).await
}

/// Gives the lost topics their final settings. This must precede their applications' start.
pub async fn finish(context: &BackfillContext<'_>, partitions: &[PartitionPair]) -> Result<()> {
    let lost = partitions.iter().filter(|partition| holds_final_settings(partition));
    let changes = lost.map(|partition| {
        (partition.topic.name().to_owned(), partition.checkpoint.final_settings.clone())
    });
    Box::pin(apply(&context.source, changes.collect())).await
}

fn holds_final_settings(partition: &PartitionPair) -> bool {
    partition.topic.is_lost && partition.index() == 0
}

/// The changes that relax a topic with these settings.
fn relaxation(settings: &Settings) -> SettingChanges {
    let strict = RELAXED.into_iter().filter(|(key, value)| {
        settings.get(*key).is_some_and(|setting| setting.value.as_deref() != Some(*value))
    });
    strict.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect()
}

/// Adds the source's values that are about to be replaced to those that earlier runs have `noted`.
fn note_final_values(noted: &mut SettingChanges, ours: &Settings, theirs: &Settings) {
    if noted.is_empty() && is_relaxed(theirs) {
        // The checkpoint with the source's own values was given up.
        let ours = with_policy(ours.clone());
        let known = RELAXED.into_iter().filter(|(key, _)| theirs.contains_key(*key));
        noted.extend(known.map(|(key, _)| {
            let our_value = ours.get(key).and_then(|setting| setting.value.clone());
            (key.to_owned(), our_value)
        }));
    }
    for key in relaxation(theirs).into_keys() {
        let Setting { value, is_explicit, .. } = &theirs[&key];
        noted.insert(key, value.clone().filter(|_| *is_explicit));
    }
}

/// Changes the topics, and waits until every broker has the new values.
async fn apply(source: &Admin, mut topics: BTreeMap<String, SettingChanges>) -> Result<()> {
    topics.retain(|_, changes| !changes.is_empty());
    if topics.is_empty() {
        return Ok(());
    }
    let resources = topics.iter().map(|(name, changes)| {
        (SettingsResource::topic(name), changes.clone().into_iter().collect::<Vec<_>>())
    });
    for part in resources.collect::<Vec<_>>().chunks(TOPICS_MAX) {
        source.ensure_configs(part).await.map_err(Error::at_source)?;
    }
    let poll = || source.retry(|| are_in_force(source, &topics));
    let applied = Wait::new(TIMEOUT, POLL_PAUSE).try_until(poll, |is_applied| *is_applied).await;
    if !applied.map_err(Error::SourceSettings)? {
        let message = "some brokers have not applied the topics' new settings".to_owned();
        return Err(Error::at_source(client::Error::Failed(message)));
    }
    Ok(())
}

async fn are_in_force(
    source: &Admin,
    topics: &BTreeMap<String, SettingChanges>,
) -> client::Result<bool> {
    let names: Vec<_> = topics.keys().cloned().collect();
    let keys = RELAXED.map(|(key, _)| key);
    for broker in source.brokers().await? {
        let found = source.topic_settings_at(Some(broker), &names, Some(&keys)).await?;
        for (name, changes) in topics {
            let explicit = |key| {
                found.get(name)?.get(key).filter(|setting| setting.is_explicit)?.value.as_ref()
            };
            if changes.iter().any(|(key, value)| explicit(key) != value.as_ref()) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(value: &str, is_explicit: bool) -> Settings {
        let setting = Setting { value: Some(value.to_owned()), is_default: false, is_explicit };
        Settings::from([("retention.ms".to_owned(), setting)])
    }

    #[test]
    fn relaxed_value_never_becomes_the_final_one() {
        let final_value = |runs: &[Settings]| {
            let mut noted = SettingChanges::new();
            for theirs in runs {
                note_final_values(&mut noted, &retention("5", false), theirs);
            }
            noted["retention.ms"].clone()
        };
        let relaxed = || retention("-1", true);
        assert_eq!(final_value(&[retention("7", true), relaxed()]).unwrap(), "7");
        assert_eq!(final_value(&[retention("7", false), relaxed()]), None);
        assert_eq!(final_value(&[retention("7", true), retention("8", true)]).unwrap(), "8");
        assert_eq!(final_value(&[relaxed()]).unwrap(), "5");
    }
}
