//! A mirror partition (KIP-1279) on its leader. Its state machine is a part of the engine
//! (`src/broker/replica/leader/mirroring.rs`). This file supplies its events, and has its tasks.
//!
//! | What the leader does | Where |
//! |---|---|
//! | It carries out each effect of the state machine. | `mirror/effects.rs` |
//! | It truncates the log to the last mirror epoch, in PREPARING. | `mirror/truncate.rs` |
//! | It copies a compacted log again that a truncation would break. | `mirror/recopy.rs` |
//! | It requests BumpLeaderEpochs, in EPOCH_FENCING. | `mirror/remote.rs` |
//! | It appends the source's batches, in MIRRORING. | `mirror/append.rs` |
//! | It aborts open transactions and appends MIRROR_PID_RESET, in STOPPING. | `mirror/stop.rs` |

pub(crate) mod confirmation;
pub(crate) mod copy_limit;
pub(crate) mod holes;
pub(super) mod log_start;
pub(crate) mod older_records;
pub(crate) mod own_keys;
pub(crate) mod own_log;
pub(crate) mod preview;
pub(crate) mod published;
pub(crate) mod removal;
pub(crate) mod services;
pub(crate) mod totals;

mod append;
mod demands;
mod doubted_keys;
pub(super) mod effects;
mod facts;
mod recopy;
mod remote;
mod source_repair;
pub(super) mod standby;
mod stop;
mod timer;
mod truncate;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mirror::machine::Lead;
use mirror::problem::Problem;
use mirror::retry::FailureRetries;
use mirror::{
    ControllerRecord, DesiredState, LeadershipEvent, MirrorEvent, MirroringState, PartitionMirror,
    SourceError, SourceEvent, StoredState, WriteAccess,
};
use protocol::backoff::Backoff;
use protocol::ids::{LeaderEpoch, MirrorIncarnation, Offset, ProducerId, TimestampMs};
use protocol::messages::describe_mirror_details_response::DelayedDeletion;
use ractor::{ActorRef, RpcReplyPort};
use raft::{MetadataImage, MirrorName, MirrorRole};
use replica::{Leader, LeaderEvent, MirroringEvent};
use storage::{Lease, ReadView, WholeSuccessor};

use self::demands::Demands;
use self::published::Publication;
use self::services::{MirrorServices, SourcePartition};
use self::timer::Timer;
use super::standby::report::PartitionStandbyReport;
use super::{PartitionMsg, PartitionShared, PartitionState};
use crate::host::Host;
use crate::runtime::clock::millis;
use crate::runtime::mailbox::respond;
use crate::runtime::tasks::{AbortOnDrop, Tasks};

/// Input for the mirror state machine of a partition.
#[derive(Debug)]
pub enum MirrorInput {
    /// From a fetcher, for one leader epoch.
    Event {
        /// The epoch given to StartFetching.
        leader_epoch: LeaderEpoch,
        event: MirrorEvent,
    },
    /// The result of something that a leadership has started. Later leaderships ignore it.
    Outcome {
        /// The generation of that leadership.
        generation: u64,
        event: MirroringEvent,
    },
    /// The state machine's timer has fired. A replaced one is ignored.
    Timeout {
        /// The generation of the leadership that set it.
        generation: u64,
        number: u64,
    },
    /// The log's successor is whole. Without one, the log has turned out to need it.
    Recopy {
        /// The generation of the leadership that truncates the log.
        generation: u64,
        successor: Option<WholeSuccessor>,
    },
    /// The mirror's actor was restarted and fetches nothing yet.
    MirrorRestarted,
    /// An operator requested the current desired state again: a FAILED partition retries at once.
    RetryNow,
    /// An operator allows a partition that cannot follow its source to discard the conflicting
    /// records.
    Discard,
    /// The source has deleted or replaced the topic. Only a FAILED partition needs this, because
    /// the others query the source themselves.
    TopicGone(SourceError),
    /// A producer got an error that it does not retry.
    WriteFailed(ProducerId),
    /// Damage has appeared in the log, or may be gone.
    DamageChanged,
    /// Request for a report on the partition.
    Describe(RpcReplyPort<MirrorReport>),
}

/// A change of the log that removes records.
#[derive(Debug, Clone, Copy)]
pub enum LogChange {
    /// Removes all records from this offset on.
    Truncate(Offset),
    /// Removes all records, and restarts the log at this offset.
    Reset(Offset),
}

impl LogChange {
    /// Where the log ends afterwards.
    fn offset(self) -> Offset {
        match self {
            LogChange::Truncate(to) | LogChange::Reset(to) => to,
        }
    }
}

/// A leader's report about its mirror partition.
#[derive(Debug, Clone)]
pub struct MirrorReport {
    pub state: MirroringState,
    /// See [`PartitionMirror::is_settled`].
    pub is_settled: bool,
    /// The newest state that is stored in `__mirror_state`, if the machine has one.
    pub row: Option<StoredState>,
    /// One past the last offset.
    pub log_end: Offset,
    /// One past the last offset that consumers can read.
    pub high_watermark: Offset,
    /// Where the oldest open transaction begins, or else the high watermark.
    pub last_stable_offset: Offset,
    /// Why copying failed permanently. The leader still remembers it after a stop.
    pub failure: Option<Problem>,
    /// Records that the source has deleted, but that the mirror's deletion delay still keeps.
    pub delayed_deletion: DelayedDeletion,
    /// The log's offset range when this leader last stopped copying it.
    pub offsets_at_stop: Option<Range<Offset>>,
    pub standby: PartitionStandbyReport,
}

/// Carries out the effects of a partition's mirror state machine, and owns their tasks.
#[derive(Debug)]
pub struct MirrorRunner {
    host: Arc<Host>,
    services: Arc<dyn MirrorServices>,
    shared: Arc<PartitionShared>,
    lease: Lease,
    partition: ActorRef<PartitionMsg>,
    tasks: Tasks<PartitionMsg>,
    /// The source's partition that this one copies.
    source: SourcePartition,
    mirror: MirrorName,
    /// The incarnation of the topic: stored states of an earlier one do not apply to this
    /// partition.
    incarnation: MirrorIncarnation,
    leader_epoch: LeaderEpoch,
    desired: DesiredState,
    record: ControllerRecord,
    truncation: Option<truncate::PendingTruncation>,
    recopy: Option<recopy::Recopy>,
    /// Generation of this leadership: outcomes of an earlier one's effects are dropped.
    generation: u64,
    timer: Timer,
    /// Whether the machine has handled an event since the timer and the report were updated.
    has_moved: bool,
    /// When this leader began to stop mirroring.
    stopping_since: Option<TimestampMs>,
    /// See [`MirrorReport::failure`].
    failure: Option<Problem>,
    /// Keeps the report alive that `shared` refers to.
    published: Option<Arc<Publication>>,
    /// The task that starts fetching as soon as the mirror's actor runs.
    fetching: Option<AbortOnDrop>,
    /// The comparison with the source's log, while the machine waits for it.
    comparison: Option<AbortOnDrop>,
    /// The task that fetches damaged batches from the source again.
    source_repair: Option<AbortOnDrop>,
    /// The task that records the stop with the controller, and its leader epoch.
    recording: Option<(LeaderEpoch, AbortOnDrop)>,
}

impl MirrorRunner {
    /// Returns `None` for an ordinary partition.
    fn new(
        partition: &PartitionState,
        role: &MirrorRole,
        incarnation: MirrorIncarnation,
        leader_epoch: LeaderEpoch,
    ) -> Option<Box<Self>> {
        let Demands { mirror, desired, record } =
            demands_of(&partition.host, role, &partition.lease.view)?;
        let image = partition.host.image();
        let id = partition.shared.id();

        Some(Box::new(MirrorRunner {
            source: SourcePartition::of(&image, image.logs().by_id(id.topic_id)?, id.partition),
            host: Arc::clone(&partition.host),
            services: Arc::clone(&partition.mirror_services),
            shared: Arc::clone(&partition.shared),
            lease: partition.lease.clone(),
            partition: partition.myself.clone(),
            tasks: partition.tasks.clone(),
            mirror,
            incarnation,
            leader_epoch,
            desired,
            record,
            has_moved: false,
            generation: partition.host.entropy.next_u64(),
            truncation: None,
            recopy: None,
            timer: Timer::default(),
            stopping_since: None,
            failure: None,
            published: None,
            fetching: None,
            recording: None,
            comparison: None,
            source_repair: None,
        }))
    }

    /// The name of the partition's mirror.
    pub(super) fn name(&self) -> &MirrorName {
        &self.mirror
    }

    fn report(&self, partition: &PartitionState) -> MirrorReport {
        let machine = partition.replica.mirror();
        MirrorReport {
            standby: standby::report(partition),
            state: machine.state(),
            is_settled: machine.is_settled(),
            row: machine.row().cloned(),
            failure: self.failure.clone(),
            delayed_deletion: self.delayed_deletion(partition),
            offsets_at_stop: partition.replica.leader().and_then(Leader::offsets_at_stop),
            high_watermark: self.lease.view.high_watermark(),
            last_stable_offset: self.lease.view.last_stable_offset(),
            log_end: self.lease.view.log_end(),
        }
    }

    /// Ends the work that the machine's new state no longer needs, and publishes that state.
    fn on_moved(&mut self, machine: &PartitionMirror, has_source_failed: bool) {
        self.has_moved = true;
        self.published = None;
        if !matches!(machine.state(), MirroringState::Mirroring | MirroringState::EpochFencing) {
            self.shared.copy_limit.reset();
        }
        if machine.truncation_epoch().is_none() {
            self.truncation = None;
            if self.recopy.take().is_some() {
                self.shared.holes.set_obstacle(None);
            }
        }
        if has_source_failed || !machine.is_comparing() {
            self.comparison = None;
        }

        self.measure_failover(machine);
        self.record_failure(machine);
        standby::after_transition(self, machine);
    }

    /// Remembers why copying failed permanently. A refused start is ignored: nothing was being
    /// copied.
    fn record_failure(&mut self, machine: &PartitionMirror) {
        if !matches!(machine.state(), MirroringState::Stopping | MirroringState::Stopped) {
            let failed = machine.row().filter(|row| {
                let was_copying = row.previous == MirroringState::Mirroring || row.has_diverged;
                row.state == MirroringState::Failed && was_copying && row.attempt < 0
            });
            self.failure = failed.and_then(|row| row.reason.clone());
        }
    }

    /// Measures how long a stop takes, until clients can write.
    fn measure_failover(&mut self, machine: &PartitionMirror) {
        let now = self.host.clock.now();
        if machine.state() == MirroringState::Stopping {
            self.stopping_since.get_or_insert(now);
        } else if matches!(machine.write_access(), WriteAccess::Allowed)
            && let Some(since) = self.stopping_since.take()
        {
            let took = Duration::from_millis(u64::try_from(now.0 - since.0).unwrap_or(0));
            self.shared.mirror_totals.set_last_failover(took);
        }
    }
}

/// What the metadata demands of a partition with this log; `None` for an ordinary partition.
fn demands_of(host: &Host, role: &MirrorRole, log: &ReadView) -> Option<Demands> {
    let mut demands = Demands::of(host, role)?;

    if let MirrorRole::Mirroring { mirror, last_stop, .. } = role {
        let stop =
            last_stop.as_deref().filter(|stop| demands::has_same_source(host, mirror, stop));
        demands.record = super::standby::demands::with_failback(demands.record, host, stop, log);
    }
    Some(demands)
}

/// The retry policy from the broker's `mirror.failed.retry.*` settings.
fn retry_policy(config: &config::MirrorBrokerConfig) -> FailureRetries {
    FailureRetries {
        backoff: Backoff::new(
            millis(config.failed_retry_initial_backoff),
            millis(config.failed_retry_max_backoff),
        ),
        attempts_max: i16::try_from(config.failed_retry_max_attempts).unwrap_or(i16::MAX),
    }
}

impl PartitionState {
    /// Handles input for the mirror, if this replica leads one.
    pub(super) fn on_mirror(&mut self, input: MirrorInput) {
        let Some(runner) = &mut self.mirror else { return };

        match input {
            MirrorInput::Event { leader_epoch, event } => {
                if leader_epoch == runner.leader_epoch {
                    self.feed(event);
                }
            }
            MirrorInput::Outcome { generation, event } => {
                if generation == runner.generation {
                    self.step(event);
                }
            }
            MirrorInput::Timeout { generation, number } => {
                if generation == runner.generation && runner.timer.is_current(number) {
                    self.feed(MirrorEvent::TimerFired);
                }
            }
            MirrorInput::Recopy { generation, successor } => {
                if generation == runner.generation
                    && recopy::on_progress(runner, self.replica.mirror(), successor)
                {
                    self.feed(MirrorEvent::TimerFired);
                }
            }
            MirrorInput::MirrorRestarted => {
                let machine = self.replica.mirror();
                if machine.state() == MirroringState::Mirroring && !machine.is_repairing() {
                    runner.start_fetching(runner.leader_epoch);
                }
            }
            MirrorInput::RetryNow => {
                let MirrorRunner { desired, record, .. } = **runner;
                if runner.follows_truncation() {
                    self.feed(LeadershipEvent::DiscardAllowed);
                }
                self.feed(LeadershipEvent::ControllerChanged { desired, record });
            }
            MirrorInput::Discard => self.feed(LeadershipEvent::DiscardAllowed),
            MirrorInput::TopicGone(error) => {
                if self.replica.mirror().state() == MirroringState::Failed {
                    self.feed(SourceEvent::Failed(error));
                }
            }
            MirrorInput::WriteFailed(producer) => self.step(LeaderEvent::ProducerFailed(producer)),
            MirrorInput::DamageChanged => runner.repair_from_source(),
            MirrorInput::Describe(reply) => {
                if let Some(runner) = &self.mirror {
                    respond(reply, runner.report(self));
                }
            }
        }
    }

    fn feed(&mut self, event: impl Into<MirrorEvent>) {
        self.step(MirroringEvent::Happened(event.into()));
    }

    pub(super) fn on_mirror_moved(&mut self, was_truncated: bool, has_source_failed: bool) {
        if was_truncated {
            self.shared.copy_limit.reset();
        }
        if let Some(runner) = &mut self.mirror {
            runner.on_moved(self.replica.mirror(), has_source_failed);
        }
    }

    /// Updates the timer and the report once no more events follow at once.
    pub(super) fn after_mirror_steps(&mut self) {
        if let Some(runner) = &mut self.mirror
            && std::mem::take(&mut runner.has_moved)
        {
            runner.start_timer();
            self.publish_report();
        }
    }

    /// Publishes the report, or withdraws it while the machine is between two lasting states.
    fn publish_report(&mut self) {
        let machine = self.replica.mirror();
        let is_lasting = machine.write_access() == WriteAccess::Allowed
            || matches!(machine.state(), MirroringState::Mirroring | MirroringState::Paused);
        let publication = self.mirror.as_ref().filter(|_| is_lasting).map(|runner| Publication {
            report: runner.report(self),
            leader_epoch: runner.leader_epoch,
            is_forwarding: self.replica.leader().and_then(Leader::forwarding).is_some(),
        });

        if let Some(runner) = &mut self.mirror {
            runner.published = publication.map(|new| self.shared.published.publish(new));
        }
    }

    /// Keeps the machine in step with the image while this replica leads. `is_handover` says that
    /// it has just taken over from an earlier leader.
    pub(super) fn on_mirror_lead(
        &mut self,
        image: &MetadataImage,
        role: &MirrorRole,
        leader_epoch: LeaderEpoch,
        is_handover: bool,
    ) {
        super::standby::on_lead(self, image, role, is_handover);

        let incarnation = image.mirror_incarnation(self.shared.topic_id);
        if let Some(runner) = &self.mirror {
            let demands = demands_of(&self.host, role, &self.lease.view).filter(|demands| {
                demands.mirror == runner.mirror && incarnation == runner.incarnation
            });
            match demands {
                Some(demands) => return self.on_mirror_changed(&demands, leader_epoch),
                None => self.step(MirroringEvent::Ended),
            }
        }

        if let Some(runner) = MirrorRunner::new(self, role, incarnation, leader_epoch) {
            let MirrorRunner { desired, record, generation: jitter_seed, .. } = *runner;
            let retries = retry_policy(&self.host.config.mirror);
            self.mirror = Some(runner);
            self.step(MirroringEvent::Began(Lead {
                leader_epoch,
                desired,
                record,
                jitter_seed,
                retries,
            }));
        }
    }

    /// The image may have changed the partition's mirroring, or raised its leader epoch.
    fn on_mirror_changed(&mut self, demands: &Demands, leader_epoch: LeaderEpoch) {
        if demands.desired == DesiredState::Stopped
            && self.mirror.as_ref().is_some_and(|runner| runner.desired == DesiredState::Active)
            && log_start::drained_mirror(&self.host.image(), self.shared.topic_id).is_some()
        {
            self.step(MirroringEvent::Drained);
        }

        if let Some(runner) = &mut self.mirror
            && leader_epoch > runner.leader_epoch
        {
            runner.leader_epoch = leader_epoch;
            self.feed(LeadershipEvent::LeaderEpochRaised { leader_epoch });
        }

        let Demands { desired, record, .. } = *demands;
        if let Some(runner) = &mut self.mirror
            && (desired, record) != (runner.desired, runner.record)
        {
            runner.desired = desired;
            runner.record = record;
            self.feed(LeadershipEvent::ControllerChanged { desired, record });
        }

        // A stop waits for a truncation, but must not wait for the source.
        let is_copying_again = self.mirror.as_ref().is_some_and(|runner| runner.recopy.is_some());
        if is_copying_again && desired == DesiredState::Stopped {
            self.feed(MirrorEvent::TimerFired);
        }

        self.publish_report();
    }
}
