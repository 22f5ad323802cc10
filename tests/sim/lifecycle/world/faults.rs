//! Breaks and mends links, nodes, disks and clocks. Each cluster stays available to its own
//! applications, or is back before the step ends.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actors::runtime::clock::Clock;
use protocol::ids::NodeId;
use tokio::time::sleep;

use super::venue::Venue;
use crate::harness::faults::mover::Mover;
use crate::harness::faults::nemesis;
use crate::harness::network::Route;
use crate::harness::simulation::Crash;
use crate::lifecycle::names::{Cluster, Partition};
use crate::lifecycle::observation::Outcome;
use crate::lifecycle::steps::HistoryStep;

type Venues = BTreeMap<Cluster, Venue>;

pub async fn cause(venues: &mut Venues, step: &HistoryStep) -> Outcome {
    match *step {
        HistoryStep::Behave(quirk) => {
            venues[&Cluster::B].source_behaviour.add(quirk);
            venues[&Cluster::A].tool_link.behaviour.add(quirk);
            if quirk.changes_versions() {
                venues[&Cluster::B].simulation.to_source.close_connections();
            }
        }
        HistoryStep::Outage(cluster) => routes_to(venues, cluster).for_each(Route::cut),
        HistoryStep::Reconnect => reconnect(venues),
        HistoryStep::Mend => Box::pin(mend(venues)).await,
        HistoryStep::Age(minutes) => {
            venues.values().for_each(|venue| move_clock(venue, minutes * 60_000));
        }
        _ => {
            let Some(cluster) = step.cluster() else { return Outcome::Done };
            let result = Box::pin(break_cluster(venues.get_mut(&cluster).unwrap(), step)).await;
            return result.map_or_else(|why| Outcome::Refused(why.to_owned()), |()| Outcome::Done);
        }
    }
    Outcome::Done
}

async fn break_cluster(venue: &mut Venue, step: &HistoryStep) -> Result<(), &'static str> {
    let nodes = venue.simulation.nodes();
    match *step {
        HistoryStep::Delay(_, api, millis) => {
            venue.source_behaviour.delay_next(api, Duration::from_millis(millis));
        }
        HistoryStep::Cut(_) => venue.simulation.to_source.cut(),
        HistoryStep::Skew(_, seconds) => move_clock(venue, seconds * 1_000),
        HistoryStep::Snapshot(_) if nodes.len() == 1 => {
            venue.snapshot = Some(venue.simulation.snapshot(nodes[0]));
        }
        HistoryStep::Revert(_) | HistoryStep::LoseTail(_) => {
            let mut snapshot = venue.snapshot.take().ok_or("there is no snapshot")?;
            venue.simulation.crash(&nodes, Crash::Kill).await;
            if matches!(step, HistoryStep::LoseTail(_)) {
                let newer = venue.simulation.snapshot(snapshot.node);
                snapshot = snapshot.without_topics("__").completed_from(newer);
            }
            venue.simulation.restore(&snapshot);
            venue.simulation.heal().await;
        }
        HistoryStep::Rebuild(_) => {
            venue.simulation.heal().await;
            venue.simulation.rebuild(None).await;
            venue.snapshot = None;
            venue.renew_clients();
        }
        _ => return Box::pin(break_nodes(venue, step)).await,
    }
    Ok(())
}

async fn break_nodes(venue: &mut Venue, step: &HistoryStep) -> Result<(), &'static str> {
    let nodes = venue.simulation.nodes();
    let has_spare_node = nodes.len() == 3 && venue.brokers().len() == 3;
    match *step {
        HistoryStep::Restart(_) => restart(venue, Crash::Kill).await,
        HistoryStep::PowerCut(_) if has_spare_node || nodes.len() == 1 => {
            restart(venue, Crash::PowerCut).await;
        }
        HistoryStep::Elect(_, partition) if has_spare_node || nodes.len() == 1 => {
            let leader = leader_of(venue, partition).await.ok_or("there is no leader")?;
            venue.simulation.stop(leader).await;
            venue.simulation.heal().await;
        }
        HistoryStep::StopNode(_, node) if has_spare_node => {
            if is_last_in_sync(venue, NodeId(node)) {
                return Err("a partition has no other replica in sync");
            }
            venue.simulation.stop(NodeId(node)).await;
        }
        HistoryStep::SlowLink(_, from, to, millis) if from.max(to) <= nodes[nodes.len() - 1].0 => {
            let delay = Duration::from_millis(millis);
            venue.simulation.faults(NodeId(from), NodeId(to)).delay(delay, delay);
        }
        HistoryStep::Nemesis(_) if has_spare_node => {
            let options = nemesis::Options { faults: 1, power_cuts: false };
            Box::pin(nemesis::run(&mut venue.simulation, options)).await;
        }
        HistoryStep::ReplaceDisk(_, node) if has_spare_node => {
            venue.simulation.wait_for_full_isrs().await;
            venue.simulation.crash(&[NodeId(node)], Crash::Kill).await;
            venue.simulation.replace_disk(NodeId(node));
            venue.simulation.heal().await;
            venue.simulation.wait_for_full_isrs().await;
        }
        HistoryStep::Reassign(_) if has_spare_node => {
            let mover = Mover::new(&venue.simulation);
            for target in [&nodes[1..2], &nodes[..1], &nodes] {
                Box::pin(mover.move_everything(target)).await;
            }
        }
        HistoryStep::Kill(_, ref actors) => {
            let command = chaos_api::Command::Kill { actors: actors.clone() };
            venue
                .simulation
                .chaos()
                .execute(command)
                .await
                .map_err(|_| "there is no such actor")?;
        }
        _ => return Err("the cluster has the wrong number of running nodes for that"),
    }
    Ok(())
}

/// The other replicas may still be catching up after a power cut.
fn is_last_in_sync(venue: &Venue, node: NodeId) -> bool {
    venue.brokers().iter().any(|broker| {
        let image = broker.host.image();
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
        partitions.any(|partition| partition.isr.iter().all(|replica| *replica == node))
    })
}

/// The routes of the tools and of other clusters' mirrors.
fn routes_to(venues: &Venues, cluster: Cluster) -> impl Iterator<Item = &Route> {
    let copies = venues.values().filter(move |venue| venue.cluster.source() == cluster);
    copies.map(|venue| &*venue.simulation.to_source).chain([&*venues[&cluster].tool_link.route])
}

fn reconnect(venues: &Venues) {
    venues.keys().flat_map(|cluster| routes_to(venues, *cluster)).for_each(Route::heal);
}

async fn mend(venues: &mut Venues) {
    reconnect(venues);
    for venue in venues.values_mut() {
        venue.tool_link.behaviour.clear();
        if venue.source_behaviour.clear().iter().any(|quirk| quirk.changes_versions()) {
            venue.simulation.to_source.close_connections();
        }
        // Healing leaves out the link from a node to itself, which `slow-link` can name too.
        for node in venue.simulation.nodes() {
            venue.simulation.faults(node, node).clear();
        }
        venue.simulation.heal().await;
    }
}

async fn restart(venue: &mut Venue, how: Crash) {
    let running: Vec<_> = venue.brokers().iter().map(|broker| broker.host.node_id()).collect();
    venue.simulation.crash(&running, how).await;
    sleep(Duration::from_millis(50)).await;
    venue.simulation.heal().await;
}

async fn leader_of(venue: &Venue, partition: Partition) -> Option<NodeId> {
    let topics = venue.admin.topics(&[partition.topic().to_string()]).await.ok()?;
    topics.first()?.leader(partition.index()).map(NodeId)
}

fn move_clock(venue: &Venue, millis: i64) {
    for clock in &venue.clocks {
        if let Clock::Simulated { wall_offset_ms, .. } = clock {
            wall_offset_ms.fetch_add(millis, Ordering::Relaxed);
        }
    }
}
