//! A node's roles, and the controllers that vote on metadata.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::listeners::{ListenerConfig, ListenerKind};
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Boolean, List};
use crate::schema::{SettingKey, Valid};
use crate::syntax::host_port::HostPort;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        AUTO_JOIN,
        Boolean,
        Some("false"),
        "Whether a controller makes itself a voter when it starts. It replaces any earlier voter \
         that has the same node id.",
    ),
    SettingKey::new(
        BOOTSTRAP_SERVERS,
        List,
        Some(""),
        "Controllers through which this node finds the quorum, as a list of host:port. Use it \
         instead of controller.quorum.voters. A controller that lists only itself creates a new \
         cluster.",
    ),
    SettingKey::new(
        VOTERS,
        List,
        Some(""),
        "The controllers that create the cluster and vote, as id@host:port each.",
    ),
    SettingKey::new(
        "process.roles",
        List,
        None,
        "What this node does: broker, controller, or both.",
    )
    .valid(Valid::OneOf(&["broker", "controller"])),
];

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

impl FromStr for Voter {
    type Err = String;

    fn from_str(text: &str) -> Result<Voter, String> {
        let malformed = || "a voter is written id@host:port".to_owned();
        let (id, address) = text.split_once('@').ok_or_else(malformed)?;
        let node_id = id.parse().ok().filter(|id| *id >= 0).ok_or_else(malformed)?;
        Ok(Voter { node_id, address: address.parse()? })
    }
}

impl fmt::Display for Voter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.node_id, self.address)
    }
}

/// How a node finds a quorum whose voters it is not given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumDiscovery {
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<HostPort>,
    /// This node, if it is the only bootstrap server: then it may create a cluster by itself.
    pub sole_voter: Option<Voter>,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
}

pub(super) fn roles(values: &Resolved) -> Roles {
    let has_role = |role| values.entries("process.roles").iter().any(|given| given == role);
    Roles { broker: has_role("broker"), controller: has_role("controller") }
}

/// The voters, checked against this node's id and roles. Adds every problem to `faults`.
pub(super) fn voters(values: &Resolved, faults: &mut Vec<ConfigFault>) -> Vec<Voter> {
    let node_id = values.int("node.id");
    let voters = match values.entries(VOTERS) {
        [] if values.entries(BOOTSTRAP_SERVERS).is_empty() => Err(ConfigFault::missing(
            VOTERS,
            "list the controllers of the cluster, id@host:port each, or set \
             'controller.quorum.bootstrap.servers'",
        )),
        _ => parse_list::<Voter>(values, VOTERS),
    };
    let voters = voters.map_err(|fault| faults.push(fault)).unwrap_or_default();
    let ids: BTreeSet<i32> = voters.iter().map(|voter| voter.node_id).collect();
    if ids.len() != voters.len() {
        faults.push(ConfigFault::conflict(format!("'{VOTERS}' lists a node twice")));
    }
    let mut seen = BTreeSet::new();
    let mut addresses =
        voters.iter().map(|voter| &voter.address).filter(|address| address.port != 0);
    if let Some(shared) = addresses.find(|address| !seen.insert(*address)) {
        faults.push(ConfigFault::conflict(format!("'{VOTERS}' lists the address {shared} twice")));
    }
    if !ids.is_empty() && roles(values).controller != ids.contains(&node_id) {
        faults.push(ConfigFault::conflict(format!(
            "Node {node_id} must be in '{VOTERS}' exactly if 'process.roles' has controller"
        )));
    }
    voters
}

pub(super) fn discovery(
    values: &Resolved,
    listeners: &[ListenerConfig],
    faults: &mut Vec<ConfigFault>,
) -> QuorumDiscovery {
    let servers = parse_list::<HostPort>(values, BOOTSTRAP_SERVERS);
    let bootstrap_servers = servers.map_err(|fault| faults.push(fault)).unwrap_or_default();
    let sole_voter = match bootstrap_servers.as_slice() {
        [address] if is_own(address, listeners) => {
            Some(Voter { node_id: values.int("node.id"), address: address.clone() })
        }
        _ => None,
    };
    let auto_join = values.boolean(AUTO_JOIN);
    if auto_join && !roles(values).controller {
        faults.push(ConfigFault::conflict(format!(
            "'{AUTO_JOIN}' is for controllers: remove it, or add controller to 'process.roles'"
        )));
    }
    QuorumDiscovery { bootstrap_servers, sole_voter, auto_join }
}

fn parse_list<T: FromStr<Err = String>>(
    values: &Resolved,
    key: &'static str,
) -> Result<Vec<T>, ConfigFault> {
    values
        .entries(key)
        .iter()
        .map(|entry| entry.parse().map_err(|why| ConfigFault::invalid(key, entry, why)))
        .collect()
}

fn is_loopback(address: &HostPort) -> bool {
    matches!(address.host.as_str(), "localhost" | "127.0.0.1" | "::1")
}

/// Whether the settings show that `address` is this node's controller listener. The port alone
/// does not: a controller meant to join another machine's quorum would start a second cluster.
fn is_own(address: &HostPort, listeners: &[ListenerConfig]) -> bool {
    let is_this_machine = is_loopback(address)
        || listeners.iter().any(|listener| listener.advertised.host == address.host);
    listeners.iter().filter(|listener| listener.kind == ListenerKind::Controller).any(|listener| {
        let host_is_bound = listener.bind.host == address.host
            || (listener.bind.is_wildcard() && is_this_machine)
            || (is_loopback(&listener.bind) && is_loopback(address));
        listener.advertised == *address || (host_is_bound && listener.bind.port == address.port)
    })
}
