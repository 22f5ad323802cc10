//! Finds where the two logs of a partition diverge, and what the source has beyond that point.
//! Nothing here writes to either cluster.

use protocol::batch::{BatchHeader, RecordBatch};

use crate::mirrors::backfill::checkpoint::{Checkpoint, Verified};
use crate::mirrors::backfill::error::{Error, Result};
use crate::mirrors::backfill::topics::partition::Partition;
use crate::mirrors::export::lost::LostRecords;
use crate::mirrors::export::sink::{Discard, Sink};
use crate::mirrors::export::tail::Tail;
use crate::topic::{Isolation, LogMark, PartitionReader};

/// What the source's log holds beyond a checkpoint.
pub struct SourceScan {
    /// The checkpoint, advanced past the backfilled batches that were found.
    pub checkpoint: Checkpoint,
    /// The number of records from other writers.
    pub foreign_records: u64,
    /// The highest timestamp among those records.
    pub newest_foreign_ms: Option<i64>,
}

/// The offset up to which the source, which ends at `source_end`, still has what was mirrored.
/// After a power cut or an unclean election, it may have lost the last of those records.
pub async fn common_end(partition: &Partition, source_end: i64) -> Result<i64> {
    let topic = &partition.topic;
    let index = partition.index();
    let mut end = partition.mirrored_end.min(source_end);
    let Some(mut epoch) = partition.last_mirrored_epoch else { return Ok(end) };
    // This cluster may have lost mirrored records too, and have written others in their place.
    if let Some((_, our_end)) = topic.destination.epoch_end(index, epoch).await? {
        end = end.min(our_end);
    }
    // A broker may respond with the epoch -1 if it has no earlier one.
    while epoch >= 0 && end > 0 {
        let Some((their_epoch, their_end)) = topic.source.epoch_end(index, epoch).await? else {
            // Retention deletes the epochs together with their records.
            if topic.source.start(index).await? >= end {
                break;
            }
            return Err(Error::UnknownEpoch(epoch));
        };
        end = end.min(their_end);
        if their_epoch >= epoch {
            break;
        }
        // The source lacks this epoch, so continue with the latest one that both may have.
        epoch = their_epoch;
        if let Some((our_epoch, our_end)) = topic.destination.epoch_end(index, their_epoch).await?
        {
            epoch = epoch.min(our_epoch);
            end = end.min(our_end);
        }
    }
    Ok(end)
}

/// Advances the checkpoint to the source's end. Fails if another writer has added records there.
pub async fn reconcile(partition: &mut Partition) -> Result<()> {
    let end = partition.topic.source.end(partition.index(), Isolation::Uncommitted).await?;
    let scan = Box::pin(scan_source(partition, end)).await?;
    if scan.foreign_records > 0 {
        return Err(Error::ForeignWriter { records: scan.foreign_records });
    }
    let arrived = scan.checkpoint.records - partition.checkpoint.records;
    partition.totals.records += usize::try_from(arrived)?;
    partition.checkpoint = scan.checkpoint;
    Ok(())
}

/// Reads the source's log from the checkpoint to `end`.
pub async fn scan_source(partition: &Partition, end: i64) -> Result<SourceScan> {
    let tail = source_tail(partition, end).await?;
    scan_tail(partition, tail, &mut Discard).await
}

/// Opens the source's log from the checkpoint to `end`.
pub async fn source_tail(partition: &Partition, end: i64) -> Result<Tail<'_>> {
    if end < partition.checkpoint.source_end || !has_verified_records(partition).await? {
        return Err(Error::SourceLostRecords);
    }
    let offsets = partition.checkpoint.first_unconfirmed()..end;
    Ok(Tail::open(&partition.topic.source, partition.index(), offsets).await?)
}

/// Reads a tail from [`source_tail`], and writes the records of other writers to `sink`.
pub async fn scan_tail(
    partition: &Partition,
    tail: Tail<'_>,
    sink: &mut dyn Sink,
) -> Result<SourceScan> {
    let mut checkpoint = partition.checkpoint.clone();
    let source_end = tail.end();
    let mut records_found = 0;
    let mut newest_foreign_ms = None;
    let is_foreign = |_: &LostRecords, batch: &BatchHeader| {
        let is_backfilled = checkpoint.confirm(batch);
        if is_backfilled {
            records_found += batch.next_offset().0 - batch.base_offset.0;
        }
        let is_foreign = !is_backfilled && !partition.spanning.has_committed(batch);
        if is_foreign {
            newest_foreign_ms = newest_foreign_ms.max(Some(batch.max_timestamp.0));
        }
        is_foreign
    };
    let foreign_records = tail.save(is_foreign, sink).await?;
    if records_found < checkpoint.records - partition.checkpoint.records {
        Box::pin(check_skipped_sequences(partition, &checkpoint)).await?;
    }
    checkpoint.source_end = source_end;
    Ok(SourceScan { checkpoint, foreign_records, newest_foreign_ms })
}

/// Sequences are missing at the source if it has cleaned their records up, which leaves their
/// offsets unused. But they are also missing if it has refused a batch, forgotten the producer at
/// that moment, and so accepted the next batch. Such records must not count as backfilled.
async fn check_skipped_sequences(partition: &Partition, advanced: &Checkpoint) -> Result<()> {
    let source = &partition.topic.source;
    let first = partition.checkpoint.source_end;
    let retained = source.start(partition.index()).await?.max(first)..advanced.after_last;
    let mut reader =
        PartitionReader::new(source, partition.index(), retained, Isolation::Uncommitted);
    let mut offsets_available = advanced.after_last - first;
    while let Some(RecordBatch { header, .. }) = reader.next().await? {
        if !advanced.is_backfilled(&header) {
            offsets_available -= header.next_offset().0 - header.base_offset.0.max(first);
        }
    }
    if offsets_available < advanced.records - partition.checkpoint.records {
        return Err(Error::SourceLostRecords);
    }
    Ok(())
}

/// Whether the source still has the records that were verified, unless retention has deleted them.
async fn has_verified_records(partition: &Partition) -> Result<bool> {
    let source = &partition.topic.source;
    let verified = partition.checkpoint.verified.filter(|verified| verified.source_epoch >= 0);
    let Some(Verified { source_end, source_epoch, .. }) = verified else { return Ok(true) };
    let mark = LogMark { leader_epoch: source_epoch, end: source_end };
    Ok(source.has_kept(partition.index(), mark).await?)
}

/// Finds the last backfilled record in the source's log, and fails if another one is in its place.
pub async fn verify(partition: &Partition) -> Result<Verified> {
    let source = &partition.topic.source;
    let checkpoint = &partition.checkpoint;
    let source_end = if checkpoint.records > 0 { checkpoint.after_last } else { 0 };
    let log_start = source.start(partition.index()).await?;
    let last = (source_end - 1).max(log_start)..source_end;
    let reader = PartitionReader::new(source, partition.index(), last, Isolation::Uncommitted);
    let header = reader.with_fetch_bytes(1).next().await?.map(|batch| batch.header);
    if header.is_some_and(|header| !checkpoint.is_backfilled(&header)) {
        return Err(Error::SourceLostRecords);
    }
    let source_epoch = header.map_or(-1, |header| header.leader_epoch.0);
    Ok(Verified { end: checkpoint.next, source_end, source_epoch })
}
