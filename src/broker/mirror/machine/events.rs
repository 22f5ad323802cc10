//! The events that a mirror partition's state machine receives.

use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicId};

use super::Lead;
use crate::problem::Problem;
use crate::removal::StartRemoval;
use crate::standby::backfill::BackfilledRange;
use crate::states::DesiredState;
use crate::stored::StoredState;
use crate::truncation::{CommonPrefix, LogFacts, Stop};

/// One event, grouped by origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorEvent {
    /// From the metadata image: leadership and the desired state.
    Leadership(LeadershipEvent),
    /// From the mirror coordinator.
    Store(StoreEvent),
    /// From the partition's own log and followers.
    Log(LogEvent),
    /// From the source cluster.
    Source(SourceEvent),
    /// From the mirror fetcher.
    Fetch(FetchEvent),
    /// From the steps of pausing and stopping.
    Stop(StopEvent),
    /// The current step failed inside our own cluster.
    StepFailed { reason: Problem },
    /// The timer fired.
    TimerFired,
}

/// The state of one mirror partition in the controller's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerRecord {
    /// Whether the log was ever mirrored, so that it can share a prefix with the source's. False
    /// for a local topic that was added to a mirror but never copied anything.
    pub mirrored_before: bool,
    /// The latest recorded stop found that nothing in the log came from a source.
    pub nothing_mirrored: bool,
    /// Whether STOPPED is recorded, which makes the partition an ordinary one. A later start
    /// clears it.
    pub stopped: bool,
    /// The last mirror epoch of the latest recorded stop; a later start keeps it. `NONE` without a
    /// stop.
    pub last_mirror_epoch: LeaderEpoch,
    /// The last mirrored offset of the latest recorded stop; `NONE` without one.
    pub last_mirrored_offset: Offset,
    /// Whether the partition fails rather than remove records at a start.
    pub keeps_local_records: bool,
    /// Our leader epoch at the latest recorded stop; `NONE` without one.
    pub stop_leader_epoch: LeaderEpoch,
    /// Whether that stop ended a copy from the cluster that is the source now.
    pub is_same_source: bool,
    /// Whether the log is known to have only records of the source, so that it needs no PREPARING.
    pub is_known_copy: bool,
    /// Whether another log here has all that matters, so that this one may lose records without an
    /// operator's consent.
    pub is_expendable: bool,
    /// The range that a standby has backfilled to the present source after the latest stop.
    pub backfilled: Option<BackfilledRange>,
}

impl ControllerRecord {
    /// Whether a stop has recorded where the mirrored records end.
    pub(crate) fn has_stop(&self) -> bool {
        self.nothing_mirrored || self.last_mirror_epoch != LeaderEpoch::NONE
    }

    /// Whether clients could ever write to the log.
    pub(crate) fn was_writable(&self) -> bool {
        !self.mirrored_before || self.has_stop()
    }
}

/// Changes of leadership, of the desired state and of the controller's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeadershipEvent {
    /// This node became the leader, or leads in a new epoch with a new lease.
    BecameLeader(Lead),
    /// This node no longer leads, or the topic is no longer a mirror topic.
    LostLeadership,
    /// A bump raised the leader epoch, and this node still leads. The log adopts the new epoch
    /// before this event.
    LeaderEpochRaised {
        /// The new leader epoch.
        leader_epoch: LeaderEpoch,
    },
    /// A command or a recorded stop changed the controller's record. Sent only for records that
    /// concern the topic's mirror, because on a FAILED partition this event triggers a retry.
    ControllerChanged {
        /// The new desired state.
        desired: DesiredState,
        /// The controller's new record.
        record: ControllerRecord,
    },
    /// An operator, or `mirror.follow.truncation`, lets a partition whose source has diverged
    /// truncate the records that only it has.
    DiscardAllowed,
}

/// Results from the mirror coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreEvent {
    /// The stored row; `None` if there is none.
    Read(Option<StoredState>),
    /// The row could not be read.
    ReadFailed,
    /// The row in flight is durable.
    Written {
        /// Its transition number.
        transition: i64,
    },
    /// The write was refused: a newer leader's row, or another row with this number, is stored.
    Fenced {
        /// Its transition number.
        transition: i64,
    },
    /// The row in flight could not be written.
    WriteFailed {
        /// Its transition number.
        transition: i64,
    },
}

/// Results from the partition's own log and followers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// Response to `ReadLog`.
    Facts(LogFacts),
    /// Response to `Truncate` and `Reset`.
    Truncated {
        /// The new log end.
        log_end: Offset,
        /// The number of offsets removed.
        records_truncated: i64,
        /// Whether the whole log had to be copied again, because compaction here had read records
        /// above the truncation point.
        starts_over: bool,
    },
    /// Response to `CountRemoval`.
    Removal(Box<StartRemoval>),
    /// Response to `AwaitFollowers`: no relevant follower holds more than the leader.
    FollowersAligned,
}

/// A source's report on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFacts {
    /// The source's leader epoch; `NONE` if it does not report one.
    pub leader_epoch: LeaderEpoch,
    /// The newest last mirror epoch among the source's mirrors of our cluster; `NONE` without one,
    /// or if the source has no mirror RPCs.
    pub last_mirror_epoch: LeaderEpoch,
    /// The source's mirror that copies this partition from us, if any: a loop.
    pub mirroring_from_us: Option<String>,
    /// Where the source last stopped copying this log, if it reports that.
    pub last_stop: Option<Stop>,
    /// Whether the source reports a stop for any partition of the topic.
    pub has_copied_topic: bool,
    /// Whether the source reported a topic id, and it matches ours. Without ids, a recreated topic
    /// looks like the old one.
    pub is_same_topic: bool,
}

/// An error that comes from the source, or from the attempt to reach it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.problem())]
pub enum SourceError {
    /// No broker of the source responds.
    Unreachable {
        /// Since when.
        since: TimestampMs,
    },
    /// The leader moved, or its epoch is not the one we sent; the fetcher finds the new leader.
    NotLeader,
    /// A transient error, which says nothing about the source's topics or groups.
    Temporary {
        /// One line for the operator.
        reason: String,
    },
    /// The source responds, but the broker that leads the partition does not.
    LeaderUnreachable {
        /// The network's error, with the broker's address.
        reason: String,
    },
    /// The mirror's user lacks a permission.
    NotAuthorized {
        /// The permission, such as `READ on topic orders`.
        permission: String,
    },
    /// The source refuses the mirror's user or certificate, or cannot be trusted.
    NotAuthenticated {
        /// One line for the operator, without a secret.
        reason: String,
    },
    /// The topic is gone, confirmed by a second check.
    TopicDeleted,
    /// The topic exists, but with another id.
    TopicRecreated {
        /// Its id at the source.
        found: TopicId,
    },
    /// The mirror's bootstrap servers now belong to another cluster.
    ClusterChanged {
        /// The id persisted in the mirror.
        expected: String,
        /// The id found.
        found: String,
    },
    /// The source holds batches of format v0 or v1.
    OldFormat,
    /// The source does not support DescribeConfigs, and the mirror is to copy settings.
    SettingsNotDescribed,
    /// A batch that has to be compared is too large for this node. The problem names the limit.
    OversizedBatch(Box<Problem>),
    /// Anything else: an error code, a corrupt batch.
    Other {
        /// One line for the operator.
        reason: String,
    },
}

impl SourceError {
    /// How it is reported to operators.
    #[must_use]
    pub fn problem(&self) -> Problem {
        match self.clone() {
            SourceError::Unreachable { .. } => Problem::NoSourceBroker,
            SourceError::NotLeader => Problem::SourceElecting,
            SourceError::LeaderUnreachable { reason } => {
                Problem::LeaderUnreachable { message: reason }
            }
            SourceError::NotAuthorized { permission } => Problem::NotAuthorized { permission },
            SourceError::NotAuthenticated { reason } => {
                Problem::NotAuthenticated { message: reason }
            }
            SourceError::TopicDeleted => Problem::TopicDeleted,
            SourceError::TopicRecreated { found } => {
                Problem::TopicRecreated { id: found.to_string() }
            }
            SourceError::ClusterChanged { expected, found } => {
                Problem::ClusterChanged { expected, found }
            }
            SourceError::OldFormat => Problem::OldFormat,
            SourceError::SettingsNotDescribed => Problem::SettingsNotDescribed,
            SourceError::OversizedBatch(problem) => *problem,
            SourceError::Temporary { reason } | SourceError::Other { reason } => {
                Problem::Other { message: reason }
            }
        }
    }
}

/// Results from the source cluster other than fetch responses, and failures of any request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceEvent {
    /// Response to `QuerySource`.
    Facts(SourceFacts),
    /// Response to `CompareLogs`.
    Compared(CommonPrefix),
    /// A request to the source failed.
    Failed(SourceError),
    /// A broker of the source responded again; the response to `ProbeSource`, or unprompted.
    Reached,
}

/// An event from the mirror fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchEvent {
    /// A fetch was appended. Once per `StartFetching` is enough.
    Succeeded,
    /// The source's leader epoch, seen in an appended batch or in the source's metadata.
    EpochSeen {
        /// The source's epoch.
        epoch: LeaderEpoch,
    },
    /// A batch was not appended: its epoch is above our leader epoch.
    EpochTooHigh {
        /// The batch's epoch.
        epoch: LeaderEpoch,
    },
    /// The source returned a diverging epoch, or has other records at offsets that were copied.
    /// The fetcher waits for a new `StartFetching`.
    Diverged,
    /// The source has replaced records that its compaction had read before they were copied: our
    /// log may lack older ones of the same keys. The fetcher waits for a new `StartFetching`.
    Outdated,
    /// Like `Outdated`, in a mirror whose `mirror.follow.truncation` allows emptying the log.
    OutdatedWithConsent,
    /// Our log end is outside the source's log; the fetcher waits for a new `StartFetching`.
    OutOfRange {
        /// The source's log start.
        source_start: Offset,
        /// Our log end, which was the fetch offset.
        log_end: Offset,
    },
}

/// Results of the steps of pausing and stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopEvent {
    /// Response to `StopFetching`: no append from a mirror fetcher is running or still to come.
    FetchingStopped,
    /// Response to `AwaitHighWatermark`: the log is committed, and no follower has more.
    HighWatermarkReached(LogFacts),
    /// Response to `AppendAborts`: no transaction is open and the markers are committed.
    AbortsAppended,
    /// Response to `FindReset`, once everything in the log is committed.
    ResetSearched {
        /// The epoch of the newest MIRROR_PID_RESET found; `NONE` if there is none.
        epoch: LeaderEpoch,
    },
    /// Response to `AppendReset`: the record is committed.
    ResetAppended,
}

impl MirrorEvent {
    /// The event's name, for messages.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            MirrorEvent::Leadership(event) => match event {
                LeadershipEvent::BecameLeader(_) => "BecameLeader",
                LeadershipEvent::LostLeadership => "LostLeadership",
                LeadershipEvent::LeaderEpochRaised { .. } => "LeaderEpochRaised",
                LeadershipEvent::ControllerChanged { .. } => "ControllerChanged",
                LeadershipEvent::DiscardAllowed => "DiscardAllowed",
            },
            MirrorEvent::Store(event) => match event {
                StoreEvent::Read(_) => "StateRead",
                StoreEvent::ReadFailed => "StateReadFailed",
                StoreEvent::Written { .. } => "StateWritten",
                StoreEvent::Fenced { .. } => "StateWriteFenced",
                StoreEvent::WriteFailed { .. } => "StateWriteFailed",
            },
            MirrorEvent::Log(event) => match event {
                LogEvent::Facts(_) => "LogFacts",
                LogEvent::Truncated { .. } => "Truncated",
                LogEvent::Removal(_) => "Removal",
                LogEvent::FollowersAligned => "FollowersAligned",
            },
            MirrorEvent::Source(event) => match event {
                SourceEvent::Facts(_) => "SourceFacts",
                SourceEvent::Compared(_) => "LogsCompared",
                SourceEvent::Failed(_) => "SourceFailed",
                SourceEvent::Reached => "SourceReached",
            },
            MirrorEvent::Fetch(event) => match event {
                FetchEvent::Succeeded => "FetchSucceeded",
                FetchEvent::EpochSeen { .. } => "EpochSeen",
                FetchEvent::EpochTooHigh { .. } => "EpochTooHigh",
                FetchEvent::Diverged => "Diverged",
                FetchEvent::Outdated => "Outdated",
                FetchEvent::OutdatedWithConsent => "OutdatedWithConsent",
                FetchEvent::OutOfRange { .. } => "OutOfRange",
            },
            MirrorEvent::Stop(event) => match event {
                StopEvent::FetchingStopped => "FetchingStopped",
                StopEvent::HighWatermarkReached(_) => "HighWatermarkReached",
                StopEvent::AbortsAppended => "AbortsAppended",
                StopEvent::ResetSearched { .. } => "ResetSearched",
                StopEvent::ResetAppended => "ResetAppended",
            },
            MirrorEvent::StepFailed { .. } => "StepFailed",
            MirrorEvent::TimerFired => "TimerFired",
        }
    }
}

macro_rules! grouped {
    ($($group:ident($event:ty)),* $(,)?) => {
        $(impl From<$event> for MirrorEvent {
            fn from(event: $event) -> MirrorEvent {
                MirrorEvent::$group(event)
            }
        })*
    };
}

grouped!(
    Leadership(LeadershipEvent),
    Store(StoreEvent),
    Log(LogEvent),
    Source(SourceEvent),
    Fetch(FetchEvent),
    Stop(StopEvent),
);
