//! Queries the controllers directly, which works without a quorum: which voters are up, which one
//! leads, and where they are. Changes nothing but the addresses that this node knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{HostPort, Voter};
use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use net::{LinkError, Reconnecting};
use protocol::api::{Request, Response};
use protocol::ids::{DirectoryId, NodeId};
use protocol::messages::quorum_hello_response::ListedVoter;
use protocol::messages::{QuorumHelloRequest, QuorumHelloResponse};
use raft::consensus::RaftId;

use crate::host::Host;
use crate::host::controller_client::retry_pauses;
use crate::host::peers::{Plane, unexpected_response};
use crate::host::reachability::{VoterHealth, voter_health};

/// Timeout for a controller's response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of nodes and addresses that one search queries.
const TARGETS_MAX: usize = 256;

/// The last resort of a node without a quorum.
pub const REBUILD_ADVICE: &str = "If most controllers have lost their disks for good, \
    'heliograph rebuild-quorum' recovers the cluster from one that is left: see 'heliograph guide \
    recovery'";

/// Each voter's state, or why it is missing.
pub type VoterStates = BTreeMap<NodeId, Result<QuorumHelloResponse, String>>;

/// A controller that the search for the leader queries.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// A controller, over the link to it.
    Node(NodeId),
    /// Whichever controller listens there.
    Address(HostPort),
}

/// Queries all voters at once. One whose Raft member has stopped counts as missing.
pub async fn scan(host: &Host) -> VoterStates {
    let queries = host.voters().into_iter().map(|id| async move {
        match join(hello(host, id), voter_health(host, id)).await {
            (Ok(_), VoterHealth::Stopped) => {
                (id, Err("it cannot write its metadata: check its disk for space".to_owned()))
            }
            (state, _) => (id, state),
        }
    });
    join_all(queries).await.into_iter().collect()
}

/// Queries all bootstrap servers at once.
pub async fn scan_bootstrap_servers(
    host: &Host,
) -> Vec<(&HostPort, Result<QuorumHelloResponse, String>)> {
    let servers = host.config.discovery.bootstrap_servers.iter();
    let queries = servers.map(|address| async move {
        (address, hello_at(&host.peers.connection_to(address)).await)
    });
    join_all(queries).await
}

/// Waits until a controller reports that it leads, and returns its state. Queries the known
/// controllers, the bootstrap servers, and the voters that any of those list. A silent one does
/// not delay the others.
pub async fn find_leader(host: &Host) -> QuorumHelloResponse {
    let known = host.peers.controllers().into_iter().map(Target::Node);
    let servers = host.config.discovery.bootstrap_servers.iter().cloned().map(Target::Address);
    let mut targets: Vec<Target> = known.chain(servers).collect();
    let mut requested = BTreeSet::new();
    let mut queries = FuturesUnordered::new();
    let mut pauses = retry_pauses();
    loop {
        for target in targets.drain(..) {
            if requested.len() < TARGETS_MAX && requested.insert(target.clone()) {
                let route = match target {
                    Target::Node(node) => Route::Link(node),
                    Target::Address(address) => {
                        Route::Direct(host.peers.connection_to(&address), address)
                    }
                };
                queries.push(query(host, Arc::new(route), Duration::ZERO));
            }
        }
        let next = queries.next().await;
        let (route, state) = next.expect("the settings name a voter or a bootstrap server");
        match state {
            Some(state) if state.leads => return state,
            Some(state) => targets = learn_addresses(host, &state),
            None => {}
        }
        queries.push(query(host, route, pauses()));
    }
}

/// How a [`Target`] is reached.
enum Route {
    Link(NodeId),
    Direct(Reconnecting, HostPort),
}

/// Queries one controller after a pause. Its state is `None` unless this node may act on it.
async fn query(
    host: &Host,
    route: Arc<Route>,
    pause: Duration,
) -> (Arc<Route>, Option<QuorumHelloResponse>) {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let state = match &*route {
        Route::Link(node) => hello(host, *node).await,
        Route::Direct(connection, _) => hello_at(connection).await,
    };
    let Ok(state) = state else { return (route, None) };
    // A controller has no link to another one with its id.
    let has_our_node_id = host.config.roles.controller
        && state.node_id == host.node_id().0
        && raft_id(state.raft_id) != host.identity.raft_id();
    if raft::generation::supersedes(host.instance_id(), state.instance_id) {
        return (route, None);
    }
    // The leader of another cluster ends this node, but only if nothing is left of this node's
    // cluster.
    if has_our_node_id
        || (is_foreign(host, &state) && (!state.leads || own_cluster_remains(host).await))
    {
        return (route, None);
    }
    if state.leads || host.voters().is_empty() {
        host.set_voters(listed(&state));
    }
    if let Route::Direct(_, address) = &*route {
        correct_address(host, &state, address).await;
    }
    (route, Some(state))
}

fn is_foreign(host: &Host, state: &QuorumHelloResponse) -> bool {
    let own = host.instance_id();
    !own.is_nil() && !state.instance_id.is_nil() && own != state.instance_id
}

/// Whether this node is a voter of its own cluster, or another voter of that cluster responds.
async fn own_cluster_remains(host: &Host) -> bool {
    if host.consensus().is_some_and(|own| own.metrics().voters.contains(&own.raft_id())) {
        return true;
    }
    // A voter whose Raft member has stopped still has the cluster's metadata.
    let queries: Vec<_> = host.voters().into_iter().map(|id| hello(host, id)).collect();
    let states = join_all(queries).await;
    let me = host.node_id().0;
    states
        .iter()
        .flatten()
        .any(|state| state.node_id != me && state.instance_id == host.instance_id())
}

/// Switches to the address at which a voter has responded, if it does not respond at its known
/// address: it may have moved, or advertise localhost.
async fn correct_address(host: &Host, state: &QuorumHelloResponse, address: &HostPort) {
    let node = NodeId(state.node_id);
    let id = raft_id(state.raft_id);
    let is_member = || host.consensus().is_some_and(|own| own.metrics().members.contains_key(&id));
    if (state.leads || is_member())
        && host.peers.controller_address(node).as_ref() != Some(address)
        && !hello(host, node).await.is_ok_and(|linked| linked.raft_id == state.raft_id)
    {
        host.set_controller_address(node, address.clone());
    }
}

/// Returns the voters that a controller lists, as further targets of the search. The list may be
/// outdated, so it replaces no known address.
fn learn_addresses(host: &Host, state: &QuorumHelloResponse) -> Vec<Target> {
    listed(state).into_iter().map(|voter| learn_address(host, voter)).collect()
}

fn learn_address(host: &Host, Voter { node_id, address }: Voter) -> Target {
    let node = NodeId(node_id);
    match host.peers.controller_address(node) {
        None => host.set_controller_address(node, address),
        Some(known) if known == address || host.is_static_voter(node) => {}
        Some(_) => return Target::Address(address),
    }
    Target::Node(node)
}

/// The voters that a controller lists.
pub fn listed(state: &QuorumHelloResponse) -> Vec<Voter> {
    state
        .voters
        .iter()
        .map(|voter| Voter {
            node_id: voter.node_id,
            address: HostPort::new(&voter.host, voter.port),
        })
        .collect()
}

/// Converts a Raft id from its wire format.
pub fn raft_id(on_the_wire: i64) -> RaftId {
    RaftId(on_the_wire.cast_unsigned())
}

/// Returns once too few voters are left for a quorum.
pub async fn majority_lost(host: &Host) {
    loop {
        tokio::time::sleep(TIMEOUT / 4).await;
        let states = scan(host).await;
        if states.values().flatten().count() * 2 <= states.len() {
            return;
        }
    }
}

/// Names the voters that are missing, with their addresses and errors.
pub fn missing(host: &Host, states: &VoterStates) -> Option<String> {
    let described = states.iter().filter_map(|(voter, state)| {
        let why = state.as_ref().err()?.trim_end_matches('.');
        let address = host.peers.controller_address(*voter)?.to_string();
        Some(if why.contains(&address) {
            format!("controller {voter} ({why})")
        } else {
            format!("controller {voter} at {address} ({why})")
        })
    });
    described.reduce(|all, next| format!("{all}, {next}"))
}

/// Says what to restore if so many voters run with new directories that no majority is left.
pub fn lost_metadata(states: &VoterStates) -> Option<String> {
    let newest = states.values().flatten().max_by_key(|state| state.voters_index)?;
    let is_lost = |voter: &&ListedVoter| {
        let state = states.get(&NodeId(voter.node_id));
        matches!(state, Some(Ok(state)) if state.raft_id != voter.raft_id)
    };
    let lost: Vec<String> = newest
        .voters
        .iter()
        .filter(is_lost)
        .map(|voter| {
            let directory_id = DirectoryId(voter.directory_id);
            format!("controller {} (directory.id={directory_id})", voter.node_id)
        })
        .collect();
    let needed = (lost.len() + newest.voters.len() / 2 + 1).saturating_sub(newest.voters.len());
    (needed > 0 && !lost.is_empty()).then(|| {
        format!(
            "the metadata directories of {}: these controllers run with new directories, which \
             leaves no majority of the voters. Keep the other voters running. Restore \
             'metadata.log.dir' (by default 'log.dirs') on exactly {needed} of them, because \
             more old copies could outvote newer metadata. The rest rejoin with their new disks \
             once a leader is elected. No log is deleted meanwhile. {REBUILD_ADVICE}",
            lost.join(" and ")
        )
    })
}

/// Queries one controller over the link to it.
///
/// # Errors
/// Why its state is unknown.
pub async fn hello(host: &Host, voter: NodeId) -> Result<QuorumHelloResponse, String> {
    let link = host.peers.link(voter, Plane::Control);
    match parse_hello(link.call(Request::from(QuorumHelloRequest {}), TIMEOUT).await)? {
        state if state.node_id == voter.0 => Ok(state),
        state => {
            let advice = if host.is_static_voter(voter) {
                "check 'controller.quorum.voters'"
            } else {
                "start this one at its new address, or remove it from the voters"
            };
            Err(format!("node {} responds there: {advice}", state.node_id))
        }
    }
}

/// Queries whichever controller is at the other end of a connection.
///
/// # Errors
/// Why its state is unknown.
pub async fn hello_at(connection: &Reconnecting) -> Result<QuorumHelloResponse, String> {
    let response = connection.call(&Request::from(QuorumHelloRequest {}), TIMEOUT).await;
    parse_hello(response.map_err(LinkError::from))
}

fn parse_hello(response: Result<Response, LinkError>) -> Result<QuorumHelloResponse, String> {
    match response {
        Ok(Response::QuorumHello(state)) => Ok(state),
        Ok(other) => Err(unexpected_response(&other).to_string()),
        Err(LinkError::Unsupported { .. }) => {
            Err("that is not a controller listener of Heliograph".to_owned())
        }
        Err(LinkError::Unreachable { reason }) => Err(reason),
        Err(error) => Err(error.to_string()),
    }
}
