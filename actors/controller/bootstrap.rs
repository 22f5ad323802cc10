//! Makes a voter a member of its quorum. At the first start of a cluster, the voter with the
//! lowest id initialises the quorum once all voters are up, empty, and agree on their settings.
//! The members never change after that.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::ids::NodeId;
use protocol::messages::QuorumHelloResponse;
use raft::consensus::{self, Consensus, RaftId};
use tokio::time::Instant;

use super::raft_id;
use super::voters::survey;
use crate::controller_client::{retry_pauses, voters};
use crate::host::Host;

/// How long an obstacle to the first start must last to be logged, and logged again. The voter
/// that creates the cluster briefly looks like one.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until this node is a member of an initialised quorum.
///
/// # Errors
/// It can never become one, or its settings list other voters than the quorum has. The message
/// tells the operator what to do.
pub async fn run(host: &Host, consensus: &Consensus) -> Result<(), String> {
    let is_first = voters(host).first() == Some(&host.node_id());
    let (mut pauses, mut next_warning) = (retry_pauses(), Instant::now() + WARNING_INTERVAL);
    while let Ok(false) = consensus.is_initialised().await {
        let states = survey(host).await;
        let up: Vec<_> = states.values().flatten().collect();
        if let Some(state) = up.iter().find(|state| state.stranger) {
            return Err(not_a_member(host.node_id(), state.node_id));
        }
        let obstacle = up.iter().find_map(|state| obstacle(host, state));
        if obstacle.is_none() {
            next_warning = Instant::now() + WARNING_INTERVAL;
        }
        if is_first && obstacle.is_none() && up.len() == states.len() {
            let members = up.iter().map(|one| (raft_id(one.directory_id), NodeId(one.node_id)));
            initialise(consensus, members.collect()).await;
        } else if let Some(why) = obstacle
            && Instant::now() >= next_warning
        {
            next_warning = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(node = %host.node_id(), "no new cluster is created: {why}");
        }
        tokio::time::sleep(pauses()).await;
    }
    // A member that has only voted so far does not know the others yet.
    while consensus.metrics().members.is_empty() {
        tokio::time::sleep(pauses()).await;
    }
    let mut members: Vec<NodeId> = consensus.metrics().members.into_values().collect();
    members.sort_unstable();
    if members == voters(host) {
        return Ok(());
    }
    Err(format!(
        "'controller.quorum.voters' lists the nodes {:?}, but the cluster was created with {:?}, \
         and its voters cannot change yet: list those again. Further nodes can join with \
         'process.roles=broker'",
        ids(&voters(host)),
        ids(&members)
    ))
}

/// Node ids as the wire format and messages have them.
pub fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

fn not_a_member(me: NodeId, voter: i32) -> String {
    format!(
        "controller {voter} belongs to a cluster that was created without this directory of node \
         {me}, and a controller cannot be added or replaced yet. Restore the node's directory, or \
         run it as a broker only: in its file, set 'process.roles=broker', and remove its \
         controller listener and its entry in 'controller.quorum.voters'"
    )
}

/// Why no new cluster may be created with this voter.
fn obstacle(host: &Host, state: &QuorumHelloResponse) -> Option<String> {
    let (voter, own_voters) = (state.node_id, ids(&voters(host)));
    if state.voters != own_voters {
        return Some(format!(
            "'controller.quorum.voters' lists the nodes {:?} on controller {voter}, and \
             {own_voters:?} here: make it the same on all nodes",
            state.voters
        ));
    }
    if !state.empty {
        return Some(format!(
            "the directory of controller {voter} already belongs to a cluster: restore the \
             metadata of that cluster, or empty the directory"
        ));
    }
    (state.cluster_id != host.identity.cluster_id).then(|| {
        format!(
            "the cluster id is {} on controller {voter}, and {} here: give all controllers the \
             same CLUSTER_ID, or none",
            state.cluster_id.as_deref().unwrap_or("not set"),
            host.identity.cluster_id.as_deref().unwrap_or("not set")
        )
    })
}

/// Initialises the quorum, whose first leader creates the cluster.
async fn initialise(consensus: &Consensus, members: BTreeMap<RaftId, NodeId>) {
    match consensus.initialise(members).await {
        Ok(()) => {}
        // The node has stopped, and logs the reason itself.
        Err(error @ consensus::Error::Stopped { .. }) => {
            tracing::debug!(%error, "the quorum was not initialised");
        }
        Err(error) => tracing::warn!(%error, "the quorum was not initialised"),
    }
}
