//! The promise of consumer groups (KIP-848) and streams groups (KIP-1071), whatever happens to
//! nodes and links, and while members come, leave and crash: no partition or active task has two
//! owners, and in the end each has one. The topology has one task for each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::api::Response;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TopicInfo, Topology,
};
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, StreamsGroupHeartbeatRequest,
};
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::harness::clients::client::{Client, partition_id};
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Simulation, WAIT_TIMEOUT, in_virtual_time};

const GROUP: &str = "readers";
const TOPIC: &str = "input";
const PARTITIONS: usize = 12;
const MEMBERS: usize = 4;

const SETTINGS: [(&str, &str); 8] = [
    ("offsets.topic.num.partitions", "1"),
    ("group.consumer.min.session.timeout.ms", "7000"),
    ("group.consumer.session.timeout.ms", "7000"),
    ("group.consumer.assignment.interval.ms", "200"),
    ("group.streams.min.session.timeout.ms", "7000"),
    ("group.streams.session.timeout.ms", "7000"),
    ("group.streams.assignment.interval.ms", "200"),
    ("group.streams.num.standby.replicas", "1"),
];

/// How long a member keeps its partitions after it sent its last successful heartbeat. It is
/// shorter than a session by more than a node can be cut off: as in Kafka, a coordinator that was
/// replaced responds to heartbeats until it finds out.
const LEASE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Protocol {
    Consumer,
    Streams,
}

/// The response to a heartbeat of either protocol.
struct Outcome {
    error_code: i16,
    member_epoch: i32,
    assigned: Option<BTreeSet<i32>>,
    standbys: Option<BTreeSet<i32>>,
}

/// What the members own, and until when.
#[derive(Default)]
struct Owners {
    leases: BTreeMap<String, (BTreeSet<i32>, Instant)>,
    acquisitions: usize,
}

impl Owners {
    fn claim(
        &mut self,
        member: &str,
        owned: &BTreeSet<i32>,
        until: Instant,
    ) -> Result<(), String> {
        let before = self.leases.remove(member).map(|(owned, _)| owned).unwrap_or_default();
        self.leases.retain(|_, (_, until)| *until > Instant::now());
        for (other, (theirs, _)) in &self.leases {
            if let Some(partition) = theirs.intersection(owned).next() {
                return Err(format!("{other} and {member} both own partition {partition}"));
            }
        }
        self.acquisitions += owned.difference(&before).count();
        self.leases.insert(member.to_owned(), (owned.clone(), until));
        Ok(())
    }

    fn is_balanced(&self) -> bool {
        let shares = self.leases.values().filter(|(_, until)| *until > Instant::now());
        shares.filter(|(owned, _)| owned.len() == PARTITIONS / MEMBERS).count() == MEMBERS
    }
}

/// One consumer process after another. Number 0 is static, and number 1 uses a regular expression.
struct Member {
    client: Client,
    protocol: Protocol,
    standbys: BTreeSet<i32>,
    number: usize,
    topic_id: TopicId,
    owners: Arc<Mutex<Owners>>,
    id: String,
    epoch: i32,
    assigned: BTreeSet<i32>,
    owned: BTreeSet<i32>,
    lease_end: Instant,
}

impl Member {
    async fn run(mut self, is_calm: Arc<AtomicBool>) {
        loop {
            self.id = format!("{}-{:x}", self.number, self.client.random.next_u64());
            while is_calm.load(Ordering::Relaxed) || !self.happens(40) {
                self.heartbeat().await;
                sleep(Duration::from_millis(50 + self.client.random.next_u64() % 150)).await;
                if self.happens(2) {
                    self.own(self.assigned.clone());
                }
            }
            self.give_up();
            // Otherwise it crashes.
            if !self.happens(4) {
                self.send(if self.number == 0 { -2 } else { -1 }).await;
            }
        }
    }

    fn happens(&self, one_in: u64) -> bool {
        self.client.random.next_u64().is_multiple_of(one_in)
    }

    fn own(&mut self, owned: BTreeSet<i32>) {
        if owned != self.owned {
            self.client.note(&format!("{} owns {owned:?} in epoch {}", self.id, self.epoch));
        }
        self.owned = owned;
        if self.lease_end > Instant::now() {
            let claim = self.owners.lock().unwrap().claim(&self.id, &self.owned, self.lease_end);
            claim.unwrap();
        }
    }

    fn give_up(&mut self) {
        self.standbys.clear();
        (self.epoch, self.assigned) = (0, BTreeSet::new());
        self.own(BTreeSet::new());
    }

    async fn heartbeat(&mut self) {
        let sent_at = Instant::now();
        if sent_at >= self.lease_end {
            self.give_up();
        }
        let Some(response) = self.send(self.epoch).await else { return };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None if self.happens(10) => self.client.note("lost a response"),
            ErrorCode::None => {
                (self.epoch, self.lease_end) = (response.member_epoch, sent_at + LEASE);
                self.assigned = response.assigned.unwrap_or_else(|| self.assigned.clone());
                self.standbys = response.standbys.unwrap_or_else(|| self.standbys.clone());
                assert!(
                    self.standbys.is_disjoint(&self.assigned),
                    "{} runs a task twice",
                    self.id
                );
                self.own(&self.owned | &self.assigned);
            }
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::UnreleasedInstanceId => {}
            // Its lease ends before its session, so nothing else is a reason to fence it.
            code => panic!("{} in epoch {} got {code:?}", self.id, self.epoch),
        }
    }

    async fn send(&self, member_epoch: i32) -> Option<Outcome> {
        let Some(coordinator) = self.client.leader(raft::CONSUMER_OFFSETS, 0).await else {
            // The lookup creates the topic.
            let request = FindCoordinatorRequest::for_group(GROUP);
            self.client.call(self.client.any_node().await.host.node_id(), request).await;
            return None;
        };
        let response = match self.protocol {
            Protocol::Consumer => {
                self.client.call(coordinator.node, self.as_consumer(member_epoch)).await
            }
            Protocol::Streams => {
                self.client.call(coordinator.node, self.as_streams(member_epoch)).await
            }
        };
        Some(match response? {
            Response::ConsumerGroupHeartbeat(it) => {
                let topics =
                    it.assignment.map(|assignment| assignment.topic_partitions.into_iter());
                let assigned =
                    topics.map(|topics| topics.flat_map(|topic| topic.partitions).collect());
                Outcome {
                    error_code: it.error_code,
                    member_epoch: it.member_epoch,
                    assigned,
                    standbys: None,
                }
            }
            Response::StreamsGroupHeartbeat(it) => {
                let [assigned, standbys] = [it.active_tasks, it.standby_tasks].map(|tasks| {
                    Some(tasks?.into_iter().flat_map(|task| task.partitions).collect())
                });
                Outcome {
                    error_code: it.error_code,
                    member_epoch: it.member_epoch,
                    assigned,
                    standbys,
                }
            }
            _ => panic!("the response is not for this request"),
        })
    }

    fn as_consumer(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let partitions: Vec<_> = self.owned.iter().copied().collect();
        let owned = TopicPartitions { topic_id: self.topic_id.0, partitions };
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: (self.number == 0).then(|| "static".to_owned()),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: (self.number != 1).then(|| vec![TOPIC.to_owned()]),
            subscribed_topic_regex: (self.number == 1).then(|| "in.*".to_owned()),
            topic_partitions: Some(
                (!self.owned.is_empty()).then_some(owned).into_iter().collect(),
            ),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// Numbers 2 and 3 are threads of one process.
    fn as_streams(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
        let list = |tasks: &BTreeSet<i32>| {
            let task = |at: &i32| TaskIds { subtopology_id: "0".into(), partitions: vec![*at] };
            Some(tasks.iter().map(task).collect())
        };
        let changelog =
            TopicInfo { name: "changelog".into(), replication_factor: 1, ..TopicInfo::default() };
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec![TOPIC.to_owned()],
            state_changelog_topics: vec![changelog],
            ..Subtopology::default()
        };
        StreamsGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: (self.number == 0).then(|| "static".to_owned()),
            rebalance_timeout_ms: 60_000,
            topology: (member_epoch == 0)
                .then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
            process_id: Some(self.number.min(2).to_string()),
            active_tasks: list(&self.owned),
            standby_tasks: list(&self.standbys),
            warmup_tasks: Some(Vec::new()),
            ..StreamsGroupHeartbeatRequest::default()
        }
    }
}

async fn story(simulation: &mut Simulation, protocol: Protocol) {
    let client = |name: &str| {
        let random = Entropy::seeded(simulation.random.next_u64());
        Client::new(name, &simulation.running, random, &simulation.trace)
    };
    let admin = client("admin");
    let partitions = PARTITIONS.try_into().unwrap();
    admin.create(TOPIC, partitions, 1, &[]).await;
    admin.wait_for_topic(TOPIC, partitions).await;
    let topic_id = partition_id(&*admin.any_node().await, TOPIC, 0).topic_id;
    let owners = Arc::<Mutex<Owners>>::default();
    let is_calm = Arc::new(AtomicBool::new(false));
    let members: Vec<_> = (0..MEMBERS)
        .map(|number| {
            let member = Member {
                client: client(&format!("member {number}")),
                number,
                protocol,
                standbys: BTreeSet::new(),
                topic_id,
                owners: Arc::clone(&owners),
                id: String::new(),
                epoch: 0,
                assigned: BTreeSet::new(),
                owned: BTreeSet::new(),
                lease_end: Instant::now(),
            };
            tokio::spawn(Box::pin(member.run(Arc::clone(&is_calm))))
        })
        .collect();
    nemesis::run(simulation, Options { faults: 8, power_cuts: false }).await;
    is_calm.store(true, Ordering::Relaxed);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !owners.lock().unwrap().is_balanced() && Instant::now() < deadline {
        sleep(Duration::from_millis(100)).await;
    }
    for member in members {
        member.abort();
        assert!(member.await.is_err_and(|error| error.is_cancelled()), "a member failed");
    }
    let owners = owners.lock().unwrap();
    assert!(owners.is_balanced(), "the group does not settle: {:?}", owners.leases);
    assert!(owners.acquisitions > PARTITIONS, "no partition ever moved");
}

fn run(seed: u64, protocol: Protocol) {
    in_virtual_time(seed, Level::DEBUG, async |trace| {
        let mut simulation = Simulation::start(seed, 3, &SETTINGS, trace).await;
        Box::pin(story(&mut simulation, protocol)).await;
        trace.end();
        simulation.end().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn no_partition_has_two_owners_under_faults() {
    seeds(1).for_each(|seed| run(seed, Protocol::Consumer));
}

#[test]
#[ignore = "long: many seeds"]
fn no_partition_has_two_owners_under_faults_with_many_seeds() {
    seeds(100).for_each(|seed| run(1_000 + seed, Protocol::Consumer));
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn no_task_has_two_active_owners_under_faults() {
    seeds(1).for_each(|seed| run(seed, Protocol::Streams));
}

#[test]
#[ignore = "long: many seeds"]
fn no_task_has_two_active_owners_under_faults_with_many_seeds() {
    seeds(100).for_each(|seed| run(1_000 + seed, Protocol::Streams));
}

#[test]
fn checker_detects_two_owners() {
    let mut owners = Owners::default();
    let until = Instant::now() + WAIT_TIMEOUT;
    assert_eq!(owners.claim("a", &BTreeSet::from([1, 2]), until), Ok(()));
    assert!(owners.claim("b", &BTreeSet::from([2]), until).is_err());
    assert_eq!(owners.claim("a", &BTreeSet::from([1]), until), Ok(()));
    assert_eq!(owners.claim("b", &BTreeSet::from([2]), until), Ok(()));
}
