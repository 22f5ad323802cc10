//! Notices when the source has lost what a checkpoint counts, and rewinds the checkpoint.
//!
//! A power cut, an unclean election and a restored snapshot all take the end off a log. Other
//! records may then get the same offsets, and even the same leader epoch, so the checks compare
//! content. What the source's retention has deleted does not count as lost.

mod search;

use client::topic::{Isolation, LogMark};
use mirror::standby::staging::RecordDigest;
use protocol::batch::{BatchHeader, RecordBatch};
use protocol::error_code::ErrorCode;

use super::checkpoint::rewind::{Fingerprint, IntactRecords};
use super::checkpoint::{Checkpoint, Verified, records_between};
use super::concurrency::{COMPARISONS_MAX, concurrently_up_to};
use super::error::{Error, Result};
use super::topics::partition::PartitionPair;
use crate::backfill::offsets::SourceOffset;

/// Like [`check`], for several partitions.
pub async fn check_all(partitions: &[PartitionPair]) -> Result<()> {
    let checks = partitions.iter().map(async |partition| {
        Box::pin(check(partition)).await.map_err(|error| error.in_partition(&partition.id))
    });
    concurrently_up_to(COMPARISONS_MAX, checks).await.map(drop)
}

/// Fails if the source has lost anything that the checkpoint counts.
pub async fn check(partition: &PartitionPair) -> Result<()> {
    let end = partition.source.end(Isolation::Uncommitted).await?;
    if is_intact(partition, end).await? { Ok(()) } else { Err(Error::SourceLostRecords) }
}

/// Returns the source's last record below `end`, read while the source had everything that the
/// checkpoint counts. A staging log that has this record is therefore complete, whatever the
/// source has lost since.
pub async fn last_record(
    partition: &PartitionPair,
    end: SourceOffset,
) -> Result<Option<RecordDigest>> {
    debug_assert!(end >= partition.checkpoint.source_end);
    let mut seen = partition.checkpoint.last_seen;
    if seen.end != end {
        if partition.source.end(Isolation::Uncommitted).await? < end {
            return Err(Error::SourceLostRecords);
        }
        seen = fingerprint(partition, end).await?;
        Box::pin(check(partition)).await?;
    }
    Ok(seen.last_record())
}

/// Notes in the checkpoint that the source has all that was written to it, or else fails.
pub async fn verify(partition: &mut PartitionPair) -> Result<()> {
    let checkpoint = &partition.checkpoint;
    let &Checkpoint { next, records, after_last, source_end: end, .. } = checkpoint;
    let mut verified = Verified { end: next, source_end: SourceOffset::ZERO, source_epoch: -1 };
    let mut seen = checkpoint.last_seen;
    if records > 0 {
        if partition.source.end(Isolation::Uncommitted).await? < end {
            return Err(Error::SourceLostRecords);
        }
        if seen.end != end && after_last != end {
            seen = fingerprint(partition, end).await?;
        }
        let last = batch_before(partition, after_last).await?;
        if last.as_ref().is_some_and(|last| !is_last_backfilled(checkpoint, &last.header)) {
            return Err(Error::SourceLostRecords);
        }
        if after_last == end {
            seen = Fingerprint::new(end, last.as_ref());
        }
        verified.source_end = after_last;
        verified.source_epoch = last.map_or(-1, |last| last.header.leader_epoch.0);
    } else if seen.end != end {
        seen = fingerprint(partition, end).await?;
        Box::pin(check(partition)).await?;
    }
    partition.checkpoint.verified = Some(verified);
    partition.checkpoint.last_seen = seen;
    Ok(())
}

/// Makes the checkpoint count only what the source's log, as it is `now`, still has. Returns false
/// if nothing is left of the checkpoint, so that the logs may diverge earlier than they did.
pub async fn keep_or_rewind(partition: &mut PartitionPair, now: Fingerprint) -> Result<bool> {
    let &Checkpoint { records, origin, source_end, last_seen, baseline, .. } =
        &partition.checkpoint;
    if (now == last_seen && now.end == source_end) || is_intact(partition, now.end).await? {
        return Ok(true);
    }
    if let Some(baseline) = baseline
        && !matches(partition, baseline, now.end).await?
    {
        partition.checkpoint.baseline = None;
    }
    if records > 0 && !has_last_backfilled(partition, now.end).await? {
        let intact = Box::pin(search::intact_records(partition, now.end)).await?;
        let intact = intact.unwrap_or(IntactRecords { count: 0, source_end: origin });
        let next = Box::pin(search::first_lost(partition, intact)).await?;
        partition.checkpoint.rewind_records(intact, next);
        let totals = &mut partition.totals;
        let lost = records - intact.count;
        totals.lost_at_source += lost;
        totals.records = totals.records.saturating_sub(lost.try_into()?);
    }
    if partition.checkpoint.records == 0 && partition.checkpoint.baseline.is_none() {
        return Ok(false);
    }
    partition.checkpoint.rewind_source_end();
    Ok(true)
}

/// Reads the fingerprint of the source's log below `end`, which the log must have reached.
pub async fn fingerprint(partition: &PartitionPair, end: SourceOffset) -> Result<Fingerprint> {
    Ok(Fingerprint::new(end, batch_before(partition, end).await?.as_ref()))
}

/// Whether the leader epoch of the verified records still reaches their end. This reads no batch,
/// and finds most losses.
pub async fn has_verified_epoch(partition: &PartitionPair) -> Result<bool> {
    let verified = partition.checkpoint.verified.filter(|verified| verified.source_epoch >= 0);
    let Some(Verified { source_end, source_epoch, .. }) = verified else { return Ok(true) };
    let mark = LogMark { leader_epoch: source_epoch, end: source_end.get() };
    Ok(partition.source.has_kept(mark).await?)
}

/// Whether the source's log, which now ends at `end`, still has the newest record that was seen in
/// it.
async fn is_intact(partition: &PartitionPair, end: SourceOffset) -> Result<bool> {
    let checkpoint = &partition.checkpoint;
    if end < checkpoint.source_end {
        return Ok(false);
    }
    if checkpoint.records > 0 && checkpoint.last_seen.end <= checkpoint.after_last {
        return has_last_backfilled(partition, end).await;
    }
    Ok(has_verified_epoch(partition).await?
        && matches(partition, checkpoint.last_seen, end).await?)
}

async fn matches(
    partition: &PartitionPair,
    earlier: Fingerprint,
    end: SourceOffset,
) -> Result<bool> {
    Ok(earlier.end <= end && !fingerprint(partition, earlier.end).await?.contradicts(earlier))
}

async fn has_last_backfilled(partition: &PartitionPair, end: SourceOffset) -> Result<bool> {
    let checkpoint = &partition.checkpoint;
    if end < checkpoint.after_last {
        return Ok(false);
    }
    match batch_before(partition, checkpoint.after_last).await? {
        Some(last) => Ok(is_last_backfilled(checkpoint, &last.header)),
        None => has_verified_epoch(partition).await,
    }
}

fn is_last_backfilled(checkpoint: &Checkpoint, batch: &BatchHeader) -> bool {
    checkpoint.is_backfilled(batch)
        && SourceOffset::from(batch.next_offset()) == checkpoint.after_last
        && records_between(checkpoint.records - 1, batch.last_sequence()) == 0
}

/// The source's batch with the offset before `end`, unless it has been deleted.
pub async fn batch_before(
    partition: &PartitionPair,
    end: SourceOffset,
) -> Result<Option<RecordBatch>> {
    if end == SourceOffset::ZERO {
        return Ok(None);
    }
    match partition.source.first_batch(end - 1..end).await {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            let is_deleted = partition.source.start().await? >= end;
            if is_deleted { Ok(None) } else { Err(Error::SourceLostRecords) }
        }
        found => Ok(found?),
    }
}
