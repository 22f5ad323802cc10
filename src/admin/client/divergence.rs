//! Finds where two logs of a partition diverge. A mirror's fetcher, a start and a failback all use
//! this search, so that they agree. The caller reads the logs, and decides what follows.
//!
//! Leader epochs only give an upper limit: a restored cluster uses them again, and a broker may
//! forget them or not report them at all. The batches decide, which every broker serves.

use std::ops::Range;

use mirror::epochs::EpochEnd;
use mirror::overlap::{Conclusion, OverlapSearch, Probe, ProbeSample};
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset};

/// Our log, and theirs from which it was copied. A read that shows nothing for certain fails.
pub trait TwoLogs {
    type Error;

    /// Our newest epoch that is not above `limit`, and where it ends.
    fn our_epoch_end(
        &self,
        limit: LeaderEpoch,
    ) -> impl Future<Output = Result<EpochEnd, Self::Error>>;

    /// The same in their log; `None` if their leader cannot say.
    fn their_epoch_end(
        &self,
        limit: LeaderEpoch,
    ) -> impl Future<Output = Result<Option<EpochEnd>, Self::Error>>;

    /// The first offset that they have not deleted.
    fn their_start(&self) -> impl Future<Output = Result<Offset, Self::Error>>;

    /// Their high watermark, above which they may have batches that they do not show.
    fn their_end(&self) -> impl Future<Output = Result<Offset, Self::Error>>;

    /// Their first batch that ends above `offset`, or above their start if that is higher.
    fn their_batch(
        &self,
        offset: Offset,
    ) -> impl Future<Output = Result<Option<BatchHeader>, Self::Error>>;

    /// Compares the records at a probe; `None` if its offset is outside their log.
    fn compare(
        &self,
        probe: Probe,
    ) -> impl Future<Output = Result<Option<ProbeSample>, Self::Error>>;
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommonPart {
    /// No record from this offset on is in both logs.
    pub end: Offset,
    pub evidence: Evidence,
    /// Whether their leader does not know our newest epoch, only because its records are gone.
    pub is_epoch_forgotten: bool,
}

/// What is known about the records below [`CommonPart::end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// They are the same, as far as compaction has left them in both logs.
    SameRecords,
    /// The records that would decide are deleted.
    Deleted,
    /// Even the first records that both logs have differ. The end is our log's start.
    DifferentRecords,
    /// They are deleted, but their first batch begins at the end, and lies over offsets of ours.
    OverlappingBatch,
}

/// Searches our `offsets`, as far as they belong to `epoch` or an older one.
pub async fn find<L: TwoLogs>(
    logs: &L,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
) -> Result<CommonPart, L::Error> {
    let common = Box::pin(find_by_records(logs, offsets.clone(), epoch)).await?;
    if common.evidence == Evidence::Deleted
        && offsets.start < common.end
        && common.end <= logs.their_start().await?
        && let Some(first) = Box::pin(logs.their_batch(common.end)).await?
        && first.base_offset < common.end
    {
        let evidence = Evidence::OverlappingBatch;
        return Ok(CommonPart { end: first.base_offset, evidence, ..common });
    }
    Ok(common)
}

/// Like [`find`], but never with [`Evidence::OverlappingBatch`]. That saves requests for a caller
/// that is about to fetch that batch anyway.
pub async fn find_by_records<L: TwoLogs>(
    logs: &L,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
) -> Result<CommonPart, L::Error> {
    let start = offsets.start;
    let EpochLimit { end, is_epoch_forgotten } =
        Box::pin(limit_by_epochs(logs, offsets, epoch)).await?;

    let mut search = OverlapSearch::new(start..end);
    while let Some(probe) = search.probe() {
        search.record(Box::pin(logs.compare(probe)).await?);
    }
    let (end, evidence) = match search.conclusion() {
        Conclusion::Same if start < end => (end, Evidence::SameRecords),
        Conclusion::Same | Conclusion::Deleted => (end, Evidence::Deleted),
        Conclusion::Different { common_end: Some(end) } => (end, Evidence::SameRecords),
        Conclusion::Different { common_end: None } => (start, Evidence::DifferentRecords),
    };
    Ok(CommonPart { end, evidence, is_epoch_forgotten })
}

struct EpochLimit {
    end: Offset,
    is_epoch_forgotten: bool,
}

/// Finds the end of the newest leader epoch, from `epoch` down, that both logs may have.
async fn limit_by_epochs<L: TwoLogs>(
    logs: &L,
    offsets: Range<Offset>,
    mut epoch: LeaderEpoch,
) -> Result<EpochLimit, L::Error> {
    let mut end = offsets.end;
    let mut has_diverged = false;
    while epoch >= LeaderEpoch(0) {
        let ours = logs.our_epoch_end(epoch).await?;
        end = end.min(ours.end_offset);
        let theirs = logs.their_epoch_end(ours.epoch).await?;
        // An epoch that ends too early is evidence. Forgetting an epoch never lowers an end.
        if let Some(theirs) = theirs.filter(|theirs| theirs.end_offset < end) {
            end = theirs.end_offset;
            has_diverged = true;
        }
        if end <= offsets.start || theirs.is_some_and(|theirs| theirs.epoch >= ours.epoch) {
            break;
        }

        epoch = match theirs {
            Some(theirs) if has_diverged => theirs.epoch,
            // A replica learns epochs from batches, so it lacks those that compaction has emptied.
            Some(theirs) => {
                let from = logs.our_epoch_end(theirs.epoch).await?.end_offset;
                if from < end && has_no_older_epoch(logs, from..end, ours.epoch).await? {
                    return Ok(EpochLimit { end, is_epoch_forgotten: true });
                }
                theirs.epoch
            }
            None => match older_epoch_at(logs, Offset(end.0 - 1), ours.epoch).await? {
                Some(older) => older,
                None => break,
            },
        };
        has_diverged = true;
    }
    Ok(EpochLimit { end, is_epoch_forgotten: false })
}

/// Whether they show that no epoch below `ours` has taken its place at these offsets.
async fn has_no_older_epoch<L: TwoLogs>(
    logs: &L,
    offsets: Range<Offset>,
    ours: LeaderEpoch,
) -> Result<bool, L::Error> {
    // This comes first, because the end can rise over a batch that was hidden.
    let is_readable = logs.their_end().await? >= offsets.end;
    let next = Box::pin(logs.their_batch(offsets.start)).await?;
    Ok(next.map_or(is_readable, |batch| batch.leader_epoch >= ours))
}

/// The epoch of their next batch from `offset` on, if it is older than `ours`. Epochs never fall
/// within a log, so they have then written other records.
async fn older_epoch_at<L: TwoLogs>(
    logs: &L,
    offset: Offset,
    ours: LeaderEpoch,
) -> Result<Option<LeaderEpoch>, L::Error> {
    let next = Box::pin(logs.their_batch(offset)).await?;
    Ok(next.map(|batch| batch.leader_epoch).filter(|epoch| *epoch < ours))
}

#[cfg(test)]
mod tests;
