//! Keeps the history of mirror partitions from the events that brokers report.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{
    LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId, TopicIdPartition,
};
use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::record_mirror_events_response::EventResult;
use protocol::messages::{RecordMirrorEventsRequest, RecordMirrorEventsResponse};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::records::{
    MetadataRecord, MirrorHistory, MirrorPartitionHistory, PartitionChange, Truncation,
    TruncationCause,
};

/// Truncations kept per partition.
const TRUNCATIONS_MAX: usize = 32;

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
    /// It did so after an interruption longer than `delete.retention.ms`.
    LateFetch = 3,
    /// It did so into an empty log.
    FirstFetch = 4,
    /// The leader is about to empty the log, and to copy the same records again.
    CopyAgain = 5,
}

impl MirrorEventKind {
    const ALL: [Self; 6] = [
        Self::Truncation,
        Self::OffsetCopy,
        Self::Fetch,
        Self::LateFetch,
        Self::FirstFetch,
        Self::CopyAgain,
    ];

    fn shortens_log(self) -> bool {
        [Self::Truncation, Self::CopyAgain].contains(&self)
    }

    /// An event of this kind at a wall time.
    pub fn event(self, at: TopicIdPartition, time: TimestampMs) -> PartitionEvent {
        PartitionEvent {
            topic_id: at.topic_id.0,
            partition: at.partition.0,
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

    /// The truncation with the lowest offset among those after the one with this number.
    pub fn lowest_truncation_after(&self, number: i32) -> Option<&Truncation> {
        let later = self.truncations.iter().filter(|truncation| truncation.number > number);
        later.min_by_key(|truncation| truncation.offset)
    }

    /// The truncations after both the last stop and a wall time.
    pub fn truncations_since(&self, time: TimestampMs) -> &[Truncation] {
        let is_earlier = |one: &Truncation| one.time <= time.max(TimestampMs::NONE);
        &self.truncations[self.truncations.iter().rposition(is_earlier).map_or(0, |at| at + 1)..]
    }

    /// The history after a stop that left the log with this end.
    pub(super) fn after_stop(&self, log_end: Offset, now: TimestampMs) -> Self {
        let mut history = Self { stopped_at: now, has_copied_offsets: false, ..self.clone() };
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
            MirrorEventKind::CopyAgain => self.copy_start = Offset::ZERO,
            MirrorEventKind::OffsetCopy => self.has_copied_offsets |= time == self.stopped_at,
            MirrorEventKind::Fetch => self.fetched_at = time,
            MirrorEventKind::LateFetch | MirrorEventKind::FirstFetch => {
                self.fetched_at = time;
                self.may_lack_tombstones = kind == MirrorEventKind::LateFetch;
            }
        }
    }

    fn add_truncation(&mut self, event: &PartitionEvent) {
        self.truncations.push(Truncation {
            number: self.last_truncation().saturating_add(1),
            offset: Offset(event.offset),
            leader_epoch: LeaderEpoch(event.leader_epoch),
            first_discarded_epoch: LeaderEpoch(event.first_discarded_epoch),
            last_discarded_epoch: LeaderEpoch(event.last_discarded_epoch),
            time: TimestampMs(event.time_ms),
        });
        if self.truncations.len() > TRUNCATIONS_MAX {
            // A group that has been idle for so long may read records again, but skips none.
            let oldest = self.truncations.remove(0);
            let next = &mut self.truncations[0];
            if oldest.offset < next.offset {
                *next = Truncation { number: next.number, ..oldest };
            }
        }
    }
}

impl MetadataImage {
    /// Where the copy of a partition begins, if it was started late; otherwise 0.
    pub fn copy_start(&self, id: TopicIdPartition) -> Offset {
        self.topics.partition(id).map_or(Offset::ZERO, |partition| partition.history.copy_start)
    }

    /// Whether the retention settings of a topic have no effect until it is stopped.
    pub fn suspends_retention(&self, topic_id: TopicId) -> bool {
        let member = self.topics.by_id(topic_id).and_then(|topic| topic.mirror.as_ref());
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
        let mut shortened = BTreeSet::new();
        let mut response = RecordMirrorEventsResponse::default();
        for event in &request.events {
            let error_code = match self.check_event(NodeId(request.broker_id), event) {
                Ok((kind, history)) => {
                    let at = (TopicId(event.topic_id), PartitionIndex(event.partition));
                    histories.entry(at).or_insert_with(|| history.clone()).add(kind, event);
                    shortened.extend(kind.shortens_log().then_some(at));
                    0
                }
                Err(error) => error.code(),
            };
            response.results.push(EventResult { error_code });
        }
        let changes = shortened.into_iter().filter_map(|(topic_id, partition)| {
            let image = self.topics.partition(TopicIdPartition { topic_id, partition })?;
            let eligibility = Some(image.allowing_truncation(TruncationCause::Mirror));
            let unchanged = PartitionChange::new(topic_id, partition);
            self.settle(PartitionChange { eligibility, ..unchanged }, None)
        });
        let histories =
            histories.into_iter().map(|((topic, index), new)| new.into_record(topic, index));
        let records = changes.map(MetadataRecord::PartitionChange).chain(histories);
        Decision::new(records.collect(), response)
    }

    fn check_event(
        &self,
        sender: NodeId,
        event: &PartitionEvent,
    ) -> Result<(MirrorEventKind, &MirrorHistory), Error> {
        let (topic_id, partition) = (TopicId(event.topic_id), PartitionIndex(event.partition));
        let topic = self.topics.by_id(topic_id).ok_or(Error::UnknownTopicId { topic_id })?;
        let image = topic.partition(partition)?;
        let kind = MirrorEventKind::ALL.into_iter().find(|kind| *kind as i8 == event.kind);
        let may_truncate = image.leader == Some(sender)
            && topic.mirror_role(image).is_read_only()
            && (event.offset >= 0 || kind == Some(MirrorEventKind::CopyAgain));
        let reason = match kind {
            None => format!("{} is not a kind of event", event.kind),
            Some(kind) if kind.shortens_log() && !may_truncate => {
                format!("broker {sender} may not truncate {}-{partition}", topic.name)
            }
            Some(kind) => return Ok((kind, &image.history)),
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
        let limit = |number| history.lowest_truncation_after(number).map(|found| found.offset.0);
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
        assert_eq!(history.lowest_truncation_after(0).unwrap().offset, Offset(1));
        assert_eq!(history.lowest_truncation_after(90).unwrap().offset, Offset(91));
    }
}
