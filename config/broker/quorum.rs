//! A node's roles, and the controllers that vote on metadata.

use std::collections::BTreeSet;

use crate::error::Fault;
use crate::host_port::HostPort;
use crate::layers::Resolved;
use crate::listener::{ListenerConfig, ListenerKind};

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// The roles of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Roles {
    /// Stores partitions and serves clients.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

/// A voting controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub node_id: i32,
    /// Address of its controller listener.
    pub address: HostPort,
}

pub(super) fn roles(values: &Resolved) -> Roles {
    let has = |role| values.entries("process.roles").iter().any(|given| given == role);
    Roles { broker: has("broker"), controller: has("controller") }
}

/// The voters, checked against this node's id and roles. Adds every problem to `faults`.
pub(super) fn voters(
    values: &Resolved,
    listeners: &[ListenerConfig],
    faults: &mut Vec<Fault>,
) -> Vec<Voter> {
    let node_id = values.int("node.id");
    let voters = match values.entries(VOTERS) {
        [] if bootstrap_controller(values).is_some() => Ok(Vec::new()),
        [] => sole_voter(node_id, values.entries(BOOTSTRAP_SERVERS), listeners).map(|v| vec![v]),
        entries => entries.iter().map(|entry| parse_voter(entry)).collect(),
    };
    let voters = voters.map_err(|fault| faults.push(fault)).unwrap_or_default();
    let ids: BTreeSet<i32> = voters.iter().map(|voter| voter.node_id).collect();
    if ids.len() != voters.len() {
        faults.push(Fault::conflict(format!("'{VOTERS}' lists a node twice")));
    }
    let mut seen = BTreeSet::new();
    let mut addresses = voters.iter().map(|voter| &voter.address).filter(|at| at.port != 0);
    if let Some(shared) = addresses.find(|at| !seen.insert(*at)) {
        faults.push(Fault::conflict(format!("'{VOTERS}' lists the address {shared} twice")));
    }
    if !ids.is_empty() && roles(values).controller != ids.contains(&node_id) {
        faults.push(Fault::conflict(format!(
            "Node {node_id} must be in '{VOTERS}' exactly if 'process.roles' has controller"
        )));
    }
    voters
}

/// The one controller that a broker names instead of the voters.
pub(super) fn bootstrap_controller(values: &Resolved) -> Option<HostPort> {
    match (values.entries(VOTERS), values.entries(BOOTSTRAP_SERVERS)) {
        ([], [address]) if !roles(values).controller => address.parse().ok(),
        _ => None,
    }
}

fn parse_voter(entry: &str) -> Result<Voter, Fault> {
    let malformed = || Fault::invalid(VOTERS, entry, "a voter is written id@host:port");
    let (id, address) = entry.split_once('@').ok_or_else(malformed)?;
    let node_id = id.parse().ok().filter(|id| *id >= 0).ok_or_else(malformed)?;
    let address = address.parse().map_err(|reason| Fault::invalid(VOTERS, entry, reason))?;
    Ok(Voter { node_id, address })
}

/// Bootstrap servers have no ids, so they define a quorum only if they name just this node.
fn sole_voter(
    node_id: i32,
    servers: &[String],
    listeners: &[ListenerConfig],
) -> Result<Voter, Fault> {
    let parse = |entry: &String| {
        entry.parse().map_err(|reason| Fault::invalid(BOOTSTRAP_SERVERS, entry, reason))
    };
    let servers: Vec<HostPort> = servers.iter().map(parse).collect::<Result<_, _>>()?;
    match servers.as_slice() {
        [] => {
            Err(Fault::missing(VOTERS, "list the controllers of the cluster, id@host:port each"))
        }
        [address] if is_own(address, listeners) => Ok(Voter { node_id, address: address.clone() }),
        _ => {
            let line: Vec<_> =
                servers.iter().zip(1..).map(|(at, id)| format!("{id}@{at}")).collect();
            Err(Fault::conflict(format!(
                "Finding controllers through '{BOOTSTRAP_SERVERS}' is not built yet: write \
                 {VOTERS}={} instead, with each controller's node.id before its @",
                line.join(",")
            )))
        }
    }
}

/// Whether the settings show that `address` is this node's controller listener. The port alone
/// does not: a controller meant to join another machine's quorum would start a second cluster.
fn is_own(address: &HostPort, listeners: &[ListenerConfig]) -> bool {
    let is_local = |at: &HostPort| matches!(at.host.as_str(), "localhost" | "127.0.0.1" | "::1");
    let is_this_machine =
        is_local(address) || listeners.iter().any(|at| at.advertised.host == address.host);
    listeners.iter().filter(|at| at.kind == ListenerKind::Controller).any(|at| {
        let host_is_bound = at.bind.host == address.host
            || (at.bind.is_wildcard() && is_this_machine)
            || (is_local(&at.bind) && is_local(address));
        at.advertised == *address || (host_is_bound && at.bind.port == address.port)
    })
}
