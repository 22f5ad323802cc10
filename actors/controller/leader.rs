//! The active controller. It decides on one request at a time, against a working image that has
//! the applied records and those still in flight. It responds after the commit. The brokers'
//! sessions are its soft state.
//!
//! It begins with an empty batch in its own term: once that is applied, the outcome of all earlier
//! proposals is known and the applied image is complete.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use net::running_time::Instant;
use parking_lot::Mutex;
use protocol::api::{Request, Response};
use protocol::ids::{BrokerEpoch, NodeId, TopicId};
use protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ractor::{ActorProcessingErr, ActorRef, RpcReplyPort};
use raft::consensus::{self, Consensus, LogIndex, ProposeError};
use raft::{Decision, MetadataRecord, WorkingImage};

use super::callers::{Callers, lead_while_reachable};
use super::decide::{self, IncomingRequest, Inputs};
use super::mutation_quotas::MutationQuotas;
use super::pattern_work::PatternWork;
use super::periodic_elections::PeriodicElections;
use super::sessions::{Sessions, Silences};
use super::standby::ControllerStandby;
use super::survivors::Survivors;
use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::host::directory::random_cluster_id;
use crate::limits::admission::LongWork;
use crate::runtime::mailbox::{self, NoReply, respond};
use crate::runtime::runtimes::run_slow;
use crate::runtime::tasks::Tasks;
use crate::supervision::children::NotReady;
use crate::supervision::supervisor::ActorResult;
use crate::supervision::worker::{Worker, WorkerActor};

/// Maximum requests waiting for a commit. Heartbeats, registrations and ISR changes are admitted
/// beyond it.
const IN_FLIGHT_MAX: usize = 10_000;

/// Maximum number of threads that work on the patterns of requests at a time.
const PATTERN_THREADS_MAX: usize = 2;

/// From this size on, a client's request would block the thread that Raft runs on for too long.
const LARGE_REQUEST_BYTES: usize = 64 * 1024;

/// How often the leader ticks during one session of a broker.
const TICKS_PER_SESSION: u32 = 10;

type Reply = RpcReplyPort<Result<Response, Error>>;

/// Messages to the leader.
#[derive(Debug)]
pub enum ControllerLeaderMsg {
    /// Decide on a request.
    Request {
        /// Any of the controller's requests.
        request: Box<Request>,
        /// Receives the response after the commit.
        reply: Reply,
    },
    /// The regular expressions of a request have been evaluated on another thread.
    Prepared {
        /// The request, with the results of its pattern matches.
        work: Box<PatternWork>,
        /// Receives the response after the commit.
        reply: Reply,
    },
    /// The outcome of a proposal is known.
    Committed {
        /// The proposal's sequence number.
        sequence: u64,
        /// The proposal's index in the log, or why it has none.
        result: Result<LogIndex, ProposeError>,
    },
    /// Time to check the brokers' sessions.
    Tick,
    /// At this time, a check found no reason to hand over the leadership.
    Reachable(Instant),
}

/// The leader's start arguments.
#[derive(Debug, Clone)]
pub struct ControllerLeaderArgs {
    pub host: Arc<Host>,
    /// The Raft member.
    pub consensus: Consensus,
    /// The term it leads in.
    pub term: u64,
    /// Passed from each of this node's terms to the next.
    pub silences: Arc<Mutex<Option<Silences>>>,
}

/// The actor; everything mutable is in [`ControllerLeaderState`].
pub type ControllerLeader = WorkerActor<ControllerLeaderState>;

/// A cheap handle to the leader.
#[derive(Debug, Clone)]
pub struct ControllerLeaderHandle {
    actor: ActorRef<ControllerLeaderMsg>,
}

impl ControllerLeaderHandle {
    /// A handle to `actor`.
    pub fn new(actor: ActorRef<ControllerLeaderMsg>) -> ControllerLeaderHandle {
        ControllerLeaderHandle { actor }
    }

    /// Decides on a request and returns the response after the commit.
    ///
    /// # Errors
    /// [`ActorRefusal::NotController`] if the leadership is lost, or no response within `timeout`.
    pub async fn submit(&self, request: Request, timeout: Duration) -> Result<Response, Error> {
        let request = Box::new(request);
        let call = mailbox::call(&self.actor, Some(timeout), |reply| {
            ControllerLeaderMsg::Request { request, reply }
        });
        match call.await {
            Ok(result) => result,
            Err(NoReply::Gone) => Err(ActorRefusal::NotController.into()),
            Err(NoReply::Late) => Err(Error::ControllerSilent),
        }
    }
}

/// A response that waits for the commit of its records.
#[derive(Debug)]
struct PendingResponse {
    sequence: u64,
    response: Option<(Response, Reply)>,
}

/// The state of one term as controller.
#[derive(Debug)]
pub struct ControllerLeaderState {
    host: Arc<Host>,
    consensus: Consensus,
    term: u64,
    working: WorkingImage,
    waiting: VecDeque<PendingResponse>,
    proposed: u64,
    committed: u64,
    sessions: Sessions,
    silences: Arc<Mutex<Option<Silences>>>,
    callers: Callers,
    survivors: Survivors,
    standby: ControllerStandby,
    mutation_quotas: MutationQuotas,
    pattern_threads: Arc<LongWork>,
    unclean_elections: PeriodicElections,
    preferred_elections: PeriodicElections,
    /// The last broker epoch assigned. Each is above all earlier ones.
    last_broker_epoch: BrokerEpoch,

    tasks: Tasks<ControllerLeaderMsg>,
}

/// Why this node is not the controller in this term. Losing the election to another node is
/// normal, and no failure of the actor.
fn not_elected(error: ProposeError) -> ActorProcessingErr {
    match error {
        ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown { .. } => {
            NotReady(error.to_string()).into()
        }
        ProposeError::TooLarge { .. } | ProposeError::Stopped { .. } => error.into(),
    }
}

async fn send_ticks(host: Arc<Host>, leader: ActorRef<ControllerLeaderMsg>) {
    let period = host.config.timing.broker_session / TICKS_PER_SESSION;
    loop {
        tokio::time::sleep(host.clock.until_next(period)).await;
        if leader.cast(ControllerLeaderMsg::Tick).is_err() {
            return;
        }
    }
}

/// The sessions at the start of a term.
fn first_sessions(
    host: &Host,
    image: &raft::MetadataImage,
    earlier: Option<&Silences>,
) -> Sessions {
    let timing = &host.config.timing;
    let now = Instant::now();
    let brokers = image.cluster.brokers.values().map(|broker| (broker.id, broker.epoch));
    let mut sessions = Sessions::new(timing.broker_session, brokers, now);
    if let Some(silences) = earlier {
        // A healthy broker sends its next heartbeat within this time.
        sessions.inherit(silences, timing.broker_heartbeat * 5 / 4, now);
    }
    sessions
}

fn is_large(request: &Request) -> bool {
    matches!(request, Request::Forward(forward) if forward.body.len() >= LARGE_REQUEST_BYTES)
}

impl Worker for ControllerLeaderState {
    type Msg = ControllerLeaderMsg;
    type Args = ControllerLeaderArgs;

    async fn start(
        myself: ActorRef<Self::Msg>,
        tasks: Tasks<Self::Msg>,
        args: Self::Args,
    ) -> ActorResult<Self> {
        let ControllerLeaderArgs { host, consensus, term, silences } = args;
        // Waits for the proposals of a predecessor. The first leader of a new cluster has none.
        if consensus.has_proposed() || consensus.image().cluster.id().is_some() {
            consensus.propose_in_term(term, Vec::new()).await.map_err(not_elected)?;
        }
        if consensus.image().cluster.id().is_none() {
            let chosen = host.identity.cluster_id.clone();
            let cluster_id = chosen.unwrap_or_else(|| random_cluster_id(&host.entropy));
            let instance_id = super::older_cluster::new_instance_id(&host);
            let mut records = raft::bootstrap_records(&cluster_id, instance_id);
            if let Some(release) = host.peers.neighbours().kafka_release.get() {
                records.extend(release.feature_records());
            }
            records.push(raft::default_min_isr_record(decide::own_min_isr(&host.config)));
            records.extend(host.identity.initial_users.records());
            consensus.propose_in_term(term, records).await.map_err(not_elected)?;
            tracing::info!(cluster_id, "created a new cluster");
        }
        let image = consensus.image();
        let sessions = first_sessions(&host, &image, silences.lock().as_ref());
        let session = host.config.timing.broker_session;
        let newest = image.cluster.brokers.values().map(|broker| broker.epoch).max();
        let ticks = send_ticks(Arc::clone(&host), myself.clone());
        let callers = Callers::default();

        let on_reachable =
            move |time: Instant| myself.cast(ControllerLeaderMsg::Reachable(time)).is_ok();
        let probes = lead_while_reachable(
            Arc::clone(&host),
            consensus.clone(),
            callers.clone(),
            on_reachable,
        );
        let defaults = config::DynamicConfig::at_start(&host.config).topic_defaults;
        tasks.spawn_background(probes);
        tasks.spawn_background(ticks);
        Ok(ControllerLeaderState {
            tasks,
            mutation_quotas: MutationQuotas::new(host.config.network.controller_quota_windows),
            unclean_elections: PeriodicElections::new(host.config.unclean_election_interval),
            preferred_elections: PeriodicElections::new(
                host.config.leader_imbalance_check_interval,
            ),
            host,
            consensus,
            term,
            working: WorkingImage::new((*image).clone())
                .with_unclean_default(defaults.unclean_leader_election_enable),
            waiting: VecDeque::new(),
            pattern_threads: Arc::new(LongWork::new(PATTERN_THREADS_MAX)),
            proposed: 0,
            committed: 0,
            sessions,
            silences,
            callers,
            survivors: Survivors::new(session),
            standby: ControllerStandby::default(),
            last_broker_epoch: newest.unwrap_or(BrokerEpoch(-1)),
        })
    }

    async fn handle(&mut self, message: Self::Msg) -> ActorResult {
        match message {
            ControllerLeaderMsg::Request { request, reply } if is_large(&request) => {
                run_slow(|| self.on_request(*request, reply))
            }
            ControllerLeaderMsg::Request { request, reply } => self.on_request(*request, reply),
            ControllerLeaderMsg::Committed { sequence, result } => {
                self.on_committed(sequence, result)
            }
            // The request's sender has given up, and may have made later changes since.
            ControllerLeaderMsg::Prepared { reply, .. } if reply.is_closed() => Ok(()),
            ControllerLeaderMsg::Prepared { work, reply } => self.process(work, reply),
            ControllerLeaderMsg::Tick => self.on_tick(),
            ControllerLeaderMsg::Reachable(time) => {
                self.sessions.on_reachable(time);
                Ok(())
            }
        }
    }
}

impl ControllerLeaderState {
    fn on_request(&mut self, request: Request, reply: Reply) -> ActorResult {
        if !may_enqueue(&request, self.waiting.len()) {
            respond(reply, Err(ActorRefusal::TooManyRequests.into()));
            return Ok(());
        }
        let incoming = match IncomingRequest::open(request) {
            Ok(incoming) => incoming,
            Err(error) => {
                respond(reply, Err(error));
                return Ok(());
            }
        };
        self.record_heartbeat(incoming.request());
        self.standby.on_request(self.working.image(), incoming.request());
        if let Request::BrokerRegistration(registration) = incoming.request()
            && self.is_back_from_power_cut(registration)
        {
            // This broker will leave every ISR. Brokers that the same outage killed must be fenced
            // first, or else only they would stay eligible to lead.
            self.sessions.on_return(NodeId(registration.broker_id), Instant::now());
            let mut unfenced = self.working.image().cluster.unfenced();
            if unfenced.any(|broker| self.sessions.is_silent(broker.id)) {
                let error_code = ActorRefusal::RegistrationTooEarly.code().code();
                let refusal = BrokerRegistrationResponse { error_code, ..Default::default() };
                respond(reply, Ok(refusal.into()));
                return Ok(());
            }
        }
        self.process(PatternWork::new(incoming), reply)
    }

    /// Whether a broker returns with its directory but reports none of its logs as complete. A
    /// broker without logs looks the same, and waits for one session at most.
    fn is_back_from_power_cut(&self, registration: &BrokerRegistrationRequest) -> bool {
        self.has_same_directory(registration) && registration.complete_replicas.is_empty()
    }

    fn has_same_directory(&self, registration: &BrokerRegistrationRequest) -> bool {
        let known = self.working.image().cluster.broker(NodeId(registration.broker_id));
        known.is_some_and(|known| known.directory_id == decide::directory_of(registration))
    }

    fn process(&mut self, mut work: Box<PatternWork>, reply: Reply) -> ActorResult {
        let inputs = self.inputs(&work.incoming);
        let Some(decided) = work.try_decide(self.working.image(), &inputs) else {
            self.prepare(work, inputs, reply);
            return Ok(());
        };
        let incoming = &work.incoming;
        match decided {
            Ok(decision)
                if !may_be_split(incoming.request())
                    && !consensus::fits_one_entry(&decision.records) =>
            {
                let why = "The request changes more than one log entry can hold: split it.";
                respond(reply, Err(ActorRefusal::BadRequest(why.to_owned()).into()));
                Ok(())
            }
            Ok(Decision { records, response }) => {
                self.mutation_quotas.spend(self.working.image(), incoming, &records);
                self.propose(records, Some((response, reply)))
            }
            Err(error) => {
                respond(reply, Err(error));
                Ok(())
            }
        }
    }

    /// Evaluates a request's patterns on other threads, for as long as its sender waits.
    fn prepare(&self, mut work: Box<PatternWork>, inputs: Inputs, reply: Reply) {
        let threads = Arc::clone(&self.pattern_threads);
        let image = self.working.image().clone();
        self.tasks.spawn(async move {
            while !work.is_prepared && !reply.is_closed() {
                work = work.prepare(&threads, image.clone(), inputs.clone()).await?;
            }
            Some(ControllerLeaderMsg::Prepared { work, reply })
        });
    }

    fn record_heartbeat(&mut self, request: &Request) {
        if let Request::BrokerHeartbeat(heartbeat) = request {
            let broker = NodeId(heartbeat.broker_id);
            let epoch = BrokerEpoch(heartbeat.broker_epoch);
            let now = Instant::now();
            self.sessions.on_heartbeat(broker, epoch, now);
            if self.host.voters().contains(&broker) {
                self.callers.on_heartbeat(broker, now);
            }
        }
    }

    fn inputs(&mut self, incoming: &IncomingRequest) -> Inputs {
        let entropy = &self.host.entropy;
        let mut inputs = Inputs {
            config: Arc::clone(&self.host.config),
            voters: self.host.voters(),
            topic_ids: (0..incoming.topic_ids()).map(|_| TopicId(entropy.next_uuid())).collect(),
            seed: entropy.next_u64(),
            now: self.host.clock.wall_time(),
            broker_epoch: BrokerEpoch(-1),
            session_alive: false,
            mutations: self.mutation_quotas.allowance(self.working.image(), incoming),
        };
        if let Request::BrokerRegistration(registration) = incoming.request() {
            let id = NodeId(registration.broker_id);
            // After a restart of the whole cluster, brokers may all return on other hosts. So a
            // session without a heartbeat does not block a broker that has the same directory.
            inputs.session_alive = self.sessions.is_alive(id, Instant::now())
                && (!self.has_same_directory(registration)
                    || self.sessions.has_sent_heartbeat(id));
            inputs.broker_epoch = self.next_broker_epoch();
        }
        inputs
    }

    /// A new broker epoch: at most the log index of the registration's record, and higher than
    /// every earlier epoch.
    fn next_broker_epoch(&mut self) -> BrokerEpoch {
        let last = self.consensus.metrics().last.map_or(0, |index| index.0);
        let last = i64::try_from(last).unwrap_or(i64::MAX - 1);
        let epoch = BrokerEpoch((last + 1).max(self.last_broker_epoch.0 + 1));
        self.last_broker_epoch = epoch;
        epoch
    }

    fn propose(
        &mut self,
        records: Vec<MetadataRecord>,
        response: Option<(Response, Reply)>,
    ) -> ActorResult {
        if records.is_empty() {
            // The decision relied on records in flight, so the response waits for their commit.
            let sequence = self.proposed;
            self.waiting.push_back(PendingResponse { sequence, response });
            self.respond_up_to(self.committed);
            return Ok(());
        }
        self.unclean_elections.on_metadata_changed();
        self.preferred_elections.on_metadata_changed();
        self.survivors.on_image_changed();
        self.record_registrations(&records);
        let records = self.working.image().with_clear_elr(records);
        if cfg!(debug_assertions) {
            self.working.image().check_decision(&records);
        }
        for entry in consensus::into_entries(records) {
            self.propose_entry(entry)?;
        }
        self.waiting.push_back(PendingResponse { sequence: self.proposed, response });
        Ok(())
    }

    fn propose_entry(&mut self, records: Vec<MetadataRecord>) -> ActorResult {
        let delta = self.working.propose(&records)?;
        tracing::debug!(records = records.len(), topics = delta.topics.len(), "proposed");
        for record in &records {
            // No other record is logged, because some contain passwords.
            if let MetadataRecord::PartitionChange(change) = record {
                tracing::debug!("proposed {change:?}");
            }
        }

        self.proposed += 1;
        let sequence = self.proposed;
        let outcome = self.consensus.propose_in_term(self.term, records);
        self.tasks.spawn(async move {
            ControllerLeaderMsg::Committed { sequence, result: outcome.await }
        });
        Ok(())
    }

    fn record_registrations(&mut self, records: &[MetadataRecord]) {
        for record in records {
            if let MetadataRecord::RegisterBroker(broker) = record {
                self.sessions.register(broker.id, broker.epoch, Instant::now());
            }
        }
    }

    fn on_committed(
        &mut self,
        sequence: u64,
        result: Result<LogIndex, ProposeError>,
    ) -> ActorResult {
        match result {
            Ok(_index) => {
                self.working.committed();
                // Proposals commit in order, but their tasks may report out of order.
                self.committed = self.committed.max(sequence);
                self.respond_up_to(self.committed);
                Ok(())
            }
            Err(error) => {
                // The working image holds records that may never be applied: start over.
                for waiting in self.waiting.drain(..) {
                    if let Some((_, reply)) = waiting.response {
                        respond(reply, Err(ActorRefusal::NotController.into()));
                    }
                }
                Err(format!("the controller lost a proposal: {error}").into())
            }
        }
    }

    fn respond_up_to(&mut self, committed: u64) {
        while self.waiting.front().is_some_and(|waiting| waiting.sequence <= committed) {
            let Some(waiting) = self.waiting.pop_front() else {
                return;
            };
            if let Some((response, reply)) = waiting.response {
                respond(reply, Ok(response));
            }
        }
    }

    fn on_tick(&mut self) -> ActorResult {
        let session = self.host.config.timing.broker_session;
        let now = Instant::now();
        // Heartbeats arrive just after a tick, so a session would outlast its end by a whole tick.
        if let Some(left) = self.sessions.until_next_expiry(now)
            && left < session / TICKS_PER_SESSION
        {
            self.tasks.send_after(left, ControllerLeaderMsg::Tick);
        }
        for (id, epoch) in self.sessions.take_expired(now) {
            let image = self.working.image();
            if image.cluster.broker(id).is_some_and(|broker| !broker.fenced) {
                tracing::info!(broker = %id, after = ?session, "unfenced → fenced: no heartbeat");
            }
            match image.decide_fence_broker(id, epoch) {
                Ok(decision) => {
                    self.propose(decision.records, None)?;
                }
                Err(error) => tracing::debug!(broker = %id, %error, "the broker was not fenced"),
            }
        }
        *self.silences.lock() = Some(self.sessions.silences(now));

        let expired = self.standby.expire(self.working.image(), Instant::now());
        if !expired.is_empty() {
            self.propose(expired, None)?;
        }
        self.elect_survivors()?;
        self.run_periodic_elections()
    }

    fn elect_survivors(&mut self) -> ActorResult {
        let wall_time = self.host.clock.wall_time();
        let due = self.survivors.due(self.working.image(), Instant::now(), wall_time);
        if due.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            partitions = due.len(),
            "the last in-sync replica is gone, so the most complete of the others leads. For \
             mirror topics, 'heliograph kafka-mirrors --describe' says which ones may lack records"
        );
        self.propose(due.into_iter().flat_map(|proposal| proposal.records).collect(), None)
    }

    /// Periodically moves leadership back to preferred replicas, as Kafka does. Also runs unclean
    /// elections that did not fit into the log entry that allowed them.
    fn run_periodic_elections(&mut self) -> ActorResult {
        let image = self.working.image();
        let mut records =
            self.unclean_elections.due(|limit| image.decide_leaderless_partitions(limit).records);
        let unclean = records.len();
        if unclean == 0 && self.host.config.auto_leader_rebalance_enable {
            records = self
                .preferred_elections
                .due(|limit| image.decide_preferred_leaders(limit).records);
        }
        if records.is_empty() {
            return Ok(());
        }
        let preferred = records.len() - unclean;
        tracing::info!(preferred, unclean, "electing leaders");
        self.propose(records, None)
    }
}

/// Whether a request may join `waiting` others in the queue. Heartbeats, registrations and ISR
/// changes always may: each broker sends them one at a time, and refusing them would fence brokers
/// because clients send too much.
fn may_enqueue(request: &Request, waiting: usize) -> bool {
    waiting < IN_FLIGHT_MAX
        || matches!(
            request,
            Request::BrokerHeartbeat(_)
                | Request::BrokerRegistration(_)
                | Request::AlterPartition(_)
        )
}

/// Whether the changes of a request may be split over several log entries. Those of brokers are
/// ordered so that this is safe; a client's request applies as a whole or not at all.
fn may_be_split(request: &Request) -> bool {
    matches!(request, Request::BrokerHeartbeat(_) | Request::BrokerRegistration(_))
}

#[cfg(test)]
mod tests {
    use protocol::messages::{BrokerHeartbeatRequest, ForwardRequest};

    use super::*;

    #[test]
    fn heartbeats_are_handled_however_many_requests_wait() {
        let heartbeat = Request::from(BrokerHeartbeatRequest::default());
        let clients = Request::from(ForwardRequest::default());
        assert!(may_enqueue(&clients, IN_FLIGHT_MAX - 1));
        assert!(!may_enqueue(&clients, IN_FLIGHT_MAX));
        assert!(may_enqueue(&heartbeat, IN_FLIGHT_MAX));
    }
}
