//! A link and a client on the same listener, over streams in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use net::ConnectionOptions;
use protocol::api::Request;
use protocol::frame::request_frame;
use protocol::ids::NodeId;
use protocol::messages::fetch_request::ReplicaState;
use protocol::messages::{DescribeClusterRequest, FetchRequest, OpenLinkRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::*;
use crate::connection::Connection;
use crate::request::listener_purpose::ListenerPurpose;
use crate::test_nodes::TestNodes;

const HOUR: Duration = Duration::from_secs(3600);

fn stream_to(nodes: &TestNodes) -> DuplexStream {
    let (near, connection) = connection_to(nodes);
    tokio::spawn(connection.run());
    near
}

fn connection_to(nodes: &TestNodes) -> (DuplexStream, Connection<DuplexStream>) {
    let (near, stream) = tokio::io::duplex(64 * 1024);
    let connection = Connection {
        broker: Arc::clone(nodes.node(1)),
        listener: ListenerPurpose::InterBroker,
        listener_name: Arc::from("PLAINTEXT"),
        stream,
        peer: ([127, 0, 0, 1], 1).into(),
        closed: Default::default(),
    };
    (near, connection)
}

async fn connect(
    nodes: &TestNodes,
    link_to: Option<NodeId>,
) -> Result<net::Connection, net::Error> {
    let options = ConnectionOptions { link_to, ..ConnectionOptions::default() };
    net::Connection::open(stream_to(nodes), "node:1", &options).await
}

/// A fetch that waits for the registration of its follower, which never comes.
fn long_poll() -> Request {
    let replica_state = ReplicaState { replica_id: 9, replica_epoch: 1 };
    FetchRequest { replica_state, max_wait_ms: i32::MAX, ..FetchRequest::default() }.into()
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_on_a_link_delays_nothing_and_ends_with_the_next_fetch() {
    let nodes = TestNodes::start(1, "").await;
    let link = connect(&nodes, Some(NodeId(1))).await.unwrap();
    let request = long_poll();
    let mut poll = pin!(link.call(&request, HOUR));
    assert!(timeout(SILENCE_MAX * 2, &mut poll).await.is_err(), "keepalives hold the link open");
    link.call(&DescribeClusterRequest::default().into(), HOUR).await.unwrap();
    assert!(timeout(SILENCE_MAX, &mut poll).await.is_err(), "the poll still waits");
    link.call(&FetchRequest::default().into(), HOUR).await.unwrap();
    poll.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_of_the_inter_broker_listener_gets_responses_in_order_and_no_keepalives() {
    let nodes = TestNodes::start(1, "").await;
    // Either would end this connection.
    let client = connect(&nodes, None).await.unwrap();
    let request = long_poll();
    let mut poll = pin!(client.call(&request, HOUR));
    assert!(timeout(SILENCE_MAX * 2, &mut poll).await.is_err());
    client.call(&DescribeClusterRequest::default().into(), HOUR).await.unwrap();
    poll.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_link_that_reaches_another_node_is_refused() {
    let nodes = TestNodes::start(1, "").await;
    let error = connect(&nodes, Some(NodeId(2))).await.unwrap_err();
    assert!(error.to_string().contains("is not node 2"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_link_of_a_silent_caller_is_closed() {
    let nodes = TestNodes::start(1, "").await;
    let mut stream = stream_to(&nodes);
    let open = request_frame(&OpenLinkRequest { node_id: 1, is_stream: false }.into(), 0, 0, None)
        .unwrap();
    stream.write_all(&open).await.unwrap();
    let mut received = Vec::new();
    timeout(SILENCE_MAX * 2, stream.read_to_end(&mut received)).await.unwrap().unwrap();
    assert!(received.ends_with(&keepalive::frame().repeat(10)));
}

#[tokio::test(start_paused = true)]
async fn controller_listener_opens_no_replication_stream() {
    let nodes = TestNodes::start(1, "").await;
    for (listener, code) in [(ListenerPurpose::InterBroker, 0), (ListenerPurpose::Controller, 42)]
    {
        let (stream, connection) = connection_to(&nodes);
        tokio::spawn(Connection { listener, ..connection }.run());
        let options = ConnectionOptions::default();
        let caller = net::Connection::open(stream, "node:1", &options).await.unwrap();
        let open = OpenLinkRequest { node_id: 1, is_stream: true }.into();
        assert_eq!(caller.call(&open, HOUR).await.unwrap().error_code(), code);
    }
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_starts_requests_without_waking_itself() {
    let nodes = TestNodes::start(1, "").await;
    let (mut stream, connection) = connection_to(&nodes);
    let mut connection = Box::pin(tokio::task::unconstrained(connection.run()));
    let flag = Arc::<WakeFlag>::default();
    let waker = Waker::from(Arc::clone(&flag));
    let describe = Request::from(DescribeClusterRequest::default());
    let open = OpenLinkRequest { node_id: 1, is_stream: false }.into();
    let requests = [(&describe, true), (&open, true), (&describe, true), (&long_poll(), false)];
    for (request, is_immediate) in requests {
        let version = *request.api_key().versions().end();
        stream.write_all(&request_frame(request, version, 0, None).unwrap()).await.unwrap();
        flag.0.store(false, Ordering::Relaxed);
        assert!(connection.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
        assert!(!flag.0.load(Ordering::Relaxed), "{request:?}");
        let response = timeout(Duration::from_millis(1), stream.read(&mut [0; 1024])).await;
        assert_eq!(response.is_ok(), is_immediate, "{request:?}");
    }
}
