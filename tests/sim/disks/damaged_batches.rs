//! A disk damages a batch while its node runs. The replica hands over and copies its log again,
//! but drops nothing unless the leader can supply it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actors::request::broker::Broker;
use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::{PartitionImage, ReplicaFault};
use storage::disk::{Disk, ReadMode};
use storage::{ReadUpTo, ReadView};

use crate::harness::check::{self, History};
use crate::harness::clients::client::{Client, partition_id};
use crate::harness::clients::reader::Reader;
use crate::harness::clients::writer::{Acknowledged, Writer};
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const TOPIC: &str = "repaired";

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

fn broker(simulation: &Simulation, node: NodeId) -> Arc<Broker> {
    Arc::clone(&simulation.running.lock().unwrap()[&node])
}

/// The only partition, according to a node.
fn partition(simulation: &Simulation, node: NodeId) -> Arc<PartitionImage> {
    let image = broker(simulation, node).host.image();
    Arc::clone(image.topics.by_name(TOPIC).unwrap().partitions.values().next().unwrap())
}

fn view(simulation: &Simulation, node: NodeId) -> Option<Arc<ReadView>> {
    let broker = broker(simulation, node);
    broker.partitions.get(&partition_id(&broker, TOPIC, 0))?.shared().view()
}

fn files_set_aside(simulation: &Simulation, node: NodeId) -> u64 {
    broker(simulation, node).host.log_dir().unwrap().damaged_files()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let poll = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, poll).await.expect(what);
}

/// Writes for a moment; everything is acknowledged.
async fn write(simulation: &Simulation, name: &str) -> Acknowledged {
    let writer = Writer::start(client(simulation, name), TOPIC, 0);
    until("records are acknowledged", || writer.acknowledged().values.len() >= 20).await;
    writer.finish().await
}

/// Creates the topic and fills its three replicas. Returns them in the order of election.
async fn filled(simulation: &Simulation) -> ([NodeId; 3], History) {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let acknowledged = vec![write(simulation, "first").await];
    check::settle(simulation, TOPIC, 0).await.unwrap();
    let replicas = partition(simulation, simulation.nodes()[0]).replicas.to_vec();
    (replicas.try_into().unwrap(), History { acknowledged, read: Vec::new() })
}

/// Flips a bit at the end of one of the first batches of a node's log.
fn damage(simulation: &Simulation, node: NodeId, batch: usize) {
    let path = format!("/simulated/node-{node}/data/{TOPIC}-0/00000000000000000000.log");
    let disk = Disk::Memory(simulation.disk(node).clone());
    let path = PathBuf::from(path);
    let bytes = disk.read(&path).unwrap();
    let batches = protocol::batch::split(bytes.clone().into()).take(batch + 1);
    let last = batches.map(|batch| batch.unwrap().bytes.len()).sum::<usize>() - 1;
    disk.open(&path).unwrap().write_at(last as u64, &[bytes[last] ^ 1]).unwrap();
}

/// Flips a bit in the header of the last batch of a node's log.
fn damage_last_header(simulation: &Simulation, node: NodeId, byte: usize) {
    let path = format!("/simulated/node-{node}/data/{TOPIC}-0/00000000000000000000.log");
    let disk = Disk::Memory(simulation.disk(node).clone());
    let path = PathBuf::from(path);
    let bytes = disk.read(&path).unwrap();
    let last = protocol::batch::split(bytes.clone().into()).last().unwrap().unwrap();
    let position = bytes.len() - last.bytes.len() + byte;
    disk.open(&path).unwrap().write_at(position as u64, &[bytes[position] ^ 1]).unwrap();
}

/// Reads a node's replica as a consumer in its rack would. Returns whether it is undamaged.
fn is_readable(simulation: &Simulation, node: NodeId) -> bool {
    let Some(view) = view(simulation, node) else { return false };
    let mut next = view.log_start();
    while next < view.log_end() {
        match view.read(next, 1 << 20, ReadUpTo::LogEnd, ReadMode::MayBlock) {
            Ok(read) => next = read.next_offset,
            Err(_) => return false,
        }
    }
    true
}

async fn check_repaired(simulation: &Simulation, history: &History) {
    for node in simulation.nodes() {
        until("the replica is repaired", || is_readable(simulation, node)).await;
    }
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, history).unwrap();
}

/// The second replica's damage shows only when the first one checks whether it can be copied.
async fn two_replicas_are_damaged(simulation: &mut Simulation) {
    let ([first, second, third], mut history) = filled(simulation).await;
    damage(simulation, first, 1);
    damage(simulation, second, 3);
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    let reader = Reader::start(client(simulation, "reader"), TOPIC, 0);
    for node in [first, second] {
        until("its file is set aside", || files_set_aside(simulation, node) == 1).await;
    }
    history.acknowledged.push(writer.finish().await);
    history.read.push(reader.finish().await);
    check_repaired(simulation, &history).await;
    assert_eq!(files_set_aside(simulation, third), 0);
}

/// Both are in sync when they report it, and the minimum lets only one of them leave at a time.
async fn two_followers_are_damaged(simulation: &mut Simulation) {
    let ([_, second, third], history) = filled(simulation).await;
    for node in [second, third] {
        damage(simulation, node, 1);
        assert!(!is_readable(simulation, node));
    }
    check_repaired(simulation, &history).await;
}

/// A replica that started over would get stuck at the damage of its leader.
async fn all_replicas_are_damaged(simulation: &mut Simulation) {
    let (replicas, _) = filled(simulation).await;
    for (batch, node) in replicas.into_iter().enumerate() {
        damage(simulation, node, batch);
    }
    assert!(!is_readable(simulation, replicas[0]));
    let is_reported =
        |node| partition(simulation, node).fault_of(node) == Some(ReplicaFault::Damaged);
    until("all are reported", || replicas.into_iter().all(is_reported)).await;
    let epoch = partition(simulation, replicas[0]).leader_epoch;
    write(simulation, "second").await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    assert_eq!(replicas.map(|node| files_set_aside(simulation, node)), [0; 3]);
    assert_eq!(partition(simulation, replicas[0]).leader_epoch, epoch, "the leader stays");
}

async fn the_only_replica_in_sync_is_damaged(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(TOPIC, 1, 2, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let mut history =
        History { acknowledged: vec![write(simulation, "first").await], read: vec![] };
    let replicas = partition(simulation, simulation.nodes()[0]).replicas.to_vec();
    let [leader, follower] = replicas.try_into().unwrap();
    simulation.stop(follower).await;
    history.acknowledged.push(write(simulation, "second").await);
    damage(simulation, leader, 1);
    assert!(!is_readable(simulation, leader));
    until("it is reported", || partition(simulation, leader).fault_of(leader).is_some()).await;
    history.acknowledged.push(write(simulation, "third").await);
    assert_eq!(partition(simulation, leader).leader, Some(leader));
    assert_eq!(files_set_aside(simulation, leader), 0);
    simulation.restart(follower).await;
    until("its file is set aside", || files_set_aside(simulation, leader) == 1).await;
    until("both are in sync", || partition(simulation, leader).isr.len() == 2).await;
    for node in [leader, follower] {
        let log = check::read(&broker(simulation, node), TOPIC, 0);
        history.acknowledged.iter().for_each(|written| check::holds(&log, written).unwrap());
    }
}

/// With one node down, the damaged replica is the second of the two that acks=all needs.
async fn the_minimum_needs_the_damaged_replica(simulation: &mut Simulation) {
    let ([first, second, third], mut history) = filled(simulation).await;
    simulation.stop(third).await;
    damage(simulation, first, 1);
    assert!(!is_readable(simulation, first));
    until("it hands over", || partition(simulation, first).leader == Some(second)).await;
    history.acknowledged.push(write(simulation, "second").await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(partition(simulation, first).is_in_sync(first));
    assert_eq!(files_set_aside(simulation, first), 0);
    simulation.heal().await;
    check_repaired(simulation, &history).await;
}

/// A clean restart reads no batch, and here no consumer does either.
async fn the_only_replica_restarts(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    let node = simulation.nodes()[0];
    admin.create(TOPIC, 1, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    write(simulation, "first").await;
    damage(simulation, node, 1);
    assert!(!is_readable(simulation, node));
    until("it is reported", || partition(simulation, node).fault_of(node).is_some()).await;
    simulation.stop(node).await;
    simulation.heal().await;
    let is_known = || view(simulation, node).is_some_and(|view| view.repair_start().is_some());
    until("the damage is found again", is_known).await;
    simulation.stop(node).await;
    // Flips the bit back, as an operator does who restores the file.
    damage(simulation, node, 1);
    simulation.heal().await;
    until("the report ends", || partition(simulation, node).fault_of(node).is_none()).await;
}

/// All nodes are killed after the replica has dropped its log, and it is the first to return.
async fn a_repair_is_interrupted(simulation: &mut Simulation) {
    let ([first, second, third], history) = filled(simulation).await;
    for other in [second, third] {
        simulation
            .faults(first, other)
            .delay(Duration::from_millis(20), Duration::from_millis(30));
    }
    damage(simulation, first, 1);
    assert!(!is_readable(simulation, first));
    until("its file is set aside", || files_set_aside(simulation, first) == 1).await;
    assert!(view(simulation, first).unwrap().loss().is_some(), "nothing is copied yet");
    let leader = partition(simulation, first).leader.unwrap();
    let voter = if leader == second { third } else { second };
    simulation.crash(&[first, second, third], Crash::Kill).await;
    for node in [first, voter, leader] {
        simulation.restart(node).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    simulation.heal().await;
    check_repaired(simulation, &history).await;
}

/// The whole cluster restarts, and the leader's last batch has changed where no checksum shows it.
async fn the_last_header_is_damaged(simulation: &mut Simulation, byte: usize, is_killed: bool) {
    let ([first, second, third], mut history) = filled(simulation).await;
    if is_killed {
        simulation.crash(&[first, second, third], Crash::Kill).await;
    } else {
        for node in [third, second, first] {
            simulation.stop(node).await;
        }
    }
    damage_last_header(simulation, first, byte);
    simulation.heal().await;
    assert_eq!(files_set_aside(simulation, first), 1, "the start has found the damage");
    history.acknowledged.push(write(simulation, "second").await);
    assert_ne!(partition(simulation, second).leader, Some(first));
    check_repaired(simulation, &history).await;
    assert_eq!([second, third].map(|node| files_set_aside(simulation, node)), [0; 2]);
}

/// One node's disk keeps damaging records that all replicas have, while other things break.
async fn damage_meets_other_faults(simulation: &mut Simulation) {
    let (replicas, mut history) = filled(simulation).await;
    let victim = replicas[usize::try_from(simulation.random.next_u64() % 3).unwrap()];
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);
    let reader = Reader::start(client(simulation, "reader"), TOPIC, 0);
    for batch in 0..3 {
        damage(simulation, victim, batch);
        is_readable(simulation, victim);
        nemesis::run(simulation, Options { faults: 1, power_cuts: false }).await;
        let is_whole = || view(simulation, victim).is_some_and(|view| view.loss().is_none());
        until("the replica is repaired", || is_readable(simulation, victim) && is_whole()).await;
    }
    history.acknowledged.push(writer.finish().await);
    history.read.push(reader.finish().await);
    check_repaired(simulation, &history).await;
}

/// A follower's disk damages the same batch after each repair.
async fn the_damage_returns(simulation: &mut Simulation) {
    let ([_, victim, _], history) = filled(simulation).await;
    for _ in 0..3 {
        damage(simulation, victim, 1);
        check_repaired(simulation, &history).await;
    }
    assert!(simulation.trace.tail(usize::MAX).contains("set the same offsets aside again"));
    let directory = simulation::log_directory(victim).join(format!("{TOPIC}-0"));
    let files = Disk::Memory(simulation.disk(victim).clone()).list(&directory).unwrap();
    assert_eq!(files.iter().filter(|file| file.name.contains(".damaged")).count(), 1);
}

#[test]
fn repeated_repair_backs_off_and_keeps_one_file() {
    simulation::run(39, 3, async |cluster| Box::pin(the_damage_returns(cluster)).await);
}

#[test]
fn two_damaged_replicas_are_repaired_from_the_third() {
    simulation::run(31, 3, async |cluster| Box::pin(two_replicas_are_damaged(cluster)).await);
}

#[test]
fn two_damaged_followers_are_repaired_in_turn() {
    simulation::run(37, 3, async |cluster| Box::pin(two_followers_are_damaged(cluster)).await);
}

#[test]
fn nothing_is_dropped_and_writes_go_on_if_all_replicas_are_damaged() {
    simulation::run(32, 3, async |cluster| Box::pin(all_replicas_are_damaged(cluster)).await);
}

#[test]
fn damaged_replica_is_kept_until_another_is_in_sync() {
    let story = the_only_replica_in_sync_is_damaged;
    simulation::run(33, 3, async |cluster| Box::pin(story(cluster)).await);
}

#[test]
fn damage_is_reported_after_a_restart_until_the_file_is_restored() {
    simulation::run(35, 1, async |cluster| Box::pin(the_only_replica_restarts(cluster)).await);
}

#[test]
fn damaged_replica_stays_in_sync_while_the_minimum_needs_it() {
    let story = the_minimum_needs_the_damaged_replica;
    simulation::run(36, 3, async |cluster| Box::pin(story(cluster)).await);
}

#[test]
fn crash_of_all_nodes_during_a_repair_loses_nothing() {
    simulation::run(34, 3, async |cluster| Box::pin(a_repair_is_interrupted(cluster)).await);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn leader_with_a_damaged_last_header_is_repaired_before_it_leads_again() {
    const BASE_OFFSET: usize = 5;
    const LENGTH: usize = 9;
    const LEADER_EPOCH: usize = 14;
    for (byte, is_killed) in
        [(BASE_OFFSET, true), (LENGTH, true), (LEADER_EPOCH, true), (BASE_OFFSET, false)]
    {
        let story = the_last_header_is_damaged;
        simulation::run(38, 3, async |cluster| Box::pin(story(cluster, byte, is_killed)).await);
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn damaged_batches_among_kills_and_bad_links_lose_nothing() {
    for seed in seeds(3) {
        let story = damage_meets_other_faults;
        simulation::run(3_000 + seed, 3, async |cluster| Box::pin(story(cluster)).await);
    }
}
