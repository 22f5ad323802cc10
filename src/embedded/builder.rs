//! The options of a [`Cluster`].

use std::path::PathBuf;

use actors::host::peers::LinkMode;
use actors::process::dev::{ClientAccess, DevSpec, NODES_MAX, World};
use config::{Credentials, Properties, Secret};
use protocol::ids::NodeId;

use crate::cluster::{self, Cluster};
use crate::directory::DataDirectory;
use crate::error::{Error, Result};
use crate::pair::MirroredPair;
use crate::security::{Security, SecurityOptions};
use crate::topics::NewTopic;

pub const NODES_DEFAULT: usize = 3;

/// Settings that must differ between the nodes of a process: one value for all of them would break
/// the cluster.
pub const PER_NODE: [&str; 11] = [
    "node.id",
    "broker.id",
    "process.roles",
    "listeners",
    "advertised.listeners",
    "controller.listener.names",
    "controller.quorum.voters",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "http.listener",
];

/// The options of a [`Cluster`]; see [`Cluster::builder`]. They are validated at the start.
#[derive(Debug, Clone, Default)]
#[must_use = "nothing runs before `start`"]
pub struct ClusterBuilder {
    name: Option<String>,
    nodes: Option<usize>,
    port: u16,
    dir: Option<PathBuf>,
    settings: Properties,
    topics: Vec<NewTopic>,
    links: LinkMode,
    kafka_version: Option<String>,
    security: SecurityOptions,
}

impl ClusterBuilder {
    /// The number of nodes, 1 to 100: by default as many as [`dir`](Self::dir) holds, or 3. Ids
    /// count from 1. Topics get up to three replicas.
    pub fn nodes(self, nodes: usize) -> Self {
        ClusterBuilder { nodes: Some(nodes), ..self }
    }

    /// Creates a topic during the start, unless it exists, and again at each [`Cluster::reset`].
    pub fn topic(mut self, name: impl Into<String>, partitions: u32) -> Self {
        self.topics.push(NewTopic { name: name.into(), partitions: Some(partitions) });
        self
    }

    /// Sets a Kafka broker setting on every node, such as `("min.insync.replicas", 2)`.
    pub fn setting(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.settings.insert(key.into(), value.to_string());
        self
    }

    /// Offers clients only the API versions and features of a Kafka release, `"3.6"` to `"4.4"`.
    pub fn kafka_version(self, release: impl Into<String>) -> Self {
        ClusterBuilder { kafka_version: Some(release.into()), ..self }
    }

    /// Keeps the data in this directory, for a later cluster to continue with. By default a
    /// temporary one is used.
    pub fn dir(self, dir: impl Into<PathBuf>) -> Self {
        ClusterBuilder { dir: Some(dir.into()), ..self }
    }

    /// The first node's port on 127.0.0.1; the others count up from it. By default, each node
    /// takes a free port.
    pub fn port(self, port: u16) -> Self {
        ClusterBuilder { port, ..self }
    }

    /// The cluster's name in thread names and log lines.
    pub fn name(self, name: impl Into<String>) -> Self {
        ClusterBuilder { name: Some(name.into()), ..self }
    }

    /// Whether nodes talk over sockets, as between machines. By default they call each other
    /// directly. Clients always use sockets.
    pub fn tcp_links(self, enabled: bool) -> Self {
        ClusterBuilder { links: if enabled { LinkMode::Tcp } else { LinkMode::Local }, ..self }
    }

    /// Whether all listeners use TLS, with generated certificates; see
    /// [`Cluster::client_files`].
    pub fn tls(mut self, enabled: bool) -> Self {
        self.security.tls = enabled;
        self
    }

    /// Adds a user for PLAIN and SCRAM. Every listener then needs a login, and the HTTP API
    /// [`Cluster::http_token`].
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.security
            .users
            .push(Credentials { username: name.into(), password: Secret::new(password) });
        self
    }

    /// Whether ACLs are enforced. The first [`user`](Self::user) is a super user.
    pub fn acls(mut self, enabled: bool) -> Self {
        self.security.acls = enabled;
        self
    }

    /// Starts the cluster, and returns once the first request of a client will succeed.
    ///
    /// # Errors
    /// [`Error::Start`], or [`Error::Refused`] for an invalid topic. Nothing is left running.
    pub fn start(self) -> Result<Cluster> {
        cluster::outside_runtime(|| {
            let directory =
                DataDirectory::open(self.dir.as_deref(), "test").map_err(Error::start)?;
            let (spec, security) = self.spec(&directory).map_err(Error::start)?;
            let runtime = cluster::main_runtime().map_err(Error::start)?;
            let cluster = Cluster::launch(runtime, directory, &spec, security)?;
            cluster.block_on(async || cluster.wait_until_ready(&self.topics).await)?;
            Ok(cluster)
        })
    }

    /// Starts two clusters, one of which mirrors the other. The topics, the directory and the port
    /// are the source's; the other options apply to both.
    ///
    /// # Errors
    /// Those of [`start`](Self::start) and of [`MirroredPair::catch_up`].
    pub fn start_pair(self) -> Result<MirroredPair> {
        let empty = ClusterBuilder { topics: Vec::new(), dir: None, port: 0, ..self.clone() };
        MirroredPair::connect(self.start()?, empty.start()?)
    }

    fn spec(&self, directory: &DataDirectory) -> anyhow::Result<(DevSpec, Security)> {
        let nodes = self.nodes.or(directory.nodes(1)?).unwrap_or(NODES_DEFAULT);
        if !(1..=NODES_MAX).contains(&nodes) {
            anyhow::bail!("a cluster has 1 to {NODES_MAX} nodes, not {nodes}");
        }
        if usize::from(u16::MAX - self.port) < nodes - 1 {
            anyhow::bail!("port {} leaves no room for {nodes} nodes", self.port);
        }
        if let Some(key) = PER_NODE.iter().find(|key| self.settings.contains_key(**key)) {
            anyhow::bail!("'{key}' cannot be set: each node gets its own");
        }
        directory.check_nodes(1, nodes)?;
        let kafka_release = self.kafka_version.as_deref().map(str::parse).transpose()?;
        let mut spec = DevSpec {
            name: self.name.clone().unwrap_or_else(|| "test".to_owned()),
            nodes,
            first_id: NodeId(1),
            port: self.port,
            http_port: 0,
            clients: ClientAccess { kafka_release, ..ClientAccess::default() },
            dir: directory.path().to_owned(),
            overrides: self.settings.clone(),
            links: self.links,
            // A test suite runs a cluster on each processor already.
            world: World::Machine { data_threads: 1, temporary: directory.temporary().is_some() },
        };
        let security = self.security.apply(&mut spec)?;
        // Few tests show warnings, so a setting without effect is an error.
        spec.check(true)?;
        Ok((spec, security))
    }
}
