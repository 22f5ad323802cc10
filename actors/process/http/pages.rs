//! One node's `/metrics`, `/healthz` and `/readyz`, which anyone may read.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::get;
use bytes::Bytes;
use config::BrokerConfig;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use protocol::ids::NodeId;
use tokio_util::task::AbortOnDropHandle;

use super::access;
use crate::node::metrics;
use crate::process::cluster::ClusterHandle;
use crate::request::broker::Broker;

const NOT_FOUND: &str = "no such page: try /metrics, /healthz, /readyz or /api/openapi.json\n";

/// Below the 10 s that Prometheus waits by default, and above the timeouts of a scrape's steps.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(8);

type Node = State<(ClusterHandle, NodeId)>;
type Unavailable = (StatusCode, String);
type Scrape = BoxFuture<'static, Result<Bytes, Unavailable>>;

/// Lets overlapping scrapes share one collection, so that many cost no more than one.
#[derive(Default)]
struct Scrapes {
    latest: Mutex<Option<WeakShared<Scrape>>>,
}

/// The pages of `node`. While it is down or frozen, they say so with the status 503.
pub fn routes(cluster: ClusterHandle, config: Arc<BrokerConfig>) -> Router {
    let (node, scrapes) = (NodeId(config.node_id), Arc::new(Scrapes::default()));
    let metrics_page = move |node: Node, headers: HeaderMap| async move {
        let allowed = access::check_metrics(&config, &headers);
        allowed.map_err(|error| (StatusCode::FORBIDDEN, format!("{error}\n")))?;
        let text = scrapes.join_or_start(running(node)?).await?;
        Ok::<_, Unavailable>(([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text))
    };
    Router::new()
        .route("/metrics", get(metrics_page))
        .route("/healthz", get(async |node: Node| running(node).map(|_| "ok\n")))
        .route("/readyz", get(readiness))
        .fallback((StatusCode::NOT_FOUND, NOT_FOUND))
        .with_state((cluster, node))
}

impl Scrapes {
    fn join_or_start(&self, broker: Arc<Broker>) -> Shared<Scrape> {
        let mut latest = self.latest.lock();
        let running = latest.as_ref().and_then(WeakShared::upgrade);
        running.filter(|scrape| scrape.peek().is_none()).unwrap_or_else(|| {
            let scrape = collect(broker).boxed().shared();
            *latest = scrape.downgrade();
            // The collection continues after its clients disconnect, or they could start any
            // number of them.
            tokio::spawn(scrape.clone());
            scrape
        })
    }
}

async fn collect(broker: Arc<Broker>) -> Result<Bytes, Unavailable> {
    // Collecting may open links, which have to end with the node.
    let runtime = broker.host.runtimes.data.clone();
    let text = AbortOnDropHandle::new(runtime.spawn(async move { metrics::text(&broker).await }));
    let text = tokio::time::timeout(SCRAPE_TIMEOUT, text).await;
    let text = text.map_err(|_| unavailable("the node did not collect its metrics in time"))?;
    let text = text.map_err(|_| unavailable("the node has ended"))?.map_err(unavailable)?;
    Ok(text.into())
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
