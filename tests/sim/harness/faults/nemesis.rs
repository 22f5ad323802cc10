//! Breaks things at random, by the seed: crashes nodes, cuts power, takes and restores disks, cuts
//! and slows links, and repairs everything again. Never reads what is written.

use std::time::Duration;

use protocol::ids::NodeId;

use crate::harness::faults::mover::Mover;
use crate::harness::simulation::{Crash, Simulation, Snapshot};

/// The faults that a run may have.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The number of faults.
    pub faults: usize,
    /// Whether power may be cut: then only synced records are safe.
    pub power_cuts: bool,
}

/// Causes the faults, one after the other, and heals the cluster at the end.
pub async fn run(simulation: &mut Simulation, options: Options) {
    for _ in 0..options.faults {
        pause(simulation, 100, 1_500).await;
        cause_fault(simulation, options).await;
    }
    simulation.heal().await;
}

/// Like [`run`], while the partitions of all topics are reassigned and reassignments cancelled. In
/// the end every node has a replica of everything.
pub async fn run_with_reassignments(simulation: &mut Simulation, options: Options) {
    let mover = Mover::new(simulation);
    tokio::select! {
        biased;
        () = Box::pin(run(simulation, options)) => {}
        () = Box::pin(mover.move_at_random()) => {}
    }
    mover.move_everything(&simulation.nodes()).await;
}

/// Like [`run`], but one of `victims` also loses its disk between two faults. With a minimum ISR
/// of 2, that may cost no acknowledged record, whatever else is broken.
pub async fn run_with_lost_disk(
    simulation: &mut Simulation,
    options: Options,
    victims: &[NodeId],
) {
    let before = pick(simulation, options.faults);
    for _ in 0..before {
        pause(simulation, 100, 1_500).await;
        cause_fault(simulation, options).await;
    }
    pause(simulation, 0, 500).await;
    let victim = victims[pick(simulation, victims.len())];
    simulation.crash(&[victim], Crash::Kill).await;
    simulation.replace_disk(victim);
    simulation.restart(victim).await;
    run(simulation, Options { faults: options.faults - before, ..options }).await;
}

/// Ends all nodes one by one, restores a snapshot, and starts them again in reverse order. The
/// restored node is often the last to end, so that it leads afterwards.
pub async fn restore(simulation: &mut Simulation, snapshot: &Snapshot) {
    let mut nodes = simulation.nodes();
    nodes.sort_by_cached_key(|_| simulation.random.next_u64());
    if pick(simulation, 2) == 0 {
        nodes.sort_by_key(|node| *node == snapshot.node);
    }
    for &node in &nodes {
        match pick(simulation, 2) {
            0 => simulation.stop(node).await,
            _ => simulation.crash(&[node], Crash::Kill).await,
        }
    }
    simulation.restore(snapshot);
    for &node in nodes.iter().rev() {
        pause(simulation, 0, 1_500).await;
        simulation.restart(node).await;
    }
}

async fn cause_fault(simulation: &mut Simulation, options: Options) {
    match pick(simulation, 9) {
        0 | 1 => {
            let victim = one_of(simulation);
            crash(simulation, &[victim], options).await;
        }
        2 => {
            let spared = one_of(simulation);
            let nodes = simulation.nodes();
            let victims: Vec<_> = nodes.into_iter().filter(|node| *node != spared).collect();
            crash(simulation, &victims, options).await;
        }
        3 => {
            let all_nodes = simulation.nodes();
            crash(simulation, &all_nodes, options).await;
        }
        4 => {
            let victim = one_of(simulation);
            simulation.stop(victim).await;
            pause(simulation, 0, 800).await;
            simulation.restart(victim).await;
        }
        5 => {
            let victim = one_of(simulation);
            isolate(simulation, victim).await;
        }
        6 => fail_a_write(simulation).await,
        7 => super::firewall::block_controller(simulation).await,
        _ => slow_down(simulation).await,
    }
}

async fn crash(simulation: &mut Simulation, victims: &[NodeId], options: Options) {
    let how =
        if options.power_cuts && pick(simulation, 2) == 0 { Crash::PowerCut } else { Crash::Kill };
    simulation.crash(victims, how).await;
    for victim in victims {
        pause(simulation, 0, 1_500).await;
        simulation.restart(*victim).await;
    }
}

/// Cuts a node off, in one direction or in both.
async fn isolate(simulation: &mut Simulation, victim: NodeId) {
    let ways = pick(simulation, 3);
    let cut: Vec<_> = simulation
        .pairs()
        .into_iter()
        .filter(|(from, to)| match ways {
            0 => *from == victim,
            1 => *to == victim,
            _ => *from == victim || *to == victim,
        })
        .collect();
    simulation.trace.note(&format!("cut {cut:?}"));
    cut.iter().for_each(|(from, to)| simulation.faults(*from, *to).cut());
    pause(simulation, 200, 2_500).await;
    simulation.trace.note("mend");
    cut.iter().for_each(|(from, to)| simulation.faults(*from, *to).mend());
}

/// Makes one write of a node fail, as on a full disk: the log that it hits closes itself.
async fn fail_a_write(simulation: &mut Simulation) {
    let victim = one_of(simulation);
    let nth = 1 + simulation.random.next_u64() % 20;
    simulation.trace.note(&format!("write {nth} of node {victim} is to fail"));
    simulation.disk(victim).fail_write(nth);
    pause(simulation, 500, 2_500).await;
    simulation.disk(victim).mend();
}

/// Delays, drops and duplicates messages on all links for a while.
async fn slow_down(simulation: &mut Simulation) {
    simulation.trace.note("bad links");
    for (from, to) in simulation.pairs() {
        let faults = simulation.faults(from, to);
        let delay = 1 + simulation.random.next_u64() % 60;
        faults.delay(Duration::ZERO, Duration::from_millis(delay));
        faults.drop_share(0.02);
        faults.duplicate_share(0.05);
    }
    pause(simulation, 500, 2_500).await;
    simulation.trace.note("good links");
    for (from, to) in simulation.pairs() {
        simulation.faults(from, to).clear();
    }
}

/// A node at random.
pub fn one_of(simulation: &Simulation) -> NodeId {
    let nodes = simulation.nodes();
    nodes[pick(simulation, nodes.len())]
}

fn pick(simulation: &Simulation, count: usize) -> usize {
    let count = u64::try_from(count).unwrap();
    usize::try_from(simulation.random.next_u64() % count).unwrap()
}

async fn pause(simulation: &Simulation, min_ms: u64, max_ms: u64) {
    let millis = min_ms + simulation.random.next_u64() % (max_ms - min_ms);
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
