//! A node returns with fewer records than it had, and nothing on its disk shows it: it was
//! restored from a snapshot. Its followers must not give up what they know to be committed.

use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use protocol::messages::ElectLeadersRequest;
use raft::PartitionImage;
use storage::disk::Disk;
use tokio::time::sleep;

use crate::harness::check::{self, History, Log};
use crate::harness::clients::client::Client;
use crate::harness::clients::reader::records_of;
use crate::harness::clients::writer::{Acknowledged, Writer, write_once};
use crate::harness::faults::mover::Mover;
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT, log_directory};

const TOPIC: &str = "restored";

/// Of five nodes, these two do not vote, so the controller sees everything that happens to them.
const FOURTH: NodeId = NodeId(4);
const FIFTH: NodeId = NodeId(5);

/// Longer than it takes for a high watermark to reach the followers and their checkpoints.
const CHECKPOINTED: Duration = Duration::from_secs(7);

/// The type of an unclean election in ElectLeaders.
const UNCLEAN: i8 = 1;

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// Creates the topic with a replica on every node.
async fn create(simulation: &Simulation, min_isr: &str) {
    let admin = client(simulation, "admin");
    let nodes = simulation.nodes().len();
    let settings = [("min.insync.replicas", min_isr), ("flush.messages", "1")];
    admin.create(TOPIC, 1, i16::try_from(nodes).unwrap(), &settings).await;
    admin.wait_for_topic(TOPIC, 1).await;
}

async fn write(simulation: &Simulation, name: &str) -> Acknowledged {
    let writer = Writer::start(client(simulation, name), TOPIC, 0);
    while writer.acknowledged().values.len() < 10 {
        sleep(Duration::from_millis(10)).await;
    }
    writer.finish().await
}

/// Writes records that every replica knows to be committed, also after a kill.
async fn write_everywhere(simulation: &Simulation, name: &str) -> Acknowledged {
    let records = write(simulation, name).await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    sleep(CHECKPOINTED).await;
    records
}

async fn wait_until(simulation: &Simulation, wanted: impl Fn(&PartitionImage) -> bool) {
    let node = Arc::clone(&simulation.running.lock().unwrap()[&NodeId(1)]);
    let holds = || node.host.image().topics.partitions().any(|(_, partition)| wanted(partition));
    let poll = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, poll).await.expect("the partition reaches its state");
}

/// The records that a node has set aside.
fn set_aside(simulation: &Simulation, node: NodeId) -> Log {
    let disk = Disk::Memory(simulation.disk(node).clone());
    let directory = log_directory(node).join(format!("{TOPIC}-0"));
    let names = disk.list(&directory).unwrap().into_iter().map(|entry| entry.name);
    let files = names.filter(|name| name.ends_with(".truncated.log"));
    files.flat_map(|name| records_of(disk.read(&directory.join(name)).unwrap().into())).collect()
}

async fn check_kept(simulation: &mut Simulation, acknowledged: Vec<Acknowledged>) {
    simulation.heal().await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &History { acknowledged, read: Vec::new() }).unwrap();
}

/// The nodes stop one by one, and the last is put back from a snapshot taken while it ran.
async fn restore_the_last_leader(simulation: &mut Simulation, min_isr: &str, reboots: bool) {
    create(simulation, min_isr).await;
    let nodes = simulation.nodes();
    let early = write(simulation, "early").await;
    let snapshot = simulation.snapshot(nodes[2]);
    let late = write_everywhere(simulation, "late").await;
    for node in &nodes {
        simulation.stop(*node).await;
    }
    simulation.restore(&snapshot);
    if reboots {
        simulation.disk(nodes[2]).crash();
    }
    for node in nodes.iter().rev() {
        simulation.restart(*node).await;
        sleep(Duration::from_secs(2)).await;
    }
    check_kept(simulation, vec![early, late]).await;
    assert!(nodes.iter().all(|node| set_aside(simulation, *node).is_empty()));
}

/// No later write tells the follower that the last one is committed.
async fn stop_right_after_a_write(simulation: &mut Simulation) {
    create_on_brokers(simulation).await;
    let early = write(simulation, "early").await;
    sleep(CHECKPOINTED).await;
    let image = simulation.running.lock().unwrap()[&NodeId(1)].host.image();
    let leader = image.topics.partitions().find_map(|(_, partition)| partition.leader).unwrap();
    let follower = if leader == FOURTH { FIFTH } else { FOURTH };
    let snapshot = simulation.snapshot(leader);
    let last = write_once(&client(simulation, "last"), TOPIC, 0).await;
    sleep(Duration::from_millis(100)).await;
    simulation.stop(follower).await;
    simulation.stop(leader).await;
    simulation.restore(&snapshot);
    simulation.restart(leader).await;
    wait_until(simulation, |partition| partition.leader == Some(leader)).await;
    simulation.heal().await;
    wait_until(simulation, |partition| partition.isr.len() == 2).await;
    for replica in [leader, follower] {
        let log = check::read(&simulation.running.lock().unwrap()[&replica], TOPIC, 0);
        [&early, &last].iter().for_each(|records| check::holds(&log, records).unwrap());
    }
}

/// Creates the topic with replicas only on the two nodes that do not vote.
async fn create_on_brokers(simulation: &Simulation) {
    create(simulation, "1").await;
    Mover::new(simulation).move_everything(&[FOURTH, FIFTH]).await;
}

/// Checks that both replicas have the `kept` records, and that one has set the `lost` ones aside.
async fn check_set_aside(
    simulation: &mut Simulation,
    kept: &[Acknowledged],
    (node, lost): (NodeId, &Acknowledged),
) {
    simulation.heal().await;
    wait_until(simulation, |partition| partition.isr.len() == 2).await;
    for replica in [FOURTH, FIFTH] {
        let log = check::read(&simulation.running.lock().unwrap()[&replica], TOPIC, 0);
        kept.iter().for_each(|records| check::holds(&log, records).unwrap());
    }
    assert_eq!(set_aside(simulation, node).into_values().collect::<Vec<_>>(), lost.values);
}

/// Handing over would now lose other acknowledged records.
async fn write_to_a_restored_leader(simulation: &mut Simulation) {
    create_on_brokers(simulation).await;
    let early = write(simulation, "early").await;
    let snapshot = simulation.snapshot(FOURTH);
    let lost = write(simulation, "lost").await;
    sleep(CHECKPOINTED).await;
    simulation.stop(FIFTH).await;
    simulation.stop(FOURTH).await;
    simulation.restore(&snapshot);
    simulation.restart(FOURTH).await;
    let new = write(simulation, "new").await;
    check_set_aside(simulation, &[early, new], (FIFTH, &lost)).await;
}

/// The operator has decided, so the election stands although nothing was written since.
async fn elect_uncleanly(simulation: &mut Simulation) {
    create_on_brokers(simulation).await;
    let early = write(simulation, "early").await;
    simulation.stop(FIFTH).await;
    let lost = write(simulation, "lost").await;
    sleep(CHECKPOINTED).await;
    simulation.crash(&[FOURTH], Crash::Kill).await;
    simulation.restart(FIFTH).await;
    wait_until(simulation, |partition| partition.leader.is_none()).await;
    sleep(Duration::from_secs(1)).await;
    let request = ElectLeadersRequest {
        election_type: UNCLEAN,
        topic_partitions: None,
        ..ElectLeadersRequest::default()
    };
    client(simulation, "operator").call(NodeId(1), request).await.unwrap();
    wait_until(simulation, |partition| partition.leader == Some(FIFTH)).await;
    check_set_aside(simulation, &[early], (FOURTH, &lost)).await;
}

/// A new producer writes as soon as it can: the restored node appends its records, but must not
/// commit them in place of the earlier ones.
async fn restore_among_faults(simulation: &mut Simulation) {
    create(simulation, "2").await;
    let options = Options { faults: 2, power_cuts: true };
    let early = Writer::start(client(simulation, "early"), TOPIC, 0);
    Box::pin(nemesis::run(simulation, options)).await;
    let snapshot = simulation.snapshot(nemesis::one_of(simulation));
    let mut acknowledged = vec![early.finish().await, write_everywhere(simulation, "late").await];
    Box::pin(nemesis::restore(simulation, &snapshot)).await;
    let new = Writer::start(client(simulation, "new"), TOPIC, 0);
    Box::pin(nemesis::run(simulation, options)).await;
    acknowledged.push(new.finish().await);
    check_kept(simulation, acknowledged).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn complete_replica_takes_over_from_a_restored_leader() {
    for (min_isr, reboots) in [("1", false), ("2", false), ("1", true)] {
        let story = restore_the_last_leader;
        simulation::run(41, 3, async |simulation| {
            Box::pin(story(simulation, min_isr, reboots)).await
        });
    }
}

#[test]
fn follower_protects_the_last_write_before_its_stop() {
    simulation::run(44, 5, async |simulation| {
        Box::pin(stop_right_after_a_write(simulation)).await
    });
}

#[test]
fn follower_sets_its_records_aside_if_a_restored_leader_has_committed_new_ones() {
    simulation::run(42, 5, async |simulation| {
        Box::pin(write_to_a_restored_leader(simulation)).await
    });
}

#[test]
fn records_that_an_unclean_election_gives_up_are_set_aside() {
    simulation::run(43, 5, async |simulation| Box::pin(elect_uncleanly(simulation)).await);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn restored_node_among_other_faults_loses_nothing() {
    for seed in seeds(2) {
        simulation::run(6_000 + seed, 3, async |simulation| {
            Box::pin(restore_among_faults(simulation)).await
        });
    }
}
