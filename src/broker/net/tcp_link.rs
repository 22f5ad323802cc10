//! The link to a peer in another process: Kafka's framing over its inter-broker or controller
//! listener.
//!
//! Decides which request uses which connection. It never caches the address, because ports change
//! between starts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use protocol::api::{ApiKey, Request, Response};
use protocol::backoff::Backoff;
use protocol::ids::NodeId;
use socket2::SockRef;

use crate::connection::{Connection, ConnectionOptions};
use crate::dial::dial;
use crate::jitter::Jitter;
use crate::peer_link::{BoxFuture, LinkError, PeerLink};
use crate::reconnecting::Reconnecting;
use crate::stream::{BoxedStream, Connector};

/// Maximum requests in progress on one connection of a link, on both of its sides.
pub const LINK_REQUESTS_MAX: usize = 256;

/// Returns the peer's current address as `host:port`; `None` while it is unknown.
pub type AddressBook = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// Options for a link.
#[derive(Clone)]
pub struct TcpLinkOptions {
    /// For each of its connections.
    pub connection: ConnectionOptions,
    /// Between attempts.
    pub backoff: Backoff,
    /// Seed that randomizes the backoff.
    pub seed: u64,
    /// How streams are opened.
    pub connector: Arc<dyn Connector>,
}

impl TcpLinkOptions {
    /// Default options over TCP, with short pauses: peers of one cluster are near.
    pub fn new(
        client_id: impl Into<String>,
        connect_timeout: Duration,
        seed: u64,
    ) -> TcpLinkOptions {
        TcpLinkOptions {
            connection: ConnectionOptions {
                client_id: client_id.into(),
                connect_timeout,
                in_flight_max: LINK_REQUESTS_MAX,
                ..ConnectionOptions::default()
            },
            backoff: Backoff::new(10, 500),
            seed,
            connector: Arc::new(LinkConnector),
        }
    }
}

/// Opens connections that discard unsent bytes when they are closed. TCP would otherwise deliver
/// requests when the network heals, long after their callers were notified that they failed.
struct LinkConnector;

impl Connector for LinkConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let stream = dial(address).await?;
            SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
            Ok(Box::new(stream) as BoxedStream)
        })
    }
}

/// A link over sockets, on which calls run concurrently. Fetches, Raft messages, heartbeats and
/// everything else each have their own connection, so that none waits for the bytes of another.
pub struct TcpLink {
    to: NodeId,
    address: AddressBook,
    /// For its replication streams.
    options: TcpLinkOptions,
    fetches: Reconnecting,
    raft: Reconnecting,
    heartbeats: Reconnecting,
    rest: Reconnecting,
}

impl TcpLink {
    /// A link to the node `to` at the result of `address`, which connects when it is first used.
    pub fn new(to: NodeId, address: &AddressBook, options: &TcpLinkOptions) -> TcpLink {
        let mut jitter = Jitter::new(options.seed);
        let mut lane = || {
            Reconnecting::new(
                options.connector.clone(),
                address.clone(),
                ConnectionOptions { link_to: Some(to), ..options.connection.clone() },
                options.backoff,
                jitter.next_u64(),
            )
        };
        let fetches = lane();
        let raft = lane();
        let heartbeats = lane();
        let rest = lane();
        let address = address.clone();
        let mut options = options.clone();
        options.connection.link_to = Some(to);
        TcpLink { to, address, options, fetches, raft, heartbeats, rest }
    }

    /// Closes its connections; the next call opens a new one.
    pub fn disconnect(&self) {
        self.fetches.disconnect();
        self.raft.disconnect();
        self.heartbeats.disconnect();
        self.rest.disconnect();
    }

    fn lane(&self, key: ApiKey) -> &Reconnecting {
        if key == ApiKey::Fetch {
            &self.fetches
        } else if key == ApiKey::RaftRpc {
            &self.raft
        } else if key == ApiKey::BrokerHeartbeat || key == ApiKey::Probe {
            &self.heartbeats
        } else {
            &self.rest
        }
    }
}

impl PeerLink for TcpLink {
    fn call(
        &self,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response, LinkError>> {
        Box::pin(async move {
            let lane = self.lane(request.api_key());
            lane.call(&request, timeout).await.map_err(LinkError::from)
        })
    }

    fn open_stream(&self) -> BoxFuture<'_, Result<BoxedStream, LinkError>> {
        Box::pin(async move {
            let address = (self.address)();
            let address = address.ok_or_else(|| LinkError::Unreachable {
                reason: "its address is not known".into(),
            })?;
            let stream = self.options.connector.connect(&address).await;
            let stream =
                stream.map_err(|error| LinkError::Unreachable { reason: error.to_string() })?;
            Ok(Connection::open_stream(stream, address, self.to, &self.options.connection).await?)
        })
    }
}

#[cfg(test)]
mod tests;
