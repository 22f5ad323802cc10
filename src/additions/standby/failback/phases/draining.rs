//! The phase Draining: backfills new records until the standby's clients have left, and then makes
//! the topics read-only. A producer that was only idle gets an error for its next write, so no
//! record is lost unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::problem::List;
use mirror::standby::backfill::BackfillPhase;
use protocol::ids::TopicPartition;
use tokio::time::Instant;

use super::Phase;
use super::moving_groups::MovingGroups;
use super::swapping::PendingSwap;
use crate::backfill::groups::search::{PendingOffsets, find_groups};
use crate::backfill::groups::{blocked_groups, commits_to_move, positions};
use crate::backfill::{Backfill, BackfillEvent, Error, Result};
use crate::codes::{FailbackDetail, FailbackFailure};
use crate::failback::access;
use crate::failback::operator::Operator;
use crate::failback::options::Drain;
use crate::failback::run::{FailbackRun, RunResult};

/// The pause between two rounds, with and without new records. Each reads all groups' offsets.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The source has nearly all records, and the operator is now told to stop the applications.
pub(in crate::failback) struct Draining {
    pub(super) swap: PendingSwap,
}

impl Draining {
    pub async fn run<O: Operator>(
        self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, MovingGroups> {
        run.enter(Phase::Draining);
        // The source gets its quotas only now, because they could have slowed down the copy.
        if let Some(access) = &self.swap.plan.access {
            let restored = Box::pin(self.swap.plan.source.set_quotas(&access.quotas)).await;
            restored.map_err(access::explain::<O::Error>)?;
        }
        Box::pin(drain(backfill, run.options.drain)).await?;
        Ok(MovingGroups { swap: self.swap })
    }
}

/// Returns once the topics are read-only and the source has all their records.
async fn drain(backfill: &mut Backfill<'_>, drain: Drain) -> Result<()> {
    let Drain { quiet_period, timeout } = drain;
    let began = Instant::now();
    let mut last_write = began;
    let mut previous_commits = None;
    let mut pause = Duration::ZERO;
    loop {
        tokio::time::sleep(pause).await;
        // A round reads offsets and ends first, so the time that it copies counts as quiet.
        let round_began = Instant::now();
        let mut groups =
            find_groups(&backfill.context, &backfill.partitions, PendingOffsets::Ignore).await?;
        let commits = commits_to_move(&groups);
        let observed_at = Instant::now();
        let has_backfilled = Box::pin(backfill.copy_records()).await?;
        if has_backfilled || previous_commits.is_some_and(|previous| previous != commits) {
            last_write = observed_at;
        }
        previous_commits = Some(commits);
        // The groups are looked up while the quiet period passes.
        if !has_backfilled {
            Box::pin(positions::locate(&backfill.partitions, &groups)).await?;
        }
        groups.retain(|group| !group.is_left_out());
        // This notices a takeover even while there is nothing to backfill.
        backfill.context.store.renew_write_lease(&mut backfill.partitions[0]).await?;

        let mut activities = Vec::new();
        pause = PAUSE_MAX;
        if observed_at - last_write < quiet_period {
            // No round may still be running when the quiet period ends.
            let left = quiet_period.saturating_sub(last_write.elapsed());
            if has_backfilled {
                pause = PAUSE_MIN;
            } else if left < PAUSE_MAX + round_began.elapsed() {
                pause = left;
            }
            activities.push(FailbackDetail::StandbyNotQuiet { milliseconds: quiet_period });
        } else {
            activities.extend(unsettled_partitions(backfill).await?);
        }
        activities.extend(blocked_groups(&groups));

        if activities.is_empty() {
            if backfill.partitions.iter().all(|partition| partition.phase.is_read_only()) {
                return Ok(());
            }
            make_read_only(backfill).await?;
            tokio::time::sleep(PAUSE_MIN).await;
            if unsettled_partitions(backfill).await?.is_none() {
                return Ok(());
            }
            // The next round backfills what was written until the leaders applied that phase.
            pause = Duration::ZERO;
        } else if began.elapsed() > timeout {
            return Err(not_drained(activities));
        } else {
            backfill.context.events.send(BackfillEvent::DrainWaiting(&activities));
        }
    }
}

/// The error of a run whose time is up while clients are still at work.
pub(super) fn not_drained(activities: Vec<FailbackDetail>) -> Error {
    FailbackFailure::StandbyNotDrained { activities: List::complete(activities) }.into()
}

/// Finds the partitions whose leader has more than was backfilled, or has not applied their phase.
pub(super) async fn unsettled_partitions(
    backfill: &Backfill<'_>,
) -> Result<Option<FailbackDetail>> {
    let Backfill { context, partitions, .. } = backfill;
    let rows =
        context.standby.retry(|| context.admin.describe(Some(&context.options.mirror))).await?;
    let known: BTreeMap<_, _> =
        partitions.iter().map(|partition| (&partition.id, partition)).collect();
    let topics: BTreeSet<&str> = known.keys().map(|id| id.topic.as_str()).collect();
    let mut unsettled = Vec::new();
    for row in rows.iter().filter(|row| topics.contains(row.topic.as_str())) {
        let id = TopicPartition::new(&row.topic, row.partition);
        let Some(partition) = known.get(&id) else {
            let topic = row.topic.clone();
            return Err(FailbackFailure::PartitionAdded { topic, partition: row.partition }.into());
        };
        if row.destination.end_offset != Some(partition.checkpoint.next.get())
            || row.backfill != Some(partition.phase)
        {
            unsettled.push(id);
        }
    }
    Ok((!unsettled.is_empty())
        .then_some(FailbackDetail::UnsettledPartitions { partitions: unsettled }))
}

async fn make_read_only(backfill: &mut Backfill<'_>) -> Result<()> {
    for partition in &mut backfill.partitions {
        partition.phase = BackfillPhase::ReadOnly;
    }
    backfill.context.store.save(&mut backfill.partitions).await
}
