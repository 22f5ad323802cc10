//! Runs relays and stubs on real sockets.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::gate::{CallExchange, CallKind, GateSide, Trap};
use super::*;
use crate::history::event::CallFailure;

async fn start(kind: DependencyKind) -> (Dependency, String) {
    let planned = PlannedDependency { name: "db".to_owned(), kind };
    let dependency = Dependency::start(planned, Ids::default()).await.unwrap();
    let address = dependency.address.unwrap();
    assert!(address.ip().is_loopback());
    (dependency, address.to_string())
}

/// A relay, with both ends of one connection through it.
async fn relayed() -> (Dependency, TcpStream, TcpStream) {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (relay, address) =
        start(DependencyKind::Tcp(server.local_addr().unwrap().to_string())).await;
    let client = connect(&address).await.unwrap();
    (relay, client, server.accept().await.unwrap().0)
}

async fn deliver(from: &mut TcpStream, to: &mut TcpStream, text: &str) {
    from.write_all(text.as_bytes()).await.unwrap();
    let mut received = vec![0; text.len()];
    to.read_exact(&mut received).await.unwrap();
    assert_eq!(received, text.as_bytes());
}

async fn end_hold(dependency: &Dependency, fate: Fate) {
    while !dependency.gate.is_holding() {
        sleep(Duration::from_millis(1)).await;
    }
    dependency.gate.reopen(fate);
}

fn notices(dependency: &Dependency) -> Vec<Notice> {
    dependency.take_notices().into_iter().map(|(_, notice)| notice).collect()
}

async fn post(address: &str, record: usize, key: &str) -> std::io::Result<u16> {
    let body = Full::<Bytes>::from(Ids::default().of(record));
    let request = Request::post("/send?token=secret").header("idempotency-key", key);
    let response = http::send(address, request.body(body).unwrap()).await?;
    let status = response.status().as_u16();
    assert_eq!(response.headers().contains_key("retry-after"), status == 429);
    assert_eq!(response.collect().await.unwrap().to_bytes(), "{}");
    Ok(status)
}

#[tokio::test]
async fn trap_lets_health_checks_pass_and_loses_the_response_to_a_commit() {
    let (relay, mut client, mut server) = relayed().await;
    let commit = CallKind { turn: 2, repeats: 0, route: None, is_work: true };
    relay.gate.set_trap(Trap { side: GateSide::Response, kind: commit.clone() });
    let insert = &format!("insert {}", Ids::default().of(7));
    for call in ["ping", "ping", "ping", insert, insert, insert, "update"] {
        deliver(&mut client, &mut server, call).await;
        deliver(&mut server, &mut client, "ok").await;
    }
    deliver(&mut client, &mut server, "commit").await;
    server.write_all(b"ok").await.unwrap();
    end_hold(&relay, Fate::Reset).await;
    assert_eq!(
        client.read(&mut [0]).await.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionReset
    );
    let [Notice::Failed(call)] = &notices(&relay)[..] else { panic!("one call has failed") };
    assert_eq!(call.failure, CallFailure::ResponseLost);
    // Each of the three inserts is a kind of its own.
    assert_eq!(relay.gate.kinds().get(4..), Some(&[commit][..]));
}

#[tokio::test]
async fn held_bytes_arrive_after_a_hang_but_not_after_a_kill() {
    for (fate, expected) in [(Fate::Pass, "insert"), (Fate::Reset, "")] {
        let (relay, mut client, mut server) = relayed().await;
        relay.gate.hold_all();
        client.write_all(b"insert").await.unwrap();
        drop(client);
        end_hold(&relay, fate).await;
        let mut received = String::new();
        server.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, expected);
    }
}

#[tokio::test]
async fn dependency_that_is_down_ends_idle_connections_and_new_ones() {
    let (relay, mut client, mut server) = relayed().await;
    deliver(&mut client, &mut server, "ping").await;
    relay.gate.go_down();
    assert!(client.read(&mut [0]).await.is_err());
    assert!(post(&relay.address.unwrap().to_string(), 1, "a").await.is_err());
}

#[tokio::test]
async fn stub_counts_a_key_once_and_only_if_it_has_executed_the_request() {
    // The relay in front of it has to pass everything on.
    let (stub, behind) = start(DependencyKind::Stub).await;
    let (relay, address) = start(DependencyKind::Http(behind)).await;
    for (side, fate, status) in [
        (GateSide::Request, Fate::Status(429), Some(429)),
        (GateSide::Response, Fate::Reset, None),
    ] {
        let kind =
            CallKind { turn: 0, repeats: 0, route: Some("POST /send".to_owned()), is_work: true };
        relay.gate.set_trap(Trap { side, kind });
        let (response, ()) = tokio::join!(post(&address, 1, "a"), end_hold(&relay, fate));
        assert_eq!(response.ok(), status);
        assert_eq!(notices(&stub).len(), usize::from(side == GateSide::Response));
    }
    for (record, key) in [(1, "a"), (2, "b")] {
        assert_eq!(post(&address, record, key).await.unwrap(), 200);
    }
    assert_eq!(notices(&stub), [Notice::Accepted { records: [2].into(), position: 1 }]);
    let [Notice::Failed(call), _] = &notices(&relay)[..] else { panic!("two calls have failed") };
    assert_eq!((call.request.as_deref(), &call.records[..]), (Some("POST /send"), &[1][..]));
}

#[tokio::test]
async fn stub_tells_routes_apart_and_executes_a_held_request_whose_client_has_left() {
    let (stub, address) = start(DependencyKind::Stub).await;
    let id = Ids::default().of(1);
    let keyed = format!("HTTP/1.1\r\nIdempotency-Key: {id}");
    let charge = format!("POST /charge {keyed}");
    let put = format!("PUT /orders/{id} HTTP/1.1");
    let mut accepted = Vec::new();
    for head in [&charge, &charge, &format!("POST /receipt {keyed}"), &put, &put] {
        stub.gate.hold_all();
        let mut client = connect(&address).await.unwrap();
        client.write_all(format!("{head}\r\n\r\n").as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        end_hold(&stub, Fate::Pass).await;
        client.read_to_end(&mut Vec::new()).await.unwrap();
        accepted.push(notices(&stub).len());
    }
    assert_eq!(accepted, [1, 0, 1, 1, 0]);
    let routes: Vec<_> = stub.gate.kinds().into_iter().filter_map(|kind| kind.route).collect();
    assert_eq!(routes, ["POST /charge", "POST /receipt", "PUT /orders/*"]);
}

async fn put_encoded(address: &str, encoding: &str, body: Vec<u8>) {
    let request = Request::put("/orders").header("content-encoding", encoding);
    let response = http::send(address, request.body(Full::from(body)).unwrap()).await;
    assert_eq!(response.unwrap().status(), 200);
}

#[tokio::test]
async fn compressed_body_is_relayed_and_counts_once_whatever_its_time() {
    let (stub, behind) = start(DependencyKind::Stub).await;
    let (relay, address) = start(DependencyKind::Http(behind)).await;
    let plain = format!("{} ", Ids::default().of(1)).repeat(50);
    let mut body = protocol::compression::Compression::Gzip.compress(plain.as_bytes());
    for time in [1, 2] {
        body[4] = time;
        put_encoded(&address, "gzip", body.clone()).await;
    }
    assert_eq!(notices(&stub), [Notice::Accepted { records: [1].into(), position: 0 }]);
    assert!(relay.gate.kinds()[0].is_work);
}

#[tokio::test]
async fn unreadable_body_is_a_warning_in_a_relay_and_ends_the_test_in_a_stub() {
    let (stub, behind) = start(DependencyKind::Stub).await;
    let (relay, address) = start(DependencyKind::Http(behind)).await;
    put_encoded(&address, "br", b"unknown".to_vec()).await;
    let text = bodies::UnreadableBody::UnknownEncoding.text();
    assert_eq!(notices(&relay), [Notice::Warning(text)]);
    assert_eq!(notices(&stub), [Notice::Overload(text)]);
}

#[tokio::test]
async fn rejection_fails_each_call_for_a_record_and_lets_connections_succeed() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (relay, address) =
        start(DependencyKind::Tcp(server.local_addr().unwrap().to_string())).await;
    relay.gate.reject_work(Fate::Reset);
    for record in [1, 1, 2] {
        let mut client = connect(&address).await.unwrap();
        let (mut accepted, _) = server.accept().await.unwrap();
        deliver(&mut client, &mut accepted, "log in").await;
        deliver(&mut accepted, &mut client, "ok").await;
        client.write_all(Ids::default().of(record).as_bytes()).await.unwrap();
        assert!(client.read(&mut [0]).await.is_err());
        assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
    }
    assert_eq!(notices(&relay).len(), 3);
}

#[tokio::test]
async fn stub_rejects_calls_until_it_is_reopened() {
    let (stub, address) = start(DependencyKind::Stub).await;
    stub.gate.reject_work(Fate::Status(503));
    for record in [1, 2] {
        assert_eq!(post(&address, record, "a").await.unwrap(), 503);
    }
    stub.gate.reopen(Fate::Pass);
    assert_eq!(post(&address, 1, "a").await.unwrap(), 200);
}

#[tokio::test]
async fn hold_of_one_record_includes_its_retry_and_spares_other_records() {
    let (stub, address) = start(DependencyKind::Stub).await;
    post(&address, 0, "a").await.unwrap();
    stub.gate.set_trap(Trap { side: GateSide::Request, kind: stub.gate.kinds().remove(0) });
    let others = async {
        while !stub.gate.is_holding() {
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(stub.gate.hold_caught_records(), [1].into());
        let mut exchange = CallExchange::default();
        exchange.records.insert(1);
        let retry = stub.gate.pass(&exchange, GateSide::Request);
        assert_eq!(post(&address, 2, "c").await.unwrap(), 200);
        stub.gate.reopen(Fate::Reset);
        retry.await
    };
    let (first, retry) = tokio::join!(post(&address, 1, "b"), others);
    assert!(first.is_err());
    assert_eq!(retry, Fate::Reset);
}
