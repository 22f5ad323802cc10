//! Producers write through the standby while a seed breaks both clusters and the links, fails
//! over, and does the same in the other direction.

mod administration;
mod automatic_failover;
mod bursts;
mod cases;
mod producers;
mod read_ahead;
mod requests;
mod waiting;

use chaos_api::Command;
use protocol::ids::NodeId;
use protocol::messages::LeaseMirrorDrainRequest;
use protocol::messages::stop_mirror_topics_request::StopMirrorTopic;

use self::producers::{Producers, check, plain};
use crate::harness::mirroring::operator::{MIRROR, MIRROR_RESOURCE, Start, TOPIC_RESOURCE};
use crate::harness::mirroring::pair::{self, Pair, restart};
use crate::harness::mirroring::site::{Site, TOPIC, retry};
use crate::harness::seeds::{check_seeds, seeds};
use crate::harness::simulation::Crash;

const FETCHERS: &str = "node/*/mirror-fetcher/*";

async fn forward_writes(pair: &Pair) {
    pair.source.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2").await;
    for site in [&pair.source, &pair.standby] {
        site.set(MIRROR_RESOURCE, MIRROR, "mirror.writes", "forward").await;
    }
}

async fn start(site: &Site) {
    site.start(Start::Discard).await;
    site.set(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", "2").await;
    site.wait_for("MIRRORING", |row| row.state == "MIRRORING" && row.lag == 0).await;
}

async fn stop(site: &Site) {
    site.stop().await;
    site.wait_for("STOPPED", |row| row.state == "STOPPED").await;
}

/// Holds the forwarded writes for this long, as the end of a drain does.
async fn hold(site: &Site, lease_ms: i32) {
    let request = LeaseMirrorDrainRequest {
        mirror_name: MIRROR.to_owned(),
        topics: vec![StopMirrorTopic { topic_name: TOPIC.to_owned(), ..Default::default() }],
        lease_ms,
        hold_writes: true,
        ..Default::default()
    };

    retry("a lease", async || site.call_any(request.clone()).await).await;
}

/// Returns at a moment when writes are under way.
async fn amid_writes(pair: &Pair, producers: &Producers) {
    producers.wake.notify_waiters();
    pair.standby.sleep_up_to(70).await;
}

async fn break_leader(site: &mut Site) {
    let leader = site.leader(0).await.0;
    break_node(site, leader).await;
}

/// Kills a leader or some of its actors, shuts it down, or cuts it off for a while.
pub async fn break_node(site: &mut Site, leader: NodeId) {
    let cluster = &mut site.cluster;
    match cluster.random.next_u64() % 5 {
        0 | 1 => cluster.crash(&[leader], Crash::Kill).await,
        2 => cluster.stop(leader).await,
        3 => {
            let part =
                if cluster.random.next_u64().is_multiple_of(2) { "replicas" } else { "mirrors" };
            // The kill fails if these actors are already restarting.
            _ = cluster
                .chaos()
                .execute(Command::Kill { actors: format!("node/{leader}/{part}") })
                .await;
            return;
        }
        _ => cluster.isolate(leader),
    }
    site.sleep_up_to(if site.cluster.nodes().len() > 1 { 3_000 } else { 300 }).await;
    site.cluster.heal().await;
}

async fn cause_fault(pair: &mut Pair, producers: &Producers) {
    amid_writes(pair, producers).await;
    let fault = pair.below(8);
    pair.standby.cluster.trace.note(&format!("fault {fault}"));
    match fault {
        0 | 1 => break_leader(&mut pair.source).await,
        2 | 3 => break_leader(&mut pair.standby).await,
        4 => producers.disconnect(),
        5 => hold(&pair.standby, 100).await,
        6 => {
            pair.standby.pause().await;
            amid_writes(pair, producers).await;
            pair.standby.resume().await;
        }
        _ => {
            pair.standby.cluster.to_source.cut();
            pair.standby.sleep_up_to(1 + 500 * pair.below(2)).await;
            pair.standby.cluster.to_source.heal();
        }
    }
    pair.standby.sleep_up_to(500).await;
}

/// The source acknowledges writes, loses them before they are copied, and reuses their offsets.
async fn lose_tail(pair: &mut Pair, producers: &Producers) {
    let chaos = pair.standby.cluster.chaos();
    // A leader that has just started has no fetcher.
    _ = chaos.execute(Command::Pause { actors: FETCHERS.to_owned() }).await;
    amid_writes(pair, producers).await;
    restart(&mut pair.source, Crash::PowerCut).await;
    for _ in 0..pair.below(12) {
        _ = pair.source.produce(0, plain(0).build(), None).await;
    }
    _ = chaos.execute(Command::Resume { actors: FETCHERS.to_owned() }).await;
    pair.standby.sleep_up_to(1_500).await;
}

/// What happens just before a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    SourceCrash,
    CutLink,
    LostTail,
    HeldWrites,
    Drill,
}

async fn fail_over(pair: &mut Pair, producers: &Producers) {
    amid_writes(pair, producers).await;
    let cause = match pair.below(5) {
        0 => Cause::SourceCrash,
        1 => Cause::CutLink,
        2 => Cause::LostTail,
        3 => Cause::HeldWrites,
        _ => Cause::Drill,
    };
    pair.standby.cluster.trace.note(&format!("failover {cause:?}"));
    match cause {
        Cause::SourceCrash => {
            pair.source.cluster.crash(&pair.source.cluster.nodes(), Crash::Kill).await
        }
        Cause::CutLink => pair.standby.cluster.to_source.cut(),
        Cause::LostTail => lose_tail(pair, producers).await,
        Cause::HeldWrites => hold(&pair.standby, 1_000).await,
        Cause::Drill => {}
    }
    let before_stop = producers.acknowledged();
    amid_writes(pair, producers).await;
    pair.standby.stop().await;
    pair.standby.sleep_up_to(20).await;
    match pair.below(3) {
        0 => break_leader(&mut pair.standby).await,
        1 => producers.disconnect(),
        _ => {}
    }
    pair.row("STOPPED", |row| row.state == "STOPPED").await;
    producers.progress().await;
    check(&pair.standby.records(0).await, &producers.acknowledged());
    pair.standby.cluster.to_source.heal();
    pair.source.cluster.heal().await;
    if cause != Cause::LostTail {
        check(&pair.source.records(0).await, &before_stop);
    }
}

async fn story(seed: u64, pair: &mut Pair) {
    forward_writes(pair).await;
    if pair.below(4) == 0 {
        pair.source.set(TOPIC_RESOURCE, TOPIC, "message.timestamp.type", "LogAppendTime").await;
    }
    if pair.below(4) == 0 {
        pair.source.set(TOPIC_RESOURCE, TOPIC, "compression.type", "snappy").await;
    }
    if pair.below(4) == 0 {
        pair.standby.set(MIRROR_RESOURCE, MIRROR, "mirror.pid.reset", "on-write").await;
    }
    let producers = Producers::new(seed, &pair.standby);
    let operator = async {
        for _ in 0..2 {
            start(&pair.standby).await;
            producers.move_to(&pair.standby);
            producers.progress().await;
            for _ in 0..pair.below(4) {
                cause_fault(pair, &producers).await;
            }
            if pair.below(2) == 0 {
                producers.progress().await;
            }
            fail_over(pair, &producers).await;
            std::mem::swap(&mut pair.source, &mut pair.standby);
        }
    };
    tokio::select! {
        biased;
        () = Box::pin(operator) => {}
        () = Box::pin(producers.run()) => {}
    }
}

fn run(seed: u64) {
    pair::run_unstarted(seed, async |pair| Box::pin(story(seed, pair)).await);
}

#[test]
fn acknowledged_writes_survive_failovers_once_and_in_order() {
    // In seed 501,275, an isolated leader still names itself after another has taken over.
    check_seeds(seeds(5).chain([501_275]), run);
}

#[test]
#[ignore = "long: 2,000 seeds take minutes"]
fn many_seeds_of_forwarded_writes() {
    check_seeds(seeds(2_000), run);
}
