//! Lets this process be an admin client of its own cluster, whatever logins its listeners need.
//!
//! A broker of this process serves such a client without a socket and with every permission;
//! faults of links and requests do not hit it. Other brokers are reached over a local broker's
//! links, and so with that broker's permissions.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use config::HostPort;
use net::task;
use net::{Account, BoxFuture, BoxedStream, Client, ClientOptions, Connector, FrameReader};
use protocol::Reader;
use protocol::api::{ApiKey, Request, RequestHeader, Response};
use protocol::frame::response_frame;
use protocol::ids::NodeId;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

use crate::api;
use crate::connection::observation::{self, ObservedRequest};
use crate::host::peers::Plane;
use crate::process::cluster::ClusterHandle;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::request::session::Session;
use crate::request::started::ClientReply;

/// The address of [`best_broker`].
const BOOTSTRAP: &str = "This process";

/// The buffer of a connection, in each direction.
const BUFFER_BYTES: usize = 64 * 1024;

/// Only a last resort: a request ends when its client is dropped.
const LINK_TIMEOUT: Duration = Duration::from_secs(60);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Which broker gets a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// The one that it is addressed to.
    AsAddressed,
    /// Always the [`best_broker`]: for requests that any broker can serve.
    ToBestBroker,
}

/// A client that connects when it is first used. Dropping it cancels its requests.
pub fn client(cluster: &ClusterHandle, client_id: &str, routing: Routing) -> Client {
    let connector =
        InternalConnector { cluster: cluster.clone(), routing, dropped: CancellationToken::new() };
    let options = ClientOptions::new(vec![BOOTSTRAP.to_owned()], client_id, 0);
    Client::new(ClientOptions { connector: Arc::new(connector), ..options })
}

/// The broker of this process that is the most likely to know the cluster's current state; `None`
/// if all are down or frozen.
pub fn best_broker(cluster: &ClusterHandle) -> Option<Arc<Broker>> {
    let brokers = cluster.brokers().into_values();
    brokers
        .filter(|node| node.host.config.roles.broker && !node.host.runtimes.is_frozen())
        .max_by_key(|node| (node.host.why_unavailable().is_none(), node.host.image_version()))
}

struct InternalConnector {
    cluster: ClusterHandle,
    routing: Routing,
    dropped: CancellationToken,
}

/// The broker `node`, and the one of this process that serves or forwards its requests.
struct Target {
    node: NodeId,
    local: Arc<Broker>,
}

impl InternalConnector {
    fn target(&self, address: &str) -> Result<Target, String> {
        let best = best_broker(&self.cluster).ok_or("no broker of this process is running")?;
        if address == BOOTSTRAP || self.routing == Routing::ToBestBroker {
            return Ok(Target { node: best.host.node_id(), local: best });
        }
        let image = best.host.image();
        let has_address = |broker: &&Arc<raft::BrokerRegistration>| {
            let listener = broker.listener(listener_name(&best));
            listener.is_some_and(|listener| {
                HostPort::new(&listener.host, listener.port).to_string() == address
            })
        };
        let node = image.cluster.unfenced().find(has_address).ok_or("its broker is fenced")?.id;
        match self.cluster.members().get(&node).map(|member| member.broker()) {
            None => Ok(Target { node, local: best }),
            Some(None) => Err(format!("node {node} is down")),
            Some(Some(local)) if local.host.runtimes.is_frozen() => {
                Err(format!("node {node} is frozen"))
            }
            Some(Some(local)) => Ok(Target { node, local }),
        }
    }
}

impl Connector for InternalConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let target = self.target(address).map_err(io::Error::other)?;
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            let host = Arc::clone(&target.local.host);
            let dropped = self.dropped.clone();
            let stopped = host.stopped.clone();
            task::spawn_on(&host.runtimes.data, async move {
                tokio::select! {
                    Err(error) = Box::pin(target.serve(far)) => {
                        tracing::debug!(%error, "an internal connection has failed");
                    }
                    () = stopped.cancelled() => {}
                    () = dropped.cancelled() => {}
                }
            });
            Ok(Box::new(near) as BoxedStream)
        })
    }
}

impl Drop for InternalConnector {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

impl Target {
    async fn serve(&self, stream: DuplexStream) -> Result<(), Error> {
        let (reading, mut writing) = tokio::io::split(stream);
        let frame_bytes_max = self.local.host.config.network.request_max_bytes;
        let mut frames = FrameReader::new(reading, frame_bytes_max, Account::unlimited());
        while let Some(frame) = frames.next().await? {
            let mut reader = Reader::new(frame.bytes);
            let header = RequestHeader::decode(&mut reader)?;
            let key = ApiKey::from_i16(header.api_key).ok_or("an unknown API")?;
            let request = Request::decode(key, header.api_version, &mut reader)?;
            let response = self.respond(&header, request).await?;
            let frame = response_frame(&response, header.api_version, header.correlation_id)?;
            writing.write_all(&frame).await?;
        }
        Ok(())
    }

    async fn respond(&self, header: &RequestHeader, request: Request) -> Result<Response, Error> {
        let host = &self.local.host;
        if self.node != host.node_id() {
            let link = host.peers.link(self.node, Plane::Data);
            return Ok(link.call(request, LINK_TIMEOUT).await?);
        }
        let broker = Arc::clone(&self.local);
        let name = listener_name(&self.local).into();
        let address = Ipv4Addr::LOCALHOST.into();
        let mut context =
            RequestContext::of_client(broker, ListenerPurpose::Client, name, address)
                .with_request(header.api_version, header.client_id.clone());
        context.session = Arc::new(Session::internal());
        // The journal is about applications, but it has to know who wrote each record.
        let is_write = request.api_key() == ApiKey::Produce;
        let observation = is_write.then(|| ObservedRequest::begin(&context, &request)).flatten();
        let started = Box::pin(api::begin(context, request)).await;
        match observation::wrap(observation, started).finish().await {
            ClientReply::Response(response) => Ok(response),
            ClientReply::Nothing | ClientReply::Close => Err("the request is not served".into()),
        }
    }
}

/// The only listener that all brokers are sure to have.
fn listener_name(broker: &Broker) -> &str {
    broker.host.config.inter_broker_listener.as_deref().unwrap_or_default()
}
