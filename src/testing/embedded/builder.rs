//! The options of a [`Cluster`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use actors::host::peers::LinkMode;
use actors::process::dev::{ClientAccess, DevSpec, IgnoredSettings, World};
use config::{Credentials, Properties, Secret};
use protocol::ids::NodeId;

use crate::additions::{REGISTRY, registry};
use crate::cluster::{self, Cluster};
use crate::error::{Error, Result};
use crate::file::{self, ClusterFile};
use crate::pair::MirroredPair;
use crate::security::SecurityOptions;
use crate::topics::NewTopic;

pub const NODES_DEFAULT: usize = 3;

/// Settings that must differ between the nodes of a process: one value for all of them would break
/// the cluster.
pub(crate) const PER_NODE: [&str; 11] = [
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
    file: Option<Result<ClusterFile, file::Error>>,
    schema_registry: bool,
    /// For one node, or for all.
    settings: BTreeMap<(Option<NodeId>, String), String>,
    topics: Vec<NewTopic>,
    links: LinkMode,
    kafka_version: Option<String>,
    security: SecurityOptions,
    container_host: Option<String>,
}

impl ClusterBuilder {
    /// Takes nodes, settings, users, topics, schemas and records from a file, as `heliograph guide
    /// kafka.yaml` shows one. The other options win over it. [`Cluster::reset`] returns to it.
    pub fn file(self, path: impl AsRef<Path>) -> Self {
        ClusterBuilder { file: Some(ClusterFile::read(path.as_ref())), ..self }
    }

    #[doc(hidden)]
    pub fn parsed_file(self, file: ClusterFile) -> Self {
        ClusterBuilder { file: Some(Ok(file)), ..self }
    }

    /// Whether to run a schema registry on a free port, even if the [`file`](Self::file) needs
    /// none; see [`Cluster::schema_registry`]. Without the Cargo feature `registry`, the start
    /// then fails.
    pub fn schema_registry(self, enabled: bool) -> Self {
        ClusterBuilder { schema_registry: enabled, ..self }
    }

    /// The number of nodes, 1 to 100: by default as many as [`dir`](Self::dir) holds, or 3. Ids
    /// count from 1. Topics get up to three replicas.
    pub fn nodes(self, nodes: usize) -> Self {
        ClusterBuilder { nodes: Some(nodes), ..self }
    }

    /// Creates a topic during the start, unless it exists, and again at each [`Cluster::reset`].
    pub fn topic(self, name: impl Into<String>, partitions: u32) -> Self {
        self.topic_with(name, partitions, &[])
    }

    /// Declares a topic with settings, such as `&[("cleanup.policy", "compact")]`.
    pub fn topic_with(
        mut self,
        name: impl Into<String>,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Self {
        let settings = settings.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        self.topics.push(NewTopic { settings, ..NewTopic::new(name, partitions) });
        self
    }

    /// Sets a Kafka broker setting on every node, such as `("min.insync.replicas", 2)`.
    pub fn setting(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.settings.insert((None, key.into()), value.to_string());
        self
    }

    /// Sets a Kafka broker setting on one node, such as `(2, "broker.rack", "b")`.
    pub fn node_setting(
        mut self,
        node: i32,
        key: impl Into<String>,
        value: impl ToString,
    ) -> Self {
        self.settings.insert((Some(NodeId(node)), key.into()), value.to_string());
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

    /// Gives each node a second listener on the loopback interface, which is advertised under this
    /// name. [`Cluster::container_ports`] has its ports.
    #[doc(hidden)]
    pub fn container_host(self, host: Option<String>) -> Self {
        ClusterBuilder { container_host: host, ..self }
    }

    /// Starts the cluster, and returns once the first request of a client will succeed.
    ///
    /// # Errors
    /// [`Error::Start`], or [`Error::Refused`] for an invalid topic. Nothing is left running.
    pub fn start(self) -> Result<Cluster> {
        cluster::outside_runtime(|| {
            let mut file = self.declaration()?;
            let mut spec = self.spec(&file).map_err(Error::start)?;
            // A setting without effect is an error, unless it may be in a file that dev accepts.
            let on_ignored =
                if self.file.is_none() { IgnoredSettings::Refuse } else { IgnoredSettings::Warn };
            let prepared = file.prepare(&mut spec, (self.dir.as_deref(), "test"), on_ignored);
            let (directory, security, mut warnings) = prepared.map_err(Error::start)?;
            let registry =
                file.schema_registry.then(|| registry::options(&security, &spec.clients, 0));
            let registry = registry.transpose().map_err(Error::start)?;
            let runtime = cluster::main_runtime().map_err(Error::start)?;
            let cluster = Cluster::launch(runtime, directory, &spec, security)?;
            cluster.block_on(async || cluster.wait_until_ready(registry).await)?;
            warnings.extend(cluster.block_on(async || cluster.fill(file).await)?);
            warnings.extend(cluster.overridden_warnings());
            for warning in &warnings {
                cluster::warn(warning);
            }
            Ok(cluster)
        })
    }

    /// Starts two clusters, one of which mirrors the other. The topics, the schema registry, the
    /// directory and the port are the source's; the other options apply to both.
    ///
    /// # Errors
    /// The errors of [`start`](Self::start) and of [`MirroredPair::catch_up`].
    pub fn start_pair(self) -> Result<MirroredPair> {
        let empty = ClusterBuilder {
            file: self.file.clone().map(|file| file.map(ClusterFile::without_contents)),
            schema_registry: false,
            topics: Vec::new(),
            dir: None,
            port: 0,
            ..self.clone()
        };
        MirroredPair::connect(self.start()?, empty.start()?)
    }

    /// The file, with the other options added to it.
    fn declaration(&self) -> Result<ClusterFile> {
        let mut file = self.file.clone().transpose().map_err(Error::start)?.unwrap_or_default();
        file.nodes = self.nodes.or(file.nodes);
        if self.schema_registry {
            REGISTRY.require("ClusterBuilder::schema_registry").map_err(Error::start)?;
            file.schema_registry = true;
        }
        for ((node, key), value) in self.settings.clone() {
            file.set(node, key, value);
        }
        for topic in &self.topics {
            file.add_topic(topic.clone());
        }
        file.add_security(self.security.clone());
        Ok(file)
    }

    /// Builds the parts of the spec that [`ClusterFile::prepare`] does not fill in.
    fn spec(&self, file: &ClusterFile) -> anyhow::Result<DevSpec> {
        let nodes = file.node_count(self.dir.as_deref(), 1)?;
        if usize::from(u16::MAX - self.port) < nodes - 1 {
            anyhow::bail!("port {} leaves no room for {nodes} nodes", self.port);
        }
        let kafka_release = self.kafka_version.as_deref().map(str::parse).transpose()?;
        Ok(DevSpec {
            name: self.name.clone().unwrap_or_else(|| "test".to_owned()),
            nodes,
            first_id: NodeId(1),
            port: self.port,
            http_port: 0,
            clients: ClientAccess {
                kafka_release,
                listen: self.container_host.as_ref().map(|_| "127.0.0.1".to_owned()),
                containers: self
                    .container_host
                    .as_ref()
                    .map(|host| config::HostPort::new(host, 0)),
                ..ClientAccess::default()
            },
            dir: PathBuf::new(),
            overrides: Properties::new(),
            node_overrides: BTreeMap::new(),
            links: self.links,
            // A test suite runs a cluster on each processor already.
            world: World::Machine { data_threads: 1, temporary: self.dir.is_none() },
        })
    }
}
