//! What clients learn from a broker that is not unfenced. librdkafka forgets every broker that a
//! Metadata response does not list, and its bootstrap servers too.

use std::time::Duration;

use futures_util::future::join_all;
use net::{Connection, ConnectionOptions, Connector};
use protocol::ids::NodeId;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{MetadataRequest, MetadataResponse};
use raft::MetadataImage;

use crate::harness::network::{Route, address_of};
use crate::harness::simulation::{self, Crash, Simulation, WAIT_TIMEOUT};

/// The brokers that a node lists to a client that connects as soon as it can.
async fn listed_by(simulation: &Simulation, node: NodeId, request: MetadataRequest) -> Vec<i32> {
    let route = Route::default();
    let address = address_of(node.0);
    route.lead_to(&simulation.running, Duration::ZERO);
    let stream = loop {
        match route.connect(&address).await {
            Ok(stream) => break stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    };
    let options = ConnectionOptions::default();
    let connection = Connection::open(stream, address.clone(), &options).await.unwrap();
    let response = connection.call(&request.into(), WAIT_TIMEOUT).await.unwrap();
    let brokers = MetadataResponse::try_from(response).unwrap().brokers;
    brokers.into_iter().map(|broker| broker.node_id).collect()
}

#[test]
fn restarted_brokers_serve_clients_only_once_they_are_unfenced() {
    simulation::run(1, 3, async |simulation| {
        let nodes = simulation.nodes();
        let delay = Duration::from_millis(10);
        for (from, to) in simulation.pairs() {
            simulation.faults(from, to).delay(delay, delay);
        }
        simulation.crash(&nodes, Crash::Kill).await;
        for node in &nodes {
            simulation.restart(*node).await;
        }
        let check = async |node: NodeId| {
            let listed = listed_by(simulation, node, MetadataRequest::default()).await;
            assert!(listed.contains(&node.0), "node {node} lists {listed:?}");
            let image = simulation.running.lock().unwrap()[&node].host.image();
            assert!(!image.cluster.broker(node).unwrap().fenced);
        };
        join_all(nodes.into_iter().map(check)).await;
    });
}

#[test]
fn metadata_lists_a_broker_when_all_are_fenced_or_the_request_is_invalid() {
    simulation::run(2, 1, async |simulation| {
        let node = NodeId(1);
        let nameless = MetadataRequestTopic { name: None, ..Default::default() };
        let invalid = MetadataRequest { topics: Some(vec![nameless]), ..Default::default() };
        assert_eq!(listed_by(simulation, node, invalid).await, [1]);

        let pause = chaos_api::Command::Pause { actors: "node/1/lifecycle".to_owned() };
        simulation.chaos().execute(pause).await.unwrap();
        let host = simulation.running.lock().unwrap()[&node].host.clone();
        let all_fenced = |image: &MetadataImage| image.cluster.unfenced().next().is_none();
        assert!(host.wait_for_image(WAIT_TIMEOUT, all_fenced).await);
        assert_eq!(listed_by(simulation, node, MetadataRequest::default()).await, [1]);
    });
}
