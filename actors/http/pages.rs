//! One node's `/metrics`, `/healthz` and `/readyz`, which anyone may read.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use protocol::ids::NodeId;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::ClusterHandle;
use crate::connection::broker::Broker;
use crate::metrics;

const NOT_FOUND: &str = "no such page: try /metrics, /healthz, /readyz or /api/openapi.json\n";

/// Below the 10 s that Prometheus waits by default, and above the deadlines of a scrape's steps.
const SCRAPE_DEADLINE: Duration = Duration::from_secs(8);

type Node = State<(ClusterHandle, NodeId)>;
type Unavailable = (StatusCode, String);

/// The pages of `node`. While it is down or frozen, they say so with the status 503.
pub fn routes(cluster: ClusterHandle, node: NodeId) -> Router {
    Router::new()
        .route("/metrics", get(metrics_page))
        .route("/healthz", get(async |node: Node| running(node).map(|_| "ok\n")))
        .route("/readyz", get(readiness))
        .fallback((StatusCode::NOT_FOUND, NOT_FOUND))
        .with_state((cluster, node))
}

async fn metrics_page(node: Node) -> Result<impl IntoResponse, Unavailable> {
    let broker = running(node)?;
    // Collecting may open links, which have to end with the node.
    let runtime = broker.host.runtimes.data.clone();
    let text = AbortOnDropHandle::new(runtime.spawn(async move { metrics::text(&broker).await }));
    let text = tokio::time::timeout(SCRAPE_DEADLINE, text).await;
    let text = text.map_err(|_| unavailable("the node did not collect its metrics in time"))?;
    let text = text.map_err(|_| unavailable("the node has ended"))?.map_err(unavailable)?;
    Ok(([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text))
}

async fn readiness(node: Node) -> Result<&'static str, Unavailable> {
    running(node)?.host.why_not_ready().map_or(Ok("ready\n"), |why| Err(unavailable(why)))
}

fn running(State((cluster, node)): Node) -> Result<Arc<Broker>, Unavailable> {
    match cluster.brokers().remove(&node) {
        Some(broker) if !broker.host.runtimes.is_frozen() => Ok(broker),
        Some(_) => Err(unavailable(format!("node {node} is frozen"))),
        None => Err(unavailable(format!("node {node} is down"))),
    }
}

fn unavailable(why: impl Display) -> Unavailable {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}
