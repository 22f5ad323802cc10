//! Finds the tombstones that the source has lost, and that have since expired on the standby.
//! Their keys would be back after a failback, so they are backfilled like the other lost records.
//!
//! Each gets an offset at which the standby no longer has a record. For all other steps, it then
//! looks like a tombstone that has expired just after it was backfilled.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use client::topic::{Isolation, PartitionReader};
use mirror::key_fate::{Fate, LogRead, Uncommitted};
use mirror::key_table::{KeyTable, LogSide};
use operations::verify::keys::new_key_table;
use protocol::record::Record;

use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::records::LostTombstones;
use crate::backfill::topics::partition::PartitionPair;

/// The tombstones that have yet to be backfilled from the offset `next` on. The source's committed
/// records end at `source_end`.
pub async fn find(
    partition: &PartitionPair,
    next: StandbyOffset,
    source_end: SourceOffset,
) -> Result<LostTombstones> {
    let is_due = partition.topic.is_compacted
        && partition.checkpoint.restored_from.is_none()
        && partition.has_all_keys
        && next < partition.mirrored_end;
    if !is_due {
        return Ok(LostTombstones::new());
    }

    let deleted = loop {
        let leader = partition.standby.leadership().await?;
        let deleted = Box::pin(deleted_values(partition, source_end)).await?;
        if partition.standby.leadership().await? == leader {
            break deleted;
        }
    };
    let offsets = Box::pin(unused_offsets(partition, next, deleted.len())).await?;
    // Each tombstone had an offset. With too few, the standby lacks keys for other reasons.
    let Some(first) = deleted.first().filter(|_| offsets.len() == deleted.len()) else {
        return Ok(LostTombstones::new());
    };

    let mut keys = Vec::new();
    let shared = *first..partition.checkpoint.start.same_at_source();
    for_each_record(partition.source.reader(shared, Isolation::Committed), |record| {
        let key = record.key.filter(|_| deleted.contains(&SourceOffset::from(record.offset)));
        keys.extend(key.as_deref().map(Bytes::copy_from_slice));
        Ok(())
    })
    .await?;
    Ok(offsets.into_iter().zip(keys).collect())
}

/// The source's newest values of the keys that the standby has deleted and forgotten.
async fn deleted_values(
    partition: &PartitionPair,
    source_end: SourceOffset,
) -> Result<BTreeSet<SourceOffset>> {
    let PartitionPair { source, standby, checkpoint, .. } = partition;
    let mut table = new_key_table();

    let offsets = source.start().await?..source_end;
    let reader = source.reader(offsets, Isolation::Committed);
    for_each_record(reader, |record| table.add_committed(LogSide::Holding, &record)).await?;

    let offsets =
        standby.start().await?..partition.copy_end(standby.end(Isolation::Committed).await?);
    let reader = standby.reader(offsets, Isolation::Committed);
    let reader = if partition.is_frozen { reader } else { reader.up_to_highest_end() };
    for_each_record(reader, |record| table.add_committed(LogSide::Deciding, &record)).await?;

    // Beyond the divergence, the source's records are its own, or were backfilled.
    let shared = standby.start().await?.into()..checkpoint.start.into();
    absent_keys(&mut table, &LogRead::complete(shared)).map_err(sort_failure)
}

fn absent_keys(table: &mut KeyTable, read: &LogRead) -> io::Result<BTreeSet<SourceOffset>> {
    let mut keys = table.take_keys(Uncommitted::default())?;
    let mut deleted = BTreeSet::new();

    while let Some(on_standby) = keys.next_key()? {
        if let Some(held) = keys.next_held()?.filter(|held| !held.is_tombstone)
            && read.fate(on_standby, held.offset) == (Fate::Deleted { tombstone: None })
        {
            deleted.insert(held.offset.into());
        }
    }
    Ok(deleted)
}

/// The first `count` mirrored offsets from `next` on that have no committed record on the standby.
async fn unused_offsets(
    partition: &PartitionPair,
    next: StandbyOffset,
    count: usize,
) -> Result<Vec<StandbyOffset>> {
    let end = partition.mirrored_end;
    let mut next = next.max(partition.standby.start().await?);
    let mut unused = Vec::new();
    if count == 0 {
        return Ok(unused);
    }

    let reader = partition.standby.reader(next..end, Isolation::Committed);
    let mut pass = |used: StandbyOffset| {
        while next < used.min(end) && unused.len() < count {
            unused.push(next);
            next += 1;
        }
        next = next.max(used + 1);
    };
    for_each_record(reader, |record| {
        pass(record.offset.into());
        Ok(())
    })
    .await?;
    pass(end);
    Ok(unused)
}

async fn for_each_record(
    mut reader: PartitionReader,
    mut visit: impl FnMut(Record) -> io::Result<()>,
) -> Result<()> {
    while let Some(batch) = Box::pin(reader.next()).await? {
        for record in batch.records()? {
            visit(record?).map_err(sort_failure)?;
        }
    }
    Ok(())
}

fn sort_failure(cause: io::Error) -> Error {
    client::Error::Failed(operations::verify::Error::Sort(cause).to_string()).into()
}
