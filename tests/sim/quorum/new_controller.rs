//! A new controller does not know at first which brokers are alive. A leader whose heartbeats do
//! not reach it keeps leading, so a replica that has left the ISR must not replace it. Also
//! how the other nodes get to a new controller.

use std::time::Duration;

use actors::host::controller_client;
use actors::runtime::entropy::Entropy;
use protocol::ids::NodeId;
use protocol::messages::AllocateProducerIdsRequest;

use crate::harness::check;
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

const TOPIC: &str = "kept";

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// The controller, and a partition without a replica on it: index, leader and follower.
async fn led_elsewhere(client: &Client) -> (NodeId, i32, NodeId, NodeId) {
    let node = client.any_node().await;
    let controller = node.host.consensus().unwrap().leadership().borrow().leader;
    let controller = controller.expect("there is a controller");
    let image = node.host.image();
    let partitions = &image.topics.by_name(TOPIC).expect("the topic exists").partitions;
    let elsewhere = partitions.iter().find(|(_, found)| !found.is_replica(controller));
    let (index, found) = elsewhere.expect("two of three nodes have a replica");
    let leader = found.leader.expect("there is a leader");
    let follower = found.replicas.iter().find(|replica| **replica != leader).unwrap();
    (controller, index.0, leader, *follower)
}

/// While the controller and the follower restart, the leader receives from the controller, but
/// neither of them receives from the leader.
async fn a_leader_cut_off(simulation: &mut Simulation) {
    let admin = client(simulation, "admin");
    admin.create(TOPIC, 6, 2, &[]).await;
    admin.wait_for_topic(TOPIC, 6).await;
    let (controller, partition, leader, follower) = led_elsewhere(&admin).await;
    let writer = Writer::start(client(simulation, "writer"), TOPIC, partition);
    tokio::time::sleep(Duration::from_millis(300)).await;
    for (from, to) in [(leader, controller), (leader, follower), (follower, leader)] {
        simulation.faults(from, to).cut();
    }
    simulation.crash(&[controller, follower], Crash::Kill).await;
    simulation.restart(controller).await;
    simulation.restart(follower).await;
    // The leader is fenced after a second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    simulation.heal().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let acknowledged = writer.finish().await;
    assert!(acknowledged.values.len() > 10, "the writer wrote almost nothing");
    let leader = admin.leader(TOPIC, partition).await.expect("there is a leader").node;
    let log = check::read(&simulation.running.lock().unwrap()[&leader], TOPIC, partition);
    check::holds(&log, &acknowledged).unwrap();
}

#[test]
fn leader_cut_off_from_a_new_controller_loses_nothing() {
    simulation::run(25, 3, async |simulation| Box::pin(a_leader_cut_off(simulation)).await);
}

#[test]
fn calls_to_a_silent_controller_move_on_to_its_successor() {
    simulation::run(26, 4, async |simulation| {
        let mut nodes = simulation.running.lock().unwrap().clone();
        let silent = nodes[&NodeId(1)].host.quorum_leader().unwrap();
        nodes.remove(&silent);
        for other in nodes.keys() {
            simulation.faults(*other, silent).delay(2 * WAIT_TIMEOUT, 2 * WAIT_TIMEOUT);
            simulation.faults(silent, *other).cut();
        }
        let mut calls = tokio::task::JoinSet::new();
        for (id, node) in nodes {
            let broker_id = id.0;
            let broker_epoch = node.host.broker_epoch().0;
            let request = AllocateProducerIdsRequest { broker_id, broker_epoch }.into();
            calls.spawn(async move {
                controller_client::call(&node.host, request, WAIT_TIMEOUT).await
            });
        }
        for response in calls.join_all().await {
            assert_eq!(response.unwrap().error_code(), 0);
        }
    });
}

#[test]
fn controller_has_a_successor_when_its_clean_stop_ends() {
    simulation::run(27, 3, async |simulation| {
        let nodes = simulation.running.lock().unwrap().clone();
        let leaving = nodes[&NodeId(1)].host.quorum_leader().unwrap();
        simulation.stop(leaving).await;
        let mut others = nodes.iter().filter(|(id, _)| **id != leaving);
        assert!(others.any(|(id, node)| node.host.quorum_leader() == Some(*id)));
    });
}
