//! Tells the copied batches that were forwarded from those that producers wrote at the source.
//! Only reports depend on it.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::batch::{self, BatchHeader};
use protocol::ids::{Offset, ProducerId, TimestampMs};
use protocol::messages::describe_mirrors_response::{DirectProducer, ForwardingStatus};

/// How many of the latest direct producers are named.
const PRODUCERS_MAX: usize = 32;

/// How long the longest gap counts before a shorter one replaces it.
const GAP_WINDOW_MS: i64 = 120_000;

/// What a leader has seen since it began to forward.
#[derive(Debug)]
pub(super) struct DirectWrites {
    since: TimestampMs,
    /// Where the counted batches end. After a failed append they arrive again.
    end: Offset,
    /// Forwarded records without a producer id that have not come back. These can only be counted.
    awaited_records: i64,
    /// The highest offset that the source has returned for those.
    last_awaited: Offset,
    forwarded_records: i64,
    direct_records: i64,
    /// The records of each direct producer, and when its last arrived.
    producers: BTreeMap<ProducerId, (i64, TimestampMs)>,
    /// The longest recent time between direct batches in milliseconds, and when it ended.
    gap: (i64, TimestampMs),
}

impl DirectWrites {
    pub(super) fn new(now: TimestampMs) -> DirectWrites {
        DirectWrites {
            since: now,
            end: Offset::ZERO,
            awaited_records: 0,
            last_awaited: Offset::NONE,
            forwarded_records: 0,
            direct_records: 0,
            producers: BTreeMap::new(),
            gap: (0, now),
        }
    }

    pub(super) fn on_sent(&mut self, batch: &BatchHeader) {
        if batch.has_producer_id() {
            // It has moved here, or an earlier leader had forwarded its batches.
            self.producers.remove(&batch.producer_id);
        } else {
            self.awaited_records += i64::from(batch.record_count);
        }
    }

    pub(super) fn on_not_written(&mut self, batch: &BatchHeader) {
        if !batch.has_producer_id() {
            self.take_awaited(batch.record_count.into());
        }
    }

    pub(super) fn on_written(&mut self, batch: &BatchHeader, last_offset: Offset) {
        if !batch.has_producer_id() {
            self.last_awaited = self.last_awaited.max(last_offset);
        }
    }

    /// Once the copy is complete, only the records of `pending` writes can still come back. Those
    /// of writes that never reached the source would hide as many direct ones.
    pub(super) fn on_source_end(&mut self, source_end: Offset, pending: impl FnOnce() -> i64) {
        if self.awaited_records > 0 && self.end >= source_end && self.end > self.last_awaited {
            self.awaited_records = self.awaited_records.min(pending());
        }
    }

    /// Offsets will be used again, and the observation begins anew.
    pub(super) fn on_truncated(&mut self, now: TimestampMs) {
        (self.since, self.end, self.last_awaited) = (now, Offset::ZERO, Offset::NONE);
    }

    pub(super) fn on_copied(
        &mut self,
        batches: &Bytes,
        from: Offset,
        now: TimestampMs,
        was_sent: impl Fn(&BatchHeader) -> bool,
    ) {
        for batch in batch::split(batches.clone()).map_while(Result::ok).map(|it| it.header) {
            if batch.base_offset < self.end || batch.check_offsets().is_err() {
                continue;
            }
            self.end = batch.next_offset();
            if batch.is_control() {
                continue;
            }
            let records = i64::from(batch.record_count.max(0));
            let forwarded = match batch.has_producer_id() {
                true => records * i64::from(was_sent(&batch)),
                false => self.take_awaited(records),
            };
            self.forwarded_records += forwarded;
            if forwarded < records && batch.base_offset >= from {
                self.add(batch.producer_id, records - forwarded, now);
            }
        }
    }

    /// A status with only the counts.
    pub(super) fn status(&self, now: TimestampMs) -> ForwardingStatus {
        let producers = self.producers.iter().map(|(id, (records, at))| DirectProducer {
            producer_id: id.0,
            records: *records,
            age_ms: now.0 - at.0,
        });
        ForwardingStatus {
            observed_ms: now.0 - self.since.0,
            forwarded_records: self.forwarded_records,
            direct_records: self.direct_records,
            direct_gap_ms: self.gap.0,
            direct_producers: producers.collect(),
            ..ForwardingStatus::default()
        }
    }

    fn take_awaited(&mut self, records: i64) -> i64 {
        let taken = records.min(self.awaited_records);
        self.awaited_records -= taken;
        taken
    }

    fn add(&mut self, producer: ProducerId, records: i64, now: TimestampMs) {
        let gap_ms = self.producers.values().map(|(_, at)| now.0 - at.0).min().unwrap_or(0);
        if gap_ms >= self.gap.0 || now.0 - self.gap.1.0 > GAP_WINDOW_MS {
            self.gap = (gap_ms, now);
        }
        self.direct_records += records;
        let before = self.producers.remove(&producer).map_or(0, |(records, _)| records);
        if self.producers.len() >= PRODUCERS_MAX
            && let Some((&oldest, _)) = self.producers.iter().min_by_key(|(_, (_, at))| *at)
        {
            self.producers.remove(&oldest);
        }
        self.producers.insert(producer, (before + records, now));
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;

    use super::*;

    const NOW: TimestampMs = TimestampMs(1);

    fn record_at(offset: i64) -> Bytes {
        let mut batch = BatchBuilder::new().base_offset(Offset(offset));
        batch.append(NOW, None, Some(b"a record"), &[]);
        batch.build()
    }

    /// Copies the source's last record, and returns the count of direct ones.
    fn copy(writes: &mut DirectWrites, offset: i64) -> i64 {
        writes.on_copied(&record_at(offset), Offset::ZERO, NOW, |_| false);
        writes.on_source_end(Offset(offset + 1), || 0);
        writes.direct_records
    }

    #[test]
    fn lost_writes_hide_no_direct_ones_once_the_copy_is_complete() {
        let mut writes = DirectWrites::new(NOW);
        let header = BatchHeader::parse(&record_at(0)).unwrap();
        (0..5).for_each(|_| writes.on_sent(&header));
        writes.on_written(&header, Offset(1));
        assert_eq!([0, 1, 2].map(|offset| copy(&mut writes, offset)), [0, 0, 1]);
    }

    #[test]
    fn offsets_count_again_after_a_truncation() {
        let mut writes = DirectWrites::new(TimestampMs(0));
        assert_eq!([5, 5].map(|offset| copy(&mut writes, offset)), [1, 1]);
        writes.on_truncated(NOW);
        assert_eq!((copy(&mut writes, 5), writes.status(NOW).observed_ms), (2, 0));
    }
}
