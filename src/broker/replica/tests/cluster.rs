//! The model of a cluster: three nodes, a controller, and a network that holds each message until
//! the test delivers it. It checks the promises of replication from outside the engines.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionEpoch, TimestampMs};

use super::mirroring::{self, Mirror, MirrorImage};
use super::node::*;
use crate::*;

pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// How many records one response has at most, so that a follower can be partly caught up.
const FETCH_RECORDS_MAX: usize = 2;

#[derive(Debug, Clone)]
pub struct FetchRequest {
    number: u64,
    follower: NodeId,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
    from: Offset,
    log_start: Offset,
    last_epoch: LeaderEpoch,
    /// Stands for the id and the epoch of a fetch session. A request has the one that it
    /// continues, if any, and a response has the next.
    session: Option<u64>,
}

#[derive(Debug, Clone)]
pub enum Message {
    Fetch(FetchRequest),
    Records { request: FetchRequest, records: Vec<Record>, high_watermark: Offset, start: Offset },
    Diverged(FetchRequest, Divergence),
    OutOfRange(FetchRequest, Offset),
    ChangeIsr(NodeId, IsrRequest),
    IsrChangeEnded(NodeId, IsrRequest, IsrOutcome),
    Metadata(NodeId, Assignment, Option<MirrorImage>),
}

#[derive(Debug)]
pub struct Cluster {
    pub now: TimestampMs,
    pub nodes: BTreeMap<NodeId, Node>,
    pub network: Vec<Message>,
    /// The controller's state.
    pub partition: Assignment,
    /// `None` for an ordinary partition.
    pub mirror: Option<Mirror>,
    /// A replica that the controller lets into no ISR until the partition changes.
    pub ineligible: Option<NodeId>,
    /// The longest prefix that any replica has called committed.
    pub committed: Vec<Record>,
    pub acknowledged: Vec<Client>,
    /// How many deletions all replicas have confirmed.
    pub deletions: u64,
    /// False once a test has made a disk lose committed records.
    pub is_checked: bool,
    /// Plants a bug: leaders count positions that need confirmation.
    pub trusts_any_position: bool,
    /// Each effect so far, with its node; `None` if the test does not look at them.
    pub trace: Option<Vec<(NodeId, String)>>,
    /// The fetch that each follower's fetcher waits for.
    awaited_fetches: BTreeMap<NodeId, u64>,
    /// The leader and the session that each follower's next fetch can continue.
    follower_sessions: BTreeMap<NodeId, (NodeId, u64)>,
    /// The session that each leader expects from each follower.
    leader_sessions: BTreeMap<(NodeId, NodeId), u64>,
    responses: u64,
    fetches: u64,
    /// The clients of all writes so far.
    pub clients: Vec<Client>,
}

impl Cluster {
    /// Node 1 is the leader, and all are in sync. No node has handled that yet.
    pub fn new(min_isr: usize) -> Cluster {
        let partition = Assignment {
            leader: Some(NODES[0]),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            replicas: NODES.to_vec(),
            isr: NODES.into(),
            min_isr: MinIsr { replicas: min_isr, ..MinIsr::ONE },
            requested_isr: None,
            members_may_truncate: false,
            is_loss_known: false,
            is_read_only: false,
        };
        Cluster {
            now: TimestampMs(0),
            nodes: NODES.map(|id| (id, Node::new(id, partition.clone()))).into(),
            network: Vec::new(),
            partition,
            mirror: None,
            ineligible: None,
            committed: Vec::new(),
            acknowledged: Vec::new(),
            deletions: 0,
            is_checked: true,
            trusts_any_position: false,
            trace: None,
            awaited_fetches: BTreeMap::new(),
            follower_sessions: BTreeMap::new(),
            leader_sessions: BTreeMap::new(),
            responses: 0,
            fetches: 0,
            clients: Vec::new(),
        }
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Sends a node a client's write of a new value.
    pub fn write(&mut self, id: NodeId, acks: Acks, original: Option<Forwardable>) -> Client {
        let value = u32::try_from(self.clients.len()).unwrap() + 1;
        let client = Client { value, acks, has_left: Default::default() };
        self.clients.push(client.clone());

        let origin = match original {
            Some(_) => WriteOrigin::ForwardingClient { original, is_only_for_source: false },
            None => WriteOrigin::Client,
        };
        self.send(id, Event::Write(Write { origin, acks, header: None, request: client.clone() }));
        client
    }

    /// Sends a node a client's request to delete all committed records.
    pub fn delete(&mut self, id: NodeId) {
        let client = Client { value: 0, acks: Acks::All, has_left: Default::default() };
        self.send(id, Event::Deletion(Offset::NONE, client));
    }

    /// Has a leader's log recognise a write as a duplicate of the record at `offset`.
    pub fn retry(&mut self, id: NodeId, offset: Offset) {
        let Record { value, epoch: leader_epoch } =
            self.node(id).storage.log.records[index(offset)];
        let writer = Client { value, acks: Acks::All, has_left: Default::default() };
        let result = appended_at(offset);
        self.send(id, LeaderEvent::Appended { leader_epoch, acks: Acks::All, result, writer });
    }

    /// Has a follower send a fetch, and give up the one before. Like the real fetcher, it first
    /// waits for the changes to its log.
    pub fn fetch(&mut self, follower: NodeId) {
        let node = &self.nodes[&follower];
        let Storage { log, image, .. } = &node.storage;
        let Some(leader) = image.leader.filter(|leader| *leader != follower && node.is_idle())
        else {
            return;
        };

        let session = self.follower_sessions.remove(&follower).filter(|(at, _)| *at == leader);
        self.fetches += 1;
        self.awaited_fetches.insert(follower, self.fetches);
        self.network.push(Message::Fetch(FetchRequest {
            number: self.fetches,
            follower,
            leader,
            leader_epoch: image.leader_epoch,
            from: log.end(),
            log_start: log.start,
            last_epoch: node.storage.last_epoch(),
            session: session.map(|(_, session)| session),
        }));
    }

    /// Whether a follower waits for the response to a fetch.
    pub fn is_fetching(&self, follower: NodeId) -> bool {
        self.awaited_fetches.contains_key(&follower)
    }

    /// Has the controller make `leader` the leader of `isr`, in a new epoch.
    pub fn elect(&mut self, leader: NodeId, isr: BTreeSet<NodeId>) {
        self.partition.leader = Some(leader);
        self.partition.leader_epoch.0 += 1;
        self.change_isr(isr);
    }

    pub fn change_isr(&mut self, isr: BTreeSet<NodeId>) {
        self.partition.isr = isr;
        self.partition.partition_epoch.0 += 1;
        self.ineligible = None;
        self.publish_metadata();
    }

    pub fn publish_metadata(&mut self) {
        let messages = NODES.map(|id| self.metadata_for(id));
        self.network.extend(messages);
    }

    pub fn metadata_for(&self, id: NodeId) -> Message {
        let mirror = self.mirror.as_ref().map(|mirror| mirror.image);
        Message::Metadata(id, self.partition.clone(), mirror)
    }

    /// Loses a message. A leader finds out that its call has failed.
    pub fn lose(&mut self, message: Message) {
        if let Message::ChangeIsr(id, request) | Message::IsrChangeEnded(id, request, _) = message
        {
            self.deliver(Message::IsrChangeEnded(id, request, IsrOutcome::Unknown));
        }
    }

    pub fn deliver(&mut self, message: Message) {
        match message {
            Message::Fetch(request) => self.serve_fetch(request),
            Message::Records { request, records, high_watermark, start } => {
                self.end_fetch(&request);
                let fetched = Fetched {
                    leader_epoch: request.leader_epoch,
                    from: request.from,
                    high_watermark,
                    log_start: start,
                    start_epoch: LeaderEpoch::NONE,
                    has_batches: !records.is_empty(),
                    has_later_epoch: false,
                    records: Records(request.from, records),
                };
                self.send(request.follower, FollowerEvent::Fetched(fetched, Fetcher));
            }
            Message::Diverged(request, divergence) => {
                self.pass_on_once(&request, FollowerEvent::Diverged(divergence, Fetcher));
            }
            Message::OutOfRange(request, leader_log_start) => {
                let event = FollowerEvent::OutOfRange {
                    leader_epoch: request.leader_epoch,
                    leader_log_start,
                    last_epoch: LeaderEpoch::NONE,
                    fetcher: Fetcher,
                };
                self.pass_on_once(&request, event);
            }
            Message::ChangeIsr(id, request) => {
                let outcome = self.decide(&request);
                self.network.push(Message::IsrChangeEnded(id, request, outcome));
            }
            Message::IsrChangeEnded(id, IsrRequest { number, partition_epoch, .. }, outcome) => {
                self.send(id, LeaderEvent::IsrChangeEnded { number, partition_epoch, outcome });
            }
            Message::Metadata(id, image, mirror) => {
                let node = self.node(id);
                if image.partition_epoch > node.storage.image.partition_epoch {
                    node.storage.image = image;
                    node.storage.mirror = mirror;
                    node.reassess();
                }
            }
        }
    }

    /// The engine relies on the fetcher to pass on a response that truncates only once, and only
    /// if it still waits for that. Records may come at any time.
    fn pass_on_once(&mut self, request: &FetchRequest, event: FollowerEvent<Model>) {
        if self.end_fetch(request) {
            self.send(request.follower, event);
        }
    }

    /// Lets a follower continue its session after a response. False if it no longer waits for it.
    fn end_fetch(&mut self, request: &FetchRequest) -> bool {
        let FetchRequest { number, follower, leader, session, .. } = *request;
        let is_awaited = self.awaited_fetches.get(&follower) == Some(&number);

        if is_awaited {
            self.awaited_fetches.remove(&follower);
            self.follower_sessions.insert(follower, (leader, session.unwrap()));
        }
        is_awaited
    }

    pub fn send(&mut self, id: NodeId, event: impl Into<Event<Model>>) {
        self.node(id).mailbox.push_back(event.into());
    }

    /// The handler of a fetch, which reads the leader's log beside its actor.
    fn serve_fetch(&mut self, mut request: FetchRequest) {
        let node = &self.nodes[&request.leader];
        if node.replica.leading_epoch() != Some(request.leader_epoch) {
            return;
        }

        let link = (request.leader, request.follower);
        let continues_session = request.session.is_some();
        if continues_session && request.session != self.leader_sessions.get(&link).copied() {
            return;
        }
        self.responses += 1;
        self.leader_sessions.insert(link, self.responses);
        request.session = Some(self.responses);

        let log = &node.storage.log;
        let FetchRequest { leader, leader_epoch, from, last_epoch, .. } = request;
        let common = log.epoch_end(last_epoch);
        if common.epoch != last_epoch || common.end_offset < from {
            let divergence = Divergence { leader_epoch, common, committed: log.high_watermark };
            return self.network.push(Message::Diverged(request, divergence));
        }
        if from < log.start {
            return self.network.push(Message::OutOfRange(request, log.start));
        }

        let claimed = ClaimedPosition {
            log_end: from,
            is_in_sync: node.storage.image.isr.contains(&request.follower),
            high_watermark: log.high_watermark,
            is_read_only: node.storage.image.is_read_only,
        };
        let counts = continues_session || !claimed.needs_confirmation();

        let session = TestSession::default();
        session.last_fetch.set(Some(self.now));
        let report = PositionReport {
            compared: ComparedLog { leader_epoch, truncations: log.truncations },
            replica: request.follower,
            broker_epoch: BROKER_EPOCH,
            log_end: from,
            log_start: request.log_start,
            session,
        };
        let records = log.records[index(from)..].iter().take(FETCH_RECORDS_MAX).copied().collect();
        let Log { start, high_watermark, .. } = *log;
        self.network.push(Message::Records { request, records, high_watermark, start });
        if counts || self.trusts_any_position {
            self.send(leader, LeaderEvent::PositionReported(report));
        }
    }

    /// The controller's decision about a leader's request.
    fn decide(&mut self, request: &IsrRequest) -> IsrOutcome {
        if request.partition_epoch != self.partition.partition_epoch {
            return IsrOutcome::Unknown;
        }

        let isr: BTreeSet<NodeId> = request.isr.iter().map(|(member, _)| *member).collect();
        if self.ineligible.is_some_and(|id| isr.contains(&id) && !self.partition.isr.contains(&id))
        {
            return IsrOutcome::Refused;
        }

        self.change_isr(isr);
        IsrOutcome::Accepted
    }

    /// Lets a node's actor handle its next message.
    pub fn run_actor(&mut self, id: NodeId) {
        let now = self.now;
        for effect in self.node(id).handle_message(now) {
            if let Some(trace) = &mut self.trace {
                trace.push((id, format!("{effect:?}")));
            }

            if let Effect::RequestIsr(request) = &effect {
                self.network.push(Message::ChangeIsr(id, request.clone()));
            } else if let Effect::Acknowledge(client, result) = &effect {
                self.check_committed_records();
                let record = self.committed.get(index(result.last_offset));
                let value = record.map(|record| record.value);
                assert_eq!(value, Some(client.value), "an acknowledged write is not committed");
                self.acknowledged.push(client.clone());
            } else if let Effect::EndDeletion(_, Ok(start)) = effect {
                let is_deleted = self.nodes.values().all(|node| node.storage.log.start >= start);
                assert!(is_deleted, "a replica has records whose deletion is confirmed");
                self.deletions += 1;
            }

            mirroring::observe(self, id, &effect);
            self.node(id).execute(effect);
        }
    }

    /// Lets the writer of a node's log carry out its next command.
    pub fn run_writer(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).unwrap().run_writer(&self.committed);
    }

    /// Runs all actors and writers until they have nothing to do.
    pub fn settle(&mut self) {
        while let Some(node) = self.nodes.values().find(|node| !node.is_idle()) {
            let id = node.id;
            self.run_actor(id);
            self.run_writer(id);
            self.check_committed_records();
        }
    }

    /// Delivers the messages that `is_wanted` accepts, and those that follow from them.
    pub fn deliver_all(&mut self, is_wanted: impl Fn(&Message) -> bool) {
        self.settle();
        while let Some(position) = self.network.iter().position(&is_wanted) {
            let message = self.network.remove(position);
            self.deliver(message);
            self.settle();
        }
    }

    /// All replicas agree on what is committed, and each that the controller could elect has it.
    pub fn check_committed_records(&mut self) {
        if !self.is_checked {
            return;
        }

        for node in self.nodes.values() {
            let own = node.storage.log.committed();
            if own.starts_with(&self.committed) {
                self.committed = own.to_vec();
            }
            assert!(
                self.committed.starts_with(own),
                "node {} has committed other records",
                node.id
            );
        }

        if self.mirror.is_some() {
            mirroring::check_order(&self.committed);
        }

        for member in &self.partition.isr {
            let records = &self.nodes[member].storage.log.records;
            assert!(
                records.starts_with(&self.committed),
                "member {member} lacks committed records"
            );
        }
    }
}
