//! Handles leadership changes and state transitions, and writes rows to the coordinator. What each
//! state does is in its own file.

use std::cmp::Ordering;

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{
    Context, Error, Lead, LeadershipEvent, MirrorEffect, NextStep, PartitionFailure,
    PartitionMirror, StoppingStep, StoreEvent, TransitionOutcome, Writing, diverged, failed,
    fencing, keep, mirroring, pausing, preparing, stopping,
};
use crate::states::{DesiredState, MirroringState};
use crate::stored::StoredState;

pub(super) fn on_leadership(
    state: PartitionMirror,
    event: LeadershipEvent,
    now: TimestampMs,
) -> Result<TransitionOutcome, Error> {
    match event {
        LeadershipEvent::BecameLeader(lead) => {
            check_epoch(&state, lead.leader_epoch)?;
            Ok(become_leader(lead))
        }
        LeadershipEvent::LostLeadership => Ok((
            PartitionMirror::Following,
            vec![MirrorEffect::StopFetching, MirrorEffect::CancelTimer],
        )),
        LeadershipEvent::LeaderEpochRaised { leader_epoch } => {
            if let PartitionMirror::Following = state {
                return Err(Error::NotLeading { event: "LeaderEpochRaised" });
            }
            check_epoch(&state, leader_epoch)?;
            Ok(on_raised(state, leader_epoch, now))
        }
        LeadershipEvent::ControllerChanged { desired, record } => {
            Ok(on_controller_changed(state, desired, record))
        }
        LeadershipEvent::DiscardAllowed => Ok(diverged::on_discard_allowed(state)),
    }
}

fn check_epoch(state: &PartitionMirror, offered: LeaderEpoch) -> Result<(), Error> {
    match state.lead() {
        Some(lead) if offered < lead.leader_epoch => {
            Err(Error::LeaderEpochBehind { current: lead.leader_epoch, offered })
        }
        Some(_) | None => Ok(()),
    }
}

/// A recorded stop needs no coordinator: a failed-over partition accepts writes immediately.
fn become_leader(lead: Lead) -> TransitionOutcome {
    if lead.desired == DesiredState::Stopped && lead.record.stopped {
        return stopping::writable(lead);
    }
    (
        PartitionMirror::Loading { lead, attempt: 0 },
        vec![MirrorEffect::CancelTimer, MirrorEffect::ReadState],
    )
}

/// Repeats the current step, whose result may have been dropped with the old epoch.
fn on_raised(
    mut state: PartitionMirror,
    leader_epoch: LeaderEpoch,
    now: TimestampMs,
) -> TransitionOutcome {
    if let Some(lead) = lead_mut(&mut state) {
        lead.leader_epoch = leader_epoch;
    }
    match state {
        PartitionMirror::EpochFencing { context, step } => fencing::on_raised(context, step),
        PartitionMirror::Mirroring { context, step, attempt } => {
            mirroring::on_raised(context, step, attempt)
        }
        PartitionMirror::Preparing { context, step } => preparing::start_step(context, step),
        PartitionMirror::Stopping { context, step, .. } => {
            stopping::run(context, step.after_raise(), 0, now)
        }
        PartitionMirror::Pausing { context } => pausing::enter(context),
        PartitionMirror::Stopped { lead, step } => stopping::send_record(lead, step, now),
        // The row in flight keeps the epoch it was sent with: a resend must be the same row.
        PartitionMirror::Following
        | PartitionMirror::Loading { .. }
        | PartitionMirror::Writing(_)
        | PartitionMirror::Paused { .. }
        | PartitionMirror::Failed { .. } => keep(state),
    }
}

fn on_controller_changed(
    mut state: PartitionMirror,
    desired: DesiredState,
    record: super::ControllerRecord,
) -> TransitionOutcome {
    if let Some(lead) = lead_mut(&mut state) {
        lead.desired = desired;
        lead.record = record;
    }
    match state {
        // These check the desired state when their read, write or stop completes.
        PartitionMirror::Following
        | PartitionMirror::Loading { .. }
        | PartitionMirror::Writing(_)
        | PartitionMirror::Stopping { .. } => keep(state),
        PartitionMirror::Preparing { ref context, ref step } => match desired {
            DesiredState::Stopped => preparing::on_stop_requested(context.clone(), step.clone()),
            DesiredState::Active | DesiredState::Paused => keep(state),
        },
        PartitionMirror::EpochFencing { ref context, .. } => match desired {
            DesiredState::Stopped => stop(context.clone()),
            DesiredState::Active | DesiredState::Paused => keep(state),
        },
        PartitionMirror::Mirroring { ref context, .. } => match desired {
            DesiredState::Stopped => stop(context.clone()),
            DesiredState::Paused => pause(context.clone()),
            DesiredState::Active => keep(state),
        },
        PartitionMirror::Pausing { ref context } => match desired {
            DesiredState::Stopped => stop(context.clone()),
            DesiredState::Active | DesiredState::Paused => keep(state),
        },
        PartitionMirror::Paused { context } => while_paused(context),
        PartitionMirror::Failed { context, failure } => match desired {
            DesiredState::Stopped => stop(context),
            DesiredState::Active => failed::retry(context),
            DesiredState::Paused => keep(PartitionMirror::Failed { context, failure }),
        },
        PartitionMirror::Stopped { lead, step } => stopping::on_controller_changed(lead, step),
    }
}

fn lead_mut(state: &mut PartitionMirror) -> Option<&mut Lead> {
    match state {
        PartitionMirror::Following => None,
        PartitionMirror::Loading { lead, .. } | PartitionMirror::Stopped { lead, .. } => {
            Some(lead)
        }
        PartitionMirror::Writing(writing) => Some(&mut writing.context.lead),
        PartitionMirror::Preparing { context, .. }
        | PartitionMirror::EpochFencing { context, .. }
        | PartitionMirror::Mirroring { context, .. }
        | PartitionMirror::Pausing { context }
        | PartitionMirror::Paused { context }
        | PartitionMirror::Stopping { context, .. }
        | PartitionMirror::Failed { context, .. } => Some(&mut context.lead),
    }
}

pub(super) fn on_store(
    state: PartitionMirror,
    event: StoreEvent,
    now: TimestampMs,
) -> Result<TransitionOutcome, Error> {
    match event {
        StoreEvent::Read(row) => {
            Ok(if_loading(state, |lead, attempt| on_read(lead, attempt, row, now)))
        }
        StoreEvent::ReadFailed => {
            Ok(if_loading(state, |lead, attempt| reload(lead, attempt + 1, now)))
        }
        StoreEvent::Written { transition } => {
            if_in_flight(state, transition, |writing| on_written(*writing, now))
        }
        // A different row is stored: read it and start again from there.
        StoreEvent::Fenced { transition } => {
            if_in_flight(state, transition, |writing| reload(writing.context.lead, 1, now))
        }
        StoreEvent::WriteFailed { transition } => {
            if_in_flight(state, transition, |writing| on_write_failed(writing, now))
        }
    }
}

fn on_read(
    lead: Lead,
    attempt: u32,
    row: Option<StoredState>,
    now: TimestampMs,
) -> TransitionOutcome {
    let row = row.unwrap_or(StoredState::unknown());
    if row.leader_epoch > lead.leader_epoch {
        // A newer leader has already written; this node's image will catch up.
        return reload(lead, attempt + 1, now);
    }
    claim(Context::new(lead, row), now)
}

/// Handles the result of a read. In any state but `Loading`, that result is late and is ignored.
fn if_loading(
    state: PartitionMirror,
    handle: impl FnOnce(Lead, u32) -> TransitionOutcome,
) -> TransitionOutcome {
    let PartitionMirror::Loading { lead, attempt } = state else { return keep(state) };
    handle(lead, attempt)
}

fn reload(lead: Lead, attempt: u32, now: TimestampMs) -> TransitionOutcome {
    let retry_at = lead.local_retry_time(attempt, now);
    (PartitionMirror::Loading { lead, attempt }, vec![MirrorEffect::SetTimer { at: retry_at }])
}

/// Resumes in the stored state. The row is first rewritten under our leader epoch, so that the
/// coordinator refuses further rows from a deposed leader.
fn claim(context: Box<Context>, now: TimestampMs) -> TransitionOutcome {
    let row = context.row.clone();
    let then = match row.state {
        MirroringState::Unknown => return begin(context),
        MirroringState::Stopped if context.lead.desired != DesiredState::Stopped => {
            return prepare(context);
        }
        MirroringState::Preparing => NextStep::Prepare,
        MirroringState::EpochFencing => NextStep::Fence { source_epoch: LeaderEpoch::NONE },
        MirroringState::Mirroring => NextStep::Mirror,
        MirroringState::Pausing => NextStep::Pause,
        MirroringState::Paused => NextStep::StayPaused,
        MirroringState::Stopping => NextStep::Stop(StoppingStep::RemovingFetchers),
        MirroringState::Stopped => NextStep::FinishStop,
        MirroringState::Failed => NextStep::Fail(PartitionFailure::of_row(&row)),
    };
    if row.leader_epoch == context.lead.leader_epoch {
        return enter(context, then, now);
    }
    write(context, row, then)
}

/// Writes the first row of a partition that has none.
fn begin(context: Box<Context>) -> TransitionOutcome {
    let is_known_copy = context.lead.record.is_known_copy;

    match context.lead.desired {
        DesiredState::Stopped => stop(context),
        // This needs no source. The fetcher compares the logs before it appends anything.
        DesiredState::Active | DesiredState::Paused if is_known_copy => mirror(context),
        DesiredState::Active | DesiredState::Paused => prepare(context),
    }
}

/// Starts the transition to PREPARING.
pub(super) fn prepare(mut context: Box<Context>) -> TransitionOutcome {
    context.may_discard = false;
    let row = StoredState {
        attempt: 0,
        has_diverged: false,
        ..context.row.moved_to(MirroringState::Preparing)
    };
    write(context, row, NextStep::Prepare)
}

/// Starts the transition to MIRRORING.
pub(super) fn mirror(context: Box<Context>) -> TransitionOutcome {
    let row = context.row.moved_to(MirroringState::Mirroring);
    write(context, row, NextStep::Mirror)
}

/// Starts the transition to STOPPING.
pub(super) fn stop(context: Box<Context>) -> TransitionOutcome {
    let mut row = StoredState {
        attempt: 0,
        aborted_producers: Vec::new(),
        ..context.row.moved_to(MirroringState::Stopping)
    };
    if context.row.state == MirroringState::Failed {
        row.previous = context.row.previous;
    }
    write(context, row, NextStep::Stop(StoppingStep::RemovingFetchers))
}

fn pause(context: Box<Context>) -> TransitionOutcome {
    let row = StoredState { attempt: 0, ..context.row.moved_to(MirroringState::Pausing) };
    write(context, row, NextStep::Pause)
}

fn while_paused(context: Box<Context>) -> TransitionOutcome {
    match context.lead.desired {
        DesiredState::Active => mirror(context),
        DesiredState::Paused => keep(PartitionMirror::Paused { context }),
        DesiredState::Stopped => stop(context),
    }
}

/// Sends a row to the coordinator. `then` starts only once the row is durable.
pub(super) fn write(context: Box<Context>, row: StoredState, then: NextStep) -> TransitionOutcome {
    assert!(
        context.row.state.may_become(row.state),
        "{} must not be followed by {}",
        context.row.state,
        row.state
    );
    let row = StoredState {
        leader_epoch: context.lead.leader_epoch,
        transition: context.row.transition + 1,
        ..row
    };
    let effects = vec![MirrorEffect::CancelTimer, MirrorEffect::WriteState(row.clone())];
    (PartitionMirror::Writing(Box::new(Writing { context, row, then, attempt: 0 })), effects)
}

fn on_written(writing: Writing, now: TimestampMs) -> TransitionOutcome {
    let Writing { mut context, row, then, .. } = writing;
    let from = context.row.state;
    context.row = row;
    let mut effects = vec![MirrorEffect::CancelTimer];
    if from != context.row.state {
        effects.push(MirrorEffect::Announce {
            from,
            to: context.row.state,
            reason: context.row.reason.clone(),
        });
    }
    let (state, more) = enter(context, then, now);
    effects.extend(more);
    (state, effects)
}

fn on_write_failed(mut writing: Box<Writing>, now: TimestampMs) -> TransitionOutcome {
    writing.attempt += 1;
    let retry_at = writing.context.lead.local_retry_time(writing.attempt, now);
    (PartitionMirror::Writing(writing), vec![MirrorEffect::SetTimer { at: retry_at }])
}

/// Handles the result of the write with this number. A late result for an older one is ignored.
fn if_in_flight(
    state: PartitionMirror,
    transition: i64,
    handle: impl FnOnce(Box<Writing>) -> TransitionOutcome,
) -> Result<TransitionOutcome, Error> {
    let PartitionMirror::Writing(writing) = state else { return Ok(keep(state)) };
    let in_flight = writing.row.transition;
    match transition.cmp(&in_flight) {
        Ordering::Less => Ok(keep(PartitionMirror::Writing(writing))),
        Ordering::Equal => Ok(handle(writing)),
        Ordering::Greater => Err(Error::WrongTransition { in_flight, confirmed: transition }),
    }
}

/// Starts the work of a durable state, unless the desired state has changed meanwhile.
fn enter(context: Box<Context>, then: NextStep, now: TimestampMs) -> TransitionOutcome {
    let desired = context.lead.desired;
    match then {
        NextStep::Prepare if desired == DesiredState::Stopped => stop(context),
        NextStep::Prepare => preparing::enter(context),
        NextStep::Fence { .. } if desired == DesiredState::Stopped => stop(context),
        NextStep::Fence { source_epoch } => fencing::enter(context, source_epoch),
        NextStep::Mirror => match desired {
            DesiredState::Active => mirroring::enter(context),
            DesiredState::Paused => pause(context),
            DesiredState::Stopped => stop(context),
        },
        NextStep::Pause if desired == DesiredState::Stopped => stop(context),
        NextStep::Pause => pausing::enter(context),
        NextStep::StayPaused => while_paused(context),
        NextStep::Stop(step) => stopping::run(context, step, 0, now),
        NextStep::RetryStop { step, attempt } => stopping::wait(context, step, attempt, now),
        NextStep::FinishStop if desired == DesiredState::Stopped => {
            stopping::enter_stopped(*context, now)
        }
        NextStep::FinishStop => prepare(context),
        NextStep::Fail(_) if desired == DesiredState::Stopped => stop(context),
        // The consent arrived while the failure was being stored.
        NextStep::Fail(_) if context.may_discard => failed::retry(context),
        NextStep::Fail(failure) => failed::enter(context, failure, now),
    }
}

/// The first offset after the mirrored records, according to a stop.
pub(super) fn after_mirrored(row: &StoredState) -> Offset {
    Offset((row.last_mirrored_offset.0 + 1).max(0))
}
