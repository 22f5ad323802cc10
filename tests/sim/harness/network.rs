//! In-memory connections to the client listeners of a simulated cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use actors::connection::Connection;
use actors::request::listener_purpose::ListenerPurpose;
use net::{BoxFuture, BoxedStream, Connector};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio_util::sync::CancellationToken;

use crate::harness::clients::client::is_open;
use crate::harness::distant_link::DistantLink;
use crate::harness::faults::proxy::Proxy;
use crate::harness::simulation::Running;

const BUFFER_BYTES: usize = 16 * 1024;

/// A route to one cluster, which can be cut.
#[derive(Default)]
pub struct Route {
    target: OnceLock<(Running, Duration)>,
    proxy: OnceLock<Proxy>,
    link: OnceLock<DistantLink>,
    listener: OnceLock<&'static str>,
    /// Cancelled while the route is cut.
    closed: Mutex<CancellationToken>,
    /// The same for each address: children of `closed`.
    addresses: Mutex<BTreeMap<String, CancellationToken>>,
    refuses_new: Mutex<bool>,
}

impl Route {
    /// Makes the route lead to a cluster, with each response delayed by `latency`.
    pub fn lead_to(&self, nodes: &Running, latency: Duration) {
        self.target.get_or_init(|| (Arc::clone(nodes), latency));
    }

    /// Sends the requests of all later connections through a proxy.
    pub fn pass_through(&self, proxy: Proxy) {
        self.proxy.get_or_init(|| proxy);
    }

    /// Sends all later connections over a distant link.
    pub fn cross(&self, link: DistantLink) {
        self.link.get_or_init(|| link);
    }

    /// Makes all later connections arrive at this listener instead of the plain one.
    pub fn use_listener(&self, name: &'static str) {
        self.listener.get_or_init(|| name);
    }

    /// Closes all connections and refuses new ones.
    pub fn cut(&self) {
        self.closed.lock().unwrap().cancel();
    }

    /// Closes all connections. New ones are accepted, unless the route is cut.
    pub fn close_connections(&self) {
        std::mem::take(&mut *self.addresses.lock().unwrap())
            .values()
            .for_each(CancellationToken::cancel);
    }

    /// Refuses new connections for good, but keeps the open ones, as a firewall does.
    pub fn refuse_new_connections(&self) {
        *self.refuses_new.lock().unwrap() = true;
    }

    /// Like [`Route::cut`] for one node.
    pub fn cut_node(&self, node: i32) {
        self.token(&address_of(node)).cancel();
    }

    fn token(&self, address: &str) -> CancellationToken {
        let closed = self.closed.lock().unwrap();
        let mut addresses = self.addresses.lock().unwrap();
        addresses.entry(address.to_owned()).or_insert_with(|| closed.child_token()).clone()
    }

    /// Accepts connections again.
    pub fn heal(&self) {
        let mut closed = self.closed.lock().unwrap();
        if closed.is_cancelled() {
            *closed = CancellationToken::new();
        }
        self.addresses.lock().unwrap().retain(|_, token| !token.is_cancelled());
    }

    fn open(&self, address: &str) -> Option<BoxedStream> {
        let closed = self.token(address);
        let (nodes, latency) = self.target.get()?;
        let nodes = nodes.lock().unwrap();
        let (_, broker) = nodes.iter().find(|(id, _)| address_of(id.0) == address)?;
        if closed.is_cancelled() || !is_open(broker) || *self.refuses_new.lock().unwrap() {
            return None;
        }
        let (client, stream) = duplex(BUFFER_BYTES);
        let connection = Connection {
            broker: Arc::clone(broker),
            listener: ListenerPurpose::Client,
            listener_name: self.listener.get().copied().unwrap_or("PLAINTEXT").into(),
            stream,
            peer: ([127, 0, 0, 1], 1).into(),
            closed,
        };
        tokio::spawn(Box::pin(connection.run()));
        if let Some(proxy) = self.proxy.get() {
            let (proxied, relay) = duplex(BUFFER_BYTES);
            tokio::spawn(proxy.clone().relay(relay, client, *latency));
            return Some(Box::new(proxied));
        }
        Some(Box::new(if latency.is_zero() { client } else { delayed(client, *latency) }))
    }
}

impl Connector for Route {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        let stream = self.open(address).and_then(|stream| match self.link.get() {
            Some(link) => link.carry(stream),
            None => Some(stream),
        });
        let stream = stream.ok_or_else(|| io::ErrorKind::ConnectionRefused.into());
        Box::pin(std::future::ready(stream))
    }
}

/// The address that a simulated node advertises.
pub fn address_of(node: i32) -> String {
    format!("simulated-{node}:1")
}

fn delayed(server: DuplexStream, latency: Duration) -> DuplexStream {
    let (client, relay) = duplex(BUFFER_BYTES);
    let (mut requests, mut to_client) = split(relay);
    let (mut responses, mut to_server) = split(server);
    let respond = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = responses.read(&mut buffer).await {
            tokio::time::sleep(latency).await;
            if to_client.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
    };
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = tokio::io::copy(&mut requests, &mut to_server) => {}
            () = respond => {}
        }
    });
    client
}
