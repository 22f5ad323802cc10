//! The phase Planning: finds out what has to be done, whether that is safe, and whether the
//! operator agrees. `failback` and `restore` each build their plan from the parts in `steps`.

mod failback;
mod restore;
mod steps;

use operations::admin::MirrorAdmin;

use super::Phase;
use super::binding::Binding;
use super::catching_up::CatchingUp;
use super::following::Following;
use super::resuming::Resuming;
use crate::failback::error::refuse_if_any;
use crate::failback::operator::{FailbackEvent, Operator};
use crate::failback::options::FailbackOptions;
use crate::failback::run::{FailbackRun, RunResult};
use crate::failback::scope::FailbackScope;

/// The first phase. Later phases follow its plan, and do not ask which command is running.
pub(in crate::failback) enum Planning {
    Failback,
    Restore,
}

/// The phase that follows Planning.
pub(in crate::failback) enum AfterPlanning {
    /// The operator has agreed to copy records and offsets.
    Bind(Binding),
    /// The source lacks nothing that the standby has.
    Follow(Following),
    /// An earlier run has swapped the logs, so only the mirror's settings are left to change.
    Resume(Resuming),
    /// The selected topics are mirrored already.
    CatchUp(CatchingUp),
}

impl Planning {
    /// Reads from the standby which topics the run concerns.
    pub async fn begin<O: Operator>(
        admin: &MirrorAdmin,
        options: &FailbackOptions,
        operator: &O,
    ) -> RunResult<O, (Planning, FailbackScope)> {
        let (planning, scope) = if options.is_restore {
            (Planning::Restore, Box::pin(restore::find_scope(admin, options, operator)).await?)
        } else {
            (Planning::Failback, Box::pin(FailbackScope::find(admin, options)).await?)
        };
        operator.show(FailbackEvent::Found(&scope));
        Ok((planning, scope))
    }

    pub async fn run<O: Operator>(self, run: &FailbackRun<'_, O>) -> RunResult<O, AfterPlanning> {
        run.enter(Phase::Planning);
        refuse_if_any(run.scope.selection_error.clone())?;
        match self {
            Planning::Failback => Box::pin(failback::plan(run)).await,
            Planning::Restore => Box::pin(restore::plan(run)).await,
        }
    }
}
