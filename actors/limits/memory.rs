//! The memory limit of the process, and the part of it that each node and each budget gets.

mod cgroup;

use std::collections::BTreeSet;
use std::sync::Arc;

use config::BrokerConfig;
use parking_lot::Mutex;

const MIB: usize = 1024 * 1024;

/// The memory that a process with one node needs, including its code and what the allocator
/// retains.
const FIRST_NODE_BYTES_MIN: usize = 128 * MIB;

/// The memory that each further node of a process needs.
const FURTHER_NODE_BYTES_MIN: usize = 32 * MIB;

/// A limit on the memory of the whole process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    bytes: usize,
    /// Where an operator changes it.
    origin: &'static str,
}

/// The nodes of a process cannot run within its limit.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{} is {} MiB, which is too small for {nodes} {}: raise it to at least {} MiB \
     ({needed_bytes} bytes)",
    .limit.origin,
    .limit.bytes / MIB,
    if *.nodes == 1 { "node" } else { "nodes in one process" },
    .needed_bytes / MIB
)]
pub struct LimitTooSmall {
    limit: MemoryLimit,
    nodes: usize,
    needed_bytes: usize,
}

impl MemoryLimit {
    /// The limit of the process's cgroup, if it has one. Reads files.
    pub fn of_cgroup() -> Option<MemoryLimit> {
        let bytes = cgroup::limit_bytes(|path| std::fs::read_to_string(path).ok())?;
        Some(MemoryLimit { bytes, origin: "the memory limit of the container (cgroup)" })
    }

    fn of_setting(config: &BrokerConfig) -> Option<MemoryLimit> {
        let bytes = config.memory_limit_bytes?;
        Some(MemoryLimit { bytes, origin: "'memory.limit.bytes'" })
    }
}

/// Divides the limit equally among the nodes of a process. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct ProcessMemory(Arc<Mutex<Division>>);

#[derive(Debug, Default)]
struct Division {
    limit: Option<MemoryLimit>,
    /// The cluster's name and the id of each node, whether or not it runs.
    nodes: BTreeSet<(String, i32)>,
}

impl ProcessMemory {
    /// Adds nodes of a cluster. The smallest of the cgroup's limit and all settings applies.
    ///
    /// # Errors
    /// The limit is too small for all nodes together. None is added then.
    pub fn add_nodes(
        &self,
        cluster: &str,
        configs: &[Arc<BrokerConfig>],
        cgroup: Option<MemoryLimit>,
    ) -> Result<(), LimitTooSmall> {
        let mut division = self.0.lock();
        let settings = configs.iter().filter_map(|config| MemoryLimit::of_setting(config));
        let limit = settings.chain(cgroup).chain(division.limit).min_by_key(|limit| limit.bytes);
        let mut nodes = division.nodes.clone();
        nodes.extend(configs.iter().map(|config| (cluster.to_owned(), config.node_id)));
        let needed_bytes =
            FIRST_NODE_BYTES_MIN + nodes.len().saturating_sub(1) * FURTHER_NODE_BYTES_MIN;
        if let Some(limit) = limit.filter(|limit| limit.bytes < needed_bytes) {
            return Err(LimitTooSmall { limit, nodes: nodes.len(), needed_bytes });
        }
        *division = Division { limit, nodes };
        Ok(())
    }

    /// The part of a node that starts now. Running nodes keep theirs until they start again.
    pub(crate) fn for_node(&self) -> NodeMemory {
        let division = self.0.lock();
        let process_bytes = division.limit.map(|limit| limit.bytes);
        NodeMemory { process_bytes, nodes: division.nodes.len() }
    }
}

/// The memory that one node may use. By default it is unlimited.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeMemory {
    /// The limit of the whole process.
    pub process_bytes: Option<usize>,
    nodes: usize,
}

/// The size of a budget: the node's memory in bytes divided by `divisor`, but at most `max`. If
/// the budget counts items, `divisor` is thus the memory that the node needs for each of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share {
    pub divisor: usize,
    /// The upper limit, which is also the size if memory is unlimited.
    pub max: usize,
}

impl NodeMemory {
    /// How many nodes share the process.
    pub(super) fn nodes(self) -> usize {
        self.nodes.max(1)
    }

    /// The node's part of the limit.
    pub(crate) fn bytes(self) -> Option<usize> {
        self.process_bytes.map(|bytes| bytes / self.nodes())
    }

    /// The size of a budget on this node.
    pub(crate) fn size(self, share: Share) -> usize {
        self.bytes().map_or(share.max, |bytes| (bytes / share.divisor).max(1).min(share.max))
    }
}
