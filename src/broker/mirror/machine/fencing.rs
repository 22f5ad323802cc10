//! EPOCH_FENCING: raises our leader epoch above the source's, in two steps. The numbers are in
//! `epochs`.

use protocol::ids::{LeaderEpoch, TimestampMs};

use super::leading::mirror;
use super::{
    Context, MirrorEffect, PartitionMirror, SourceEvent, TransitionOutcome, failed, keep,
};
use crate::epochs;
use crate::problem::Problem;

/// The step that a partition in EPOCH_FENCING is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FencingStep {
    /// The source's leader epoch, which this leader has not seen itself.
    QueryingSource,
    /// The controller's bump to an epoch above `min`.
    Bumping {
        /// The source's leader epoch.
        source_epoch: LeaderEpoch,
        /// The requested MinLeaderEpoch.
        min: LeaderEpoch,
        /// The number of failed requests.
        attempt: u32,
    },
}

pub(super) fn start_step(context: Box<Context>, step: FencingStep) -> TransitionOutcome {
    let effect = match step {
        FencingStep::QueryingSource => MirrorEffect::QuerySource,
        FencingStep::Bumping { min, .. } => MirrorEffect::BumpLeaderEpoch { min },
    };
    (PartitionMirror::EpochFencing { context, step }, vec![effect])
}

/// Enters EPOCH_FENCING. If `source_epoch` is `NONE`, the source is queried for it first.
pub(super) fn enter(context: Box<Context>, source_epoch: LeaderEpoch) -> TransitionOutcome {
    if source_epoch == LeaderEpoch::NONE {
        return start_step(context, FencingStep::QueryingSource);
    }
    raise(context, source_epoch)
}

/// Requests a bump above the source's epoch, or goes on to MIRRORING if none is needed.
fn raise(context: Box<Context>, source_epoch: LeaderEpoch) -> TransitionOutcome {
    if !epochs::needs_bump(context.lead.leader_epoch, source_epoch) {
        return mirror(context);
    }
    let own = context.lead.leader_epoch;
    let min = epochs::bump_target(source_epoch);
    if !epochs::may_bump(own, min) {
        let reason = Problem::EpochTooHigh {
            epoch: source_epoch.0,
            own: own.0,
            step: epochs::JUMP_MAX,
            limit: epochs::BUMP_MAX,
        };
        return failed::permanently(context, reason);
    }
    start_step(context, FencingStep::Bumping { source_epoch, min, attempt: 0 })
}

pub(super) fn on_raised(context: Box<Context>, step: FencingStep) -> TransitionOutcome {
    match step {
        FencingStep::QueryingSource => keep(PartitionMirror::EpochFencing { context, step }),
        FencingStep::Bumping { source_epoch, .. } => raise(context, source_epoch),
    }
}

pub(super) fn on_source(
    context: Box<Context>,
    step: FencingStep,
    event: SourceEvent,
    now: TimestampMs,
) -> TransitionOutcome {
    match (step, event) {
        (FencingStep::QueryingSource, SourceEvent::Facts(facts)) => {
            raise(context, facts.leader_epoch)
        }
        (step @ FencingStep::QueryingSource, SourceEvent::Failed(error)) => {
            let attempt = context.row.attempt;
            failed::on_source_error(context, attempt, &error, now, |context, retry_at| {
                (
                    PartitionMirror::EpochFencing { context, step },
                    vec![MirrorEffect::SetTimer { at: retry_at }],
                )
            })
        }
        (
            step,
            SourceEvent::Facts(_)
            | SourceEvent::Compared(_)
            | SourceEvent::Failed(_)
            | SourceEvent::Reached,
        ) => keep(PartitionMirror::EpochFencing { context, step }),
    }
}

/// The controller refused the bump or did not respond: retry after a pause, in the same state.
pub(super) fn on_step_failed(
    context: Box<Context>,
    step: FencingStep,
    now: TimestampMs,
) -> TransitionOutcome {
    match step {
        FencingStep::QueryingSource => {
            let retry_at = context.lead.local_retry_time(1, now);
            (
                PartitionMirror::EpochFencing { context, step },
                vec![MirrorEffect::SetTimer { at: retry_at }],
            )
        }
        FencingStep::Bumping { source_epoch, min, attempt } => {
            let attempt = attempt + 1;
            let step = FencingStep::Bumping { source_epoch, min, attempt };
            let retry_at = context.lead.local_retry_time(attempt, now);
            (
                PartitionMirror::EpochFencing { context, step },
                vec![MirrorEffect::SetTimer { at: retry_at }],
            )
        }
    }
}
