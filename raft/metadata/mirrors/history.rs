//! Keeps the history of mirror partitions from the events that brokers report.

use std::collections::{BTreeMap, BTreeSet};

use mirror::epochs::STOP_INCREMENT;
use protocol::commit_metadata::CommitMove;
use protocol::ids::{
    LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId, TopicIdPartition,
};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::record_mirror_events_response::EventResult;
use protocol::messages::{RecordMirrorEventsRequest, RecordMirrorEventsResponse};
use protocol::offset_change::{OffsetChange, SwappedOffset};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, PartitionImage};
use crate::metadata::records::{
    KeyRepair, MetadataRecord, MirrorHistory, MirrorPartitionHistory, PartitionChange, Truncation,
    TruncationCause,
};
use crate::metadata::standby::records::LogSwap;
use crate::metadata::standby::swap::bound_translations;

/// Truncations kept per partition.
const TRUNCATIONS_MAX: usize = 32;

/// How long after a swap a connected consumer may still commit a position in the old log: the
/// default of `max.poll.interval.ms`. By then, the source has also flushed the failback's commits.
pub(crate) const RECENT_SWAP_MS: i64 = 300_000;

impl Truncation {
    /// Applies this truncation to a group's offset, after the earlier ones have been applied.
    fn apply(&self, group: &str, change: &mut OffsetChange) {
        let before = change.offset;
        change.equal_end = change.equal_end.min(self.equal_end().0);
        change.offset = before.min(self.offset.0);
        change.moved = change.moved.max(self.commit_move(group, before));

        if let Some(LogSwap { translation, leader_epoch }) = &self.swap {
            let offset = translation.translate(group, before);
            change.offset = offset;
            change.swapped = Some(SwappedOffset { offset, leader_epoch: *leader_epoch });
        }

        // A backfilled record has the source's epoch, even if it has kept its offset.
        if change.offset != before || before > self.offset.0 {
            // With an epoch that ends below its offset, a consumer would seek back to that end.
            let is_known = change.offset == self.offset.0;
            change.leader_epoch =
                Some(if is_known { self.leader_epoch } else { LeaderEpoch::NONE });
        }
    }

    /// The effect of this truncation on the records that a commit of `offset` refers to. A
    /// translation does not say how the later records have shifted. The failback knows that, and
    /// the mirror copies the metadata that it has left at the source.
    fn commit_move(&self, group: &str, offset: i64) -> CommitMove {
        let is_stop = self.time == TimestampMs::NONE;
        match &self.swap {
            Some(swap) if swap.translation.keeps_record(group, offset) => CommitMove::SameRecord,
            Some(_) => CommitMove::OtherRecord,
            None if offset > self.offset.0 => CommitMove::OtherRecord,
            None if is_stop => CommitMove::SameDistances,
            None => CommitMove::SameRecord,
        }
    }

    /// The offset below which records have kept their offsets.
    fn equal_end(&self) -> Offset {
        self.swap.as_ref().map_or(self.offset, |swap| Offset(swap.translation.equal_end()))
    }
}

/// The kinds of events in a RecordMirrorEvents request, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum MirrorEventKind {
    /// The leader is about to truncate the log.
    Truncation = 0,
    /// The groups' offsets were copied after the stop at the event's time.
    OffsetCopy = 1,
    /// The leader fetched from the source.
    Fetch = 2,
    /// The leader is about to append batches with holes, which may have been tombstones. The
    /// holes begin at the event's offset or later.
    Holes = 3,
    /// The leader's log has no key that the source has deleted.
    Compared = 4,
    /// The leader is about to empty the log, and to copy the same records again.
    CopyAgain = 5,
    /// The leader is about to truncate a swapped log, without losing a committed record.
    LosslessTruncation = 6,
    /// The leader is about to remove deleted keys. The event's offset is the number of records.
    KeysDiffer = 7,
    /// The sender has removed the keys of the repair whose number is the event's offset.
    ReplicaRepaired = 8,
    /// The source seems to have lost the record at the event's offset.
    KeysLost = 9,
    /// Tombstones may expire from now on, although the replicas that are away lack them.
    ReplicasAway = 10,
}

impl MirrorEventKind {
    const ALL: [Self; 11] = [
        Self::Truncation,
        Self::OffsetCopy,
        Self::Fetch,
        Self::Holes,
        Self::Compared,
        Self::CopyAgain,
        Self::LosslessTruncation,
        Self::KeysDiffer,
        Self::ReplicaRepaired,
        Self::KeysLost,
        Self::ReplicasAway,
    ];

    fn shortens_log(self) -> bool {
        [Self::Truncation, Self::LosslessTruncation, Self::CopyAgain].contains(&self)
    }

    fn is_part_of_key_repair(self) -> bool {
        [Self::KeysDiffer, Self::ReplicaRepaired, Self::KeysLost, Self::ReplicasAway]
            .contains(&self)
    }

    /// An event of this kind at a wall time.
    pub fn event(self, partition_id: TopicIdPartition, time: TimestampMs) -> PartitionEvent {
        PartitionEvent {
            topic_id: partition_id.topic_id.0,
            partition: partition_id.partition.0,
            kind: self as i8,
            time_ms: time.0,
            ..PartitionEvent::default()
        }
    }
}

impl MirrorHistory {
    /// The number of the last truncation; 0 without one.
    pub fn last_truncation(&self) -> i32 {
        self.truncations.last().map_or(0, |truncation| truncation.number)
    }

    /// How later truncations affect an offset that a group committed after truncation `number`.
    /// Returns `None` if there was no truncation, stop or swap since.
    pub fn change_after(&self, number: i32, group: &str, offset: i64) -> Option<OffsetChange> {
        let mut change = OffsetChange {
            truncation: self.last_truncation(),
            offset,
            leader_epoch: None,
            equal_end: i64::MAX,
            moved: CommitMove::SameDistances,
            swapped: None,
        };
        for truncation in self.truncations.iter().filter(|truncation| truncation.number > number) {
            truncation.apply(group, &mut change);
        }
        (change.truncation > number).then_some(change)
    }

    /// The truncations after both the last stop and a wall time.
    pub fn truncations_since(&self, time: TimestampMs) -> &[Truncation] {
        let since = time.max(TimestampMs::NONE);
        let last_earlier =
            self.truncations.iter().rposition(|truncation| truncation.time <= since);
        &self.truncations[last_earlier.map_or(0, |index| index + 1)..]
    }

    /// The history after a stop that left the log with this end.
    pub(crate) fn after_stop(&self, log_end: Offset, now: TimestampMs) -> Self {
        let mut history =
            Self { stopped_at: now, has_copied_offsets: false, is_swapped: false, ..self.clone() };
        if log_end >= Offset::ZERO {
            history.add_truncation(&PartitionEvent { offset: log_end.0, ..Default::default() });
        }
        history
    }

    pub(crate) fn into_record(
        self,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> MetadataRecord {
        let record = MirrorPartitionHistory { topic_id, partition, history: self };
        MetadataRecord::MirrorPartitionHistory(record)
    }

    fn add(&mut self, kind: MirrorEventKind, event: &PartitionEvent) {
        let time = TimestampMs(event.time_ms);
        match kind {
            MirrorEventKind::Truncation => {
                self.copy_start = self.copy_start.min(Offset(event.offset));
                self.add_truncation(event);
            }
            MirrorEventKind::LosslessTruncation => {
                self.verified_end = self.verified_end.min(Offset(event.offset));
                self.add(MirrorEventKind::Truncation, event);
            }
            MirrorEventKind::CopyAgain => {
                self.copy_start = Offset::ZERO;
                self.lower_verified_end(Offset::ZERO);
            }
            MirrorEventKind::OffsetCopy => self.has_copied_offsets |= time == self.stopped_at,
            MirrorEventKind::Fetch => self.fetched_at = time,
            MirrorEventKind::Holes | MirrorEventKind::Compared => {
                self.fetched_at = time;
                self.may_lack_tombstones = kind == MirrorEventKind::Holes;
            }
            MirrorEventKind::KeysDiffer
            | MirrorEventKind::ReplicaRepaired
            | MirrorEventKind::KeysLost
            | MirrorEventKind::ReplicasAway => {}
        }
    }

    fn lower_verified_end(&mut self, end: Offset) {
        self.has_truncated_swap |= end < self.verified_end;
        self.verified_end = self.verified_end.min(end);
    }

    fn add_truncation(&mut self, event: &PartitionEvent) {
        self.lower_verified_end(Offset(event.offset));
        self.push(Truncation {
            number: self.last_truncation().saturating_add(1),
            offset: Offset(event.offset),
            leader_epoch: LeaderEpoch(event.leader_epoch),
            first_discarded_epoch: LeaderEpoch(event.first_discarded_epoch),
            last_discarded_epoch: LeaderEpoch(event.last_discarded_epoch),
            time: TimestampMs(event.time_ms),
            swap: None,
        });
    }

    /// Keeps the history within its bounds by simplifying the oldest entries. A group that has
    /// been idle since then may read records again, but skips none.
    pub(crate) fn push(&mut self, truncation: Truncation) {
        debug_assert!(truncation.offset <= truncation.equal_end());
        self.truncations.push(truncation);
        if self.truncations.len() > TRUNCATIONS_MAX {
            let oldest = self.truncations.remove(0);
            let next = &mut self.truncations[0];
            if oldest.offset < next.offset {
                *next = Truncation { number: next.number, ..oldest };
            }
            next.swap = None;
        }

        bound_translations(&mut self.truncations);
    }
}

impl MetadataImage {
    /// The number of a recent truncation or swap, if this leader epoch occurred only in the
    /// records that it discarded.
    /// The epochs of an outage lie far above the source's.
    pub fn truncation_of_epoch(
        &self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Option<i32> {
        let partition = self.logs().partition(id)?;
        let stop = partition.stop.last().filter(|stop| stop.was_mirrored())?;
        let first_writable = LeaderEpoch(stop.leader_epoch.0.saturating_add(STOP_INCREMENT));
        let recent = partition.history.truncations_since(TimestampMs(now.0 - RECENT_SWAP_MS));
        let discards = |truncation: &&Truncation| {
            (first_writable..=truncation.last_discarded_epoch).contains(&epoch)
        };
        recent.iter().find(discards).map(|truncation| truncation.number)
    }

    /// Where the copy of a partition begins, if it was started late; otherwise 0.
    pub fn copy_start(&self, id: TopicIdPartition) -> Offset {
        self.logs().partition(id).map_or(Offset::ZERO, |partition| partition.history.copy_start)
    }

    /// Whether the retention settings of a topic have no effect until it is stopped.
    pub fn suspends_retention(&self, topic_id: TopicId) -> bool {
        let topic = self.topics.by_id(topic_id).filter(|topic| topic.policy.may_follow_source);
        let member = topic.and_then(|topic| topic.mirror.as_ref());
        let settings = member.and_then(|member| self.configs.mirror(&member.mirror));
        !settings.is_some_and(|settings| config::has_local_retention(settings))
    }

    /// Adds events to the histories of their partitions, with one error code per event. If a log
    /// is about to be shortened, its followers may truncate committed records.
    pub fn decide_record_mirror_events(
        &self,
        request: &RecordMirrorEventsRequest,
    ) -> Decision<RecordMirrorEventsResponse> {
        let mut histories: BTreeMap<(TopicId, PartitionIndex), MirrorHistory> = BTreeMap::new();
        let mut repairs: BTreeMap<(TopicId, PartitionIndex), KeyRepair> = BTreeMap::new();
        let mut shortened = BTreeSet::new();
        let mut response = RecordMirrorEventsResponse::default();
        let sender = NodeId(request.broker_id);

        for event in &request.events {
            let partition_id = (TopicId(event.topic_id), PartitionIndex(event.partition));
            let error_code = match self.check_event(sender, event) {
                Ok((kind, image)) => {
                    if self.has_mirror_protection_formats() {
                        let repair = repairs.get(&partition_id).unwrap_or(&image.key_repair);
                        let changed = repair.after(kind, event, sender, image);
                        repairs.extend(changed.map(|changed| (partition_id, changed)));
                    }
                    if !kind.is_part_of_key_repair() {
                        histories
                            .entry(partition_id)
                            .or_insert_with(|| MirrorHistory::clone(&image.history))
                            .add(kind, event);
                    }
                    if kind.shortens_log() {
                        shortened.insert(partition_id);
                    }
                    0
                }
                Err(error) => error.code(),
            };
            response.results.push(EventResult { error_code });
        }

        let changes = shortened.into_iter().filter_map(|(topic_id, partition)| {
            let image = self.logs().partition(TopicIdPartition { topic_id, partition })?;
            let eligibility = Some(image.allowing_truncation(TruncationCause::Mirror));
            let unchanged = PartitionChange::new(topic_id, partition);
            self.settle(PartitionChange { eligibility, ..unchanged }, None)
        });
        let histories =
            histories.into_iter().map(|((topic, index), new)| new.into_record(topic, index));
        let repairs =
            repairs.into_iter().map(|((topic, index), new)| new.into_record(topic, index));
        let records = changes.map(MetadataRecord::PartitionChange).chain(histories).chain(repairs);
        Decision::new(records.collect(), response)
    }

    fn check_event(
        &self,
        sender: NodeId,
        event: &PartitionEvent,
    ) -> Result<(MirrorEventKind, &PartitionImage), Error> {
        let topic_id = TopicId(event.topic_id);
        let partition = PartitionIndex(event.partition);
        let topic = self.logs().by_id(topic_id).ok_or(Error::UnknownTopicId { topic_id })?;
        let image = topic.partition(partition)?;

        let kind = MirrorEventKind::ALL.into_iter().find(|kind| *kind as i8 == event.kind);
        let may_truncate = image.leader == Some(sender)
            && topic.mirror_role(image).is_read_only()
            && image.restore.is_none()
            && (event.offset >= 0 || kind == Some(MirrorEventKind::CopyAgain));

        let reason = match kind {
            None => format!("{} is not a kind of event", event.kind),
            Some(kind) if kind.shortens_log() && !may_truncate => {
                format!("broker {sender} may not truncate {}-{partition}", topic.name)
            }
            Some(
                MirrorEventKind::Compared
                | MirrorEventKind::KeysDiffer
                | MirrorEventKind::KeysLost
                | MirrorEventKind::ReplicasAway,
            ) if image.leader != Some(sender) => {
                format!("broker {sender} does not lead {}-{partition}", topic.name)
            }
            Some(kind)
                if kind.is_part_of_key_repair() && !self.has_mirror_protection_formats() =>
            {
                "a repair of deleted keys needs level 2 of heliograph.version".to_owned()
            }
            Some(kind) => return Ok((kind, image)),
        };
        Err(Error::InvalidRequest { reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn truncated_at(offsets: impl IntoIterator<Item = i64>) -> MirrorHistory {
        let stop = |history: MirrorHistory, end| history.after_stop(Offset(end), TimestampMs(1));
        offsets.into_iter().fold(MirrorHistory::default(), stop)
    }

    #[test]
    fn only_later_truncations_limit_a_commit() {
        let history = truncated_at([10, 50, 30, 70]);
        let limit = |number| history.change_after(number, "g", 99).map(|change| change.offset);
        assert_eq!([0, 1, 2, 3, 4].map(limit), [Some(10), Some(30), Some(30), Some(70), None]);
    }

    #[test]
    fn truncations_are_recent_until_a_time_or_a_stop() {
        let mut history = truncated_at([10]);
        history.add_truncation(&PartitionEvent { offset: 9, time_ms: 50, ..Default::default() });
        let count = |time| history.truncations_since(TimestampMs(time)).len();
        assert_eq!([-9, 49, 50].map(count), [1, 1, 0]);
        let stopped = history.after_stop(Offset(20), TimestampMs(60));
        assert!(stopped.truncations_since(TimestampMs(0)).is_empty());
    }

    #[test]
    fn bounded_history_keeps_its_lowest_truncation() {
        let history = truncated_at(1..=100);
        assert_eq!((history.truncations.len(), history.last_truncation()), (TRUNCATIONS_MAX, 100));
        assert_eq!([0, 90].map(|number| offset_now(&history, number, 999)), [1, 91]);
    }

    fn offset_now(history: &MirrorHistory, number: i32, offset: i64) -> i64 {
        history.change_after(number, "g", offset).unwrap().offset
    }

    #[test]
    fn only_a_stop_behind_a_commit_keeps_the_distances_of_its_later_records() {
        use CommitMove::{OtherRecord, SameDistances, SameRecord};
        let moves = |history: &MirrorHistory, number| {
            [10, 15, 21].map(|offset| history.change_after(number, "g", offset).unwrap().moved)
        };
        let mut history = truncated_at([15]);
        assert_eq!(moves(&history, 0), [SameDistances, SameDistances, OtherRecord]);
        history.add_truncation(&PartitionEvent { offset: 12, time_ms: 50, ..Default::default() });
        assert_eq!(moves(&history, 0), [SameRecord, OtherRecord, OtherRecord]);
    }
}
