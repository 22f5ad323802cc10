//! The phase MovingGroups: commits the groups' translated offsets at the source.

use super::Phase;
use super::draining::unsettled_partitions;
use super::swapping::{PendingSwap, Swapping};
use crate::backfill::differences::ChangeSubject;
use crate::backfill::groups::moves;
use crate::backfill::groups::search::PendingOffsets;
use crate::backfill::padding::delete_returned_padding;
use crate::backfill::records::pass::check_standby_logs;
use crate::backfill::topics::partition::PartitionPair;
use crate::backfill::{self, Backfill, Error, losses};
use crate::codes::FailbackFailure;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::settlement;

/// The topics are read-only on the standby, and the source has all their records.
pub(in crate::failback) struct MovingGroups {
    pub(super) swap: PendingSwap,
}

impl MovingGroups {
    pub async fn run<O: Operator>(
        mut self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, Swapping> {
        run.enter(Phase::MovingGroups);
        Box::pin(move_groups(backfill, PendingOffsets::Await)).await?;
        // A client may have come back meanwhile. The swap checks the groups' offsets once more.
        let has_members =
            backfill.groups.iter().any(|group| group.obstacle.is_some() && !group.is_left_out());
        if has_members || unsettled_partitions(backfill).await?.is_some() {
            return Err(Error::from(FailbackFailure::ClientCameBack).into());
        }
        // The report comes before the swap, because no later run could repeat its offsets.
        run.show(FailbackEvent::GroupsMoved(&backfill.report()));
        // This follows the move, which would take its commits for those of clients.
        let plan = &mut self.swap.plan;
        Box::pin(settlement::settle(run, plan, Some(&*backfill), &ChangeSubject::CHOOSABLE))
            .await?;
        Ok(Swapping { swap: self.swap })
    }
}

/// The last phase of a run whose goal is only to copy. Groups that have members stay as they are.
pub(in crate::failback) struct MovingIdleGroups;

impl MovingIdleGroups {
    pub async fn run<O: Operator>(
        self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O> {
        run.enter(Phase::MovingGroups);
        // For a partition without new records, a pass compares only the end offset. A swap would
        // compare the content too, so a run without one has to do that now.
        Box::pin(losses::check_all(&backfill.partitions)).await?;
        Box::pin(move_groups(backfill, PendingOffsets::Ignore)).await?;
        run.show(FailbackEvent::GroupsMoved(&backfill.report()));
        Ok(())
    }
}

async fn move_groups(
    backfill: &mut Backfill<'_>,
    pending: PendingOffsets,
) -> backfill::Result<()> {
    let Backfill { context, partitions, .. } = backfill;
    Box::pin(delete_returned_padding(context, partitions, PartitionPair::follows_loss)).await?;
    let (mut groups, refusal) = Box::pin(backfill.choose_offsets(pending)).await?;
    if let Some(refusal) = refusal {
        return Err(Error::Refused(vec![refusal]));
    }
    let Backfill { context, partitions, staying_topics, groups_beyond_end, .. } = backfill;
    Box::pin(check_standby_logs(partitions, |_| true)).await?;
    // Check only after reading the offsets, so that the check covers every write that was made
    // before these offsets were committed.
    Box::pin(staying_topics.check(context, partitions)).await?;
    let moved =
        Box::pin(moves::move_groups(context, partitions, &mut groups, groups_beyond_end)).await;
    // Keep the groups even after a failure, so that the report names those that were moved.
    backfill.groups = groups;
    moved?;
    Box::pin(moves::note_staying_readers(context, partitions, &backfill.groups)).await
}
