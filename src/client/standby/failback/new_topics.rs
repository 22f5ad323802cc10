//! Prepares the topics that were created on the standby after a failover for their backfill.
//!
//! Each is attached to the mirror, created at the source, and attached again with the id that it
//! got there. The first step lets a later run recognise an empty topic at the source as its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::Properties;
use mirror::MirroringState;
use mirror::patterns::PatternSet;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use tokio::time::Instant;

use crate::admin::configs::Setting;
use crate::admin::offsets::{OffsetSpec, topic_names};
use crate::admin::topics::{TopicDescription, find, new_topic};
use crate::admin::{Admin, TIMEOUT};
use crate::mirrors::admin::MirrorAdmin;
use crate::mirrors::backfill::unmirrored::changed_since;
use crate::mirrors::rows::PartitionRow;
use crate::mirrors::stop::INCLUDE;
use crate::standby::settings::{EXCLUDE, StoredSettings};
use crate::topic::{Isolation, Topic};
use crate::{Error, Result};

/// Polling interval until the brokers describe the attached topics.
const PAUSE: Duration = Duration::from_millis(100);

/// The settings that decide which records a topic accepts and keeps, and with which timestamps.
const DECISIVE_KEYS: [&str; 5] = [
    "cleanup.policy",
    "max.message.bytes",
    "message.timestamp.type",
    "retention.bytes",
    "retention.ms",
];

/// The topics that were never mirrored, and were created or written since the failover.
#[derive(Debug, Default)]
pub struct NewTopics {
    /// Those that go to the source. The value says whether an earlier run has attached it.
    pub returning: BTreeMap<String, bool>,
    /// Those that the mirror's patterns or the operator's selection do not match. They may belong
    /// to other applications.
    pub unmatched: Vec<String>,
}

/// The topics that will be created at the source, and what prevents that.
#[derive(Debug, Default)]
pub struct Creation {
    /// The source has other topics with these names.
    pub conflicts: Vec<String>,
    /// The login may not create these topics at the source.
    pub denied: Vec<String>,
    /// Why the source refuses other topics.
    pub errors: Vec<Error>,
    /// The number of offsets in the topics, which is at least that of their records.
    pub records_max: i64,
    missing: Vec<CreatableTopic>,
    /// The topics that an earlier run has created.
    created: Vec<CreatableTopic>,
}

impl NewTopics {
    /// Finds the topics. `stopped` has the mirror's stopped partitions that it does not exclude.
    /// Those that are left behind count too, because they tell when the failover was.
    pub(super) async fn find(
        admin: &MirrorAdmin,
        settings: &StoredSettings,
        stopped: &[PartitionRow],
        left_behind: &[String],
        taken_along: &[String],
    ) -> Result<NewTopics> {
        let mut found = NewTopics::default();
        if stopped.is_empty() {
            return Ok(found);
        }
        for rows in stopped.chunk_by(|a, b| a.topic == b.topic) {
            if rows.iter().all(is_only_attached) && !left_behind.contains(&rows[0].topic) {
                found.returning.insert(rows[0].topic.clone(), true);
            }
        }
        let destination = Admin::new(admin.client().clone(), TIMEOUT);
        let mut topics = destination.all_topics().await?;
        if let Some(unknown) = taken_along.iter().find(|name| find(&topics, name).is_none()) {
            return Err(Error::Failed(format!("the standby has no topic {unknown}")));
        }
        let mirrored =
            BTreeSet::from_iter(admin.describe(None).await?.into_iter().map(|row| row.topic));
        topics.retain(|topic| {
            !topic.is_internal
                && !mirrored.contains(&topic.name)
                && !left_behind.contains(&topic.name)
        });
        let stop_times = stopped.iter().filter_map(|row| row.stop.failover.time_ms);
        let changed =
            topic_names(&Box::pin(changed_since(&destination, &topics, stop_times)).await?);
        let mut patterns = settings.list(INCLUDE);
        patterns.extend_from_slice(&stopped[0].mirror_status.stopped_patterns);
        let included = PatternSet::new(&patterns)?;
        let excluded = PatternSet::new(&settings.exclusions())?;
        for TopicDescription { name, .. } in topics {
            let is_named = taken_along.contains(&name);
            if excluded.matches(&name) && is_named {
                return Err(Error::Failed(format!("{EXCLUDE} excludes the topic {name}")));
            }
            if excluded.matches(&name) || !(is_named || changed.contains(&name)) {
                continue;
            }
            if is_named || included.matches(&name) {
                found.returning.insert(name, false);
            } else {
                found.unmatched.push(name);
            }
        }
        Ok(found)
    }

    /// Keeps the topics from returning that the operator has not selected.
    pub(super) fn restrict(&mut self, is_selected: impl Fn(&String) -> bool) {
        self.unmatched.extend(self.names().into_iter().filter(|name| !is_selected(name)));
        self.returning.retain(|name, _| is_selected(name));
    }

    /// The names of the returning topics.
    pub fn names(&self) -> Vec<String> {
        self.returning.keys().cloned().collect()
    }

    /// Checks that the source would accept the returning topics, and changes nothing. They get as
    /// many replicas as most of the `mirrored` topics have there, because the default is often 1.
    pub(super) async fn plan(
        &self,
        admin: &MirrorAdmin,
        source: &Admin,
        mirrored: &[String],
    ) -> Result<Creation> {
        let mut creation = Creation::default();
        if self.returning.is_empty() {
            return Ok(creation);
        }
        let destination = Admin::new(admin.client().clone(), TIMEOUT);
        let mut settings = destination.topic_settings(&self.names()).await?;
        let at_source = source.all_topics().await?;
        let replicas = usual_replicas(mirrored.iter().filter_map(|name| find(&at_source, name)));
        let topics = destination.topics(&self.names()).await?;
        creation.records_max = Box::pin(count_offsets(&destination, &topics)).await?;
        for topic in topics {
            let settings = settings.remove(&topic.name).unwrap_or_default();
            let definition = definition(&topic, &settings, replicas);
            if let Some(theirs) = find(&at_source, &topic.name) {
                match Box::pin(self.was_created_for(&topic, theirs, source)).await? {
                    true => creation.created.push(definition),
                    false => creation.conflicts.push(topic.name),
                }
                continue;
            }
            match source.validate_topic(definition.clone()).await {
                Ok(theirs) => {
                    creation.missing.push(with_our_defaults(definition, &settings, &theirs))
                }
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    creation.denied.push(topic.name);
                }
                Err(error) => creation.errors.push(error),
            }
        }
        Ok(creation)
    }

    /// Whether an earlier run has created the source's topic, or one that is just as good.
    async fn was_created_for(
        &self,
        ours: &TopicDescription,
        theirs: &TopicDescription,
        source: &Admin,
    ) -> Result<bool> {
        let is_attached = self.returning.get(&ours.name) == Some(&true);
        if !is_attached || ours.partitions.len() != theirs.partitions.len() {
            return Ok(false);
        }
        let ids = Vec::from_iter(theirs.topic_partitions());
        let ends = source.offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted)).await?;
        if ends.len() < ids.len() {
            return Err(Error::Failed(format!("topic {} has no leader on Kafka", ours.name)));
        }
        Ok(ends.values().all(|end| *end == 0))
    }
}

impl Creation {
    /// The name of each topic, and its number of partitions.
    pub(super) fn topics(&self) -> impl Iterator<Item = (&str, i32)> {
        self.missing.iter().chain(&self.created).map(|it| (it.name.as_str(), it.num_partitions))
    }

    /// Creates the topics at the source, and makes them stopped topics of the mirror.
    pub(super) async fn apply(
        &self,
        admin: &MirrorAdmin,
        mirror: &str,
        source: &Admin,
    ) -> Result<()> {
        for topic in &self.missing {
            admin.attach(mirror, &topic.name, TopicId::ZERO).await?;
            source.create_topic(topic.clone()).await?;
        }
        let mut source_ids = BTreeMap::new();
        for CreatableTopic { name, num_partitions, .. } in self.missing.iter().chain(&self.created)
        {
            let source_id = Topic::find(source.client(), name, *num_partitions).await?.id();
            admin.attach(mirror, name, source_id).await?;
            source_ids.insert(name, source_id);
        }
        let deadline = Instant::now() + TIMEOUT;
        while let Some((name, _)) = source_ids.first_key_value() {
            if Instant::now() > deadline {
                return Err(Error::Failed(format!("topic {name} has not joined the mirror")));
            }
            tokio::time::sleep(PAUSE).await;
            let rows = admin.describe(Some(mirror)).await?;
            source_ids.retain(|name, id| {
                !rows.iter().any(|row| row.topic == **name && row.source.topic_id == Some(*id))
            });
        }
        Ok(())
    }
}

/// Whether the partition is stopped without ever having been mirrored or backfilled.
pub(super) fn is_only_attached(row: &PartitionRow) -> bool {
    row.is(MirroringState::Stopped)
        && row.stop.failover.time_ms.is_none()
        && row.backfill.is_none()
}

async fn count_offsets(destination: &Admin, topics: &[TopicDescription]) -> Result<i64> {
    let ids = Vec::from_iter(topics.iter().flat_map(TopicDescription::topic_partitions));
    let starts = destination.offsets(&ids, OffsetSpec::Earliest).await?;
    let ends = destination.offsets(&ids, OffsetSpec::Latest(Isolation::Uncommitted)).await?;
    Ok(ends.iter().map(|(id, end)| end - starts.get(id).unwrap_or(&0)).sum())
}

/// The median number of replicas of these topics.
fn usual_replicas<'a>(topics: impl Iterator<Item = &'a TopicDescription>) -> Option<i16> {
    let partitions = topics.filter_map(|topic| topic.partitions.first());
    let mut counts = Vec::from_iter(partitions.map(|partition| partition.replicas.len()));
    counts.sort_unstable();
    i16::try_from(*counts.get(counts.len() / 2)?).ok()
}

/// The topic for the source, with the settings that were set on it here.
fn definition(
    topic: &TopicDescription,
    settings: &BTreeMap<String, Setting>,
    replicas: Option<i16>,
) -> CreatableTopic {
    // Such a minimum would make the source refuse every write.
    let exceeds_replicas =
        |key: &str, value: &str| key == "min.insync.replicas" && value.parse().ok() > replicas;
    let explicit: Vec<(&str, &str)> = settings
        .iter()
        .filter(|(key, setting)| setting.is_explicit && !config::is_never_mirrored(key))
        .filter_map(|(key, setting)| Some((key.as_str(), setting.value.as_deref()?)))
        .filter(|(key, value)| !exceeds_replicas(key, value))
        .collect();
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    new_topic(&topic.name, partitions, replicas.unwrap_or(-1), &explicit)
}

/// Adds the decisive settings for which the source has another default. With a shorter retention,
/// for example, it would delete the records as soon as they have arrived.
fn with_our_defaults(
    mut topic: CreatableTopic,
    ours: &BTreeMap<String, Setting>,
    theirs: &Properties,
) -> CreatableTopic {
    for key in DECISIVE_KEYS {
        if let Some(Setting { value, is_explicit: false, .. }) = ours.get(key)
            && value.as_ref() != theirs.get(key)
        {
            topic
                .configs
                .push(CreatableTopicConfig { name: key.to_owned(), value: value.clone() });
        }
    }
    topic
}
