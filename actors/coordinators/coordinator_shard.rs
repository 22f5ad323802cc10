//! One coordinator for one partition of an internal topic that this node leads: it loads the state
//! machine, passes it requests, and executes its decisions. It decides nothing itself and touches
//! no file: its partition does the appends.
//!
//! A shard is loading or serving. It loads again after an append that failed but may have been
//! written, because log and state machine may then differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::machine::Effects;
use coordinator::{CoordinatorEffect, EffectToken, Machine, RequestId};
use futures_util::FutureExt;
use futures_util::future::Either;
use net::Grant;
use net::task;

use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use protocol::transaction::TransactionGuard;
use ractor::{ActorRef, RpcReplyPort};
use storage::Origin;

use super::ShardKind;
use super::appends::{AppendEnd, Reports};
use super::batches;
use super::load;
use super::load_source::LoadSource;
use super::sender::CommandSender;
use super::shard_machine::{Callees, ShardMachine};
use super::stale::Stale;
use super::timers::Timers;
use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::limits::admission::AppendPermit;
use crate::partition::{Acks, AppendRequest, AppendResult, PartitionHandle};
use crate::runtime::mailbox::respond;
use crate::runtime::retries::Retries;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

/// Pauses before another attempt to remove stale data.
const REMOVAL_RETRIES: Retries = Retries::doubling_ms(1_000, 60_000);

/// Receives the response to a request.
pub type ShardReply<M> = RpcReplyPort<Result<<M as Machine>::Response, Error>>;

/// Messages to a shard.
pub enum CoordinatorShardMsg<M: ShardMachine> {
    /// A request for the state machine.
    Request {
        command: M::Command,
        /// `None` for the cluster's own commands.
        sender: Option<CommandSender>,
        /// Admission, held until the response.
        permit: Grant,
        /// Receives the response, at once or much later.
        reply: ShardReply<M>,
    },
    /// Reply whether the log has been loaded.
    IsLoaded { reply: RpcReplyPort<bool> },
    /// Reply with the leader epoch that the shard knows of.
    LeaderEpoch { reply: RpcReplyPort<LeaderEpoch> },
    /// The log has been loaded.
    Loaded {
        /// The generation of the load.
        generation: u64,
        /// The state machine rebuilt from the log.
        machine: Box<M>,
    },
    /// An append has ended.
    AppendEnded {
        /// The generation in which it was made.
        generation: u64,
        /// Which append.
        token: EffectToken,
        outcome: AppendEnd,
    },
    /// A call of the state machine has ended.
    CallEnded {
        /// The generation in which it was made.
        generation: u64,
        /// Which call.
        token: EffectToken,
        result: M::CallResult,
    },
    /// The earliest timer is due.
    TimerTimeout {
        /// The generation in which it was set.
        generation: u64,
    },
    /// This node leads the partition in a new leader epoch.
    LeaderEpochChanged {
        /// The new epoch.
        leader_epoch: LeaderEpoch,
        /// No other node can have led in between.
        continued: bool,
    },
    /// The image changed: remove data that is no longer used.
    RemoveStale(Arc<Stale>),
    /// Remove the stale data that could not be removed before.
    RemovalDue,
    /// This node no longer leads the partition: complete pending requests, and stop.
    Resign,
}

/// A shard's start arguments.
#[derive(Debug, Clone)]
pub struct CoordinatorShardArgs {
    /// The shard's partition, the epoch it leads in, and an earlier incarnation's appends in
    /// progress.
    pub source: LoadSource,
    pub callees: Callees,
}

/// The actor; everything mutable is in [`CoordinatorShardState`].
pub type CoordinatorShard<M> = WorkerActor<CoordinatorShardState<M>>;

/// The state of one incarnation.
pub struct CoordinatorShardState<M: ShardMachine> {
    host: Arc<Host>,
    source: LoadSource,
    callees: Callees,
    myself: ActorRef<CoordinatorShardMsg<M>>,
    tasks: Tasks<CoordinatorShardMsg<M>>,
    phase: Phase<M>,
    /// Load generation; events from earlier loads are ignored.
    generation: u64,
    waiting: BTreeMap<RequestId, PendingRequest<M>>,
    last_request: u64,
    /// Stale data whose removal is in progress.
    removing: BTreeMap<RequestId, Arc<Stale>>,
    /// Stale data to remove: once the log is loaded, or after a pause if an attempt failed. A
    /// restarted actor starts without it and scans for whatever the image no longer has.
    to_remove: Vec<Arc<Stale>>,
    next_removal: Option<AbortOnDrop>,
    removal_retries: Retries,
}

enum Phase<M: ShardMachine> {
    Loading { _task: AbortOnDrop },
    Serving(Box<Serving<M>>),
}

struct Serving<M: ShardMachine> {
    machine: M,
    timers: Timers<M::Timer>,
    reports: Reports,
    /// The tasks for calls. They end with the state machine that waits for them.
    tasks: BTreeMap<EffectToken, AbortOnDrop>,
    /// The scheduled wake-up, and when it comes.
    wake: Option<(TimestampMs, AbortOnDrop)>,
    _background: Option<AbortOnDrop>,
    /// Tells the handlers of commits since when a group coordinator serves.
    _since: Option<Arc<TimestampMs>>,
}

struct PendingRequest<M: ShardMachine> {
    reply: ShardReply<M>,
    /// Counts against the shard's request limit.
    _permit: Grant,
}

impl<M: ShardMachine> Worker for CoordinatorShardState<M> {
    type Msg = CoordinatorShardMsg<M>;
    type Args = CoordinatorShardArgs;

    async fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let generation = 1;
        Ok(CoordinatorShardState {
            host: Arc::clone(&args.source.host),
            source: args.source.clone(),
            callees: args.callees,
            phase: start_load(args.source, &tasks, generation),
            myself,
            tasks,
            generation,
            waiting: BTreeMap::new(),
            last_request: 0,
            removing: BTreeMap::new(),
            to_remove: Vec::new(),
            next_removal: None,
            removal_retries: REMOVAL_RETRIES,
        })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        match message {
            CoordinatorShardMsg::Request { command, sender, permit, reply } => match sender {
                None => self.on_request(command, permit, reply),
                Some(sender) if sender.must_wait() => {
                    self.defer(command, sender, permit, reply);
                }
                Some(sender) => sender.run(|| self.on_request(command, permit, reply)),
            },
            CoordinatorShardMsg::IsLoaded { reply } => {
                respond(reply, matches!(self.phase, Phase::Serving(_)));
            }
            CoordinatorShardMsg::LeaderEpoch { reply } => respond(reply, self.source.leader_epoch),
            CoordinatorShardMsg::Loaded { generation, machine } => {
                self.on_loaded(generation, *machine);
            }
            CoordinatorShardMsg::AppendEnded { generation, token, outcome } => {
                self.on_append_ended(generation, token, outcome);
            }
            CoordinatorShardMsg::CallEnded { generation, token, result } => {
                self.on_call_ended(generation, token, result);
            }
            CoordinatorShardMsg::TimerTimeout { generation } => self.on_timer_timeout(generation),
            CoordinatorShardMsg::LeaderEpochChanged { leader_epoch, continued } => {
                self.on_leader_epoch_changed(leader_epoch, continued);
            }
            CoordinatorShardMsg::RemoveStale(stale) => self.remove_stale(stale),
            CoordinatorShardMsg::RemovalDue => self.remove_all_stale(),
            CoordinatorShardMsg::Resign => {
                self.resign();
                self.myself.stop(None);
            }
        }
        Ok(())
    }
}

fn start_load<M: ShardMachine>(
    source: LoadSource,
    tasks: &Tasks<CoordinatorShardMsg<M>>,
    generation: u64,
) -> Phase<M> {
    let task = tasks.spawn(async move {
        CoordinatorShardMsg::Loaded { generation, machine: load::load::<M>(&source).await }
    });
    Phase::Loading { _task: AbortOnDrop::new(task) }
}

impl<M: ShardMachine> CoordinatorShardState<M> {
    /// Has a request return once it is its sender's turn. The shard serves others meanwhile.
    fn defer(
        &self,
        command: M::Command,
        mut sender: CommandSender,
        permit: Grant,
        reply: ShardReply<M>,
    ) {
        self.tasks.spawn(async move {
            sender.wait_for_turn().await;
            // Its client has given up, and may have made later changes since.
            if reply.is_closed() {
                return None;
            }
            Some(CoordinatorShardMsg::Request { command, sender: Some(sender), permit, reply })
        });
    }

    fn on_request(&mut self, command: M::Command, permit: Grant, reply: ShardReply<M>) {
        let Phase::Serving(serving) = &mut self.phase else {
            return respond(reply, Err(ActorRefusal::CoordinatorLoading.into()));
        };
        let now = self.host.clock.wall_time();
        let mut effects = Vec::new();
        for command in M::prerequisite(&self.source, &command).into_iter().chain([command]) {
            self.last_request += 1;
            effects.extend(serving.machine.handle(now, RequestId(self.last_request), command));
        }
        let request = RequestId(self.last_request);
        self.waiting.insert(request, PendingRequest { reply, _permit: permit });
        self.execute(effects);
    }

    fn on_loaded(&mut self, generation: u64, mut machine: M) {
        if generation != self.generation {
            return;
        }
        if self.host.peers.neighbours().journal().is_some()
            && let Some(events) = machine.events()
        {
            events.enable();
        }

        let background = M::background(&self.source, &self.callees);
        let background = background.map(|work| self.tasks.spawn_background(work));
        let since = (M::KIND == ShardKind::Group).then(|| {
            let shard = self.source.partition.partition;
            self.host.copied_groups.note_coordinator(shard, self.host.clock.now())
        });
        let mut serving = Box::new(Serving {
            machine,
            timers: Timers::new(),
            reports: Reports::default(),
            tasks: BTreeMap::new(),
            wake: None,
            _background: background.map(AbortOnDrop::new),
            _since: since,
        });
        let effects = serving.machine.on_loaded(self.host.clock.wall_time());
        self.phase = Phase::Serving(serving);
        self.execute(effects);

        self.to_remove.retain(|stale| matches!(**stale, Stale::Topics(_)));
        self.to_remove.push(Arc::new(Stale::Anything));
        self.remove_all_stale();
    }

    fn remove_all_stale(&mut self) {
        self.next_removal = None;
        for stale in std::mem::take(&mut self.to_remove) {
            self.remove_stale(stale);
        }
    }

    /// Removes stale data, once the log is loaded.
    fn remove_stale(&mut self, stale: Arc<Stale>) {
        let Phase::Serving(serving) = &mut self.phase else {
            return self.to_remove.push(stale);
        };
        if let Some(command) = serving.machine.remove_stale(&self.host, &stale) {
            self.last_request += 1;
            let request = RequestId(self.last_request);
            self.removing.insert(request, stale);
            let effects = serving.machine.handle(self.host.clock.wall_time(), request, command);
            self.execute(effects);
        }
    }

    fn remove_later(&mut self, stale: Arc<Stale>) {
        self.to_remove.push(stale);
        if self.next_removal.is_some() {
            return;
        }
        let pause = self.removal_retries.next_pause();
        let timer = self.tasks.send_after(pause, CoordinatorShardMsg::RemovalDue);
        self.next_removal = Some(AbortOnDrop::new(timer));
    }

    fn on_append_ended(&mut self, generation: u64, token: EffectToken, outcome: AppendEnd) {
        if generation != self.generation {
            return;
        }
        if let Phase::Serving(serving) = &mut self.phase {
            serving.reports.end(token, outcome);
        }
        while let Phase::Serving(serving) = &mut self.phase
            && let Some((token, outcome)) = serving.reports.pop()
        {
            let result = match outcome {
                AppendEnd::Committed => Ok(()),
                AppendEnd::Refused(code) => Err(code),
                AppendEnd::Unknown(code) => {
                    tracing::info!(
                        kind = ?M::KIND, partition = %self.source.partition, ?code,
                        "an append may or may not be in the log: reloading the coordinator"
                    );
                    return self.reload();
                }
            };
            let effects = serving.machine.on_appended(self.host.clock.wall_time(), token, result);
            self.execute(effects);
        }
    }

    fn on_call_ended(&mut self, generation: u64, token: EffectToken, result: M::CallResult) {
        if generation == self.generation
            && let Phase::Serving(serving) = &mut self.phase
        {
            serving.tasks.remove(&token);
            let now = self.host.clock.wall_time();
            let effects = serving.machine.on_call_ended(now, token, result);
            self.execute(effects);
        }
    }

    fn on_timer_timeout(&mut self, generation: u64) {
        if generation != self.generation {
            return;
        }
        if let Phase::Serving(serving) = &mut self.phase {
            serving.wake = None;
        }
        let now = self.host.clock.running();
        while let Phase::Serving(serving) = &mut self.phase
            && let Some(timer) = serving.timers.pop_due(now)
        {
            let effects = serving.machine.on_timer(self.host.clock.wall_time(), timer);
            self.execute(effects);
        }
        self.schedule_wake();
    }

    fn on_leader_epoch_changed(&mut self, leader_epoch: LeaderEpoch, continued: bool) {
        self.source.leader_epoch = leader_epoch;
        if let Phase::Serving(serving) = &self.phase
            && continued
            && serving.reports.is_empty()
        {
            return;
        }
        self.reload();
    }

    /// Completes pending requests and loads the log again.
    fn reload(&mut self) {
        self.resign();
        self.generation += 1;
        self.phase = start_load(self.source.clone(), &self.tasks, self.generation);
    }

    /// Completes all pending requests, and keeps unfinished removals for the next load.
    fn resign(&mut self) {
        self.to_remove.extend(std::mem::take(&mut self.removing).into_values());
        if let Phase::Serving(serving) = &mut self.phase {
            for effect in serving.machine.on_resigned() {
                if let CoordinatorEffect::Reply { to, response } = effect {
                    self.reply(to, response);
                }
            }
        }
        for waiting in std::mem::take(&mut self.waiting).into_values() {
            respond(waiting.reply, Err(ActorRefusal::NotCoordinator.into()));
        }
    }

    fn execute(&mut self, effects: Effects<M>) {
        // Before the replies, so that an event precedes the requests that follow from it.
        if let Some(journal) = self.host.peers.neighbours().journal()
            && let Phase::Serving(serving) = &mut self.phase
            && let Some(events) = serving.machine.events()
        {
            journal.add_coordinator_events(self.host.node_id(), events.take());
        }

        for effect in effects {
            match effect {
                CoordinatorEffect::Append { records, token } => {
                    let batches = batches::encode(&records, self.host.clock.wall_time());
                    self.append(batches, TransactionGuard::None, token);
                }
                CoordinatorEffect::AppendTransactional { append, token } => {
                    let (batches, guard) =
                        batches::encode_transactional(&append, self.host.clock.wall_time());
                    self.append(batches, guard, token);
                }
                CoordinatorEffect::Reply { to, response } => self.reply(to, response),
                CoordinatorEffect::Call { call, token } => self.call(call, token),
                CoordinatorEffect::SetTimer { timer, after_ms } => {
                    if let Phase::Serving(serving) = &mut self.phase {
                        let due_at =
                            TimestampMs(self.host.clock.running().0 + i64::from(after_ms));
                        serving.timers.set(timer, due_at);
                    }
                }
                CoordinatorEffect::CancelTimer { timer } => {
                    if let Phase::Serving(serving) = &mut self.phase {
                        serving.timers.cancel(&timer);
                    }
                }
            }
        }

        self.schedule_wake();
    }

    fn append(&mut self, batches: Bytes, guard: TransactionGuard, token: EffectToken) {
        let Phase::Serving(serving) = &mut self.phase else {
            return;
        };
        serving.reports.begin(token);

        let append = AppendRequest {
            batches,
            origin: Origin::Coordinator,
            acks: Acks::AllFailFast,
            expected_epoch: Some(self.source.leader_epoch),
            guard,
            permit: AppendPermit::counted(&self.source.in_flight),
            taken: None,
        };
        // Handed over here and not in the task, so that appends keep their order.
        let LoadSource { partitions, partition, .. } = &self.source;
        let appending = partitions.get(partition).map(|found| found.append(append));
        let to_sync = partitions.get(partition).filter(|_| serving.machine.needs_sync(token));
        let appended = async move {
            match appending {
                Some(appending) => appending.await,
                None => Err(Error::NoReply { what: "the coordinator's partition" }),
            }
        };
        let ended = match to_sync {
            None => Either::Left(appended.map(|result| AppendEnd::of(&result))),
            Some(partition) => Either::Right(sync_after(appended, &self.source, partition)),
        };
        let generation = self.generation;
        self.tasks.spawn(ended.map(move |outcome| CoordinatorShardMsg::AppendEnded {
            generation,
            token,
            outcome,
        }));
    }

    fn call(&mut self, call: M::Call, token: EffectToken) {
        let Phase::Serving(serving) = &mut self.phase else {
            return;
        };

        let running = M::call(self.callees.clone(), self.source.leader_epoch, call);
        let generation = self.generation;
        let task = self.tasks.spawn(async move {
            CoordinatorShardMsg::CallEnded { generation, token, result: running.await }
        });
        serving.tasks.insert(token, AbortOnDrop::new(task));
    }

    fn reply(&mut self, to: RequestId, response: M::Response) {
        if let Some(waiting) = self.waiting.remove(&to) {
            respond(waiting.reply, Ok(response));
        } else if let Some(stale) = self.removing.remove(&to) {
            if M::is_stale_left(&response) {
                self.remove_later(stale);
            } else {
                self.removal_retries.reset();
            }
        }
    }

    /// Schedules a wake-up for the earliest deadline. One that comes too early does no harm, so a
    /// scheduled wake-up is only replaced by an earlier one.
    fn schedule_wake(&mut self) {
        let Phase::Serving(serving) = &mut self.phase else {
            return;
        };
        let Some(due_at) = serving.timers.next_at() else {
            return;
        };
        if serving.wake.as_ref().is_some_and(|(planned, _)| *planned <= due_at) {
            return;
        }
        let left = due_at.0.saturating_sub(self.host.clock.running().0);
        let left = Duration::from_millis(u64::try_from(left).unwrap_or(0));
        let generation = self.generation;
        let task = self.tasks.send_after(left, CoordinatorShardMsg::TimerTimeout { generation });
        serving.wake = Some((due_at, AbortOnDrop::new(task)));
    }
}

/// Makes a committed append durable on the leader, whose log then wins after a power cut. That
/// goes on if the shard ends, because its successor must not serve what is not durable yet.
fn sync_after<F: Future<Output = Result<AppendResult, Error>> + Send + 'static>(
    appended: F,
    source: &LoadSource,
    partition: PartitionHandle,
) -> impl Future<Output = AppendEnd> + use<F> {
    let host = Arc::clone(&source.host);
    let in_flight = source.in_flight.begin();
    let syncing = task::spawn(async move {
        let _in_flight = in_flight;
        let result = appended.await;
        if result.is_err() {
            return AppendEnd::of(&result);
        }
        match partition.shared().sync_log(&host, Offset(i64::MAX)).await {
            Ok(_) => AppendEnd::Committed,
            Err(error) => AppendEnd::Unknown(error.code()),
        }
    });
    let lost = Error::NoReply { what: "the coordinator's partition" };
    syncing.map(move |ended| ended.unwrap_or(AppendEnd::Unknown(lost.code())))
}
