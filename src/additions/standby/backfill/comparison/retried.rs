//! Finds the writes that both clusters have stored: the source's response never reached their
//! producer, which then retried them on the standby. A backfill leaves them out.
//!
//! A retry has the producer id, epoch, sequence and content of its original. Only a producer's
//! first records on the standby are left out, because a later one would overtake those before it.
//! Nothing is left out of a transaction, nor of a compacted topic, where the order decides a key's
//! value.

use std::collections::{BTreeMap, VecDeque};

use client::topic::{Isolation, ReadSlot};
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::ids::Offset;
use protocol::record::Record;

use crate::backfill::checkpoint::{Checkpoint, Retried, SEQUENCES};
use crate::backfill::error::{Error, Result};
use crate::backfill::groups::retries;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::records::content_hash;
use crate::backfill::topics::partition::PartitionPair;
use crate::backfill::topics::topic_pair::TopicPair;

/// The most ranges of retried records that fit into a checkpoint.
const RANGES_MAX: usize = 128;
/// Only a producer's last batches can be retried. Kafka's clients have at most five in flight, and
/// this limit leaves a margin.
const BATCHES_MAX: usize = 32;

/// The source's records that may yet turn up on the standby.
#[derive(Default)]
pub struct RetrySearch {
    /// The next offset to examine on the standby. It begins at the divergence.
    next: StandbyOffset,
    has_append_time: bool,
    is_compacted: bool,
    /// The batches of each producer id that has written nothing but retries on the standby so far.
    originals: BTreeMap<i64, VecDeque<OriginalBatch>>,
    /// The number of retries that were found, but cannot be left out.
    pub records_copied: i64,
}

struct OriginalBatch {
    header: BatchHeader,
    /// The offset and the hash of each record that has not been found on the standby.
    records: VecDeque<(SourceOffset, u64)>,
}

impl RetrySearch {
    pub fn new(divergence: StandbyOffset, topic: &TopicPair) -> RetrySearch {
        RetrySearch {
            next: divergence,
            has_append_time: topic.has_append_time,
            is_compacted: topic.is_compacted_anywhere(),
            ..RetrySearch::default()
        }
    }

    /// Takes the next batch of the source. A damaged one matches nothing, and fails the export.
    pub fn add_original(&mut self, batch: &RecordBatch) {
        let header = batch.header;
        if SourceOffset::from(header.base_offset) < self.next.same_at_source()
            || !is_idempotent(&header)
        {
            return;
        }
        let records = batch.records().into_iter().flatten().map_while(|record| record.ok());
        let records = records
            .map(|record| (record.offset.into(), content_hash(&record, self.has_append_time)));
        let batches = self.originals.entry(header.producer_id.0).or_default();
        batches.push_back(OriginalBatch { header, records: records.collect() });
        if batches.len() > BATCHES_MAX {
            batches.pop_front();
        }
    }

    /// Takes the next batch of the standby, and adds its retries to the checkpoint.
    fn examine(&mut self, batch: &RecordBatch, checkpoint: &mut Checkpoint) -> Result<()> {
        let header = &batch.header;
        self.next = header.next_offset().into();
        let Some(mut originals) = self.originals.remove(&header.producer_id.0) else {
            return Ok(());
        };
        for record in batch.records()? {
            let record = record?;
            let Some(source_offset) = self.take_original(&mut originals, header, &record) else {
                return Ok(());
            };
            if self.is_compacted || !leave_out(checkpoint, record.offset.into(), source_offset) {
                self.records_copied += 1;
            }
        }
        if originals.iter().any(|batch| !batch.records.is_empty()) {
            self.originals.insert(header.producer_id.0, originals);
        }
        Ok(())
    }

    /// Drops the originals up to that of `record`, and returns the offset of that one.
    fn take_original(
        &self,
        originals: &mut VecDeque<OriginalBatch>,
        header: &BatchHeader,
        record: &Record,
    ) -> Option<SourceOffset> {
        let wanted =
            (sequence_at(header, record.offset), content_hash(record, self.has_append_time));
        while let Some(original) = originals.front_mut().filter(|_| is_idempotent(header)) {
            let is_same_epoch = original.header.producer_epoch == header.producer_epoch;
            while let Some((offset, hash)) = original.records.pop_front() {
                if is_same_epoch && (sequence_at(&original.header, offset.into()), hash) == wanted
                {
                    return Some(offset);
                }
            }
            originals.pop_front();
        }
        None
    }
}

/// Continues the partition's search up to `end`. No record may be announced before it is examined.
pub async fn search(
    partition: &mut PartitionPair,
    end: StandbyOffset,
    slot: &ReadSlot,
) -> Result<()> {
    let PartitionPair { standby, retries, checkpoint, .. } = partition;
    if retries.originals.is_empty() || end <= retries.next {
        return Ok(());
    }
    let offsets = retries.next.max(standby.start().await?)..end;
    let mut reader = standby.reader(offsets, Isolation::Uncommitted).with_slot(slot);
    while !retries.originals.is_empty()
        && let Some(batch) = reader.next().await?
    {
        let left_out_end = retries::end(checkpoint);
        retries.examine(&batch, checkpoint)?;
        // If the standby lost these records, others at their offsets must not be left out.
        if retries::end(checkpoint) != left_out_end
            && checkpoint.read.is_none_or(|read| StandbyOffset::new(read.end) < retries.next)
        {
            if let Some(read) = checkpoint.read
                && !standby.has_kept(read).await?
            {
                return Err(Error::StandbyLostRecords);
            }
            checkpoint.read = reader.last_fetched();
        }
    }
    Ok(())
}

/// Adds a record to the checkpoint's retried ones if it can, and returns whether it is among them.
fn leave_out(
    checkpoint: &mut Checkpoint,
    offset: StandbyOffset,
    source_offset: SourceOffset,
) -> bool {
    // Records are numbered once they are announced, so an earlier decision must stand.
    let announced_end = checkpoint.announced.back().map_or(checkpoint.next, |(_, end)| *end);
    if offset < announced_end || Some(offset) < retries::end(checkpoint) {
        return retries::contains(checkpoint, offset);
    }
    let has_room = checkpoint.retried.len() < RANGES_MAX;
    match checkpoint.retried.last_mut() {
        Some(range)
            if (range.offset + range.count, range.source_offset + range.count)
                == (offset, source_offset) =>
        {
            range.count += 1;
        }
        _ if has_room => checkpoint.retried.push(Retried { offset, source_offset, count: 1 }),
        _ => return false,
    }
    true
}

fn is_idempotent(batch: &BatchHeader) -> bool {
    batch.has_producer_id() && !batch.is_transactional() && !batch.is_control()
}

fn sequence_at(batch: &BatchHeader, offset: Offset) -> i64 {
    (i64::from(batch.base_sequence.0) + (offset.0 - batch.base_offset.0)) % SEQUENCES
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::*;
    use crate::backfill::offsets::{source, standby};

    /// Has a record for each letter.
    fn batch(offset: i64, producer: i64, sequence: i32, values: &str) -> BatchBuilder {
        let empty = BatchBuilder::new().base_offset(Offset(offset));
        let empty = empty.producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
        values
            .bytes()
            .fold(empty, |batch, value| batch.record(TimestampMs(0), None, Some(&[value][..])))
    }

    /// Returns the number of retries that are backfilled although the source has them.
    fn compare(
        mut search: RetrySearch,
        checkpoint: &mut Checkpoint,
        theirs: &[BatchBuilder],
        ours: &[BatchBuilder],
    ) -> i64 {
        theirs.iter().for_each(|batch| search.add_original(&batch.build_batch()));
        ours.iter().for_each(|batch| search.examine(&batch.build_batch(), checkpoint).unwrap());
        search.records_copied
    }

    fn left_out(theirs: &[BatchBuilder], ours: &[BatchBuilder]) -> Vec<[i64; 3]> {
        let mut checkpoint = Checkpoint::default();
        // A second run finds the same retries again.
        for _ in 0..2 {
            assert_eq!(compare(RetrySearch::default(), &mut checkpoint, theirs, ours), 0);
        }
        checkpoint.retried.into_iter().map(Into::into).collect()
    }

    #[test]
    fn retries_are_found_whatever_their_batches_and_the_order_of_producers() {
        let theirs = [batch(0, 1, 4, "ab"), batch(2, 1, 6, "cd"), batch(4, 2, i32::MAX, "xy")];
        let ours = [batch(1, 2, 0, "y"), batch(2, 3, 0, "n"), batch(3, 1, 5, "bcde")];
        assert_eq!(left_out(&theirs, &ours), [[1, 5, 1], [3, 1, 3]]);
    }

    #[test]
    fn record_that_differs_in_producer_epoch_sequence_or_content_is_no_retry() {
        let later_epoch =
            batch(0, 1, 4, "a").producer(ProducerId(1), ProducerEpoch(1), Sequence(4));
        for ours in [batch(0, 2, 4, "a"), later_epoch, batch(0, 1, 5, "a"), batch(0, 1, 4, "b")] {
            assert!(left_out(&[batch(0, 1, 4, "a")], &[ours]).is_empty());
        }
    }

    #[test]
    fn retry_behind_a_new_record_of_its_producer_is_copied() {
        let ours = [batch(0, 1, 4, "a"), batch(1, 1, 5, "b")];
        assert!(left_out(&[batch(0, 1, 5, "b")], &ours).is_empty());
    }

    #[test]
    fn transactional_records_and_those_without_a_producer_id_are_copied() {
        for both in [[batch(0, 1, 0, "a").transactional()], [batch(0, -1, -1, "a")]] {
            assert!(left_out(&both, &both).is_empty());
        }
    }

    #[test]
    fn retries_are_copied_if_the_topic_is_compacted_or_they_are_announced() {
        let both = [batch(0, 1, 0, "ab")];
        for (is_compacted, announced) in [(true, 0..0), (false, 0..2)] {
            let mut checkpoint = Checkpoint::default();
            checkpoint.announce(announced.map(standby));
            let search = RetrySearch { is_compacted, ..RetrySearch::default() };
            assert_eq!(compare(search, &mut checkpoint, &both, &both), 2);
            assert_eq!(checkpoint.retried, []);
        }
    }

    #[test]
    fn fullest_checkpoint_stays_within_the_controllers_limit() {
        const START: i64 = 1_000_000_000_000;
        let both: Vec<_> = (0..200).map(|id| batch(START + 2 * id, id, 0, "a")).collect();
        let mut checkpoint = Checkpoint::new(standby(START), source(START));
        assert_eq!(compare(RetrySearch::default(), &mut checkpoint, &both, &both), 72);
        checkpoint.announce((0..=128).map(|gap| standby(START + 2 * gap)));
        checkpoint.known_offsets.note_moved((0..1_000).map(|offset| ("group", source(offset))));
        assert!(serde_json::to_string(&checkpoint).unwrap().len() < 15 << 10);
    }
}
