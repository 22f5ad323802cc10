//! The promises of a share group: a record whose acceptance was confirmed is never delivered
//! again, no other record is lost, and two members never hold the same record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::coordinators::share_states;
use actors::runtime::entropy::Entropy;
use chaos_api::Command;
use coordinator::shares::{ShareKey, ShareOperation, ShareResult};
use protocol::ids::NodeId;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::messages::share_fetch_response::PartitionData;
use protocol::messages::{DeleteRecordsRequest, ShareFetchRequest, ShareFetchResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::harness::check;
use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::reader::records_of;
use crate::harness::clients::writer::Writer;
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{Crash, Simulation, WAIT_TIMEOUT, in_virtual_time};

const TOPIC: &str = "jobs";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

const SETTINGS: [(&str, &str); 6] = [
    ("group.share.delivery.count.limit", "10"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "20"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.prune.interval.ms", "1500"),
];

/// What the members have seen, by the records' values.
#[derive(Default)]
struct Ledger {
    /// For each record, when the last fetch that delivered it was sent.
    fetched: BTreeMap<String, Instant>,
    /// The records for which a member has sent an acceptance, whether or not that arrived.
    processed: BTreeSet<String>,
    /// For each record, when the broker confirmed its acceptance.
    confirmed: BTreeMap<String, Instant>,
}

/// A record that a member has acquired, and acknowledges with its next fetch.
struct HeldRecord {
    offset: i64,
    value: String,
    verdict: i8,
    since: Instant,
}

struct Member {
    client: Client,
    key: ShareKey,
    ledger: Arc<Mutex<Ledger>>,
}

impl Member {
    fn below(&self, bound: u64) -> u64 {
        self.client.random.next_u64() % bound
    }

    /// Runs one session after another. Each uses a random node, which may be a deposed leader.
    async fn run(self) {
        loop {
            let node = self.client.any_node().await.host.node_id();
            let id = self.below(u64::MAX);
            let mut epoch = 0;
            let mut held = Vec::new();
            // Now and then the member crashes, or works for longer than its locks last.
            while self.below(30) > 0
                && let Some(next) = Box::pin(self.fetch(node, id, epoch, held)).await
            {
                epoch += 1;
                held = next;
                let work_ms = self.below(if self.below(15) == 0 { 2_500 } else { 150 });
                sleep(Duration::from_millis(work_ms)).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn request(
        &self,
        id: u64,
        share_session_epoch: i32,
        held: &[HeldRecord],
    ) -> ShareFetchRequest {
        let acknowledgement_batches: Vec<_> = held
            .iter()
            .map(|record| AcknowledgementBatch {
                first_offset: record.offset,
                last_offset: record.offset,
                acknowledge_types: vec![record.verdict],
            })
            .collect();
        let partitions = vec![FetchPartition { acknowledgement_batches, ..Default::default() }];
        ShareFetchRequest {
            group_id: Some(self.key.group.to_string()),
            member_id: Some(id.to_string()),
            share_session_epoch,
            max_wait_ms: 200,
            max_records: 7,
            share_acquire_mode: i8::from(id.is_multiple_of(2)),
            topics: vec![FetchTopic { topic_id: self.key.topic_id, partitions }],
            ..Default::default()
        }
    }

    async fn fetch(
        &self,
        node: NodeId,
        id: u64,
        epoch: i32,
        held: Vec<HeldRecord>,
    ) -> Option<Vec<HeldRecord>> {
        let accepted = || {
            held.iter()
                .filter(|record| record.verdict == ACCEPT)
                .map(|record| record.value.clone())
        };
        let redelivered = {
            let mut ledger = self.ledger.lock().unwrap();
            ledger.processed.extend(accepted());
            held.iter()
                .find(|record| ledger.fetched[&record.value] > record.since)
                .map(|record| record.offset)
        };
        let sent = Instant::now();
        let response = self.client.call(node, self.request(id, epoch, &held)).await?;
        let data =
            ShareFetchResponse::try_from(response).unwrap().responses.pop()?.partitions.pop()?;
        let codes = (data.acknowledge_error_code, data.error_code);
        let ranges = data.acquired_records;
        self.client.note(&format!("{node} says {codes:?} and delivers {ranges:?}"));
        let mut ledger = self.ledger.lock().unwrap();
        let now = Instant::now();
        if data.acknowledge_error_code == 0 {
            assert_eq!(redelivered, None, "two members held this offset");
            for value in accepted() {
                assert!(ledger.confirmed.insert(value.clone(), now).is_none(), "{value}: twice");
            }
        }
        let next = records_of(data.records?).into_iter().filter_map(|(offset, value)| {
            let range = ranges
                .iter()
                .find(|range| (range.first_offset..=range.last_offset).contains(&offset))?;
            let is_open = ledger.confirmed.get(&value).is_none_or(|at| *at >= sent);
            assert!(is_open, "offset {offset} is delivered after its acceptance was confirmed");
            let last = ledger.fetched.entry(value.clone()).or_insert(sent);
            *last = sent.max(*last);
            let verdict =
                if range.delivery_count < 3 && self.below(8) == 0 { RELEASE } else { ACCEPT };
            Some(HeldRecord { offset, value, verdict, since: now })
        });
        (data.error_code == 0).then(|| next.collect())
    }
}

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// A topic with a share group that reads it from its start.
struct Queue {
    admin: Client,
    key: ShareKey,
    ledger: Arc<Mutex<Ledger>>,
    members: JoinSet<()>,
}

impl Queue {
    async fn create(simulation: &Simulation, replicas: i16, min_isr: &str) -> Queue {
        let admin = client(simulation, "admin");
        admin.create(TOPIC, 1, replicas, &[("min.insync.replicas", min_isr)]).await;
        admin.wait_for_topic(TOPIC, 1).await;
        let node = admin.any_node().await;
        let topic_id = partition_id(&node, TOPIC, 0).topic_id.0;
        let key = ShareKey { group: "workers".into(), topic_id, partition: 0 };
        let initialize = ShareOperation::Initialize { state_epoch: 1, start_offset: 0 };
        share_states::call(&node.shards, &key, initialize).await.unwrap();
        Queue { admin, key, ledger: Arc::default(), members: JoinSet::new() }
    }

    fn start_members(&mut self, simulation: &Simulation) {
        for number in 0..4 {
            let client = client(simulation, &format!("member {number}"));
            let key = self.key.clone();
            let ledger = Arc::clone(&self.ledger);
            self.members.spawn(Member { client, key, ledger }.run());
        }
    }

    async fn call(&self, operation: ShareOperation) -> ShareResult {
        share_states::call(&self.admin.any_node().await.shards, &self.key, operation).await
    }

    /// Opens a session at the leader, and returns its first result.
    async fn fetch_once(&self) -> PartitionData {
        let member =
            Member { client: self.admin.clone(), key: self.key.clone(), ledger: Arc::default() };
        let leader = self.admin.leader(TOPIC, 0).await.unwrap().node;
        let response = self.admin.call(leader, member.request(0, 0, &[])).await.unwrap();
        ShareFetchResponse::try_from(response).unwrap().responses.remove(0).partitions.remove(0)
    }

    async fn write_for(&self, seconds: u64) {
        let writer = Writer::start(self.admin.clone(), TOPIC, 0);
        sleep(Duration::from_secs(seconds)).await;
        writer.finish().await;
    }

    /// Waits until the stored start offset is the log's end, and checks that no record was
    /// skipped. Ends the members, and returns the leader and that offset.
    async fn drain(&mut self) -> (NodeId, i64) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            sleep(Duration::from_secs(1)).await;
            assert!(self.members.try_join_next().is_none(), "a member failed");
            assert!(Instant::now() < deadline, "the group does not finish");
            let Some(leader) = self.admin.leader(TOPIC, 0).await else { continue };
            let node = self.admin.node(leader.node).unwrap();
            let Some(view) = node.partitions.get(&leader.id).unwrap().shared().view() else {
                continue;
            };
            let mut log = check::read(&node, TOPIC, 0).split_off(&view.log_start().0);
            let end = log.keys().last().unwrap() + 1;
            let state =
                share_states::call(&node.shards, &self.key, ShareOperation::Summarize).await;
            if state.is_ok_and(|state| state.start_offset == end) {
                self.members.shutdown().await;
                log.retain(|_, value| !self.ledger.lock().unwrap().processed.contains(value));
                assert!(log.is_empty(), "records were lost: {log:?}");
                return (leader.node, end);
            }
        }
    }
}

fn run(seed: u64, story: impl AsyncFnOnce(&mut Simulation)) {
    in_virtual_time(seed, Level::DEBUG, async |trace| {
        let mut simulation = Simulation::start(seed, 3, &SETTINGS, trace).await;
        Box::pin(story(&mut simulation)).await;
        trace.end();
        simulation.end().await;
    });
}

async fn with_faults(simulation: &mut Simulation) {
    let mut queue = Queue::create(simulation, 3, "2").await;
    queue.start_members(simulation);
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    for kind in ["share-partition/*", "share-coordinator/*", "shares", "partition/*"] {
        sleep(Duration::from_secs(1)).await;
        let kill = Command::Kill { actors: format!("node/*/{kind}") };
        // No member may have found the leader yet.
        drop(simulation.chaos().execute(kill).await);
    }
    nemesis::run(simulation, Options { faults: 6, power_cuts: false }).await;
    writer.finish().await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    queue.drain().await;
    assert!(queue.ledger.lock().unwrap().confirmed.len() > 100, "too little was confirmed");
    let node = queue.admin.any_node().await;
    let states = node.partitions.get(&partition_id(&node, raft::SHARE_GROUP_STATE, 0)).unwrap();
    assert!(states.shared().view().unwrap().log_start().0 > 0, "the state was never pruned");
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn share_group_keeps_its_promises_under_faults() {
    seeds(1).for_each(|seed| run(seed, with_faults));
}

#[test]
#[ignore = "long: many seeds"]
fn share_group_keeps_its_promises_under_faults_with_many_seeds() {
    seeds(60).for_each(|seed| run(1_000 + seed, with_faults));
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn deposed_leader_neither_delivers_nor_confirms_for_a_share_group() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 3, "2").await;
        queue.write_for(3).await;
        queue.start_members(simulation);
        sleep(Duration::from_millis(500)).await;
        assert!(!queue.ledger.lock().unwrap().confirmed.is_empty(), "the leader is not in use");
        let leader = queue.admin.leader(TOPIC, 0).await.unwrap().node;
        simulation.isolate(leader);
        sleep(Duration::from_secs(10)).await;
        simulation.heal().await;
        queue.drain().await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn share_group_gets_reused_offsets_and_skips_deleted_ones() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 1, "1").await;
        queue.start_members(simulation);
        queue.write_for(1).await;
        let (leader, end) = queue.drain().await;

        // The only replica loses its tail, and grows past its old end before the group returns.
        simulation.crash(&[leader], Crash::PowerCut).await;
        simulation.restart(leader).await;
        queue.write_for(3).await;
        let log = check::read(&queue.admin.node(leader).unwrap(), TOPIC, 0);
        assert!(!queue.ledger.lock().unwrap().processed.contains(&log[&(end - 1)]), "no loss");
        queue.start_members(simulation);
        let (_, end) = queue.drain().await;

        queue.write_for(1).await;
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: end + 20 }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
        queue
            .admin
            .call(leader, DeleteRecordsRequest { topics, timeout_ms: 1_000 })
            .await
            .unwrap();
        queue.start_members(simulation);
        queue.drain().await;
    });
}

fn reset(start_offset: i64) -> ShareOperation {
    ShareOperation::Initialize { state_epoch: -1, start_offset }
}

#[test]
fn share_group_gets_offsets_that_were_reused_after_its_reset() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 1, "1").await;
        queue.write_for(1).await;
        queue.call(reset(10)).await.unwrap();
        let leader = queue.admin.leader(TOPIC, 0).await.unwrap().node;
        simulation.crash(&[leader], Crash::PowerCut).await;
        simulation.restart(leader).await;
        queue.write_for(3).await;
        queue.start_members(simulation);
        queue.drain().await;
    });
}

#[test]
fn new_members_repeat_a_finished_topic_after_its_share_state_was_deleted() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 1, "1").await;
        queue.write_for(1).await;
        for _ in 0..2 {
            queue.ledger = Arc::default();
            queue.start_members(simulation);
            queue.drain().await;
            queue.call(ShareOperation::Delete).await.unwrap();
            queue.call(reset(0)).await.unwrap();
        }
    });
}

#[test]
fn pruned_share_state_survives_a_power_cut() {
    in_virtual_time(1, Level::DEBUG, async |trace| {
        let mut simulation = Simulation::start(1, 1, &SETTINGS, trace).await;
        let queue = Queue::create(&simulation, 1, "1").await;
        queue.call(reset(7)).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        let node = queue.admin.any_node().await.host.node_id();
        simulation.crash(&[node], Crash::PowerCut).await;
        simulation.restart(node).await;
        queue.admin.wait_for_topic(raft::SHARE_GROUP_STATE, 1).await;
        assert_eq!(queue.call(ShareOperation::Summarize).await.unwrap().start_offset, 7);
        trace.end();
        simulation.end().await;
    });
}

#[test]
fn missing_share_state_is_reported_until_the_group_is_reset() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 3, "2").await;
        queue.write_for(1).await;
        queue.call(ShareOperation::Delete).await.unwrap();
        queue.fetch_once().await;
        let data = queue.fetch_once().await;
        assert!(data.error_code != 0 && data.error_message.unwrap().contains("reset"));
        queue.call(reset(0)).await.unwrap();
        queue.start_members(simulation);
        queue.drain().await;
    });
}

#[test]
fn share_state_is_empty_before_its_topic_exists() {
    run(1, async |simulation| {
        let node = client(simulation, "admin").any_node().await;
        let key = ShareKey { group: "workers".into(), topic_id: Default::default(), partition: 0 };
        for operation in [ShareOperation::Summarize, ShareOperation::Delete] {
            let state = share_states::call(&node.shards, &key, operation).await;
            assert_eq!(state.map(|state| state.start_offset), Ok(-1));
        }
    });
}

#[test]
fn share_fetch_does_not_wait_for_a_coordinator_that_is_known_to_be_away() {
    run(1, async |simulation| {
        let mut queue = Queue::create(simulation, 1, "1").await;
        queue.write_for(1).await;
        assert!(!queue.fetch_once().await.acquired_records.is_empty());
        let leader = queue.admin.leader(TOPIC, 0).await.unwrap().node;
        let member =
            Member { client: queue.admin.clone(), key: queue.key.clone(), ledger: Arc::default() };
        simulation.pairs().into_iter().for_each(|(from, to)| simulation.faults(from, to).cut());
        // The locks expire, and the write for that fails.
        sleep(Duration::from_secs(8)).await;
        let fetch = Box::pin(member.fetch(leader, 2, 0, Vec::new()));
        let held = tokio::time::timeout(Duration::from_millis(400), fetch).await.unwrap();
        assert!(held.unwrap().is_empty());
        simulation.heal().await;
        queue.start_members(simulation);
        queue.drain().await;
    });
}
