//! Finds where the two logs of a partition diverge. As for a mirror, leader epochs only give an
//! upper limit, because a source that is restored from a snapshot uses them again. The records
//! decide.

use client::topic::Isolation;
use mirror::overlap::{self, Conclusion, Overlap, OverlapSearch, Probe, ProbeSample};

use crate::backfill::error::Result;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::topics::partition::PartitionPair;

/// The first batch decides, unless compaction has removed its records from one of the logs.
const FETCH_BYTES: i32 = 64 << 10;

/// The offset up to which the source, which ends at `source_end`, still has what was mirrored.
pub async fn find(partition: &PartitionPair, source_end: SourceOffset) -> Result<StandbyOffset> {
    let end = partition.mirrored_end.min(source_end.same_on_standby());
    let Some(epoch) = partition.last_mirrored_epoch.filter(|_| end > StandbyOffset::ZERO) else {
        return Ok(end);
    };
    let (end, our_start, their_start) = tokio::join!(
        Box::pin(end_of_common_epochs(partition, epoch, end)),
        Box::pin(partition.standby.start()),
        Box::pin(partition.source.start())
    );
    let start = our_start?.max(their_start?.same_on_standby());
    let end = end?;
    let mut search = OverlapSearch::new(start.into()..end.into());
    while let Some(probe) = search.probe() {
        search.record(Some(Box::pin(compare(partition, probe)).await?));
    }
    Ok(match search.conclusion() {
        Conclusion::Same | Conclusion::Deleted => end,
        Conclusion::Different { common_end } => common_end.map_or(start, StandbyOffset::from),
    })
}

/// Lowers `end` to the end of the newest leader epoch, from `epoch` down, that both logs have.
async fn end_of_common_epochs(
    partition: &PartitionPair,
    mut epoch: i32,
    mut end: StandbyOffset,
) -> Result<StandbyOffset> {
    // The standby may have lost mirrored records too, and have written others in their place.
    if epoch >= 0
        && let Some((_, our_end)) = partition.standby.epoch_end(epoch).await?
    {
        end = end.min(our_end);
    }
    // A broker may respond with the epoch -1 if it has no earlier one.
    while epoch >= 0 && end > StandbyOffset::ZERO {
        // The source may have deleted the epoch, or not have reached it again since a restore.
        let Some((their_epoch, their_end)) = partition.source.epoch_end(epoch).await? else {
            break;
        };
        end = end.min(their_end.same_on_standby());
        if their_epoch >= epoch {
            break;
        }
        // The source lacks this epoch, so continue with the latest one that both may have.
        epoch = their_epoch;
        if let Some((our_epoch, our_end)) = partition.standby.epoch_end(epoch).await? {
            epoch = epoch.min(our_epoch);
            end = end.min(our_end);
        }
    }
    Ok(end)
}

/// Compares the first batches from the probe's offset on that have an offset in common.
async fn compare(partition: &PartitionPair, probe: Probe) -> Result<ProbeSample> {
    let end = probe.offsets.end;
    let reader = partition.standby.reader(probe.from.into()..end.into(), Isolation::Uncommitted);
    let mut reader = reader.with_fetch_bytes(FETCH_BYTES);
    let mut sample = ProbeSample { overlap: Overlap::Nothing, first_batch: None };
    let mut next = probe.from;
    while let Some(ours) = reader.next().await? {
        let offsets = ours.header.base_offset..ours.header.next_offset();
        next = next.max(offsets.start);
        sample.first_batch.get_or_insert(offsets.clone());
        while next < offsets.end {
            let Some(theirs) = partition.source.first_batch(next.into()..end.into()).await? else {
                return Ok(sample);
            };
            sample.overlap = overlap::compare(&theirs, &ours, end)?;
            if sample.overlap != Overlap::Nothing {
                return Ok(sample);
            }
            let compared_end = theirs.header.next_offset().min(offsets.end);
            next = compared_end.max(theirs.header.base_offset).max(next.next());
        }
    }
    Ok(sample)
}
