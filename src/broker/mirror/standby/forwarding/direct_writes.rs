//! Distinguishes the copied batches that this leader has forwarded from those that producers wrote
//! directly to the source. Only reports and automatic failover depend on it.

use std::collections::BTreeMap;

use protocol::batch::BatchHeader;
use protocol::ids::{Offset, ProducerId, TimestampMs};
use protocol::messages::describe_mirror_details_response::{DirectProducer, ForwardingStatus};

use crate::producer_order::ProducerOrder;

/// How many of the latest direct producers are named.
const PRODUCERS_MAX: usize = 32;

/// How long the longest gap counts before a shorter one replaces it.
const GAP_WINDOW_MS: i64 = 120_000;

/// How long a write that has failed here may still be committed at the source.
const IN_DOUBT_MS: i64 = 60_000;

/// How long the writes that an earlier leader has forwarded may still reach the source.
const HANDOVER_MS: i64 = super::ATTEMPT_MS;

/// The direct writes that a leader has seen since it began to forward.
#[derive(Debug)]
pub(super) struct DirectWrites {
    since: TimestampMs,
    /// Until then, the source may append writes of an earlier leader.
    handover_until: TimestampMs,
    /// The source's end at that time, which a lagging copy reaches later.
    handover_end: Offset,
    /// Where the counted batches end. After a failed append they arrive again.
    end: Offset,
    /// How many forwarded records without a producer id have not been copied yet. Such records
    /// cannot be recognised, only counted.
    expected_records: i64,
    /// How many records were taken for expected ones, but may not have been this leader's. As many
    /// of its own can still arrive.
    uncertain_records: i64,
    /// The highest offset that the source has returned for a record without a producer id.
    last_awaited: Offset,
    /// Until then, such records are expected even though their write has failed.
    in_doubt_until: TimestampMs,
    forwarded_records: i64,
    direct_records: i64,
    producers: BTreeMap<ProducerId, Activity>,
    longest_gap: Gap,
}

/// One producer's direct writes to the source.
#[derive(Debug)]
struct Activity {
    records: i64,
    last_copied_at: TimestampMs,
}

/// The time between two direct batches.
#[derive(Debug)]
struct Gap {
    duration_ms: i64,
    ended_at: TimestampMs,
}

impl DirectWrites {
    pub(super) fn new(now: TimestampMs) -> DirectWrites {
        DirectWrites {
            since: now,
            handover_until: now,
            handover_end: Offset::ZERO,
            end: Offset::ZERO,
            expected_records: 0,
            uncertain_records: 0,
            last_awaited: Offset::NONE,
            in_doubt_until: now,
            forwarded_records: 0,
            direct_records: 0,
            producers: BTreeMap::new(),
            longest_gap: Gap { duration_ms: 0, ended_at: now },
        }
    }

    pub(super) fn on_handover(&mut self, now: TimestampMs) {
        self.handover_until = TimestampMs(now.0 + HANDOVER_MS);
    }

    pub(super) fn on_sent(&mut self, batch: &BatchHeader) {
        if batch.has_producer_id() {
            // The producer has moved to this cluster, or an earlier leader forwarded for it.
            self.producers.remove(&batch.producer_id);
        } else {
            self.expected_records += i64::from(batch.record_count);
        }
    }

    pub(super) fn on_not_written(&mut self, batch: &BatchHeader) {
        if !batch.has_producer_id() {
            self.take_awaited(batch.record_count.into());
        }
    }

    pub(super) fn on_failed(&mut self, batch: &BatchHeader, now: TimestampMs) {
        if !batch.has_producer_id() {
            self.in_doubt_until = TimestampMs(now.0 + IN_DOUBT_MS);
        }
    }

    pub(super) fn on_written(&mut self, batch: &BatchHeader, last_offset: Offset) {
        if !batch.has_producer_id() {
            self.last_awaited = self.last_awaited.max(last_offset);
        }
    }

    /// Once the copy is complete, only the records of `pending` writes can still arrive. If lost
    /// writes were still awaited, as many direct records would be counted as forwarded.
    pub(super) fn on_source_end(
        &mut self,
        source_end: Offset,
        now: TimestampMs,
        pending: impl FnOnce() -> i64,
    ) {
        if now < self.handover_until {
            self.handover_end = source_end;
        }
        let is_complete = self.end >= source_end && self.end > self.last_awaited;
        let expects_any = self.expected_records + self.uncertain_records > 0;
        if expects_any && is_complete && now >= self.in_doubt_until {
            let pending = pending();
            self.expected_records = self.expected_records.min(pending);
            self.uncertain_records = self.uncertain_records.min(pending - self.expected_records);
        }
    }

    /// Offsets will be used again, and the observation restarts.
    pub(super) fn on_truncated(&mut self, now: TimestampMs) {
        self.since = now;
        self.end = Offset::ZERO;
        self.handover_end = Offset::ZERO;
        self.last_awaited = Offset::NONE;
    }

    /// Counts a copied batch. Batches below `history_end` are too old to show a direct writer.
    pub(super) fn on_copied(
        &mut self,
        batch: &BatchHeader,
        history_end: Offset,
        order: &ProducerOrder,
        now: TimestampMs,
    ) {
        if batch.base_offset < self.end || batch.check_offsets().is_err() {
            return;
        }
        self.end = batch.next_offset();
        if batch.is_control() {
            return;
        }
        let records = i64::from(batch.record_count.max(0));
        let is_history = batch.base_offset < history_end;
        let is_in_handover = now < self.handover_until || batch.base_offset < self.handover_end;
        let forwarded = if !batch.has_producer_id() {
            self.count_forwarded(records, is_history || is_in_handover)
        } else if order.was_sent(batch) {
            records
        } else {
            0
        };
        self.forwarded_records += forwarded;
        if forwarded < records && !is_history {
            // A drain also waits for a producer that is only suspected.
            let direct = if is_in_handover { 0 } else { records - forwarded };
            self.add_direct(batch.producer_id, direct, now);
        }
    }

    /// A status with only the counts.
    pub(super) fn status(&self, now: TimestampMs) -> ForwardingStatus {
        let producers = self.producers.iter().map(|(id, activity)| DirectProducer {
            producer_id: id.0,
            records: activity.records,
            age_ms: now.0 - activity.last_copied_at.0,
        });
        ForwardingStatus {
            observed_ms: now.0 - self.since.0,
            handover_ms: (self.handover_until.0 - self.since.0).max(0),
            forwarded_records: self.forwarded_records,
            direct_records: self.direct_records,
            direct_gap_ms: self.longest_gap.duration_ms,
            direct_producers: producers.collect(),
            ..ForwardingStatus::default()
        }
    }

    /// How many of these copied records, which have no producer id, count as this leader's.
    fn count_forwarded(&mut self, records: i64, may_be_older: bool) -> i64 {
        let awaited = self.take_awaited(records);
        if may_be_older {
            self.uncertain_records += awaited;
            return awaited;
        }
        let late = self.uncertain_records.min(records - awaited);
        self.uncertain_records -= late;
        awaited + late
    }

    fn take_awaited(&mut self, records: i64) -> i64 {
        let taken = records.min(self.expected_records);
        self.expected_records -= taken;
        taken
    }

    fn add_direct(&mut self, producer: ProducerId, records: i64, now: TimestampMs) {
        self.measure_gap(now);
        self.direct_records += records;
        let earlier = self.producers.remove(&producer).map_or(0, |activity| activity.records);
        if self.producers.len() >= PRODUCERS_MAX
            && let Some((&oldest, _)) =
                self.producers.iter().min_by_key(|(_, activity)| activity.last_copied_at)
        {
            self.producers.remove(&oldest);
        }
        self.producers
            .insert(producer, Activity { records: earlier + records, last_copied_at: now });
    }

    fn measure_gap(&mut self, now: TimestampMs) {
        let previous = self.producers.values().map(|activity| activity.last_copied_at).max();
        let duration_ms = previous.map_or(0, |previous| now.0 - previous.0);
        let is_outdated = now.0 - self.longest_gap.ended_at.0 > GAP_WINDOW_MS;
        if duration_ms >= self.longest_gap.duration_ms || is_outdated {
            self.longest_gap = Gap { duration_ms, ended_at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;

    use super::*;

    const NOW: TimestampMs = TimestampMs(1);

    fn record_at(offset: i64) -> BatchHeader {
        let mut batch = BatchBuilder::new().base_offset(Offset(offset));
        batch.append(NOW, None, Some(b"a record"), &[]);
        batch.build_batch().header
    }

    /// Copies the source's last record, and returns the count of direct ones.
    fn copy(writes: &mut DirectWrites, offset: i64) -> i64 {
        writes.on_copied(&record_at(offset), Offset::ZERO, &ProducerOrder::default(), NOW);
        writes.on_source_end(Offset(offset + 1), NOW, || 0);
        writes.direct_records
    }

    #[test]
    fn lost_writes_hide_no_direct_ones_once_the_copy_is_complete() {
        let mut writes = DirectWrites::new(NOW);
        let header = record_at(0);
        (0..5).for_each(|_| writes.on_sent(&header));
        writes.on_written(&header, Offset(1));
        assert_eq!([0, 1, 2].map(|offset| copy(&mut writes, offset)), [0, 0, 1]);
    }

    #[test]
    fn write_in_doubt_that_the_source_commits_soon_is_not_direct() {
        for (later_ms, direct_records) in [(IN_DOUBT_MS - 1, 0), (IN_DOUBT_MS, 1)] {
            let mut writes = DirectWrites::new(NOW);
            writes.on_sent(&record_at(0));
            writes.on_failed(&record_at(0), NOW);
            writes.on_source_end(Offset::ZERO, TimestampMs(NOW.0 + later_ms), || 0);
            assert_eq!(copy(&mut writes, 0), direct_records);
        }
    }

    #[test]
    fn writes_of_an_earlier_leader_are_not_direct_even_if_they_are_copied_late() {
        let began = TimestampMs(NOW.0 - HANDOVER_MS);
        let mut writes = DirectWrites::new(began);
        writes.on_handover(began);
        writes.on_source_end(Offset(2), began, || 0);
        // The first of the earlier leader's two records is taken for this one.
        writes.on_sent(&record_at(0));
        writes.on_written(&record_at(0), Offset(2));
        assert_eq!([0, 1, 2, 3].map(|offset| copy(&mut writes, offset)), [0, 0, 0, 1]);
    }

    #[test]
    fn offsets_count_again_after_a_truncation() {
        let mut writes = DirectWrites::new(TimestampMs(0));
        assert_eq!([5, 5].map(|offset| copy(&mut writes, offset)), [1, 1]);
        writes.on_truncated(NOW);
        assert_eq!(copy(&mut writes, 5), 2);
        assert_eq!(writes.status(NOW).observed_ms, 0);
    }
}
