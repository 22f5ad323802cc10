//! Finds which backfilled records the source has lost. The last sequence in its log gives their
//! number, and counting back in the standby's log gives the offset of the first one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::rc::Rc;

use client::topic::Isolation;
use protocol::record::Record;

use crate::backfill::checkpoint::rewind::IntactRecords;
use crate::backfill::checkpoint::{SEQUENCES, records_between};
use crate::backfill::comparison::stranded;
use crate::backfill::error::{Error, Result};
use crate::backfill::groups::translate::removed_offsets;
use crate::backfill::offsets::{LogOffset, SourceOffset, StandbyOffset};
use crate::backfill::records::{LocalRecord, content_hash};
use crate::backfill::topics::partition::PartitionPair;

/// Each step back in a log is this many times longer than the one before, up to the maximum.
const STEP_GROWTH: i64 = 16;
const STEP_MAX: i64 = 1 << 20;
const FETCH_BYTES: i32 = 1 << 20;

/// The backfilled records that the source, whose log ends at `end`, has kept or has deleted
/// itself; `None` if there are none.
pub async fn intact_records(
    partition: &mut PartitionPair,
    end: SourceOffset,
) -> Result<Option<IntactRecords>> {
    let PartitionPair { source, checkpoint, .. } = partition;
    // A snapshot may be older than the partition.
    let log_start =
        if end > SourceOffset::ZERO { source.start().await? } else { SourceOffset::ZERO };
    for offsets in steps_back(checkpoint.origin.max(log_start)..end) {
        let mut reader =
            source.reader(offsets, Isolation::Uncommitted).with_fetch_bytes(FETCH_BYTES);
        let mut last = None;
        while let Some(batch) = reader.next().await? {
            last = Some(batch.header).filter(|header| checkpoint.is_backfilled(header)).or(last);
        }
        let Some(last) = last else { continue };
        // Sequences wrap around, so take the number that is nearest to the checkpoint's.
        let lowest = checkpoint.records - SEQUENCES / 2;
        let count = lowest + records_between(lowest, last.last_sequence()) + 1;
        if !(1..checkpoint.records).contains(&count) {
            return Err(Error::RecordsOutOfOrder);
        }
        return Ok(Some(IntactRecords { count, source_end: last.next_offset().into() }));
    }
    // No backfilled batch is left whose sequence would give the count. Assume that the source has
    // lost a record at every offset from its log start on.
    let source_end = log_start.min(checkpoint.after_last);
    let count = if source_end <= checkpoint.equal_end.same_at_source() {
        checkpoint.equal_records.min(source_end - checkpoint.origin)
    } else {
        checkpoint.equal_records.max(checkpoint.records - (checkpoint.after_last - source_end))
    };
    if source_end > checkpoint.origin {
        checkpoint.renew_producer_id();
    }
    Ok((count > 0).then_some(IntactRecords { count, source_end }))
}

/// The offset on the standby from which records have to be backfilled again.
pub async fn first_lost(
    partition: &mut PartitionPair,
    intact: IntactRecords,
) -> Result<StandbyOffset> {
    let checkpoint = &partition.checkpoint;
    let first = checkpoint.first_stranded.unwrap_or(checkpoint.start);
    if intact.count == 0 {
        return Ok(first);
    }
    if intact.count <= checkpoint.equal_records {
        return Ok(intact.source_end.same_on_standby().min(checkpoint.equal_end));
    }
    let mut offsets = checkpoint.equal_end.min(checkpoint.next)..checkpoint.next;
    if intact.count < checkpoint.stranded_records {
        offsets.start = first;
        partition.stranded = Rc::new(stranded::find(partition, first, checkpoint.origin).await?);
    }
    let lost = usize::try_from(checkpoint.records - intact.count)?;
    let log_start = partition.standby.start().await?;
    let retained = offsets.start.max(log_start)..offsets.end;
    let found = Box::pin(count_back(partition, retained, lost)).await?.unwrap_or(offsets.start);
    if !partition.topic.is_compacted {
        return Ok(found);
    }
    let kept_end = Box::pin(end_of_kept(partition, found.max(log_start)..offsets.end, intact));
    Ok(kept_end.await?.unwrap_or(found))
}

/// Where the last `count` backfilled records at these offsets begin; `None` if there are fewer.
async fn count_back(
    partition: &PartitionPair,
    offsets: Range<StandbyOffset>,
    count: usize,
) -> Result<Option<StandbyOffset>> {
    let mut remaining = count;
    for step in steps_back(offsets) {
        let mut chunks = partition.chunks(step.clone());
        let mut found = Vec::new();
        while let Some(chunk) = chunks.next().await? {
            found.extend(chunk.iter().map(LocalRecord::offset));
        }
        match found.len().checked_sub(remaining) {
            Some(index) => return Ok(Some(found.get(index).copied().unwrap_or(step.end))),
            None => remaining -= found.len(),
        }
    }
    Ok(None)
}

/// Counting goes back too far if compaction has removed lost records on the standby. Returns the
/// end of the first records at `offsets` that the source has kept, if there are any.
async fn end_of_kept(
    partition: &PartitionPair,
    offsets: Range<StandbyOffset>,
    intact: IntactRecords,
) -> Result<Option<StandbyOffset>> {
    let PartitionPair { topic, checkpoint, .. } = partition;
    let removed = usize::try_from(removed_offsets(partition, offsets.clone()).await?.max(0))?;
    let mut chunks = partition.chunks(offsets);
    let mut candidates = Vec::new();
    while candidates.len() < removed
        && let Some(chunk) = chunks.next().await?
    {
        candidates.extend(
            chunk.iter().map(|stranded| KeyedRecord::of(&stranded.record, topic.has_append_time)),
        );
    }
    candidates.truncate(removed);
    if candidates.is_empty() {
        return Ok(None);
    }
    let keys: BTreeSet<_> = candidates.iter().map(|record| record.key).collect();
    let start = partition.source.start().await?.max(checkpoint.first_shifted());
    let mut reader = partition.source.reader(start..intact.source_end, Isolation::Uncommitted);
    let mut at_source = BTreeMap::new();
    while let Some(batch) = reader.next().await? {
        for record in batch.records()?.take_while(|_| checkpoint.is_backfilled(&batch.header)) {
            let record = KeyedRecord::of(&record?, topic.has_append_time);
            if keys.contains(&record.key) {
                at_source.insert(record.key, record.content);
            }
        }
    }
    Ok(end_of_equal_state(&candidates, &at_source))
}

/// The hashes of a record in a compacted topic.
struct KeyedRecord {
    offset: StandbyOffset,
    key: u64,
    content: u64,
}

impl KeyedRecord {
    fn of(record: &Record, has_append_time: bool) -> KeyedRecord {
        KeyedRecord {
            offset: record.offset.into(),
            key: BuildHasherDefault::<DefaultHasher>::default().hash_one(&record.key),
            content: content_hash(record, has_append_time),
        }
    }
}

/// The end of the longest prefix of `records` that leaves each of its keys with the content that
/// the source has last. Skipping that prefix is safe even if a key has identical records.
fn end_of_equal_state(
    records: &[KeyedRecord],
    at_source: &BTreeMap<u64, u64>,
) -> Option<StandbyOffset> {
    let mut different_keys = BTreeSet::new();
    let mut end = None;
    for record in records {
        if at_source.get(&record.key) == Some(&record.content) {
            different_keys.remove(&record.key);
        } else {
            different_keys.insert(record.key);
        }
        if different_keys.is_empty() {
            end = Some(record.offset + 1);
        }
    }
    end
}

/// Divides offsets into ranges of growing length, from the last offset back to the first.
fn steps_back<const ON_STANDBY: bool>(
    offsets: Range<LogOffset<ON_STANDBY>>,
) -> impl Iterator<Item = Range<LogOffset<ON_STANDBY>>> {
    let before = move |end: LogOffset<ON_STANDBY>, length: i64| {
        (offsets.start < end).then(|| offsets.start.max(end - length.min(STEP_MAX))..end)
    };
    let last = before(offsets.end, 1);
    std::iter::successors(last, move |step| {
        before(step.start, (step.end - step.start) * STEP_GROWTH)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::offsets::{source, standby, untyped};

    #[test]
    fn steps_back_cover_each_offset_once() {
        let steps = steps_back(source(5)..source(100));
        assert_eq!(steps.map(untyped).collect::<Vec<_>>(), [99..100, 83..99, 5..83]);
        assert_eq!(steps_back(source(5)..source(5)).count(), 0);
    }

    #[test]
    fn records_are_skipped_only_while_their_keys_end_with_the_sources_content() {
        let records = [(1, 10), (2, 20), (1, 11), (1, 10), (3, 30)];
        let record = |(offset, (key, content))| KeyedRecord { offset, key, content };
        let records: Vec<_> = (0..).map(standby).zip(records).map(record).collect();
        let end =
            |last: &[(u64, u64)]| end_of_equal_state(&records, &last.iter().copied().collect());
        assert_eq!(end(&[]), None);
        assert_eq!(end(&[(1, 10)]), Some(standby(1)));
        assert_eq!(end(&[(1, 11), (2, 20)]), Some(standby(3)), "the second 10 is lost");
    }
}
