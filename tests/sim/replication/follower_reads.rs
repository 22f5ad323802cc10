//! Consumers that read from a follower get records as soon as they are committed.

use std::sync::Arc;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::api::Response;
use protocol::batch::BatchBuilder;
use protocol::ids::{NodeId, TimestampMs};
use protocol::messages::ProduceRequest;
use tokio::time::sleep;

use crate::harness::clients::client::{Client, Leader};
use crate::harness::simulation::{self, Simulation};

const TOPIC: &str = "near";

async fn write(client: &Client, leader: Leader) {
    let batch = BatchBuilder::new().record(TimestampMs(1_700_000_000_000), None, Some(b"x"));
    let request =
        ProduceRequest::for_partition(TOPIC, leader.id.topic_id, 0, batch.build(), 1_000);
    let response = client.call(leader.node, request).await;
    let Some(Response::Produce(response)) = response else { panic!("no response") };
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

async fn commit(simulation: &Simulation) {
    let random = Entropy::seeded(simulation.random.next_u64());
    let client = Client::new("writer", &simulation.running, random, &simulation.trace);
    client.create_topic(TOPIC, 1, &[("retention.ms", "-1")]).await;
    sleep(Duration::from_secs(1)).await;
    let leader = client.leader(TOPIC, 0).await.unwrap();
    let high_watermark = |node: NodeId| {
        let shared =
            Arc::clone(client.node(node).unwrap().partitions.get(&leader.id).unwrap().shared());
        shared.view().unwrap().high_watermark().0
    };
    for written in 1..=20 {
        write(&client, leader).await;
        // Far less than replica.fetch.wait.max.ms.
        sleep(Duration::from_millis(20)).await;
        for node in simulation.nodes() {
            assert_eq!(high_watermark(node), written, "on node {node}");
        }
    }
}

#[test]
fn followers_learn_a_new_high_watermark_at_once_if_consumers_are_sent_to_them() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    simulation::in_virtual_time(1, tracing::Level::DEBUG, async |trace| {
        let settings = [("replica.selector.class", selector)];
        let mut simulation = Simulation::start(1, 3, &settings, trace).await;
        Box::pin(commit(&simulation)).await;
        trace.end();
        simulation.end().await;
    });
}
