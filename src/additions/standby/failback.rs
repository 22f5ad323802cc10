//! The failback: takes the standby's new records and its groups to the source, and makes the
//! standby mirror the source again. Topics that the source has lost are copied from their first
//! record. A restore does the same for topics that have not failed over, whose copies are frozen
//! meanwhile. Each builds its own [`FailbackPlan`], and both take the same phases. The backfill
//! has a few rules of its own for frozen copies, wherever it tests `is_frozen` or `are_frozen`.
//!
//! [`run`] is the only way to take the [`phases`], and this file has their order. The caller is an
//! [`Operator`], which answers questions and shows events. A run keeps no state outside the
//! clusters, so it may be dropped at any point, and a run on any machine continues its work.

pub mod access;
pub mod blocker;
pub mod changes;
pub mod choices;
pub mod conflicts;
pub mod creation;
pub mod error;
pub mod new_topics;
pub mod operator;
pub mod options;
pub mod phases;
pub mod rebinding;
pub mod scope;

mod compaction;
mod denials;
mod handover;
mod losses;
mod plan;
mod run;
mod settlement;
mod staging_lease;
mod start;

use operations::admin::MirrorAdmin;

use self::error::Error;
use self::operator::{FailbackEvent, Operator};
use self::options::{FailbackOptions, Goal};
use self::phases::Phase;
use self::phases::exporting::{AfterExport, Exporting};
use self::phases::planning::{AfterPlanning, Planning};
use self::phases::resuming::Resuming;
use self::phases::swapping::AfterSwap;
pub use self::plan::FailbackPlan;
use self::run::{FailbackRun, RunResult};
use crate::backfill::{self, Backfill};

/// How a run has ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The run has reached this goal.
    Reached(Goal),
    /// The standby mirrors the source, but the operator has not waited for it to catch up.
    StillCatchingUp,
}

/// Fails back or restores, or continues the work of an earlier run.
///
/// # Errors
/// A safety check refuses to go on, the operator declines, or a request fails. It is always safe
/// to repeat the run. No data was changed if the run was still in [`Phase::Planning`].
pub async fn run<O: Operator>(
    admin: &MirrorAdmin,
    options: &FailbackOptions,
    operator: &O,
) -> Result<Ending, Error<O::Error>> {
    loop {
        let (planning, scope) = Box::pin(Planning::begin(admin, options, operator)).await?;
        let run = &FailbackRun::new(admin, options, operator, &scope);
        let ending = tokio::select! {
            biased;
            ending = Box::pin(take_phases(run, planning)) => ending?,
            never = Box::pin(run.staging_lease.keep_renewing()) => match never {},
        };
        if let Some(ending) = ending {
            run.enter(Phase::Done);
            return Ok(ending);
        }
        operator.show(FailbackEvent::StandbyInUse);
    }
}

/// Returns `None` if somebody has begun to use the standby, so that it needs another plan.
async fn take_phases<O: Operator>(
    run: &FailbackRun<'_, O>,
    planning: Planning,
) -> RunResult<O, Option<Ending>> {
    let resuming = match Box::pin(planning.run(run)).await? {
        AfterPlanning::Bind(binding) => {
            let exporting = Box::pin(binding.run(run)).await?;
            let on_progress = &|event: backfill::BackfillEvent<'_>| {
                run.show(FailbackEvent::BackfillProgress(event))
            };
            let backfill = &mut Box::pin(exporting.open_topics(run, on_progress)).await?;
            let result = Box::pin(copy_and_swap(run, exporting, backfill)).await;
            match result
                .inspect_err(|_| run.show(FailbackEvent::BackfillFailed(&backfill.report())))?
            {
                Some(resuming) => resuming,
                None => return Ok(Some(Ending::Reached(Goal::Copied))),
            }
        }
        AfterPlanning::Follow(following) => match Box::pin(following.run(run)).await? {
            Some(resuming) => resuming,
            None => return Ok(None),
        },
        AfterPlanning::Resume(resuming) => resuming,
        AfterPlanning::CatchUp(catching_up) => {
            return Box::pin(catching_up.run(run)).await.map(Some);
        }
    };
    let catching_up = Box::pin(resuming.run(run)).await?;
    Box::pin(catching_up.run(run)).await.map(Some)
}

/// Takes the phases that work on the `backfill`. Returns `None` if the goal was only to copy.
async fn copy_and_swap<O: Operator>(
    run: &FailbackRun<'_, O>,
    exporting: Exporting,
    backfill: &mut Backfill<'_>,
) -> RunResult<O, Option<Resuming>> {
    let staging = match Box::pin(exporting.run(run, backfill)).await? {
        AfterExport::Stage(staging) => staging,
        AfterExport::CopyOnce(copying) => {
            let moving_groups = Box::pin(copying.run(run, backfill)).await?;
            Box::pin(moving_groups.run(run, backfill)).await?;
            return Ok(None);
        }
    };
    let copying = Box::pin(staging.run(run, backfill)).await?;
    let mut draining = Box::pin(copying.run(run, backfill)).await?;
    loop {
        let moving_groups = Box::pin(draining.run(run, backfill)).await?;
        let swapping = Box::pin(moving_groups.run(run, backfill)).await?;
        match Box::pin(swapping.run(run, backfill)).await? {
            AfterSwap::Resume(resuming) => return Ok(Some(resuming)),
            AfterSwap::DrainAgain(again) => draining = again,
        }
    }
}
