//! Ends a controller whose cluster was rebuilt without it. It cannot vote there, but with other
//! former voters it could elect a leader, and serve clients as a second cluster.

use std::convert::Infallible;
use std::time::Duration;

use raft::consensus::Consensus;
use raft::generation;

use super::voters::{survey, survey_bootstrap_servers};
use crate::host::Host;
use crate::host::directory::NodeDirectory;

/// Pause between two checks.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
///
/// # Errors
/// Another controller has a later generation: the node has to end, and starts no more.
pub async fn watch(
    host: &Host,
    consensus: &Consensus,
    directory: &NodeDirectory,
) -> Result<Infallible, String> {
    loop {
        let own = host.instance_id();
        if !own.is_nil() && lacks_a_voter(host, consensus) {
            let (voters, servers) = tokio::join!(survey(host), survey_bootstrap_servers(host));
            let is_superseded = voters
                .values()
                .chain(servers.iter().map(|(_, state)| state))
                .flatten()
                .any(|state| generation::supersedes(state.instance_id, own));
            if is_superseded {
                return Err(directory.mark_superseded().await.to_string());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether a voter may have left for a rebuilt quorum. A follower leaves the check to its leader.
fn lacks_a_voter(host: &Host, consensus: &Consensus) -> bool {
    let leads = consensus.leadership().borrow().ready;
    !host.has_quorum_leader() || leads && consensus.live_voters().len() < host.voters().len()
}
