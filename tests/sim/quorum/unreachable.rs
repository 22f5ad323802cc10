//! Nodes that can call the others, but that nobody can call: as behind a firewall, or with a wrong
//! advertised address.

use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use raft::MetadataImage;
use tokio::time::{sleep, timeout};

use crate::harness::check;
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::faults::firewall::{A_WHILE, block, controller};
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const TOPIC: &str = "kept";

fn is_fenced(image: &MetadataImage, node: NodeId) -> bool {
    image.cluster.broker(node).is_none_or(|broker| broker.fenced)
}

/// Blocks the calls to `victim`, whose partitions must move while no other broker is fenced.
async fn serves_without(simulation: &mut Simulation, victim: NodeId, is_silent: bool) {
    let client =
        |name| Client::new(name, &simulation.running, Entropy::seeded(1), &simulation.trace);
    let admin = client("admin");
    let nodes = simulation.nodes();
    let writers: Vec<_> = (0..3).map(|at| Writer::start(client("writer"), TOPIC, at)).collect();
    let witness = admin.node(*nodes.iter().find(|node| **node != victim).unwrap()).unwrap();
    block(simulation, victim, is_silent);
    let fences_another = |image: &MetadataImage| {
        nodes.iter().any(|node| *node != victim && is_fenced(image, *node))
    };
    assert!(!witness.host.wait_for_image(A_WHILE, fences_another).await, "a broker was fenced");
    assert!(controller(simulation).is_some_and(|controller| controller != victim));
    assert!(is_fenced(&witness.host.image(), victim), "it serves with outdated metadata");
    assert!(admin.node(victim).unwrap().host.why_unavailable().is_some());
    let warning = format!("no other controller can reach node {victim}");
    assert!(simulation.trace.tail(usize::MAX).contains(&warning));
    let mut written = Vec::new();
    for writer in writers {
        written.push(timeout(WAIT_TIMEOUT, writer.finish()).await.expect("writes succeed"));
    }
    simulation.heal().await;
    for (partition, acknowledged) in (0..).zip(written) {
        check::settle(simulation, TOPIC, partition).await.unwrap();
        check::holds(&check::read(&witness, TOPIC, partition), &acknowledged).unwrap();
    }
}

async fn create_topic(simulation: &Simulation) {
    let admin = Client::new("admin", &simulation.running, Entropy::seeded(1), &simulation.trace);
    let on_all_nodes = i16::try_from(simulation.nodes().len()).unwrap();
    admin.create(TOPIC, 3, on_all_nodes, &[("min.insync.replicas", "2")]).await;
    admin.wait_for_topic(TOPIC, 3).await;
}

fn run_with_unreachable_controller(seed: u64, is_silent: bool) {
    simulation::run(seed, 4, async |simulation| {
        create_topic(simulation).await;
        let victim = controller(simulation).unwrap();
        Box::pin(serves_without(simulation, victim, is_silent)).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn controller_that_nobody_can_call_hands_over_before_it_fences_a_broker() {
    run_with_unreachable_controller(1, false);
}

#[test]
#[ignore = "long: calls time out instead of being refused"]
fn controller_behind_a_silent_link_hands_over_before_it_fences_a_broker() {
    run_with_unreachable_controller(2, true);
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn voter_that_the_controller_cannot_call_gives_up_its_partitions() {
    simulation::run(3, 3, async |simulation| {
        create_topic(simulation).await;
        let controller = controller(simulation).unwrap();
        let victim = simulation.nodes().into_iter().find(|node| *node != controller).unwrap();
        Box::pin(serves_without(simulation, victim, false)).await;
    });
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn controller_stays_and_fences_if_a_majority_can_call_it_or_none_can_take_over() {
    for (seed, is_third_down) in [(4, false), (5, true)] {
        simulation::run(seed, 3, async |simulation| {
            let leader = controller(simulation).unwrap();
            let host = simulation.running.lock().unwrap()[&leader].host.clone();
            let others: Vec<_> = simulation.nodes().into_iter().filter(|n| *n != leader).collect();
            if is_third_down {
                simulation.crash(&others[1..], Crash::Kill).await;
                sleep(A_WHILE).await;
            }
            simulation.faults(others[0], leader).cut();
            assert!(host.wait_for_image(WAIT_TIMEOUT, |image| is_fenced(image, others[0])).await);
            sleep(A_WHILE).await;
            assert_eq!(controller(simulation), Some(leader));
        });
    }
}

#[test]
fn broker_that_no_other_can_call_warns() {
    simulation::run(6, 4, async |simulation| {
        sleep(A_WHILE).await;
        assert!(!simulation.trace.tail(usize::MAX).contains("can reach node"));
        block(simulation, NodeId(4), false);
        sleep(A_WHILE).await;
        let trace = simulation.trace.tail(usize::MAX);
        assert_eq!(trace.matches("no other broker can reach node 4").count(), 1);
    });
}
