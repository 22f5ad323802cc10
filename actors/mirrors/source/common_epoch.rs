//! Finds the newest leader epoch that a log here has in common with the source's. The epoch number
//! alone is not enough: two clusters can have written different records in epochs of the same
//! number. So the last records that both logs have in it are compared, too. Truncates nothing.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mirror::SourceError;
use mirror::epochs::EpochEnd;
use mirror::overlap::Overlap;
use mirror::truncation::CommonPrefix;
use net::{Client, Position};
use protocol::ids::{LeaderEpoch, Offset, TopicPartition};
use protocol::messages::fetch_response::PartitionData;
use storage::ReadView;
use tokio::sync::SemaphorePermit;

use crate::limits::admission::SamplePermits;
use crate::mirrors::source::{self, CallError};
use crate::partition::mirror::own_log;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::same_epochs;
use crate::runtime::runtimes::run_blocking;

/// How much further back each search for a common record goes, if compaction has removed the last
/// ones.
const STEP: i64 = 16;

/// A partition's log at the source.
#[derive(Debug, Clone)]
pub struct SourceLog {
    /// The client to the source.
    pub client: Client,
    pub partition: SourcePartition,
    /// The broker that leads it.
    pub leader: i32,
    /// Timeout for each request.
    pub timeout: Duration,
    /// The node's permits for samples in memory.
    pub samples: Arc<SamplePermits>,
}

impl SourceLog {
    /// Compares `log` with the source's, from `epoch` down. Where either has deleted the records,
    /// the result is only a limit: a log places the end of a deleted epoch at its own start.
    ///
    /// # Errors
    /// The leader did not respond, has moved, or refused; or `log` cannot be read.
    pub async fn common_prefix(
        &self,
        log: &Arc<ReadView>,
        epoch: LeaderEpoch,
        backfilled_epoch: Option<LeaderEpoch>,
    ) -> Result<CommonPrefix, CallError> {
        let (end, is_proven) = match epoch {
            LeaderEpoch::NONE => (log.log_end(), false),
            _ => self.prefix_end(log, epoch).await?,
        };
        let SourceLog { client, partition, leader, timeout, .. } = self;
        let source_start =
            source::list_offset(client, partition, *leader, source::EARLIEST, *timeout).await?;
        let backfilled_end = match backfilled_epoch.filter(|epoch| *epoch != LeaderEpoch::NONE) {
            Some(epoch) => self.epoch_end(epoch).await?.filter(|end| end.epoch == epoch),
            None => None,
        };
        // What the source has deleted, it has not lost.
        let source_end = backfilled_end.map_or(source_start, |end| end.end_offset);
        // Older records can stay only if the truncated log still reaches the source's.
        if (log.log_start().next()..=end).contains(&source_start)
            && (is_proven || is_between_batches(log, source_start).await)
            && self.sample(source_start).await?.is_some_and(|(found, _)| found.is_copy_start)
        {
            return Ok(CommonPrefix { source_start: Offset::ZERO, source_end, end, is_proven });
        }
        Ok(CommonPrefix { source_start, source_end, end, is_proven })
    }

    /// Where the common prefix ends, and whether that is proven.
    async fn prefix_end(
        &self,
        log: &Arc<ReadView>,
        mut epoch: LeaderEpoch,
    ) -> Result<(Offset, bool), CallError> {
        let (start, mut end) = (log.log_start(), log.log_end());
        while epoch >= LeaderEpoch(0) {
            let deleted = EpochEnd { epoch, end_offset: start };
            let ours = own_log::epoch_end(log, epoch).unwrap_or(deleted);
            let theirs = self.epoch_end(ours.epoch).await?;
            end = end.min(ours.end_offset).min(theirs.unwrap_or(ours).end_offset);
            let Some(theirs) = theirs.filter(|_| end > start) else {
                return Ok((end, false));
            };
            if theirs.epoch == ours.epoch
                && let Some(offsets) =
                    same_epochs::offsets_of(log, EpochEnd { end_offset: end, ..ours })
            {
                let differs = self.differs(log, offsets.clone()).await?;
                if differs != Some(true) {
                    return Ok((end, differs.is_some()));
                }
                if let Some(end) = self.common_end(log, offsets).await? {
                    return Ok((end, true));
                }
            }
            epoch = theirs.epoch.min(LeaderEpoch(ours.epoch.0 - 1));
        }
        Ok((Offset::ZERO, true))
    }

    /// Where the logs part within an epoch whose last records differ, as after a restore of the
    /// source. `None` if they are not seen to begin it alike.
    async fn common_end(
        &self,
        log: &Arc<ReadView>,
        mut offsets: Range<Offset>,
    ) -> Result<Option<Offset>, CallError> {
        // The first probe settles the usual case: two epochs that only share their number.
        let (mut common_end, mut probe) = (None, offsets.start);
        while !offsets.is_empty() {
            let next = Offset(probe.0 + 1);
            match self.sample(probe).await? {
                None => offsets.start = next,
                Some((theirs, _permit)) => {
                    let theirs = theirs.records.unwrap_or_default();
                    let found = same_epochs::compare(log, theirs, probe..offsets.end).await;
                    match found.map_err(|error| CallError::other(error.to_string()))? {
                        Overlap::Same => (offsets.start, common_end) = (next, Some(next)),
                        Overlap::Different | Overlap::Nothing => offsets.end = probe,
                    }
                }
            }
            probe = Offset(offsets.start.0.midpoint(offsets.end.0));
        }
        Ok(common_end)
    }

    /// Whether the source's leader epochs say that it has all of `log`.
    ///
    /// # Errors
    /// As [`SourceLog::common_prefix`].
    pub async fn continues(&self, log: &ReadView) -> Result<bool, CallError> {
        if log.log_start() == log.log_end() {
            return Ok(true);
        }
        let (epoch, end) = (log.last_epoch(), log.log_end());
        let theirs = self.epoch_end(epoch).await?;
        Ok(theirs.is_some_and(|theirs| theirs.epoch == epoch && theirs.end_offset >= end))
    }

    /// Where an epoch ends at the source.
    ///
    /// # Errors
    /// As [`SourceLog::common_prefix`].
    pub async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, CallError> {
        let (client, partition) = (self.client.clone(), self.partition.clone());
        source::epoch_end(client, partition, self.leader, epoch, self.timeout).await
    }

    /// Whether the last record that both logs have at `offsets` differs at the source. `None` if
    /// the source has deleted them.
    async fn differs(
        &self,
        log: &Arc<ReadView>,
        offsets: Range<Offset>,
    ) -> Result<Option<bool>, CallError> {
        let mut distance = 1;
        loop {
            let from = offsets.start.max(Offset(offsets.end.0.saturating_sub(distance)));
            let Some((theirs, _permit)) = self.sample(from).await? else { return Ok(None) };
            let theirs = theirs.records.unwrap_or_default();
            let found = same_epochs::compare(log, theirs, offsets.clone()).await;
            match found.map_err(|error| CallError::other(error.to_string()))? {
                Overlap::Same => return Ok(Some(false)),
                Overlap::Different => return Ok(Some(true)),
                Overlap::Nothing if from == offsets.start => return Ok(Some(false)),
                Overlap::Nothing => distance = distance.saturating_mul(STEP),
            }
        }
    }

    /// As [`source::sample`], with the permit for its memory. If many partitions need one at once,
    /// they share a request.
    async fn sample(
        &self,
        from: Offset,
    ) -> Result<Option<(PartitionData, SemaphorePermit<'_>)>, CallError> {
        let SourceLog { client, partition, leader, timeout, samples } = self;
        if samples.fetches.available_permits() == 0 {
            let permit = samples.peeks.acquire().await.expect("the semaphore is never closed");
            let id = TopicPartition::new(partition.topic.as_str(), partition.partition.0);
            let at = Position { partition: id, topic_id: partition.topic_id, offset: from.0 };
            if let Some(found) = client.peek(*leader, at, 0, *timeout).await {
                return Ok(source::check_sample(partition, found)?.map(|sample| (sample, permit)));
            }
        }
        let permit = samples.fetches.acquire().await.expect("the semaphore is never closed");
        Ok(source::sample(client, partition, *leader, from, *timeout)
            .await?
            .map(|sample| (sample, permit)))
    }

    /// Whether the source has other records than `log` where their leader epochs say that they
    /// agree. Only the last records that both still have there are compared.
    ///
    /// # Errors
    /// As [`SourceLog::common_prefix`].
    pub async fn contradicts(&self, log: &Arc<ReadView>) -> Result<bool, CallError> {
        let offsets = match self.epoch_end(log.last_epoch()).await {
            Ok(Some(theirs)) => own_log::epoch_end(log, theirs.epoch)
                .filter(|ours| ours.epoch == theirs.epoch)
                .and_then(|ours| same_epochs::offsets_of(log, ours))
                .map(|ours| ours.start..ours.end.min(theirs.end_offset)),
            // A source that lacks our epoch, or is too old to say, explains no difference.
            Ok(None) | Err(CallError::Source(SourceError::Other { .. })) => {
                Some(log.log_start()..log.log_end())
            }
            Err(failure) => return Err(failure),
        };
        match offsets.filter(|offsets| !offsets.is_empty()) {
            Some(offsets) => Ok(self.differs(log, offsets).await? == Some(true)),
            None => Ok(false),
        }
    }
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
