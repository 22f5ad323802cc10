//! Runs one share partition beside its partition's leader: loads its state, reads the log for its
//! members, and stores changes with the share coordinator, one write at a time.
//!
//! Acquired records wait for a write too, although locks are not stored. It proves that no later
//! leader has loaded the state, so a deposed one never delivers what was accepted elsewhere.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::shares::{
    NO_STATE, Operation, ShareKey, ShareLimits, SharePartition, ShareResult, ShareTotals,
};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset};
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use protocol::messages::share_fetch_response::AcquiredRecords;
use ractor::{ActorRef, RpcReplyPort};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::SharesArgs;
use super::log::{Log, ReadLimits, settings_of};
use crate::coordinators::share_states;
use crate::limits::log_limit::Shortened;
use crate::partition::waiters::{MovedPartitions, Subscription};
use crate::runtime::clock::millis;
use crate::runtime::mailbox::{respond, send_interval};
use crate::runtime::runtimes::AbortOnDrop;
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

/// How often locks are checked without a request, and a failed call is repeated.
const TICK: Duration = Duration::from_millis(500);

/// How long it keeps running without requests: while it is loaded, and otherwise.
const IDLE_LOADED: Duration = Duration::from_secs(60);
const IDLE_UNLOADED: Duration = Duration::from_secs(2);

/// The size of a record until one has been read.
const RECORD_BYTES_GUESS: usize = 2_048;

/// State that is lost cannot be told from state that was deleted, so an operator has to decide.
pub(crate) const NO_STATE_ADVICE: &str = "The share group has no state in this partition. If it \
    is assigned, the state was lost: stop the members, and reset the group's offsets.";

/// What one request of a member wants of one share partition.
pub(crate) struct Exchange {
    pub member: Arc<str>,
    /// The member's first fetch. The state is verified, since offsets may have been reset while
    /// the group was empty.
    pub is_new: bool,
    pub acknowledgements: Vec<AcknowledgementBatch>,
    pub fetch: Option<ReadLimits>,
}

/// The result of an [`Exchange`].
#[derive(Default)]
pub(crate) struct Exchanged {
    pub acknowledge_error: Option<ErrorCode>,
    pub read_error: Option<storage::Error>,
    pub lacks_state: bool,
    pub records: Bytes,
    pub acquired: Vec<AcquiredRecords>,
    /// The member may learn of the result only once this yields a value.
    pub stored: Option<oneshot::Receiver<()>>,
    /// If nothing was acquired: closes when another attempt is worthwhile.
    pub changed: Option<oneshot::Receiver<()>>,
}

pub(super) enum SharePartitionMsg {
    Exchange(Exchange, RpcReplyPort<Result<Exchanged, ErrorCode>>),
    /// A member's session has ended.
    Release(Arc<str>),
    Totals(RpcReplyPort<Option<ShareTotals>>),
    /// The load or write that began in this leader epoch has ended.
    Called(LeaderEpoch, ShareResult),
    LogMoved,
    Tick,
}

/// An exchange that waits for a write.
struct Unconfirmed {
    member: Arc<str>,
    acquired: Vec<AcquiredRecords>,
    stored: oneshot::Sender<()>,
}

/// The state of the calls to the coordinator.
enum Call {
    Idle,
    /// It confirms the first `covers` exchanges.
    Running {
        covers: usize,
        _task: AbortOnDrop,
    },
    /// The next one waits for a tick.
    Failed,
}

/// The next offset to acquire and the end of the log, if there is something to acquire.
type Supply = Option<(i64, i64)>;

pub(super) type SharePartitionArgs = (ShareKey, SharesArgs);
pub(super) type SharePartitionHandle = ActorRef<SharePartitionMsg>;
pub(super) type SharePartitionActor = WorkerActor<SharePartitionState>;

pub(super) struct SharePartitionState {
    key: ShareKey,
    args: SharesArgs,
    myself: ActorRef<SharePartitionMsg>,
    leader_epoch: LeaderEpoch,
    /// `None` until it is loaded in that epoch.
    machine: Option<SharePartition>,
    call: Call,
    /// The error of the last call. Nothing is acquired until one succeeds: the records would hold
    /// up those of other partitions in the same response.
    call_error: Option<ErrorCode>,
    /// Whether to write even without a change, to find out if the state was reset.
    must_verify: bool,
    unconfirmed: Vec<Unconfirmed>,
    /// Waiting fetches, each with the range that was available at its last attempt.
    waiting: Vec<(Supply, oneshot::Sender<()>)>,
    record_bytes: usize,
    last_used: Instant,
    moves: Arc<MovedPartitions>,
    subscription: Option<Subscription>,
    _watch: AbortOnDrop,
}

impl Worker for SharePartitionState {
    type Msg = SharePartitionMsg;
    type Args = SharePartitionArgs;

    async fn start(myself: ActorRef<Self::Msg>, (key, args): Self::Args) -> ActorResult<Self> {
        send_interval(&myself, TICK, || SharePartitionMsg::Tick);
        let moves = Arc::<MovedPartitions>::default();
        let (actor, watched) = (myself.clone(), Arc::clone(&moves));
        let watch = args.shards.host.runtimes.spawn_data(async move {
            while actor.cast(SharePartitionMsg::LogMoved).is_ok() {
                watched.readable().await;
            }
        });
        Ok(SharePartitionState {
            key,
            args,
            myself,
            leader_epoch: LeaderEpoch::NONE,
            machine: None,
            call: Call::Idle,
            call_error: None,
            must_verify: false,
            unconfirmed: Vec::new(),
            waiting: Vec::new(),
            record_bytes: RECORD_BYTES_GUESS,
            last_used: Instant::now(),
            moves,
            subscription: None,
            _watch: AbortOnDrop::new(watch),
        })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        let log = self.catch_up();
        match message {
            SharePartitionMsg::Exchange(exchange, reply) => match &log {
                Some(log) => respond(reply, Ok(self.exchange(log, exchange).await)),
                None => respond(reply, Err(ErrorCode::NotLeaderOrFollower)),
            },
            SharePartitionMsg::Release(member) => {
                self.machine.iter_mut().for_each(|it| it.release(&member))
            }
            SharePartitionMsg::Totals(reply) => {
                respond(reply, self.machine.as_ref().map(|it| it.totals))
            }
            SharePartitionMsg::Called(epoch, result) if epoch == self.leader_epoch => {
                self.on_called(result)
            }
            SharePartitionMsg::Called(..) | SharePartitionMsg::LogMoved => {}
            SharePartitionMsg::Tick => self.on_tick(log.is_some()),
        }
        self.call_coordinator(log.as_ref());
        match &log {
            Some(log) => self.wake_fetches(log),
            None => self.waiting.clear(),
        }
        Ok(())
    }
}

impl SharePartitionState {
    /// Applies the time, the settings and the leadership. Returns the log if this node leads it.
    fn catch_up(&mut self) -> Option<Log> {
        let settings = settings_of(&self.args.shards.host, &self.key.group);
        let log = Log::find(&self.args.partitions, &self.key, &settings)?;
        if log.serving.leader_epoch != self.leader_epoch {
            (self.leader_epoch, self.machine, self.call) =
                (log.serving.leader_epoch, None, Call::Idle);
            self.unconfirmed.clear();
        }
        if let Some(machine) = &mut self.machine {
            let limits = ShareLimits {
                deliveries: settings.delivery_limit,
                window: settings.max_locks,
                lock_ms: millis(settings.lock_duration),
            };
            machine.advance(self.args.shards.host.clock.now(), log.view.log_start().0, limits);
        }
        Some(log)
    }

    async fn exchange(&mut self, log: &Log, exchange: Exchange) -> Exchanged {
        let Exchange { member, is_new, acknowledgements, fetch } = exchange;
        let mut result = Exchanged::default();
        self.last_used = Instant::now();
        self.must_verify |= is_new && self.machine.is_some();
        if !acknowledgements.is_empty() {
            result.acknowledge_error = match &mut self.machine {
                Some(machine) => machine.acknowledge(&member, &acknowledgements).err(),
                None => Some(ErrorCode::InvalidRecordState),
            };
        }
        if let Some(limits) = fetch {
            let supply = self.supply(log);
            if self.call_error == Some(NO_STATE) {
                result.lacks_state = true;
                self.warn_of_missing_state();
            } else if let (Some(machine), None) = (&mut self.machine, self.call_error) {
                match log.acquire(machine, &member, limits, &mut self.record_bytes).await {
                    Ok(found) => (result.records, result.acquired) = found,
                    // Retention has overtaken the read; the next event skips those records.
                    Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {}
                    Err(error) => result.read_error = Some(error),
                }
            }
            if result.acquired.is_empty() {
                let (sender, changed) = oneshot::channel();
                self.waiting.push((supply, sender));
                result.changed = Some(changed);
            }
        }
        let has_acknowledged = !acknowledgements.is_empty() && result.acknowledge_error.is_none();
        if has_acknowledged || !result.acquired.is_empty() {
            let (stored, receiver) = oneshot::channel();
            self.unconfirmed.push(Unconfirmed {
                member,
                acquired: result.acquired.clone(),
                stored,
            });
            result.stored = Some(receiver);
        }
        result
    }

    fn warn_of_missing_state(&self) {
        let (host, key) = (&self.args.shards.host, &self.key);
        host.log_limits.share_states.admit(host.clock.now(), |suppressed| {
            let image = host.image();
            let topic = image.topics.name_of(key.id().topic_id).map(|name| name.as_str());
            let (group, partition) = (Shortened(&key.group), key.partition);
            tracing::warn!(?group, topic, partition, suppressed, "{NO_STATE_ADVICE}");
        });
    }

    /// Starts the load, or the next write.
    fn call_coordinator(&mut self, log: Option<&Log>) {
        let Call::Idle = self.call else { return };
        let (shards, key) = (self.args.shards.clone(), self.key.clone());
        let call: net::BoxFuture<'static, ShareResult> = match (&self.machine, log) {
            (None, None) => return,
            (None, Some(log)) => Box::pin(log.clone().load(shards, key)),
            (Some(machine), _) => {
                let (change, is_news) = machine.change();
                if !std::mem::take(&mut self.must_verify)
                    && !is_news
                    && self.unconfirmed.is_empty()
                {
                    return;
                }
                let (write, state) = (Operation::Write(change), machine.state());
                Box::pin(
                    async move { share_states::call(&shards, &key, write).await.and(Ok(state)) },
                )
            }
        };
        let (myself, epoch) = (self.myself.clone(), self.leader_epoch);
        let task = self.args.shards.host.runtimes.spawn_data(async move {
            drop(myself.cast(SharePartitionMsg::Called(epoch, call.await)));
        });
        self.call =
            Call::Running { covers: self.unconfirmed.len(), _task: AbortOnDrop::new(task) };
    }

    fn on_called(&mut self, result: ShareResult) {
        let Call::Running { covers, .. } = std::mem::replace(&mut self.call, Call::Idle) else {
            return;
        };
        self.call_error = result.as_ref().err().copied();
        if let Some(code) = self.call_error {
            tracing::debug!(key = ?self.key, ?code, "a call to the share coordinator failed");
        }
        match (&mut self.machine, result) {
            (None, Ok(state)) => {
                self.machine = Some(SharePartition::new(state));
                self.waiting.clear();
            }
            (None, Err(_)) => self.call = Call::Failed,
            (Some(machine), Ok(state)) => {
                machine.on_stored(state);
                for Unconfirmed { member, acquired, stored } in self.unconfirmed.drain(..covers) {
                    if stored.send(()).is_err() {
                        machine.revoke(&member, &acquired);
                    }
                }
            }
            // The other members keep their locks while the coordinator is away.
            (Some(machine), Err(ErrorCode::CoordinatorNotAvailable)) => {
                self.unconfirmed.drain(..).for_each(|it| machine.revoke(&it.member, &it.acquired));
                (self.call, self.must_verify) = (Call::Failed, true);
            }
            (Some(_), Err(_fenced)) => {
                self.machine = None;
                self.unconfirmed.clear();
            }
        }
    }

    fn on_tick(&mut self, leads: bool) {
        let idle_max = match self.machine.as_ref().filter(|_| leads) {
            Some(machine) if machine.has_locks() || machine.change().1 => Duration::MAX,
            Some(_) => IDLE_LOADED,
            None => IDLE_UNLOADED,
        };
        if self.last_used.elapsed() > idle_max && self.waiting.is_empty() {
            self.myself.stop(None);
        } else if let Call::Failed = self.call {
            self.call = Call::Idle;
        }
    }

    fn supply(&self, log: &Log) -> Supply {
        let machine = self.machine.as_ref().filter(|_| self.call_error.is_none())?;
        Some((machine.next_offset()?, log.end())).filter(|(next, end)| next < end)
    }

    fn wake_fetches(&mut self, log: &Log) {
        if self.waiting.is_empty() {
            return;
        }
        self.moves.take();
        let subscription = log.shared.waiters.subscribe(log.up_to, &self.moves, 0);
        self.subscription.insert(subscription).wait_from(Offset(log.end()));
        let supply = self.supply(log);
        self.waiting
            .retain(|(seen, fetch)| !fetch.is_closed() && (supply.is_none() || supply == *seen));
    }
}
