//! Blocks the calls to a node, which can still call the others.

use std::time::Duration;

use protocol::ids::NodeId;
use tokio::time::{sleep, timeout};

use crate::harness::simulation::{Simulation, WAIT_TIMEOUT};

/// Many sessions of a broker.
pub const A_WHILE: Duration = Duration::from_secs(5);

/// Fails the calls to a node at once, or lets them time out.
pub fn block(simulation: &Simulation, victim: NodeId, is_silent: bool) {
    simulation.trace.note(&format!("nobody can call node {victim}"));
    for (from, to) in simulation.pairs().into_iter().filter(|(_, to)| *to == victim) {
        if is_silent {
            simulation.faults(from, to).delay(WAIT_TIMEOUT, WAIT_TIMEOUT);
        } else {
            simulation.faults(from, to).cut();
        }
    }
}

/// The active controller.
pub fn controller(simulation: &Simulation) -> Option<NodeId> {
    let running = simulation.running.lock().unwrap();
    let mut members = running.values().filter_map(|node| node.host.consensus());
    members.find(|own| own.leadership().borrow().ready).map(|own| own.node_id())
}

/// A fault for the nemesis: blocks the calls to the active controller, which has to give way if
/// the other voters can elect another one.
pub async fn block_controller(simulation: &Simulation) {
    let Some(victim) = controller(simulation) else { return };
    let own = simulation.running.lock().unwrap()[&victim].host.consensus().unwrap();
    block(simulation, victim, simulation.random.next_u64().is_multiple_of(2));
    let has_successor = || (own.live_voters().len() - 1) * 2 > own.metrics().voters.len();
    let replaced = async {
        while own.leadership().borrow().ready && has_successor() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(A_WHILE, replaced).await.expect("a controller that nobody can call gives way");
    sleep(Duration::from_millis(simulation.random.next_u64() % 2_000)).await;
    simulation.pairs().into_iter().for_each(|(from, to)| simulation.faults(from, to).clear());
}
