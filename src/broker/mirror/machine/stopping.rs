//! STOPPING and STOPPED: the steps of a failover, in order. Each may run twice and a new leader
//! may take over at any of them; none needs the source, and none can end in FAILED.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::leading::{after_mirrored, write};
use super::{
    Context, Lead, MirrorEffect, NextStep, PartitionMirror, StopEvent, TransitionOutcome, keep,
};
use crate::problem::Problem;
use crate::states::{DesiredState, MirroringState};
use crate::stored::{NEVER_COMPARED, StoredState};
use crate::truncation::LogFacts;

/// While the high watermark is behind, missing followers are removed from the ISR this often.
const SHRINK_INTERVAL_MS: i64 = 500;

/// The reason is stored for describe after this many failures of one step.
const FAILURES_BEFORE_REASON: u32 = 3;

/// A recorded stop that is not in the image after this time is sent again.
const RECORD_INTERVAL_MS: i64 = 2_000;

/// The current step of the failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppingStep {
    /// Waiting until no fetcher can append.
    RemovingFetchers,
    /// Waiting until the whole log is committed, which makes the last mirror epoch and offset
    /// final.
    AwaitingHighWatermark,
    /// Raising our leader epoch above the last mirror epoch.
    Bumping,
    /// Aborting open transactions.
    Aborting,
    /// Checking whether the log already has the producer-id reset.
    SearchingReset,
    /// Appending the producer-id reset.
    AppendingReset,
}

/// Whether the controller's log has the stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppedStep {
    /// Durable at the coordinator, being sent to the controller.
    Recording {
        /// The stop's last mirror epoch.
        last_mirror_epoch: LeaderEpoch,
        /// The stop's last mirrored offset.
        last_mirrored_offset: Offset,
        /// The number of failed attempts to send it.
        attempt: u32,
    },
    /// Recorded: clients may write.
    Writable,
}

impl StoppingStep {
    /// Where to continue after the leader epoch rose: appends of the old epoch may be lost.
    pub(super) const fn after_raise(self) -> StoppingStep {
        match self {
            StoppingStep::RemovingFetchers
            | StoppingStep::AwaitingHighWatermark
            | StoppingStep::Bumping => self,
            StoppingStep::Aborting
            | StoppingStep::SearchingReset
            | StoppingStep::AppendingReset => StoppingStep::Aborting,
        }
    }
}

/// Starts a step, or skips it if there is nothing to do.
pub(super) fn run(
    context: Box<Context>,
    step: StoppingStep,
    attempt: u32,
    now: TimestampMs,
) -> TransitionOutcome {
    let effects = match step {
        StoppingStep::RemovingFetchers => vec![MirrorEffect::StopFetching],
        StoppingStep::AwaitingHighWatermark => vec![
            MirrorEffect::AwaitHighWatermark,
            MirrorEffect::ShrinkIsr,
            MirrorEffect::SetTimer { at: TimestampMs(now.0 + SHRINK_INTERVAL_MS) },
        ],
        StoppingStep::Bumping if context.lead.leader_epoch > context.row.last_mirror_epoch => {
            return run(context, StoppingStep::Aborting, 0, now);
        }
        StoppingStep::Bumping => {
            vec![MirrorEffect::BumpLeaderEpoch { min: context.row.last_mirror_epoch }]
        }
        StoppingStep::Aborting => vec![MirrorEffect::AppendAborts],
        StoppingStep::SearchingReset => {
            vec![MirrorEffect::FindReset { from: after_mirrored(&context.row) }]
        }
        StoppingStep::AppendingReset => vec![MirrorEffect::AppendReset],
    };
    (PartitionMirror::Stopping { context, step, attempt }, effects)
}

pub(super) fn on_stop(
    context: Box<Context>,
    step: StoppingStep,
    attempt: u32,
    event: StopEvent,
    now: TimestampMs,
) -> TransitionOutcome {
    match (step, event) {
        (StoppingStep::RemovingFetchers, StopEvent::FetchingStopped) => {
            run(context, StoppingStep::AwaitingHighWatermark, 0, now)
        }
        (StoppingStep::AwaitingHighWatermark, StopEvent::HighWatermarkReached(log)) => {
            store_stop_point(context, log, now)
        }
        (StoppingStep::Aborting, StopEvent::AbortsAppended) => {
            run(context, StoppingStep::SearchingReset, 0, now)
        }
        (StoppingStep::SearchingReset, StopEvent::ResetSearched { epoch }) => {
            if epoch > context.row.last_mirror_epoch {
                finish(context)
            } else {
                run(context, StoppingStep::AppendingReset, 0, now)
            }
        }
        (StoppingStep::AppendingReset, StopEvent::ResetAppended) => finish(context),
        (
            step,
            StopEvent::FetchingStopped
            | StopEvent::HighWatermarkReached(_)
            | StopEvent::AbortsAppended
            | StopEvent::ResetSearched { .. }
            | StopEvent::ResetAppended,
        ) => keep(PartitionMirror::Stopping { context, step, attempt }),
    }
}

/// Makes the last mirror epoch and offset durable.
///
/// A stored pair is kept only if the log already has a batch of a later epoch, which the stop
/// itself appended. Otherwise the log still ends with the mirrored records, and both are computed
/// from it.
fn store_stop_point(context: Box<Context>, log: LogFacts, now: TimestampMs) -> TransitionOutcome {
    let (last_mirror_epoch, last_mirrored_offset) = stop_point(&context, &log);
    let row = StoredState {
        previous: MirroringState::Stopping,
        reason: None,
        last_mirror_epoch,
        last_mirrored_offset,
        aborted_producers: log.open_transactions,
        ..context.row.clone()
    };
    let is_kept =
        context.row.stop_point_is_final() && log.newest_epoch > context.row.last_mirror_epoch;
    if is_kept || row == context.row {
        let (state, mut effects) = run(context, StoppingStep::Bumping, 0, now);
        effects.insert(0, MirrorEffect::CancelTimer);
        return (state, effects);
    }
    write(context, row, NextStep::Stop(StoppingStep::Bumping))
}

/// The last mirror epoch and offset of a stop.
///
/// A log that was compared with the source ends with mirrored records. Otherwise it may end with
/// local ones, in epochs above the last stop's: then that stop's point still holds. Without an
/// earlier stop no record is known to be a copy, unless the mirror itself created the topic.
fn stop_point(context: &Context, log: &LogFacts) -> (LeaderEpoch, Offset) {
    let record = context.lead.record;
    let is_local = context.row.stops_uncompared() && log.newest_epoch > record.last_mirror_epoch;
    // The row may have a later stop than a controller that was restored from a backup.
    let stored_epoch = context.row.last_mirror_epoch;
    if is_local && record.last_mirror_epoch < stored_epoch && stored_epoch < log.newest_epoch {
        (stored_epoch, context.row.last_mirrored_offset)
    } else if is_local && record.has_stop() {
        (record.last_mirror_epoch, record.last_mirrored_offset)
    } else if is_local && !record.mirrored_before {
        (LeaderEpoch::NONE, NEVER_COMPARED)
    } else {
        (log.newest_epoch, Offset(log.end.0 - 1))
    }
}

fn finish(context: Box<Context>) -> TransitionOutcome {
    let row = StoredState { attempt: 0, ..context.row.moved_to(MirroringState::Stopped) };
    write(context, row, NextStep::FinishStop)
}

/// Retries the step until it succeeds; a persistent reason is stored.
pub(super) fn on_step_failed(
    context: Box<Context>,
    step: StoppingStep,
    attempt: u32,
    reason: Problem,
    now: TimestampMs,
) -> TransitionOutcome {
    let attempt = attempt.saturating_add(1);
    if attempt == FAILURES_BEFORE_REASON && context.row.reason.as_ref() != Some(&reason) {
        let row = StoredState { reason: Some(reason), ..context.row.clone() };
        return write(context, row, NextStep::RetryStop { step, attempt });
    }
    wait(context, step, attempt, now)
}

/// Waits before retrying a step.
pub(super) fn wait(
    context: Box<Context>,
    step: StoppingStep,
    attempt: u32,
    now: TimestampMs,
) -> TransitionOutcome {
    let retry_at = context.lead.local_retry_time(attempt, now);
    (
        PartitionMirror::Stopping { context, step, attempt },
        vec![MirrorEffect::SetTimer { at: retry_at }],
    )
}

/// Retries the step. A high watermark that stays behind is reported like a failure.
pub(super) fn on_timer_fired(
    context: Box<Context>,
    step: StoppingStep,
    attempt: u32,
    now: TimestampMs,
) -> TransitionOutcome {
    match step {
        StoppingStep::AwaitingHighWatermark => {
            let attempt = attempt.saturating_add(1);
            if attempt == FAILURES_BEFORE_REASON {
                let reason = Problem::FollowersBehind;
                let row = StoredState { reason: Some(reason), ..context.row.clone() };
                return write(context, row, NextStep::RetryStop { step, attempt });
            }
            run(context, step, attempt, now)
        }
        StoppingStep::RemovingFetchers
        | StoppingStep::Bumping
        | StoppingStep::Aborting
        | StoppingStep::SearchingReset
        | StoppingStep::AppendingReset => run(context, step, attempt, now),
    }
}

/// STOPPED is durable at the coordinator. The controller's log comes next, then client writes.
pub(super) fn enter_stopped(context: Context, now: TimestampMs) -> TransitionOutcome {
    let Context { lead, row, .. } = context;
    if lead.record.stopped {
        return writable(lead);
    }
    let step = StoppedStep::Recording {
        last_mirror_epoch: row.last_mirror_epoch,
        last_mirrored_offset: row.last_mirrored_offset,
        attempt: 0,
    };
    send_record(lead, step, now)
}

pub(super) fn writable(lead: Lead) -> TransitionOutcome {
    (
        PartitionMirror::Stopped { lead, step: StoppedStep::Writable },
        vec![MirrorEffect::CancelTimer, MirrorEffect::StartLeaderEpoch],
    )
}

/// Requests that the controller record the stop, and repeats that until the record arrives.
pub(super) fn send_record(lead: Lead, step: StoppedStep, now: TimestampMs) -> TransitionOutcome {
    match step {
        StoppedStep::Recording { last_mirror_epoch, last_mirrored_offset, .. } => {
            let leader_epoch = lead.leader_epoch;
            let effects = vec![
                MirrorEffect::RecordStop { leader_epoch, last_mirror_epoch, last_mirrored_offset },
                MirrorEffect::SetTimer { at: TimestampMs(now.0 + RECORD_INTERVAL_MS) },
            ];
            (PartitionMirror::Stopped { lead, step }, effects)
        }
        StoppedStep::Writable => keep(PartitionMirror::Stopped { lead, step }),
    }
}

pub(super) fn on_record_failed(
    lead: Lead,
    step: StoppedStep,
    now: TimestampMs,
) -> TransitionOutcome {
    match step {
        StoppedStep::Recording { last_mirror_epoch, last_mirrored_offset, attempt } => {
            let attempt = attempt.saturating_add(1);
            let retry_at = lead.local_retry_time(attempt, now);
            let step = StoppedStep::Recording { last_mirror_epoch, last_mirrored_offset, attempt };
            (
                PartitionMirror::Stopped { lead, step },
                vec![MirrorEffect::SetTimer { at: retry_at }],
            )
        }
        StoppedStep::Writable => keep(PartitionMirror::Stopped { lead, step }),
    }
}

/// Handles the stop once the controller has recorded it, or a new start, which reads the stored
/// row again.
pub(super) fn on_controller_changed(lead: Lead, step: StoppedStep) -> TransitionOutcome {
    match lead.desired {
        DesiredState::Active | DesiredState::Paused => read_again(lead),
        DesiredState::Stopped => match step {
            StoppedStep::Recording { .. } if lead.record.stopped => writable(lead),
            // Another stop followed a start so quickly that only the stop was seen. The start has
            // cleared the record of the first one.
            StoppedStep::Writable if !lead.record.stopped => read_again(lead),
            StoppedStep::Recording { .. } | StoppedStep::Writable => {
                keep(PartitionMirror::Stopped { lead, step })
            }
        },
    }
}

/// Returns to loading the stored row.
fn read_again(lead: Lead) -> TransitionOutcome {
    let effects = vec![MirrorEffect::CancelTimer, MirrorEffect::ReadState];
    (PartitionMirror::Loading { lead, attempt: 0 }, effects)
}
