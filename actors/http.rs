//! The HTTP ports of this process. Each has the metrics and health checks of one node, and the API
//! of the whole process. They run on the process's runtime, and so outlive their nodes.

mod access;
mod api;
mod pages;

use std::sync::LazyLock;
use std::time::Duration;

use config::{BrokerConfig, HostPort};
use net::{AcceptLimits, Accepted, BoundSocket};
use protocol::ids::NodeId;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::chaos::Chaos;
use crate::cluster;
use crate::node::StopScope;
use crate::node_security::http_tls;

/// Connections per port at a time; further ones wait.
const CONNECTIONS_MAX: usize = 256;

/// Clients that send nothing must not keep others out for long.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(2);

/// Keeps the ports open until it is dropped.
#[derive(Debug, Default)]
pub struct HttpPorts(Vec<DropGuard>);

impl HttpPorts {
    /// Opens the `http.listener` of each node that has one.
    ///
    /// # Errors
    /// A port cannot be bound, or its stores are unusable. The nodes are stopped then.
    pub async fn open(chaos: &Chaos) -> Result<HttpPorts, cluster::Error> {
        let (cluster, mut ports) = (chaos.cluster(), HttpPorts::default());
        for node in cluster.members().values() {
            let Some(address) = &node.config.http_listener else { continue };
            match open_port(chaos.clone(), &node.config, address).await {
                Ok(port) => ports.0.push(port),
                Err(error) => {
                    cluster.stop_nodes(&cluster.node_ids(), StopScope::Cluster).await;
                    return Err(cluster::Error::Failed(error.to_string()));
                }
            }
        }
        Ok(ports)
    }
}

async fn open_port(
    chaos: Chaos,
    config: &BrokerConfig,
    address: &HostPort,
) -> Result<DropGuard, Box<dyn std::error::Error + Send + Sync>> {
    let tls = http_tls(config).await?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let (node, access) = (NodeId(config.node_id), config.chaos.clone());
    let socket = BoundSocket::bind(&address.host, address.port).await?;
    let listener = socket.listen(config.network.listen_backlog)?;
    chaos.cluster().neighbours().ports.set_http(node, scheme, socket.local_addr());
    let router = LazyLock::new(move || {
        pages::routes(chaos.cluster().clone(), node).nest("/api", api::routes(chaos, access))
    });
    let closed = CancellationToken::new();
    let guard = closed.clone().drop_guard();
    listener.serve(AcceptLimits::new(CONNECTIONS_MAX), closed.clone(), move |accepted| {
        let (Accepted { stream, permit, .. }, router, tls) =
            (accepted, router.clone(), tls.clone());
        tokio::spawn(closed.clone().run_until_cancelled_owned(async move {
            match tls {
                None => net::serve_http(stream, router).await,
                Some(tls) => match tls.accept(stream, HANDSHAKE_DEADLINE).await {
                    Ok((stream, _)) => net::serve_http(stream, router).await,
                    Err(error) => tracing::debug!(%error, "an HTTPS handshake failed"),
                },
            }
            drop(permit);
        }));
    });
    Ok(guard)
}
