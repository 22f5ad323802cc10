//! Ends a node that has created a second cluster. That happens if its new disk is formatted with
//! `--standalone` like its first, and the other controllers are down when it starts. Clients would
//! then write to either cluster, depending on which node they contact.

use std::time::Duration;

use protocol::messages::QuorumHelloResponse;
use uuid::Uuid;

use super::voters::{listed, scan_bootstrap_servers};
use crate::host::Host;
use crate::host::directory::NodeDirectory;

/// Pause between two queries of the bootstrap servers.
const PAUSE: Duration = Duration::from_secs(1);

/// The random id of a cluster that is created now. It begins with the time (UUID version 7), so
/// that two clusters agree on which is the older.
pub fn new_instance_id(host: &Host) -> Uuid {
    let millis = u64::try_from(host.clock.wall_time().0).unwrap_or(0);
    let [_, _, _, _, _, _, random @ ..] = host.entropy.next_uuid().into_bytes();
    uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid()
}

/// Whether this node may create a cluster alone, although its settings name other controllers.
pub fn is_possible(host: &Host) -> bool {
    host.config.voters.is_empty()
        && host.config.discovery.sole_voter.is_none()
        && matches!(host.founders(), [only] if only.node_id == host.node_id().0)
}

/// Runs until all bootstrap servers have been seen in this node's cluster.
///
/// # Errors
/// One belongs to an older cluster: the node has to end for the reason given, and will not start
/// again.
pub async fn watch(host: &Host, directory: &NodeDirectory) -> Result<(), String> {
    let mut unconfirmed: Vec<_> = host.config.discovery.bootstrap_servers.iter().collect();
    while is_possible(host) && !unconfirmed.is_empty() {
        tokio::time::sleep(PAUSE).await;
        let own = host.instance_id();
        if own.is_nil() {
            continue;
        }
        for (address, state) in scan_bootstrap_servers(host).await {
            let Ok(state) = state else { continue };
            if raft::generation::is_same_cluster(state.instance_id, own) {
                unconfirmed.retain(|other| *other != address);
            } else if !state.instance_id.is_nil()
                && state.instance_id < own
                && is_related(host, &state)
            {
                return Err(directory.retire(address.to_string()).await.to_string());
            }
        }
    }
    Ok(())
}

/// An outdated address may lead to an unrelated cluster, which must not end this one.
fn is_related(host: &Host, state: &QuorumHelloResponse) -> bool {
    state.cluster_id.as_deref() == host.image().cluster.id()
        || listed(state).iter().any(|voter| host.founders().contains(voter))
}
