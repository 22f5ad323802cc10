//! What mirroring means for committed offsets. After a truncation other records take the place of
//! the discarded ones, and a group that resumed above it would skip them. So each commit stores
//! the number of its partition's last truncation, and later ones lower it when it is read. A
//! stop counts as one, so the number also shows which commits were made before it.
//!
//! Each commit also stores its origin, by which a start and a backfill tell the progress that a
//! group has made here from a copy.

use std::fmt::Debug;

use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::offset_origin::OffsetOrigin;
use uuid::Uuid;

use super::offset_store::CommittedOffset;
use super::{GroupCommand, GroupMachine, ShareCommand};

/// What the cluster's metadata says about the mirroring of partitions.
pub trait MirroredPartitions: Debug + Send {
    /// The number of the last truncation; 0 without one.
    fn last_truncation(&self, partition: TopicIdPartition) -> i32;

    /// The lowest offset of any later truncation, and the epoch of the record before it.
    fn truncation_after(
        &self,
        partition: TopicIdPartition,
        number: i32,
    ) -> Option<(Offset, LeaderEpoch)>;

    /// Whether it is a mirror partition that has not been stopped.
    fn is_mirrored(&self, partition: TopicIdPartition) -> bool;

    /// Whether it is mirrored by a mirror that forwards writes.
    fn is_forwarded(&self, _partition: TopicIdPartition) -> bool {
        false
    }

    /// The last wall time at which it was mirrored: `now` until its stop, `NONE` if it never was.
    fn last_mirrored(&self, partition: TopicIdPartition, now: TimestampMs) -> TimestampMs;

    /// The current leader epoch of any partition, if it is known.
    fn leader_epoch(&self, _partition: TopicIdPartition) -> Option<LeaderEpoch> {
        None
    }

    /// The wall time of its last stop, even if it is mirrored again; `NONE` without one.
    fn stopped_at(&self, _partition: TopicIdPartition) -> TimestampMs {
        TimestampMs::NONE
    }

    /// Whether the mirror has yet to replace a group's offset of this origin with the one that a
    /// backfill has committed at the source.
    fn owes_backfilled_offset(
        &self,
        _partition: TopicIdPartition,
        _group_id: &str,
        _origin: OffsetOrigin,
    ) -> bool {
        false
    }

    /// The origin of an offset that a client commits in place of one with the `previous` origin.
    fn origin_after_commit(
        &self,
        partition: TopicIdPartition,
        previous: OffsetOrigin,
    ) -> OffsetOrigin {
        if self.is_mirrored(partition) {
            previous.after_commit_while_mirrored(self.stopped_at(partition))
        } else {
            previous.after_commit_while_writable()
        }
    }
}

impl GroupMachine {
    /// Whether a consumer that wants to join its group, or to fetch its position, has to wait
    /// until the mirror has stored the group's offsets after a backfill. It would otherwise read
    /// the backfilled records again, and as a member keep the mirror from committing.
    pub(super) fn is_too_early(&self, command: &GroupCommand) -> bool {
        if let GroupCommand::FetchOffsets(request) | GroupCommand::FetchStableOffsets(request) =
            command
        {
            return !self.groups.has_members(&request.group_id) && self.names_awaited(request);
        }
        let Some(group_id) = joining_group(command) else { return false };
        if self.groups.has_members(group_id) {
            return false;
        }
        let committed = self.offsets.of(group_id).map(|((_, partition), committed)| {
            (partition_id(committed.topic_id, *partition), committed.origin)
        });
        // Only the share coordinators know the origins of start offsets.
        let share_group = self.groups.share.get(group_id).into_iter();
        let shared = share_group.flat_map(|group| group.partitions_with_state());
        let shared = shared.map(|(id, index)| (partition_id(id, index), OffsetOrigin::default()));
        let mut offsets = committed.chain(shared);
        offsets.any(|(id, origin)| self.mirrored.owes_backfilled_offset(id, group_id, origin))
    }

    /// Whether a fetch names an offset that the mirror has yet to replace. A consumer names its
    /// partitions, while tools and mirrors fetch all offsets of a group, and never wait.
    fn names_awaited(&self, request: &OffsetFetchRequestGroup) -> bool {
        let find = self.offsets.finder(&request.group_id);
        request.topics.iter().flatten().any(|topic| {
            let mut place = (topic.name.clone(), 0);
            topic.partition_indexes.iter().any(|index| {
                place.1 = *index;
                find(&place).is_some_and(|committed| {
                    let id = partition_id(committed.topic_id, *index);
                    self.mirrored.owes_backfilled_offset(id, &request.group_id, committed.origin)
                })
            })
        })
    }
}

/// The group, if this is a request with which a consumer can join it.
fn joining_group(command: &GroupCommand) -> Option<&str> {
    if let GroupCommand::JoinGroup { request, .. } = command {
        Some(&request.group_id)
    } else if let GroupCommand::ConsumerHeartbeat(heartbeat) = command {
        Some(&heartbeat.request.group_id)
    } else if let GroupCommand::StreamsHeartbeat(heartbeat) = command {
        Some(&heartbeat.request.group_id)
    } else if let GroupCommand::Share(group_id, ShareCommand::Heartbeat(..)) = command {
        Some(group_id)
    } else {
        None
    }
}

pub(super) fn partition_id(topic_id: Uuid, partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: TopicId(topic_id), partition: PartitionIndex(partition) }
}

impl CommittedOffset {
    /// The commit as the truncations since then have left it.
    pub(super) fn lowered(&self, partition: i32, mirrored: &dyn MirroredPartitions) -> Self {
        let id = partition_id(self.topic_id, partition);
        match mirrored.truncation_after(id, self.truncation) {
            Some((Offset(offset), LeaderEpoch(leader_epoch))) if offset < self.offset => {
                CommittedOffset { offset, leader_epoch, ..self.clone() }
            }
            Some(_) | None => self.clone(),
        }
    }

    /// The offset that a transaction has committed since the mirror's last start, as truncations
    /// have left it.
    pub(super) fn transaction_offset(
        &self,
        partition: i32,
        mirrored: &dyn MirroredPartitions,
    ) -> Option<i64> {
        let id = partition_id(self.topic_id, partition);
        let OffsetOrigin { transaction_offset, stopped_at, .. } = self.origin;
        (transaction_offset >= 0 && stopped_at == mirrored.stopped_at(id))
            .then(|| transaction_offset.min(self.lowered(partition, mirrored).offset))
    }

    /// Whether the partition has been mirrored since the commit, so that the group may have
    /// continued at the source.
    pub(super) fn may_be_outdated(
        &self,
        partition: i32,
        mirrored: &dyn MirroredPartitions,
    ) -> bool {
        let id = partition_id(self.topic_id, partition);
        mirrored.is_mirrored(id) || self.truncation < mirrored.last_truncation(id)
    }
}

/// A cluster that mirrors only partition 0 of the topic with id 1.
#[cfg(test)]
#[derive(Clone, Debug, Default)]
pub(super) struct FakeMirror {
    pub truncations: Vec<(Offset, LeaderEpoch)>,
    pub stop: Option<TimestampMs>,
}

#[cfg(test)]
impl FakeMirror {
    fn of(&self, partition: TopicIdPartition) -> Option<&Self> {
        (partition == partition_id(Uuid::from_u128(1), 0)).then_some(self)
    }
}

#[cfg(test)]
impl MirroredPartitions for FakeMirror {
    fn last_truncation(&self, partition: TopicIdPartition) -> i32 {
        self.of(partition).map_or(0, |mirror| mirror.truncations.len().try_into().unwrap())
    }

    fn truncation_after(
        &self,
        partition: TopicIdPartition,
        number: i32,
    ) -> Option<(Offset, LeaderEpoch)> {
        self.of(partition)?.truncations.iter().skip(number.try_into().unwrap()).min().copied()
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        false
    }

    fn last_mirrored(&self, partition: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        self.of(partition).and_then(|mirror| mirror.stop).unwrap_or(TimestampMs::NONE).min(now)
    }
}
