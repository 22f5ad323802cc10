//! The complete set of effects that a replica can request.

use std::collections::BTreeSet;

use bytes::Bytes;
use mirror::MirrorEffect;
use protocol::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, ProducerEpoch, ProducerId,
};

use crate::events::AppendResult;
use crate::handles::{Handles, Request};
use crate::leader::standby::StandbyEffect;
use crate::writes::{Admitted, AppendPlan, WriteRefusal};

/// One action for the actor, to be carried out in the given order.
#[derive(Debug)]
pub enum Effect<H: Handles> {
    /// Let fetches see this replica as the leader.
    ServeAsLeader(LeaderEpoch),
    /// Let fetches see it as a follower.
    ServeAsFollower(LeaderEpoch),
    /// Let no fetch read it.
    ServeNothing,
    /// End whatever else runs for the leadership, which is over.
    EndLeadership,
    /// Have all followers report their positions again.
    WakeFollowers,

    /// Let consumers read up to this offset.
    AdvanceHighWatermark(Offset),
    /// Record where this epoch begins in the log. Response: `LeaderEvent::EpochStarted`.
    StartEpoch(LeaderEpoch),
    /// Append a write to this leader's log. The plan says who responds to it.
    Append(H::Request, AppendPlan),
    /// Append the source's batches to this leader's log, and respond to the mirror's fetcher.
    /// Response: `LeaderEvent::LogEndMoved`.
    AppendFetched { batches: Bytes, leader_epoch: LeaderEpoch, fetcher: H::MirrorFetcher },
    /// Build these control batches from the log's state, and append them by the plan. With a
    /// refusal instead of a plan, each of them fails; there may be none.
    AppendMarkers(Markers, Admitted<H::Error>),
    /// Delete this leader's records below `to`. Response: `LeaderEvent::RecordsDeleted`.
    DeleteRecords { to: Offset, leader_epoch: LeaderEpoch, deleter: H::Deleter },
    /// Delete this leader's records below `to`, on the way to the source's log start.
    FollowSourceStart { to: Offset, source_start: Offset },
    /// Append a leader's batches to this follower's log.
    Copy { records: H::Records, fetcher: H::Fetcher, completion: Completion },
    /// Remove records from the end of this follower's log. Response: `FollowerEvent::Truncated`.
    Truncate(LogCut, H::Fetcher),
    /// Delete the records below `to` if they are committed, and then respond to the fetcher. The
    /// leader repeats its log start with each high watermark, so a failure needs no retry.
    RaiseLogStart { to: Offset, fetcher: Option<H::Fetcher> },
    /// Forget that the log has lost records.
    ClearLoss,
    /// Restore the records that a recovery has set aside. Response: `Event::SalvageEnded`.
    Salvage(LeaderEpoch),

    /// Respond to a write of which nothing is in the log.
    Refuse(H::Request, WriteRefusal<H::Error>),
    /// Let the verification of a batch go on, or refuse it.
    EndVerification(H::Verifier, Result<(), WriteRefusal<H::Error>>),
    /// Respond to a write that is committed.
    Acknowledge(H::Writer, AppendResult),
    /// Respond to a write with an error. Its records may be in the log.
    FailWrite(H::Writer, H::Error),
    /// Respond to a deletion that has changed nothing.
    RefuseDeletion(H::Deleter, WriteRefusal<H::Error>),
    /// Respond to a deletion, with the lowest log start of all live replicas.
    EndDeletion(H::Deleter, Result<Offset, H::Error>),
    /// Respond to the fetcher, with the log's position.
    RespondToFetcher(H::Fetcher, Result<(), H::Error>),
    /// Respond to the mirror's fetcher, none of whose batches is in the log.
    RespondToMirror(H::MirrorFetcher, Result<(), WriteRefusal<H::Error>>),

    /// The mirror's state machine has handled an event. Its effects follow.
    MirrorMoved { was_truncated: bool, has_source_failed: bool },
    /// Carry out an effect of the mirror's state machine.
    Mirror(MirrorEffect),
    /// A condition holds that the mirror waits for. Response: `MirroringEvent::Resumed`, after the
    /// results that the effects before this one have at once.
    ResumeMirror,
    /// Find out whether the transaction coordinators are done with this partition. Response:
    /// `MirroringEvent::CoordinatorsChecked`, with this epoch.
    CheckCoordinators(LeaderEpoch),
    /// Send `MirroringEvent::DeletionTimeout` after this time.
    SetDeletionTimer { wait_ms: i64 },
    /// Tell the mirror's fetcher whether deletions are being delayed. The engine then needs every
    /// log start that the source reports, even one that has moved back.
    DelayDeletions(bool),
    /// End the tasks of the mirror, whose state machine is gone.
    EndMirror,
    /// Carry out an effect of the forwarding of writes.
    Standby(StandbyEffect<H>),
    /// Start the timeout of a write that forwarding has taken.
    ConfirmReceipt(<H::Request as Request>::Receipt),

    /// Send a request to the controller. Response: `LeaderEvent::IsrChangeEnded`.
    RequestIsr(IsrRequest),
    /// A successor of this actor no longer has to wait for the members of the requested ISR.
    ForgetIsrRequest,
    /// Have the controller raise the leader epoch above the log's last epoch.
    RaiseEpoch { epoch: LeaderEpoch, last_epoch: LeaderEpoch },
    /// Report the condition of the log to the controller, unless it knows.
    ReportFault,
    /// Have the controller replace the leader of this epoch, or with `None`, withdraw that.
    ReportIncompleteLeader(Option<LeaderEpoch>),
    /// Send `Event::Assigned` again, because the log may now allow another role.
    Reassess,
    /// Write a line to the node's log.
    Announce(Notice),
}

/// The control batches that a leader appends on its own account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Markers {
    /// An ABORT marker for each transaction that is open at the end of a copy. Response:
    /// `StopEvent::AbortsAppended`, once they are committed.
    Aborts,
    /// The COMMIT marker of one such transaction, at its coordinator's request.
    Commit(ProducerId, ProducerEpoch),
    /// MIRROR_PID_RESET, unless the mirror defers it. Response: `StopEvent::ResetAppended`, once
    /// it is committed.
    Reset,
    /// An ABORT marker for each transaction that is open in a log that has lost records.
    AbortsAfterLoss,
}

/// Who finishes an [`Effect::Copy`].
#[derive(Debug, Clone, Copy)]
pub enum Completion {
    /// Nothing is left to decide, so the writer's thread responds to the fetcher itself.
    ByWriter,
    /// The writer reports `FollowerEvent::Copied`, with this plan.
    ByEngine(CopyPlan),
}

/// What a follower keeps of a fetch until the batches are in its log.
#[derive(Debug, Clone, Copy)]
pub struct CopyPlan {
    pub(crate) leader_high_watermark: Offset,
    /// The leader's log start, if it is above this log's.
    pub(crate) log_start: Option<Offset>,
    /// Whether the fetch continued the log. A repair may truncate it during a fetch.
    pub(crate) is_current: bool,
    /// Whether the leader had nothing more to send.
    pub(crate) is_at_the_end: bool,
}

/// How a follower removes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogCut {
    /// Drop the records from this offset on.
    Drop(Offset),
    /// Move the records from this offset on to another file, because they may be the last copy.
    SetAside(Offset),
    /// Drop the damaged part of the log, if all of that is at or above this offset.
    DropDamaged(Offset),
    /// Empty the log, which may lack keys, and begin again at this offset.
    CopyAgain(Offset),
    /// Put the successor in the place of the log. Nothing is committed from this offset on.
    Replace(Offset),
    /// Empty the log, which ends outside the leader's, and begin again at `start`.
    StartOver {
        start: Offset,
        /// Recorded unless it is `NONE`: at a failover, a mirror needs the epoch of its last
        /// record, even if that record is deleted.
        last_epoch: LeaderEpoch,
    },
}

/// A leader's request for an ISR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrRequest {
    /// Comes back with the outcome.
    pub number: u64,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: PartitionEpoch,
    /// The members, with the broker epochs that the controller checks.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    /// Whether it only finds out what has become of a predecessor's request, which a successor
    /// must therefore still remember.
    pub is_probe: bool,
}

/// Why the engine has refused a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// This replica does not lead, or not in the epoch that the caller expects.
    NotLeader,
    /// This replica does not follow in the epoch of the fetch.
    NotFollower(LeaderEpoch),
    /// Replicas left the ISR after the write was appended.
    TooFewInSyncAfterAppend,
    /// The leader has deleted the records, but some follower has not done so in time.
    NotDeletedEverywhere,
    /// The leader's batches do not continue this log, which ends at this offset.
    MisfittingBatches(Offset),
    /// The follower keeps its committed records from this offset on, and has reported its leader.
    IncompleteLeader(Offset),
    /// The follower has to wait before it sets the same offsets aside again.
    SetAsideTooOften { pause_ms: i64 },
    /// The follower's log ends outside the leader's, but has records that the leader may have too.
    OutsideOfLeadersLog { log_end: Offset, leader_log_start: Offset },
}

/// A decision that an operator may want to know about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A leadership begins. `has_followed` says whether this replica has copied from another.
    Leading { epoch: LeaderEpoch, has_followed: bool },
    /// These members of the ISR are too slow.
    Lagging(BTreeSet<NodeId>),
    /// A member of the ISR has reported a log end below the high watermark.
    FollowerLostRecords { follower: NodeId, log_end: Offset, high_watermark: Offset },
    /// The leader has sent batches that do not continue this log.
    MisfittingBatches { log_end: Offset, takes_over: bool },
    /// The leader lacks committed records from an offset on.
    IncompleteLeader { from: Offset, high_watermark: Offset },
    /// The same offsets would have to be set aside again.
    SetAsideTooOften { from: Offset, pause_ms: i64 },
    /// A mirror cannot delete all that its source has, until its high watermark has risen.
    SourceStartAhead { source_start: Offset, high_watermark: Offset },
    /// An event cannot happen in the state of the mirror, which stays as it is.
    MirrorEventRefused { event: &'static str, error: mirror::machine::Error },
}
