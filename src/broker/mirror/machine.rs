//! The state machine of one mirror partition, run by the partition's leader: events in, effects
//! out. It makes every decision about the partition's mirror state; the caller carries out the
//! effects.
//!
//! # Transitions
//!
//! - UNKNOWN goes to PREPARING, or to STOPPING if the topic is to be stopped. A log that a
//!   standby's failback has copied goes straight to MIRRORING.
//! - PREPARING goes to MIRRORING once the log agrees with the source's and no follower holds more.
//!   If the leader epoch is too low, it goes to EPOCH_FENCING first.
//! - EPOCH_FENCING goes to MIRRORING once the leader epoch is far enough above the source's.
//! - MIRRORING goes to EPOCH_FENCING when a batch's epoch is above the leader epoch, to
//!   PAUSING when the topic is paused, and to PREPARING when the source's log has diverged.
//! - PAUSING goes to PAUSED once the fetcher is gone; PAUSED goes to MIRRORING on resume.
//! - Every state except STOPPED goes to STOPPING when the topic is stopped; STOPPING only goes to
//!   STOPPED.
//! - STOPPED goes to PREPARING on a start.
//! - PREPARING, EPOCH_FENCING and MIRRORING go to FAILED on an error. FAILED returns to the
//!   previous state by itself, or immediately on a start.
//!
//! # How an actor runs it
//!
//! [`next`] does not modify its arguments: on an error the actor logs it and keeps the old state.
//! A transition is [`MirrorEffect::WriteState`], then [`StoreEvent::Written`], then the effects of
//! the new state: nothing takes effect before it is durable.
//!
//! Every effect that expects a result is followed by exactly one event: its own,
//! [`MirrorEvent::StepFailed`] or [`SourceEvent::Failed`]. The actor enforces the timeouts.
//! Effects may be repeated and must be idempotent. The actor drops results from earlier
//! leaderships; late results within the current one are ignored here. There is one timer:
//! `SetTimer` replaces it, and [`MirrorEvent::TimerFired`] reports that it fired.

mod diverged;
mod effects;
mod events;
mod failed;
mod fencing;
mod invariants;
mod leading;
mod mirroring;
mod pausing;
mod preparing;
mod stopping;

use protocol::ids::{LeaderEpoch, TimestampMs};

use crate::retry::{FailureRetries, LOCAL_BACKOFF};
use crate::states::{DesiredState, MirroringState};
use crate::stored::StoredState;

pub use effects::MirrorEffect;
pub use events::{
    ControllerRecord, FetchEvent, LeadershipEvent, LogEvent, MirrorEvent, SourceError,
    SourceEvent, SourceFacts, StopEvent, StoreEvent,
};
pub use failed::PartitionFailure;
pub use fencing::FencingStep;
pub use mirroring::MirroringStep;
pub use preparing::PreparingStep;
pub use stopping::{StoppedStep, StoppingStep};

/// Why an event was refused. The state is unchanged; the actor logs the error and carries on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Only a leader can receive the event.
    #[error("{event} does not fit a partition that is following")]
    NotLeading {
        /// The event's name.
        event: &'static str,
    },
    /// A leader epoch went backwards.
    #[error("leader epoch {offered} is behind {current}")]
    LeaderEpochBehind {
        /// The epoch the machine knows.
        current: LeaderEpoch,
        /// The epoch the event carries.
        offered: LeaderEpoch,
    },
    /// The coordinator confirmed a row that is not the one in flight.
    #[error("row {confirmed} was confirmed, but {in_flight} is in flight")]
    WrongTransition {
        /// The transition number in flight.
        in_flight: i64,
        /// The transition number confirmed.
        confirmed: i64,
    },
}

/// The leader's epoch, the desired state and the controller's record of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The desired state, set by the operator.
    pub desired: DesiredState,
    /// The controller's record of the partition.
    pub record: ControllerRecord,
    /// Seeds the jitter that spreads the retries of many partitions; constant during one
    /// leadership.
    pub jitter_seed: u64,
    /// How failures are retried.
    pub retries: FailureRetries,
}

impl Lead {
    /// When to retry a step inside our own cluster that has failed `attempt` times.
    fn local_retry_time(&self, attempt: u32, now: TimestampMs) -> TimestampMs {
        TimestampMs(now.0 + LOCAL_BACKOFF.delay_ms(attempt, self.jitter_seed))
    }
}

/// The leadership and the newest durable row: what every state needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    pub lead: Lead,
    /// The newest row known to be durable.
    pub row: StoredState,
    /// Whether the records that a diverged source lacks may be truncated. It is not stored, and
    /// holds for one comparison and the second copy that may follow it: consent must never cover a
    /// later loss.
    may_discard: bool,
    /// Whether the logs were compared because of a divergence, and no fetch has succeeded since.
    was_compared_again: bool,
}

impl Context {
    fn new(lead: Lead, row: StoredState) -> Box<Context> {
        Box::new(Context { lead, row, may_discard: false, was_compared_again: false })
    }
}

/// A row being written to the coordinator, and the work that follows once it is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writing {
    context: Box<Context>,
    row: StoredState,
    then: NextStep,
    attempt: u32,
}

/// The work that starts once a row is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    Prepare,
    Fence { source_epoch: LeaderEpoch },
    Mirror,
    Pause,
    StayPaused,
    Stop(StoppingStep),
    RetryStop { step: StoppingStep, attempt: u32 },
    FinishStop,
    Fail(PartitionFailure),
}

/// One mirror partition as the node that holds a replica sees it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum PartitionMirror {
    /// Another node leads the partition, or none does.
    #[default]
    Following,
    /// We lead, but the stored row has not been read yet.
    Loading {
        lead: Lead,
        /// Number of failed reads.
        attempt: u32,
    },
    /// A row is being written to the coordinator; nothing else happens until it is durable.
    Writing(Box<Writing>),
    /// PREPARING.
    Preparing {
        /// Leadership and row.
        context: Box<Context>,
        /// The current step.
        step: PreparingStep,
    },
    /// EPOCH_FENCING.
    EpochFencing {
        /// Leadership and row.
        context: Box<Context>,
        /// The current step.
        step: FencingStep,
    },
    /// MIRRORING.
    Mirroring {
        /// Leadership and row.
        context: Box<Context>,
        /// Fetching, or repairing the log.
        step: MirroringStep,
        /// Consecutive failures so far; a successful fetch resets them to 0.
        attempt: i16,
    },
    /// PAUSING: the fetcher is being removed.
    Pausing {
        /// Leadership and row.
        context: Box<Context>,
    },
    /// PAUSED.
    Paused {
        /// Leadership and row.
        context: Box<Context>,
    },
    /// STOPPING.
    Stopping {
        /// Leadership and row.
        context: Box<Context>,
        /// The current step of the failover.
        step: StoppingStep,
        /// Number of times this step failed.
        attempt: u32,
    },
    /// STOPPED.
    Stopped {
        lead: Lead,
        /// Whether the stop is also in the controller's log.
        step: StoppedStep,
    },
    /// FAILED.
    Failed {
        /// Leadership and row.
        context: Box<Context>,
        /// The kind of failure, and how it is retried.
        failure: PartitionFailure,
    },
}

/// Whether clients may write to the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAccess {
    /// Allowed, as for an ordinary topic.
    Allowed,
    /// Refused: POLICY_VIOLATION (44), naming the state.
    ReadOnly(MirroringState),
    /// Unknown on this node, or not known yet: NOT_LEADER_OR_FOLLOWER (6), which clients retry.
    Unknown,
}

/// The new state and the effects to carry out, in order.
pub type TransitionOutcome = (PartitionMirror, Vec<MirrorEffect>);

/// Handles one event; returns the new state and the effects to carry out, in order.
///
/// # Errors
/// For an event that cannot happen in this state; the state stays as it is.
pub fn next(
    state: &PartitionMirror,
    event: MirrorEvent,
    now: TimestampMs,
) -> Result<TransitionOutcome, Error> {
    // Only a leader has effects under way, so no other event can reach a follower.
    if *state == PartitionMirror::Following && !matches!(event, MirrorEvent::Leadership(_)) {
        return Err(Error::NotLeading { event: event.name() });
    }
    let (after, effects) = dispatch(state.clone(), event, now)?;
    if cfg!(debug_assertions) {
        after.check_invariants(state, &effects);
    }
    Ok((after, effects))
}

impl PartitionMirror {
    /// A partition in PREPARING, for previewing a start. Its effects only read, up to the first
    /// that would change something. With `keeps_local_records`, the machine first counts the
    /// records that would be removed. `is_copy` is for a partition that was already mirroring.
    #[must_use]
    pub fn preview(lead: Lead, is_copy: bool) -> TransitionOutcome {
        let row = StoredState::unknown().moved_to(MirroringState::Preparing);
        preparing::enter(Context::new(lead, StoredState { has_diverged: is_copy, ..row }))
    }

    /// The newest durable state this node knows; UNKNOWN while it follows or loads.
    #[must_use]
    pub fn state(&self) -> MirroringState {
        match self {
            PartitionMirror::Following | PartitionMirror::Loading { .. } => {
                MirroringState::Unknown
            }
            PartitionMirror::Writing(writing) => writing.context.row.state,
            PartitionMirror::Preparing { .. } => MirroringState::Preparing,
            PartitionMirror::EpochFencing { .. } => MirroringState::EpochFencing,
            PartitionMirror::Mirroring { .. } => MirroringState::Mirroring,
            PartitionMirror::Pausing { .. } => MirroringState::Pausing,
            PartitionMirror::Paused { .. } => MirroringState::Paused,
            PartitionMirror::Stopping { .. } => MirroringState::Stopping,
            PartitionMirror::Stopped { .. } => MirroringState::Stopped,
            PartitionMirror::Failed { .. } => MirroringState::Failed,
        }
    }

    /// Whether clients may write.
    #[must_use]
    pub fn write_access(&self) -> WriteAccess {
        match self {
            PartitionMirror::Following | PartitionMirror::Loading { .. } => WriteAccess::Unknown,
            PartitionMirror::Stopped { step, .. } => match step {
                StoppedStep::Recording { .. } => WriteAccess::Unknown,
                StoppedStep::Writable => WriteAccess::Allowed,
            },
            PartitionMirror::Writing(_)
            | PartitionMirror::Preparing { .. }
            | PartitionMirror::EpochFencing { .. }
            | PartitionMirror::Mirroring { .. }
            | PartitionMirror::Pausing { .. }
            | PartitionMirror::Paused { .. }
            | PartitionMirror::Stopping { .. }
            | PartitionMirror::Failed { .. } => WriteAccess::ReadOnly(self.state()),
        }
    }

    /// Whether it waits for the result of [`MirrorEffect::CompareLogs`].
    #[must_use]
    pub fn is_comparing(&self) -> bool {
        matches!(self, PartitionMirror::Preparing { step: PreparingStep::Comparing { .. }, .. })
    }

    /// Whether it compares the logs again, after it has failed with a source that had diverged.
    #[must_use]
    pub fn doubts_source(&self) -> bool {
        let has_failed = |row: &StoredState| row.previous == MirroringState::Failed;
        self.is_comparing() && self.row().is_some_and(|row| row.has_diverged && has_failed(row))
    }

    /// Whether it prepares, and may lose records in order to follow its source.
    #[must_use]
    pub fn may_discard(&self) -> bool {
        matches!(self, PartitionMirror::Preparing { context, .. } if !context.keeps_records())
    }

    /// Whether a stop has fixed the end of the copy, and is now ending its open transactions.
    #[must_use]
    pub fn is_ending_transactions(&self) -> bool {
        matches!(self, PartitionMirror::Stopping { step: StoppingStep::Aborting, .. })
    }

    /// The leadership, unless another node leads.
    #[must_use]
    pub fn lead(&self) -> Option<&Lead> {
        match self {
            PartitionMirror::Following => None,
            PartitionMirror::Loading { lead, .. } | PartitionMirror::Stopped { lead, .. } => {
                Some(lead)
            }
            PartitionMirror::Writing(writing) => Some(&writing.context.lead),
            PartitionMirror::Preparing { context, .. }
            | PartitionMirror::EpochFencing { context, .. }
            | PartitionMirror::Mirroring { context, .. }
            | PartitionMirror::Pausing { context }
            | PartitionMirror::Paused { context }
            | PartitionMirror::Stopping { context, .. }
            | PartitionMirror::Failed { context, .. } => Some(&context.lead),
        }
    }

    /// The newest durable row, where it is known.
    #[must_use]
    pub fn row(&self) -> Option<&StoredState> {
        match self {
            PartitionMirror::Following
            | PartitionMirror::Loading { .. }
            | PartitionMirror::Stopped { .. } => None,
            PartitionMirror::Writing(writing) => Some(&writing.context.row),
            PartitionMirror::Preparing { context, .. }
            | PartitionMirror::EpochFencing { context, .. }
            | PartitionMirror::Mirroring { context, .. }
            | PartitionMirror::Pausing { context }
            | PartitionMirror::Paused { context }
            | PartitionMirror::Stopping { context, .. }
            | PartitionMirror::Failed { context, .. } => Some(&context.row),
        }
    }

    /// If a truncation is pending, the epoch that our leader epoch must exceed first. It must rise
    /// above its current value, so that consumers validate their positions. At a start it must
    /// also exceed the source's, because leader epochs order the stops of both clusters.
    #[must_use]
    pub fn truncation_epoch(&self) -> Option<LeaderEpoch> {
        let own = self.lead()?.leader_epoch;
        if let PartitionMirror::Preparing { step, .. } = self
            && let PreparingStep::Truncating { source_epoch, .. } = step
        {
            return Some(own.max(*source_epoch));
        }
        let PartitionMirror::Mirroring { step, .. } = self else { return None };
        (*step == MirroringStep::CopyingAgain).then_some(own)
    }

    /// Whether a MIRRORING partition is truncating its log, and must not grow until it fetches
    /// again.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        let PartitionMirror::Mirroring { step, .. } = self else { return false };
        !matches!(step, MirroringStep::Fetching { .. })
    }

    /// Whether the log is a copy that is not being compared with the source's, truncated or
    /// emptied. It then loses no record in the current leader epoch.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        use MirroringState::{EpochFencing, Failed, Mirroring};
        let Some(row) = self.row() else { return false };
        let state = if row.state == Failed { row.previous } else { row.state };
        [Mirroring, EpochFencing].contains(&state) && !row.has_diverged && !self.is_repairing()
    }

    /// Whether the operator has requested a stop, which begins once the current step is over.
    #[must_use]
    pub fn is_stop_requested(&self) -> bool {
        self.lead().is_some_and(|lead| lead.desired == DesiredState::Stopped)
    }

    /// The row being written to the coordinator, if any.
    #[cfg(test)]
    fn in_flight(&self) -> Option<&StoredState> {
        if let PartitionMirror::Writing(writing) = self { Some(&writing.row) } else { None }
    }
}

/// Ignores an event that is late or changes nothing.
fn keep(state: PartitionMirror) -> TransitionOutcome {
    (state, Vec::new())
}

/// Passes an event to its handler. Every pair of a state and a kind of event is listed.
fn dispatch(
    state: PartitionMirror,
    event: MirrorEvent,
    now: TimestampMs,
) -> Result<TransitionOutcome, Error> {
    use MirrorEvent::{Fetch, Leadership, Log, Source, StepFailed, Stop, Store, TimerFired};
    use PartitionMirror::{
        EpochFencing, Failed, Following, Loading, Mirroring, Paused, Pausing, Preparing, Stopped,
        Stopping, Writing,
    };
    Ok(match (state, event) {
        (state, Leadership(event)) => leading::on_leadership(state, event, now)?,
        (state, Store(event)) => leading::on_store(state, event, now)?,
        (state, TimerFired) => on_timer_fired(state, now),

        (Preparing { context, step }, Log(event)) => preparing::on_log(context, step, event),
        (Preparing { context, step }, Source(event)) => {
            preparing::on_source(context, step, event, now)
        }
        (Preparing { context, .. }, StepFailed { reason }) => {
            let attempt = context.row.attempt;
            failed::on_error(context, attempt, reason)
        }

        (EpochFencing { context, step }, Source(event)) => {
            fencing::on_source(context, step, event, now)
        }
        (EpochFencing { context, step }, StepFailed { .. }) => {
            fencing::on_step_failed(context, step, now)
        }

        (Mirroring { context, step, attempt }, Log(event)) => {
            mirroring::on_log(context, step, attempt, event)
        }
        (Mirroring { context, step, attempt }, Source(event)) => {
            mirroring::on_source(context, step, attempt, event, now)
        }
        (Mirroring { context, step, attempt }, Fetch(event)) => {
            mirroring::on_fetch(context, step, attempt, event)
        }
        (Mirroring { context, step, attempt }, StepFailed { reason }) => {
            mirroring::on_step_failed(context, step, attempt, reason)
        }

        (Pausing { context }, Stop(event)) => pausing::on_stop(context, &event),
        (Pausing { context }, StepFailed { .. }) => pausing::on_step_failed(context, now),

        (Stopping { context, step, attempt }, Stop(event)) => {
            stopping::on_stop(context, step, attempt, event, now)
        }
        (Stopping { context, step, attempt }, StepFailed { reason }) => {
            stopping::on_step_failed(context, step, attempt, reason, now)
        }
        (Stopped { lead, step }, StepFailed { .. }) => stopping::on_record_failed(lead, step, now),

        (Failed { context, failure }, Source(event)) => {
            failed::on_source(context, failure, event, now)
        }

        // These events are late, such as those of a fetcher that has been removed. A stop never
        // needs the source, and a paused partition contacts it again when it resumes.
        (state @ Preparing { .. }, Fetch(_) | Stop(_))
        | (state @ EpochFencing { .. }, Log(_) | Fetch(_) | Stop(_))
        | (state @ Mirroring { .. }, Stop(_))
        | (state @ (Pausing { .. } | Stopping { .. }), Log(_) | Source(_) | Fetch(_))
        | (state @ Stopped { .. }, Log(_) | Source(_) | Fetch(_) | Stop(_))
        | (state @ Failed { .. }, Log(_) | Fetch(_) | Stop(_) | StepFailed { .. })
        | (
            state @ (Following | Loading { .. } | Writing(_) | Paused { .. }),
            Log(_) | Source(_) | Fetch(_) | Stop(_) | StepFailed { .. },
        ) => keep(state),
    })
}

fn on_timer_fired(state: PartitionMirror, now: TimestampMs) -> TransitionOutcome {
    match state {
        PartitionMirror::Loading { lead, attempt } => {
            (PartitionMirror::Loading { lead, attempt }, vec![MirrorEffect::ReadState])
        }
        PartitionMirror::Writing(writing) => {
            let effects = vec![MirrorEffect::WriteState(writing.row.clone())];
            (PartitionMirror::Writing(writing), effects)
        }
        PartitionMirror::Preparing { context, step } => preparing::start_step(context, step),
        PartitionMirror::EpochFencing { context, step } => fencing::start_step(context, step),
        PartitionMirror::Mirroring { context, step, attempt } => {
            mirroring::on_timer_fired(context, step, attempt, now)
        }
        PartitionMirror::Pausing { context } => pausing::enter(context),
        PartitionMirror::Following | PartitionMirror::Paused { .. } => keep(state),
        PartitionMirror::Stopping { context, step, attempt } => {
            stopping::on_timer_fired(context, step, attempt, now)
        }
        PartitionMirror::Stopped { lead, step } => stopping::send_record(lead, step, now),
        PartitionMirror::Failed { context, failure } => {
            failed::on_timer_fired(context, failure, now)
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    mod display;
    mod preview;
    mod properties;
    pub(crate) mod scripted;
}
