//! The standby loses the last in-sync replica of a mirror partition, and cannot reach its source.

use actors::runtime::entropy::Entropy;
use mirror::problem::{Item, Problem};
use protocol::ids::NodeId;
use raft::ResourceKind;

use crate::harness::mirroring::clients::Producer;
use crate::harness::mirroring::pair::{self, Pair};
use crate::harness::mirroring::site::{Records, retry};
use crate::harness::seeds::{check_seeds, seeds};

/// What the standby's nodes had when they stopped.
struct Stopped {
    /// The nodes, in the order of their stops.
    order: [NodeId; 3],
    /// The records of each.
    held: [Records; 3],
}

fn random_order(random: &Entropy) -> [NodeId; 3] {
    let mut order = [1, 2, 3].map(NodeId);
    order.sort_by_cached_key(|_| random.next_u64());
    order
}

/// Stops the nodes one by one, so that each has more records than the one before. Then starts
/// the first two without a link to the source.
async fn restart_without_last_node(pair: &mut Pair) -> Stopped {
    pair.standby.set(ResourceKind::Broker.code(), "", "min.insync.replicas", "2").await;
    pair.converge().await;
    let mut stopped = Stopped { order: random_order(&pair.random), held: Default::default() };
    for (node, held) in stopped.order.iter().zip(&mut stopped.held) {
        pair.write(1 + pair.below(5)).await;
        *held = pair.source.records(0).await;
        retry("the copy", async || pair.standby_holds(held)).await;
        pair.standby.cluster.stop(*node).await;
    }
    pair.standby.cluster.to_source.cut();
    for node in &stopped.order[..2] {
        pair.standby.cluster.restart(*node).await;
    }
    stopped
}

async fn fail_over(pair: &mut Pair, returns_empty: bool) {
    let Stopped { order: [_, _, last], held: [_, mut best, _] } =
        restart_without_last_node(pair).await;
    if returns_empty {
        pair.standby.cluster.replace_disk(last);
        pair.standby.cluster.restart(last).await;
    }
    if pair.below(2) == 0 {
        pair.standby.leader(0).await;
    }
    pair.standby.stop().await;
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    assert_eq!(pair.standby.records(0).await, best);
    let missing = Item::PartitionTail { partition: 0, offset: best.len().try_into().unwrap() };
    let is_expected = |problem: &Problem| {
        let Problem::SurvivorLeads { partitions } = problem else { return false };
        partitions.items.contains(&missing)
    };
    retry("the warning", async || pair.standby.has_topic_problem(is_expected).await).await;

    // A node that returns with more of the source's records must not undo the failover.
    if !returns_empty {
        pair.standby.cluster.restart(last).await;
    }
    pair.standby.cluster.wait_for_full_isrs().await;
    best.insert(Producer::default().write(&pair.standby, 0, &[1_000]).await, 1_000);
    retry("equal replicas", async || pair.standby_holds(&best)).await;
}

async fn return_late(pair: &mut Pair) {
    let Stopped { order: [_, _, last], held: [_, best, all] } =
        restart_without_last_node(pair).await;
    retry("the survivor's records", async || pair.standby_holds(&best)).await;
    pair.standby.cluster.restart(last).await;
    retry("all records", async || pair.standby_holds(&all)).await;
    pair.standby.cluster.to_source.heal();
    pair.write(2).await;
    pair.converge().await;
}

/// Every third seed gives the standby three nodes.
fn seeds_with_three_nodes() -> impl Iterator<Item = u64> {
    seeds(2).map(|seed| 3 * (seed + 1))
}

#[test]
fn failover_uses_the_best_survivor_after_the_last_replica_lost_its_disk() {
    let run = |seed| pair::run(seed, async |pair| fail_over(pair, true).await);
    check_seeds(seeds_with_three_nodes(), run);
}

#[test]
fn failover_uses_the_best_survivor_while_the_last_replica_stays_away() {
    let run = |seed| pair::run(seed, async |pair| fail_over(pair, false).await);
    check_seeds(seeds_with_three_nodes(), run);
}

#[test]
fn replica_that_returns_before_a_failover_brings_its_records_back() {
    check_seeds(seeds_with_three_nodes(), |seed| pair::run(seed, return_late));
}
