//! Unites two copies of a compacted log, each of which may lack records that the other has. The
//! result has every record of both, so it loses nothing, whatever either side has lost.
//!
//! A batch that has all records of its offsets is passed on unchanged. Others are built again:
//! each side may have kept other records of it, and some brokers form new batches for each fetch.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use protocol::batch::{self, BatchBuilder, BatchHeader, RecordBatch, TimestampType};
use protocol::compression::DECOMPRESSED_BYTES_MAX;
use protocol::ids::{Offset, Sequence};
use protocol::record::Record;

use super::writer;

/// Why two logs cannot be united.
#[derive(Debug, thiserror::Error)]
pub enum UnionError {
    #[error("the two logs have different records at offset {0}")]
    Different(Offset),
    #[error(transparent)]
    Damaged(#[from] batch::Error),
}

/// The batches of one log that are not in the result yet, in order.
#[derive(Debug, Default)]
pub struct UnionInput {
    batches: VecDeque<RecordBatch>,
    /// The remaining records of the first batch, once some of them were needed.
    records: Option<VecDeque<Record>>,
}

impl UnionInput {
    pub fn push(&mut self, batch: RecordBatch) {
        self.batches.push_back(batch);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    fn skip_to(&mut self, offset: Offset) {
        while self.batches.front().is_some_and(|first| first.header.next_offset() <= offset) {
            self.batches.pop_front();
            self.records = None;
        }
    }

    /// Takes the records that the first batch has at these offsets.
    fn take_records(&mut self, offsets: &Range<Offset>) -> Result<Vec<Record>, batch::Error> {
        if self.records.is_none()
            && let Some(first) = self.batches.front()
        {
            first.verify_crc()?;
            let base_offset = first.header.base_offset;
            let records = first.records_within(DECOMPRESSED_BYTES_MAX)?;
            let records = records.collect::<Result<VecDeque<Record>, _>>();
            let records =
                records.map_err(|source| batch::Error::Record { base_offset, source })?;
            self.records = Some(records);
        }

        let records = self.records.get_or_insert_default();
        let count = records.iter().take_while(|record| record.offset < offsets.end).count();
        Ok(records.drain(..count).filter(|record| record.offset >= offsets.start).collect())
    }
}

/// The union of two logs, from an offset on.
#[derive(Debug)]
pub struct LogUnion {
    pub ours: UnionInput,
    pub theirs: UnionInput,
    next: Offset,
}

impl LogUnion {
    #[must_use]
    pub fn new(start: Offset) -> LogUnion {
        LogUnion { ours: UnionInput::default(), theirs: UnionInput::default(), next: start }
    }

    /// The next batch; `None` if both inputs are empty. An input may be empty only if its log has
    /// no more batches.
    ///
    /// # Errors
    /// The logs contradict each other, or a batch is damaged.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, UnionError> {
        let from = self.next;
        let mut inputs = [&mut self.theirs, &mut self.ours];
        inputs.iter_mut().for_each(|input| input.skip_to(from));
        let heads: Vec<Range<Offset>> = inputs
            .iter()
            .filter_map(|input| input.batches.front())
            .map(|first| first.header.base_offset.max(from)..first.header.next_offset())
            .collect();

        // No batch begins or ends inside these offsets.
        let Some(start) = heads.iter().map(|head| head.start).min() else { return Ok(None) };
        let bounds = heads.iter().flat_map(|head| [head.start, head.end]);
        let end = bounds.filter(|bound| *bound > start).min().unwrap_or(start);

        let united = unite(&mut inputs, &(start..end))?;
        inputs.iter_mut().for_each(|input| input.skip_to(end));
        self.next = end;
        Ok(united)
    }
}

/// One batch with the records that the inputs' first batches have at `offsets`.
fn unite(
    inputs: &mut [&mut UnionInput; 2],
    offsets: &Range<Offset>,
) -> Result<Option<RecordBatch>, UnionError> {
    let covering = |input: &UnionInput| {
        input.batches.front().filter(|first| first.header.base_offset <= offsets.start).cloned()
    };
    let fits =
        |batch: &RecordBatch| (batch.header.base_offset..batch.header.next_offset()) == *offsets;
    let batches: Vec<RecordBatch> = inputs.iter().filter_map(|input| covering(input)).collect();
    let Some(first) = batches.first() else { return Ok(None) };
    if fits(first) && batches.iter().all(|batch| batch.bytes == first.bytes) {
        return Ok(Some(first.clone()));
    }

    // An empty batch may only stand in for lost ones, and then says nothing about their writer.
    let mut written_by: Option<BatchHeader> = None;
    let mut records = BTreeMap::new();
    for input in inputs.iter_mut() {
        let Some(batch) = covering(input) else { continue };
        for record in input.take_records(offsets)? {
            let has_same_writer =
                writer(written_by.get_or_insert(batch.header)) == writer(&batch.header);
            let known = records.entry(record.offset).or_insert_with(|| record.clone());
            if !has_same_writer || *known != record {
                return Err(UnionError::Different(record.offset));
            }
        }
    }

    let has_all = |batch: &&RecordBatch| {
        fits(batch) && usize::try_from(batch.header.record_count) == Ok(records.len())
    };
    match batches.iter().find(has_all) {
        Some(batch) => Ok(Some(batch.clone())),
        None => Ok(Some(build(&written_by.unwrap_or(first.header), offsets, &records)?)),
    }
}

/// A batch for `offsets`, which are among those of `header`, with the same writer and sequences.
fn build(
    header: &BatchHeader,
    offsets: &Range<Offset>,
    records: &BTreeMap<Offset, Record>,
) -> Result<RecordBatch, batch::Error> {
    let delta = |from: Offset, to: Offset| {
        i32::try_from(to.since(from)).expect("both offsets are in one batch")
    };
    let sequence = if header.base_sequence == Sequence::NONE {
        Sequence::NONE
    } else {
        header.base_sequence.plus(delta(header.base_offset, offsets.start))
    };

    let mut builder = BatchBuilder::new()
        .base_offset(offsets.start)
        .last_offset_delta(delta(offsets.start.next(), offsets.end))
        .leader_epoch(header.leader_epoch)
        .producer(header.producer_id, header.producer_epoch, sequence);
    if !records.is_empty() {
        builder = builder.compression(header.compression()?);
    }
    if header.is_transactional() {
        builder = builder.transactional();
    }
    if header.is_control() {
        builder = builder.control();
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.append_time(header.max_timestamp);
    }

    for Record { offset, timestamp, key, value, headers } in records.values() {
        let at = delta(offsets.start, *offset);
        builder.append_at(at, *timestamp, key.as_deref(), value.as_deref(), headers);
    }
    Ok(builder.build_batch())
}

#[cfg(test)]
mod tests {
    use protocol::ids::{ProducerEpoch, ProducerId, TimestampMs};

    use super::*;

    /// The batch of the offsets `first..=last`, of which compaction has left `kept`. Its sequences
    /// are its offsets.
    fn batch(first: i32, last: i32, kept: &[i32], value: &str) -> RecordBatch {
        let mut builder = BatchBuilder::new()
            .base_offset(Offset(first.into()))
            .last_offset_delta(last - first)
            .producer(ProducerId(7), ProducerEpoch(0), Sequence(first));
        for offset in kept {
            let key = offset.to_be_bytes();
            let time = TimestampMs(i64::from(*offset));
            builder.append_at(offset - first, time, Some(&key), Some(value.as_bytes()), &[]);
        }
        builder.build_batch()
    }

    fn union(
        ours: &[RecordBatch],
        theirs: &[RecordBatch],
    ) -> Result<Vec<RecordBatch>, UnionError> {
        let mut union = LogUnion::new(Offset::ZERO);
        ours.iter().for_each(|batch| union.ours.push(batch.clone()));
        theirs.iter().for_each(|batch| union.theirs.push(batch.clone()));
        std::iter::from_fn(|| union.next_batch().transpose()).collect()
    }

    #[test]
    fn union_has_the_records_of_both_logs() {
        let ours = [batch(0, 1, &[1], "v"), batch(4, 6, &[4, 6], "v"), batch(7, 8, &[7, 8], "v")];
        let theirs = [batch(2, 3, &[2], "v"), batch(4, 6, &[5, 6], "v"), batch(7, 8, &[], "v")];
        let whole = batch(4, 6, &[4, 5, 6], "v");
        let expected = [ours[0].clone(), theirs[0].clone(), whole, ours[2].clone()];

        assert_eq!(union(&ours, &theirs).unwrap(), expected);
        assert_eq!(union(&theirs, &ours).unwrap(), expected);
    }

    #[test]
    fn batches_with_other_bounds_are_divided_and_keep_their_sequences() {
        let ours = [batch(2, 3, &[2, 3], "v")];
        let theirs = [batch(0, 5, &[1, 3, 5], "v")];
        let expected = [batch(0, 1, &[1], "v"), ours[0].clone(), batch(4, 5, &[5], "v")];

        assert_eq!(union(&ours, &theirs).unwrap(), expected);
    }

    #[test]
    fn logs_with_different_records_at_one_offset_have_no_union() {
        let united = union(&[batch(0, 2, &[0, 2], "v")], &[batch(0, 2, &[1, 2], "other")]);

        assert!(matches!(united, Err(UnionError::Different(Offset(2)))), "{united:?}");
    }
}
