//! The phase Copying: backfills while the clients still work, and decides when they are asked to
//! leave.

use std::time::Duration;

use client::admin::RETRY_PAUSE;
use client::admin::offsets::topic_names;
use tokio::time::Instant;

use super::Phase;
use super::draining::{Draining, not_drained};
use super::moving_groups::MovingIdleGroups;
use super::swapping::PendingSwap;
use crate::backfill::groups::positions;
use crate::backfill::groups::search::{PendingOffsets, find_groups};
use crate::backfill::padding::delete_returned_padding;
use crate::backfill::topics::partition::PartitionPair;
use crate::backfill::{self, Backfill, staging, topics};
use crate::codes::FailbackDetail;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::settlement;
use crate::requests::staging::StagingSync;

/// Clients are asked to leave once a pass over the partitions takes less time than this.
const SHORT_PASS: Duration = Duration::from_secs(3);
/// The time limit for passes that no longer get shorter, but hardly get longer either. With many
/// partitions and a slow link, even a small backlog takes a while.
const STEADY_PASS: Duration = Duration::from_secs(30);
/// Fewer fillers than this in a pass cost only a few round trips.
const FILLERS_MIN: i64 = 10;

/// Copying in a run whose goal is only to copy: one pass over what is committed now.
pub(in crate::failback) struct CopyingOnce;

impl CopyingOnce {
    pub async fn run<O: Operator>(
        self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, MovingIdleGroups> {
        run.enter(Phase::Copying);
        Box::pin(backfill.copy_records()).await?;
        Ok(MovingIdleGroups)
    }
}

/// The staging topics exist, and the applications still write to the standby.
pub(in crate::failback) struct Copying {
    pub(super) swap: PendingSwap,
}

impl Copying {
    pub async fn run<O: Operator>(
        mut self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, Draining> {
        run.enter(Phase::Copying);
        Box::pin(self.catch_up(run, backfill)).await?;
        Box::pin(self.swap.check_compaction(run)).await?;
        if let Some(discards) = Box::pin(self.swap.consents.find_discards(backfill)).await? {
            Box::pin(self.swap.settle_discards(run, backfill, discards)).await?;
            // The applications have gone on writing meanwhile.
            Box::pin(self.catch_up(run, backfill)).await?;
        }

        // The first searches may take long, so they precede the applications' pause.
        let began = Instant::now();
        // A group may have begun to work on the standby during the copy.
        if run.options.preferred_offsets.is_none()
            && let Some(refusal) = Box::pin(backfill.foresee_choice()).await?
        {
            return Err(backfill::Error::Refused(vec![refusal]).into());
        }
        let plan = &mut self.swap.plan;
        Box::pin(settlement::settle(run, plan, Some(&*backfill), &settlement::BEFORE_DRAIN))
            .await?;
        Box::pin(self.swap.settle_compacted(run, backfill)).await?;
        if began.elapsed() >= SHORT_PASS {
            Box::pin(self.catch_up(run, backfill)).await?;
            Box::pin(self.swap.settle_compacted(run, backfill)).await?;
        }
        Ok(Draining { swap: self.swap })
    }

    /// Repeats passes until little is left, and warns the operator whenever the backlog grows.
    /// The drain's timeout limits how long it may grow after the first warning.
    async fn catch_up<O: Operator>(
        &mut self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> backfill::Result<()> {
        let mut previous_pass = Duration::MAX;
        let mut first_warning: Option<Instant> = None;
        let mut is_idle = false;
        loop {
            let fillers_before: Vec<_> =
                backfill.partitions.iter().map(|partition| partition.totals.fillers).collect();
            let began = Instant::now();
            let has_backfilled = Box::pin(backfill.copy_records()).await?;
            if !Box::pin(self.prepare_swap(backfill)).await? {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            let last_pass = began.elapsed();
            // Two passes without new records show that more of them would not help.
            let was_idle = std::mem::replace(&mut is_idle, !has_backfilled);
            if last_pass < SHORT_PASS || (was_idle && is_idle) {
                return Ok(());
            }
            if let Some(since) = first_warning
                && has_backfilled
                && last_pass >= previous_pass
                && since.elapsed() > run.options.drain.timeout
            {
                let partitions = topics::ids(&backfill.partitions);
                let unsettled = FailbackDetail::UnsettledPartitions { partitions };
                return Err(not_drained(vec![unsettled]));
            }
            let Some(growth) = last_pass.checked_sub(previous_pass) else {
                previous_pass = last_pass;
                continue;
            };
            if last_pass < STEADY_PASS && growth < last_pass / 10 {
                return Ok(());
            }
            let slowed_by_fillers = &slowed_by_fillers(&backfill.partitions, &fillers_before);
            run.show(FailbackEvent::BacklogGrowing { last_pass, slowed_by_fillers });
            first_warning.get_or_insert_with(Instant::now);
            // The operator may act on the warning, so only later passes are compared.
            previous_pass = Duration::MAX;
        }
    }

    /// Does the swap's work for the records so far, so that little is left while the applications
    /// are stopped. Returns false if the source has lost records, which need another pass.
    async fn prepare_swap(&mut self, backfill: &mut Backfill<'_>) -> backfill::Result<bool> {
        let Backfill { context, partitions, .. } = backfill;
        match Box::pin(delete_returned_padding(context, partitions, PartitionPair::follows_loss))
            .await
        {
            Err(error) if error.is_loss_at_source() => return Ok(false),
            result => result?,
        }
        let ends = partitions
            .iter()
            .map(|partition| (partition.id.clone(), partition.checkpoint.source_end))
            .collect();
        if !Box::pin(self.swap.staging_topics.wait_for(backfill, &ends)).await? {
            return Ok(false);
        }
        // With a sync now, the one before the swap has little to write.
        staging::describe(backfill, StagingSync::ToDisk).await?;
        let Backfill { context, partitions, .. } = backfill;
        let groups = Box::pin(find_groups(context, partitions, PendingOffsets::Ignore)).await?;
        Box::pin(positions::locate(partitions, &groups)).await?;
        Ok(true)
    }
}

/// The topics with partitions that have got many fillers in the last pass. Those with less than a
/// tenth of the busiest one's do not hold up a pass, so they can keep their offsets.
fn slowed_by_fillers(partitions: &[PartitionPair], fillers_before: &[i64]) -> Vec<String> {
    let pairs = partitions.iter().zip(fillers_before);
    let counts: Vec<_> =
        pairs.map(|(partition, before)| partition.totals.fillers - before).collect();
    let threshold = counts.iter().map(|count| count / 10).fold(FILLERS_MIN, i64::max);
    let slowed = partitions.iter().zip(counts).filter(|(_, count)| *count >= threshold);
    topic_names(slowed.map(|(partition, _)| &partition.id))
}
