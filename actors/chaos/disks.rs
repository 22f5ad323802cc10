//! Sets the faults of the disks that hold logs. A node's metadata store is not affected.

use control::{DiskFault, Error, ErrorKind, NodeRef};
use storage::disk::Fault;

use super::{checked_delay, resolve};
use crate::cluster::ClusterHandle;

const DEFAULT_DELAY_MS: u32 = 100;

/// Replaces the fault of the nodes' disks, and returns the paths of those nodes.
pub async fn apply(
    cluster: &ClusterHandle,
    node: &NodeRef,
    fault: DiskFault,
    delay_ms: Option<u32>,
) -> Result<Vec<String>, Error> {
    let fault = match fault {
        DiskFault::Slow => Some(Fault::Slow(checked_delay(delay_ms.unwrap_or(DEFAULT_DELAY_MS))?)),
        _ if delay_ms.is_some() => {
            return Err(ErrorKind::Invalid.because("only a slow disk has a delay"));
        }
        DiskFault::Full => Some(Fault::Full),
        DiskFault::Failing => Some(Fault::Failing),
        DiskFault::Ok => None,
    };
    let (mut ids, members) = (resolve::in_process(cluster, node).await?, cluster.members());
    ids.retain(|id| members[id].config.roles.broker);
    if ids.is_empty() {
        return Err(ErrorKind::NoMatch.because("a node that is only a controller has no logs"));
    }
    for id in &ids {
        cluster.neighbours().injected.disk(*id).set(fault);
        if let (None, Some(node)) = (fault, members[id].broker()) {
            // Partitions that went offline would wait for half a minute.
            node.host.tree.end_backoffs();
        }
    }
    Ok(ids.iter().map(|id| format!("node/{id}")).collect())
}
