//! One copy of the groups' offsets: reads them at the source, commits them here, and records for
//! which topics that was complete. Runs more often than the other steps, and on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mirror::describe::NO_GROUPS;
use protocol::ids::{TimestampMs, TopicId, TopicIdPartition};
use raft::{MetadataImage, MirrorEventKind};

use super::groups::{self, SourceGroups};
use super::offsets::{self, Committed};
use super::{SOURCE_DEADLINE, SyncContext, counted, explain, group_settings, join_errors};
use crate::mirrors::history;
use crate::mirrors::source::check_cluster;
use crate::mirrors::sync_status::{Step, StepResult, UncopiedOffsets};

/// Partitions that were writable and have had no complete copy since, with the time of their stop.
type FirstCopies = BTreeMap<TopicIdPartition, TimestampMs>;

/// Copies the offsets, and records the result in the mirror's status.
///
/// # Errors
/// Why some offsets could not be read or committed.
pub async fn copy_offsets(context: &SyncContext) -> Result<UncopiedOffsets, String> {
    let _permit = context.shared.offset_copies.acquire().await;
    let (image, syncs) = (context.host.image(), &context.shared.syncs);
    if image.active_topics(context.mirror()).next().is_none() {
        // A success would be reported as the age of offsets that were never copied.
        syncs.skip(Step::Groups);
        return Ok(UncopiedOffsets::default());
    }
    let began_at = context.host.clock.wall_time();
    let copied = copy(context, &image, began_at).await;
    let result: StepResult = match &copied {
        Ok((_, remarks)) => Ok(remarks.clone()),
        Err(error) => Err(error.clone()),
    };
    syncs.record(context.mirror(), Step::Groups, began_at, result);
    copied.map(|(uncopied, _)| uncopied)
}

/// Returns what is left to copy, and remarks for the operator.
async fn copy(
    context: &SyncContext,
    image: &MetadataImage,
    began_at: TimestampMs,
) -> Result<(UncopiedOffsets, Option<String>), String> {
    let (mut partitions, first_copies) = begin(context, image);
    let source = read(context, image).await?;
    Box::pin(group_settings::note_readers(context, &source)).await;
    let committed = offsets::commit(context, &source.offsets, &source.shares).await;
    if source.errors.is_empty() {
        note_vanished(context, &source, &partitions).await;
        Box::pin(super::behind_start::note(context, image, &source.offsets)).await;
        partitions.retain(|id| !committed.incomplete.contains(id));
        let now = context.host.clock.now();
        context.shared.syncs.offset_changes.lock().complete(&partitions, now);
        note_topics(context, image, &source, &committed, began_at);
        // The next coordinator must repeat a first copy whose rewinds are still due.
        partitions.retain(|id| !context.shared.syncs.offset_changes.lock().has_deferrals(*id));
        let done = first_copies.into_iter().filter(|(id, _)| partitions.contains(id));
        let events = done.map(|(id, stop)| MirrorEventKind::OffsetCopy.event(id, stop)).collect();
        history::report(Arc::clone(&context.host), events).await;
    }
    join_errors([source.errors, committed.errors].concat())?;
    let name = |id: &TopicIdPartition| {
        Some(format!("{}-{}", image.topics.name_of(id.topic_id)?, id.partition))
    };
    let waiting = committed.incomplete.iter().filter_map(name).collect();
    let skipped = ["group of another type is", "groups of other types are"];
    let partitions = ["partition gets", "partitions get"];
    let remarks = join([
        sentence(skipped, "skipped", source.skipped),
        sentence(partitions, "no offsets before the state MIRRORING", waiting),
    ]);
    let uncopied =
        UncopiedOffsets { partitions: committed.incomplete, groups_in_use: committed.refused };
    Ok((uncopied, remarks))
}

/// The partitions that take part, and those of them for which this is the first copy.
fn begin(
    context: &SyncContext,
    image: &MetadataImage,
) -> (BTreeSet<TopicIdPartition>, FirstCopies) {
    let (mut partitions, mut first_copies) = (BTreeSet::new(), FirstCopies::new());
    let syncs = &context.shared.syncs;
    for topic in image.active_topics(context.mirror()) {
        for (index, partition) in &topic.partitions {
            let id = TopicIdPartition { topic_id: topic.id, partition: *index };
            let was_writable = topic.adopted_after_start() || partition.stop.last().is_some();
            let is_first = was_writable && !partition.history.has_copied_offsets;
            let stopped_at = partition.history.stopped_at;
            syncs.offset_changes.lock().begin(id, stopped_at, is_first);
            partitions.insert(id);
            if is_first {
                first_copies.insert(id, stopped_at);
            }
            if is_first && !syncs.offset_changes.lock().has_deferrals(id) {
                syncs.edit_topic(topic.id, |topic| topic.offsets_copied_at = None);
            }
        }
    }
    (partitions, first_copies)
}

async fn read(context: &SyncContext, image: &MetadataImage) -> Result<SourceGroups, String> {
    let config = image.mirror_config(context.mirror()).map_err(|error| error.to_string())?;
    let cluster = context.client.refresh(SOURCE_DEADLINE).await;
    let cluster = cluster.map_err(|error| explain(error.into()))?;
    check_cluster(&context.host, context.mirror(), cluster.cluster_id.as_deref())
        .map_err(|error| error.to_string())?;
    let topics: BTreeMap<&str, TopicId> =
        image.active_topics(context.mirror()).map(|topic| (&*topic.name, topic.id)).collect();
    groups::read(&context.client, &config, &topics, Some(&context.shared.syncs.share_floors)).await
}

/// Records the groups that have copied offsets here, but none at the source any more. They are
/// kept, because Kafka reports deleted, expired, lost and forbidden groups alike.
async fn note_vanished(
    context: &SyncContext,
    source: &SourceGroups,
    partitions: &BTreeSet<TopicIdPartition>,
) {
    let syncs = &context.shared.syncs;
    let missing = partitions.iter().map(|id| {
        let is_at_source =
            |group: &str| source.offsets.get(group).is_some_and(|it| it.contains_key(id));
        let mut groups = syncs.offset_changes.lock().vanished(*id, is_at_source);
        groups.retain(|group| source.patterns.as_ref().is_some_and(|it| it.matches(group)));
        (*id, groups)
    });
    let missing: BTreeMap<_, _> = missing.collect();
    let names = missing.values().flatten().cloned().collect();
    let stored = offsets::stored(context, &names).await;
    let mut topics: BTreeMap<TopicId, BTreeSet<String>> = BTreeMap::new();
    for (id, mut groups) in missing {
        groups.retain(|group| stored.get(group).is_none_or(|offsets| offsets.contains_key(&id)));
        topics.entry(id.topic_id).or_default().extend(groups.iter().cloned());
        syncs.offset_changes.lock().set_vanished(id, groups);
    }
    for (id, groups) in topics {
        syncs.edit_topic(id, |topic| topic.groups_vanished = groups);
    }
}

/// Topics whose copy was incomplete keep their earlier time. Groups in use are listed beside it.
fn note_topics(
    context: &SyncContext,
    image: &MetadataImage,
    source: &SourceGroups,
    committed: &Committed,
    began_at: TimestampMs,
) {
    let incomplete: BTreeSet<TopicId> =
        committed.incomplete.iter().map(|id| id.topic_id).collect();
    let consumed: BTreeSet<TopicId> =
        source.offsets.values().flatten().map(|(id, _)| id.topic_id).collect();
    for id in image.active_topics(context.mirror()).map(|topic| topic.id) {
        let time = if consumed.contains(&id) { began_at } else { NO_GROUPS };
        context.shared.syncs.edit_topic(id, |topic| {
            if !incomplete.contains(&id) {
                topic.offsets_copied_at = Some(time);
            }
            topic.groups_in_use = committed.refused.get(&id).cloned().unwrap_or_default();
            topic.groups_ahead = committed.ahead.get(&id).cloned().unwrap_or_default();
        });
    }
}

fn sentence(subject: [&str; 2], rest: &str, names: Vec<String>) -> Option<String> {
    let subject = counted(names.len(), subject);
    join_errors(names).err().map(|names| format!("{subject} {rest}: {names}"))
}

fn join(sentences: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    sentences.into_iter().flatten().reduce(|first, second| format!("{first}. {second}"))
}
