//! A panic in a task of Raft fails the controller, whose next incarnation starts Raft again.

use std::time::Duration;

use actors::runtime::entropy::Entropy;
use tokio::time::sleep;

use crate::harness::clients::client::Client;
use crate::harness::faults::task_panics::TaskPanics;
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::{self, Simulation};

async fn each_task_panics(simulation: &mut Simulation) {
    sleep(Duration::from_millis(simulation.random.next_u64() % 500)).await;
    let panics = TaskPanics::in_files("raft/");
    // An idle single node polls none of these tasks.
    for node in simulation.running.lock().unwrap().values() {
        drop(node.host.consensus().unwrap().propose(Vec::new()));
    }
    sleep(Duration::from_secs(5)).await;
    drop(panics);

    let events = simulation.trace.tail(usize::MAX);
    assert!(events.contains("is no longer updated: the task of raft/"));
    simulation.heal().await;

    let admin = Client::new("admin", &simulation.running, Entropy::seeded(1), &simulation.trace);
    admin.create("later", 1, 1, &[]).await;
    admin.wait_for_topic("later", 1).await;
}

#[test]
fn quorum_recovers_from_a_panic_in_each_task_of_raft() {
    check_seeds(seeds(100), |seed| {
        for nodes in [1, 3] {
            simulation::run(seed, nodes, async |simulation| {
                Box::pin(each_task_panics(simulation)).await;
            });
        }
    });
}
