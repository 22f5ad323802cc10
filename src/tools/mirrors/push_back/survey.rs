//! Finds where the two logs of a partition part, and what the source has beyond that. Only reads.

use std::ops::Range;

use anyhow::{Result, bail};
use client::topic::{Isolation, PartitionReader, Topic};
use protocol::batch::BatchHeader;

use super::checkpoint::{Checkpoint, Verified};
use super::partition::Partition;
use crate::mirrors::export::file::ExportFile;
use crate::mirrors::export::lost::LostRecords;
use crate::mirrors::export::save_batch;

const LOST: &str = "the source has lost records since the push-back began. This cluster still has \
                    them; see 'heliograph guide push-back'";

/// The offset up to which the source, which ends at `source_end`, has what was mirrored. After a
/// power cut or an unclean election, that is less than all.
pub async fn common_end(partition: &Partition, source_end: i64) -> Result<i64> {
    let (topic, index) = (&partition.topic, partition.index());
    let (mut epoch, stop_end) = partition.stop;
    let mut end = stop_end.min(source_end);
    while epoch >= 0 && end > 0 {
        let Some((theirs, their_end)) = topic.source.epoch_end(index, epoch).await? else {
            if topic.source.start(index).await? >= end {
                break;
            }
            bail!(
                "the source does not know leader epoch {epoch}, which was mirrored from it, so \
                 the logs cannot be compared. Was it restored from a backup?"
            );
        };
        end = end.min(their_end);
        if theirs >= epoch {
            break;
        }
        let ours = topic.here.epoch_end(index, theirs).await?.unwrap_or((theirs, end));
        (epoch, end) = (ours.0.min(theirs), end.min(ours.1));
    }
    Ok(end)
}

/// Reads the source from the checkpoint to `end`. Returns the checkpoint that includes the pushed
/// batches there, and the number of other records.
pub async fn read_source(partition: &Partition, end: i64) -> Result<(Checkpoint, u64)> {
    save_foreign(partition, source_tail(partition, end).await?, None).await
}

/// The source's log from the checkpoint to `end`.
pub async fn source_tail(partition: &Partition, end: i64) -> Result<Tail<'_>> {
    if end < partition.checkpoint.source_end || !has_verified_records(partition).await? {
        bail!(LOST);
    }
    let offsets = partition.checkpoint.first_unconfirmed()..end;
    Tail::open(&partition.topic.source, partition.index(), offsets).await
}

/// Like [`read_source`], for a tail from [`source_tail`].
pub async fn save_foreign(
    partition: &Partition,
    tail: Tail<'_>,
    file: Option<&mut ExportFile>,
) -> Result<(Checkpoint, u64)> {
    let (mut checkpoint, source_end) = (partition.checkpoint.clone(), tail.end);
    let foreign = tail.save(|_, batch| !checkpoint.confirm(batch), file).await?;
    Ok((Checkpoint { source_end, ..checkpoint }, foreign))
}

async fn has_verified_records(partition: &Partition) -> Result<bool> {
    let (source, index) = (&partition.topic.source, partition.index());
    let verified = partition.checkpoint.verified.filter(|it| it.source_epoch >= 0);
    let Some(Verified { source_end, source_epoch, .. }) = verified else { return Ok(true) };
    Ok(match source.epoch_end(index, source_epoch).await? {
        Some((epoch, end)) if epoch == source_epoch => end >= source_end,
        _ => source.start(index).await? >= source_end,
    })
}

/// Finds the last pushed record in the source's log.
pub async fn verify(partition: &Partition) -> Result<Verified> {
    let (source, index) = (&partition.topic.source, partition.index());
    let checkpoint = &partition.checkpoint;
    let source_end = if checkpoint.records > 0 { checkpoint.after_last } else { 0 };
    let last = (source_end - 1).max(source.start(index).await?)..source_end;
    let reader = PartitionReader::new(source, index, last, Isolation::Uncommitted);
    let batch = reader.with_fetch_bytes(1).next().await?.map(|batch| batch.header);
    if batch.is_some_and(|it| !checkpoint.is_pushed(&it)) {
        bail!(LOST);
    }
    let source_epoch = batch.map_or(-1, |it| it.leader_epoch.0);
    Ok(Verified { end: checkpoint.next, source_end, source_epoch })
}

/// Counts the committed records below the first pushed offset whose marker the source has lost. It
/// has aborted them, and pushing them now would break the order.
pub async fn stranded(partition: &Partition, file: Option<&mut ExportFile>) -> Result<u64> {
    if partition.version > 0 {
        return Ok(0);
    }
    let start = partition.checkpoint.start;
    let is_stranded = |tail: &LostRecords, batch: &BatchHeader| {
        batch.next_offset().0 <= start && tail.is_committed(batch)
    };
    let lost = start..partition.stop.1;
    Tail::open(&partition.topic.here, partition.index(), lost).await?.save(is_stranded, file).await
}

/// The records at some offsets that are not aborted, and the earlier ones of transactions that end
/// there. An open tail holds no read slot, so many can be opened at once and saved in order.
pub struct Tail<'a> {
    name: (&'a str, i32),
    end: i64,
    records: Option<(LostRecords, PartitionReader)>,
}

impl<'a> Tail<'a> {
    pub async fn open(topic: &'a Topic, partition: i32, offsets: Range<i64>) -> Result<Tail<'a>> {
        let mut tail = Tail { name: (topic.name(), partition), end: offsets.end, records: None };
        if !offsets.is_empty() {
            let lost = Box::pin(LostRecords::find(topic, partition, offsets, |_| {})).await?;
            let mut reader =
                PartitionReader::new(topic, partition, lost.range.clone(), Isolation::Uncommitted);
            if !lost.range.is_empty() {
                reader.prefetch().await?;
            }
            tail.records = Some((lost, reader));
        }
        Ok(tail)
    }

    /// Counts and saves the records in the batches that `is_wanted` accepts.
    pub async fn save(
        self,
        mut is_wanted: impl FnMut(&LostRecords, &BatchHeader) -> bool,
        mut file: Option<&mut ExportFile>,
    ) -> Result<u64> {
        let Some((lost, mut reader)) = self.records else { return Ok(0) };
        let mut count = 0;
        while let Some(batch) = reader.next().await? {
            let first = lost.first_in(&batch.header).filter(|_| is_wanted(&lost, &batch.header));
            let Some(first) = first else { continue };
            count += save_batch(file.as_deref_mut(), self.name, &batch, |offset| offset >= first)?;
        }
        Ok(count)
    }
}
