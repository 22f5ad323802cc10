//! One replica of one partition, leader or follower. It decides which writes are accepted and what
//! is committed; the bytes belong to the log directory, whose lease it holds.
//!
//! The actor never touches a file: it casts commands to the log directory's writer and receives
//! the results as messages. Fetches bypass it: they read the partition's `ReadView`.
//!
//! `partition/append.rs` takes the writes of clients. `partition/mirror.rs` has the leader's part
//! of cluster mirroring (KIP-1279), and `partition/standby.rs` what only a standby needs.

mod follower_ranges;
mod follower_session;
pub(crate) mod full_disk;
pub(crate) mod handle;
mod isr;
pub(crate) mod isr_change;
pub(crate) mod min_isr;
pub(crate) mod mirror;
pub(crate) mod pending;
pub(crate) mod reads;
pub(crate) mod repair;
pub(crate) mod same_epochs;
pub(crate) mod waiters;

mod append;
mod damage;
mod follower;
mod leader;
mod roles;
mod set_aside_backoff;
pub mod standby;

use std::sync::Arc;
use std::time::Duration;

use ::mirror::producer_order::ProducerOrder;
use bytes::Bytes;
use protocol::batch::BatchHeader;
use protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, TopicName};
use protocol::transaction::TransactionGuard;
use ractor::{ActorRef, RpcReplyPort};
use storage::epochs::EpochStart;
use storage::{CompactionReach, Lease, LogConfig, Origin, RepairPlan};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::mirror::services::MirrorServices;
use self::mirror::{MirrorInput, MirrorRunner};
use self::set_aside_backoff::SetAsideBackoff;
use self::standby::PartitionStandby;
use self::standby::message::PartitionStandbyMsg;
use crate::error::Error;
use crate::host::Host;
use crate::limits::admission::AppendPermit;
use crate::runtime::crash_point::panic_point;
use crate::runtime::mailbox::respond;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};
use isr_change::{IsrChanges, IsrUnchanged};
use leader::LeaderState;

pub use self::follower_session::FollowerSession;
pub(crate) use follower::PositionCallback;
pub(crate) use handle::{PartitionHandle, PartitionShared, PendingLease, RunningPartitions};

/// Longest interval between checks of the followers while there is something to check.
const TICK_MAX: Duration = Duration::from_millis(500);

/// Ticks are aligned to this many slots in each interval, so that busy partitions share wake-ups.
const TICK_SLOTS: u32 = 20;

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

/// Receives the result of a write.
type AppendReply = RpcReplyPort<Result<AppendResult, Error>>;

/// A write by a client or a coordinator.
#[derive(Debug)]
pub struct AppendRequest {
    /// Whole record batches, checked by the connection.
    pub batches: Bytes,
    /// A client's batch as it was sent, if a mirror may forward it.
    pub original: Option<standby::OriginalBatch>,
    /// The kind of writer.
    pub origin: Origin,
    /// The acknowledgements that the response waits for.
    pub acks: Acks,
    /// The leader epoch the writer expects; `None` for clients, which do not name one.
    pub expected_epoch: Option<LeaderEpoch>,
    /// Keeps a delayed write out of its producer's next transaction.
    pub guard: TransactionGuard,
    /// The admission permit, held until the response.
    pub permit: AppendPermit,
    /// Receives the time at which the local append completed. From then on, the write waits only
    /// for the followers.
    pub taken: Option<oneshot::Sender<Instant>>,
}

/// The data that a follower received from its leader in one fetch.
#[derive(Debug)]
pub(crate) struct ReplicaAppend {
    /// The offset that was fetched from.
    pub fetched_from: Offset,
    /// The leader epoch of the fetch; outdated ones are dropped.
    pub leader_epoch: LeaderEpoch,
    /// Whole batches, untouched; may be empty.
    pub batches: Bytes,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's first offset.
    pub log_start: Offset,
    /// The epochs that begin in the leader's log from `fetched_from` on.
    pub newer_epochs: Vec<EpochStart>,
    /// How far compaction may have read in the leader's log; only entries above `fetched_from`.
    pub compacted: Vec<CompactionReach>,
}

/// A leader's response to a follower whose log differs from its own.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Divergence {
    /// The leader epoch of the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The leader's largest epoch that is not above the follower's, and where it ends in the
    /// leader's log.
    pub common: ::mirror::epochs::EpochEnd,
    /// How far the leader's log may be committed.
    pub committed: Offset,
}

/// The state of the leader's log that a follower's position was compared with. In another
/// leadership, or after a truncation, the same offset may hold different records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ComparedLog {
    pub leader_epoch: LeaderEpoch,
    /// How often the log had been truncated.
    pub truncations: u64,
}

/// A follower's position, from its Fetch or from its acknowledgement on a stream.
#[derive(Debug)]
pub(crate) struct PositionReport {
    /// The state of the leader's log when the position was validated.
    pub compared: ComparedLog,
    /// The follower.
    pub replica: NodeId,
    /// The epoch of its broker's registration.
    pub broker_epoch: BrokerEpoch,
    pub log_end: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The session that the partition is in.
    pub session: FollowerSession,
}

/// Whether a deletion of records requires `delete` in the topic's `cleanup.policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CleanupPolicyCheck {
    Enforce,
    Skip,
}

/// A request to delete records.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub cleanup_policy: CleanupPolicyCheck,
    /// The new log start; −1 stands for the high watermark.
    pub to: Offset,
    /// How long the followers may take.
    pub timeout: Duration,
    /// Receives the lowest log start of all live replicas, once that is at least `to`.
    pub reply: RpcReplyPort<Result<Offset, Error>>,
}

/// The bounds of the source's log, as of one fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceBounds {
    /// The source's log start offset.
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The source's leader epoch; `NONE` if unknown.
    pub leader_epoch: LeaderEpoch,
}

/// The end of a follower's log after an append or a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerPosition {
    /// One past the last offset.
    pub log_end: Offset,
    /// Epoch of the last batch, −1 in an empty log.
    pub last_epoch: LeaderEpoch,
}

/// Messages to a partition.
#[derive(Debug)]
pub(crate) enum PartitionMsg {
    /// A write by a client or a coordinator.
    Append(AppendRequest, RpcReplyPort<Result<AppendResult, Error>>),
    /// A client's batch is about to be verified with its transaction's coordinator.
    BeginVerification(BatchHeader, RpcReplyPort<Result<(), Error>>),
    /// The writer has finished an append of this leader.
    Appended {
        /// The leader epoch of the append. A result that arrives after the leadership was lost and
        /// regained says nothing about the current log.
        leader_epoch: LeaderEpoch,
        /// The acknowledgements that the append waits for.
        acks: Acks,
        /// Where it landed, or why it failed.
        result: Result<AppendResult, Error>,
        /// The admission permit, held until the response.
        permit: AppendPermit,
        /// The waiting caller; `None` if the writer's thread has already replied.
        reply: Option<RpcReplyPort<Result<AppendResult, Error>>>,
        /// See [`AppendRequest::taken`].
        taken: Option<oneshot::Sender<Instant>>,
    },
    /// The writer has refused a client's batch, because the disk is full.
    RefusedForSpace(BatchHeader),
    /// The writer has appended batches of the source cluster.
    LogEndMoved,
    /// Batches from the source cluster, appended by the leader with their offsets and bytes
    /// unchanged.
    MirrorAppend {
        /// The leader epoch in which the fetch was started.
        leader_epoch: LeaderEpoch,
        /// The log end that the fetch continued.
        fetched_from: Offset,
        /// Whole batches, untouched.
        batches: Bytes,
        /// The bounds of the source's log.
        source: SourceBounds,
        /// The log's position afterwards.
        reply: RpcReplyPort<Result<FollowerPosition, Error>>,
    },
    /// Delete the records below an offset, −1 for all committed ones.
    DeleteRecords(Deletion),
    /// The leader's log has deleted records, or failed to.
    RecordsDeleted {
        /// The leader epoch of the request.
        leader_epoch: LeaderEpoch,
        /// Whether the log has deleted them.
        result: Result<(), Error>,
        deletion: Deletion,
    },
    /// Report where this replica's log ends, once the queued changes to it are done.
    Position(RpcReplyPort<Result<FollowerPosition, Error>>),
    /// Batches from the leader.
    ReplicaAppend(ReplicaAppend, PositionCallback),
    /// The leader's and this follower's logs differ from here on.
    Diverged(Divergence, RpcReplyPort<Result<FollowerPosition, Error>>),
    /// The follower's log end is outside the leader's log: start over at the leader's log start.
    OutOfRange {
        /// The leader epoch of the fetch.
        leader_epoch: LeaderEpoch,
        /// First offset of the leader's log. If that log is empty, also its epoch; else `NONE`.
        leader_log_start: EpochStart,
        /// The log's position afterwards.
        reply: RpcReplyPort<Result<FollowerPosition, Error>>,
    },
    /// A follower has reported where its log ends.
    PositionReported(PositionReport),
    /// The image changed in something that affects this partition.
    ImageChanged,
    /// The controller responded to a request to change the ISR.
    IsrChangeEnded {
        /// The request's number.
        number: u64,
        /// The partition epoch that the request was based on.
        registration: PartitionEpoch,
        /// Refused and lost changes are requested again if they are still needed.
        result: Result<(), IsrUnchanged>,
    },
    /// The log has recorded the start of this leader's epoch, or failed to.
    EpochStarted {
        /// The new leader epoch.
        leader_epoch: LeaderEpoch,
        result: Result<(), Error>,
    },
    /// Time to check for lagging followers.
    Tick,
    /// The log closed itself after a failed write, or its damage has changed.
    LogChanged,
    /// A log that was damaged before this actor started has been read again.
    Rechecked,
    /// Drop the damaged part of this follower's log: the leader of the epoch has served everything
    /// from the offset on.
    DropDamaged(LeaderEpoch, Offset, RpcReplyPort<Result<FollowerPosition, Error>>),
    /// Replace the damaged batches of this replica's log.
    Repair(Box<RepairPlan>, RpcReplyPort<Result<(), Error>>),
    /// A mirror's log has restored as many of its set-aside records as it could.
    SalvageEnded,
    /// Input for the partition's mirror state machine.
    Mirror(MirrorInput),
    /// Something that happens only on a standby.
    Standby(PartitionStandbyMsg),
}

/// A partition's start arguments.
#[derive(Debug)]
pub(crate) struct PartitionArgs {
    pub host: Arc<Host>,
    /// The queue for ISR changes.
    pub isr_changes: IsrChanges,
    /// The services that a mirrored partition needs from the rest of the node.
    pub mirror_services: Arc<dyn MirrorServices>,
    /// The state that survives the actor: the read view and its waiters.
    pub shared: Arc<PartitionShared>,
    /// The lease that was requested for this start.
    pub lease: Result<PendingLease, Error>,
}

/// The actor; everything mutable is in [`PartitionState`].
pub(crate) type Partition = WorkerActor<PartitionState>;

/// The current role of this replica.
#[derive(Debug)]
pub(crate) enum Role {
    /// Takes writes and serves fetches.
    Leader(Box<LeaderState>),
    /// Copies from its leader.
    Follower {
        /// The leader's epoch, known from the image.
        leader_epoch: LeaderEpoch,
    },
    /// No replica here, not known yet, or unable to lead.
    Idle,
}

/// The state of one incarnation of the actor.
#[derive(Debug)]
pub(crate) struct PartitionState {
    host: Arc<Host>,
    isr_changes: IsrChanges,
    mirror_services: Arc<dyn MirrorServices>,
    shared: Arc<PartitionShared>,
    lease: Lease,
    /// The settings that were last passed to the log.
    log_config: LogConfig,
    role: Role,
    /// Counts the truncations in progress on a follower: each holds a clone.
    running_truncations: Arc<()>,
    /// Whether another actor served the partition before, and may have refused writes.
    is_successor: bool,
    /// The leader's high watermark in its last response to this follower, with the leader epoch
    /// and the number of this log's truncations at that time.
    last_committed: Option<(LeaderEpoch, u64, Offset)>,
    /// The epoch of the last leader that this follower reported to the controller as incomplete,
    /// and the time of the latest report.
    reported_leader: Option<(LeaderEpoch, Instant)>,
    /// `None` until this follower sets records aside.
    set_aside_backoff: Option<Box<SetAsideBackoff>>,
    /// Reads a log that was damaged before this actor started.
    recheck: Option<AbortOnDrop>,
    salvage: repair::Salvage,
    /// `None` for an ordinary partition, and while the runner handles an event: its effects may
    /// call back into this partition.
    mirror: Option<Box<MirrorRunner>>,
    standby: PartitionStandby,
    /// Keeps a producer's later batches from overtaking a refused one, on a mirror partition or
    /// after the disk was full. It is cleared whenever the leadership or the mirror's state
    /// machine ends.
    producer_order: ProducerOrder,
    /// Whether a tick is scheduled.
    has_tick: bool,
    myself: ActorRef<PartitionMsg>,
    tasks: Tasks<PartitionMsg>,
}

impl Worker for PartitionState {
    type Msg = PartitionMsg;
    type Args = PartitionArgs;

    async fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let PartitionArgs { host, isr_changes, mirror_services, shared, lease } = args;
        let (lease, log_config) = lease?.receive().await?;
        let is_successor = shared.view().is_some() || lease.view.log_end() > Offset::ZERO;
        let partition = myself.clone();
        shared.publish_view(&lease, move || send(&partition, PartitionMsg::LogChanged));
        let mut state = PartitionState {
            host,
            isr_changes,
            mirror_services,
            shared,
            lease,
            log_config,
            role: Role::Idle,
            running_truncations: Arc::default(),
            is_successor,
            last_committed: None,
            reported_leader: None,
            set_aside_backoff: None,
            recheck: None,
            salvage: repair::Salvage::NotTried,
            mirror: None,
            standby: PartitionStandby::default(),
            producer_order: ProducerOrder::default(),
            has_tick: false,
            myself,
            tasks,
        };
        standby::swap::commit_verified_records(&state);
        state.recheck_if_reported();
        state.on_image_changed();
        state.schedule_tick();
        Ok(state)
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        self.refresh_log_end();
        match message {
            PartitionMsg::Append(append, reply) => {
                panic_point("partition-append", self.topic());
                self.on_append(append, reply);
            }
            PartitionMsg::BeginVerification(batch, reply) => {
                respond(reply, self.on_begin_verification(&batch));
            }
            PartitionMsg::Appended { leader_epoch, acks, result, permit, reply, taken } => {
                self.on_appended(leader_epoch, acks, result, permit, reply);
                if let Some(taken) = taken {
                    // A caller that already has its response no longer listens.
                    let _ = taken.send(Instant::now());
                }
            }
            PartitionMsg::RefusedForSpace(batch) => self.on_refused_for_space(&batch),
            PartitionMsg::LogEndMoved => self.maybe_advance_high_watermark(),
            PartitionMsg::MirrorAppend { leader_epoch, fetched_from, batches, source, reply } => {
                self.on_mirror_append(leader_epoch, fetched_from, batches, source, reply);
            }
            PartitionMsg::DeleteRecords(deletion) => self.on_delete_records(deletion),
            PartitionMsg::RecordsDeleted { leader_epoch, result, deletion } => {
                self.on_records_deleted(leader_epoch, result, deletion);
            }
            PartitionMsg::Position(reply) => self.on_position(reply.into()),
            PartitionMsg::ReplicaAppend(append, reply) => self.on_replica_append(append, reply),
            PartitionMsg::Diverged(divergence, reply) => {
                self.on_diverged(divergence, reply.into())
            }
            PartitionMsg::OutOfRange { leader_epoch, leader_log_start, reply } => {
                self.on_out_of_range(leader_epoch, leader_log_start, reply.into());
            }
            PartitionMsg::PositionReported(report) => {
                if self.leading_epoch() == Some(report.compared.leader_epoch)
                    && self.lease.view.truncations() == report.compared.truncations
                {
                    self.on_position_report(&report);
                }
            }
            PartitionMsg::ImageChanged => self.on_image_changed(),
            PartitionMsg::IsrChangeEnded { number, registration, result } => {
                self.on_isr_change_ended(number, registration, result);
            }
            PartitionMsg::EpochStarted { leader_epoch, result } => {
                self.on_epoch_started(leader_epoch, result);
            }
            PartitionMsg::Tick => {
                self.has_tick = false;
                self.on_tick();
                standby::on_tick(self);
            }
            PartitionMsg::LogChanged => self.check_log()?,
            PartitionMsg::Rechecked => self.on_rechecked(),
            PartitionMsg::DropDamaged(epoch, from, reply) => {
                self.on_drop_damaged(epoch, from, reply.into());
            }
            PartitionMsg::Repair(plan, reply) => self.on_repair(*plan, reply),
            PartitionMsg::SalvageEnded => self.on_salvage_ended(),
            PartitionMsg::Mirror(input) => self.on_mirror(input),
            PartitionMsg::Standby(message) => standby::on_message(self, message),
        }
        standby::after_message(self);
        self.schedule_tick();
        Ok(())
    }
}

/// Sends a message to a partition. If its actor is gone, the successor does not need the message.
fn send(partition: &ActorRef<PartitionMsg>, message: PartitionMsg) {
    if partition.cast(message).is_err() {
        tracing::trace!("the partition's actor is gone");
    }
}

impl PartitionState {
    /// Schedules a tick if this partition has work that depends on time. Idle partitions need
    /// none.
    fn schedule_tick(&mut self) {
        if self.has_tick || !(self.leader_needs_tick() || self.standby.needs_tick()) {
            return;
        }
        let longest = self.host.config.timing.replica_lag_time_max / 2;
        let pause = longest.clamp(Duration::from_millis(1), TICK_MAX);
        self.has_tick = true;
        self.tasks
            .send_after(self.host.clock.align(pause, pause / TICK_SLOTS), PartitionMsg::Tick);
    }

    /// Fails the actor if its log closed itself: the lease of the restarted actor reopens the log.
    /// If that fails often enough, another replica leads. Otherwise reports its damage.
    fn check_log(&mut self) -> ActorResult {
        if self.lease.view.is_closed() {
            let log = self.lease.view.id();
            return Err(format!("the log of {log} closed itself and has to be reopened").into());
        }
        self.report_fault();
        self.on_mirror(MirrorInput::DamageChanged);
        Ok(())
    }

    /// Passes the current settings to the log if they have changed.
    fn configure_log(&mut self, image: &raft::MetadataImage) {
        let config = self.shared.log_config(&self.host, image);
        let Ok(log_dir) = self.host.log_dir() else { return };
        if config == self.log_config {
            return;
        }
        self.log_config = config.clone();
        let id = self.shared.id();
        let on_configured = move |result: Result<(), storage::Error>| {
            if let Err(error) = result {
                // The next lease passes the settings again.
                tracing::debug!(partition = %id, %error, "the log kept its old settings");
            }
        };
        log_dir.configure(&self.lease, config, Box::new(on_configured));
    }

    /// The topic's name.
    pub fn topic(&self) -> &TopicName {
        &self.shared.topic
    }

    /// The epoch this replica leads in, if it leads.
    pub fn leading_epoch(&self) -> Option<LeaderEpoch> {
        match &self.role {
            Role::Leader(leader) => Some(leader.epoch()),
            Role::Follower { .. } | Role::Idle => None,
        }
    }
}

#[cfg(test)]
mod tests;
