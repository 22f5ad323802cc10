//! Compares a group's offsets with the source's: when a consumer fetches them, and at intervals
//! while the group has members.
//!
//! A consumer gets the source's offsets, since the copy is outdated after a power cut here, or if
//! the group has just run at the source. They are not stored: only the sync knows whether the
//! group's output has been copied too. While the source is silent, the consumer waits: the group
//! may just have been reset there, and would then skip records and undo that reset.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, TimestampMs, TopicIdPartition};

use super::{Call, OwnedPartitions};
use crate::groups::mirrored::partition_id;
use crate::groups::offset_store::{CommittedOffset, OffsetPlace};
use crate::groups::offsets::places_in_transactions;
use crate::groups::standby::seals::names_sealed_topic;
use crate::groups::{GroupCommand, GroupMachine, GroupResponse};
use crate::machine::{CoordinatorEffect, Effects};
use crate::standby::offset_call::{
    GroupPosition, LocalPosition, LocalPositions, OffsetFailure, OffsetResult, OffsetStep,
    Positions,
};

impl GroupMachine {
    pub(super) fn current_offset(
        &self,
        group_id: &str,
        id: TopicIdPartition,
        place: &OffsetPlace,
    ) -> Option<CommittedOffset> {
        let stored = self.offsets.finder(group_id)(place)?;
        stored
            .belongs_to(id.topic_id.0)
            .then(|| stored.after_truncations(group_id, place.1, &*self.mirrored))
    }

    /// The offset below which only a reset on this cluster moves the group.
    pub(super) fn floor(&self, id: TopicIdPartition, current: &CommittedOffset) -> i64 {
        let origin = current.origin;
        let is_swapped = origin.is_swapped && self.mirrored.has_swapped_records(id);
        let floors = [
            current.transaction_offset(id.partition.0, &*self.mirrored),
            is_swapped.then_some(origin.copied_offset),
            origin.has_local_progress.then_some(current.offset),
        ];
        floors.into_iter().flatten().max().unwrap_or(0).min(current.offset)
    }

    /// The forwarded offsets that a truncation has passed. The source may still have one of them,
    /// without the leader epoch by which a consumer would notice that it skips new records.
    pub(super) fn lost_offsets(
        &self,
        group_id: &str,
        id: TopicIdPartition,
        place: &OffsetPlace,
    ) -> Option<RangeInclusive<i64>> {
        let stored = self.offsets.finder(group_id)(place)?.offset;
        let CommittedOffset { offset, origin, .. } = self.current_offset(group_id, id, place)?;
        let forwarded = origin.copied_offset.max(origin.transaction_offset).min(stored);
        (origin.is_forwarded && offset < forwarded).then(|| offset + 1..=forwarded)
    }

    /// The copies to compare. A stable read leaves out those with a pending offset: the source
    /// may not have received it yet, and its transaction may end before the answer arrives.
    pub(super) fn local_positions(
        &mut self,
        now: TimestampMs,
        group_id: &str,
        mut owned: OwnedPartitions,
        requires_stable: bool,
    ) -> LocalPositions {
        if requires_stable {
            let pending = places_in_transactions(&self.split(now).1, group_id);
            owned.retain(|_, place| !pending.contains(place));
        }
        let late_commits = &self.standby.groups[group_id].late_commits;
        let positions = owned.into_iter().map(|(id, place)| {
            let current = self.current_offset(group_id, id, &place);
            let floor = current.as_ref().map_or(0, |current| self.floor(id, current));
            let metadata_end = current.as_ref().map_or(-1, |current| current.origin.metadata_end);
            let (offset, metadata) =
                current.map_or((-1, String::new()), |current| (current.offset, current.metadata));
            let revoked = late_commits.revoked(id).filter(|late| *late > offset).collect();
            let lost = self.lost_offsets(group_id, id, &place);
            let position = GroupPosition { offset, metadata };
            (id, LocalPosition { position, metadata_end, floor, revoked, lost })
        });
        positions.collect()
    }

    /// The source sees no members, so it expires the offsets of a running group. Repeated commits
    /// would not prevent that: a classic group's offsets expire from the time that it was emptied.
    pub(super) fn begin_repair(&mut self, now: TimestampMs, group_id: &str) -> Option<Call> {
        let has_members = self.groups.has_members(group_id);
        let subscriptions = self.groups.subscriptions(group_id).ok();
        let late_commits = &self.standby.groups[group_id].late_commits;
        let watched = self.offsets.of(group_id).filter_map(|(place, stored)| {
            let id = partition_id(stored.topic_id, place.1);
            let is_read = has_members
                && subscriptions
                    .as_ref()
                    .is_none_or(|subscriptions| subscriptions.contain(&place.0));
            let is_watched = is_read || late_commits.revoked(id).next().is_some();
            (is_watched && self.mirrored.source_owns(group_id, id.topic_id))
                .then(|| (id, place.clone()))
        });
        let watched = watched.collect();
        let requires_stable = true;
        let local = self.local_positions(now, group_id, watched, requires_stable);
        (!local.is_empty()).then(|| Call::new(group_id, OffsetStep::Repair(local)))
    }

    pub(super) fn finish_read(&self, call: &Call, result: &OffsetResult) -> Effects<Self> {
        let found = result.as_ref().ok().map(|report| &report.found);
        let replies = call.requests.iter().map(|(to, command)| CoordinatorEffect::Reply {
            to: *to,
            response: self.read_response(&call.group_id, command, found),
        });
        replies.collect()
    }

    fn read_response(
        &self,
        group_id: &str,
        command: &GroupCommand,
        found: Option<&Positions>,
    ) -> GroupResponse {
        let (GroupCommand::FetchOffsets(request) | GroupCommand::FetchStableOffsets(request)) =
            command
        else {
            unreachable!("only fetches join a call that reads");
        };
        let retry = GroupResponse::Failed(OffsetFailure::RETRY);
        if names_sealed_topic(self, command) {
            return retry;
        }

        let requires_stable = matches!(command, GroupCommand::FetchStableOffsets(_));
        let mut fetched = self.fetch(request, requires_stable);

        let owned = self.owned_partitions(group_id, command);
        let mut replaced = BTreeSet::new();
        for topic in &mut fetched.offsets.topics {
            for result in topic.partitions.iter_mut().filter(|partition| partition.error_code == 0)
            {
                let id = partition_id(topic.topic_id, result.partition_index);
                if !owned.contains_key(&id) {
                    continue;
                }
                match found.map(|found| found.get(&id)) {
                    Some(Some(position)) => {
                        if position.offset != result.committed_offset {
                            result.committed_offset = position.offset;
                            result.committed_leader_epoch = LeaderEpoch::NONE.0;
                            if position.offset >= 0 {
                                replaced.insert(id);
                            }
                        }
                        result.metadata = Some(position.metadata.clone());
                    }
                    Some(None) if requires_stable => {
                        result.committed_offset = -1;
                        result.error_code = ErrorCode::UnstableOffsetCommit.code();
                    }
                    None | Some(None) => return retry,
                }
            }
        }

        fetched.drop_missing();
        self.standby.add_versions(&mut fetched);
        fetched.mirrored.extend(replaced);
        GroupResponse::FetchOffsets(fetched)
    }
}
