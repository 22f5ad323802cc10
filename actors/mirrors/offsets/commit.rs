//! Commits the offsets of the source's groups here. An offset is clamped to the part of the log
//! that has been copied, and gets the epoch of the record before it. A clamped offset loses its
//! metadata. The [`OffsetGuard`] says which offsets here may be replaced. A group that belongs to
//! this cluster is left alone, and in a mirror that lets clients commit, so is one with members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::commit_metadata::CommitMove;
use protocol::ids::{Offset, TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;
use protocol::messages::locate_offsets_response::LocatedOffset;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use raft::MetadataImage;

use super::groups::{GroupOffsets, SourceOffset};
use super::rounds::{self, Release};
use super::stored::{Committed, GroupQuery, LocalOffsets, LocalReader, StoredOffsets, send_all};
use super::{expiry, metadata, owners, paused};
use crate::coordinators::locate::group_partition;
use crate::mirrors::context::MirrorContext;
use crate::mirrors::guard::OffsetGuard;
use crate::mirrors::locate::{Located, START, locate_offsets};

/// Offsets that are compared and committed at a time. Each takes about 1 KiB meanwhile, and a
/// group takes as much as a few of them.
const BATCH_OFFSETS: usize = 10_000;
const GROUP_OFFSETS_MIN: usize = 5;

/// Commits what has changed. The groups in `shares` are share groups. With a `release`, groups
/// move forward only as far as that allows.
pub(super) async fn commit(
    context: &MirrorContext,
    guard: &OffsetGuard<'_>,
    groups: &GroupOffsets,
    shares: &BTreeSet<String>,
    release: Option<&Release>,
) -> Committed {
    let mut committed = Committed::default();
    if groups.is_empty() {
        return committed;
    }

    let reader = LocalReader::open(context, &mut committed.errors).await;
    for batch in batches(&context.host.image(), groups) {
        let queries: Vec<_> = batch
            .iter()
            .map(|name| GroupQuery { name, is_share: shares.contains(*name) })
            .collect();
        let stored = reader.read(&queries, &mut committed.errors).await;

        let offsets = batch.iter().map(|name| ((*name).clone(), groups[*name].clone())).collect();
        let mut offsets = guard.without_overtaken(offsets, &stored);
        let image = guard.image_before_read();
        owners::remove_own(context, image, &mut offsets, &stored, shares, &mut committed).await;
        commit_batch(context, guard, &offsets, &stored, shares, release, &mut committed).await;
    }
    committed
}

/// Divides the groups into batches of about [`BATCH_OFFSETS`]. The groups of a shard stay
/// together, so that a coordinator that does not respond delays few batches.
fn batches<'a>(image: &MetadataImage, groups: &'a GroupOffsets) -> Vec<BTreeSet<&'a String>> {
    let mut names: Vec<_> = groups.keys().collect();
    names.sort_by_cached_key(|name| group_partition(image, name));

    let mut batches = Vec::new();
    let mut batch = BTreeSet::new();
    let mut count = 0;
    for name in names {
        if count >= BATCH_OFFSETS {
            batches.push(std::mem::take(&mut batch));
            count = 0;
        }
        batch.insert(name);
        count += groups[name].len().max(GROUP_OFFSETS_MIN);
    }
    batches.push(batch);
    batches
}

/// Commits the offsets of some groups, and adds the results to `committed`.
async fn commit_batch(
    context: &MirrorContext,
    guard: &OffsetGuard<'_>,
    groups: &GroupOffsets,
    stored: &StoredOffsets,
    shares: &BTreeSet<String>,
    release: Option<&Release>,
    committed: &mut Committed,
) {
    let known = &stored.offsets;
    Box::pin(expiry::reset_returned(context, groups, &stored.origins)).await;
    let mut due = guard.due_offsets(groups, shares, stored);
    if let Some(release) = release {
        for (topic, names) in rounds::hold_back(&mut due, stored, release) {
            committed.at_log_start.entry(topic).or_default().extend(names);
        }
    }
    take_back_local_offsets(context, groups, stored, &mut due);
    owners::end_suspended_claims(context.mirror(), stored, &mut due);
    note_trials(groups, stored, committed);
    committed.errors.extend(metadata::remove_oversized(context, &mut due));

    let mut located = locate_due(context, guard.image_before_read(), &due).await;
    committed.errors.append(&mut located.errors);

    let mut ready = due.clone();
    place_in_halted_logs(&mut ready, known, &mut located, committed);
    remove_moved_metadata(&mut ready, &located.offsets);
    Box::pin(metadata::set_ends(context, &mut ready, release, committed)).await;
    Box::pin(guard.before_write(&mut ready, known)).await;
    for offsets in ready.values_mut() {
        offsets.retain(|id, commit| located.offsets.contains_key(&(*id, commit.offset)));
    }

    let commits = ready
        .iter()
        .filter_map(|(group, offsets)| {
            let request = commit_request(
                group,
                offsets,
                stored,
                &located.offsets,
                guard.image_before_read(),
            );
            (!request.topics.is_empty()).then_some((group, request))
        })
        .collect();
    let failed = send_all(context, commits, shares, committed).await;
    let failed: BTreeSet<String> = failed.into_iter().cloned().collect();
    ready.retain(|group, _| !failed.contains(group));
    record_results(context, guard, groups, known, &due, &ready, committed);
}

/// Finds the `due` offsets in the logs here. A paused log that is not examined counts as halted.
async fn locate_due(
    context: &MirrorContext,
    image_before_read: &MetadataImage,
    due: &GroupOffsets,
) -> Located {
    let unexamined = paused::unexamined(image_before_read, context.mirror());
    let mut wanted: BTreeMap<TopicIdPartition, Vec<i64>> = BTreeMap::new();
    for (id, commit) in due.values().flatten() {
        let offset = if unexamined.contains(id) { START } else { commit.offset };
        wanted.entry(*id).or_default().push(offset);
    }

    let mut located = locate_offsets(context, wanted).await;
    for id in unexamined {
        if let Some(start) = located.offsets.get(&(id, START)) {
            located.halted_starts.insert(id, Offset(start.offset));
        }
    }
    located
}

/// The source's offsets mean nothing in a halted log that is not known to be a copy. A group keeps
/// the offset that it has there. One without any gets the log start, since a stop would otherwise
/// leave it to `auto.offset.reset`.
fn place_in_halted_logs(
    ready: &mut GroupOffsets,
    known: &LocalOffsets,
    located: &mut Located,
    committed: &mut Committed,
) {
    for (group, offsets) in ready {
        offsets.retain(|id, commit| {
            let Some(start) = located.halted_starts.get(id) else { return true };
            let at_start = LocatedOffset { offset: start.0, leader_epoch: -1 };
            located.offsets.insert((*id, START), at_start);
            committed.incomplete.insert(*id);

            commit.offset = START;
            commit.metadata.clear();
            !known[group].contains_key(id)
        });
    }
}

/// Undoes what a group of the source has committed here, in the partitions in which it has no
/// offset there. The real group has read nothing of those.
fn take_back_local_offsets(
    context: &MirrorContext,
    groups: &GroupOffsets,
    stored: &StoredOffsets,
    due: &mut GroupOffsets,
) {
    if !stored.is_guarded {
        return;
    }

    let image = context.host.image();
    for (group, due) in due {
        for id in stored.origins.0.get(group).into_iter().flat_map(BTreeMap::keys) {
            let topic = image.topics.by_id(id.topic_id);
            if !groups[group].contains_key(id)
                && topic.is_some_and(|topic| topic.is_active_in(context.mirror()))
                && let Some(offset) = stored.before_local_commit(group, *id)
            {
                due.insert(*id, SourceOffset::new(offset, String::new()));
            }
        }
    }
}

fn note_trials(groups: &GroupOffsets, stored: &StoredOffsets, committed: &mut Committed) {
    for group in stored.refused_groups.iter().filter(|_| stored.is_guarded) {
        for id in groups.get(group).into_iter().flat_map(BTreeMap::keys) {
            committed.on_trial.entry(id.topic_id).or_default().insert(group.clone());
        }
    }
}

/// Removes the metadata of the commits that lie outside the copied range.
fn remove_moved_metadata(
    groups: &mut GroupOffsets,
    located: &BTreeMap<(TopicIdPartition, i64), LocatedOffset>,
) {
    for (id, commit) in groups.values_mut().flatten() {
        let moved = match located.get(&(*id, commit.offset)) {
            Some(local) if local.offset == commit.offset => CommitMove::SameDistances,
            Some(_) | None => CommitMove::OtherRecord,
        };
        commit.metadata = moved.kept_metadata(&commit.metadata).to_owned();
    }
}

/// Remembers which of the source's offsets are dealt with: those that were not `due`, and those
/// that were `sent` without an error.
fn record_results(
    context: &MirrorContext,
    guard: &OffsetGuard<'_>,
    groups: &GroupOffsets,
    known: &LocalOffsets,
    due: &GroupOffsets,
    sent: &GroupOffsets,
    committed: &mut Committed,
) {
    let mut changes = context.shared.syncs.offset_changes.lock();
    for (group, offsets) in groups {
        let shared_name = Arc::from(group.as_str());
        let is_in_use = committed.in_use.contains(group);
        for (id, commit) in offsets {
            let is_sent = sent.get(group).is_some_and(|sent| sent.contains_key(id));
            if due.get(group).is_some_and(|due| is_sent || !due.contains_key(id)) {
                let is_due = due[group].contains_key(id);
                let higher_here = known[group].get(id).filter(|here| **here > commit.offset);
                match higher_here.filter(|_| is_in_use && is_due) {
                    Some(here) => changes.defer(*id, group, commit.offset, *here),
                    None => changes.end_deferral(*id, group),
                }
                changes.record(*id, &shared_name, commit, guard.time_before_read());
                if higher_here.is_some() && !is_due {
                    committed.ahead.entry(id.topic_id).or_default().insert(group.clone());
                }
            } else {
                committed.incomplete.insert(*id);
            }
        }
    }
}

fn commit_request(
    group: &str,
    offsets: &BTreeMap<TopicIdPartition, SourceOffset>,
    stored: &StoredOffsets,
    located: &BTreeMap<(TopicIdPartition, i64), LocatedOffset>,
    image_before_read: &MetadataImage,
) -> OffsetCommitRequest {
    let mut topics: BTreeMap<TopicId, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (id, commit) in offsets {
        let Some(at_destination) = located.get(&(*id, commit.offset)) else { continue };
        // A lagging copy is no reason to rewind.
        let is_ahead_of_copy = at_destination.offset < commit.offset
            && stored.before_local_commit(group, *id).is_none()
            && stored.offsets[group]
                .get(id)
                .is_some_and(|known| (at_destination.offset..=commit.offset).contains(known));
        if is_ahead_of_copy || !stored.needs(group, *id, commit) {
            continue;
        }
        topics.entry(id.topic_id).or_default().push(OffsetCommitRequestPartition {
            partition_index: id.partition.0,
            committed_offset: at_destination.offset,
            committed_leader_epoch: at_destination.leader_epoch,
            committed_metadata: Some(commit.metadata.clone()),
            is_raised: at_destination.offset > commit.offset,
            local_version: commit.local_version,
            metadata_end: commit.metadata_end,
            truncation: image_before_read.ownership_number(group, *id),
        });
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| OffsetCommitRequestTopic {
        topic_id: topic_id.0,
        partitions,
        ..OffsetCommitRequestTopic::default()
    });
    OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::PartitionIndex;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn batches_are_bounded_and_have_each_group_once() {
        let offsets = |count| {
            let id = |index| TopicIdPartition {
                topic_id: TopicId::ZERO,
                partition: PartitionIndex(index),
            };
            (0..count).map(|index| (id(index), SourceOffset::new(1, String::new()))).collect()
        };
        for (group_count, offset_count, sizes) in
            [(25, 1_000, vec![10, 10, 5]), (2_001, 1, vec![2_000, 1]), (2, 10_001, vec![1, 1])]
        {
            let groups: GroupOffsets = (0..group_count)
                .map(|number| (number.to_string(), offsets(offset_count)))
                .collect();

            let batches = batches(&MetadataImage::default(), &groups);

            assert_eq!(batches.iter().map(BTreeSet::len).collect::<Vec<_>>(), sizes);
            assert!(batches.into_iter().flatten().eq(groups.keys()));
        }
    }

    #[test]
    fn offsets_are_clamped_to_the_copied_range() {
        let id = |index| TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: PartitionIndex(index),
        };
        let found = |offset| SourceOffset::new(offset, "m".to_owned());
        let offsets = BTreeMap::from([(id(0), found(9)), (id(1), found(9)), (id(2), found(9))]);
        let known = BTreeMap::from([(id(0), 4), (id(1), 7)]);
        let at_destination = |offset| LocatedOffset { offset, leader_epoch: 2 };
        // Partition 1 has only been copied up to what is committed, and 2 has no leader.
        let located =
            BTreeMap::from([((id(0), 9), at_destination(8)), ((id(1), 9), at_destination(7))]);
        let stored = StoredOffsets {
            offsets: BTreeMap::from([("g".to_owned(), known)]),
            ..StoredOffsets::default()
        };
        let mut groups = BTreeMap::from([("g".to_owned(), offsets)]);
        remove_moved_metadata(&mut groups, &located);
        let request =
            commit_request("g", &groups["g"], &stored, &located, &MetadataImage::default());
        let partitions = &request.topics[0].partitions;
        assert_eq!((request.topics.len(), partitions.len()), (1, 1));
        let committed = &partitions[0];
        assert_eq!((committed.committed_offset, committed.committed_leader_epoch), (8, 2));
        assert_eq!(committed.committed_metadata.as_deref(), Some(""));
    }
}
