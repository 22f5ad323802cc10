//! Sets the faults of the disks that hold logs. A node's metadata store is not affected.

use chaos_api::{DiskFault, Error, ErrorKind, NodeRef};
use storage::disk::InjectedFault;

use super::{checked_delay, resolve};
use crate::process::cluster::ClusterHandle;

const DEFAULT_DELAY_MS: u32 = 100;

/// Replaces the fault of the nodes' disks, and returns the paths of those nodes. A repair hits
/// only faulty disks: `leader:orders-0` may stand for another node by then.
pub async fn apply(
    cluster: &ClusterHandle,
    node: &NodeRef,
    fault: DiskFault,
    delay_ms: Option<u32>,
) -> Result<Vec<String>, Error> {
    let fault = match fault {
        DiskFault::Slow => {
            Some(InjectedFault::Slow(checked_delay(delay_ms.unwrap_or(DEFAULT_DELAY_MS))?))
        }
        _ if delay_ms.is_some() => {
            return Err(ErrorKind::Invalid.because("only a slow disk has a delay"));
        }
        DiskFault::Full => Some(InjectedFault::Full),
        DiskFault::Failing => Some(InjectedFault::Failing),
        DiskFault::Ok => None,
    };
    let mut ids = resolve::in_process(cluster, node).await?;
    let members = cluster.members();
    ids.retain(|id| members.get(id).is_some_and(|node| node.config.roles.broker));
    if ids.is_empty() {
        return Err(ErrorKind::NoMatch.because("a node that is only a controller has no logs"));
    }
    let injected = &cluster.neighbours().injected;
    ids.retain(|id| fault.is_some() || injected.disk(*id).get().is_some());
    if ids.is_empty() {
        let why = format!("no faulty disk matches '{node}': the status lists the faults");
        return Err(ErrorKind::NoMatch.because(why));
    }
    for id in &ids {
        injected.disk(*id).set(fault);
        let Some(node) = members[id].broker() else { continue };
        if let Ok(log_dir) = node.host.log_dir() {
            log_dir.measure_space();
        }
        if fault.is_none() {
            // Otherwise partitions that went offline would wait for half a minute.
            node.host.tree.end_backoffs();
        }
    }
    Ok(ids.iter().map(|id| format!("node/{id}")).collect())
}

/// Repairs the disks that are slow.
pub fn end_delays(cluster: &ClusterHandle) {
    for id in cluster.node_ids() {
        let disk = cluster.neighbours().injected.disk(id);
        if matches!(disk.get(), Some(InjectedFault::Slow(_))) {
            disk.set(None);
        }
    }
}
