//! A simulated cluster: its runtime, disks and Raft stores, and the ways a node can end. Writes
//! and reads no records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actors::host::directory::{InitialQuorum, MetaProperties};
use actors::host::peers::LinkMode;
use actors::process::ProcessHandle;
use actors::process::chaos::Chaos;
use actors::process::dev::{DevCluster, DevSpec, World};
use actors::request::broker::Broker;
use actors::runtime::entropy::Entropy;
use net::LinkFaults;
use protocol::ids::NodeId;
use raft::consensus::MemoryStore;
use storage::disk::{Disk, MemoryDisk};
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Identity, Layer, SubscriberExt};

use crate::harness::network::Route;
use crate::harness::panics::forbid_panics;
use crate::harness::seeds::command_to_repeat;
use crate::harness::trace::Trace;

/// Virtual time after which a cluster counts as stuck.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The running nodes, shared with clients. Nodes that have ended are removed.
pub type Running = Arc<Mutex<BTreeMap<NodeId, Arc<Broker>>>>;

/// How a node ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// Like kill -9: everything written is kept, synced or not.
    Kill,
    /// Like a power cut: of everything not synced, some part is lost.
    PowerCut,
}

/// The contents of a node's log directory at one moment, by path.
pub struct Snapshot {
    /// Whose directory it is.
    pub node: NodeId,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Snapshot {
    /// Leaves out the topics whose names begin with `prefix`.
    pub fn without_topics(mut self, prefix: &str) -> Snapshot {
        self.files.retain(|path, _| !path.to_string_lossy().contains(&format!("/{prefix}")));
        self
    }

    /// Takes the partitions that it lacks from a newer snapshot. That is what a crash leaves if
    /// only some logs lose their tails.
    pub fn completed_from(mut self, newer: Snapshot) -> Snapshot {
        let directory = |path: &Path| path.parent().map(Path::to_owned);
        let kept: BTreeSet<_> = self.files.keys().map(|path| directory(path)).collect();
        let others = newer.files.into_iter().filter(|(path, _)| !kept.contains(&directory(path)));
        self.files.extend(others);
        self
    }
}

/// A running cluster of the simulation.
pub struct Simulation {
    /// The source of all random choices.
    pub random: Entropy,
    /// What happened.
    pub trace: Trace,
    /// The running nodes.
    pub running: Running,
    /// The route that its mirrors take.
    pub to_source: Arc<Route>,
    cluster: DevCluster,
    disks: BTreeMap<NodeId, MemoryDisk>,
    stores: BTreeMap<NodeId, MemoryStore>,
    _process: ProcessHandle,
}

/// Runs one story with one seed and returns its trace. If anything panics, fails and prints the
/// seed and the end of the trace.
pub fn run<T>(
    seed: u64,
    nodes: usize,
    story: impl AsyncFnOnce(&mut Simulation) -> T,
) -> (Trace, T) {
    run_with_settings(seed, nodes, &[], story)
}

/// Like [`run`], with additional broker settings.
pub fn run_with_settings<T>(
    seed: u64,
    nodes: usize,
    settings: &[(&str, &str)],
    story: impl AsyncFnOnce(&mut Simulation) -> T,
) -> (Trace, T) {
    in_virtual_time(seed, Level::TRACE, async |trace: &Trace| {
        let mut simulation = Simulation::start(seed, nodes, settings, trace).await;
        let outcome = story(&mut simulation).await;
        trace.end();
        simulation.end().await;
        outcome
    })
}

/// Like [`run`], for a story that starts and ends its own clusters. Traces events up to `level`.
pub fn in_virtual_time<T>(
    seed: u64,
    level: Level,
    story: impl AsyncFnOnce(&Trace) -> T,
) -> (Trace, T) {
    in_virtual_time_with(seed, level, Identity::new().with_filter(LevelFilter::OFF), story)
}

/// Like [`in_virtual_time`], with a further receiver of events, which has its own filter.
pub fn in_virtual_time_with<T>(
    seed: u64,
    level: Level,
    listener: impl Layer<Registry> + Send + Sync,
    story: impl AsyncFnOnce(&Trace) -> T,
) -> (Trace, T) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let trace = Trace::default();
    let traced = trace.clone().with_filter(LevelFilter::from(level));
    let subscriber = tracing_subscriber::registry().with(listener).with(traced);
    let on_panic = ShowOnPanic { seed, trace: trace.clone() };
    let outcome = tracing::subscriber::with_default(subscriber, || {
        forbid_panics(|| {
            let outcome = runtime.block_on(async {
                trace.start();
                story(&trace).await
            });
            drop(runtime);
            outcome
        })
    });
    drop(on_panic);
    if std::env::var_os("HELIOGRAPH_SIM_TRACES").is_some() {
        println!("seed {seed}: {} events, hash {:016x}", trace.len(), trace.hash());
        save_trace(seed, &trace);
    }
    (trace, outcome)
}

/// Where a node keeps its logs.
pub fn log_directory(node: NodeId) -> PathBuf {
    PathBuf::from(format!("/simulated/node-{node}/data"))
}

/// Writes the whole trace to the directory that `HELIOGRAPH_SIM_TRACES` names, if it is set.
fn save_trace(seed: u64, trace: &Trace) {
    let Some(directory) = std::env::var_os("HELIOGRAPH_SIM_TRACES") else {
        return;
    };
    let file = PathBuf::from(directory).join(format!("seed-{seed}.log"));
    if let Err(error) = std::fs::write(&file, trace.tail(usize::MAX)) {
        eprintln!("{}: {error}", file.display());
    }
}

struct ShowOnPanic {
    seed: u64,
    trace: Trace,
}

impl Drop for ShowOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {} failed; its last events:\n{}", self.seed, self.trace.tail(60));
            eprintln!("To repeat: {}", command_to_repeat());
            save_trace(self.seed, &self.trace);
        }
    }
}

impl Simulation {
    /// Starts a cluster with additional broker settings.
    pub async fn start(
        seed: u64,
        nodes: usize,
        settings: &[(&str, &str)],
        trace: &Trace,
    ) -> Simulation {
        Box::pin(Simulation::start_unequal(seed, nodes, settings, BTreeMap::new(), trace)).await
    }

    /// Like [`Simulation::start`], with further settings for single nodes.
    pub async fn start_unequal(
        seed: u64,
        nodes: usize,
        settings: &[(&str, &str)],
        node_overrides: BTreeMap<NodeId, config::Properties>,
        trace: &Trace,
    ) -> Simulation {
        let trace = trace.clone();
        let to_source = Arc::<Route>::default();
        let ids = || (1..=i32::try_from(nodes).unwrap()).map(NodeId);
        let disks: BTreeMap<_, _> = ids().map(|id| (id, MemoryDisk::new())).collect();
        let stores: BTreeMap<_, _> = ids().map(|id| (id, MemoryStore::new())).collect();
        let spec = DevSpec {
            name: format!("simulated-{seed}"),
            nodes,
            first_id: NodeId(1),
            port: 0,
            http_port: 0,
            clients: Default::default(),
            dir: PathBuf::from("/simulated"),
            overrides: [
                // Often, so that retention and compaction coincide with every kind of fault.
                ("log.cleaner.backoff.ms", "1000"),
                ("log.retention.check.interval.ms", "1000"),
                ("num.io.threads", if seed.is_multiple_of(2) { "3" } else { "1" }),
            ]
            .iter()
            .chain(settings)
            .map(|&(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
            node_overrides,
            links: LinkMode::Local,
            world: World::Simulation {
                seed,
                disks: disks.iter().map(|(id, disk)| (*id, Disk::Memory(disk.clone()))).collect(),
                stores: stores.clone(),
                sources: to_source.clone(),
            },
        };
        let process = ProcessHandle::start().await.unwrap();
        let cluster = DevCluster::start(&process, &spec).await.unwrap();
        cluster.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
        let running = Arc::new(Mutex::new(cluster.brokers().clone()));
        let random = Entropy::seeded(seed ^ 0x5eed);
        Simulation { random, trace, running, to_source, cluster, disks, stores, _process: process }
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.disks.keys().copied().collect()
    }

    /// The disk of a node.
    pub fn disk(&self, node: NodeId) -> &MemoryDisk {
        &self.disks[&node]
    }

    /// The Raft store of a node.
    pub fn store(&self, node: NodeId) -> &MemoryStore {
        &self.stores[&node]
    }

    /// Fills the disk of a node's Raft store for `duration`, and returns at once. The node notices
    /// that at its next write, which takes a change of the metadata or an election.
    pub fn fill_metadata_disk(&self, node: NodeId, duration: Duration) {
        self.trace.note(&format!("the metadata disk of node {node} is full for {duration:?}"));
        let store = self.stores[&node].clone();
        store.set_full(true);
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            store.set_full(false);
        });
    }

    /// Cuts all links to and from a node.
    pub fn isolate(&self, node: NodeId) {
        for (from, to) in self.pairs() {
            if from == node || to == node {
                self.faults(from, to).cut();
            }
        }
    }

    /// The faults on the way from one node to another.
    pub fn faults(&self, from: NodeId, to: NodeId) -> LinkFaults {
        self.cluster.handle().neighbours().faults(from, to)
    }

    /// Whether a node runs.
    pub fn runs(&self, node: NodeId) -> bool {
        self.running.lock().unwrap().contains_key(&node)
    }

    /// Why a node ended by itself.
    pub async fn why_ended(&self, node: NodeId) -> Option<String> {
        self.cluster.handle().why_ended(node).await
    }

    /// Ends nodes, all at the same moment.
    pub async fn crash(&mut self, nodes: &[NodeId], how: Crash) {
        self.trace.note(&format!("crash {nodes:?} {how:?}"));
        for node in nodes {
            if how == Crash::PowerCut {
                // From now on, nothing the node writes reaches its disk.
                self.disks[node].crash_unevenly(self.random.next_u64());
                self.stores[node].crash();
            }
        }
        for node in nodes {
            if let Some(broker) = self.running.lock().unwrap().remove(node) {
                broker.host.stopped.cancel();
            }
        }
        for node in nodes {
            self.cluster.crash_node(*node).await;
        }
    }

    /// Gives a node that is down an empty disk, without its logs and its metadata.
    pub fn replace_disk(&self, node: NodeId) {
        self.trace.note(&format!("node {node} gets a new disk"));
        let disk = Disk::Memory(self.disks[&node].clone());
        let root = PathBuf::from("/simulated");
        disk.remove_dir(&root.join(format!("node-{node}"))).unwrap();
        disk.sync_dir(&root).unwrap();
        self.stores[&node].wipe();
    }

    /// Creates the cluster again on empty disks, with this cluster id or a new one.
    pub async fn rebuild(&mut self, cluster_id: Option<&str>) {
        let brokers = self.running.lock().unwrap().clone();
        self.crash(&self.nodes(), Crash::Kill).await;
        for (node, broker) in brokers {
            self.replace_disk(node);
            let disk = Disk::Memory(self.disks[&node].clone());
            let host = &broker.host;
            let quorum = InitialQuorum::default();
            MetaProperties::format(&disk, &host.config, cluster_id, quorum, &host.entropy)
                .unwrap();
        }
        self.heal().await;
    }

    /// Copies a node's log directory, as a snapshot of its volume does while it runs.
    pub fn snapshot(&self, node: NodeId) -> Snapshot {
        self.trace.note(&format!("snapshot of node {node}"));
        let disk = Disk::Memory(self.disks[&node].clone());
        let mut files = BTreeMap::new();
        let mut directories = vec![log_directory(node)];
        while let Some(directory) = directories.pop() {
            for entry in disk.list(&directory).unwrap() {
                let path = directory.join(entry.name);
                if entry.is_dir {
                    directories.push(path);
                } else {
                    drop(files.insert(path.clone(), disk.read(&path).unwrap()));
                }
            }
        }
        Snapshot { node, files }
    }

    /// Replaces the log directory of a node that is down with a snapshot of it.
    pub fn restore(&self, Snapshot { node, files }: &Snapshot) {
        self.trace.note(&format!("node {node} is restored from its snapshot"));
        let disk = Disk::Memory(self.disks[node].clone());
        let root = log_directory(*node);
        disk.remove_dir(&root).unwrap();
        for (path, bytes) in files {
            disk.create_dir(path.parent().unwrap()).unwrap();
            disk.write_atomically(path, bytes).unwrap();
        }
        for directory in [&*root, root.parent().unwrap()] {
            disk.sync_dir(directory).unwrap();
        }
    }

    /// Kills the supervisor of a node's partitions, and the partitions with it.
    pub async fn kill_replicas(&self, node: NodeId) {
        let actors = format!("node/{node}/replicas");
        self.chaos().execute(chaos_api::Command::Kill { actors }).await.unwrap();
    }

    /// The control interface. Nodes that it ends or starts are not updated in `running`.
    pub fn chaos(&self) -> Chaos {
        self.cluster.chaos()
    }

    /// Shuts a node down cleanly.
    pub async fn stop(&mut self, node: NodeId) {
        self.trace.note(&format!("stop {node}"));
        self.running.lock().unwrap().remove(&node);
        self.cluster.stop_node(node).await;
    }

    /// Starts a node that is not running.
    pub async fn restart(&mut self, node: NodeId) {
        self.trace.note(&format!("start {node}"));
        let broker = self.cluster.start_node(node).await.unwrap();
        self.running.lock().unwrap().insert(node, broker);
    }

    /// Like [`Simulation::heal`], after faults by which nodes may have ended themselves. Returns
    /// their reasons.
    pub async fn heal_ended_nodes(&mut self) -> Vec<String> {
        let mut reasons = Vec::new();
        let running = self.running.lock().unwrap().clone();
        for (node, broker) in running {
            if broker.host.stopped.is_cancelled() {
                reasons.push(self.why_ended(node).await.expect("the node has said why it ended"));
                self.crash(&[node], Crash::Kill).await;
            }
        }
        self.heal().await;
        reasons
    }

    /// Restores every link and starts every node.
    pub async fn heal(&mut self) {
        for (from, to) in self.pairs() {
            self.faults(from, to).clear();
        }
        for node in self.nodes() {
            if !self.runs(node) {
                self.restart(node).await;
            }
        }
        self.cluster
            .wait_until_ready(WAIT_TIMEOUT)
            .await
            .expect("the healed cluster becomes ready");
    }

    /// Waits until all replicas of all topics are in sync.
    pub async fn wait_for_full_isrs(&self) {
        let is_full = |image: &raft::MetadataImage| {
            let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
            partitions.all(|partition| partition.isr.len() == partition.replicas.len())
        };
        let host = Arc::clone(&self.running.lock().unwrap().values().next().unwrap().host);
        assert!(host.wait_for_image(WAIT_TIMEOUT, is_full).await, "a replica stays out of sync");
    }

    /// All directed pairs of different nodes.
    pub fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        let nodes = self.nodes();
        let to = |from: NodeId| nodes.clone().into_iter().map(move |to| (from, to));
        nodes.iter().flat_map(|from| to(*from)).filter(|(from, to)| from != to).collect()
    }

    /// Crashes all nodes.
    pub async fn end(&mut self) {
        self.cluster.crash().await;
    }
}
