//! Disks fill one after the other under a writer. The partition always has a leader, which moves
//! only to a replica with space, and no acknowledged record is lost.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::PartitionImage;

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Crash, Simulation};

const TOPIC: &str = "orders";

/// Only the reserve is left.
const FULL: u64 = 60 << 20;

/// More than the reserve, but too little to accept records again.
const NEARLY_FULL: u64 = 70 << 20;

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// The partition, once the brokers have had time to measure their disks.
async fn settled(admin: &Client) -> PartitionImage {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let image = admin.any_node().await.host.image();
    let topic = image.topics.by_name(TOPIC).expect("the topic exists");
    PartitionImage::clone(topic.partitions.values().next().expect("it has a partition"))
}

async fn leader(admin: &Client) -> NodeId {
    settled(admin).await.leader.expect("a replica leads")
}

async fn makes_progress(writer: &Writer) -> bool {
    let before = writer.acknowledged().values.len();
    tokio::time::sleep(Duration::from_secs(1)).await;
    writer.acknowledged().values.len() > before
}

async fn disks_fill_in_turn(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let first = leader(&admin).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);

    simulation.disk(first).set_free_bytes(FULL);
    let partition = settled(&admin).await;
    assert!(!partition.is_in_sync(first), "{partition:?}");
    assert!(makes_progress(&writer).await, "two replicas have space");

    let second = partition.leader.expect("another replica leads");
    simulation.disk(second).set_free_bytes(FULL);
    let third = leader(&admin).await;
    assert!(![first, second].contains(&third), "the only replica with space leads");
    assert!(!makes_progress(&writer).await, "one replica is less than the minimum");

    let epoch = settled(&admin).await.leader_epoch;
    simulation.disk(third).set_free_bytes(FULL);
    simulation.disk(first).set_free_bytes(NEARLY_FULL);
    let partition = settled(&admin).await;
    assert_eq!((partition.leader, partition.leader_epoch), (Some(third), epoch));
    assert_eq!(partition.isr.len(), 3, "the first has caught up within its reserve");

    simulation.crash(&[third], Crash::Kill).await;
    simulation.restart(third).await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    assert!(!makes_progress(&writer).await, "a restart frees no space");

    for node in simulation.nodes() {
        simulation.disk(node).set_free_bytes(u64::MAX);
    }
    assert!(settled(&admin).await.eligibility.faults.is_empty());
    assert!(makes_progress(&writer).await, "writes resume");
    let history = History { acknowledged: vec![writer.finish().await], read: Vec::new() };
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &history).unwrap();
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn full_replicas_hand_over_only_to_one_with_space_and_resume() {
    simulation::run(25, 3, async |simulation| Box::pin(disks_fill_in_turn(simulation)).await);
}
