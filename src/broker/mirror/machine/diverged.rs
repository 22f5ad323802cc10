//! Handles a source whose log has diverged from the copy, as after a power loss, a restore or an
//! unclean election. The records above the divergence may exist only here, so they are kept until
//! an operator decides.
//!
//! Whatever showed the divergence, the partition returns to PREPARING with
//! [`StoredState::has_diverged`] set. The logs are then compared and truncated as at a start, with
//! two differences: no stop limits what they have in common, and consent is needed again.
//!
//! A compacted copy that is outdated agrees with the source, but has to be copied again. It
//! fails straight from MIRRORING, and returns there with consent, which checks the source again.
//! Consent to a start or a truncation also covers the second copy, if the first check after it
//! asks for one.

use super::leading::write;
use super::{Context, MirrorEffect, NextStep, PartitionMirror, TransitionOutcome, failed, keep};
use crate::problem::Problem;
use crate::states::{DesiredState, MirroringState};
use crate::stored::StoredState;

/// Leaves MIRRORING to compare the logs.
pub(super) fn begin(mut context: Box<Context>, attempt: i16) -> TransitionOutcome {
    if context.was_compared_again {
        // A source that contradicts itself must not cause a loop without a pause.
        return failed::on_error(context, attempt, Problem::DivergedAgain);
    }
    context.may_discard = false;
    context.was_compared_again = true;
    let row = context.row.moved_to(MirroringState::Preparing);
    let row = StoredState { attempt, has_diverged: true, ..row };
    let (state, mut effects) = write(context, row, NextStep::Prepare);
    effects.insert(0, MirrorEffect::StopFetching);
    (state, effects)
}

/// Records the operator's consent to discard records, if the partition has diverged. Otherwise the
/// consent is ignored, so that it cannot cover a later loss.
pub(super) fn on_discard_allowed(mut state: PartitionMirror) -> TransitionOutcome {
    match &mut state {
        PartitionMirror::Preparing { context, .. } => {
            context.may_discard = context.row.has_diverged;
        }
        PartitionMirror::Writing(writing) => {
            writing.context.may_discard |= writing.row.has_diverged
        }
        PartitionMirror::Failed { context, .. }
            if context.row.has_diverged && context.lead.desired == DesiredState::Active =>
        {
            context.may_discard = true;
            return failed::retry(context.clone());
        }
        PartitionMirror::Following
        | PartitionMirror::Loading { .. }
        | PartitionMirror::EpochFencing { .. }
        | PartitionMirror::Mirroring { .. }
        | PartitionMirror::Pausing { .. }
        | PartitionMirror::Paused { .. }
        | PartitionMirror::Stopping { .. }
        | PartitionMirror::Stopped { .. }
        | PartitionMirror::Failed { .. } => {}
    }
    keep(state)
}

impl Context {
    /// Whether the log may lose records in order to follow a source that has diverged.
    pub(super) fn has_consent(&self) -> bool {
        self.may_discard || self.lead.record.is_expendable
    }

    /// Whether PREPARING fails rather than lose records. Consent that was given at the start does
    /// not cover a later divergence.
    pub(super) fn keeps_records(&self) -> bool {
        if self.row.has_diverged {
            !self.has_consent()
        } else {
            self.lead.record.keeps_local_records
        }
    }
}
