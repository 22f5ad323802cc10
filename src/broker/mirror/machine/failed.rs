//! FAILED and the ways out of it. Decides what each error means for the partition; the delays are
//! in `retry`.

use protocol::ids::TimestampMs;

use super::leading::write;
use super::{
    Context, MirrorEffect, NextStep, PartitionMirror, SourceError, SourceEvent, TransitionOutcome,
    keep,
};
use crate::problem::Problem;
use crate::retry::{AUTHORIZATION_RETRY_MS, PROBE_BACKOFF, UNREACHABLE_LIMIT_MS};
use crate::states::MirroringState;
use crate::stored::{NOT_RETRIED, StoredState, TOPIC_MISSING};

/// How a failure is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionFailure {
    /// The source does not respond. Probed without limit; the row is stored once, as attempt 0.
    Unreachable {
        /// Probes so far, in memory only.
        probes: u32,
    },
    /// A permission is missing. Retried every 60 s without limit; stored as attempt 0.
    NotAuthorized,
    /// The source refuses the login, or cannot be trusted. Probed without limit, and soon at
    /// first, because it may only have limited the rate of logins. Stored as attempt 0.
    NotAuthenticated {
        /// Probes so far, in memory only.
        probes: u32,
    },
    /// Retried with growing delays; the row counts the attempts.
    Retrying,
    /// The topic is missing at the source, or has another id. Not retried, but probed without
    /// limit: a source that has just restarted may not know its topics yet.
    TopicMissing {
        /// Probes so far, in memory only.
        probes: u32,
    },
    /// Not retried automatically; a start by the operator tries once more.
    Permanent,
}

impl PartitionFailure {
    /// The failure that a stored row describes. All kinds that are retried without limit are
    /// stored as attempt 0; a probe distinguishes them.
    pub(super) fn of_row(row: &StoredState) -> PartitionFailure {
        match row.attempt {
            0 => PartitionFailure::Unreachable { probes: 0 },
            NOT_RETRIED => PartitionFailure::Permanent,
            TOPIC_MISSING => PartitionFailure::TopicMissing { probes: 0 },
            _ => PartitionFailure::Retrying,
        }
    }
}

/// Handles an error of the source after `attempt` consecutive failures. If the error does not make
/// the partition FAILED yet, this calls `wait` with the time for a retry.
pub(super) fn on_source_error(
    context: Box<Context>,
    attempt: i16,
    error: &SourceError,
    now: TimestampMs,
    wait: impl FnOnce(Box<Context>, TimestampMs) -> TransitionOutcome,
) -> TransitionOutcome {
    let (failure, stored_attempt) = match error {
        SourceError::Unreachable { since } if now.0 - since.0 < UNREACHABLE_LIMIT_MS => {
            let delay = context.lead.retries.backoff.delay_ms(1, context.lead.jitter_seed);
            let limit = since.0 + UNREACHABLE_LIMIT_MS;
            return wait(context, TimestampMs(limit.min(now.0 + delay)));
        }
        SourceError::Unreachable { .. } => (PartitionFailure::Unreachable { probes: 0 }, 0),
        SourceError::NotLeader
        | SourceError::Temporary { .. }
        | SourceError::LeaderUnreachable { .. } => {
            let retry_at = context.lead.local_retry_time(2, now);
            return wait(context, retry_at);
        }
        SourceError::NotAuthorized { .. } => (PartitionFailure::NotAuthorized, 0),
        SourceError::NotAuthenticated { .. } => {
            (PartitionFailure::NotAuthenticated { probes: 0 }, 0)
        }
        SourceError::TopicDeleted | SourceError::TopicRecreated { .. } => {
            (PartitionFailure::TopicMissing { probes: 0 }, TOPIC_MISSING)
        }
        SourceError::ClusterChanged { .. }
        | SourceError::OldFormat
        | SourceError::SettingsNotDescribed => (PartitionFailure::Permanent, NOT_RETRIED),
        SourceError::OversizedBatch(_) | SourceError::Other { .. } => {
            return on_error(context, attempt, error.problem());
        }
    };
    let row = failed_row(&context, stored_attempt, error.problem());
    begin(context, row, failure)
}

/// The FAILED row; its previous state is the one to return to.
fn failed_row(context: &Context, attempt: i16, reason: Problem) -> StoredState {
    let was_failed = context.row.state == MirroringState::Failed;
    let previous = if was_failed { context.row.previous } else { context.row.state };
    StoredState {
        attempt,
        previous,
        reason: Some(reason),
        ..context.row.moved_to(MirroringState::Failed)
    }
}

/// Starts the transition to FAILED, and stops a running fetcher immediately.
fn begin(
    mut context: Box<Context>,
    row: StoredState,
    failure: PartitionFailure,
) -> TransitionOutcome {
    context.may_discard = false;
    context.was_compared_again = false;
    let was_fetching = context.row.state == MirroringState::Mirroring;
    let (state, mut effects) = write(context, row, NextStep::Fail(failure));
    if was_fetching {
        effects.insert(0, MirrorEffect::StopFetching);
    }
    (state, effects)
}

/// Fails on an error that is retried a limited number of times.
pub(super) fn on_error(context: Box<Context>, attempt: i16, reason: Problem) -> TransitionOutcome {
    let attempts_max = context.lead.retries.attempts_max;
    if attempt >= attempts_max {
        let reason = Problem::GaveUp { attempts: attempts_max, cause: reason.into() };
        return permanently(context, reason);
    }
    let row = failed_row(&context, attempt.max(0) + 1, reason);
    begin(context, row, PartitionFailure::Retrying)
}

/// Fails without retries.
pub(super) fn permanently(context: Box<Context>, reason: Problem) -> TransitionOutcome {
    let row = failed_row(&context, NOT_RETRIED, reason);
    begin(context, row, PartitionFailure::Permanent)
}

/// Fails because the copy is outdated, until an operator allows the log to be emptied.
pub(super) fn as_outdated(context: Box<Context>) -> TransitionOutcome {
    let reason = Problem::CopyOutdated;
    let row = StoredState { has_diverged: true, ..failed_row(&context, NOT_RETRIED, reason) };
    begin(context, row, PartitionFailure::Permanent)
}

/// Enters FAILED once its row is stored, or stays there after a probe, and sets the timer for the
/// next attempt.
pub(super) fn enter(
    context: Box<Context>,
    failure: PartitionFailure,
    now: TimestampMs,
) -> TransitionOutcome {
    let seed = context.lead.jitter_seed;
    let delay = match failure {
        PartitionFailure::Unreachable { probes }
        | PartitionFailure::NotAuthenticated { probes }
        | PartitionFailure::TopicMissing { probes } => {
            Some(PROBE_BACKOFF.delay_ms(probes.saturating_add(1), seed))
        }
        PartitionFailure::NotAuthorized => Some(AUTHORIZATION_RETRY_MS),
        PartitionFailure::Retrying => {
            let attempt = u32::try_from(context.row.attempt).unwrap_or(1);
            Some(context.lead.retries.backoff.delay_ms(attempt, seed))
        }
        PartitionFailure::Permanent => None,
    };
    let effects = delay
        .map(|delay| MirrorEffect::SetTimer { at: TimestampMs(now.0 + delay) })
        .into_iter()
        .collect();
    (PartitionMirror::Failed { context, failure }, effects)
}

pub(super) fn on_timer_fired(
    context: Box<Context>,
    failure: PartitionFailure,
    now: TimestampMs,
) -> TransitionOutcome {
    match failure {
        PartitionFailure::Unreachable { probes } => {
            let failure = PartitionFailure::Unreachable { probes: probes.saturating_add(1) };
            probe(MirrorEffect::ProbeSource, context, failure, now)
        }
        PartitionFailure::TopicMissing { probes } => {
            let failure = PartitionFailure::TopicMissing { probes: probes.saturating_add(1) };
            probe(MirrorEffect::QuerySource, context, failure, now)
        }
        PartitionFailure::NotAuthenticated { probes } => {
            let failure = PartitionFailure::NotAuthenticated { probes: probes.saturating_add(1) };
            probe(MirrorEffect::ProbeSource, context, failure, now)
        }
        PartitionFailure::NotAuthorized | PartitionFailure::Retrying => retry(context),
        PartitionFailure::Permanent => keep(PartitionMirror::Failed { context, failure }),
    }
}

/// Sends a probe to the source, and sets the timer for the next one.
fn probe(
    query: MirrorEffect,
    context: Box<Context>,
    failure: PartitionFailure,
    now: TimestampMs,
) -> TransitionOutcome {
    let (state, timer) = enter(context, failure, now);
    let mut effects = vec![query];
    effects.extend(timer);
    (state, effects)
}

/// Handles a response from the source: a probe's, the first after new settings or a failed login,
/// or one that lacks the topic. Other failures follow their own timer and ignore it.
pub(super) fn on_source(
    context: Box<Context>,
    failure: PartitionFailure,
    event: SourceEvent,
    now: TimestampMs,
) -> TransitionOutcome {
    match (failure, event) {
        (
            PartitionFailure::Unreachable { .. }
            | PartitionFailure::NotAuthorized
            | PartitionFailure::NotAuthenticated { .. },
            SourceEvent::Reached,
        ) => retry(context),
        (PartitionFailure::TopicMissing { .. }, SourceEvent::Facts(facts))
            if facts.is_same_topic =>
        {
            retry(context)
        }
        (
            PartitionFailure::Unreachable { .. },
            SourceEvent::Failed(SourceError::Unreachable { .. }),
        ) => keep(PartitionMirror::Failed { context, failure }),
        (
            PartitionFailure::NotAuthenticated { .. },
            SourceEvent::Failed(SourceError::NotAuthenticated { .. }),
        ) => keep(PartitionMirror::Failed { context, failure }),
        (
            PartitionFailure::Unreachable { .. } | PartitionFailure::NotAuthenticated { .. },
            SourceEvent::Failed(error),
        )
        // The remedy of the earlier failure cannot work without the topic.
        | (
            PartitionFailure::Permanent,
            SourceEvent::Failed(
                error @ (SourceError::TopicDeleted | SourceError::TopicRecreated { .. }),
            ),
        ) => {
            let attempt = context.row.attempt;
            on_source_error(context, attempt, &error, now, |context, _| {
                keep(PartitionMirror::Failed { context, failure })
            })
        }
        (
            PartitionFailure::Unreachable { .. }
            | PartitionFailure::NotAuthorized
            | PartitionFailure::NotAuthenticated { .. }
            | PartitionFailure::Retrying
            | PartitionFailure::TopicMissing { .. }
            | PartitionFailure::Permanent,
            SourceEvent::Facts(_)
            | SourceEvent::Compared(_)
            | SourceEvent::Failed(_)
            | SourceEvent::Reached,
        ) => keep(PartitionMirror::Failed { context, failure }),
    }
}

/// Returns to the state in which the failure happened. The attempts stay counted until a fetch
/// succeeds.
pub(super) fn retry(context: Box<Context>) -> TransitionOutcome {
    let is_outdated = context.row.is_outdated();
    if is_outdated && !context.may_discard {
        if context.row.attempt == TOPIC_MISSING {
            return as_outdated(context);
        }
        return keep(PartitionMirror::Failed { context, failure: PartitionFailure::Permanent });
    }
    let (state, then) = match context.row.previous {
        MirroringState::EpochFencing => (
            MirroringState::EpochFencing,
            NextStep::Fence { source_epoch: protocol::ids::LeaderEpoch::NONE },
        ),
        MirroringState::Mirroring | MirroringState::Pausing | MirroringState::Paused => {
            (MirroringState::Mirroring, NextStep::Mirror)
        }
        MirroringState::Preparing
        | MirroringState::Stopping
        | MirroringState::Stopped
        | MirroringState::Failed
        | MirroringState::Unknown => (MirroringState::Preparing, NextStep::Prepare),
    };
    let row = StoredState {
        attempt: context.row.attempt.max(0),
        has_diverged: context.row.has_diverged && !is_outdated,
        ..context.row.moved_to(state)
    };
    write(context, row, then)
}
