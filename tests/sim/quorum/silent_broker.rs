//! A broker goes silent: calls to it end when the metadata names other leaders.

use std::time::Duration;

use actors::coordinators::{ShardId, ShardKind, locate, mirror_states};
use actors::runtime::entropy::Entropy;

use crate::harness::clients::client::{Client, partition_id};
use crate::harness::simulation::{self, Simulation, WAIT_TIMEOUT};

/// Longer than it takes to fence a broker, and shorter than the timeout of one call.
const TIMEOUT: Duration = Duration::from_secs(4);

async fn read_from_silent_coordinator(simulation: &mut Simulation) {
    let client = Client::new("admin", &simulation.running, Entropy::seeded(1), &simulation.trace);
    client.create_topic("t", 1, &[]).await;
    client.wait_for_topic("t", 1).await;
    let any = client.any_node().await;
    let kind = ShardKind::MirrorState;
    locate::ensure_topic(&any.host, kind, WAIT_TIMEOUT).await.unwrap();
    let image = any.host.image();
    let at = partition_id(&any, "t", 0);
    let partition = locate::mirror_partition(&image, "dr", at).unwrap();
    let silent = locate::leader(&image, ShardId { kind, partition }).unwrap();
    let caller = simulation.nodes().into_iter().find(|node| *node != silent).unwrap();
    let shards = simulation.running.lock().unwrap()[&caller].shards.clone();
    assert!(mirror_states::read(&shards, "dr", [at], WAIT_TIMEOUT).await[&at].is_ok());

    for (from, to) in simulation.pairs() {
        if from == silent || to == silent {
            simulation.faults(from, to).delay(WAIT_TIMEOUT, WAIT_TIMEOUT);
        }
    }
    let read = mirror_states::read(&shards, "dr", [at], TIMEOUT).await;
    assert!(read[&at].is_ok(), "{read:?}");
}

#[test]
fn a_call_to_a_silent_coordinator_moves_on_to_its_successor() {
    simulation::run(1, 3, async |simulation| {
        Box::pin(read_from_silent_coordinator(simulation)).await
    });
}
