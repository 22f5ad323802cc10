//! A member of the Raft group, as the log records it.

use config::HostPort;
use protocol::ids::{DirectoryId, NodeId};
use serde::{Deserialize, Serialize};

/// A member's entry in the quorum's membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumMember {
    /// The node that runs it.
    pub node_id: NodeId,
    /// The id of its metadata directory, by which Kafka's tools name it.
    pub directory_id: DirectoryId,
    /// Its controller listener.
    pub address: HostPort,
}

/// openraft's test suite needs one.
#[cfg(test)]
impl Default for QuorumMember {
    fn default() -> QuorumMember {
        super::test_cluster::member(NodeId(0))
    }
}
