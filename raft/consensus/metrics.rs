//! A member's state and log positions: openraft's metrics in our types.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::NodeId;

use super::member::QuorumMember;
use super::proposer::LogIndex;
use super::raft_id::RaftId;
use super::type_config::TypeConfig;

/// A member's state and log positions. An index is `None` while there is no such entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    /// The term, from 1 once there was an election.
    pub term: u64,
    /// The leader's node, if known.
    pub leader: Option<NodeId>,
    /// The leader as a member, if known.
    pub leader_member: Option<RaftId>,
    /// The last entry in the log.
    pub last: Option<LogIndex>,
    /// The last entry known to be committed.
    pub committed: Option<LogIndex>,
    /// The last entry applied to the image.
    pub applied: Option<LogIndex>,
    /// The last entry in a snapshot.
    pub snapshot: Option<LogIndex>,
    /// The last entry purged from the log.
    pub purged: Option<LogIndex>,
    /// Members that vote; during a change, those that vote after it.
    pub voters: BTreeSet<RaftId>,
    /// Every member. All are voters, except during a change.
    pub members: BTreeMap<RaftId, QuorumMember>,
    /// The entry that last changed the members.
    pub members_index: Option<LogIndex>,
    /// Whether a change of the members has begun and not ended.
    pub is_changing: bool,
    /// On the leader: the last entry each member is known to hold. Empty elsewhere.
    pub matched: BTreeMap<RaftId, Option<LogIndex>>,
}

impl Metrics {
    /// The members in [`Metrics::voters`]. No two have the same node.
    pub fn voting_members(&self) -> impl Iterator<Item = (RaftId, &QuorumMember)> {
        self.voters.iter().filter_map(|id| Some((*id, self.members.get(id)?)))
    }

    pub(crate) fn from_raft(metrics: &openraft::RaftMetrics<TypeConfig>) -> Metrics {
        let membership = metrics.membership_config.membership();
        let sets = membership.get_joint_config();
        let replication = metrics.replication.iter().flatten();
        Metrics {
            term: metrics.current_term,
            leader: metrics.current_leader.and_then(|id| Some(membership.get_node(&id)?.node_id)),
            leader_member: metrics.current_leader,
            last: metrics.last_log_index.map(LogIndex),
            committed: metrics.local_committed.map(|id| LogIndex(id.index)),
            applied: metrics.last_applied.map(|id| LogIndex(id.index)),
            snapshot: metrics.snapshot.map(|id| LogIndex(id.index)),
            purged: metrics.purged.map(|id| LogIndex(id.index)),
            voters: sets.last().cloned().unwrap_or_default(),
            members: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            members_index: metrics.membership_config.log_id().map(|id| LogIndex(id.index)),
            is_changing: sets.len() > 1 || membership.non_write_voter_ids().next().is_some(),
            matched: replication
                .map(|(id, last)| (*id, last.map(|last| LogIndex(last.index))))
                .collect(),
        }
    }
}
