//! Two of three voters are lost, and the quorum is rebuilt from the third or from its backup.

use std::sync::Arc;
use std::time::Duration;

use actors::host::Host;
use actors::process::rebuild::{Error, Recovery, Survivor};
use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::consensus::StoreLocation;
use raft::generation;
use storage::disk::Disk;
use tokio::time::{sleep, timeout};

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::{Acknowledged, Writer, write_once};
use crate::harness::faults::nemesis::{self, Options};
use crate::harness::seeds::seeds;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};
use crate::quorum::voter_changes::{CONTROLLERS, assert_members, client, host, wait_in_sync};

const TOPIC: &str = "kept";
const BROKER: NodeId = NodeId(4);

/// Creates the topic with a replica on every node.
async fn create(simulation: &Simulation) -> Client {
    let admin = client(simulation, "admin");
    let replicas = i16::try_from(simulation.nodes().len()).unwrap();
    admin
        .create(TOPIC, 1, replicas, &[("min.insync.replicas", "2"), ("flush.messages", "1")])
        .await;
    admin.wait_for_topic(TOPIC, 1).await;
    admin
}

/// Chooses a survivor, and returns it with the other voters.
fn choose(simulation: &Simulation) -> (Arc<Host>, [NodeId; 2]) {
    let mut voters = CONTROLLERS;
    voters.rotate_left(usize::try_from(simulation.random.next_u64() % 3).unwrap());
    (host(simulation, voters[0]), [voters[1], voters[2]])
}

fn directory_of(simulation: &Simulation, host: &Host) -> Survivor {
    Survivor {
        config: Arc::clone(&host.config),
        disk: Disk::Memory(simulation.disk(host.node_id()).clone()),
        store: StoreLocation::Memory(simulation.store(host.node_id()).clone()),
        entropy: Entropy::seeded(simulation.random.next_u64()),
    }
}

async fn rebuild(simulation: &Simulation, survivor: &Host) {
    let plan = || directory_of(simulation, survivor).plan(None);
    plan().await.unwrap().apply().await.unwrap();
    assert!(matches!(plan().await, Err(Error::AlreadyRebuilt(_))));
}

async fn wait_until(holds: impl Fn() -> bool) {
    let poll = async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_TIMEOUT, poll).await.expect("the condition holds");
}

/// Waits until a node has ended because of the rebuild.
async fn assert_ends(simulation: &mut Simulation, node: NodeId) {
    let ended = async {
        while simulation.why_ended(node).await.is_none() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(WAIT_TIMEOUT, ended).await.expect("the node ends");
    let why = simulation.why_ended(node).await.unwrap();
    assert!(why.contains("was rebuilt"), "{why}");
    simulation.running.lock().unwrap().remove(&node);
}

async fn check_kept(simulation: &Simulation, mut acknowledged: Vec<Acknowledged>) {
    assert_members(simulation, &CONTROLLERS).await;
    acknowledged.push(write_once(&client(simulation, "after"), TOPIC, 0).await);
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &History { acknowledged, read: Vec::new() }).unwrap();
}

/// The writer keeps running, and the power fails at each write of the command to the store.
async fn lose_two_disks_twice(simulation: &mut Simulation) {
    let writer = Writer::start(create(simulation).await, TOPIC, 0);
    for expected_generation in [1, 2] {
        nemesis::run(simulation, Options { faults: 2, power_cuts: false }).await;
        assert_members(simulation, &CONTROLLERS).await;
        // A follower whose fetch was lost has left the ISR by then.
        sleep(Duration::from_secs(2)).await;
        wait_in_sync(simulation).await;
        let (survivor, lost) = choose(simulation);
        let node = survivor.node_id();
        simulation.crash(&lost, Crash::Kill).await;
        // A new disk that meets the last leader would belong to the old generation.
        wait_until(|| !survivor.has_quorum_leader()).await;
        for node in lost {
            simulation.replace_disk(node);
            simulation.restart(node).await;
        }
        sleep(Duration::from_millis(simulation.random.next_u64() % 2_000)).await;
        simulation.crash(&[node], Crash::PowerCut).await;
        for flushes in [0, 1] {
            let planned = directory_of(simulation, &survivor).plan(None).await.unwrap();
            assert_eq!(planned.plan.partitions[0].1, Recovery::InSync);
            simulation.store(node).fail_flush_after(flushes);
            planned.apply().await.unwrap_err();
            simulation.store(node).crash();
            simulation.disk(node).crash();
        }
        rebuild(simulation, &survivor).await;
        simulation.restart(node).await;
        // The new voters are interrupted while they join.
        sleep(Duration::from_millis(simulation.random.next_u64() % 1_000)).await;
        simulation.crash(&[choose(simulation).0.node_id()], Crash::Kill).await;
        simulation.heal().await;
        assert_members(simulation, &CONTROLLERS).await;
        assert_eq!(generation::of(host(simulation, lost[0]).instance_id()), expected_generation);
    }
    let acknowledged = writer.finish().await;
    assert!(acknowledged.values.len() > 10, "the writer wrote almost nothing");
    check_kept(simulation, vec![acknowledged]).await;
}

/// The survivor stops early, so its directory is a backup. The others go on as a cluster until
/// they meet the rebuilt one, and only the broker brings their records along.
async fn rebuild_beside_the_former_voters(simulation: &mut Simulation, stops_cleanly: bool) {
    let admin = create(simulation).await;
    let early = write_once(&admin, TOPIC, 0).await;
    let (survivor, former) = choose(simulation);
    let node = survivor.node_id();
    if stops_cleanly {
        simulation.stop(node).await;
    } else {
        simulation.crash(&[node], Crash::Kill).await;
    }
    let late = write_once(&admin, TOPIC, 0).await;
    check::settle(simulation, TOPIC, 0).await.unwrap();
    let before = host(simulation, BROKER).image();
    rebuild(simulation, &survivor).await;
    simulation.restart(node).await;
    for other in [former[0], former[1], BROKER] {
        assert_ends(simulation, other).await;
    }
    let rebuilt = host(simulation, node);
    assert_eq!(rebuilt.voters(), [node]);
    let epochs = former.map(|voter| rebuilt.image().cluster.broker(voter).unwrap().epoch);
    assert_eq!(epochs[0], epochs[1], "a former voter has registered");
    assert!(before.cluster.brokers.values().all(|broker| broker.epoch < epochs[0]));
    // Enough replicas run to commit a write, which must not replace the broker's record.
    for voter in former {
        simulation.replace_disk(voter);
        simulation.restart(voter).await;
    }
    let writer = Writer::start(client(simulation, "hasty"), TOPIC, 0);
    let is_active = |voter: &NodeId| rebuilt.image().cluster.is_active(*voter);
    wait_until(|| former.iter().all(is_active)).await;
    sleep(Duration::from_secs(2)).await;
    simulation.restart(BROKER).await;
    let hasty = writer.finish().await;
    assert!(admin.producer_id().await >= before.next_producer_id.0);
    for (at, partition) in before.topics.partitions() {
        assert!(
            rebuilt.image().topics.partition(at).unwrap().leader_epoch > partition.leader_epoch
        );
    }
    check_kept(simulation, vec![early, late, hasty]).await;
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn survivor_in_sync_keeps_every_acknowledged_record_through_interrupted_rebuilds() {
    for seed in seeds(2) {
        simulation::run(seed, 3, async |cluster| Box::pin(lose_two_disks_twice(cluster)).await);
    }
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn rebuild_from_a_backup_ends_former_voters_and_keeps_the_newer_records_of_a_broker() {
    for seed in seeds(2) {
        for stops_cleanly in [false, true] {
            simulation::run(seed, 4, async |cluster| {
                Box::pin(rebuild_beside_the_former_voters(cluster, stops_cleanly)).await;
            });
        }
    }
}
