//! Crashes, stops, starts and freezes the nodes of this process: each by one command at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chaos_api::{Error, ErrorKind, NodeInfo, NodeRef, NodeState};
use futures_util::future::join_all;
use net::task;
use protocol::ids::NodeId;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::resolve;
use crate::process::cluster::{self, ClusterHandle, ClusterMember};

/// How long a started node may take to register, beyond the session of its last incarnation.
const REGISTRATION_WAIT: Duration = Duration::from_secs(5);

/// A command's action on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    Crash,
    Stop,
    Start,
    Restart,
    Freeze,
    Thaw,
}

impl NodeAction {
    fn applies_to(self, state: NodeState) -> bool {
        match self {
            NodeAction::Crash | NodeAction::Stop => state != NodeState::Down,
            NodeAction::Start => state == NodeState::Down,
            NodeAction::Restart => true,
            NodeAction::Freeze => state == NodeState::Running,
            NodeAction::Thaw => state == NodeState::Frozen,
        }
    }
}

/// The nodes of one cluster, as commands see them.
#[derive(Debug)]
pub struct Nodes {
    cluster: ClusterHandle,
    runtime: Handle,
    /// One lock per node, held while changing it: a start must not overtake the stop before it.
    turns: parking_lot::Mutex<BTreeMap<NodeId, Arc<Mutex<()>>>>,
    is_closed: AtomicBool,
}

impl Nodes {
    /// Node actions will run on the current runtime.
    pub fn new(cluster: ClusterHandle) -> Nodes {
        let turns = parking_lot::Mutex::default();
        Nodes { cluster, runtime: Handle::current(), turns, is_closed: AtomicBool::new(false) }
    }

    /// Refuses further changes, and waits for those in progress.
    pub async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        drop(self.take_turns(&self.cluster.node_ids()).await);
    }

    /// Always in the order of the ids, so that two commands cannot deadlock.
    async fn take_turns(&self, ids: &[NodeId]) -> Vec<OwnedMutexGuard<()>> {
        let mut taken = Vec::new();
        for id in self.cluster.node_ids() {
            if ids.contains(&id) {
                let turn = Arc::clone(self.turns.lock().entry(id).or_default());
                taken.push(turn.lock_owned().await);
            }
        }
        taken
    }

    /// Applies `action`, and returns the paths of the nodes that it changed.
    pub async fn apply(&self, action: NodeAction, node: &NodeRef) -> Result<Vec<String>, Error> {
        let named = resolve::in_process(&self.cluster, node).await?;
        let changed = self.change(action, named.clone()).await?;
        if changed.is_empty() {
            let members = self.cluster.members();
            let states = members.iter().filter(|(id, _)| named.contains(id));
            let states = states.map(|(id, node)| format!("node {id} is {:?}", state_of(node)));
            let kind = if *node == NodeRef::All { ErrorKind::NoMatch } else { ErrorKind::Failed };
            let states = states.collect::<Vec<_>>().join(", ");
            return Err(kind.because(format!("nothing to {action:?}: {states}").to_lowercase()));
        }
        if matches!(action, NodeAction::Start | NodeAction::Restart) {
            join_all(changed.iter().map(|id| self.wait_until_registered(*id))).await;
        }
        Ok(changed.iter().map(|id| format!("node/{id}")).collect())
    }

    /// Thaws and starts every node that needs it, and returns what was wrong with them.
    pub async fn revive(&self) -> Result<Vec<String>, Error> {
        let thawed = self.change(NodeAction::Thaw, self.cluster.node_ids()).await?;
        let started = self.change(NodeAction::Start, self.cluster.node_ids()).await?;
        let thawed = thawed.iter().map(|id| format!("node/{id} frozen"));
        Ok(thawed.chain(started.iter().map(|id| format!("node/{id} down"))).collect())
    }

    /// All nodes of this process.
    pub async fn describe(&self) -> Vec<NodeInfo> {
        let mut nodes = Vec::new();
        for (id, node) in self.cluster.members() {
            nodes.push(NodeInfo {
                id: id.0,
                state: state_of(&node),
                address: node.address.as_ref().map(ToString::to_string),
                voter: node.broker().map_or(node.config.roles.controller, |broker| {
                    broker.host.voters().contains(&id)
                }),
                failure: self.cluster.why_ended(id).await,
            });
        }
        nodes
    }

    /// Applies `action` to those of `ids` whose state allows it, and returns them.
    async fn change(
        &self,
        action: NodeAction,
        mut ids: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, Error> {
        let turns = self.take_turns(&ids).await;
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(ErrorKind::Failed.because("the cluster is shutting down"));
        }
        let cluster = self.cluster.clone();
        let members = self.cluster.members();
        ids.retain(|id| members.get(id).is_some_and(|node| action.applies_to(state_of(node))));
        // In a task, so that a caller that gives up leaves no node half stopped.
        let changing = task::spawn_on(&self.runtime, async move {
            let _turns = turns;
            if matches!(action, NodeAction::Stop | NodeAction::Restart) {
                cluster.stop_nodes(&ids, cluster.stop_scope(&ids)).await;
            }
            let results = join_all(ids.iter().map(|id| change_one(&cluster, action, *id))).await;
            results.into_iter().collect::<Result<(), Error>>().map(|()| ids)
        });
        changing.await.map_err(|_| ErrorKind::Failed.because("the cluster has ended"))?
    }

    /// Best effort: other faults may keep the node from registering.
    async fn wait_until_registered(&self, id: NodeId) {
        let members = self.cluster.members();
        let Some(member) = members.get(&id) else { return };
        let config = &member.config;
        let node = member.broker();
        let voters = node.as_ref().map(|node| node.host.voters()).unwrap_or_default();
        let absent = voters
            .iter()
            .filter_map(|voter| members.get(voter))
            .filter(|voter| state_of(voter) != NodeState::Running)
            .count();
        if config.roles.broker && absent * 2 < voters.len() {
            let timeout = config.timing.broker_session + REGISTRATION_WAIT;
            cluster::wait_until_ready(node.as_slice(), timeout).await;
        }
    }
}

async fn change_one(cluster: &ClusterHandle, action: NodeAction, id: NodeId) -> Result<(), Error> {
    let runtimes = cluster.brokers().get(&id).map(|node| node.host.runtimes.clone());
    match (action, runtimes) {
        (NodeAction::Crash, _) => cluster.crash_node(id).await,
        (NodeAction::Start | NodeAction::Restart, _) => {
            // A node that has just failed may still be releasing its files.
            cluster.crash_node(id).await;
            cluster.start_node(id).await.map_err(|why| {
                ErrorKind::Failed.because(format!("node {id} did not start: {why}"))
            })?;
        }
        (NodeAction::Freeze, Some(runtimes)) => {
            if !runtimes.freeze().await {
                return Err(ErrorKind::Failed.because("a simulated node cannot be frozen"));
            }
        }
        (NodeAction::Thaw, Some(runtimes)) => runtimes.thaw(),
        (NodeAction::Stop, _) | (NodeAction::Freeze | NodeAction::Thaw, None) => {}
    }
    Ok(())
}

fn state_of(node: &ClusterMember) -> NodeState {
    match node.broker() {
        Some(broker) if broker.host.runtimes.is_frozen() => NodeState::Frozen,
        Some(_) => NodeState::Running,
        None => NodeState::Down,
    }
}
