//! Compares a log here with the source's by the search in [`client::divergence`], and adds the
//! facts that a start needs. Truncates nothing.

use std::ops::Range;
use std::sync::Arc;

use client::divergence::{self, CommonPart, Evidence, TwoLogs};
use mirror::epochs::EpochEnd;
use mirror::overlap::{Probe, ProbeSample};
use mirror::truncation::CommonPrefix;
use net::Dialect;
use protocol::batch::{self, BatchHeader};
use protocol::ids::{LeaderEpoch, Offset};
use storage::ReadView;

use super::CallError;
use super::partition_log::SourcePartitionLog;
use crate::partition::mirror::own_log;
use crate::partition::same_epochs;
use crate::runtime::runtimes::run_blocking;

/// A log here, and the source's.
pub struct Comparison<'a> {
    pub log: &'a Arc<ReadView>,
    pub source: &'a SourcePartitionLog,
    /// The epoch in which the source's broker has to lead; `NONE` for any.
    pub leader_epoch: LeaderEpoch,
}

impl TwoLogs for Comparison<'_> {
    type Error = CallError;

    /// A log reports its own start as the end of a deleted epoch.
    fn our_epoch_end(
        &self,
        limit: LeaderEpoch,
    ) -> impl Future<Output = Result<EpochEnd, CallError>> {
        let deleted = EpochEnd { epoch: limit, end_offset: self.log.log_start() };
        std::future::ready(Ok(own_log::epoch_end(self.log, limit).unwrap_or(deleted)))
    }

    async fn their_epoch_end(&self, limit: LeaderEpoch) -> Result<Option<EpochEnd>, CallError> {
        self.source.epoch_end(limit, self.leader_epoch).await
    }

    async fn their_start(&self) -> Result<Offset, CallError> {
        self.source.start().await
    }

    async fn their_end(&self) -> Result<Offset, CallError> {
        self.source.end().await
    }

    async fn their_batch(&self, offset: Offset) -> Result<Option<BatchHeader>, CallError> {
        self.source.next_header(offset).await
    }

    async fn compare(&self, probe: Probe) -> Result<Option<ProbeSample>, CallError> {
        let Some(sample) = self.source.sample(self.log, probe.from).await? else {
            return Ok(None);
        };
        let theirs = sample.data.records.clone().unwrap_or_default();
        let first = batch::split(theirs.clone()).next().and_then(Result::ok);
        let first_batch = first.map(|first| first.header.base_offset..first.header.next_offset());
        let overlap = same_epochs::compare(self.log, theirs, probe.offsets).await;
        let overlap = overlap.map_err(|error| CallError::other(error.to_string()))?;
        Ok(Some(ProbeSample { overlap, first_batch }))
    }
}

impl SourcePartitionLog {
    /// Compares `log` with the source's, from `epoch` down. Where either has deleted the records,
    /// the result is not proven.
    ///
    /// # Errors
    /// The leader did not respond, has moved, or refused; or `log` cannot be read.
    pub async fn common_prefix(
        &self,
        log: &Arc<ReadView>,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
    ) -> Result<CommonPrefix, CallError> {
        let logs = Comparison { log, source: self, leader_epoch: LeaderEpoch::NONE };
        let offsets = log.log_start()..log.log_end();
        let common = match epoch {
            LeaderEpoch::NONE => None,
            _ => Some(Box::pin(divergence::find(&logs, offsets, epoch)).await?),
        };
        let source_start = self.start().await?;
        let prefix = common.map_or_else(
            || CommonPrefix::at_most(log.log_end()),
            |common| prefix_to_keep(log, common, source_start),
        );
        let CommonPrefix { end, is_proven, .. } = prefix;

        let backfilled_end = match backfilled_epoch {
            LeaderEpoch::NONE => None,
            epoch => logs.their_epoch_end(epoch).await?.filter(|end| end.epoch == epoch),
        };
        // Records that the source has deleted do not count as lost.
        let source_end = match backfilled_end {
            Some(backfilled) => {
                let first = if is_proven { end.max(source_start) } else { source_start };
                Box::pin(self.whole_end(first..backfilled.end_offset)).await?
            }
            None => source_start,
        };

        // Older records can stay only if the truncated log still reaches the source's.
        let is_copy_start = (log.log_start().next()..=end).contains(&source_start)
            && (is_proven || is_between_batches(log, source_start).await)
            && self.client.dialect(self.timeout).await? == Dialect::Heliograph
            && self.sample(log, source_start).await?.is_some_and(|found| found.data.is_copy_start);

        Ok(CommonPrefix { is_copy_start, source_start, source_end, ..prefix })
    }

    /// How far the source is known to have a record at each of these offsets. Its compaction
    /// removes records without a change of its log start or its epochs.
    async fn whole_end(&self, offsets: Range<Offset>) -> Result<Offset, CallError> {
        let mut next = offsets.start;
        while next < offsets.end {
            let from = next;
            let batches = self.read(from).await?.unwrap_or_default();
            for found in batch::split(batches).map_while(Result::ok) {
                let header = found.header;
                let span = header.next_offset().since(header.base_offset);
                if header.base_offset > next || i64::from(header.record_count) < span {
                    return Ok(next.min(offsets.end));
                }
                next = next.max(header.next_offset());
            }
            if next == from {
                break;
            }
        }
        Ok(next.min(offsets.end))
    }
}

/// The part of `log` that a truncation may leave.
fn prefix_to_keep(log: &ReadView, common: CommonPart, source_start: Offset) -> CommonPrefix {
    let CommonPart { end, evidence, .. } = common;
    match evidence {
        Evidence::SameRecords => CommonPrefix::proven(end),
        Evidence::Deleted => CommonPrefix::at_most(end),
        // One leader has written the whole epoch, so its deleted records may differ too.
        Evidence::DifferentRecords => {
            let start = log.epoch_at(source_start).and_then(|epoch| log.epoch_start(epoch));
            CommonPrefix::at_most(start.filter(|start| *start > end).unwrap_or(Offset::ZERO))
        }
        Evidence::OverlappingBatch => match last_gaps_start(log) {
            // The source is a copy, whose own first batch has arrived after we had left the gap.
            Some(start) if start <= end => CommonPrefix::proven(start),
            // The source has lost records. One more offset goes, so that the copy continues after
            // a gap, which aborts transactions whose end the source may have lost too.
            Some(_) | None => CommonPrefix::at_most(Offset((end.0 - 1).max(0))),
        },
    }
}

/// Where the copied batches end, if only gaps follow them.
fn last_gaps_start(log: &ReadView) -> Option<Offset> {
    let end = log.log_end();
    let gaps = log.gaps().into_iter().rev();
    let start = gaps.fold(end, |start, gap| if gap.end == start { gap.start } else { start });
    (start < end).then_some(start)
}

/// Whether a truncation at `offset` is known to leave everything below it.
async fn is_between_batches(log: &Arc<ReadView>, offset: Offset) -> bool {
    if offset == log.log_end() {
        return true;
    }
    let log = Arc::clone(log);
    let first = run_blocking(move || Some(log.headers(offset).ok()?.first()?.base_offset)).await;
    first.is_ok_and(|first| first >= Some(offset))
}
