//! Translates a committed offset where offsets have shifted. The pushed records are numbered by
//! their sequences, so the number of records that a group has yet to read here says which of them
//! is its next one at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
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
    /// False if it may read some records again: those around its next one have been compacted or
    /// deleted here since they were pushed.
    pub is_exact: bool,
    /// At most this many pushed records that it has yet to read are already deleted at the source.
    pub deleted: i64,
}

impl Translation {
    pub fn exact(offset: i64) -> Translation {
        Translation { offset, is_exact: true, deleted: 0 }
    }
}

/// A committed offset among the shifted records.
struct Position {
    offset: i64,
    /// How many of the records that were read here lie below the offset.
    earlier: i64,
    /// The next record that this cluster still has.
    record: Option<Rc<Record>>,
}

/// A pushed record at the source.
struct Found {
    number: i64,
    translation: Translation,
}

/// Translates committed offsets of one partition. A dry run cannot search for records that it has
/// not pushed, and takes the end of the pushed records for them.
pub async fn translate(
    partition: &Partition,
    offsets: BTreeSet<i64>,
    is_dry_run: bool,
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
        if partition.topic.is_compacted && removed_offsets(partition, offset..caught_up).await? > 0
        {
            break;
        }
        caught_up = offset;
    }
    let position = |offset: &i64| if *offset < caught_up { *offset } else { start.max(*offset) };
    let (checkpoint, mut found, mut shifted) =
        (&partition.checkpoint, BTreeMap::new(), BTreeSet::new());
    for offset in offsets.iter().map(position) {
        let known = checkpoint.translate(offset);
        if let Some(known) = known.or(is_dry_run.then(|| checkpoint.tail())) {
            found.insert(offset, Translation::exact(known));
        } else {
            shifted.insert(offset);
        }
    }
    found.extend(Box::pin(look_up(partition, shifted)).await?);
    Ok(offsets.iter().map(|offset| (*offset, found[&position(offset)])).collect())
}

async fn look_up(
    partition: &Partition,
    mut offsets: BTreeSet<i64>,
) -> Result<Vec<(i64, Translation)>> {
    let (checkpoint, topic) = (&partition.checkpoint, &partition.topic);
    let Some(&lowest) = offsets.first() else { return Ok(Vec::new()) };
    // Only a count of all shifted records shows whether compaction has removed some since.
    let from = if topic.is_compacted { checkpoint.equal_end } else { lowest };
    let from = from.max(topic.here.start(partition.index()).await?);
    let mut chunks = Chunks::new(&topic.here, partition.index(), from..checkpoint.next);
    let (mut count, mut positions) = (0, Vec::new());
    while let Some(chunk) = chunks.next().await? {
        for local in chunk {
            let mut copy = None;
            while let Some(offset) = offsets.first().copied().filter(|it| *it <= local.offset()) {
                offsets.remove(&offset);
                let record = copy.get_or_insert_with(|| Rc::new(detached(&local.record)));
                positions.push(Position {
                    offset,
                    earlier: count,
                    record: Some(Rc::clone(record)),
                });
            }
            count += 1;
        }
    }
    // Frees its read slot.
    drop(chunks);
    let last = offsets.into_iter().map(|offset| Position { offset, earlier: count, record: None });
    let log_start = topic.source.start(partition.index()).await?;
    let searches = positions.into_iter().chain(last).map(async |position| {
        let may_lack_records = topic.is_compacted || position.offset < from;
        let next = find_next(partition, log_start, &position, count).await?;
        let translation = match may_lack_records {
            true => step_back(partition, log_start, &position, next).await?,
            false => next.translation,
        };
        Ok((position.offset, translation))
    });
    concurrently(searches).await
}

/// Finds the next record of a position at the source. `count` records were read here in all.
async fn find_next(
    partition: &Partition,
    log_start: i64,
    position: &Position,
    count: i64,
) -> Result<Found> {
    let checkpoint = &partition.checkpoint;
    let highest = checkpoint.records - (count - position.earlier);
    let Some(record) = position.record.as_deref() else {
        return Ok(Found { number: highest, translation: Translation::exact(checkpoint.tail()) });
    };
    let lowest = match partition.topic.is_compacted {
        true => (checkpoint.equal_records + position.earlier)
            .max(checkpoint.records - (checkpoint.next - record.offset.0)),
        false => highest,
    };
    find(partition, log_start, lowest..=highest, Some(record)).await
}

/// Between a position and its next record, this cluster may have removed records that it had
/// pushed, and that the source still holds. The group has not read them, so it goes back by one
/// record for each offset that is empty here.
async fn step_back(
    partition: &Partition,
    log_start: i64,
    position: &Position,
    next: Found,
) -> Result<Translation> {
    let checkpoint = &partition.checkpoint;
    let lowest = checkpoint.equal_records + position.earlier;
    if next.number <= lowest {
        return Ok(next.translation);
    }
    let end = position.record.as_ref().map_or(checkpoint.after_last_here, |next| next.offset.0);
    let removed = removed_offsets(partition, position.offset..end).await?;
    if removed == 0 {
        return Ok(next.translation);
    }
    let number = (next.number - removed).max(lowest);
    let found = find(partition, log_start, number..=number, None).await?;
    Ok(Translation { is_exact: false, ..found.translation })
}

/// How many of these offsets have neither a record nor a marker here any more.
async fn removed_offsets(partition: &Partition, offsets: Range<i64>) -> Result<i64> {
    let (here, index) = (&partition.topic.here, partition.index());
    let kept = offsets.start.max(here.start(index).await?)..offsets.end;
    let mut reader = PartitionReader::new(here, index, kept.clone(), Isolation::Uncommitted)
        .with_fetch_bytes(FETCH_BYTES);
    let mut removed = offsets.end - offsets.start;
    while let Some(batch) = reader.next().await? {
        for record in batch.records()? {
            removed -= i64::from(kept.contains(&record?.offset.0));
        }
    }
    Ok(removed)
}

/// Copies what a search needs. A clone would keep the whole fetch response in memory.
fn detached(record: &Record) -> Record {
    let [key, value] =
        [&record.key, &record.value].map(|it| it.as_deref().map(bytes::Bytes::copy_from_slice));
    Record { key, value, headers: Vec::new(), ..*record }
}

/// Finds a record at the source, among the pushed ones with these numbers. Without a `wanted`
/// one, or if that is gone, finds the first that the source has from these numbers on.
async fn find(
    partition: &Partition,
    log_start: i64,
    numbers: RangeInclusive<i64>,
    wanted: Option<&Record>,
) -> Result<Found> {
    let (checkpoint, topic, index) = (&partition.checkpoint, &partition.topic, partition.index());
    // Each earlier record takes an offset, and whatever else the source has only moves it up.
    let from = checkpoint.equal_end.max(checkpoint.origin);
    let from = from + (numbers.start() - checkpoint.equal_records);
    // If the source has nothing else among the pushed records, there is no need to search.
    let is_dense = checkpoint.after_last - from == checkpoint.records - numbers.start();
    if is_dense && numbers.start() == numbers.end() && from >= log_start {
        return Ok(Found { number: *numbers.start(), translation: Translation::exact(from) });
    }
    let offsets = from.max(log_start)..checkpoint.after_last;
    let may_be_gone = offsets.is_empty() || topic.is_compacted;
    let mut reader = PartitionReader::new(&topic.source, index, offsets, Isolation::Committed)
        .with_fetch_bytes(FETCH_BYTES);
    let (mut first, mut equal) = (None, None::<Found>);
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
                first.get_or_insert((number, record.offset.0));
            }
            let is_equal = wanted.is_some_and(|wanted| {
                (&record.key, &record.value) == (&wanted.key, &wanted.value)
                    && (topic.has_append_time || record.timestamp == wanted.timestamp)
            });
            if numbers.contains(&number) && is_equal {
                // Of identical records the first is safe: the group then skips nothing.
                let (is_only, translation) =
                    (equal.is_none(), Translation::exact(record.offset.0));
                equal.get_or_insert(Found { number, translation }).translation.is_exact = is_only;
            }
            if number >= *numbers.end() {
                break 'log;
            }
        }
    }
    if first.is_none() && !may_be_gone {
        bail!("the source has not returned the pushed records from offset {from} on");
    }
    let (number, offset) = first.unwrap_or((checkpoint.records, checkpoint.after_last));
    let deleted = if from < log_start { number - numbers.start() } else { 0 };
    let translation = Translation { offset, is_exact: numbers.start() == numbers.end(), deleted };
    Ok(equal.unwrap_or(Found { number: *numbers.start(), translation }))
}
