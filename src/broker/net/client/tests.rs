//! Tests of the client over real sockets: discovery, reconnecting, addresses.

use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::api::ApiKey;
use protocol::messages::MetadataResponse;
use protocol::messages::metadata_response::MetadataResponseBroker;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::*;
use crate::connection::tests::{Peer, echo, name_of, request};

const SECOND: Duration = Duration::from_secs(1);
const SERVED: &[(ApiKey, i16, i16)] =
    &[(ApiKey::ApiVersions, 0, 4), (ApiKey::Metadata, 0, 12), (ApiKey::DescribeCluster, 0, 1)];

/// A broker that responds to DescribeCluster with its name and to Metadata with the given brokers.
struct Broker {
    port: u16,
    accepted: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn broker(name: &'static str, port: u16, brokers: Vec<(i32, u16)>) -> Broker {
    distant_broker(name, port, brokers, Duration::ZERO).await
}

/// A broker whose handshake takes a while.
async fn distant_broker(
    name: &'static str,
    port: u16,
    brokers: Vec<(i32, u16)>,
    handshake: Duration,
) -> Broker {
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let accepted = Arc::new(AtomicUsize::new(0));
    let count = accepted.clone();
    let task = tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            count.fetch_add(1, Ordering::SeqCst);
            let brokers = brokers.clone();
            connections.spawn(async move {
                let mut peer = Peer::new(stream);
                tokio::time::sleep(handshake).await;
                peer.shake_hands(SERVED).await;
                while let Some((header, request)) = peer.read().await {
                    if let Request::Metadata(_) = request {
                        peer.respond(&header, metadata(&brokers)).await;
                    } else {
                        peer.respond(&header, echo(name)).await;
                    }
                }
            });
        }
    });
    Broker { port, accepted, task }
}

fn metadata(brokers: &[(i32, u16)]) -> MetadataResponse {
    let brokers = brokers
        .iter()
        .map(|(node_id, port)| MetadataResponseBroker {
            node_id: *node_id,
            host: "127.0.0.1".to_owned(),
            port: i32::from(*port),
            ..MetadataResponseBroker::default()
        })
        .collect();
    MetadataResponse {
        brokers,
        cluster_id: Some("cluster".to_owned()),
        controller_id: 1,
        ..MetadataResponse::default()
    }
}

fn client(ports: &[u16]) -> Client {
    let bootstrap = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    Client::new(ClientOptions::new(bootstrap, "test", 7))
}

#[tokio::test]
async fn brokers_are_found_through_any_bootstrap_server() {
    let two = broker("two", 0, vec![]).await;
    let one = broker("one", 0, vec![(1, 1), (2, two.port)]).await;
    let dead = broker("dead", 0, vec![]).await.port;
    let client = client(&[dead, one.port]);
    let response = client.call(2, request(), 2 * SECOND).await.unwrap();
    assert_eq!(name_of(response), "two");
    let view = client.view();
    assert_eq!(view.cluster_id.as_deref(), Some("cluster"));
    assert_eq!(view.brokers.keys().copied().collect::<Vec<_>>(), [1, 2]);
    let error = client.call(9, request(), 2 * SECOND).await.unwrap_err();
    assert!(matches!(error, Error::UnknownBroker { node_id: 9, .. }), "{error:?}");
}

#[tokio::test]
async fn each_lane_has_its_own_connection() {
    let two = broker("two", 0, vec![]).await;
    let one = broker("one", 0, vec![(2, two.port)]).await;
    let client = client(&[one.port]);
    for lane in [0, 1, 0, 1, 2] {
        client.call_on(2, lane, request(), SECOND).await.unwrap();
    }
    assert_eq!(two.accepted.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn client_reconnects_to_a_restarted_broker() {
    let first = broker("before", 0, vec![]).await;
    let port = first.port;
    let one = broker("one", 0, vec![(2, port)]).await;
    let client = client(&[one.port]);
    assert_eq!(name_of(client.call(2, request(), SECOND).await.unwrap()), "before");
    drop(first);
    tokio::time::sleep(Duration::from_millis(20)).await;
    let error = client.call(2, request(), Duration::from_millis(200)).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. } | Error::Disconnected { .. }), "{error:?}");
    let _second = broker("after", port, vec![]).await;
    let response = client.call(2, request(), 3 * SECOND).await.unwrap();
    assert_eq!(name_of(response), "after");
}

#[tokio::test]
async fn client_follows_a_broker_to_its_new_address() {
    let before = broker("before", 0, vec![]).await;
    let after = broker("after", 0, vec![]).await;
    let one = broker("one", 0, vec![(2, after.port)]).await;
    let client = client(&[one.port]);
    client.learn_from(&metadata(&[(2, before.port)]).into());
    assert_eq!(name_of(client.call(2, request(), SECOND).await.unwrap()), "before");
    let request_any = MetadataRequest::default();
    // Only the bootstrap server knows the new address; broker 2 would return no brokers.
    client.inner.bootstrap[0]
        .call(&request_any.into(), SECOND)
        .await
        .map(|response| client.learn_from(&response))
        .unwrap();
    assert_eq!(name_of(client.call(2, request(), SECOND).await.unwrap()), "after");
}

/// With an equal share of the timeout, none of the brokers would have time for the handshake.
#[tokio::test]
async fn client_reconnects_to_a_high_latency_cluster_of_many_brokers() {
    let distant = distant_broker("distant", 0, vec![], Duration::from_millis(300)).await;
    let client = client(&[distant.port]);
    let brokers: Vec<_> = (1..=24).map(|id| (id, distant.port)).collect();
    client.learn_from(&metadata(&brokers).into());
    for _ in 0..2 {
        let response = client.call_any(request(), 3 * SECOND).await.unwrap();
        assert_eq!(name_of(response), "distant");
        client.disconnect();
    }
    let accepted = distant.accepted.load(Ordering::SeqCst);
    assert!(accepted < 24, "{accepted} connections for two requests");
}

#[tokio::test]
async fn shared_connection_attempt_outlives_callers_that_time_out() {
    let distant = distant_broker("distant", 0, vec![], Duration::from_millis(400)).await;
    let client = client(&[distant.port]);
    let mut failures = 0;
    let response = loop {
        let calls = [(); 3].map(|()| client.call_any(request(), Duration::from_millis(50)));
        let [first, second, third] = calls;
        match tokio::join!(first, second, third).0 {
            Ok(response) => break response,
            Err(_) => failures += 1,
        }
        assert!(failures < 100, "no attempt succeeds");
    };
    assert_eq!(name_of(response), "distant");
    assert!(failures > 0, "the handshake takes longer than the callers wait");
    assert_eq!(distant.accepted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn failed_connection_attempts_back_off() {
    let dead = broker("dead", 0, vec![]).await.port;
    let client = client(&[dead]);
    let began = Instant::now();
    let mut attempts = 0;
    while began.elapsed() < Duration::from_millis(400) {
        let error = client.call_any(request(), Duration::from_millis(100)).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
        attempts += 1;
    }
    assert!(attempts > 4, "{attempts}");
}
