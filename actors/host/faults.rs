//! The faults that chaos commands have put on links, disks and requests. They belong to the
//! process, and so outlive a node.

pub(crate) mod consequences;
pub(crate) mod holds;
pub(crate) mod rules;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chaos_api::{Command, DiskFault, Endpoint, NodeRef};
use net::route::{Cut, Direction, LinkCondition, LinkRoute};
use parking_lot::Mutex;
use protocol::ids::NodeId;
use storage::disk::{FaultSwitch, InjectedFault};

use rules::FaultRules;

/// One end of a link.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    Node(NodeId),
    /// A node in the calls that it starts, but not in its responses to the other end.
    Dialer(NodeId),
    /// The clients of the node at the other end.
    Clients,
    Mirror(String),
    /// The source of the mirror at the other end.
    Source,
}

impl Party {
    /// The name of the direction from this party to `to`.
    pub(crate) fn link_to(&self, to: &Party) -> String {
        let kind = if matches!(self, Party::Dialer(_)) { " (dial)" } else { "" };
        format!("{self} -> {to}{kind}")
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Node(id) | Party::Dialer(id) => write!(f, "{id}"),
            Party::Clients => f.write_str("clients"),
            Party::Mirror(name) => write!(f, "mirror:{name}"),
            Party::Source => f.write_str("source"),
        }
    }
}

impl From<&Party> for Endpoint {
    fn from(party: &Party) -> Endpoint {
        match party {
            Party::Node(id) | Party::Dialer(id) => Endpoint::Node(NodeRef::Id(id.0)),
            Party::Clients => Endpoint::Clients,
            Party::Mirror(name) => Endpoint::Mirror(name.clone()),
            Party::Source => Endpoint::Source,
        }
    }
}

/// A fault that is in effect.
#[derive(Debug)]
pub struct ActiveFault {
    /// Such as `cut 1 -> 2`.
    pub description: String,
    /// The command that ends it.
    pub undo: Command,
}

/// The faults of one cluster in this process.
#[derive(Debug, Default)]
pub struct InjectedFaults {
    /// By sender and receiver.
    directions: Mutex<BTreeMap<(Party, Party), Arc<Direction>>>,
    disks: Mutex<BTreeMap<NodeId, Arc<FaultSwitch>>>,
    /// For the requests of clients.
    pub rules: FaultRules,
}

impl InjectedFaults {
    /// The direction of a link that carries the traffic from `from` to `to`.
    pub(crate) fn direction(&self, from: Party, to: Party) -> Arc<Direction> {
        let key = (from, to);
        let mut directions = self.directions.lock();
        if !directions.contains_key(&key) {
            // Names and ids come from the network, so unused entries must not pile up.
            directions.retain(|_, known| Arc::strong_count(known) > 1 || known.is_faulty());
        }
        Arc::clone(directions.entry(key).or_default())
    }

    /// A route on which `near` applies the faults of both directions.
    pub fn route(&self, near: Party, far: Party) -> LinkRoute {
        let outbound = self.direction(near.clone(), far.clone());
        LinkRoute { outbound, inbound: self.direction(far, near) }
    }

    /// The route of a socket between nodes. Each applies only the faults of what it sends, so that
    /// a delay counts once, whether or not they share a process.
    pub(crate) fn socket_route(&self, near: NodeId, far: NodeId) -> LinkRoute {
        LinkRoute {
            outbound: self.direction(Party::Node(near), Party::Node(far)),
            ..LinkRoute::default()
        }
    }

    /// The route that the calls of `near` to `far` take in addition to that of all their traffic.
    /// A cut stops these connections in both directions, because a leader sends on its follower's
    /// replication stream without waiting for a request.
    pub(crate) fn dial_route(&self, near: NodeId, far: NodeId) -> LinkRoute {
        let calls = self.direction(Party::Dialer(near), Party::Node(far));
        LinkRoute { outbound: Arc::clone(&calls), inbound: calls }
    }

    /// The switch for the disk of a node's logs.
    pub fn disk(&self, node: NodeId) -> Arc<FaultSwitch> {
        Arc::clone(self.disks.lock().entry(node).or_default())
    }

    /// One line for each fault of a link or disk.
    pub fn describe(&self) -> Vec<String> {
        self.active().into_iter().map(|fault| fault.description).collect()
    }

    /// The faults of links and disks.
    pub fn active(&self) -> Vec<ActiveFault> {
        let mut faults = Vec::new();
        for ((from, to), direction) in self.directions.lock().iter() {
            let LinkCondition { cut, delay } = direction.condition();
            let cut = cut.map(|cut| match cut {
                Cut::Silent => format!("cut {}", from.link_to(to)),
                Cut::Reset => format!("cut {} (reset)", from.link_to(to)),
            });
            let slow = (!delay.is_zero())
                .then(|| format!("slow {from} -> {to} ({} ms)", delay.as_millis()));
            faults.extend(cut.into_iter().chain(slow).map(|description| ActiveFault {
                description,
                undo: Command::Heal { from: from.into(), to: to.into(), one_way: true },
            }));
        }
        for (node, switch) in self.disks.lock().iter() {
            let description = match switch.get() {
                Some(InjectedFault::Full) => format!("disk {node} full"),
                Some(InjectedFault::Slow(delay)) => {
                    format!("disk {node} slow ({} ms)", delay.as_millis())
                }
                Some(InjectedFault::Failing) => format!("disk {node} failing"),
                None => continue,
            };
            let node = NodeRef::Id(node.0);
            let fault = DiskFault::Ok;
            let undo = Command::Disk { node, fault, delay_ms: None };
            faults.push(ActiveFault { description, undo });
        }
        faults
    }

    /// Removes every fault and rule, and returns one line for each.
    pub fn clear(&self) -> Vec<String> {
        let mut lines = self.describe();
        for direction in self.directions.lock().values() {
            direction.change(|condition| *condition = LinkCondition::default());
        }
        for switch in self.disks.lock().values() {
            switch.set(None);
        }
        lines.extend(self.rules.remove(|_| true).iter().map(|name| format!("rule {name}")));
        lines
    }
}
