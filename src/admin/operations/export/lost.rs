//! Finds the records that applications lose when a log is truncated:
//!
//! - the records from the truncation point on, unless they are aborted;
//! - earlier records whose transaction had not ended at that point, since the other cluster has
//!   aborted them.
//!
//! An open transaction counts as lost, because its commit may have been acknowledged already.

use std::collections::BTreeMap;
use std::ops::Range;

use client::topic::{Isolation, PartitionReader, Topic};
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{ProducerId, Sequence};

use super::error::Result;

/// Offsets in the first step back to the start of a transaction. Each further step is twice as
/// long.
const FIRST_STEP: i64 = 1_000;

/// The records that a truncation removes from one partition.
#[derive(Debug)]
pub struct LostRecords {
    /// Every lost record is in this range.
    pub range: Range<i64>,
    truncation: i64,
    /// The markers in the range, by producer and offset.
    markers: BTreeMap<(ProducerId, i64), TransactionEnd>,
    /// The first batch in the range of each transactional producer.
    first_batches: BTreeMap<ProducerId, BatchHeader>,
}

impl LostRecords {
    /// Reads the offsets that `truncation` removes, and then reads backwards until it has seen the
    /// beginning of their transactions. Passes each batch that it reads to `on_batch`.
    pub async fn find(
        topic: &Topic,
        partition: i32,
        truncation: Range<i64>,
        mut on_batch: impl FnMut(&RecordBatch),
    ) -> Result<LostRecords> {
        let (log_start, first_open) = tokio::try_join!(
            Box::pin(topic.start(partition)),
            Box::pin(topic.end(partition, Isolation::Committed))
        )?;
        let mut unread = truncation.start.min(first_open).max(log_start)..truncation.end;
        let mut lost = LostRecords::new(truncation);
        let mut step = FIRST_STEP;
        loop {
            let start = unread.start;
            let mut reader =
                PartitionReader::new(topic, partition, unread, Isolation::Uncommitted);
            while let Some(batch) = reader.next().await? {
                lost.add(&batch)?;
                on_batch(&batch);
            }
            lost.range.start = start;
            if start == log_start || !lost.may_begin_earlier() {
                return Ok(lost);
            }
            unread = start.saturating_sub(step).max(log_start)..start;
            step = step.saturating_mul(2);
        }
    }

    fn new(truncation: Range<i64>) -> LostRecords {
        LostRecords {
            truncation: truncation.start,
            range: truncation,
            markers: BTreeMap::new(),
            first_batches: BTreeMap::new(),
        }
    }

    fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let header = batch.header;
        if !header.is_transactional() {
            return Ok(());
        }
        if header.is_control() {
            let Some(ControlRecord::EndTransaction { end, .. }) = ControlRecord::of_batch(batch)?
            else {
                return Ok(());
            };
            self.markers.insert((header.producer_id, header.base_offset.0), end);
        }
        let first = self.first_batches.entry(header.producer_id).or_insert(header);
        if header.base_offset < first.base_offset {
            *first = header;
        }
        Ok(())
    }

    /// Whether a lost transaction may have records below the range. Sequence numbers begin at 0.
    pub fn may_begin_earlier(&self) -> bool {
        let mut first_batches = self.first_batches.values();
        first_batches
            .any(|batch| batch.base_sequence != Sequence(0) && self.is_lost_transaction(batch))
    }

    /// The offset and type of the marker that ends a batch's transaction.
    pub fn marker_of(&self, batch: &BatchHeader) -> Option<(i64, TransactionEnd)> {
        let later = (batch.producer_id, batch.base_offset.0)..=(batch.producer_id, i64::MAX);
        self.markers.range(later).next().map(|((_, offset), end)| (*offset, *end))
    }

    fn is_lost_transaction(&self, batch: &BatchHeader) -> bool {
        let marker = self.marker_of(batch);
        marker
            .is_none_or(|(offset, end)| end == TransactionEnd::Commit && offset >= self.truncation)
    }

    /// The offset from which the records of a batch are lost, if any are.
    pub fn first_in(&self, batch: &BatchHeader) -> Option<i64> {
        if batch.is_control() {
            None
        } else if batch.is_transactional() {
            self.is_lost_transaction(batch).then_some(batch.base_offset.0)
        } else {
            (batch.next_offset().0 > self.truncation).then_some(self.truncation)
        }
    }

    /// Whether a batch in the range has records that a `read_committed` consumer receives.
    pub fn is_committed(&self, batch: &BatchHeader) -> bool {
        !batch.is_control()
            && (!batch.is_transactional()
                || self.marker_of(batch).is_some_and(|(_, end)| end == TransactionEnd::Commit))
    }

    /// Whether a batch belongs to a transaction without a marker.
    pub fn is_open(&self, batch: &BatchHeader) -> bool {
        batch.is_transactional() && self.marker_of(batch).is_none()
    }
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::control::{EndTransactionMarker, end_transaction_marker};
    use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, TimestampMs};

    use super::*;

    /// Producer 0 uses no transactions.
    fn written(producer: i64, sequence: i32) -> RecordBatch {
        let batch = BatchBuilder::new()
            .producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence))
            .record(TimestampMs(0), None, None);
        if producer == 0 { batch.build_batch() } else { batch.transactional().build_batch() }
    }

    fn ended(producer: i64, end: TransactionEnd) -> RecordBatch {
        let marker = EndTransactionMarker {
            end,
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            timestamp: TimestampMs(0),
        };
        RecordBatch::parse(end_transaction_marker(&marker)).unwrap()
    }

    #[test]
    fn transactions_spanning_the_truncation_are_lost_whole_unless_aborted() {
        let log = [
            written(1, 0),
            ended(1, TransactionEnd::Commit),
            written(1, 1),
            written(2, 0),
            written(3, 0),
            written(0, 0),
            // The truncation point.
            ended(1, TransactionEnd::Commit),
            written(2, 1),
            ended(2, TransactionEnd::Abort),
            written(0, 1),
        ];
        let log = log
            .into_iter()
            .zip(0..)
            .map(|(batch, offset)| batch.at(Offset(offset), LeaderEpoch(0)));
        let log: Vec<_> = log.collect();
        let mut lost = LostRecords::new(6..10);
        for (part, may_begin_earlier) in [(6..10, true), (2..6, true), (1..2, false)] {
            log[part].iter().for_each(|batch| lost.add(batch).unwrap());
            assert_eq!(lost.may_begin_earlier(), may_begin_earlier);
        }
        let saved =
            log.iter().map(|batch| &batch.header).filter(|header| lost.first_in(header).is_some());
        let saved: Vec<_> =
            saved.map(|header| (header.base_offset.0, lost.is_open(header))).collect();
        assert_eq!(saved, [(2, false), (4, true), (9, false)]);
    }
}
