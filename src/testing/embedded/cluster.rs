//! A cluster in this process with its own runtime: its start, its addresses and its end.

use std::io::Write;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actors::process::ProcessHandle;
use actors::process::dev::{DevCluster, DevSpec};
use anyhow::Context;
use chaos_api::NodeState;
use protocol::ids::NodeId;
use tokio::runtime::{Handle, Runtime};

use crate::additions::console;
use crate::additions::registry::{self, Registry};
use crate::admin::{self, AdminClient};
use crate::builder::ClusterBuilder;
use crate::client_files::ClientFiles;
use crate::directory::DataDirectory;
use crate::error::{Error, Result};
use crate::security::Security;
use crate::topics::{self, NewTopic};

/// Time limit for all nodes to join the cluster.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a clean shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the runtime's threads to end after that.
const THREADS_TIMEOUT: Duration = Duration::from_secs(1);

/// A running cluster; the crate's documentation has examples. Threads may share it.
///
/// Dropping it stops the nodes, frees their ports and deletes a temporary directory. That is safe
/// in async code, too.
#[derive(Debug)]
#[must_use = "the cluster stops when it is dropped"]
pub struct Cluster {
    #[doc(hidden)]
    pub nodes: DevCluster,
    #[doc(hidden)]
    pub process: ProcessHandle,
    pub(super) handle: Handle,
    /// Taken by `drop`.
    runtime: Option<Runtime>,
    bootstrap: String,
    http_url: String,
    pub(super) admin_client: AdminClient,
    /// Shared with the console, which starts before it.
    registry: Arc<OnceLock<Registry>>,
    #[doc(hidden)]
    pub security: Security,
    #[doc(hidden)]
    pub directory: DataDirectory,
}

impl Cluster {
    /// The options for a new cluster: by default three nodes on free ports, with temporary data.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// The addresses of the initial nodes, for `bootstrap.servers`. Restarts do not change them.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The base URL of the HTTP API, for `heliograph chaos --http`. It also serves the first
    /// node's `/metrics`, and with the Cargo feature `console` the console.
    pub fn http_url(&self) -> &str {
        &self.http_url
    }

    /// The URL of the schema registry, for `schema.registry.url`; `None` if there is none.
    pub fn schema_registry(&self) -> Option<&str> {
        self.registry().map(Registry::url)
    }

    #[doc(hidden)]
    pub fn registry(&self) -> Option<&Registry> {
        self.registry.get()
    }

    /// The bearer token for the HTTP API of a cluster with users.
    pub fn http_token(&self) -> Option<&str> {
        self.security.http_token.as_ref().map(config::Secret::reveal)
    }

    /// The PEM file with the certificate that clients must trust, if the cluster has TLS.
    pub fn ca_certificate(&self) -> Option<&Path> {
        self.security.ca_certificate.as_deref()
    }

    /// Complete client settings, with the first user's login; `None` without TLS and users.
    pub fn client_files(&self) -> Option<&ClientFiles> {
        self.security.client_files.as_ref()
    }

    /// The client files of any of the builder's users.
    pub fn client_files_of(&self, user: &str) -> Option<&ClientFiles> {
        self.security.user_files.get(user)
    }

    /// The data directory, with a `node-ID` for each node.
    pub fn dir(&self) -> &Path {
        self.directory.path()
    }

    /// Creates a topic with the default replication factor, and waits for its partitions.
    ///
    /// # Errors
    /// [`Error::Refused`] if it exists or is invalid; [`Error::Unavailable`] if no node responds.
    pub fn create_topic(&self, name: &str, partitions: u32) -> Result<()> {
        let nodes = self.status().nodes;
        let brokers = self.nodes.handle().brokers();
        let mut running = nodes.iter().filter(|node| node.state == NodeState::Running);
        let broker = running.find_map(|node| brokers.get(&NodeId(node.id)));
        let broker = broker.ok_or_else(|| Error::Unavailable("no node is running".to_owned()))?;
        let topic = NewTopic::new(name, partitions);
        self.block_on(async || topics::create(&broker.host, &[topic]).await)
    }

    /// The ports that the nodes advertise under another name than that of the loopback interface.
    #[doc(hidden)]
    pub fn container_ports(&self) -> Vec<u16> {
        let brokers = self.nodes.brokers().values();
        let listeners = brokers.flat_map(|broker| broker.host.advertised().to_vec());
        listeners
            .filter(|listener| listener.host != "127.0.0.1")
            .map(|listener| listener.port)
            .collect()
    }

    /// Starts the nodes without waiting for them to join. Not for async code.
    #[doc(hidden)]
    pub fn launch(
        runtime: Runtime,
        directory: DataDirectory,
        spec: &DevSpec,
        security: Security,
    ) -> Result<Cluster> {
        let process = runtime.block_on(ProcessHandle::start()).map_err(Error::start)?;
        let registry = Arc::default();
        let console = console::with_registry(Arc::clone(&registry));
        let admin_client = Arc::new(OnceLock::new());
        let console = admin::route::add_to(console, Arc::clone(&admin_client));
        let nodes = DevCluster::start_with(&process, spec, Some(console));
        let nodes = runtime.block_on(nodes).map_err(Error::start)?;
        let mut cluster = Cluster {
            bootstrap: nodes.bootstrap(),
            http_url: nodes.http_url().expect("only simulated nodes have no HTTP port"),
            admin_client: admin_client.get_or_init(|| AdminClient::new(&nodes, &security)).clone(),
            registry,
            nodes,
            process,
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            security,
            directory,
        };
        cluster.security.write_client_files(&cluster.bootstrap).map_err(Error::start)?;
        Ok(cluster)
    }

    /// Waits until the nodes have joined and all partitions serve, and starts the `registry`.
    #[doc(hidden)]
    pub async fn wait_until_ready(&self, registry: Option<registry::Options>) -> Result<()> {
        self.nodes.wait_until_ready(READY_TIMEOUT).await.map_err(Error::start)?;
        self.security.create_credentials(&self.nodes).await.map_err(Error::start)?;
        let brokers: Vec<_> = self.nodes.brokers().values().cloned().collect();
        actors::node::readiness::wait_for_partitions(&brokers).await;
        if let Some(options) = registry {
            let started = Box::pin(registry::start(&self.nodes.chaos(), options)).await;
            let started = started.map_err(Error::start)?;
            self.registry.get_or_init(|| started);
        }
        Ok(())
    }

    /// Runs `work` on the cluster's runtime, whether or not the caller is in another.
    #[doc(hidden)]
    pub fn block_on<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        outside_runtime(|| self.handle.block_on(work()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        for warning in &self.nodes.chaos().rule_warnings() {
            warn(warning);
        }
        if let Some(registry) = self.registry() {
            Registry::stop(registry);
        }
        outside_runtime(|| {
            let stop = async { tokio::time::timeout(STOP_TIMEOUT, self.nodes.stop()).await };
            if runtime.block_on(stop).is_err() {
                tracing::warn!("the nodes did not shut down cleanly within {STOP_TIMEOUT:?}");
            }
            runtime.shutdown_timeout(THREADS_TIMEOUT);
        });
    }
}

/// Prints a warning that also a passing test shows, because only `eprintln!` is captured. The
/// libraries for other languages look for such lines in the output of `dev`.
pub(super) fn warn(warning: &str) {
    writeln!(std::io::stderr(), "heliograph: warning: {warning}").ok();
}

/// The runtime for what is outside the nodes. Each node works on runtimes of its own.
///
/// # Errors
/// The operating system refuses the resources for it.
pub fn main_runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("heliograph")
        .enable_all()
        .build()
        .context("cannot start the runtime")
}

/// Runs `work` on another thread if this one is in a runtime, where tokio refuses to block.
pub(super) fn outside_runtime<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    if Handle::try_current().is_err() {
        return work();
    }
    let outcome = std::thread::scope(|scope| scope.spawn(work).join());
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
