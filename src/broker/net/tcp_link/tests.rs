//! Tests of links in virtual time: concurrent calls, silent peers, and peers that move.

use std::sync::Mutex;

use protocol::frame::response_frame;
use protocol::messages::{OpenLinkResponse, SaslAuthenticateResponse, SaslHandshakeResponse};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::connection::tests::{Peer, echo, name_of, request};
use crate::keepalive::{self, SILENCE_MAX};

const HOUR: Duration = Duration::from_secs(3600);

/// Passes the address and the far end of every new stream to the test.
struct InMemory(mpsc::UnboundedSender<(String, DuplexStream)>);

impl Connector for InMemory {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        let (near, far) = tokio::io::duplex(64 * 1024);
        self.0.send((address.to_owned(), far)).unwrap();
        Box::pin(async { Ok(Box::new(near) as BoxedStream) })
    }
}

struct Network {
    link: Arc<TcpLink>,
    address: Arc<Mutex<&'static str>>,
    dials: mpsc::UnboundedReceiver<(String, DuplexStream)>,
}

impl Network {
    fn new() -> Network {
        Network::with_login(None)
    }

    fn with_login(sasl: Option<Arc<crate::Sasl>>) -> Network {
        let (sender, dials) = mpsc::unbounded_channel();
        let address = Arc::new(Mutex::new("a:1"));
        let current = Arc::clone(&address);
        let book: AddressBook = Arc::new(move || Some(current.lock().unwrap().to_string()));
        let connector = Arc::new(InMemory(sender));
        let mut options = TcpLinkOptions { connector, ..TcpLinkOptions::new("node-1", HOUR, 1) };
        options.connection.sasl = sasl;
        Network { link: Arc::new(TcpLink::new(NodeId(2), &book, &options)), address, dials }
    }

    fn call(&self) -> JoinHandle<Result<String, LinkError>> {
        let link = Arc::clone(&self.link);
        tokio::spawn(async move { link.call(request(), HOUR).await.map(name_of) })
    }

    async fn accept(&mut self, address: &str) -> Peer<DuplexStream> {
        let (dialled, stream) =
            timeout(SILENCE_MAX * 2, self.dials.recv()).await.unwrap().unwrap();
        assert_eq!(dialled, address);
        let mut peer = Peer::new(stream);
        peer.shake_hands(&[(ApiKey::DescribeCluster, 0, 1)]).await;
        let (open, _) = peer.read().await.unwrap();
        peer.respond(&open, OpenLinkResponse::default()).await;
        peer
    }
}

#[tokio::test(start_paused = true)]
async fn out_of_order_responses_reach_their_callers_despite_a_dropped_call() {
    let mut network = Network::new();
    let slow = network.call();
    let mut peer = network.accept("a:1").await;
    let (first, _) = peer.read().await.unwrap();
    let dropped = network.call();
    let (second, _) = peer.read().await.unwrap();
    dropped.abort();
    let fast = network.call();
    let (third, _) = peer.read().await.unwrap();
    peer.respond(&third, echo("fast")).await;
    assert_eq!(fast.await.unwrap().unwrap(), "fast");
    peer.respond(&second, echo("dropped")).await;
    peer.respond(&first, echo("slow")).await;
    assert_eq!(slow.await.unwrap().unwrap(), "slow");
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_silent_peer_fails_before_its_timeout() {
    let mut network = Network::new();
    let call = network.call();
    let _silent = network.accept("a:1").await;
    let error = call.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("silent"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_dialled_again_although_every_caller_cancels() {
    let mut network = Network::new();
    let link = Arc::clone(&network.link);
    let impatient = tokio::spawn(async move {
        while !matches!(timeout(SILENCE_MAX / 30, link.call(request(), HOUR)).await, Ok(Ok(_))) {}
    });
    let _silent = network.accept("a:1").await;
    let mut peer = network.accept("a:1").await;
    let (header, _) = peer.read().await.unwrap();
    peer.respond(&header, echo("")).await;
    timeout(SILENCE_MAX, impatient).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn neither_a_long_poll_nor_a_slow_response_counts_as_silence() {
    let mut network = Network::new();
    let call = network.call();
    let mut peer = network.accept("a:1").await;
    let (header, _) = peer.read().await.unwrap();
    let response = response_frame(&echo("late").into(), header.api_version, header.correlation_id);
    for byte in keepalive::frame().repeat(5).into_iter().chain(response.unwrap()) {
        sleep(SILENCE_MAX / 2).await;
        peer.stream.write_u8(byte).await.unwrap();
    }
    assert_eq!(call.await.unwrap().unwrap(), "late");
}

#[tokio::test(start_paused = true)]
async fn a_new_address_replaces_an_attempt_and_an_open_connection() {
    let mut network = Network::new();
    let stranded = network.call();
    let _pending = network.dials.recv().await.unwrap();
    *network.address.lock().unwrap() = "b:1";
    let mut old = network.accept("b:1").await;
    old.read().await.unwrap();
    *network.address.lock().unwrap() = "c:1";
    let _next = network.call();
    network.accept("c:1").await.read().await.unwrap();
    let error = stranded.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("moved"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn link_logs_in_first_and_is_replaced_before_its_session_ends() {
    let user = config::Credentials { username: "a".into(), password: config::Secret::new("b") };
    let sasl = crate::Sasl::new(config::SaslConfig::Plain(user), crate::TcpConnector::shared());
    let mut network = Network::with_login(Some(Arc::new(sasl)));
    let mut in_flight = Vec::new();
    for _ in 0..2 {
        let call = network.call();
        let mut peer =
            Peer::new(timeout(SILENCE_MAX, network.dials.recv()).await.unwrap().unwrap().1);
        let apis = [ApiKey::DescribeCluster, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
        peer.shake_hands(&apis.map(|api| (api, 0, 1))).await;
        let session = SaslAuthenticateResponse { session_lifetime_ms: 100, ..Default::default() };
        let responses: [Response; 3] = [
            SaslHandshakeResponse::default().into(),
            session.into(),
            OpenLinkResponse::default().into(),
        ];
        for response in responses {
            let (header, request) = peer.read().await.unwrap();
            assert_eq!(request.api_key(), response.api_key());
            peer.respond(&header, response).await;
        }
        in_flight.push((peer.read().await.unwrap().0, peer, call));
        sleep(Duration::from_millis(90)).await;
    }
    for (header, mut peer, call) in in_flight {
        peer.respond(&header, echo("late")).await;
        assert_eq!(call.await.unwrap().unwrap(), "late");
    }
}
