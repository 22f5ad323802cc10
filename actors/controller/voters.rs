//! Queries the voters directly, which works without a quorum: which of them are up, and which one
//! leads.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use protocol::api::{Request, Response};
use protocol::ids::NodeId;
use protocol::messages::{QuorumHelloRequest, QuorumHelloResponse};

use crate::controller_client::{retry_pauses, voters};
use crate::host::Host;
use crate::peers::{Plane, unexpected};

/// Deadline for a voter's response.
const DEADLINE: Duration = Duration::from_secs(1);

/// Each voter's state, or why it is unknown.
pub type VoterStates = BTreeMap<NodeId, Result<QuorumHelloResponse, String>>;

/// Queries all voters at once.
pub async fn survey(host: &Host) -> VoterStates {
    let queries = voters(host).into_iter().map(|id| async move { (id, hello(host, id).await) });
    join_all(queries).await.into_iter().collect()
}

/// Waits until a voter reports that it leads. A silent voter does not delay the others.
pub async fn find_leader(host: &Host) -> NodeId {
    let leads = |voter| async move {
        let mut pauses = retry_pauses();
        while !hello(host, voter).await.is_ok_and(|state| state.leads) {
            tokio::time::sleep(pauses()).await;
        }
        voter
    };
    select_all(voters(host).into_iter().map(|voter| Box::pin(leads(voter)))).await.0
}

/// Returns once too few voters respond for a quorum.
pub async fn majority_lost(host: &Host) {
    loop {
        tokio::time::sleep(DEADLINE / 4).await;
        let states = survey(host).await;
        if states.values().flatten().count() * 2 <= states.len() {
            return;
        }
    }
}

/// Names the voters that did not respond, with their addresses and errors.
pub fn missing(host: &Host, states: &VoterStates) -> Option<String> {
    let described = states.iter().filter_map(|(voter, state)| {
        let why = state.as_ref().err()?.trim_end_matches('.');
        let address = host.peers.controller_address(*voter)?.to_string();
        Some(match why.contains(&address) {
            true => format!("controller {voter} ({why})"),
            false => format!("controller {voter} at {address} ({why})"),
        })
    });
    described.reduce(|all, next| format!("{all}, {next}"))
}

async fn hello(host: &Host, voter: NodeId) -> Result<QuorumHelloResponse, String> {
    let request = QuorumHelloRequest { directory_id: host.identity.voter_id.0 };
    let link = host.peers.link(voter, Plane::Control);
    match link.call(Request::from(request), DEADLINE).await {
        Ok(Response::QuorumHello(state)) if state.node_id == voter.0 => Ok(state),
        Ok(Response::QuorumHello(state)) => {
            Err(format!("node {} responds there: check 'controller.quorum.voters'", state.node_id))
        }
        Ok(other) => Err(unexpected(&other).to_string()),
        Err(net::LinkError::Unsupported { .. }) => {
            Err("that is not a controller listener of Heliograph".to_owned())
        }
        Err(net::LinkError::Unreachable { reason }) => Err(reason),
        Err(error) => Err(error.to_string()),
    }
}
