//! An idle cluster sends its heartbeats together, and notices a crash within its timeouts,
//! wherever between two heartbeats it happens. All times are virtual.

use std::sync::Arc;
use std::time::Duration;

use actors::host::Host;
use protocol::ids::NodeId;
use raft::MetadataImage;
use tokio::time::{Instant, sleep};

use crate::harness::faults::firewall::controller;
use crate::harness::simulation::{self, Crash, Simulation};

/// Milliseconds after a round of heartbeats at which a node crashes. The first is the worst case.
const PHASES: [u64; 3] = [2, 98, 150];

/// Waits until the cluster is idle, and `phase` milliseconds have passed since the brokers'
/// heartbeats. Returns the controller and the two other nodes.
async fn idle(simulation: &Simulation, phase: u64) -> (NodeId, Vec<Arc<Host>>) {
    let leader = controller(simulation).unwrap();
    let nodes = simulation.running.lock().unwrap().clone();
    let others = nodes.iter().filter(|(id, _)| **id != leader);
    let others: Vec<_> = others.map(|(_, node)| Arc::clone(&node.host)).collect();
    let since_round = u64::try_from(others[0].clock.now().0 % 200).unwrap();
    sleep(Duration::from_millis(2_000 - since_round + phase)).await;
    (leader, others)
}

#[test]
fn idle_heartbeats_of_raft_and_brokers_share_their_wake_ups() {
    simulation::run(1, 3, async |simulation| {
        let (_, followers) = idle(simulation, 190).await;
        for host in followers {
            assert_eq!(host.clock.now().0 - host.last_heartbeat_response.get().0, 190);
            let left = host.consensus().unwrap().leader_contact_left().unwrap();
            assert_eq!(host.config.timing.raft_election_max - left, Duration::from_millis(90));
        }
    });
}

#[test]
fn crashed_broker_is_fenced_within_its_session() {
    for phase in PHASES {
        simulation::run(phase, 3, async |simulation| {
            let (_, others) = idle(simulation, phase).await;
            let victim = others[0].node_id();
            let deadline = Duration::from_secs(1);
            let crashed_at = Instant::now();
            simulation.crash(&[victim], Crash::Kill).await;
            let is_fenced = |image: &MetadataImage| image.cluster.broker(victim).unwrap().fenced;
            let left = deadline.saturating_sub(crashed_at.elapsed());
            assert!(others[1].wait_for_image(left, is_fenced).await);
        });
    }
}

#[test]
fn election_starts_within_the_longest_timeout_after_a_crash_of_the_controller() {
    for phase in PHASES {
        simulation::run(phase, 3, async |simulation| {
            let (leader, others) = idle(simulation, phase).await;
            let term = |host: &Arc<Host>| host.consensus().unwrap().metrics().term;
            let before = term(&others[0]);
            let crashed_at = Instant::now();
            simulation.crash(&[leader], Crash::Kill).await;
            tokio::time::sleep_until(crashed_at + Duration::from_millis(300)).await;
            assert!(others.iter().any(|host| term(host) > before));
        });
    }
}
