//! A log loses an acknowledged record while it runs: a damaged batch is truncated when the log is
//! reopened after a failed write. A leader must hand over before a follower copies the loss, and a
//! follower must not be elected before it has the record again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::PartitionImage;
use storage::disk::{Disk, ReadMode};

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Simulation};

const TOPIC: &str = "kept";

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// Flips a bit in the last batch that a node has written.
fn damage(simulation: &Simulation, node: NodeId) {
    let path = format!("/simulated/node-{node}/data/{TOPIC}-0/00000000000000000000.log");
    let disk = Disk::Memory(simulation.disk(node).clone());
    let file = disk.open(&PathBuf::from(path)).unwrap();
    let last = file.size().unwrap() - 1;
    let mut byte = [0];
    file.read_at(last, &mut byte, ReadMode::MayBlock).unwrap();
    file.write_at(last, &[byte[0] ^ 1]).unwrap();
}

/// The only partition, according to some node.
async fn partition_image(admin: &Client) -> Arc<PartitionImage> {
    let image = admin.any_node().await.host.image();
    let topic = image.topics.by_name(TOPIC).unwrap();
    Arc::clone(topic.partitions.values().next().unwrap())
}

/// Makes a node lose its newest record during writes, and checks that nothing else is lost.
/// Returns whether the node left the ISR meanwhile, and the partition in the end.
async fn lose(
    simulation: &Simulation,
    choose: impl Fn(&PartitionImage) -> NodeId,
) -> (bool, Arc<PartitionImage>) {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let victim = choose(&*partition_image(&admin).await);
    damage(simulation, victim);
    let mut was_out = false;
    for step in 0..6_000 {
        // Repeated, because the next write may hit another file.
        match step {
            0 | 200 | 400 | 600 | 800 => simulation.disk(victim).fail_write(1),
            1_000 => simulation.disk(victim).mend(),
            _ => {}
        }
        was_out |= !partition_image(&admin).await.isr.contains(&victim);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let history = History { acknowledged: vec![writer.finish().await], ..History::default() };
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &history).unwrap();
    (was_out, partition_image(&admin).await)
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn a_leader_whose_log_lost_records_hands_over() {
    simulation::run(5, 3, async |simulation| {
        let (_, partition) = lose(simulation, |partition| partition.leader.unwrap()).await;
        assert!(partition.leader_epoch.0 > 0, "the leader did not change");
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn a_follower_whose_log_lost_records_leaves_the_isr() {
    simulation::run(5, 3, async |simulation| {
        let follower = |partition: &PartitionImage| {
            let mut replicas = partition.replicas.iter().copied();
            replicas.find(|replica| partition.leader != Some(*replica)).unwrap()
        };
        let (was_out, _) = lose(simulation, follower).await;
        assert!(was_out, "it stayed in the ISR and could have been elected");
    });
}
