//! Seals the drained topics, and replaces their logs with the staging logs.

use std::collections::BTreeMap;
use std::time::Duration;

use client::stall::StallTimer;
use mirror::staging::SwapObstacle;
use operations::staging::{Seal, SwapPartition, is_fenced};
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::{POLL_PAUSE_MIN, staging_error};
use crate::backfill::concurrency::concurrently;
use crate::backfill::error::{Error, Result};
use crate::backfill::losses;
use crate::backfill::offsets::SourceOffset;
use crate::backfill::topics::partition::Partition;
use crate::backfill::{Backfill, Positions};

/// How long the topics stay sealed while no further staging log becomes ready.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);

impl Backfill<'_> {
    /// Finds the groups' positions in the staging logs, and waits until those logs are complete.
    /// Returns `None` if the source has lost records, so that the drain must be repeated.
    pub async fn complete_staging(&mut self) -> Result<Option<Positions>> {
        let positions = Box::pin(self.positions()).await?;
        let ends = self
            .partitions
            .iter()
            .map(|it| (it.id.clone(), required_end(it, &positions)))
            .collect();
        // The applications are stopped now, so do not wait for replicas beyond the topics'
        // minimum.
        self.staged.ignores_lagging_replicas = true;
        let is_complete = Box::pin(self.wait_for_staging(&ends)).await?;
        Ok(is_complete.then_some(positions))
    }

    /// Swaps the logs. Returns false if a log or a position has changed, so that the drain
    /// must be repeated.
    pub async fn swap(&mut self, positions: &Positions) -> Result<bool> {
        let staging = self.staging();
        let partitions = match Box::pin(self.swap_partitions(positions)).await {
            Err(error) if error.is_loss_at_source() => {
                return Box::pin(self.recheck_source()).await.map(|_| false);
            }
            partitions => partitions?,
        };
        let seal = match staging.seal().await {
            Ok(seal) => seal,
            Err(error) if is_fenced(&error) => return Err(staging_error(error)),
            Err(error) => {
                staging.unseal().await?;
                return Err(error.into());
            }
        };
        let result = Box::pin(self.swap_sealed(seal, positions, &partitions)).await;
        if matches!(result, Ok(true)) {
            return result;
        }
        // A response may have been lost. Once the seal is lifted, the same request can succeed
        // only if an earlier one has swapped the logs, so repeating it shows the outcome.
        staging.unseal().await.map_err(Error::SwapUnconfirmed)?;
        match staging.swap(seal, &partitions).await {
            Ok(obstacles) if obstacles.is_empty() => return Ok(true),
            Err(error) if !is_fenced(&error) => return Err(Error::SwapUnconfirmed(error)),
            Ok(_) | Err(_) => {}
        }
        staging.renew().await.map_err(staging_error)?;
        result?;
        Box::pin(self.recheck_source()).await?;
        Ok(false)
    }

    async fn swap_sealed(
        &mut self,
        seal: Seal,
        positions: &Positions,
        partitions: &BTreeMap<TopicPartition, SwapPartition>,
    ) -> Result<bool> {
        self.staged.obstacles.clear();
        if !Box::pin(self.are_positions_current(positions)).await? {
            return Ok(false);
        }
        let (began, mut timer) = (Instant::now(), StallTimer::new(SEAL_TIMEOUT));
        loop {
            let obstacles = match self.staging().swap(seal, partitions).await {
                // Another run may only have lifted the seal, to make its plan.
                Err(error) if is_fenced(&error) => return Ok(false),
                obstacles => obstacles?,
            };
            if obstacles.is_empty() {
                return Ok(true);
            }
            let lasting = [SwapObstacle::OtherRecords, SwapObstacle::StartsTooLate];
            let is_lasting = obstacles.iter().any(|(_, obstacle)| lasting.contains(obstacle));
            if is_lasting || timer.is_over(obstacles.len()) {
                self.staged.obstacles = obstacles;
                return Ok(false);
            }
            tokio::time::sleep(POLL_PAUSE_MIN + began.elapsed().min(SEAL_TIMEOUT) / 8).await;
        }
    }

    async fn swap_partitions(
        &self,
        positions: &Positions,
    ) -> Result<BTreeMap<TopicPartition, SwapPartition>> {
        let partitions = self.partitions.iter().map(async |partition| {
            let id = &partition.id;
            // This record was seen while the source had the whole backfill, so a staging log that
            // has it is complete, whatever has happened to the source since.
            let last_record = losses::last_record(partition, partition.checkpoint.source_end);
            let required = SwapPartition {
                checkpoint_version: partition.version,
                highest_start: self.consent(id).source_start.get(),
                end: required_end(partition, positions).get(),
                last_record: Box::pin(last_record).await?,
                translation: positions.partitions[id].translation.clone(),
            };
            Ok((id.clone(), required))
        });
        Ok(concurrently(partitions).await?.into_iter().collect())
    }
}

fn required_end(partition: &Partition, positions: &Positions) -> SourceOffset {
    partition.checkpoint.source_end.max(positions.partitions[&partition.id].required_end)
}
