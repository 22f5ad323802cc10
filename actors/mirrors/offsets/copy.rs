//! One copy of the groups' offsets: reads them at the source, commits them here, and records for
//! which topics that was complete. Runs more often than the other steps, and on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::MirrorConfig;
use mirror::describe::NO_GROUPS;
use mirror::problem::{Item, List, Problem};
use mirror::sync_step::SyncStep;
use protocol::ids::{TimestampMs, TopicId, TopicIdPartition};
use raft::{MetadataImage, MirrorEventKind, TopicImage};

use super::commit::commit;
use super::groups::{self, ReadPurpose, SourceGroups};
use super::rounds::{self, Release};
use super::stored::{self, Committed};
use super::{behind_start, group_settings, left_behind, paused, waits};
use crate::mirrors::context::MirrorContext;
use crate::mirrors::error::{Error, join_errors};
use crate::mirrors::guard::OffsetGuard;
use crate::mirrors::history;
use crate::mirrors::source::{CallError, SOURCE_TIMEOUT, check_cluster};
use crate::mirrors::sync_status::{OffsetSyncReason, UncopiedOffsets};

/// Partitions that were writable and have had no complete copy since, with the time of their stop.
type FirstCopies = BTreeMap<TopicIdPartition, TimestampMs>;

/// The result of a copy in which nothing failed.
struct Copied {
    uncopied: UncopiedOffsets,
    /// Remarks for the operator.
    remarks: Option<Problem>,
    /// When the offsets were read that are here now; `None` if all new ones wait for records.
    as_of: Option<TimestampMs>,
}

/// Copies the offsets, and records the result in the mirror's status.
///
/// # Errors
/// Why some offsets could not be read or committed.
pub async fn copy_offsets(
    context: &MirrorContext,
    purpose: &OffsetSyncReason,
) -> Result<UncopiedOffsets, Error> {
    let _permit = context.shared.offset_copies.acquire().await;
    let image = context.host.image();
    let syncs = &context.shared.syncs;
    let mut topics = paused::topics_with_offsets(&image, context.mirror());
    topics.extend(image.followed_topics(context.mirror()).map(|topic| &**topic));
    if topics.is_empty() {
        // A success would be reported as the age of offsets that were never copied.
        syncs.skip(SyncStep::Groups);
        syncs.offset_reservation.release();
        syncs.commit_problems.lock().clear();
        return Ok(UncopiedOffsets::default());
    }

    let began_at = context.host.clock.wall_time();
    let copied = Box::pin(copy(context, &image, &topics, began_at, purpose)).await;

    let covers_all = topics.iter().all(|topic| purpose.covers(&topic.name));
    match &copied {
        // A drain of some topics says nothing about the age of the offsets in the others.
        Ok(_) if !covers_all => {}
        Ok(Copied { remarks, as_of: Some(time), .. }) => {
            syncs.record(context.mirror(), SyncStep::Groups, *time, Ok(remarks.clone()));
        }
        Ok(Copied { remarks, as_of: None, .. }) => {
            syncs.record_wait(SyncStep::Groups, remarks.clone())
        }
        Err(error) => {
            syncs.record(context.mirror(), SyncStep::Groups, began_at, Err(error.clone()))
        }
    }
    copied.map(|copied| copied.uncopied)
}

async fn copy(
    context: &MirrorContext,
    image: &MetadataImage,
    topics: &[&TopicImage],
    began_at: TimestampMs,
    purpose: &OffsetSyncReason,
) -> Result<Copied, Error> {
    let config = image.mirror_config(context.mirror())?;
    let (mut partitions, first_copies) = begin(context, topics);

    let mut guard = Box::pin(OffsetGuard::before_read(context, image)).await;
    let mut source = read_source_groups(context, image, &config, topics).await?;
    guard.after_read(&mut source.offsets);
    Box::pin(group_settings::update_share_readers(context, &source)).await;

    let release = rounds::release(context, image, &config, &source, began_at, purpose).await?;
    guard.after_round(release.as_ref().map(|release| release.intact_pauses.clone()));
    let as_of = release.as_ref().map_or(Some(began_at), Release::offsets_read_at);
    // Log starts are no copy of the source's offsets, so they say nothing about their age.
    let as_of = as_of.filter(|_| partitions != paused::unexamined(image, context.mirror()));
    let mut committed =
        commit(context, &guard, &source.offsets, &source.shares, release.as_ref()).await;

    let has_all_groups = source.errors.is_empty();
    rounds::note_groups_at_log_start(context, topics, &committed, has_all_groups);
    if has_all_groups && committed.errors.is_empty() {
        context.shared.syncs.own_groups.lock().clone_from(&committed.own_groups);
        let found = &committed.own_groups;
        Box::pin(left_behind::record_clashes(&context.host, context.mirror(), found)).await;
    }
    if has_all_groups {
        record_vanished_groups(context, &source, &partitions).await;
        Box::pin(behind_start::update_statuses(context, image, topics, &source.offsets)).await;
        Box::pin(behind_start::remove_raised(context, &source.offsets, &mut committed.ahead))
            .await;
        partitions.retain(|id| !committed.incomplete.contains(id));
        let now = context.host.clock.now();
        context.shared.syncs.offset_changes.lock().complete(&partitions, now);
        update_topic_statuses(context, topics, &source, &committed, as_of, purpose);
        // The next coordinator must repeat a first copy whose rewinds are still due.
        partitions.retain(|id| !context.shared.syncs.offset_changes.lock().has_deferrals(*id));
        let done = first_copies.into_iter().filter(|(id, _)| partitions.contains(id));
        let events = done.map(|(id, stop)| MirrorEventKind::OffsetCopy.event(id, stop)).collect();
        history::report(Arc::clone(&context.host), events).await;
    }

    let long_holdup = match &release {
        Some(release) => waits::reported_holdup(context, release, began_at).await,
        None => None,
    };
    let holdup = release.and_then(|release| release.holdup);
    context.shared.syncs.set_wait(SyncStep::Groups, long_holdup.clone());
    join_errors([source.errors.clone(), committed.errors].concat())?;

    let remarks = remarks(image, long_holdup, &source, &committed.incomplete);
    // The source's group would resume at the position of its namesake.
    let is_drained = |id| {
        matches!(purpose, OffsetSyncReason::Drain { .. })
            && image.topics.name_of(id).is_some_and(|name| purpose.covers(name))
    };
    let holdup = holdup.or(committed.own_groups.clash(image, context.mirror(), is_drained));
    let partitions = committed.incomplete;
    let groups_in_use = committed.refused;
    Ok(Copied { uncopied: UncopiedOffsets { partitions, groups_in_use, holdup }, remarks, as_of })
}

/// The partitions that take part, and those of them for which this is the first copy.
fn begin(
    context: &MirrorContext,
    topics: &[&TopicImage],
) -> (BTreeSet<TopicIdPartition>, FirstCopies) {
    let mut partitions = BTreeSet::new();
    let mut first_copies = FirstCopies::new();
    let syncs = &context.shared.syncs;
    for topic in topics {
        for (id, partition) in topic.partitions_by_id() {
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

/// Reads the source's groups. Fails only if the source cannot be used: other errors are part of
/// the result, because offset topics must be copied even if no group can be read.
async fn read_source_groups(
    context: &MirrorContext,
    image: &MetadataImage,
    config: &MirrorConfig,
    topics: &[&TopicImage],
) -> Result<SourceGroups, Error> {
    let cluster = context.client.refresh(SOURCE_TIMEOUT).await;
    let cluster = cluster.map_err(CallError::from)?;
    check_cluster(&context.host, context.mirror(), cluster.cluster_id.as_deref())?;
    let topics: BTreeMap<&str, TopicId> =
        topics.iter().map(|topic| (&*topic.name, topic.id)).collect();
    let groups = groups::read(context, image, config, &topics, ReadPurpose::Copy).await;
    let groups =
        groups.unwrap_or_else(|error| SourceGroups { errors: vec![error], ..Default::default() });

    let reservation = &context.shared.syncs.offset_reservation;
    let bytes = groups.bytes_to_reserve(reservation.bytes());
    reservation.set(&context.host.mirror_permits.copied_offsets, bytes);
    Ok(groups)
}

/// Records the groups that have copied offsets here, but none at the source any more. They are
/// kept until they expire, see `expiry.rs`.
async fn record_vanished_groups(
    context: &MirrorContext,
    source: &SourceGroups,
    partitions: &BTreeSet<TopicIdPartition>,
) {
    let syncs = &context.shared.syncs;
    let missing = partitions.iter().map(|id| {
        let is_at_source = |group: &str| {
            source.offsets.get(group).is_some_and(|offsets| offsets.contains_key(id))
        };
        let mut groups = syncs.offset_changes.lock().vanished(*id, is_at_source);
        groups.retain(|group| {
            source.patterns.as_ref().is_some_and(|patterns| patterns.matches(group))
        });
        (*id, groups)
    });
    let missing: BTreeMap<_, _> = missing.collect();
    let names = missing.values().flatten().cloned().collect();
    let stored = stored::current_offsets(context, &names).await;
    let mut topics: BTreeMap<TopicId, BTreeSet<String>> = BTreeMap::new();
    for (id, groups) in missing {
        let (groups, removed): (BTreeSet<_>, BTreeSet<_>) = groups
            .into_iter()
            .partition(|group| stored.get(group).is_none_or(|offsets| offsets.contains_key(&id)));
        syncs.offset_changes.lock().forget_vanished(id, &removed);
        topics.entry(id.topic_id).or_default().extend(groups.iter().cloned());
        syncs.offset_changes.lock().set_vanished(id, groups);
    }
    for (id, groups) in topics {
        syncs.edit_topic(id, |topic| topic.groups_vanished = groups);
    }
}

/// Records for each topic when its offsets were copied, and which groups were left out. A topic
/// whose copy was incomplete keeps its earlier time.
fn update_topic_statuses(
    context: &MirrorContext,
    topics: &[&TopicImage],
    source: &SourceGroups,
    committed: &Committed,
    as_of: Option<TimestampMs>,
    purpose: &OffsetSyncReason,
) {
    let incomplete: BTreeSet<TopicId> =
        committed.incomplete.iter().map(|id| id.topic_id).collect();
    let consumed: BTreeSet<TopicId> =
        source.offsets.values().flatten().map(|(id, _)| id.topic_id).collect();
    for mirrored in topics {
        let id = mirrored.id;
        let as_of = as_of.filter(|_| purpose.covers(&mirrored.name));
        let time = if consumed.contains(&id) { as_of } else { Some(NO_GROUPS) };
        context.shared.syncs.edit_topic(id, |topic| {
            if !incomplete.contains(&id) {
                let earlier = topic.offsets_copied_at.filter(|copied_at| *copied_at != NO_GROUPS);
                topic.offsets_copied_at = time.or(earlier);
            }
            topic.groups_in_use = committed.refused.get(&id).cloned().unwrap_or_default();
            topic.groups_on_trial = committed.on_trial.get(&id).cloned().unwrap_or_default();
            topic.groups_ahead = committed.ahead.get(&id).cloned().unwrap_or_default();
        });
    }
}

/// Describes the offsets that a copy has left out, or may have, although nothing failed.
fn remarks(
    image: &MetadataImage,
    holdup: Option<Problem>,
    source: &SourceGroups,
    incomplete: &BTreeSet<TopicIdPartition>,
) -> Option<Problem> {
    let partitions = List::abbreviated(incomplete.iter().filter_map(|id| {
        let topic = image.topics.name_of(id.topic_id)?.to_string();
        Some(Item::Partition { topic, partition: id.partition.0 })
    }));
    let skipped = List::abbreviated(source.skipped.iter().cloned());
    let remarks = [
        holdup,
        source.is_unconfirmed.then_some(Problem::SourceCoordinatorsHidden),
        skipped.non_empty().map(|groups| Problem::GroupsSkipped { groups }),
        partitions.non_empty().map(|partitions| Problem::PartitionsSkipped { partitions }),
    ];
    let problems = List::complete(remarks.into_iter().flatten()).non_empty()?;
    Some(Problem::Remarks { problems })
}
