//! The edge alone, over real sockets: what a listener serves, what closes a connection, and what
//! survives a killed listener and a killed edge.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use protocol::Reader;
use protocol::api::{ApiKey, Response, ResponseHeader};
use protocol::frame::{read_response, request_frame};
use protocol::ids::{BrokerEpoch, DirectoryId, NodeId};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ractor::Actor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::host::peers::{LinkMode, Peers};
use crate::host::{Host, HostParts, NodeIdentity};
use crate::node::Wiring;
use crate::request::listener_purpose::ListenerPurpose;
use crate::runtime::clock::Clock;
use crate::runtime::entropy::Entropy;
use crate::runtime::runtimes::RuntimeHandles;

const WAIT: Duration = Duration::from_secs(5);

fn broker(idle_ms: i64) -> Arc<Broker> {
    let text = format!(
        "node.id=1\nprocess.roles=broker,controller\nlog.dirs=/tmp/none\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\nconnections.max.idle.ms={idle_ms}\n\
         controller.quorum.voters=1@127.0.0.1:9093\n"
    );
    let properties = config::parse_properties(&text).unwrap();
    let settings = config::BrokerConfig::from_settings(properties, config::Profile::Dev).unwrap();
    let host = Host::new(HostParts {
        identity: NodeIdentity {
            instance_id: None,
            initial_voters: None,
            metadata_directory_id: DirectoryId(uuid::Uuid::from_u128(1)),
            initial_users: Default::default(),
            voter_id: DirectoryId(uuid::Uuid::from_u128(1)),
            cluster_id: None,
            node_id: NodeId(1),
            directory_id: DirectoryId(uuid::Uuid::from_u128(1)),
        },
        config: Arc::new(settings),
        clock: Clock::System,
        entropy: Entropy::seeded(1),
        memory: Default::default(),
        runtimes: RuntimeHandles::shared_current(),
        peers: Peers::new(NodeId(1), LinkMode::Local, Duration::from_secs(3), Arc::default()),
    });
    Wiring::new(&Arc::new(host)).broker
}

async fn edge(broker: &Arc<Broker>, sockets: &Arc<SocketSlot>) -> ActorRef<EdgeMsg> {
    let args = EdgeArgs { broker: Arc::clone(broker), sockets: Arc::clone(sockets) };
    Actor::spawn(None, Edge::default(), args).await.unwrap().0
}

fn controller_at(broker: &Broker) -> SocketAddr {
    broker.host.peers.neighbours().addresses(NodeId(1)).control.unwrap()
}

async fn send_frame(stream: &mut TcpStream, body: &[u8]) {
    let length = u32::try_from(body.len()).unwrap();
    stream.write_all(&length.to_be_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
}

/// The next frame without its length; `None` when the connection was closed.
async fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let read = async {
        let length = stream.read_u32().await.ok()?;
        let mut frame = vec![0; usize::try_from(length).unwrap()];
        stream.read_exact(&mut frame).await.ok()?;
        Some(frame)
    };
    tokio::time::timeout(WAIT, read).await.expect("a response or a close in time")
}

async fn send_api_versions(stream: &mut TcpStream, client_id: &str) {
    let request = ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..ApiVersionsRequest::default()
    };
    let frame = request_frame(&request.into(), 4, 7, Some(client_id)).unwrap();
    stream.write_all(&frame).await.unwrap();
}

fn unfence(broker: &Broker) {
    let mut image = raft::MetadataImage::default();
    let delta = image.replay_batch(&[crate::test_nodes::registration(&NodeId(1))]).unwrap();
    broker.host.set_broker_epoch(BrokerEpoch(1));
    broker.host.publish(Arc::new(image), &Arc::new(delta), 1);
}

async fn api_versions(stream: &mut TcpStream) -> ApiVersionsResponse {
    send_api_versions(stream, "test").await;
    let frame = read_frame(stream).await.expect("a response");
    let (correlation_id, response) = decode_response(frame, ApiKey::ApiVersions, 4);
    assert_eq!(correlation_id, 7);
    response.try_into().unwrap()
}

fn decode_response(frame: Vec<u8>, key: ApiKey, version: i16) -> (i32, Response) {
    let (header, response): (ResponseHeader, Response) =
        read_response(frame.into(), key, version, usize::MAX).unwrap();
    (header.correlation_id, response)
}

#[tokio::test]
async fn controller_listener_advertises_its_own_apis_but_no_private_ones() {
    let broker = broker(60_000);
    let sockets = Arc::default();
    let _edge = edge(&broker, &sockets).await;
    let mut stream = TcpStream::connect(controller_at(&broker)).await.unwrap();
    let response = api_versions(&mut stream).await;
    assert_eq!(response.error_code, 0);
    let keys: Vec<i16> = response.api_keys.iter().map(|key| key.api_key).collect();
    let served = [
        17, 18, 19, 20, 29, 30, 31, 32, 33, 36, 37, 43, 44, 45, 46, 49, 51, 55, 56, 57, 60, 62,
        63, 64, 67, 80, 81, 105,
    ];
    assert_eq!(keys, served);
}

#[tokio::test]
async fn clients_are_refused_until_the_ports_open_and_only_nodes_are_served_until_unfenced() {
    let broker = broker(60_000);
    let sockets = Arc::default();
    let _edge = edge(&broker, &sockets).await;
    let address = ("127.0.0.1", broker.host.advertised()[0].port);
    let refused = TcpStream::connect(address).await;
    assert!(refused.is_err(), "{refused:?}");
    sockets.get().unwrap().open(50);
    let mut client = TcpStream::connect(address).await.unwrap();
    send_api_versions(&mut client, "test").await;
    let mut node = TcpStream::connect(address).await.unwrap();
    for _ in 0..3 {
        send_api_versions(&mut node, "broker-2").await;
        read_frame(&mut node).await.expect("a node is served on the clients' listener");
    }
    assert!(client.try_read(&mut [0]).is_err(), "the client waits");
    unfence(&broker);
    read_frame(&mut client).await.expect("the held request is served");
}

#[tokio::test]
async fn future_version_gets_a_response_and_unknown_api_key_disconnects() {
    let broker = broker(60_000);
    let sockets = Arc::default();
    let _edge = edge(&broker, &sockets).await;
    let mut stream = TcpStream::connect(controller_at(&broker)).await.unwrap();
    // ApiVersions 99 with a flexible header and a body that cannot be decoded.
    send_frame(&mut stream, &[0, 18, 0, 99, 0, 0, 0, 3, 0, 1, b'x', 0, 1, 2, 3]).await;
    let frame = read_frame(&mut stream).await.expect("a response");
    let (correlation_id, response) = decode_response(frame, ApiKey::ApiVersions, 0);
    let response = ApiVersionsResponse::try_from(response).unwrap();
    assert_eq!((correlation_id, response.error_code), (3, 35));
    assert_eq!(response.api_keys.len(), 1);
    // The controller listener does not serve Metadata.
    send_frame(&mut stream, &[0, 3, 0, 1, 0, 0, 0, 4, 0, 1, b'x', 0, 0, 0, 0]).await;
    assert_eq!(read_frame(&mut stream).await, None);
}

#[tokio::test]
async fn connections_survive_a_killed_listener_and_a_killed_edge() {
    let broker = broker(60_000);
    let sockets = Arc::default();
    let first = edge(&broker, &sockets).await;
    let address = controller_at(&broker);
    let mut stream = TcpStream::connect(address).await.unwrap();
    api_versions(&mut stream).await;
    let listeners = first.get_children();
    assert_eq!(listeners.len(), 2);
    for listener in listeners {
        listener.kill();
    }
    api_versions(&mut stream).await;
    let mut next = TcpStream::connect(address).await.unwrap();
    api_versions(&mut next).await;
    first.get_cell().kill();
    let _successor = edge(&broker, &sockets).await;
    assert_eq!(controller_at(&broker), address);
    api_versions(&mut stream).await;
    let mut last = TcpStream::connect(address).await.unwrap();
    api_versions(&mut last).await;
}

#[tokio::test]
async fn stopped_edge_releases_its_ports_and_closes_connections() {
    let broker = broker(60_000);
    let sockets = Arc::default();
    let edge = edge(&broker, &sockets).await;
    let address = controller_at(&broker);
    let mut stream = TcpStream::connect(address).await.unwrap();
    api_versions(&mut stream).await;
    edge.stop_and_wait(None, None).await.unwrap();
    assert_eq!(read_frame(&mut stream).await, None);
    net::BoundSocket::bind("127.0.0.1", address.port()).await.unwrap();
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let broker = broker(50);
    let sockets = Arc::default();
    let _edge = edge(&broker, &sockets).await;
    let mut stream = TcpStream::connect(controller_at(&broker)).await.unwrap();
    api_versions(&mut stream).await;
    assert_eq!(read_frame(&mut stream).await, None);
}

#[tokio::test]
async fn unregister_controller_is_refused_as_unsupported() {
    let broker = broker(60_000);
    unfence(&broker);
    let (mut client, server) = TcpPair::connected().await;
    let connection = crate::connection::Connection {
        listener: ListenerPurpose::InterBroker,
        listener_name: Arc::from("PLAINTEXT"),
        peer: server.peer_addr().unwrap(),
        stream: server,
        closed: broker.host.stopped.child_token(),
        broker,
    };
    tokio::spawn(connection.run());
    // Key 94, version 0, flexible header; controller id 3001 and no tagged fields.
    send_frame(&mut client, &[0, 94, 0, 0, 0, 0, 0, 5, 0, 1, b'x', 0, 0, 0, 0x0b, 0xb9, 0]).await;
    let frame = read_frame(&mut client).await.unwrap();
    let (_, response) = decode_response(frame, ApiKey::CreateMirror, 0);
    let mut body = BytesMut::new();
    response.encode(0, &mut body).unwrap();
    let mut reader = Reader::new(body.freeze());
    let Response::CreateMirror(refusal) =
        Response::decode(ApiKey::CreateMirror, 0, &mut reader).unwrap()
    else {
        panic!("a response in CreateMirror's form")
    };
    assert_eq!(refusal.error_code, 35);
}

struct TcpPair;

impl TcpPair {
    async fn connected() -> (TcpStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (client, server)
    }
}

#[tokio::test]
#[cfg(debug_assertions)]
async fn panic_in_a_connections_task_closes_only_that_connection_and_is_counted() {
    let broker = broker(60_000);
    let _edge = edge(&broker, &Arc::default()).await;
    let mut broken = TcpStream::connect(controller_at(&broker)).await.unwrap();
    let mut other = TcpStream::connect(controller_at(&broker)).await.unwrap();
    api_versions(&mut broken).await;
    api_versions(&mut other).await;
    let before = net::task::panic_count();

    // Only the task that receives this request is woken, and polled.
    tokio::time::sleep(Duration::from_millis(1)).await;
    net::task::inject_panics(Some(Box::new(|origin| origin.file().contains("node/edge/"))));
    send_api_versions(&mut broken, "test").await;
    assert_eq!(read_frame(&mut broken).await, None);
    net::task::inject_panics(None);

    assert!(net::task::panic_count() > before);
    assert_eq!(api_versions(&mut other).await.error_code, 0);
}
