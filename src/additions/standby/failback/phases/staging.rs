//! The phase Staging: makes the standby copy the source's logs beside its own. From here on, every
//! record that is backfilled comes back into a staging log.

use super::Phase;
use super::copying::Copying;
use super::swapping::PendingSwap;
use crate::backfill::Backfill;
use crate::backfill::staging::StagingTopics;
use crate::failback::operator::Operator;
use crate::failback::plan::FailbackPlan;
use crate::failback::run::{FailbackRun, RunResult};

/// The source's own records are saved, and the checkpoints are this run's.
pub(in crate::failback) struct Staging {
    pub(super) plan: Box<FailbackPlan>,
}

impl Staging {
    pub async fn run<O: Operator>(
        self,
        run: &FailbackRun<'_, O>,
        backfill: &mut Backfill<'_>,
    ) -> RunResult<O, Copying> {
        run.enter(Phase::Staging);
        let staging_topics = Box::pin(StagingTopics::create(backfill)).await?;
        run.staging_lease.take_over(backfill.run_id);
        Ok(Copying { swap: PendingSwap::new(self.plan, staging_topics) })
    }
}
