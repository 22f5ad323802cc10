//! Finds what the source's log has beyond a checkpoint. Nothing here writes to either cluster.

use client::admin::transactions::hanging::OpenTransaction;
use client::topic::Isolation;
use operations::export::lost::LostRecords;
use operations::export::sink::{Discard, Sink};
use protocol::batch::{BatchHeader, RecordBatch};

use crate::backfill::checkpoint::Checkpoint;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::{SourceOffset, untyped};
use crate::backfill::tail::Tail;
use crate::backfill::topics::partition::PartitionPair;
use crate::backfill::{differences, losses, padding};

/// The result of reading the source's log beyond a checkpoint.
pub struct SourceScan {
    /// The checkpoint, advanced past the backfilled batches that were found.
    pub checkpoint: Checkpoint,
    /// The number of records from other writers.
    pub foreign_records: u64,
    /// The highest timestamp among those records.
    pub newest_foreign_ms: Option<i64>,
}

/// Advances the checkpoint to the source's end. Fails if another writer has added records there.
pub async fn reconcile(partition: &mut PartitionPair) -> Result<()> {
    let end = partition.source.end_after_writes().await?;
    let scan = Box::pin(scan_source(partition, end, &[])).await?;
    if scan.foreign_records > 0 {
        return Err(Error::ForeignWriter { records: scan.foreign_records });
    }
    let arrived = scan.checkpoint.records - partition.checkpoint.records;
    partition.totals.records += usize::try_from(arrived)?;
    partition.checkpoint = scan.checkpoint;
    Ok(())
}

/// Reads the source's log from the checkpoint to `end`. The `hanging` transactions count as
/// aborted.
pub async fn scan_source(
    partition: &PartitionPair,
    end: SourceOffset,
    hanging: &[OpenTransaction],
) -> Result<SourceScan> {
    let tail = source_tail(partition, end).await?;
    scan_tail(partition, tail, hanging, &mut Discard).await
}

/// Opens the source's log from the checkpoint to `end`.
pub async fn source_tail(partition: &PartitionPair, end: SourceOffset) -> Result<Tail<'_>> {
    if end < partition.checkpoint.source_end || !losses::has_verified_epoch(partition).await? {
        return Err(Error::SourceLostRecords);
    }
    let offsets = untyped(partition.checkpoint.first_unconfirmed()..end);
    let tail = Tail::open(&partition.topic.source, partition.index(), offsets).await?;
    Ok(tail.without(partition.checkpoint.retried_at_source()))
}

/// Reads a tail from [`source_tail`], and writes the records of other writers to `sink`.
pub async fn scan_tail(
    partition: &PartitionPair,
    tail: Tail<'_>,
    hanging: &[OpenTransaction],
    sink: &mut dyn Sink,
) -> Result<SourceScan> {
    let mut checkpoint = partition.checkpoint.clone();
    let source_end = SourceOffset::new(tail.end());
    // If the source has deleted unconfirmed writes, nothing shows that they arrived, and they are
    // repeated. A staging log that has copied them would then have them twice.
    checkpoint.is_staging_stale |=
        !checkpoint.announced.is_empty() && tail.has_deleted(checkpoint.source_end.get());
    let mut records_found = 0;
    let mut newest_foreign_ms = None;
    let is_foreign = |_: &LostRecords, batch: &BatchHeader| {
        let is_backfilled = checkpoint.confirm(batch);
        if is_backfilled {
            records_found += batch.next_offset().0 - batch.base_offset.0;
        }
        let is_padding = padding::is_padding(batch)
            && SourceOffset::from(batch.base_offset) < checkpoint.origin;
        let is_repair = differences::is_key_repair(batch)
            && SourceOffset::from(batch.base_offset) >= checkpoint.origin;
        let is_foreign = !is_backfilled
            && !is_repair
            && !is_padding
            && !partition.spanning.has_committed(batch)
            && !hanging.iter().any(|transaction| transaction.includes(&partition.id, batch));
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
async fn check_skipped_sequences(partition: &PartitionPair, advanced: &Checkpoint) -> Result<()> {
    let first = partition.checkpoint.source_end;
    let retained = partition.source.start().await?.max(first)..advanced.after_last;
    let mut reader = partition.source.reader(retained, Isolation::Uncommitted);
    let mut offsets_available = advanced.after_last - first;
    while let Some(RecordBatch { header, .. }) = reader.next().await? {
        if !advanced.is_backfilled(&header) {
            offsets_available -= SourceOffset::from(header.next_offset())
                - SourceOffset::from(header.base_offset).max(first);
        }
    }
    if offsets_available < advanced.records - partition.checkpoint.records {
        return Err(Error::RecordsOutOfOrder);
    }
    Ok(())
}
