//! What survives a power loss on all nodes at once: with flush.messages=1 every acknowledged
//! record, and every acknowledged change of the metadata. Disks that skip their syncs show that
//! both checks notice a loss.

use std::time::Duration;

use actors::runtime::entropy::Entropy;

use crate::harness::check::{self, History};
use crate::harness::clients::client::Client;
use crate::harness::clients::writer::Writer;
use crate::harness::simulation::{self, Crash, Simulation};

/// A seed with which a skipped sync loses acknowledged records.
const SEED: u64 = 11;

const TOPIC: &str = "synced";

fn client(simulation: &Simulation, name: &str) -> Client {
    let random = Entropy::seeded(simulation.random.next_u64());
    Client::new(name, &simulation.running, random, &simulation.trace)
}

/// Cuts the power of all nodes during writes, starts them again, and checks the records.
async fn records_after_power_loss(
    simulation: &mut Simulation,
    skip_syncs: bool,
) -> Result<(), String> {
    let admin = client(simulation, "admin");
    admin.create_topic(TOPIC, 1, &[("flush.messages", "1")]).await;
    admin.wait_for_topic(TOPIC, 1).await;
    for node in simulation.nodes() {
        simulation.disk(node).ignore_syncs(skip_syncs);
    }
    let writers: Vec<Writer> = (0..3)
        .map(|n| Writer::start(client(simulation, &format!("writer {n}")), TOPIC, 0))
        .collect();
    tokio::time::sleep(Duration::from_millis(2_000)).await;
    let all_nodes = simulation.nodes();
    simulation.crash(&all_nodes, Crash::PowerCut).await;
    let mut history = History::default();
    for writer in writers {
        let acknowledged = writer.abandon();
        assert!(acknowledged.values.len() > 10, "a writer got hardly any acknowledgement");
        history.acknowledged.push(acknowledged);
    }
    simulation.heal().await;
    check::settle(simulation, TOPIC, 0).await?;
    check::compare(simulation, TOPIC, 0, &history)
}

/// Creates topics, cuts the power of all nodes, starts them again, and checks the topics.
async fn topics_after_power_loss(
    simulation: &mut Simulation,
    skip_flushes: bool,
) -> Result<(), String> {
    for node in simulation.nodes() {
        simulation.store(node).ignore_flushes(skip_flushes);
    }
    let admin = client(simulation, "admin");
    for topic in ["one", "two", "three"] {
        admin.create_topic(topic, 2, &[]).await;
    }
    let all_nodes = simulation.nodes();
    simulation.crash(&all_nodes, Crash::PowerCut).await;
    for node in all_nodes {
        simulation.restart(node).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let image = admin.any_node().await.host.image();
    for topic in ["one", "two", "three"] {
        if image.topics.by_name(topic).is_none() {
            return Err(format!("the acknowledged topic {topic} is lost"));
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: seconds of processor time"]
fn synced_records_survive_the_loss_of_all_power() {
    for seed in SEED..SEED + 3 {
        let (_, kept) = simulation::run(seed, 3, async |simulation| {
            Box::pin(records_after_power_loss(simulation, false)).await
        });
        kept.unwrap();
    }
}

#[test]
fn checker_detects_a_skipped_log_sync() {
    let (_, kept) = simulation::run(SEED, 3, async |simulation| {
        Box::pin(records_after_power_loss(simulation, true)).await
    });
    let why = kept.expect_err("records that were never synced survived");
    assert!(why.contains("lost"), "{why}");
}

#[test]
fn flushed_metadata_survives_the_loss_of_all_power() {
    let (_, kept) = simulation::run(SEED, 3, async |simulation| {
        Box::pin(topics_after_power_loss(simulation, false)).await
    });
    kept.unwrap();
}

#[test]
fn checker_detects_a_skipped_metadata_flush() {
    let (_, kept) = simulation::run(SEED, 3, async |simulation| {
        Box::pin(topics_after_power_loss(simulation, true)).await
    });
    let why = kept.expect_err("metadata that was never flushed survived");
    assert!(why.contains("lost"), "{why}");
}
