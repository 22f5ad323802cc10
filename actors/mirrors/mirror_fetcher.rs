//! Copies from one broker of a mirror's source to the partitions led here, in one loop:
//!
//! | Step | Function | Its details, in `mirror_fetcher/` |
//! |---|---|---|
//! | 1. Choose partitions | `choose` | `sizing`, `splitting` |
//! | 2. Send | `send` | `sending`, `request`, `parallel`, `lost_request` |
//! | 3. Receive | `receive` | `responses` |
//! | 4. Hand to the partition | `hand_over` | `appends`, `gap`, `offset_topics`, `contact` |
//! | 5. Handle what went wrong | `recover` | `failures`, `redirects`, `oversized`, `stalls` |
//! | 6. Wait | `wait` | `pacing` |
//!
//! The state of each partition belongs to the pure engine in `src/broker/mirror/fetching.rs`.
//! `effects` carries out its decisions, such as the comparison in `history_check`.
//! `confirmations` records that a response has found a log still in agreement with the source's.
//!
//! The steps come first in this file, and then the actor that runs them. It never blocks: where
//! the loop has to wait, [`Stage`] says for what, and a message continues it.
//!
//! The next request goes out as soon as a response arrives, from the positions after it, while its
//! batches are appended. A response that arrives before those appends finish waits for them, so
//! that a partition's appends keep their order and at most two responses are in memory.
//!
//! A fetcher holds no log and leaves state changes to others: it reports events to the partition,
//! or to its mirror if a leader has to be found.

mod appends;
mod confirmations;
mod contact;
mod effects;
mod failures;
mod gap;
mod history_check;
mod id;
mod lost_request;
mod offset_topics;
mod oversized;
mod pacing;
mod parallel;
mod redirects;
mod request;
mod responses;
mod sending;
mod sizing;
mod splitting;
mod stalls;
mod standby;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::MirrorFetchConfig;
use mirror::SourceError;
use mirror::fetching::{Append, Event, FetchEngine, SourceLeader, Ticket};
use net::Client;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicId, TopicIdPartition};
use protocol::messages::fetch_response::PartitionData;
use ractor::{ActorRef, DerivedActorRef, RpcReplyPort};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::shared::MirrorShared;
use super::shared_budget::SharedBudget;
use super::source::CallError;
use crate::error::Error;
use crate::host::Host;
use crate::limits::throttled_rate::ThrottledRate;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::{FollowerPosition, RunningPartitions};
use crate::replicas::fetch_session::FetchSession;
use crate::runtime::clock::SharedMoment;
use crate::runtime::mailbox::respond;
use crate::runtime::retries::Retries;
use crate::runtime::tasks::{AbortOnDrop, Tasks};
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};
use appends::Outstanding;
use contact::ContactReports;
use effects::Answer;
use history_check::IdleComparisons;
pub use id::FetcherId;
use lost_request::LostRequest;
use offset_topics::OffsetTopics;
use oversized::OversizedRetries;
use pacing::Pacing;
use parallel::Parallel;
use parallel::plan::Backlogs;
use request::{Discard, SourceResponse};
use sending::Choice;
use sizing::Sizing;
use stalls::{LocalStarts, Stalls};
use standby::{FetchedPartitionStandby, FetcherStandby, FetcherStandbyMsg};

impl MirrorFetcherState {
    /// Begins a turn of the loop.
    fn fetch_next(&mut self) {
        match self.choose() {
            Ok(choice) => self.send(choice),
            Err(wait) => self.wait(wait),
        }
    }

    /// Step 1: chooses how much to ask of which partitions, or what to wait for instead. The
    /// session has those that are neither being compared with the source's logs nor held back.
    fn choose(&mut self) -> Result<Choice, Wait> {
        if self.session.is_idle() {
            return Err(Wait::Partitions);
        }
        let allowance = self.allowance()?;

        self.reload_config();
        if std::mem::take(&mut self.needs_new_session) {
            self.restart_session();
        }

        let (limits, parts) = self.split(allowance);
        let mut choice = Choice { limits, parts, is_watched: false };
        standby::adjust_choice(self, &mut choice);
        Ok(choice)
    }

    /// Step 2: sends the request from a task, whose result goes to `receive`.
    fn send(&mut self, choice: Choice) {
        let fetch = self.build_fetch(choice);
        let ticket = self.ticket;
        let short = !fetch.is_long_poll;

        let task = self.tasks.spawn(async move {
            if fetch.would_hide_restart() {
                return MirrorFetcherMsg::Unsent(ticket);
            }
            let outcome = Box::pin(fetch.run()).await;
            MirrorFetcherMsg::Responded { ticket, outcome }
        });
        self.stage = Stage::Fetching { short, _task: AbortOnDrop::new(task) };
    }

    /// Sends the request again, as one that follows an interruption.
    fn on_unsent(&mut self, ticket: Ticket) {
        if ticket == self.ticket && matches!(self.stage, Stage::Fetching { .. }) {
            self.restart_session();
            self.link.was_interrupted = true;
            self.fetch_next();
        }
    }

    /// Step 3: receives the result of a request, unless that was abandoned.
    fn receive(&mut self, ticket: Ticket, outcome: Result<SourceResponse, CallError>) {
        if ticket != self.ticket || !matches!(self.stage, Stage::Fetching { .. }) {
            return;
        }
        let response = match outcome {
            Ok(response) => response,
            Err(CallError::Link(why)) => return self.recover(Fault::NoResponse(why)),
            Err(CallError::Source(error)) => return self.recover(Fault::Refused(error)),
        };

        self.on_broker_responded(&response);
        self.count_response(&response);
        standby::on_response(self);

        if self.outstanding.is_empty() {
            self.hand_over(response);
        } else {
            self.stage = Stage::Holding(Box::new(response));
        }
    }

    /// Step 4: hands each partition its records, and begins the next turn while they are appended.
    fn hand_over(&mut self, mut response: SourceResponse) {
        if let Some(discard) = response.discard.take() {
            return self.recover(Fault::Discarded(discard));
        }
        let code = ErrorCode::from_code(response.body.error_code);
        if code != ErrorCode::None {
            return self.recover(Fault::SessionRefused(code));
        }

        let is_withheld = response.body.is_withheld();
        self.continue_session(&response);
        for (id, data) in self.take_partitions(&mut response) {
            self.hand_over_partition(id, self.ticket, self.link.requested_at, data);
        }

        self.adapt_connections(&response);
        let is_throttled = response.body.throttle_time_ms > 0;
        stalls::check_for_stall(self, is_throttled);
        if !is_withheld {
            confirmations::confirm_idle_partitions(self);
            self.report_contacts();
        }

        self.link.retries.reset();
        self.fetch_next();
    }

    /// Gives the engine one partition's share of a response, from any connection.
    fn hand_over_partition(
        &mut self,
        id: TopicIdPartition,
        ticket: Ticket,
        requested_at: Instant,
        data: PartitionData,
    ) {
        if !self.engine.awaits(id, ticket) {
            return;
        }
        self.note_copy_start(id, &data);
        let outcome = if failures::has_failed(&data) {
            Some(self.on_partition_failed(id, &data))
        } else {
            confirmations::confirm(self, id, requested_at);
            self.accept_records(id, data)
        };
        if let Some(outcome) = outcome {
            self.step(id, Event::Finished(ticket, outcome));
        }
    }

    /// Starts to append one partition's records. The result goes to `on_appended`.
    fn begin_append(&mut self, id: TopicIdPartition, ticket: Ticket, append: Append) {
        standby::on_records(self, id, &append.batches);
        let outstanding = Outstanding::start(self, id, ticket, append);
        self.outstanding.insert(id, outstanding);
    }

    fn on_first_success(&self, id: TopicIdPartition, source_end: Offset) {
        standby::on_first_success(self, id, source_end);
    }

    fn on_appended(
        &mut self,
        id: TopicIdPartition,
        ticket: Ticket,
        result: Result<FollowerPosition, Error>,
    ) {
        let Some(outstanding) = self.outstanding.remove(&id) else { return };
        outstanding.finish();
        let result = result.map(|position| position.log_end).map_err(|error| {
            tracing::debug!(mirror = %self.shared.name, partition = %id, %error, "append failed");
            appends::fault_of(&error)
        });
        self.step(id, Event::Appended(ticket, result));

        if self.outstanding.is_empty() {
            self.on_appends_done();
        }
    }

    /// Step 5: handles a request that has brought nothing usable. A fault of one partition does
    /// not get here: the engine takes only that partition out of the loop.
    fn recover(&mut self, fault: Fault) {
        let retry = match fault {
            Fault::NoResponse(why) => self.on_link_failed(&why),
            Fault::Refused(error) => self.on_refused(&error),
            Fault::SessionRefused(code) => self.on_session_refused(code),
            Fault::Discarded(Discard::Redirected) => redirects::on_redirected(self),
            Fault::Discarded(Discard::TooLarge { records, limit }) => {
                oversized::on_too_large(self, &records, limit)
            }
        };

        match retry {
            Retry::AtOnce => self.fetch_next(),
            Retry::AfterPause => self.wait(Wait::Backoff),
        }
    }

    /// Step 6: waits without a request, and leaves its memory to other fetchers. One of the next
    /// four functions continues the loop.
    fn wait(&mut self, wait: Wait) {
        let timeout = MirrorFetcherMsg::BackoffTimeout(self.ticket);
        match wait {
            Wait::Partitions => {
                self.stage = Stage::Idle;
                self.parallel.close();
            }
            Wait::Quota(pause) => {
                self.stage = Stage::BackingOff;
                self.tasks.send_after(pause, timeout);
            }
            Wait::Rate => {
                let rate = Arc::clone(&self.pacing.rate);
                let task = self.tasks.spawn(async move {
                    rate.ready().await;
                    timeout
                });
                self.stage = Stage::Throttled { _task: AbortOnDrop::new(task) };
            }
            Wait::Backoff => {
                self.parallel.close();
                self.sizing.start_over();
                let pause = self.host.entropy.jitter(self.link.retries.next_pause());
                self.stage = Stage::BackingOff;
                self.tasks.send_after(pause, timeout);
            }
        }

        self.release_memory();
    }

    fn on_wait_over(&mut self, ticket: Ticket) {
        let waits = matches!(self.stage, Stage::BackingOff | Stage::Throttled { .. });
        if ticket == self.ticket && waits {
            self.fetch_next();
        }
    }

    /// Continues once the appends of the last response are done.
    fn on_appends_done(&mut self) {
        match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Holding(response) => self.hand_over(*response),
            Stage::Idle => self.fetch_next(),
            fetching @ Stage::Fetching { .. } => self.stage = fetching,
            waiting @ (Stage::BackingOff | Stage::Throttled { .. }) => {
                self.stage = waiting;
                self.release_memory();
            }
        }
    }

    /// Continues for a partition that was held back. Abandoning a request would lose the session.
    fn wake_if_idle(&mut self) {
        if matches!(self.stage, Stage::Idle) {
            self.fetch_next();
        }
    }

    /// Continues because the partitions have changed. A request in a long wait is abandoned, so
    /// that the next one has the changes.
    fn wake(&mut self) {
        match self.stage {
            Stage::Idle => self.fetch_next(),
            Stage::Fetching { short: false, .. } => {
                // The old connection stays busy until that wait ends, and its session is lost.
                self.link.second_lane = !self.link.second_lane;
                self.restart_session();
                self.fetch_next();
            }
            Stage::Fetching { short: true, .. }
            | Stage::Holding(_)
            | Stage::BackingOff
            | Stage::Throttled { .. } => {}
        }
    }
}

/// Where the loop stands between two messages.
#[derive(Debug)]
enum Stage {
    /// There is nothing to fetch.
    Idle,
    /// A request is in flight.
    Fetching { short: bool, _task: AbortOnDrop },
    /// A response waits for the appends of the previous one.
    Holding(Box<SourceResponse>),
    /// Pausing before the next request.
    BackingOff,
    /// The next request waits for the node's rate.
    Throttled { _task: AbortOnDrop },
}

/// Why no request is sent now.
enum Wait {
    /// No partition can be fetched.
    Partitions,
    /// The source's quota allows no request for this long.
    Quota(Duration),
    /// The node's throttled fetchers have used up their rate.
    Rate,
    /// The last request has failed.
    Backoff,
}

/// Why a request has brought nothing usable.
enum Fault {
    NoResponse(String),
    /// The broker refuses all requests, for example because of the login.
    Refused(SourceError),
    /// The response has an error instead of partitions.
    SessionRefused(ErrorCode),
    Discarded(Discard),
}

/// When the request after a [`Fault`] is sent.
enum Retry {
    AtOnce,
    AfterPause,
}

/// A partition for a fetcher.
#[derive(Debug, Clone)]
pub struct Assignment {
    pub partition: SourcePartition,
    /// The leader epoch here, which no batch's epoch may exceed.
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch at the source; `NONE` skips the check.
    pub source_epoch: LeaderEpoch,
}

/// A fetcher's report to its mirror.
#[derive(Debug)]
pub enum FetcherReport {
    /// The broker does not lead the partition in that epoch, or does not know it.
    Moved {
        partition: TopicIdPartition,
        /// The leader epoch here, from the assignment.
        leader_epoch: LeaderEpoch,
        /// The leader, if the broker named it.
        leader: Option<SourceLeader>,
    },
    /// The broker did not respond to the request sent at that time. Reported once per outage, and
    /// again for each partition that is assigned during the outage.
    LinkFailed(FetcherId, TimestampMs),
    /// The broker could not serve a partition, which may have another leader by now.
    FetchFailed,
    /// The broker responds again.
    Responded(FetcherId),
}

/// Messages to a fetcher.
#[derive(Debug)]
pub enum MirrorFetcherMsg {
    /// Fetch this partition from its log end on; start over if it is already being fetched.
    Assign(Assignment),
    /// Stop fetching it. Replies once no append to it is in progress.
    Release(TopicIdPartition, RpcReplyPort<()>),
    /// A request is over.
    Responded {
        ticket: Ticket,
        /// The response, or why there is none.
        outcome: Result<SourceResponse, CallError>,
    },
    /// An append is over.
    Appended(TopicIdPartition, Ticket, Result<FollowerPosition, Error>),
    /// A query or a timer of one partition is over.
    Answered(TopicIdPartition, Ticket, Answer),
    /// The source has said where the local logs of stalled partitions begin.
    LocalStartsFound(LocalStarts),
    /// The pause after a request is over.
    BackoffTimeout(Ticket),
    /// A request was not sent, because neither its session nor its connection existed yet.
    Unsent(Ticket),
    /// Something that only concerns a standby.
    Standby(FetcherStandbyMsg),
}

/// A fetcher's start arguments.
#[derive(Debug, Clone)]
pub struct MirrorFetcherArgs {
    pub host: Arc<Host>,
    /// The partitions that run here.
    pub running: RunningPartitions,
    /// The memory budget of all mirrors' fetchers.
    pub node_bytes: Arc<SharedBudget>,
    /// The rate of all throttled fetchers of the node.
    pub rate: Arc<ThrottledRate>,
    /// The mirror's shared state.
    pub shared: Arc<MirrorShared>,
    pub mirror: DerivedActorRef<FetcherReport>,
    /// The client to the source.
    pub client: Client,
    /// Which broker, and which of its fetchers.
    pub id: FetcherId,
}

/// The actor; everything mutable is in [`MirrorFetcherState`].
pub type MirrorFetcher = WorkerActor<MirrorFetcherState>;

/// A cheap handle to a fetcher.
#[derive(Debug, Clone)]
pub struct MirrorFetcherHandle {
    actor: ActorRef<MirrorFetcherMsg>,
}

impl MirrorFetcherHandle {
    /// A handle to `actor`.
    pub fn new(actor: ActorRef<MirrorFetcherMsg>) -> MirrorFetcherHandle {
        MirrorFetcherHandle { actor }
    }

    /// Assigns a partition, or starts over with one it already has.
    pub fn assign(&self, assignment: Assignment) {
        if self.actor.cast(MirrorFetcherMsg::Assign(assignment)).is_err() {
            tracing::debug!("the fetcher is restarting and will get its partitions again");
        }
    }

    /// Releases a partition. The receiver fires once no append to it is in progress, or closes if
    /// the fetcher dies; `None` if it is already dead.
    pub fn release(&self, partition: TopicIdPartition) -> Option<oneshot::Receiver<()>> {
        let (sender, released) = oneshot::channel();
        let message = MirrorFetcherMsg::Release(partition, RpcReplyPort::from(sender));
        self.actor.cast(message).is_ok().then_some(released)
    }
}

/// The state of one incarnation of the fetcher.
#[derive(Debug)]
pub struct MirrorFetcherState {
    host: Arc<Host>,
    running: RunningPartitions,
    shared: Arc<MirrorShared>,
    mirror: DerivedActorRef<FetcherReport>,

    client: Client,
    id: FetcherId,
    client_id: String,
    /// The settings as of the last request.
    config: MirrorFetchConfig,
    sizing: Sizing,
    parallel: Parallel,
    backlogs: Backlogs,
    /// The ids of the topics here by the source's ids, where the two differ.
    local_ids: BTreeMap<TopicId, TopicId>,
    engine: FetchEngine,
    /// The partitions that the engine is fetching, and what the broker knows of them.
    session: FetchSession,
    /// The next request opens a new session. The source reports a change, such as a new log start,
    /// only once per session, and we may have ignored it.
    needs_new_session: bool,
    link: Link,
    pacing: Pacing,
    partitions: BTreeMap<TopicIdPartition, AssignedPartition>,
    /// The appends in progress.
    outstanding: BTreeMap<TopicIdPartition, Outstanding>,
    stage: Stage,
    /// The ticket of the last request.
    ticket: Ticket,
    /// How many requests were sent.
    requests: u64,
    contacts: ContactReports,
    /// Requests other than fetches.
    tasks: Tasks<MirrorFetcherMsg>,
    idle_comparisons: IdleComparisons,
    stalls: Stalls,
    offset_topics: OffsetTopics,
    standby: FetcherStandby,
}

/// The state of a fetcher's connection to the source's broker.
#[derive(Debug)]
struct Link {
    /// Which of the two connections to use: after an abandoned wait the other one is still busy.
    second_lane: bool,
    /// The pauses after failed requests.
    retries: Retries,
    /// Whether the mirror was notified that the broker does not respond.
    failing: bool,
    /// Whether any response has been used.
    has_responded: bool,
    /// Whether the connection or the session was lost since the last response.
    was_interrupted: bool,
    /// When a request has last got no response.
    failed_at: Ticket,
    /// Whether the broker has ever named a follower instead of sending records.
    was_redirected: bool,
    /// The last request that has continued a session before any interruption.
    lost_request: Option<LostRequest>,
    last_response: SharedMoment,
    /// When the last request was sent.
    sent_at: TimestampMs,
    /// The same moment, on the clock that dates connections.
    requested_at: Instant,
    /// When the request was sent that has last confirmed the idle partitions.
    idle_confirmed_at: Option<Instant>,
}

impl Link {
    fn new(config: &MirrorFetchConfig) -> Link {
        Link {
            second_lane: false,
            retries: pacing::link_retries(config),
            failing: false,
            has_responded: false,
            was_interrupted: false,
            failed_at: Ticket::default(),
            was_redirected: false,
            lost_request: None,
            last_response: SharedMoment::default(),
            sent_at: TimestampMs::NONE,
            requested_at: Instant::now(),
            idle_confirmed_at: None,
        }
    }
}

/// What the actor keeps of a partition, beside its state in the engine.
#[derive(Debug)]
struct AssignedPartition {
    partition: SourcePartition,
    /// The task of the query with this ticket.
    query: Option<(Ticket, AbortOnDrop)>,
    oversized: OversizedRetries,
    standby: FetchedPartitionStandby,
}

impl Worker for MirrorFetcherState {
    type Msg = MirrorFetcherMsg;
    type Args = MirrorFetcherArgs;

    async fn start(
        _: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let MirrorFetcherArgs { host, running, node_bytes, rate, shared, mirror, client, id } =
            args;
        // Quotas on the source are set for this client id (KIP-1279). Fetchers that the mirror has
        // added by itself must not escape them.
        let index = if host.config.has_fixed_mirror_fetchers() { id.index } else { 0 };
        let client_id =
            format!("broker-{}-fetcher-{index}-mirror-{}", host.node_id(), shared.name);
        let config = shared.fetch_config(&host);
        Ok(MirrorFetcherState {
            link: Link::new(&config),
            pacing: Pacing::new([shared.bytes.take_seat(), node_bytes.take_seat()], rate),
            host,
            running,
            shared,
            mirror,
            client,
            id,
            client_id,
            engine: FetchEngine::new(id.broker),
            session: FetchSession::default(),
            needs_new_session: false,
            partitions: BTreeMap::new(),
            outstanding: BTreeMap::new(),
            stage: Stage::Idle,
            ticket: Ticket::default(),
            requests: 0,
            config,
            sizing: Sizing::default(),
            parallel: Parallel::default(),
            backlogs: Backlogs::default(),
            local_ids: BTreeMap::new(),
            contacts: ContactReports::default(),
            tasks,
            idle_comparisons: IdleComparisons::new(),
            stalls: Stalls::default(),
            offset_topics: OffsetTopics::default(),
            standby: FetcherStandby::default(),
        })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        self.on_message(message);
        Ok(())
    }
}

impl MirrorFetcherState {
    fn on_message(&mut self, message: MirrorFetcherMsg) {
        match message {
            MirrorFetcherMsg::Assign(assignment) => self.on_assign(assignment),
            MirrorFetcherMsg::Release(id, reply) => self.on_release(id, reply),
            MirrorFetcherMsg::Responded { ticket, outcome } => self.receive(ticket, outcome),
            MirrorFetcherMsg::Appended(id, ticket, result) => self.on_appended(id, ticket, result),
            MirrorFetcherMsg::Answered(id, ticket, answer) => self.on_answer(id, ticket, answer),
            MirrorFetcherMsg::LocalStartsFound(starts) => {
                stalls::on_local_starts_found(self, starts);
            }
            MirrorFetcherMsg::BackoffTimeout(ticket) => self.on_wait_over(ticket),
            MirrorFetcherMsg::Unsent(ticket) => self.on_unsent(ticket),
            MirrorFetcherMsg::Standby(message) => standby::on_message(self, message),
        }

        standby::after_message(self);
    }

    fn on_assign(&mut self, assignment: Assignment) {
        let Assignment { partition, leader_epoch, source_epoch } = assignment;
        let id = partition.id();
        if id.topic_id == partition.source_id {
            self.local_ids.remove(&partition.source_id);
        } else {
            self.local_ids.insert(partition.source_id, id.topic_id);
        }

        let is_compared =
            self.standby.staging.on_assign(&partition, source_epoch, &self.host.image());
        let assigned = AssignedPartition {
            partition,
            query: None,
            oversized: OversizedRetries::default(),
            standby: FetchedPartitionStandby::default(),
        };
        self.partitions.insert(id, assigned);

        if self.link.failing {
            // The mirror has forgotten the failure if nothing was fetched from this broker
            // meanwhile.
            self.report(FetcherReport::LinkFailed(self.id, self.host.clock.now()));
        }

        self.needs_new_session |= self.session.has_sent(id);
        self.step(id, Event::Assigned { leader_epoch, source_epoch, is_compared });
        self.pacing.shorten_waits();
        self.wake();
    }

    fn on_release(&mut self, id: TopicIdPartition, reply: RpcReplyPort<()>) {
        if let Some(assigned) = self.partitions.remove(&id) {
            // The session would ask the source to forget an id that it does not know, or one that
            // the partition's successor uses too.
            self.needs_new_session |= id.topic_id != assigned.partition.source_id;
            standby::staging::on_release(self, &assigned.partition);
            self.step(id, Event::Released);
            self.shared.offsets.release(id, &self.link.last_response);
        }
        match self.outstanding.get_mut(&id) {
            Some(outstanding) => outstanding.release(reply),
            None => respond(reply, ()),
        }
    }

    /// Starts a new fetch session. Its responses do not confirm the end offsets that an earlier
    /// session has reported.
    fn restart_session(&mut self) {
        self.session.restart();
        self.link.last_response = SharedMoment::default();
    }

    fn report(&self, report: FetcherReport) {
        if self.mirror.send_message(report).is_err() {
            tracing::trace!("the mirror is gone, and this fetcher with it");
        }
    }
}

#[cfg(test)]
mod tests;
