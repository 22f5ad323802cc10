//! The effects of mirroring on committed offsets. After a truncation other records take the place
//! of the discarded ones, and a group that resumed above it would skip them. So each commit stores
//! the number of its partition's last truncation, and later ones lower it when it is read. A stop
//! counts as one, so the number also shows which commits were made before it. So does the swap of
//! a log in a failback, which translates earlier commits instead of lowering them.
//!
//! Each commit also stores its origin, by which a start and a backfill tell the progress that a
//! group has made here from a copy.

use std::collections::BTreeSet;
use std::fmt::Debug;

use protocol::commit_metadata::CommitMove;
use protocol::ids::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::OffsetCommitRequest;
use protocol::offset_change::OffsetChange;
use protocol::offset_origin::OffsetOrigin;
use uuid::Uuid;

use super::Context;
use super::offset_store::CommittedOffset;
use super::offsets::CommitSender;
use super::standby::{NewOffset, StandbyMetadata};

/// The cluster's metadata about the mirroring of partitions.
pub trait MirroredPartitions: StandbyMetadata + Debug + Send {
    /// The number of the last truncation; 0 without one.
    fn last_truncation(&self, partition: TopicIdPartition) -> i32;

    /// The change to an offset that a group stored after the truncation with this number; `None`
    /// if that truncation is still the last.
    fn change_after(
        &self,
        _partition: TopicIdPartition,
        _number: i32,
        _group_id: &str,
        _offset: i64,
    ) -> Option<OffsetChange> {
        None
    }

    /// The number of a recent truncation or swap, if only the log before it had this leader epoch.
    fn truncation_of_epoch(
        &self,
        _partition: TopicIdPartition,
        _epoch: LeaderEpoch,
        _now: TimestampMs,
    ) -> Option<i32> {
        None
    }

    /// The origin of an offset that the mirror copies. Soon after a swap it is protected like the
    /// swapped one, because a crash of the source could still lose both.
    fn origin_of_copy(
        &self,
        partition: TopicIdPartition,
        offset: i64,
        now: TimestampMs,
        previous: OffsetOrigin,
    ) -> OffsetOrigin {
        let is_swapped = previous.is_swapped && self.recent_swap(partition, now).is_some();
        OffsetOrigin { is_swapped, ..OffsetOrigin::of_copy(offset, self.stopped_at(partition)) }
    }

    /// Whether it is a mirror partition that has not been stopped.
    fn is_mirrored(&self, partition: TopicIdPartition) -> bool;

    /// A number that rises with each truncation, stop and swap of the partition, and with each
    /// move of the group.
    fn ownership_number(&self, _group_id: &str, partition: TopicIdPartition) -> i32 {
        self.last_truncation(partition)
    }

    /// Whether a copied offset must be refused, given the ownership number from before it was
    /// read. After a stop, a swap or a move it would undo what has happened since, even if the
    /// source owns the offset again. A copy that is ahead of this node's metadata is refused too,
    /// and the mirror repeats it. Older brokers send no number, which arrives as -1.
    fn refuses_copy(&self, group_id: &str, partition: TopicIdPartition, number: i32) -> bool {
        number >= 0
            && (number != self.ownership_number(group_id, partition)
                || !self.is_mirrored(partition))
    }

    /// Whether a group with offsets of these origins belongs to this cluster in a mirror's topic.
    fn owns_group(
        &self,
        _group_id: &str,
        _topic_id: TopicId,
        _origins: &[(TopicIdPartition, OffsetOrigin)],
    ) -> bool {
        false
    }

    /// Those of the `partitions` in which a copy must not replace the group's offset, given the
    /// origins of what clients have committed for the group.
    fn kept_offsets(
        &self,
        _group_id: &str,
        _partitions: &[TopicIdPartition],
        _origins: &[(TopicIdPartition, OffsetOrigin)],
    ) -> BTreeSet<TopicIdPartition> {
        BTreeSet::new()
    }

    /// The number of the group's last move in the topic's mirror; 0 without one.
    fn move_number(&self, _group_id: &str, _topic_id: TopicId) -> i32 {
        0
    }

    /// Whether the topic's mirror guards the offsets of its groups, but does not select this one.
    fn is_left_out(&self, _group_id: &str, _topic_id: TopicId) -> bool {
        false
    }

    /// Whether a commit in a mirror's topic gives way if the source turns out to have the group.
    fn is_provisional(&self, _group_id: &str, _topic_id: TopicId) -> bool {
        false
    }

    /// Whether a topic's policy keeps consumers from reading it for the moment. Its offsets can
    /// then be neither stored nor given to a consumer.
    fn is_closed(&self, _topic_id: TopicId) -> bool {
        false
    }

    /// Whether a copy in a topic can undo no progress of the group's members: clients cannot
    /// change its offsets, or it has moved here and keeps those that they commit.
    fn is_guarded(&self, _group_id: &str, _topic_id: TopicId) -> bool {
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

    /// The origin of an offset after a change. A failback leaves both clusters with the same
    /// offset, so the group's earlier progress here no longer sets it apart from a copy. Only
    /// a group that ran here during mirroring can have been left out, and be above the source's.
    fn origin_after_change(
        &self,
        partition: TopicIdPartition,
        previous: OffsetOrigin,
        change: &OffsetChange,
    ) -> OffsetOrigin {
        match change.swapped.filter(|swapped| swapped.offset >= 0) {
            Some(swapped) => OffsetOrigin {
                may_be_raised: if previous.is_copy() {
                    previous.may_be_raised
                } else {
                    previous.has_local_progress
                },
                is_swapped: true,
                ..OffsetOrigin::of_copy(swapped.offset, self.stopped_at(partition))
            },
            None => previous,
        }
    }

    /// The origin of an offset that a client commits in place of one with the `previous` origin.
    fn origin_after_commit(
        &self,
        group_id: &str,
        partition: TopicIdPartition,
        previous: OffsetOrigin,
    ) -> OffsetOrigin {
        let topic_id = partition.topic_id;
        if !self.is_mirrored(partition) {
            let mut origin = previous.after_commit_while_writable();
            // The next start will not see this group, so its move has to be recorded now.
            if self.is_left_out(group_id, topic_id) {
                origin.has_local_progress = true;
                origin.is_provisional = false;
                origin.move_number = self.move_number(group_id, topic_id);
            }
            return origin;
        }

        OffsetOrigin {
            move_number: self.move_number(group_id, topic_id),
            is_provisional: self.is_provisional(group_id, topic_id)
                && !self.owns_group(group_id, topic_id, &[(partition, previous)]),
            ..previous.after_commit_while_mirrored(self.stopped_at(partition))
        }
    }
}

pub(super) fn partition_id(topic_id: Uuid, partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: TopicId(topic_id), partition: PartitionIndex(partition) }
}

/// Whether a mirror's copies are all of offsets that belong to its source.
pub(super) fn is_from_owner(cx: &Context<'_>, copies: &OffsetCommitRequest) -> bool {
    let group_id = &copies.group_id;
    copies.topics.iter().map(|topic| TopicId(topic.topic_id)).all(|topic_id| {
        cx.mirrored.is_guarded(group_id, topic_id) || cx.mirrored.source_owns(group_id, topic_id)
    })
}

/// The origin of an offset that replaces `previous`; `None` for a copy that must be skipped.
pub(super) fn next_origin(
    cx: &Context<'_>,
    sender: CommitSender,
    group_id: &str,
    id: TopicIdPartition,
    offset: i64,
    previous: Option<&CommittedOffset>,
) -> Option<OffsetOrigin> {
    let previous_origin = previous.map(|stored| stored.origin).unwrap_or_default();
    let origin = if matches!(sender, CommitSender::Mirror) {
        cx.mirrored.origin_of_copy(id, offset, cx.now, previous_origin)
    } else {
        cx.mirrored.origin_after_commit(group_id, id, previous_origin)
    };
    let origin = OffsetOrigin { transaction_offset: -1, ..origin };

    // A standby adjusts the origin while its source owns the partition.
    let new = NewOffset { id, offset, origin, previous };
    match sender {
        CommitSender::Mirror => new.origin_as_copy(cx.mirrored),
        CommitSender::Client => Some(new.origin_as_commit(cx.mirrored, group_id)),
        CommitSender::Transaction(_) => Some(new.origin_in_transaction(cx.mirrored, group_id)),
    }
}

/// The number of the last truncation that a client's offset takes into account. `repeated` is the
/// stored commit, if a client outside the group has sent the same again.
pub(super) fn truncation_of_commit(
    cx: &Context<'_>,
    id: TopicIdPartition,
    epoch: LeaderEpoch,
    repeated: Option<&CommittedOffset>,
) -> i32 {
    let last = cx.mirrored.last_truncation(id);

    if let Some(number) = cx.mirrored.truncation_of_epoch(id, epoch, cx.now) {
        // The consumer has stayed connected, and its offset refers to the old log.
        number - 1
    } else if let Some(old) = repeated
        && cx.mirrored.recent_swap(id, cx.now) > Some(old.truncation)
    {
        // No drain sees a consumer that joins no group, and only repeats its commit.
        old.truncation
    } else {
        last
    }
}

impl CommittedOffset {
    /// The commit as the truncations and swaps since then have left it.
    pub(super) fn after_truncations(
        &self,
        group_id: &str,
        partition: i32,
        mirrored: &dyn MirroredPartitions,
    ) -> Self {
        let id = partition_id(self.topic_id, partition);
        let Some(change) = mirrored.change_after(id, self.truncation, group_id, self.offset)
        else {
            return self.clone();
        };
        let mut moved = change.moved;
        if change.equal_end < self.origin.metadata_end {
            // Other records take the place of those that the mirror has never copied.
            moved = moved.max(CommitMove::SameRecord);
        }
        CommittedOffset {
            offset: change.offset,
            metadata: moved.kept_metadata(&self.metadata).to_owned(),
            leader_epoch: change.leader_epoch.map_or(self.leader_epoch, |epoch| epoch.0),
            truncation: change.truncation,
            origin: mirrored.origin_after_change(id, self.origin, &change),
            ..*self
        }
    }

    /// The offset that a transaction has committed since the mirror's last start. `self` must come
    /// from [`CommittedOffset::after_truncations`].
    pub(super) fn transaction_offset(
        &self,
        partition: i32,
        mirrored: &dyn MirroredPartitions,
    ) -> Option<i64> {
        let id = partition_id(self.topic_id, partition);
        let OffsetOrigin { transaction_offset, stopped_at, .. } = self.origin;
        (transaction_offset >= 0 && stopped_at == mirrored.stopped_at(id))
            .then(|| transaction_offset.min(self.offset))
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
    pub truncations: Vec<(protocol::ids::Offset, LeaderEpoch)>,
    pub stop: Option<TimestampMs>,
}

#[cfg(test)]
impl FakeMirror {
    fn of(&self, partition: TopicIdPartition) -> Option<&Self> {
        (partition == partition_id(Uuid::from_u128(1), 0)).then_some(self)
    }
}

#[cfg(test)]
impl StandbyMetadata for FakeMirror {}

#[cfg(test)]
impl MirroredPartitions for FakeMirror {
    fn last_truncation(&self, partition: TopicIdPartition) -> i32 {
        self.of(partition).map_or(0, |mirror| mirror.truncations.len().try_into().unwrap())
    }

    fn change_after(
        &self,
        partition: TopicIdPartition,
        number: i32,
        _: &str,
        offset: i64,
    ) -> Option<OffsetChange> {
        let later = self.of(partition)?.truncations.iter().skip(number.try_into().unwrap());
        let &(end, epoch) = later.min()?;
        Some(OffsetChange {
            truncation: self.last_truncation(partition),
            offset: offset.min(end.0),
            leader_epoch: (end.0 < offset).then_some(epoch),
            equal_end: end.0,
            moved: if end.0 < offset { CommitMove::OtherRecord } else { CommitMove::SameRecord },
            swapped: None,
        })
    }

    fn is_mirrored(&self, _: TopicIdPartition) -> bool {
        false
    }

    fn last_mirrored(&self, partition: TopicIdPartition, now: TimestampMs) -> TimestampMs {
        self.of(partition).and_then(|mirror| mirror.stop).unwrap_or(TimestampMs::NONE).min(now)
    }
}
