//! The context that all phases of a run share.

use std::cell::Cell;

use operations::admin::MirrorAdmin;

use super::error::Error;
use super::operator::{FailbackEvent, Operator, Question};
use super::options::{FailbackOptions, Goal};
use super::phases::Phase;
use super::scope::FailbackScope;
use super::staging_lease::StagingLease;

/// The result of a step, in a run with the operator `O`.
pub(super) type RunResult<O, T = ()> = Result<T, Error<<O as Operator>::Error>>;

/// One attempt to fail back or restore, from Planning to its end.
pub(super) struct FailbackRun<'a, O> {
    pub admin: &'a MirrorAdmin,
    pub options: &'a FailbackOptions,
    pub operator: &'a O,
    /// The standby as the run found it.
    pub scope: &'a FailbackScope,
    pub staging_lease: StagingLease<'a>,
    furthest_phase: Cell<Option<Phase>>,
    are_applications_released: Cell<bool>,
}

impl<'a, O: Operator> FailbackRun<'a, O> {
    pub fn new(
        admin: &'a MirrorAdmin,
        options: &'a FailbackOptions,
        operator: &'a O,
        scope: &'a FailbackScope,
    ) -> FailbackRun<'a, O> {
        let continues = scope.has_begun && options.goal == Goal::Mirroring && !options.is_dry_run;
        FailbackRun {
            admin,
            options,
            operator,
            scope,
            staging_lease: StagingLease::new(admin, &options.mirror, continues),
            furthest_phase: Cell::new(None),
            are_applications_released: Cell::new(false),
        }
    }

    pub fn show(&self, event: FailbackEvent<'_>) {
        self.operator.show(event);
    }

    /// Fails unless the operator agrees.
    pub async fn confirm(&self, question: Question<'_>) -> RunResult<O> {
        self.operator.confirm(question).await.map_err(Error::Operator)
    }

    /// Announces a phase, unless a postponed swap repeats it.
    pub fn enter(&self, phase: Phase) {
        if self.furthest_phase.get() < Some(phase) {
            self.furthest_phase.set(Some(phase));
            self.show(FailbackEvent::Entered(phase));
        }
    }

    /// Says that the applications may start, unless an earlier phase has said so.
    pub fn release_applications(&self) {
        if !self.are_applications_released.replace(true) {
            self.show(FailbackEvent::ApplicationsMayStart);
        }
    }
}
