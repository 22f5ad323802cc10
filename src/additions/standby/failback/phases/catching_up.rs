//! The phase CatchingUp: waits until the standby has the source's records and offsets, and so is
//! ready for the next failover.

use mirror::problem::Problem;
use operations::catch_up;
use operations::groups::return_after_failback;

use super::Phase;
use crate::create::copying_topics;
use crate::failback::Ending;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::options::Goal;
use crate::failback::run::{FailbackRun, RunResult};

/// The topics to wait for.
pub(in crate::failback) enum CatchingUp {
    Topics(Vec<String>),
    AllTopics,
}

impl CatchingUp {
    pub async fn run<O: Operator>(self, run: &FailbackRun<'_, O>) -> RunResult<O, Ending> {
        run.enter(Phase::CatchingUp);
        let admin = run.admin;
        let mirror = &run.options.mirror;
        // Every run comes here, also one that repeats a run which has ended after its swap.
        let problems = run.scope.rows.first().map(|row| &row.mirror_status.problems);
        let is_move = |problem: &Problem| matches!(problem, Problem::GroupsMoved { .. });
        if !run.options.is_dry_run && problems.is_some_and(|all| all.iter().any(is_move)) {
            Box::pin(return_after_failback(admin, mirror)).await?;
        }

        let topics = match self {
            CatchingUp::Topics(topics) => topics,
            CatchingUp::AllTopics => copying_topics(admin, mirror).await?,
        };
        if !topics.is_empty() {
            let options = run.operator.wait_options();
            if catch_up::wait(admin, mirror, &topics, options).await?.is_none() {
                return Ok(Ending::StillCatchingUp);
            }
            let offset_errors = &catch_up::copy_group_offsets(admin, mirror, &topics).await;
            run.show(FailbackEvent::CaughtUp { offset_errors });
        }
        run.release_applications();
        Ok(Ending::Reached(Goal::Mirroring))
    }
}
