//! The console: its page, and the routes under `/api` that the page uses. It is an admin client of
//! its own cluster. The HTTP ports decide who may use it.

mod assets;
mod cluster;
mod decoder;
mod edits;
mod failback;
mod failover;
mod groups;
mod mirrors;
mod paragraph;
mod protection;
mod query;
mod records;
mod scan;
mod search;
mod standby;
mod subjects;
mod switchover;
mod throughput;
mod topics;
mod tree;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::process::chaos::Chaos;
use actors::process::http::{BuildConsole, ConsoleRoutes, ErrorResponse};
use actors::runtime::clock::Clock;
use axum::routing::{get, post};
use axum::{Json, Router};
use chaos_api::{Error, ErrorKind};
use parking_lot::Mutex;
use registry::Registry;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use utoipa::{OpenApi, ToSchema};

use self::switchover::Switchovers;
use self::throughput::ThroughputMeter;

/// The client id of its requests.
const CLIENT_ID: &str = "heliograph-console";

/// Requests that query brokers at a time.
const READS_MAX: usize = 8;
/// Changes at a time. They have their own limit, so that slow reads cannot hold up a failover.
const CHANGES_MAX: usize = 4;
/// How long a request waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the threads that decode and encode. They keep running after their request has timed out.
static THREADS: Semaphore = Semaphore::const_new(2);

#[derive(OpenApi)]
#[openapi(paths(
    cluster::describe,
    tree::list,
    topics::list,
    topics::describe,
    records::list,
    search::step,
    subjects::list,
    subjects::describe,
    edits::apply,
    groups::list,
    groups::describe,
    mirrors::list,
    mirrors::describe,
    mirrors::change,
    protection::latest_check,
    failover::describe,
    standby::change,
))]
struct Document;

/// The console of one of several clusters in a process.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ConsoleLink {
    pub name: String,
    pub url: String,
}

/// A cluster's place among those of its process.
#[derive(Debug)]
pub struct Siblings {
    pub own_name: String,
    /// All consoles, once their ports are known.
    pub links: Arc<OnceLock<Vec<ConsoleLink>>>,
}

/// The state of the handlers.
#[derive(Clone)]
struct Console {
    chaos: Chaos,
    shared: Arc<Shared>,
}

/// The state that all ports of a cluster share.
struct Shared {
    siblings: Option<Siblings>,
    registry: Arc<OnceLock<Registry>>,
    reads: Semaphore,
    changes: Semaphore,
    throughput: Mutex<ThroughputMeter>,
    switchovers: Switchovers,
}

type Reply<T> = Result<Json<T>, ErrorResponse>;

impl Console {
    fn registry(&self) -> Option<&Registry> {
        self.shared.registry.get()
    }

    /// Whether a topic holds the state of the brokers, or that of their schema registry.
    fn is_internal(&self, topic: &str) -> bool {
        raft::is_internal(topic) || (topic == registry::TOPIC && self.registry().is_some())
    }
}

/// The console of one cluster. Nothing is built before the first request.
pub fn new(siblings: Option<Siblings>) -> BuildConsole {
    build(siblings, Arc::default())
}

/// The console of a development cluster, whose schema registry may start later.
pub fn with_registry(registry: Arc<OnceLock<Registry>>) -> BuildConsole {
    build(None, registry)
}

fn build(siblings: Option<Siblings>, registry: Arc<OnceLock<Registry>>) -> BuildConsole {
    let shared = Arc::new(Shared {
        siblings,
        registry,
        reads: Semaphore::new(READS_MAX),
        changes: Semaphore::new(CHANGES_MAX),
        throughput: Mutex::default(),
        switchovers: Switchovers::default(),
    });
    Arc::new(move |chaos: &Chaos| {
        let console = Console { chaos: chaos.clone(), shared: Arc::clone(&shared) };
        let api = Router::new()
            .route("/records", get(records::list))
            .route("/search", get(search::step))
            .route("/edit", post(edits::apply))
            .route("/mirror", post(mirrors::change))
            .route("/standby", post(standby::change))
            .with_state(console.clone());
        let viewer_api = Router::new()
            .route("/cluster", get(cluster::describe))
            .route("/actors", get(tree::list))
            .route("/topics", get(topics::list))
            .route("/topic", get(topics::describe))
            .route("/groups", get(groups::list))
            .route("/group", get(groups::describe))
            .route("/schemas", get(subjects::list))
            .route("/schema", get(subjects::describe))
            .route("/mirrors", get(mirrors::list))
            .route("/mirror", get(mirrors::describe))
            .route("/mirror/check", get(protection::latest_check))
            .route("/mirror/failover", get(failover::describe))
            .with_state(console);
        ConsoleRoutes {
            assets: assets::routes(),
            api,
            viewer_api,
            test_api: Router::new(),
            document,
        }
    })
}

/// Describes the routes of the console.
pub fn document() -> utoipa::openapi::OpenApi {
    Document::openapi()
}

/// The address of the console on an HTTP port. The token is in the fragment, which browsers do not
/// send.
pub fn address(http_url: &str, token: Option<&str>) -> String {
    let fragment = token.map(|token| format!("#token={}", url_encoded(token)));
    format!("{http_url}/{}", fragment.unwrap_or_default())
}

async fn take_turn(turns: &Semaphore) -> Result<SemaphorePermit<'_>, Error> {
    let turn = tokio::time::timeout(TURN_TIMEOUT, turns.acquire()).await;
    turn.ok()
        .and_then(Result::ok)
        .ok_or_else(|| ErrorKind::TimedOut.because("the console has too many requests: try again"))
}

/// Runs work that is too slow for an async thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let turn = take_turn(&THREADS).await?;
    let thread = net::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    thread.await.map_err(failed)
}

fn failed(why: impl Display) -> Error {
    ErrorKind::Failed.because(why.to_string())
}

fn now_ms() -> i64 {
    Clock::System.wall_time().0
}

fn url_encoded(token: &str) -> String {
    form_urlencoded::byte_serialize(token.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_encoded_in_the_fragment() {
        assert_eq!(address("http://h:1", None), "http://h:1/");
        assert_eq!(address("http://h:1", Some("a+b&c")), "http://h:1/#token=a%2Bb%26c");
    }
}
