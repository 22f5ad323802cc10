//! Finds what a drain must ask about: the topics and groups that the source has deleted and this
//! cluster still has, and the settings that wait for the deletion delay. Any of them may be an
//! accident, and a source that has lost its offsets looks as if its groups were deleted.

mod remaining;
mod uncopied;

use std::collections::BTreeMap;

use mirror::patterns::PatternSet;
use mirror::problem::Problem;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{UnmirroredTopic, WaitingDeletion};
use raft::ResourceKind;

use super::context::MirrorContext;
use super::error::Error;
use super::offsets::expiry;
use super::settings::drained::DrainedSettings;
use super::source::{self, CallError, SOURCE_TIMEOUT};
use super::sync_status::OffsetSyncReason;
use super::{locate, settings};

/// Selects topics by their names.
type Selection<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// The deletions in the topics of `check`. Only the mirror's coordinator knows the settings.
pub(crate) async fn find(
    context: &MirrorContext,
    check: &SourceCheck,
    unmirrored: &[UnmirroredTopic],
) -> Result<Vec<WaitingDeletion>, Error> {
    let patterns = PatternSet::new(&check.patterns)?;
    let is_named = |name: &str| check.topics.iter().any(|topic| topic == name);
    let is_selected = |name: &str| patterns.matches(name) || is_named(name);
    let read = Box::pin(read_settings(context, &is_selected)).await;
    let read =
        read.map_err(|error| Problem::SettingsCopyFailed { cause: error.problem().into() })?;
    let mut settings = waiting_settings(context, &is_selected);
    let mut groups = deleted_groups(context, &is_selected).await?;

    let image = context.host.image();
    let mut deletions = Vec::new();
    for topic in image.mirror_topics(context.mirror()).filter(|topic| is_selected(&topic.name)) {
        let is_deleted = image.is_deleted_copy(topic);
        let mut deletion = WaitingDeletion {
            topic_name: topic.name.to_string(),
            is_deleted,
            settings: settings.remove(&topic.id).unwrap_or_default(),
            groups: groups.remove(&topic.id).unwrap_or_default(),
            ..WaitingDeletion::default()
        };
        // A problem beside the changes says that no drain can apply them.
        let waits = !deletion.settings.is_empty() || !deletion.groups.is_empty();
        if waits && image.has_lost_data(context.mirror()) {
            deletion.problems.push(Problem::SyncSuspended.encode());
        } else if let Some(Err(error)) = read.found.get(&topic.name)
            && !deletion.settings.is_empty()
        {
            let settings = std::mem::take(&mut deletion.settings);
            let unreadable = remaining::of_topic(&topic.name, &error.problem());
            deletions.push(WaitingDeletion { settings, ..unreadable });
        }
        if is_deleted || !deletion.settings.is_empty() || !deletion.groups.is_empty() {
            deletions.push(deletion);
        }
    }
    deletions.extend(Box::pin(remaining::find(context, &is_selected, &read)).await?);
    deletions.extend(uncopied::stricter_settings(context, &is_selected)?);
    deletions.extend(Box::pin(uncopied::topics(context, &is_selected, unmirrored)).await?);
    Ok(deletions)
}

/// Reads the source's settings. Only a sync finds out which of them wait for the deletion delay.
/// Without a delay, this reads only what the last sync may have left out.
async fn read_settings(
    context: &MirrorContext,
    is_selected: Selection<'_>,
) -> Result<DrainedSettings, Error> {
    let image = context.host.image();
    let mirror = context.mirror();
    let mut topics: Vec<_> =
        image.followed_topics(mirror).filter(|topic| is_selected(&topic.name)).collect();
    if topics.is_empty() || source::excludes_all_settings(&image, mirror) {
        return Ok(DrainedSettings::default());
    }
    if has_delay(context) {
        let config = image.mirror_config(mirror)?;
        let copied = locate::copied_topics(context).await;
        let synced =
            Box::pin(settings::sync(context, &config, &copied, &OffsetSyncReason::Periodic)).await;
        return DrainedSettings::new(synced.read, |name| is_selected(name));
    }

    let has_lost_data = image.has_lost_data(mirror);
    topics.retain(|topic| {
        let status = context.shared.syncs.topic(topic.id);
        let was_read =
            !status.has_stale_settings && matches!(status.uncopied_settings, Some(Ok(_)));
        let lacks_policy = remaining::lacks_policy(&image, &topic.name);
        has_lost_data || !was_read || topic.was_writable() || lacks_policy
    });
    let names: Vec<_> = topics.into_iter().map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return Ok(DrainedSettings::default());
    }
    let client = context.client.clone();
    let read = source::mirrored_configs(client, &image, mirror, names, SOURCE_TIMEOUT).await;
    DrainedSettings::new(read.map_err(Error::from), |_| true)
}

fn has_delay(context: &MirrorContext) -> bool {
    let image = context.host.image();
    config::deletion_delay_ms(image.configs.settings(ResourceKind::Mirror, context.mirror())) != 0
}

fn waiting_settings(
    context: &MirrorContext,
    is_selected: Selection<'_>,
) -> BTreeMap<TopicId, Vec<String>> {
    let image = context.host.image();
    let mut found = BTreeMap::new();
    if !has_delay(context) || source::excludes_all_settings(&image, context.mirror()) {
        return found;
    }

    let topics = image.followed_topics(context.mirror()).filter(|topic| is_selected(&topic.name));
    for topic in topics {
        let delayed = context.shared.syncs.topic(topic.id).delayed_settings;
        if delayed.is_empty() {
            continue;
        }
        let explicit = image.configs.topic_settings(&topic.name);
        let ours = settings::effective(explicit, context.host.settings().broker());
        found.insert(topic.id, delayed.pending(topic, &ours));
    }
    found.retain(|_, settings| !settings.is_empty());
    found
}

/// The groups that have offsets in each topic, and lack them at the source. This compares
/// the stored offsets, because a coordinator that has restarted has seen no group vanish.
async fn deleted_groups(
    context: &MirrorContext,
    is_selected: Selection<'_>,
) -> Result<BTreeMap<TopicId, Vec<String>>, Error> {
    let image = context.host.image();
    let topics = image.followed_topics(context.mirror()).filter(|topic| is_selected(&topic.name));
    let names: Vec<TopicName> = topics.map(|topic| topic.name.clone()).collect();
    let mut found: BTreeMap<TopicId, Vec<String>> = BTreeMap::new();
    if names.is_empty() {
        return Ok(found);
    }

    let config = image.mirror_config(context.mirror())?;
    context.client.refresh(SOURCE_TIMEOUT).await.map_err(CallError::from)?;
    let scan = source::scan(&context.client, Some(&names), SOURCE_TIMEOUT).await?;
    let scan = scan.with_local_ids(&image);
    for (group, offsets) in Box::pin(expiry::deleted(context, &config, &scan, is_selected)).await?
    {
        for id in offsets.keys() {
            let groups = found.entry(id.topic_id).or_default();
            if groups.last() != Some(&group) {
                groups.push(group.clone());
            }
        }
    }
    Ok(found)
}
