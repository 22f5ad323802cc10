//! One replica of one partition, leader or follower. Its engine (`src/broker/replica/`) decides
//! who may write and what is committed. This actor passes messages to the engine, and
//! `partition/engine.rs` carries out the effects. The bytes belong to the log directory, whose
//! lease it holds.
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
pub(crate) mod isr_change;
pub(crate) mod min_isr;
pub(crate) mod mirror;
pub(crate) mod reads;
pub(crate) mod repair;
pub(crate) mod same_epochs;
pub(crate) mod waiters;

mod append;
mod callers;
mod damage;
mod deletions;
mod engine;
mod facts;
mod follower;
mod roles;
pub mod standby;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, Offset, TopicName};
use protocol::transaction::TransactionGuard;
use ractor::{ActorRef, RpcReplyPort};
use raft::MirrorStop;
use replica::{Event, FollowerEvent, LeaderEvent, LogCut, Replica, Settings};
use storage::epochs::EpochStart;
use storage::{CompactionReach, Lease, LogConfig, Origin, ReadView, RepairPlan, WholeSuccessor};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::callers::ActorHandles;
use self::mirror::services::MirrorServices;
use self::mirror::{MirrorInput, MirrorRunner};
use self::standby::message::PartitionStandbyMsg;
use self::standby::services::StandbyServices;
use crate::error::Error;
use crate::host::Host;
use crate::host::replica_reports::LEADER_REPORT_TIMEOUT;
use crate::limits::admission::AppendPermit;
use crate::runtime::clock::millis;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};
use isr_change::IsrChanges;

pub use self::follower_session::FollowerSession;
pub(crate) use callers::PositionCallback;
pub(crate) use handle::{
    Alignment, PartitionHandle, PartitionShared, PendingLease, RunningPartitions,
};
pub use replica::{Acks, AppendResult};
pub(crate) use replica::{ComparedLog, Divergence};

/// Longest interval between checks of the followers while there is something to check.
const TICK_MAX: Duration = Duration::from_millis(500);

/// Ticks are aligned to this many slots in each interval, so that busy partitions share wake-ups.
const TICK_SLOTS: u32 = 20;

/// Receives the result of a write.
type AppendReply = RpcReplyPort<Result<AppendResult, Error>>;

/// A write by a client or a coordinator.
#[derive(Debug)]
pub struct AppendRequest {
    /// Whole record batches, checked by the connection.
    pub batches: Bytes,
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

/// A follower's position, from its Fetch or from its acknowledgement on a stream.
pub(crate) type PositionReport = replica::PositionReport<FollowerSession>;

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
    /// Report where this replica's log ends, once the queued changes to it are done.
    Position(RpcReplyPort<Result<FollowerPosition, Error>>),
    /// An event for the engine of a leader, such as a follower's position.
    Leader(LeaderEvent<ActorHandles>),
    /// An event for the engine of a follower, such as batches from its leader.
    Follower(FollowerEvent<ActorHandles>),
    /// The image changed in something that affects this partition.
    ImageChanged,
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
    /// Replace the damaged batches of this replica's log.
    Repair(Box<RepairPlan>, RpcReplyPort<Result<(), Error>>),
    /// Replace this follower's log with a copy of its leader's.
    Replace {
        /// The epoch in which it was copied.
        leader_epoch: LeaderEpoch,
        /// `None` empties the log.
        successor: Option<WholeSuccessor>,
        /// The leader's high watermark, or else its log start.
        to: Offset,
        reply: RpcReplyPort<Result<FollowerPosition, Error>>,
    },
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
    /// Those that only a standby's partition needs.
    pub standby_services: Arc<dyn StandbyServices>,
    /// The state that survives the actor: the read view and its waiters.
    pub shared: Arc<PartitionShared>,
    /// The lease that was requested for this start.
    pub lease: Result<PendingLease, Error>,
}

/// The actor; everything mutable is in [`PartitionState`].
pub(crate) type Partition = WorkerActor<PartitionState>;

/// What the actor keeps about its log, besides the lease.
#[derive(Debug)]
struct LogUpkeep {
    /// The settings that were last passed to the log.
    config: LogConfig,
    /// Reads a log that was damaged before this actor started.
    recheck: Option<AbortOnDrop>,
    /// Restores the records that a recovery has set aside.
    salvage: Option<AbortOnDrop>,
    /// A follower's successor, while the engine decides whether it may replace the log.
    successor: Option<WholeSuccessor>,
    /// While this replica leads: the stop that made the partition writable, even if its mirror has
    /// been deleted since.
    last_stop: Option<Arc<MirrorStop>>,
}

impl LogUpkeep {
    /// Whether the log is damaged, or was so earlier and is still being read.
    fn is_damaged(&self, view: &ReadView) -> bool {
        self.recheck.is_some() || view.repair_start().is_some()
    }

    /// The stop that made the partition writable, if nothing has been appended since.
    fn stop_at_end(&self, view: &ReadView) -> Option<&MirrorStop> {
        self.last_stop.as_deref().filter(|stop| stop.log_end == view.log_end())
    }
}

/// The state of one incarnation of the actor.
#[derive(Debug)]
pub(crate) struct PartitionState {
    host: Arc<Host>,
    isr_changes: IsrChanges,
    mirror_services: Arc<dyn MirrorServices>,
    standby_services: Arc<dyn StandbyServices>,
    shared: Arc<PartitionShared>,
    lease: Lease,
    log: LogUpkeep,
    replica: Replica<ActorHandles>,
    /// Whether effects are being carried out. No effect may step the engine.
    is_stepping: bool,
    /// Whether another actor served the partition before, and may have refused writes.
    is_successor: bool,
    /// The tasks of the engine's mirror, for as long as it has one.
    mirror: Option<Box<MirrorRunner>>,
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
        let PartitionArgs { host, isr_changes, mirror_services, standby_services, shared, lease } =
            args;
        let (lease, log_config) = lease?.receive().await?;
        let is_successor = shared.view().is_some() || lease.view.log_end() > Offset::ZERO;
        let partition = myself.clone();
        shared.publish_view(&lease, move || send(&partition, PartitionMsg::LogChanged));

        let settings = Settings {
            me: host.node_id(),
            lag_max_ms: millis(host.config.timing.replica_lag_time_max),
            leader_report_timeout_ms: millis(LEADER_REPORT_TIMEOUT),
            is_successor,
            first_request_number: isr_changes.reserve_numbers(),
        };
        let mut state = PartitionState {
            host,
            isr_changes,
            mirror_services,
            standby_services,
            shared,
            lease,
            log: LogUpkeep {
                config: log_config,
                recheck: None,
                salvage: None,
                successor: None,
                last_stop: None,
            },
            replica: Replica::new(settings),
            is_stepping: false,
            is_successor,
            mirror: None,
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
        self.replica.observe_log(facts::log_bounds(&self.lease.view));

        match message {
            PartitionMsg::Append(append, reply) => self.on_append(append, reply),
            PartitionMsg::Appended { leader_epoch, acks, result, permit, reply, taken } => {
                self.on_appended(leader_epoch, acks, result, permit, reply);
                append::confirm_receipt(taken);
            }
            PartitionMsg::MirrorAppend { leader_epoch, fetched_from, batches, source, reply } => {
                standby::share_blocked_bytes(self);
                self.on_mirror_append(leader_epoch, fetched_from, batches, source, reply);
            }
            PartitionMsg::DeleteRecords(deletion) => {
                self.step(Event::Deletion(deletion.to, deletion))
            }
            PartitionMsg::Position(reply) => self.on_position(reply.into()),
            PartitionMsg::Leader(event) => self.step(event),
            PartitionMsg::Follower(event) => self.step(event),
            PartitionMsg::ImageChanged => self.on_image_changed(),
            PartitionMsg::EpochStarted { leader_epoch, result } => {
                self.on_epoch_started(leader_epoch, result);
            }
            PartitionMsg::Tick => {
                self.has_tick = false;
                self.step(LeaderEvent::Tick);
                standby::on_tick(self);
            }
            PartitionMsg::LogChanged => self.check_log()?,
            PartitionMsg::Rechecked => self.on_rechecked(),
            PartitionMsg::Repair(plan, reply) => self.on_repair(*plan, reply),
            PartitionMsg::Replace { leader_epoch, successor, to, reply } => {
                let has_successor = successor.is_some();
                self.log.successor = successor;
                let cut = if has_successor { LogCut::Replace(to) } else { LogCut::CopyAgain(to) };
                self.step(FollowerEvent::Outdated { leader_epoch, cut, fetcher: reply.into() });
                self.log.successor = None;
            }
            PartitionMsg::SalvageEnded => self.step(Event::SalvageEnded),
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
        if self.has_tick || !self.engine_needs_tick() {
            return;
        }
        let longest = self.host.config.timing.replica_lag_time_max / 2;
        let pause = longest.clamp(Duration::from_millis(1), TICK_MAX);
        self.has_tick = true;
        self.tasks
            .send_after(self.host.clock.align(pause, pause / TICK_SLOTS), PartitionMsg::Tick);
    }

    fn on_image_changed(&mut self) {
        let image = self.host.image();
        standby::swap::dispose_of_old_log(self, &image);
        self.take_role(&image);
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
        if config == self.log.config {
            return;
        }
        self.log.config = config.clone();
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
}

#[cfg(test)]
mod tests;
