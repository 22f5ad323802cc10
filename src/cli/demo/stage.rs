//! Starts and stops the demo's two clusters in this process, and waits for them. Every started
//! node stops before its directory is removed, even if startup fails.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::host::peers::LinkMode;
use actors::process::ProcessHandle;
use actors::process::dev::{DevCluster, DevSpec, World};
use anyhow::{Context, Result, anyhow};
use client::settings::ClientSettings;
use client::wait::Wait;
use config::Properties;
use embedded::additions::console::{self, ConsoleLink, Siblings};
use net::Client;
use tools::interrupt::Interrupt;
use tools::progress::with_spinner;

/// Time limit for each command and each wait. It is generous, because the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Nodes of each cluster.
const NODES: usize = 3;
/// With one partition in `__mirror_state`, a cluster has one mirror coordinator.
const SETTINGS: [(&str, &str); 1] = [("mirror.topic.num.partitions", "1")];

/// The names of the clusters in their consoles, and of their directories.
const A: &str = "source";
const B: &str = "destination";

/// The two clusters.
#[derive(Debug)]
pub struct DemoStage {
    /// The source of the first mirror.
    pub a: DevCluster,
    /// The destination of the first mirror.
    pub b: DevCluster,
    consoles: Consoles,
    _process: ProcessHandle,
}

/// Set once the clusters have their ports.
type Consoles = Arc<OnceLock<Vec<ConsoleLink>>>;

impl DemoStage {
    /// Starts both clusters, and waits until they can create topics.
    ///
    /// # Errors
    /// One sentence: a cluster does not start, or the demo was interrupted.
    pub async fn set(directory: &Path, interrupt: &Interrupt) -> Result<DemoStage> {
        let process = ProcessHandle::start().await.context("cannot start the root actor")?;
        let consoles = Consoles::default();
        // Waits for both even if one fails: nodes that are still starting would run on.
        let started = tokio::join!(
            start(&process, directory, A, &consoles),
            start(&process, directory, B, &consoles)
        );
        let stage = match started {
            (Ok(a), Ok(b)) => DemoStage { a, b, consoles, _process: process },
            (Err(error), Ok(mut other)) | (Ok(mut other), Err(error)) => {
                other.crash().await;
                return Err(error);
            }
            (Err(error), Err(_)) => return Err(error),
        };
        let ready = tokio::select! {
            ready = stage.until_ready() => ready,
            () = interrupt.received() => Err(anyhow!(super::INTERRUPTED)),
        };
        if let Err(error) = ready {
            stage.tear_down().await;
            return Err(error);
        }
        Ok(stage)
    }

    async fn until_ready(&self) -> Result<()> {
        self.a.wait_until_ready(TIMEOUT).await.context(A)?;
        self.b.wait_until_ready(TIMEOUT).await.context(B)
    }

    /// The consoles of both clusters. From now on, they link to each other.
    pub fn consoles(&self) -> &[ConsoleLink] {
        self.consoles.get_or_init(|| {
            let mut links = Vec::new();
            for (name, cluster) in [(A, &self.a), (B, &self.b)] {
                if let Some(url) = cluster.http_url().and_then(|url| console::address(&url, None))
                {
                    links.push(ConsoleLink { name: name.to_owned(), url });
                }
            }
            links
        })
    }

    /// Crashes everything: there is no data worth a clean shutdown.
    pub async fn tear_down(self) {
        for mut cluster in [self.a, self.b] {
            cluster.chaos().close().await;
            cluster.crash().await;
        }
    }
}

async fn start(
    process: &ProcessHandle,
    directory: &Path,
    name: &str,
    consoles: &Consoles,
) -> Result<DevCluster> {
    let overrides: Properties =
        SETTINGS.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let spec = DevSpec {
        name: name.to_owned(),
        nodes: NODES,
        first_id: protocol::ids::NodeId(1),
        port: 0,
        http_port: 0,
        clients: Default::default(),
        dir: directory.join(name),
        overrides,
        node_overrides: Default::default(),
        links: LinkMode::Local,
        world: World::Machine { data_threads: crate::data_threads(2 * NODES), temporary: true },
    };
    let siblings = Siblings { own_name: name.to_owned(), links: Arc::clone(consoles) };
    DevCluster::start_with(process, &spec, Some(console::new(Some(siblings))))
        .await
        .with_context(|| name.to_owned())
}

/// A client of a running cluster.
pub fn client(cluster: &DevCluster) -> Client {
    ClientSettings::plain("heliograph-demo").client(&cluster.bootstrap())
}

/// Repeats `attempt` until it succeeds, while a spinner shows `label`. After [`TIMEOUT`], returns
/// the last error.
pub async fn eventually<T, F>(label: &str, attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let waiting = Wait::new(TIMEOUT, POLL_INTERVAL).until(attempt, Result::is_ok);
    let outcome = with_spinner(label, Box::pin(waiting)).await;
    outcome.with_context(|| format!("timed out after {TIMEOUT:?}"))
}
