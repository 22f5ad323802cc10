//! MIRRORING: fetches, and empties the log when it cannot be continued. Decides how to react to
//! each fetch result; the fetcher itself is an actor.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::leading::write;
use super::{
    Context, FetchEvent, LogEvent, MirrorEffect, NextStep, PartitionMirror, SourceError,
    SourceEvent, TransitionOutcome, diverged, failed, keep,
};
use crate::epochs;
use crate::problem::Problem;
use crate::retry::UNREACHABLE_LIMIT_MS;
use crate::states::MirroringState;
use crate::stored::StoredState;

/// The current step of a partition in MIRRORING.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirroringStep {
    /// The fetcher runs.
    Fetching {
        /// When the source became unreachable, if it is.
        unreachable_since: Option<TimestampMs>,
        /// The MinLeaderEpoch of a bump that was requested but has not happened yet.
        requested_bump: Option<LeaderEpoch>,
    },
    /// The log is being emptied, to restart at the source's log start.
    Resetting {
        /// Our previous log end.
        from: Offset,
        /// The source's log start.
        to: Offset,
    },
    /// The log is being copied again from the start.
    CopyingAgain,
    /// Waiting for followers that still hold the truncated records. If the log grew past their end
    /// first, they might not notice the truncation.
    AwaitingFollowers {
        /// Our log end.
        end: Offset,
    },
}

impl MirroringStep {
    const INITIAL: MirroringStep =
        MirroringStep::Fetching { unreachable_since: None, requested_bump: None };

    fn effects(&self, leader_epoch: LeaderEpoch) -> Vec<MirrorEffect> {
        match self {
            MirroringStep::Fetching { .. } => vec![MirrorEffect::StartFetching { leader_epoch }],
            MirroringStep::Resetting { to, .. } => vec![MirrorEffect::Reset { start: *to }],
            MirroringStep::CopyingAgain => vec![MirrorEffect::CopyAgain],
            MirroringStep::AwaitingFollowers { end } => {
                vec![MirrorEffect::AwaitFollowers { end: *end }]
            }
        }
    }
}

pub(super) fn enter(mut context: Box<Context>) -> TransitionOutcome {
    // The consent that ended a failure holds until the fetcher has checked the source again, which
    // may show that the same loss needs a second copy. Another divergence ends the consent.
    context.may_discard &= matches!(
        context.row.previous,
        MirroringState::Failed | MirroringState::Preparing | MirroringState::EpochFencing
    );
    let attempt = context.row.attempt;
    start_step(context, MirroringStep::INITIAL, attempt)
}

fn start_step(context: Box<Context>, step: MirroringStep, attempt: i16) -> TransitionOutcome {
    let effects = step.effects(context.lead.leader_epoch);
    (PartitionMirror::Mirroring { context, step, attempt }, effects)
}

fn stay(context: Box<Context>, step: MirroringStep, attempt: i16) -> TransitionOutcome {
    keep(PartitionMirror::Mirroring { context, step, attempt })
}

pub(super) fn on_raised(
    context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
) -> TransitionOutcome {
    match step {
        MirroringStep::Fetching { unreachable_since, .. } => {
            let step = MirroringStep::Fetching { unreachable_since, requested_bump: None };
            start_step(context, step, attempt)
        }
        MirroringStep::Resetting { .. }
        | MirroringStep::CopyingAgain
        | MirroringStep::AwaitingFollowers { .. } => start_step(context, step, attempt),
    }
}

pub(super) fn on_fetch(
    mut context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
    event: FetchEvent,
) -> TransitionOutcome {
    let MirroringStep::Fetching { unreachable_since, requested_bump } = step else {
        // The fetcher waits for the repair; its earlier events are obsolete.
        return stay(context, step, attempt);
    };
    match event {
        FetchEvent::Succeeded => {
            context.may_discard = false;
            context.was_compared_again = false;
            let step = MirroringStep::Fetching { unreachable_since: None, requested_bump };
            (
                PartitionMirror::Mirroring { context, step, attempt: 0 },
                cancel_timer(unreachable_since),
            )
        }
        FetchEvent::EpochSeen { epoch } => {
            let needs_bump = epochs::needs_bump(context.lead.leader_epoch, epoch);
            if !needs_bump || requested_bump.is_some() {
                return stay(context, step, attempt);
            }
            let min = epochs::bump_target(epoch);
            let step = MirroringStep::Fetching { unreachable_since, requested_bump: Some(min) };
            (
                PartitionMirror::Mirroring { context, step, attempt },
                vec![MirrorEffect::BumpLeaderEpoch { min }],
            )
        }
        FetchEvent::EpochTooHigh { epoch } => {
            if epochs::may_append(context.lead.leader_epoch, epoch) {
                // The leader epoch rose while that batch was in flight.
                return start_step(context, step, attempt);
            }
            let row =
                StoredState { attempt, ..context.row.moved_to(MirroringState::EpochFencing) };
            let (state, mut effects) =
                write(context, row, NextStep::Fence { source_epoch: epoch });
            effects.insert(0, MirrorEffect::StopFetching);
            (state, effects)
        }
        FetchEvent::Outdated if !context.has_consent() => failed::as_outdated(context),
        FetchEvent::Outdated | FetchEvent::OutdatedWithConsent => {
            context.may_discard = false;
            start_step(context, MirroringStep::CopyingAgain, attempt)
        }
        FetchEvent::OutOfRange { source_start, log_end } if source_start > log_end => start_step(
            context,
            MirroringStep::Resetting { from: log_end, to: source_start },
            attempt,
        ),
        // The source ends below our log end, or does not know the epoch of our last record.
        FetchEvent::Diverged | FetchEvent::OutOfRange { .. } => diverged::begin(context, attempt),
    }
}

fn cancel_timer(unreachable_since: Option<TimestampMs>) -> Vec<MirrorEffect> {
    unreachable_since.map(|_| MirrorEffect::CancelTimer).into_iter().collect()
}

pub(super) fn on_log(
    mut context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
    event: LogEvent,
) -> TransitionOutcome {
    match (step, event) {
        (MirroringStep::CopyingAgain, LogEvent::Truncated { log_end, records_truncated, .. }) => {
            // The next row describes the truncation. It is written once no follower holds more.
            context.row.reason = Some(Problem::CopiedAgain);
            context.row.note_truncation(log_end, records_truncated);
            start_step(context, MirroringStep::AwaitingFollowers { end: log_end }, attempt)
        }
        (MirroringStep::AwaitingFollowers { .. }, LogEvent::FollowersAligned) => {
            let row = context.row.clone();
            store_repair(context, attempt, row)
        }
        (MirroringStep::Resetting { from, to }, LogEvent::Truncated { .. }) => {
            if from == Offset::ZERO {
                // Records that the source deleted before the first copy are not a gap.
                return start_step(context, MirroringStep::INITIAL, attempt);
            }
            let reason = Problem::Gap { first: from.0, last: to.0 - 1 };
            let row = StoredState { reason: Some(reason), ..context.row.clone() };
            let (state, mut effects) = store_repair(context, attempt, row);
            effects.insert(0, MirrorEffect::ReportGap { from, to });
            (state, effects)
        }
        (
            step,
            LogEvent::Facts(_)
            | LogEvent::Removal(_)
            | LogEvent::Truncated { .. }
            | LogEvent::FollowersAligned,
        ) => stay(context, step, attempt),
    }
}

/// Records a repair in the row, then continues fetching.
fn store_repair(context: Box<Context>, attempt: i16, row: StoredState) -> TransitionOutcome {
    write(context, StoredState { attempt, ..row }, NextStep::Mirror)
}

pub(super) fn on_source(
    context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
    event: SourceEvent,
    now: TimestampMs,
) -> TransitionOutcome {
    let MirroringStep::Fetching { unreachable_since, requested_bump } = step else {
        return stay(context, step, attempt);
    };
    match event {
        // The fetcher finds the new leader; the state does not change.
        SourceEvent::Failed(SourceError::NotLeader) => stay(context, step, attempt),
        SourceEvent::Failed(SourceError::Unreachable { since })
            if now.0 - since.0 < UNREACHABLE_LIMIT_MS =>
        {
            let step = MirroringStep::Fetching { unreachable_since: Some(since), requested_bump };
            let deadline = TimestampMs(since.0 + UNREACHABLE_LIMIT_MS);
            (
                PartitionMirror::Mirroring { context, step, attempt },
                vec![MirrorEffect::SetTimer { at: deadline }],
            )
        }
        SourceEvent::Failed(error) => {
            failed::on_source_error(context, attempt, &error, now, |context, _| {
                stay(context, step, attempt)
            })
        }
        SourceEvent::Reached => {
            let step = MirroringStep::Fetching { unreachable_since: None, requested_bump };
            (
                PartitionMirror::Mirroring { context, step, attempt },
                cancel_timer(unreachable_since),
            )
        }
        SourceEvent::Facts(_) | SourceEvent::Compared(_) => stay(context, step, attempt),
    }
}

pub(super) fn on_timer_fired(
    context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
    now: TimestampMs,
) -> TransitionOutcome {
    match step {
        MirroringStep::Fetching { unreachable_since: Some(since), .. } => {
            let error = SourceEvent::Failed(SourceError::Unreachable { since });
            on_source(context, step, attempt, error, now)
        }
        MirroringStep::Fetching { unreachable_since: None, .. } => stay(context, step, attempt),
        MirroringStep::Resetting { .. }
        | MirroringStep::CopyingAgain
        | MirroringStep::AwaitingFollowers { .. } => start_step(context, step, attempt),
    }
}

/// While fetching only a bump can fail; the next epoch that comes too close requests it again.
pub(super) fn on_step_failed(
    context: Box<Context>,
    step: MirroringStep,
    attempt: i16,
    reason: Problem,
) -> TransitionOutcome {
    match step {
        MirroringStep::Fetching { unreachable_since, .. } => {
            let step = MirroringStep::Fetching { unreachable_since, requested_bump: None };
            stay(context, step, attempt)
        }
        MirroringStep::Resetting { .. }
        | MirroringStep::CopyingAgain
        | MirroringStep::AwaitingFollowers { .. } => failed::on_error(context, attempt, reason),
    }
}
