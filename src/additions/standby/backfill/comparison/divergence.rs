//! Reads the two logs of a partition for the search in [`client::divergence`].

use client::divergence::{self, Evidence, TwoLogs};
use client::topic::Isolation;
use mirror::epochs::EpochEnd;
use mirror::overlap::{self, Overlap, Probe, ProbeSample};
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset};

use crate::backfill::error::{Error, Result};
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
    let (our_start, their_start) =
        tokio::join!(Box::pin(partition.standby.start()), Box::pin(partition.source.start()));
    let our_start = our_start?;
    let their_start = their_start?;

    let logs = BothLogs { partition, source_start: their_start, source_end };
    let offsets = our_start.into()..end.into();
    let common = Box::pin(divergence::find(&logs, offsets, LeaderEpoch(epoch))).await?;
    Ok(match common.evidence {
        Evidence::SameRecords | Evidence::Deleted | Evidence::OverlappingBatch => {
            common.end.into()
        }
        Evidence::DifferentRecords => our_start.max(their_start.same_on_standby()),
    })
}

/// The standby's log is ours, and the source's is theirs.
struct BothLogs<'a> {
    partition: &'a PartitionPair,
    source_start: SourceOffset,
    source_end: SourceOffset,
}

impl TwoLogs for BothLogs<'_> {
    type Error = Error;

    /// The standby may have lost mirrored records too, and have written others in their place.
    async fn our_epoch_end(&self, limit: LeaderEpoch) -> Result<EpochEnd> {
        let found = self.partition.standby.epoch_end(limit.0).await?;
        let (epoch, end) = found.unwrap_or((limit.0, StandbyOffset::MAX));
        Ok(EpochEnd { epoch: LeaderEpoch(epoch).min(limit), end_offset: end.into() })
    }

    async fn their_epoch_end(&self, limit: LeaderEpoch) -> Result<Option<EpochEnd>> {
        let found = self.partition.source.epoch_end(limit.0).await?;
        Ok(found
            .map(|(epoch, end)| EpochEnd { epoch: LeaderEpoch(epoch), end_offset: end.into() }))
    }

    fn their_start(&self) -> impl Future<Output = Result<Offset>> {
        std::future::ready(Ok(self.source_start.into()))
    }

    fn their_end(&self) -> impl Future<Output = Result<Offset>> {
        std::future::ready(Ok(self.source_end.into()))
    }

    async fn their_batch(&self, offset: Offset) -> Result<Option<BatchHeader>> {
        let offsets = self.source_start.max(offset.into())..self.source_end;
        Ok(self.partition.source.first_batch(offsets).await?.map(|batch| batch.header))
    }

    async fn compare(&self, probe: Probe) -> Result<Option<ProbeSample>> {
        if probe.from < Offset::from(self.source_start) {
            return Ok(None);
        }
        compare(self.partition, probe).await.map(Some)
    }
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
