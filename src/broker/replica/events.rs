//! The complete set of events that a replica handles.

use std::collections::BTreeSet;

use mirror::MirrorEvent;
use mirror::epochs::EpochEnd;
use mirror::machine::Lead;
use protocol::batch::BatchHeader;
use protocol::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionIndex, ProducerId,
};

use crate::effects::{CopyPlan, LogCut};
use crate::handles::Handles;
use crate::leader::standby::StandbyEvent;
use crate::writes::{SourceFetch, Write};

/// Something that has happened to a replica. Any event may be late, and arrive in another role.
#[derive(Debug)]
pub enum Event<H: Handles> {
    /// The metadata of the partition, or `None` if this log no longer belongs to one.
    Assigned(Option<Assignment>),
    /// [`crate::Effect::Salvage`] has restored what it could.
    SalvageEnded,
    /// A client or a coordinator wants to append.
    Write(Write<H>),
    /// A mirror's fetcher wants to append the source's batches.
    SourceFetch(SourceFetch<H>),
    /// A client wants to delete the records below this offset; `NONE` stands for all committed
    /// ones.
    Deletion(Offset, H::Deleter),
    Leader(LeaderEvent<H>),
    Follower(FollowerEvent<H>),
    Mirror(MirroringEvent),
}

/// An event for the leader of a mirror partition.
#[derive(Debug)]
pub enum MirroringEvent {
    /// The leader has found that its partition belongs to a mirror.
    Began(Lead),
    /// The partition no longer belongs to that mirror.
    Ended,
    /// An event for the mirror's state machine.
    Happened(MirrorEvent),
    /// The same, but it holds only once the whole log is committed.
    OnceCommitted(MirrorEvent),
    /// The log is about to be replaced by a successor, of which no follower has anything yet.
    LogReplaced,
    /// The response to [`crate::Effect::ResumeMirror`].
    Resumed,
    /// The response to [`crate::Effect::CheckCoordinators`]. `awaited` is one that has not
    /// finished, as its partition of `__transaction_state`.
    CoordinatorsChecked { leader_epoch: LeaderEpoch, awaited: Option<PartitionIndex> },
    /// The log has refused [`crate::Effect::FollowSourceStart`], because it was truncated first.
    SourceStartRefused { source_start: Offset, high_watermark: Offset },
    /// The response to [`crate::Effect::SetDeletionTimer`].
    DeletionTimeout,
    /// A drain has ended, and its stop is the next event.
    Drained,
}

/// An event for a leader.
#[derive(Debug)]
pub enum LeaderEvent<H: Handles> {
    /// The log has a write that waits for the followers.
    Appended { leader_epoch: LeaderEpoch, acks: Acks, result: AppendResult, writer: H::Writer },
    /// The log has refused such a write.
    AppendFailed {
        leader_epoch: LeaderEpoch,
        error: H::Error,
        /// Whether the batch skips sequence numbers of its producer.
        is_sequence_gap: bool,
        writer: H::Writer,
    },
    /// The log has grown by records for which nobody waits here.
    LogEndMoved,
    /// The log has refused a client's batch, because the disk is full.
    RefusedForSpace(BatchHeader),
    /// A producer got an error that it does not retry.
    ProducerFailed(ProducerId),
    /// The first batch of a transaction in this partition is about to be verified.
    VerificationBegins(BatchHeader, H::Verifier),
    /// A follower has reported where its log ends.
    PositionReported(PositionReport<H::Session>),
    /// The controller has responded to an [`crate::IsrRequest`], or failed to.
    IsrChangeEnded { number: u64, partition_epoch: PartitionEpoch, outcome: IsrOutcome },
    /// The log has recorded where this epoch begins.
    EpochStarted(LeaderEpoch),
    /// The log has deleted the records below `to`, or failed to.
    RecordsDeleted {
        leader_epoch: LeaderEpoch,
        result: Result<(), H::Error>,
        to: Offset,
        /// How long the followers may take to do the same.
        timeout_ms: i64,
        deleter: H::Deleter,
    },
    /// All parts of the leader have seen the last [`Event::Assigned`], so it can act on that.
    AssignmentApplied,
    /// Time has passed. See [`crate::Replica::needs_tick`].
    Tick,
    /// Something that happens only on a standby.
    Standby(StandbyEvent),
}

/// An event for a follower.
#[derive(Debug)]
pub enum FollowerEvent<H: Handles> {
    /// The leader has accepted this log's position, and sent what follows it.
    Fetched(Fetched<H>, H::Fetcher),
    /// The result of an [`crate::Effect::Copy`] that the engine completes.
    Copied { plan: CopyPlan, result: Result<CopiedTo, H::Error>, fetcher: H::Fetcher },
    /// The leader's log differs from this one.
    Diverged(Divergence, H::Fetcher),
    /// This log ends outside the leader's.
    OutOfRange {
        leader_epoch: LeaderEpoch,
        leader_log_start: Offset,
        /// The epoch in which the leader's log ends if it is empty, and otherwise `NONE`.
        last_epoch: LeaderEpoch,
        fetcher: H::Fetcher,
    },
    /// The leader has served everything from an offset on, so damage above it can be dropped.
    DamageReplaceable { leader_epoch: LeaderEpoch, from: Offset, fetcher: H::Fetcher },
    /// After a mirror's truncation, the whole log has to be replaced or emptied.
    Outdated { leader_epoch: LeaderEpoch, cut: LogCut, fetcher: H::Fetcher },
    /// The result of an [`crate::Effect::Truncate`].
    Truncated(Result<(), H::Error>, H::Fetcher),
}

/// A partition as the controller has decided it.
#[derive(Debug, Clone)]
pub struct Assignment {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub replicas: Vec<NodeId>,
    pub isr: BTreeSet<NodeId>,
    pub min_isr: MinIsr,
    /// The ISR that this node requested in this partition epoch, unless the outcome is known. Only
    /// the leader needs it.
    pub requested_isr: Option<BTreeSet<NodeId>>,
    /// Whether a member of the ISR is allowed to truncate committed records.
    pub members_may_truncate: bool,
    /// Whether the controller knows that this replica has lost records.
    pub is_loss_known: bool,
    /// Whether it belongs to a mirror, and the controller has not recorded its stop.
    pub is_read_only: bool,
}

/// The effective `min.insync.replicas` of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MinIsr {
    pub replicas: usize,
    /// Records below this offset were committed before a failover raised the minimum. They stay
    /// readable under a leader that starts with an older high watermark, however small its ISR is.
    pub applies_from: Offset,
}

impl MinIsr {
    /// The leader alone is enough.
    pub const ONE: MinIsr = MinIsr { replicas: 1, applies_from: Offset::ZERO };
}

/// Which acknowledgement a write waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// The leader's log has it (acks 0 and 1).
    Leader,
    /// Every member of the ISR has it, and there are at least min.insync.replicas of them.
    All,
    /// As `All`, but fails as soon as the ISR is too small, instead of waiting for it to grow. For
    /// the broker's own writes, which have no timeout.
    AllFailFast,
}

/// Where an appended batch landed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendResult {
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The broker's timestamp in milliseconds when the topic uses LogAppendTime, else −1.
    pub log_append_time: i64,
    /// First offset of the log.
    pub log_start: Offset,
}

/// The state of the leader's log that a follower's position was compared with. In another
/// leadership, or after a truncation, the same offset may hold different records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparedLog {
    pub leader_epoch: LeaderEpoch,
    /// How often the log had been truncated.
    pub truncations: u64,
}

/// A follower's position, from its Fetch or from its acknowledgement on a stream.
#[derive(Debug)]
pub struct PositionReport<S> {
    /// The state of the leader's log when the position was validated.
    pub compared: ComparedLog,
    /// The follower.
    pub replica: NodeId,
    /// The epoch of its broker's registration.
    pub broker_epoch: BrokerEpoch,
    pub log_end: Offset,
    /// The follower's log start offset; `NONE` if it has not said.
    pub log_start: Offset,
    /// The session that the partition is in.
    pub session: S,
}

/// What a leader has learned about its request for an ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsrOutcome {
    Accepted,
    /// The request has not taken effect, and never will.
    Refused,
    /// The response was lost, or the controller has a newer state, perhaps from this very request.
    Unknown,
}

/// The data that a follower received from its leader in one fetch.
#[derive(Debug)]
pub struct Fetched<H: Handles> {
    /// The leader epoch of the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The offset that was fetched from.
    pub from: Offset,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's first offset.
    pub log_start: Offset,
    /// The leader's epoch there, if the fetch began there too; otherwise `NONE`.
    pub start_epoch: LeaderEpoch,
    /// Whether `records` has any batch.
    pub has_batches: bool,
    /// Whether an epoch begins above `from` in the leader's log.
    pub has_later_epoch: bool,
    pub records: H::Records,
}

/// A follower's log just after an append.
#[derive(Debug, Clone, Copy)]
pub struct CopiedTo {
    pub log_end: Offset,
    /// How often the log had been truncated.
    pub truncations: u64,
}

/// A leader's response to a follower whose log differs from its own.
#[derive(Debug, Clone, Copy)]
pub struct Divergence {
    /// The leader epoch of the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The leader's largest epoch that is not above the follower's, and where it ends in the
    /// leader's log.
    pub common: EpochEnd,
    /// How far the leader's log may be committed.
    pub committed: Offset,
}

impl<H: Handles> From<LeaderEvent<H>> for Event<H> {
    fn from(event: LeaderEvent<H>) -> Event<H> {
        Event::Leader(event)
    }
}

impl<H: Handles> From<FollowerEvent<H>> for Event<H> {
    fn from(event: FollowerEvent<H>) -> Event<H> {
        Event::Follower(event)
    }
}

impl<H: Handles> From<MirroringEvent> for Event<H> {
    fn from(event: MirroringEvent) -> Event<H> {
        Event::Mirror(event)
    }
}
