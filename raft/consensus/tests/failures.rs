//! A member whose store or task fails stops, says why, and frees its store for a successor.

use std::time::Duration;

use crate::consensus::store::{StoreKey, StoreWrite};
use crate::consensus::test_cluster::*;
use crate::consensus::*;

async fn why_stopped(consensus: &Consensus) -> String {
    let mut leadership = consensus.leadership();
    let stopped = leadership.wait_for(|now| now.stopped.is_some());
    let stopped = tokio::time::timeout(Duration::from_secs(20), stopped).await;
    stopped.expect("the member stops").unwrap().stopped.clone().unwrap()
}

fn memory(cluster: &TestCluster, node: NodeId) -> &MemoryStore {
    let StoreLocation::Memory(memory) = &cluster.stores[&node] else { panic!("a memory store") };
    memory
}

#[tokio::test(start_paused = true)]
async fn follower_with_a_full_disk_has_no_leader_until_it_is_started_again() {
    let cluster = TestCluster::new(On::Memory, 3);
    let nodes = cluster.form().await;
    let leader = cluster.leader(&nodes).await;
    let follower = nodes.values().find(|other| other.node_id() != leader.node_id()).unwrap();
    let node = follower.node_id();

    memory(&cluster, node).set_full(true);
    leader.propose(vec![record("a", 1)]).await.unwrap();
    assert!(why_stopped(follower).await.contains("the disk is full"));
    closed(follower.guard()).await;
    for _ in 0..50 {
        assert!(!follower.has_leader(), "the leader's calls do not count");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    memory(&cluster, node).set_full(false);
    let successor = cluster.start(node).await;
    until(&successor, "the entry", |image| level(image, "a") == Some(1)).await;
}

#[tokio::test(start_paused = true)]
async fn start_on_a_full_disk_names_the_disk_and_can_be_repeated() {
    let cluster = TestCluster::new(On::Memory, 1);
    memory(&cluster, node(1)).set_full(true);
    let refused = cluster.try_start(node(1)).await;
    assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");

    memory(&cluster, node(1)).set_full(false);
    assert!(!cluster.start(node(1)).await.has_stopped());
}

struct Panicking;

impl Transport for Panicking {
    fn call(&self, _: NodeId, _: Bytes) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        panic!("the link is broken")
    }
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_task_stops_the_member_and_closes_its_store() {
    let cluster = TestCluster::new(On::Memory, 3);
    let store = cluster.stores[&node(1)].clone();
    let options = ConsensusOptions::new(cluster.raft_id(node(1)), node(1), store);
    let consensus = Consensus::start(options, Arc::new(Panicking)).await.unwrap();

    // It asks for votes in tasks whose results nobody awaits, perhaps before this call returns.
    drop(consensus.initialise(cluster.members()).await);

    let why = why_stopped(&consensus).await;
    assert!(why.ends_with("panicked: the link is broken"), "{why}");
    closed(consensus.guard()).await;
}

#[tokio::test]
async fn panic_on_the_stores_thread_is_its_failure() {
    let cluster = TestCluster::new(On::Sled, 1);
    let opened = StoreHandle::open(&cluster.stores[&node(1)], None).await.unwrap();

    opened.handle.call::<()>(|_| panic!("out of order")).await.unwrap_err();

    closed(opened.guard).await;
    let failure = opened.failure.borrow().clone().unwrap();
    assert!(failure.to_string().contains("out of order"), "{failure}");
}

#[tokio::test]
async fn nothing_is_written_after_a_flush_within_a_call_has_failed() {
    let memory = MemoryStore::new();
    let opened = StoreHandle::open(&StoreLocation::Memory(memory.clone()), None).await.unwrap();
    memory.fail_flush_after(0);
    opened.handle.call(|store| store.flush()).await.unwrap_err();

    let vote = vec![StoreWrite::Put(StoreKey::Vote, Vec::new())];
    let refused = opened.handle.write_durably(vote, None).await;
    assert!(matches!(refused, Err(Error::Closed { .. })), "{refused:?}");
}
