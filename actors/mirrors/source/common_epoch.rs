//! Finds the newest leader epoch that a log here has in common with the source's. The number alone
//! does not say: two clusters can have written different records in epochs of the same number. So
//! the last records that both logs have in it are compared, too. Cuts nothing.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mirror::SourceError;
use mirror::epochs::EpochEnd;
use mirror::overlap::Overlap;
use net::Client;
use protocol::ids::{LeaderEpoch, Offset};
use storage::ReadView;
use tokio::sync::Semaphore;

use crate::mirrors::source::{self, Failure};
use crate::partition::mirror::own_log;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::same_epochs;

/// How much further back each search for a common record goes, if compaction has removed the last
/// ones.
const STEP: i64 = 16;

/// A partition's log at the source.
#[derive(Debug, Clone)]
pub struct SourceLog {
    /// The client to the source.
    pub client: Client,
    /// Which partition.
    pub partition: SourcePartition,
    /// The broker that leads it.
    pub leader: i32,
    /// Deadline for each request.
    pub deadline: Duration,
    /// The node's permits for samples in memory.
    pub samples: Arc<Semaphore>,
}

impl SourceLog {
    /// The largest epoch not above `epoch` in which the source has no other records than `log`,
    /// and its end at the source. `None` if the source has no epoch this old.
    ///
    /// # Errors
    /// The leader did not respond, has moved, or refused; or `log` cannot be read.
    pub async fn common_epoch_end(
        &self,
        log: &Arc<ReadView>,
        mut epoch: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, Failure> {
        let mut shared_end = None;
        while epoch >= LeaderEpoch(0) {
            let Some(found) = self.epoch_end(epoch).await? else { break };
            let Some(offsets) = self.find_other_records(log, found).await? else {
                return Ok(Some(found));
            };
            let SourcePartition { topic, partition, .. } = &self.partition;
            tracing::info!(
                %topic, %partition, epoch = %found.epoch, from = %offsets.start,
                "the source has other records in a leader epoch of the same number"
            );
            shared_end = Some(offsets.start);
            epoch = LeaderEpoch(found.epoch.0 - 1);
        }
        // All epochs in both logs are different ones.
        Ok(shared_end.map(|end_offset| EpochEnd { epoch: LeaderEpoch::NONE, end_offset }))
    }

    async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, Failure> {
        let (client, partition) = (self.client.clone(), self.partition.clone());
        source::epoch_end(client, partition, self.leader, epoch, self.deadline).await
    }

    /// The offsets that `log` has of an epoch of the source, if its records there are others.
    async fn find_other_records(
        &self,
        log: &Arc<ReadView>,
        theirs: EpochEnd,
    ) -> Result<Option<Range<Offset>>, Failure> {
        let ours = own_log::epoch_end(log, theirs.epoch);
        let ours = ours.filter(|ours| ours.epoch == theirs.epoch);
        let Some(offsets) = ours.and_then(|ours| same_epochs::offsets_of(log, ours)) else {
            return Ok(None);
        };
        let common = offsets.start..offsets.end.min(theirs.end_offset);
        // A copy of the source's epoch would not begin after its end.
        let differs = common.is_empty() || self.differs(log, common).await?;
        Ok(differs.then_some(offsets))
    }

    /// Whether the last record that both logs have at `offsets` is another one at the source.
    async fn differs(&self, log: &Arc<ReadView>, offsets: Range<Offset>) -> Result<bool, Failure> {
        let mut distance = 1;
        loop {
            let from = offsets.start.max(Offset(offsets.end.0.saturating_sub(distance)));
            let _permit = self.samples.acquire().await;
            let Some(theirs) = self.sample(from).await? else { return Ok(false) };
            let found = same_epochs::compare(log, theirs, offsets.clone()).await;
            match found.map_err(|error| Failure::other(error.to_string()))? {
                Overlap::Same => return Ok(false),
                Overlap::Different => return Ok(true),
                Overlap::Nothing if from == offsets.start => return Ok(false),
                Overlap::Nothing => distance = distance.saturating_mul(STEP),
            }
        }
    }

    async fn sample(&self, from: Offset) -> Result<Option<bytes::Bytes>, Failure> {
        source::sample(&self.client, &self.partition, self.leader, from, self.deadline).await
    }

    /// Whether the source has other records than `log` where their leader epochs say that they
    /// agree. Only the last records that both still have there are compared.
    ///
    /// # Errors
    /// As [`SourceLog::common_epoch_end`].
    pub async fn contradicts(&self, log: &Arc<ReadView>) -> Result<bool, Failure> {
        let offsets = match self.epoch_end(log.last_epoch()).await {
            Ok(Some(theirs)) => own_log::epoch_end(log, theirs.epoch)
                .filter(|ours| ours.epoch == theirs.epoch)
                .and_then(|ours| same_epochs::offsets_of(log, ours))
                .map(|ours| ours.start..ours.end.min(theirs.end_offset)),
            // A source that lacks our epoch, or is too old to say, explains no difference.
            Ok(None) | Err(Failure::Source(SourceError::Other { .. })) => {
                Some(log.log_start()..log.log_end())
            }
            Err(failure) => return Err(failure),
        };
        match offsets.filter(|offsets| !offsets.is_empty()) {
            Some(offsets) => self.differs(log, offsets).await,
            None => Ok(false),
        }
    }
}
