//! Who leads after brokers restart or lose their disks. Of the five nodes, 4 and 5 do not vote.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::messages::{CreateTopicsRequest, ElectLeadersRequest};
use raft::PartitionImage;
use tokio::time::{Instant, sleep};

use crate::harness::check;
use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::writer::{Acknowledged, Writer};
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const FIRST: NodeId = NodeId(1);
const FOURTH: NodeId = NodeId(4);
const FIFTH: NodeId = NodeId(5);

/// The type of an unclean election in ElectLeaders.
const UNCLEAN: i8 = 1;

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// Creates a topic with one partition.
async fn create(simulation: &Simulation, topic: &str, replicas: &[i32], min_isr: &str) {
    let assignment =
        CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() };
    let name = "min.insync.replicas".to_owned();
    let topics = vec![CreatableTopic {
        name: topic.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assignment],
        configs: vec![CreatableTopicConfig { name, value: Some(min_isr.to_owned()) }],
        ..CreatableTopic::default()
    }];
    let admin = client(simulation, "admin");
    let request = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    admin.call(FIRST, request).await.unwrap();
    admin.wait_for_topic(topic, 1).await;
}

async fn write(simulation: &Simulation, topic: &str, name: &str) -> Acknowledged {
    let writer = Writer::start(client(simulation, name), topic, 0);
    sleep(Duration::from_millis(200)).await;
    writer.finish().await
}

/// Waits until the first node sees a topic's partition as `wanted`, and returns it.
async fn wait_until(
    simulation: &Simulation,
    topic: &str,
    wanted: impl Fn(&PartitionImage) -> bool,
) -> Arc<PartitionImage> {
    let node = Arc::clone(&simulation.running.lock().unwrap()[&FIRST]);
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        let image = node.host.image();
        let partition = image.topics.partition(partition_id(&node, topic, 0)).unwrap();
        if wanted(partition) {
            return Arc::clone(partition);
        }
        assert!(Instant::now() < end, "{topic} stays at {partition:?}");
        sleep(Duration::from_millis(10)).await;
    }
}

fn assert_holds(simulation: &Simulation, node: NodeId, topic: &str, records: &Acknowledged) {
    let log = check::read(&simulation.running.lock().unwrap()[&node], topic, 0);
    check::holds(&log, records).unwrap();
}

async fn elect_uncleanly(simulation: &Simulation) {
    let request = ElectLeadersRequest {
        election_type: UNCLEAN,
        topic_partitions: None,
        ..ElectLeadersRequest::default()
    };
    client(simulation, "operator").call(FIRST, request).await.unwrap();
}

/// With a minimum of 1, a broker that was alone in sync would acknowledge writes by itself.
async fn restart_everything(simulation: &mut Simulation) {
    create(simulation, "t", &[1, 2, 3], "1").await;
    let records = write(simulation, "t", "writer").await;
    let nodes = simulation.nodes();
    simulation.crash(&nodes, Crash::Kill).await;
    for (from, to) in simulation.pairs() {
        simulation.faults(from, to).delay(Duration::from_millis(2), Duration::from_millis(5));
    }
    for node in &nodes {
        simulation.restart(*node).await;
    }
    let host = Arc::clone(&simulation.running.lock().unwrap()[&FIRST].host);
    let mut sizes = BTreeSet::new();
    for _ in 0..3_000 {
        sizes.extend(host.image().topics.partitions().map(|(_, partition)| partition.isr.len()));
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(sizes, [3].into(), "the sizes of the ISR");
    simulation.heal().await;
    check::settle(simulation, "t", 0).await.unwrap();
    assert_holds(simulation, FIRST, "t", &records);
}

async fn lose_all_power_and_one_node(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create("t", 1, 3, &[("flush.messages", "1")]).await;
    admin.wait_for_topic("t", 1).await;
    let records = write(simulation, "t", "writer").await;
    let nodes = simulation.nodes();
    simulation.crash(&nodes, Crash::PowerCut).await;
    for node in &nodes[..2] {
        simulation.restart(*node).await;
    }
    sleep(Duration::from_secs(1)).await;
    let more = write(simulation, "t", "later").await;
    wait_until(simulation, "t", |partition| {
        partition.isr.len() == 2 && !partition.is_in_sync(nodes[2])
    })
    .await;
    for acknowledged in [records, more] {
        assert_holds(simulation, FIRST, "t", &acknowledged);
    }
}

async fn lose_the_last_leaders_disk(simulation: &mut Simulation) {
    create(simulation, "t", &[4, 5], "2").await;
    let records = write(simulation, "t", "writer").await;
    for node in [FIFTH, FOURTH] {
        simulation.crash(&[node], Crash::Kill).await;
        wait_until(simulation, "t", |partition| partition.eligibility.elr.contains(&node)).await;
    }
    simulation.replace_disk(FOURTH);
    simulation.restart(FOURTH).await;
    wait_until(simulation, "t", |partition| partition.eligibility.elr == [FIFTH]).await;
    simulation.heal().await;
    wait_until(simulation, "t", |partition| partition.isr.len() == 2).await;
    assert_holds(simulation, FOURTH, "t", &records);
}

/// Each was alone in sync for a partition whose only other replica is on the other one.
async fn lose_two_disks(simulation: &mut Simulation) {
    let topics = [("a", [4, 5]), ("b", [5, 4])];
    for (topic, replicas) in topics {
        create(simulation, topic, &replicas, "1").await;
    }
    create(simulation, "shared", &[4, 5, 1], "1").await;
    let records = write(simulation, "shared", "writer").await;
    simulation.faults(FOURTH, FIFTH).cut();
    simulation.faults(FIFTH, FOURTH).cut();
    for (topic, _) in topics {
        write(simulation, topic, "before").await;
        wait_until(simulation, topic, |partition| partition.isr.len() == 1).await;
    }
    simulation.crash(&[FOURTH, FIFTH], Crash::Kill).await;
    simulation.replace_disk(FOURTH);
    simulation.replace_disk(FIFTH);
    simulation.heal().await;
    wait_until(simulation, "shared", |partition| partition.isr.len() == 3).await;
    for (topic, _) in topics {
        assert_eq!(wait_until(simulation, topic, |_| true).await.leader, None);
    }
    elect_uncleanly(simulation).await;
    for (topic, _) in topics {
        wait_until(simulation, topic, |partition| partition.isr.len() == 2).await;
        assert_holds(simulation, FOURTH, topic, &write(simulation, topic, "after").await);
    }
    for node in [FOURTH, FIFTH] {
        assert_holds(simulation, node, "shared", &records);
    }
}

/// The replicas leave one by one, and the last is lost. The preferred one has the fewest records.
async fn lose_the_longest_log(simulation: &mut Simulation) {
    create(simulation, "t", &[4, 5, 3], "1").await;
    let mut written = Vec::new();
    for node in [FOURTH, FIFTH, NodeId(3)] {
        written.push(write(simulation, "t", &format!("until-{node}")).await);
        simulation.crash(&[node], Crash::Kill).await;
        wait_until(simulation, "t", |partition| !partition.is_in_sync(node)).await;
    }
    simulation.restart(FOURTH).await;
    simulation.restart(FIFTH).await;
    sleep(Duration::from_secs(1)).await;
    elect_uncleanly(simulation).await;
    wait_until(simulation, "t", |partition| partition.isr.len() == 2).await;
    for records in &written[..2] {
        assert_holds(simulation, FOURTH, "t", records);
    }
}

#[test]
fn unclean_election_keeps_the_records_of_the_most_complete_replica() {
    simulation::run(35, 5, async |simulation| Box::pin(lose_the_longest_log(simulation)).await);
}

#[test]
fn all_replicas_stay_in_sync_through_a_restart_of_the_cluster() {
    simulation::run(31, 3, async |simulation| Box::pin(restart_everything(simulation)).await);
}

#[test]
fn a_killed_eligible_replica_leads_after_the_last_leader_lost_its_disk() {
    let story = lose_the_last_leaders_disk;
    simulation::run(32, 5, async |simulation| Box::pin(story(simulation)).await);
}

#[test]
fn two_brokers_that_lost_their_disks_both_rejoin() {
    simulation::run(33, 5, async |simulation| Box::pin(lose_two_disks(simulation)).await);
}

#[test]
fn a_node_that_stays_down_after_a_power_cut_is_not_waited_for() {
    let story = lose_all_power_and_one_node;
    simulation::run(34, 3, async |simulation| Box::pin(story(simulation)).await);
}
