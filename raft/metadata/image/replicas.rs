//! What a partition's replicas may do, given the ISR and the faults that they have reported.

use protocol::ids::NodeId;

use super::topics::PartitionImage;
use crate::metadata::records::{Eligibility, ReplicaFault, TruncationCause};

impl PartitionImage {
    /// Whether the broker holds a replica.
    pub fn is_replica(&self, broker: NodeId) -> bool {
        self.replicas.contains(&broker)
    }

    /// Whether the broker is in sync.
    pub fn is_in_sync(&self, broker: NodeId) -> bool {
        self.isr.contains(&broker)
    }

    /// The leader's id on the wire: −1 for none.
    pub fn leader_id(&self) -> NodeId {
        self.leader.unwrap_or(NodeId::NONE)
    }

    /// The fault that the broker has reported for its replica.
    pub fn fault_of(&self, broker: NodeId) -> Option<ReplicaFault> {
        self.eligibility.faults.iter().find(|(id, _)| *id == broker).map(|(_, fault)| *fault)
    }

    /// Whether the leader reports damage, which neither consumers nor followers can read past.
    pub fn has_damaged_leader(&self) -> bool {
        self.leader.and_then(|leader| self.fault_of(leader)) == Some(ReplicaFault::Damaged)
    }

    /// Whether the broker's replica is in sync and reports no fault, except a full disk.
    pub fn is_healthy(&self, broker: NodeId) -> bool {
        self.is_in_sync(broker) && (self.fault_of(broker).is_none() || self.has_full_disk(broker))
    }

    /// Whether the broker's replica can take the leadership over now.
    pub fn can_take_over(&self, broker: NodeId, is_active: impl Fn(NodeId) -> bool) -> bool {
        self.is_healthy(broker) && !self.has_full_disk(broker) && is_active(broker)
    }

    /// Whether the broker's replica can take over once its broker is active and it has caught up.
    /// After a restart of the cluster, both may be only a moment away. Damage is the only fault
    /// that does not clear by itself.
    pub fn can_take_over_later(&self, broker: NodeId) -> bool {
        self.is_replica(broker) && self.fault_of(broker) != Some(ReplicaFault::Damaged)
    }

    /// Why the broker's replica may truncate committed records to match its leader, if it may.
    pub fn truncation_cause(&self, broker: NodeId) -> Option<TruncationCause> {
        let mut listed = self.eligibility.may_truncate.iter();
        listed.find(|(id, _)| *id == broker).map(|(_, cause)| *cause)
    }

    /// Whether the broker's replica takes over if the leader lacks its committed records.
    pub fn may_replace_leader(&self, broker: NodeId) -> bool {
        self.is_replica(broker)
            && self.truncation_cause(broker).is_none()
            && matches!(
                self.fault_of(broker),
                None | Some(ReplicaFault::Damaged | ReplicaFault::DiskFull)
            )
    }

    /// The eligibility that lets all followers truncate committed records, because the leader's
    /// log no longer has them all.
    pub(crate) fn allowing_truncation(&self, cause: TruncationCause) -> Eligibility {
        let followers = self.replicas.iter().copied().filter(|id| self.leader != Some(*id));
        let with_cause = |id| (id, self.truncation_cause(id).map_or(cause, |old| old.max(cause)));
        Eligibility {
            may_truncate: followers.map(with_cause).collect(),
            ..self.eligibility.clone()
        }
    }

    /// Whether a replica that could serve clients may have keys that the source has deleted.
    pub fn may_keep_deleted_keys(&self) -> bool {
        self.history.may_lack_tombstones
            || self.isr.iter().chain(&self.leader).any(|member| self.key_repair.awaits(*member))
    }

    /// Whether a replica may lack committed records. An eligible one has them all.
    pub(crate) fn is_away(&self, broker: NodeId) -> bool {
        !self.is_in_sync(broker) && !self.eligibility.elr.contains(&broker)
    }

    /// Whether a replica is away, and could rejoin the ISR without comparing its keys.
    pub fn has_unrecorded_absence(&self) -> bool {
        self.replicas.iter().any(|id| self.is_away(*id) && !self.key_repair.awaits(*id))
    }

    /// Whether a follower still has to remove the keys that its leader has removed.
    pub fn is_behind_key_repair(&self, follower: NodeId) -> bool {
        self.key_repair.awaits(follower)
            && self.leader.is_some_and(|leader| !self.key_repair.awaits(leader))
    }

    /// Whether no fault keeps the broker's replica out of the ISR. A damaged replica may join only
    /// if the leader is damaged too. Keys that the leader has removed must not come back with it,
    /// but it cannot compare them with a damaged leader, which needs it for its own repair.
    pub fn may_join_isr(&self, broker: NodeId) -> bool {
        if self.is_behind_key_repair(broker) && !self.has_damaged_leader() {
            return false;
        }

        match self.fault_of(broker) {
            None | Some(ReplicaFault::DiskFull) => true,
            Some(ReplicaFault::Offline | ReplicaFault::Incomplete) => false,
            Some(ReplicaFault::Damaged) => self.has_damaged_leader(),
        }
    }
}
