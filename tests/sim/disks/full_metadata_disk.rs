//! The disk of a voter's metadata is full for a while. The node is not ready meanwhile, and gives
//! up its partitions. Afterwards it catches up and votes again, without a restart. If most
//! disks are full, no partition can move, and the nodes keep serving their clients.

use std::sync::Arc;
use std::time::Duration;

use actors::host::Host;
use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::MetadataImage;
use tokio::time::{sleep, timeout};

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::{Writer, write_once};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const TOPIC: &str = "orders";

/// Longer than a broker's session.
const FULL_FOR: Duration = Duration::from_secs(4);

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

fn host(simulation: &Simulation, node: NodeId) -> Arc<Host> {
    Arc::clone(&simulation.running.lock().unwrap()[&node].host)
}

async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WAIT_TIMEOUT, wait).await.expect(what);
}

/// Has the leader write an entry without records, and waits until `victim` has failed on it.
async fn write_metadata(simulation: &Simulation, victim: &Host) {
    for node in simulation.running.lock().unwrap().values() {
        drop(node.host.consensus().unwrap().propose(Vec::new()));
    }
    let names_store = || victim.why_not_ready().is_some_and(|why| why.contains("metadata store"));
    wait_until("the node says why it is not ready", names_store).await;
}

async fn each_disk_fills_in_turn(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, 0);

    let nodes = simulation.nodes();
    for (node, next) in nodes.iter().zip(nodes.iter().cycle().skip(1)) {
        sleep(Duration::from_millis(simulation.random.next_u64() % 500)).await;
        let victim = host(simulation, *node);
        simulation.fill_metadata_disk(*node, FULL_FOR);
        write_metadata(simulation, &victim).await;

        let is_fenced = |image: &MetadataImage| image.cluster.broker(*node).unwrap().fenced;
        assert!(host(simulation, *next).wait_for_image(FULL_FOR, is_fenced).await);
        assert!(victim.why_not_ready().is_some());

        wait_until("the node recovers", || victim.why_not_ready().is_none()).await;
        check::settle(simulation, TOPIC, 0).await.unwrap();
    }
    let history = History { acknowledged: vec![writer.finish().await], read: Vec::new() };
    check::settle(simulation, TOPIC, 0).await.unwrap();
    check::compare(simulation, TOPIC, 0, &history).unwrap();

    // Only voters that have recovered are left to commit this.
    simulation.crash(&[nodes[0]], Crash::Kill).await;
    admin.create("later", 1, 2, &[]).await;
    admin.wait_for_topic("later", 1).await;
}

#[test]
fn voter_with_a_full_metadata_disk_is_fenced_and_recovers() {
    check_seeds(seeds(100), |seed| {
        simulation::run(seed, 3, async |simulation| {
            Box::pin(each_disk_fills_in_turn(simulation)).await;
        });
    });
}

/// Fills the disks of `nodes` until the test frees them, and waits for their members to fail.
async fn fail_stores(simulation: &Simulation, nodes: &[NodeId]) {
    for node in nodes {
        simulation.store(*node).set_full(true);
    }
    for node in nodes {
        write_metadata(simulation, &host(simulation, *node)).await;
    }
}

async fn wait_until_fenced(witness: &Host, node: NodeId) {
    let is_fenced = |image: &MetadataImage| image.cluster.broker(node).unwrap().fenced;
    assert!(witness.wait_for_image(WAIT_TIMEOUT, is_fenced).await);
}

#[test]
fn nodes_serve_clients_while_most_metadata_disks_are_full() {
    for full in [&[1, 2][..], &[2, 3], &[1, 2, 3]] {
        simulation::run(1, 3, async |simulation| {
            let full: Vec<_> = full.iter().copied().map(NodeId).collect();
            fail_stores(simulation, &full).await;
            sleep(5 * FULL_FOR).await;

            for node in simulation.nodes() {
                assert!(!host(simulation, node).has_outdated_metadata(), "{node} of {full:?}");
            }

            for node in &full {
                simulation.store(*node).set_full(false);
            }
            for node in simulation.nodes() {
                let host = host(simulation, node);
                wait_until("the node recovers", || host.why_not_ready().is_none()).await;
                assert!(!host.has_outdated_metadata());
            }
        });
    }
}

#[test]
fn node_that_was_fenced_before_the_quorum_was_lost_keeps_refusing_clients() {
    simulation::run(1, 3, async |simulation| {
        let [first, second, third] = [1, 2, 3].map(NodeId);
        fail_stores(simulation, &[first]).await;
        wait_until_fenced(&host(simulation, third), first).await;
        assert!(host(simulation, first).has_outdated_metadata());

        fail_stores(simulation, &[second]).await;
        sleep(FULL_FOR).await;

        assert!(host(simulation, first).has_outdated_metadata());
        assert!(!host(simulation, second).has_outdated_metadata());
    });
}

#[test]
fn node_whose_fence_was_never_committed_serves_clients() {
    simulation::run(1, 3, async |simulation| {
        let leader = host(simulation, NodeId(1)).quorum_leader().unwrap();
        let victim = simulation.nodes().into_iter().find(|node| *node != leader).unwrap();
        fail_stores(simulation, &[victim]).await;

        // The next entry is the fence, so the quorum has a leader for a whole session.
        for node in simulation.nodes() {
            simulation.store(node).set_full(true);
        }
        sleep(3 * FULL_FOR).await;

        for node in simulation.nodes() {
            let host = host(simulation, node);
            assert!(!host.image().cluster.broker(victim).unwrap().fenced);
            assert!(!host.has_outdated_metadata(), "{node}");
        }
    });
}

#[test]
fn node_whose_store_is_open_again_refuses_clients_until_it_has_caught_up() {
    simulation::run(1, 3, async |simulation| {
        let node = NodeId(2);
        let victim = host(simulation, node);
        fail_stores(simulation, &[node]).await;
        wait_until_fenced(&host(simulation, NodeId(1)), node).await;
        let missed = host(simulation, NodeId(1)).image_version();

        simulation.isolate(node);
        simulation.store(node).set_full(false);
        wait_until("the store opens", || !victim.consensus().unwrap().has_stopped()).await;
        assert!(victim.has_outdated_metadata());
        assert!(victim.why_not_ready().unwrap().contains("to catch up"));

        for (from, to) in simulation.pairs() {
            simulation.faults(from, to).mend();
        }
        wait_until("the node serves clients", || !victim.has_outdated_metadata()).await;
        assert!(victim.image_version() >= missed);
    });
}

#[test]
fn stop_does_not_wait_for_a_quorum_that_full_disks_have_ended() {
    simulation::run(1, 3, async |simulation| {
        fail_stores(simulation, &[NodeId(2), NodeId(3)]).await;
        sleep(FULL_FOR).await;

        simulation.stop(NodeId(1)).await;

        assert!(simulation.trace.tail(usize::MAX).contains("no quorum is left"));
    });
}

#[test]
fn single_node_outlasts_a_metadata_disk_that_is_full_for_minutes() {
    simulation::run(1, 1, async |simulation| {
        let victim = host(simulation, NodeId(1));
        simulation.fill_metadata_disk(NodeId(1), Duration::from_secs(120));
        write_metadata(simulation, &victim).await;
        sleep(Duration::from_secs(115)).await;
        assert!(victim.why_not_ready().is_some());
        assert!(simulation.trace.tail(usize::MAX).contains("because the disk is full"));

        wait_until("the node recovers", || victim.why_not_ready().is_none()).await;
        let admin = client(simulation, "admin");
        admin.create(TOPIC, 1, 1, &[]).await;
        timeout(WAIT_TIMEOUT, write_once(&admin, TOPIC, 0)).await.expect("it takes records");
    });
}

#[test]
fn node_that_waits_for_room_can_be_stopped_and_started() {
    simulation::run(1, 3, async |simulation| {
        let node = NodeId(2);
        simulation.fill_metadata_disk(node, FULL_FOR);
        write_metadata(simulation, &host(simulation, node)).await;

        simulation.stop(node).await;
        sleep(FULL_FOR).await;
        simulation.heal().await;

        assert_eq!(host(simulation, node).why_unavailable(), None);
    });
}

#[test]
fn node_whose_store_keeps_failing_ends_with_the_reason() {
    simulation::run(1, 1, async |simulation| {
        let node = NodeId(1);
        let victim = host(simulation, node);

        wait_until("the node ends", || {
            simulation.store(node).fail_flush_after(0);
            drop(victim.consensus().map(|member| member.propose(Vec::new())));
            victim.stopped.is_cancelled()
        })
        .await;

        sleep(Duration::from_secs(1)).await;
        let why = simulation.why_ended(node).await.unwrap();
        assert!(why.contains("it was told to fail"), "{why}");
    });
}
