//! Translates a committed offset where offsets have shifted. The pushed records are numbered by
//! their sequences, so the number of records that a group has yet to read here says which of them
//! is its next one at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;

use anyhow::{Result, bail};
use client::topic::{Isolation, PartitionReader};
use protocol::record::Record;

use super::checkpoint::records_between;
use super::concurrently;
use super::partition::Partition;
use super::records::Chunks;

/// The searches usually end in the first batch.
const FETCH_BYTES: i32 = 1 << 20;

/// Where a group resumes at the source.
#[derive(Clone, Copy, Debug)]
pub struct Translation {
    pub offset: i64,
    /// False if it may read some records again: both clusters have compacted its next one's
    /// surroundings since they were pushed.
    pub is_exact: bool,
}

/// Translates committed offsets of one partition.
pub async fn translate(
    partition: &Partition,
    offsets: BTreeSet<i64>,
) -> Result<BTreeMap<i64, Translation>> {
    let (here, index, start) =
        (&partition.topic.here, partition.index(), partition.checkpoint.start);
    // A group with only markers between it and the stop skips the source's own records too.
    let mut caught_up = start;
    for &offset in offsets.range(..start).rev().filter(|_| partition.checkpoint.exported_end > 0) {
        let unread = PartitionReader::new(here, index, offset..caught_up, Isolation::Committed);
        if offset < here.start(index).await?
            || unread.with_fetch_bytes(FETCH_BYTES).next().await?.is_some()
        {
            break;
        }
        caught_up = offset;
    }
    let position = |offset: &i64| if *offset < caught_up { *offset } else { start.max(*offset) };
    let found = Box::pin(look_up(partition, offsets.iter().map(position).collect())).await?;
    Ok(offsets.iter().map(|offset| (*offset, found[&position(offset)])).collect())
}

async fn look_up(
    partition: &Partition,
    mut offsets: BTreeSet<i64>,
) -> Result<BTreeMap<i64, Translation>> {
    let (checkpoint, topic) = (&partition.checkpoint, &partition.topic);
    // An offset that is followed by no record keeps the default.
    let known = |it: &i64| checkpoint.translate(*it).unwrap_or(checkpoint.tail());
    let exact = offsets.iter().map(|it| (*it, Translation { offset: known(it), is_exact: true }));
    let mut translated = BTreeMap::from_iter(exact);
    offsets.retain(|offset| checkpoint.translate(*offset).is_none());
    let Some(&lowest) = offsets.first() else { return Ok(translated) };
    // Only a count of all shifted records shows whether compaction has removed some since.
    let from = if topic.is_compacted { checkpoint.equal_end } else { lowest };
    let from = from.max(topic.here.start(partition.index()).await?);
    let mut chunks = Chunks::new(&topic.here, partition.index(), from..checkpoint.next);
    let (mut count, mut unread) = (0, Vec::new());
    while let Some(chunk) = chunks.next().await? {
        for local in chunk {
            let mut copy = None;
            while let Some(offset) = offsets.first().copied().filter(|it| *it <= local.offset()) {
                offsets.remove(&offset);
                let record = copy.get_or_insert_with(|| Rc::new(detached(&local.record)));
                unread.push((offset, count, Rc::clone(record)));
            }
            count += 1;
        }
    }
    // Frees its read slot.
    drop(chunks);
    let log_start = topic.source.start(partition.index()).await?;
    let searches = unread.into_iter().map(async |(offset, earlier, record)| {
        let highest = checkpoint.records - (count - earlier);
        let lowest = match topic.is_compacted {
            true => (checkpoint.equal_records + earlier)
                .max(checkpoint.records - (checkpoint.next - record.offset.0)),
            false => highest,
        };
        Ok((offset, find(partition, log_start, lowest..=highest, &record).await?))
    });
    translated.extend(concurrently(searches).await?);
    Ok(translated)
}

/// Copies what a search needs. A clone would keep the whole fetch response in memory.
fn detached(record: &Record) -> Record {
    let [key, value] =
        [&record.key, &record.value].map(|it| it.as_deref().map(bytes::Bytes::copy_from_slice));
    Record { key, value, headers: Vec::new(), ..*record }
}

/// Finds a record at the source, among the pushed ones with these numbers.
async fn find(
    partition: &Partition,
    log_start: i64,
    numbers: RangeInclusive<i64>,
    wanted: &Record,
) -> Result<Translation> {
    let (checkpoint, topic, index) = (&partition.checkpoint, &partition.topic, partition.index());
    // Each earlier record takes an offset, and whatever else the source has only moves it up.
    let from = checkpoint.equal_end.max(checkpoint.origin);
    let from = from + (numbers.start() - checkpoint.equal_records);
    // If the source has nothing else among the pushed records, there is no need to search.
    let is_dense = checkpoint.after_last - from == checkpoint.records - numbers.start();
    if is_dense && numbers.start() == numbers.end() && from >= log_start {
        return Ok(Translation { offset: from, is_exact: true });
    }
    let offsets = from.max(log_start)..checkpoint.after_last;
    let may_be_gone = offsets.is_empty() || topic.is_compacted;
    let mut reader = PartitionReader::new(&topic.source, index, offsets, Isolation::Committed)
        .with_fetch_bytes(FETCH_BYTES);
    let (mut first, mut equal) = (None, None);
    'log: while let Some(batch) = reader.next().await? {
        let header = batch.header;
        if !checkpoint.is_pushed(&header) {
            continue;
        }
        // Sequences wrap around, so take the number that is nearest to the wanted ones.
        let below = numbers.start() - (1 << 30);
        let base_number = below + records_between(below, header.base_sequence);
        for record in batch.records()? {
            let record = record?;
            let number = base_number + (record.offset.0 - header.base_offset.0);
            if number >= *numbers.start() {
                first.get_or_insert(record.offset.0);
            }
            let is_equal = (&record.key, &record.value) == (&wanted.key, &wanted.value)
                && (topic.has_append_time || record.timestamp == wanted.timestamp);
            if numbers.contains(&number) && is_equal {
                // Of identical records the first is safe: the group then skips nothing.
                equal = Some(equal.map_or((record.offset.0, true), |(first, _)| (first, false)));
            }
            if number >= *numbers.end() {
                break 'log;
            }
        }
    }
    if first.is_none() && !may_be_gone {
        bail!("the source has not returned the pushed records from offset {from} on");
    }
    let first = (first.unwrap_or(checkpoint.after_last), numbers.start() == numbers.end());
    let (offset, is_exact) = equal.unwrap_or(first);
    Ok(Translation { offset, is_exact })
}
