//! The cluster as clients on one listener see it: the brokers that have this listener, and
//! partitions whose leaders are reachable. It reads one image and changes nothing.

use std::collections::BTreeSet;

use config::HostPort;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex};
use raft::{AdvertisedListener, BrokerRegistration, MetadataImage, PartitionImage};

use crate::host::Host;
use crate::request::context::RequestContext;

/// The voters and the addresses of their controller listeners, by id.
pub fn controller_endpoints(host: &Host) -> impl Iterator<Item = (NodeId, HostPort)> {
    host.voters().into_iter().filter_map(|node| Some((node, host.peers.controller_address(node)?)))
}

/// The endpoints of the reachable ones among `leaders`, each once; −1 stands for none. They spare
/// a client that came to the wrong broker a metadata request (KIP-951).
pub fn leader_endpoints<E>(
    context: &RequestContext,
    leaders: impl Iterator<Item = i32>,
    endpoint: impl Fn(&BrokerRegistration, &AdvertisedListener) -> E,
) -> Vec<E> {
    let leaders: BTreeSet<i32> = leaders.filter(|leader| *leader >= 0).collect();
    if leaders.is_empty() {
        return Vec::new();
    }
    let image = context.broker.host.image();
    let brokers = ListenerView::new(&image, &context.listener_name).brokers();
    let led = brokers.filter(|(broker, _)| leaders.contains(&broker.id.0));
    led.map(|(broker, listener)| endpoint(broker, listener)).collect()
}

/// One image seen through one listener.
#[derive(Debug, Clone, Copy)]
pub struct ListenerView<'a> {
    image: &'a MetadataImage,
    listener: &'a str,
}

/// A partition as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisiblePartition {
    /// Why there is no reachable leader, if so.
    pub error: ErrorCode,
    /// The partition's index.
    pub index: i32,
    /// The leader; −1 if there is none that this listener reaches.
    pub leader_id: i32,
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// All replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that this listener does not reach.
    pub offline: Vec<i32>,
}

impl<'a> ListenerView<'a> {
    /// Views `image` through the listener of this name.
    pub fn new(image: &'a MetadataImage, listener: &'a str) -> ListenerView<'a> {
        ListenerView { image, listener }
    }

    /// The unfenced brokers that have this listener, by id.
    pub fn brokers(
        self,
    ) -> impl Iterator<Item = (&'a BrokerRegistration, &'a AdvertisedListener)> {
        self.image.cluster.unfenced().filter_map(move |broker| {
            let listener = broker.listener(self.listener)?;
            Some((&**broker, listener))
        })
    }

    /// The broker's endpoint, if it is unfenced and has this listener.
    pub fn reach(self, node: NodeId) -> Option<&'a AdvertisedListener> {
        let broker = self.image.cluster.broker(node).filter(|broker| !broker.fenced)?;
        broker.listener(self.listener)
    }

    /// The broker to name as controller: the quorum leader if it is reachable, else the first
    /// broker, since any broker forwards admin requests; −1 if there is none.
    pub fn controller_id(self, quorum_leader: Option<NodeId>) -> i32 {
        let leader = quorum_leader.filter(|leader| self.reach(*leader).is_some());
        leader
            .or_else(|| self.brokers().map(|(broker, _)| broker.id).next())
            .unwrap_or(NodeId::NONE)
            .0
    }

    /// The partition as seen through this listener.
    pub fn partition(self, index: PartitionIndex, partition: &PartitionImage) -> VisiblePartition {
        let leader = partition.leader.filter(|leader| self.reach(*leader).is_some());
        let error = match (partition.leader, leader) {
            (_, Some(_)) => ErrorCode::None,
            (Some(down), None) if self.is_up(down) => ErrorCode::ListenerNotFound,
            (_, None) => ErrorCode::LeaderNotAvailable,
        };
        let offline = partition.replicas.iter().filter(|replica| {
            self.reach(**replica).is_none()
                || partition.fault_of(**replica) == Some(raft::ReplicaFault::Offline)
        });
        VisiblePartition {
            error,
            index: index.0,
            leader_id: leader.unwrap_or(NodeId::NONE).0,
            leader_epoch: partition.leader_epoch.0,
            replicas: numbers(&partition.replicas),
            isr: numbers(&partition.isr),
            offline: offline.map(|replica| replica.0).collect(),
        }
    }

    fn is_up(self, node: NodeId) -> bool {
        self.image.cluster.broker(node).is_some_and(|broker| !broker.fenced)
    }
}

fn numbers(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests;
