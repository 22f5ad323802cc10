//! One node's `/metrics`, `/healthz` and `/readyz`, which anyone may read.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::get;
use bytes::Bytes;
use config::BrokerConfig;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use net::task;
use parking_lot::Mutex;
use protocol::ids::NodeId;
use tokio_util::task::AbortOnDropHandle;

use super::access;
use crate::node::metrics::{self, Detail, TopicCounters};
use crate::process::cluster::ClusterHandle;
use crate::request::broker::Broker;

const NOT_FOUND: &str = "no such page: try /metrics, /healthz, /readyz or /api/openapi.json\n";

const BAD_QUERY: &str = "unknown parameter: try /metrics or /metrics?by=partition\n";

/// Below the 10 s that Prometheus waits by default, and above the timeouts of a scrape's steps.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(8);

type Node = State<(ClusterHandle, NodeId)>;
type Unavailable = (StatusCode, String);
type Scrape = BoxFuture<'static, Result<Bytes, Unavailable>>;
type ParsedQuery = Result<Query<MetricsQuery>, QueryRejection>;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct MetricsQuery {
    #[serde(default)]
    by: Detail,
}

/// Lets overlapping scrapes share one collection, so that many cost no more than one.
#[derive(Default)]
struct Scrapes {
    by_topic: Mutex<Option<WeakShared<Scrape>>>,
    by_partition: Mutex<Option<WeakShared<Scrape>>>,
    counters: Arc<Mutex<TopicCounters>>,
}

/// The pages of `node`. While it is down or frozen, they say so with the status 503.
pub fn routes(cluster: ClusterHandle, config: Arc<BrokerConfig>) -> Router {
    let node = NodeId(config.node_id);
    let scrapes = Arc::new(Scrapes::default());
    let metrics_page = move |node: Node, headers: HeaderMap, query: ParsedQuery| async move {
        let allowed = access::check_metrics(&config, &headers);
        allowed.map_err(|error| (StatusCode::FORBIDDEN, format!("{error}\n")))?;
        let query = query.map_err(|_| (StatusCode::BAD_REQUEST, BAD_QUERY.to_owned()))?;
        let text = scrapes.join_or_start(running(node)?, query.by).await?;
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
    fn join_or_start(&self, broker: Arc<Broker>, detail: Detail) -> Shared<Scrape> {
        let mut latest = match detail {
            Detail::Topic => self.by_topic.lock(),
            Detail::Partition => self.by_partition.lock(),
        };
        let running = latest.as_ref().and_then(WeakShared::upgrade);
        running.filter(|scrape| scrape.peek().is_none()).unwrap_or_else(|| {
            let scrape = collect(broker, detail, self.counters.clone()).boxed().shared();
            *latest = scrape.downgrade();
            // The collection continues after its clients disconnect, or they could start any
            // number of them.
            task::spawn(scrape.clone());
            scrape
        })
    }
}

async fn collect(
    broker: Arc<Broker>,
    detail: Detail,
    counters: Arc<Mutex<TopicCounters>>,
) -> Result<Bytes, Unavailable> {
    // Collecting may open links, which have to end with the node.
    let runtime = broker.host.runtimes.data.clone();
    let text = async move { metrics::text(&broker, detail, counters).await };
    let text = AbortOnDropHandle::new(task::spawn_on(&runtime, text));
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
