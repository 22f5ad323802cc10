//! Leader election and eligibility (KIP-966). Every change of replicas, ISR or leader passes
//! through [`MetadataImage::settle`].
//!
//! A leader stays while it can. Otherwise the first of these that can lead is elected:
//!
//! 1. a member of the ISR;
//! 2. if the ISR is empty, an eligible leader replica;
//! 3. if there are none either, the best last known one: records that it had not synced may be
//!    lost;
//! 4. if unclean elections are allowed, the most complete replica, once all that can lead have
//!    reported where their logs end.
//!
//! A mirror partition has one more resort, which `survivors.rs` explains.
//!
//! Unlike Kafka, step 3 passes over a replica that has lost its disk or reports lost records: the
//! others would truncate their logs to match.
//!
//! An unclean election that an operator requests is step 4 without that exception. It compares all
//! running replicas by their logs, also damaged ones and those that report lost records.
//!
//! Only step 4 gives up committed records. After any other, a follower that has more of them than
//! its leader reports it, and the leader is replaced.

use std::cmp::Reverse;

use protocol::ids::{NodeId, Offset, TopicIdPartition};

use crate::metadata::image::{MetadataImage, PartitionImage, Site, TopicImage, UNCLEAN_ELECTION};
use crate::metadata::internal_topics::MIRROR_STATE;
use crate::metadata::records::{
    LastKnownReplica, PartitionChange, ReplicaFault, ResourceKind, TruncationCause,
};
use crate::{MirrorDesired, MirrorRole};

/// A broker's new status, which the image does not show yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerStatus {
    /// It may lead and join ISRs from now on.
    Active(NodeId),
    /// It has restarted and lost nothing: it stays in sync, but does not lead until it is active.
    Restarted(NodeId),
    /// It is fenced or shutting down: it leaves the ISR, and may stay eligible.
    Inactive(NodeId),
    /// It may have lost records: it leaves the ISR and the ELR.
    Unclean(NodeId),
    /// As `Unclean`, and it has another disk.
    Emptied(NodeId),
}

impl MetadataImage {
    /// Completes a change of a partition with the ISR, the eligible replicas and the leader that
    /// follow from it and from `status`. Returns `None` if nothing changes. The leader epoch rises
    /// if `requested` names a leader, even the current one, or if the set of replicas changes.
    pub(crate) fn settle(
        &self,
        requested: PartitionChange,
        status: Option<BrokerStatus>,
    ) -> Option<PartitionChange> {
        let mut draft = Draft::new(self, &requested, status)?;
        draft.elect();
        draft.into_change(requested)
    }

    /// The unclean election that an operator requests: the most complete running replica leads,
    /// unless a clean election is possible.
    pub(super) fn settle_uncleanly(&self, requested: PartitionChange) -> Option<PartitionChange> {
        let mut draft = Draft::new(self, &requested, None)?;
        draft.elect();
        draft.requester = Requester::Operator;
        draft.elect_uncleanly(|_, _| true);
        draft.into_change(requested)
    }

    /// The unclean election that a topic allows, however many replicas are missing.
    pub(super) fn settle_without_missing(
        &self,
        partition_id: TopicIdPartition,
    ) -> Option<PartitionChange> {
        let requested = PartitionChange::new(partition_id.topic_id, partition_id.partition);
        let mut draft = Draft::new(self, &requested, None)?;
        draft.elect_uncleanly_if_allowed();
        draft.into_change(requested).filter(|change| change.leader.is_some())
    }

    /// The brokers whose reports an operator's unclean election still waits for.
    pub fn missing_log_ends(&self, partition_id: TopicIdPartition) -> Vec<NodeId> {
        let unchanged = PartitionChange::new(partition_id.topic_id, partition_id.partition);
        let draft = Draft::new(self, &unchanged, None).filter(|draft| draft.next.leader.is_none());
        let draft = draft.map(|draft| Draft { requester: Requester::Operator, ..draft });
        draft.map(|draft| draft.unreported(|_| true)).unwrap_or_default()
    }

    /// Elects the most complete survivor that has reported its log's end, if there is one.
    pub(super) fn settle_with_survivor(
        &self,
        partition_id: TopicIdPartition,
        is_stopping: bool,
    ) -> Option<PartitionChange> {
        let requested = PartitionChange::new(partition_id.topic_id, partition_id.partition);
        let mut draft = Draft::new(self, &requested, None)?;
        let next = &draft.next;
        // A replica that has missed a mirror's truncation still has the discarded records. Below
        // the verified end of a swap are records that clients wrote here.
        let is_candidate = |id| {
            next.eligibility
                .log_end_of(id)
                .is_some_and(|end| end.offset >= next.history.verified_end)
                && next.truncation_cause(id) != Some(TruncationCause::Mirror)
        };
        let is_survivor = |id| next.eligibility.survivors.contains(&id);
        draft.electable(|id| is_survivor(id) && is_candidate(id)).next()?;
        // A replica on a new disk may have copied more than the survivors have.
        let leader = draft.most_complete(|id| {
            is_candidate(id) && (is_survivor(id) || (draft.has_lost_disk(id) && !draft.is_new(id)))
        })?;
        debug_assert!(
            self.is_only_a_copy(draft.topic, draft.before),
            "a survivor leads only where it lacks no acknowledged write"
        );
        draft.lead_in_place_of_eligible(leader);
        let others = draft.next.replicas.iter().copied().filter(|id| *id != leader);
        draft.next.eligibility.passed_over = others.collect();
        if is_stopping {
            draft.next.eligibility = draft.next.giving_up_passed_over();
        }
        draft.into_change(requested)
    }

    /// Replaces a leader that lacks committed records which `reporter` has. The reporter becomes
    /// the last resort in its place: it may lack later records, which the others would report too.
    pub(super) fn replace_incomplete_leader(
        &self,
        partition_id: TopicIdPartition,
        reporter: NodeId,
    ) -> Option<PartitionChange> {
        let partition = self.logs().partition(partition_id)?;
        let broker = self.cluster.broker(reporter)?;
        let leader = partition.leader?;
        let requested = PartitionChange::new(partition_id.topic_id, partition_id.partition);
        let mut draft = Draft::new(self, &requested, Some(BrokerStatus::Unclean(leader)))?;

        if partition.eligibility.passed_over.contains(&reporter)
            && self.is_only_a_copy(draft.topic, partition)
        {
            // The whole ISR has copied from the survivor, so no member has more. The report is
            // repeated until the reporter can lead.
            draft.electable(|id| id == reporter).next()?;
            draft.lead_in_place_of_eligible(reporter);
            return draft.into_change(requested);
        }

        let last_known = &mut draft.next.eligibility.last_known_elr;
        last_known.retain(|known| known.broker != leader);
        if partition.is_in_sync(reporter) {
            draft.next.leader = Some(reporter);
        } else if !last_known.iter().any(|known| known.broker == reporter) {
            last_known
                .push(LastKnownReplica { broker: reporter, directory_id: broker.directory_id });
        }

        draft.elect();
        draft.into_change(requested)
    }

    /// Whether a topic allows leaders that may lack committed records. A replacement does:
    /// nobody reads it, and its logs are verified before they are swapped.
    pub(super) fn is_unclean_allowed(&self, topic: &TopicImage) -> bool {
        let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
        let default = self.configs.get(ResourceKind::Broker, "", UNCLEAN_ELECTION);
        let default = default.map_or(self.allows_unclean_by_default, is_true);
        let own = self.configs.topic_overrides(&topic.name, default);
        topic.policy.replaces.is_some()
            || own.get(UNCLEAN_ELECTION).map_or(default, |value| is_true(value))
    }
}

/// The initiator of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requester {
    Controller,
    /// An operator has accepted that records are lost.
    Operator,
}

/// A partition while its next state is worked out.
struct Draft<'a> {
    image: &'a MetadataImage,
    topic: &'a TopicImage,
    status: Option<BrokerStatus>,
    requester: Requester,
    before: &'a PartitionImage,
    next: PartitionImage,
}

impl<'a> Draft<'a> {
    fn new(
        image: &'a MetadataImage,
        requested: &PartitionChange,
        status: Option<BrokerStatus>,
    ) -> Option<Self> {
        let topic = image.logs().by_id(requested.topic_id)?;
        let before = topic.partitions.get(&requested.partition)?;
        let mut next = PartitionImage::clone(before);
        next.apply(requested);
        next.eligibility.faults.retain(|(id, _)| next.replicas.contains(id));

        let requester = Requester::Controller;
        let mut draft = Draft { image, topic, status, requester, before, next };
        let isr = draft.next.isr.iter().copied();
        draft.next.isr = isr.filter(|id| draft.stays_in_sync(*id)).collect();
        draft.track_former_members();

        if let Some(
            BrokerStatus::Restarted(broker)
            | BrokerStatus::Unclean(broker)
            | BrokerStatus::Emptied(broker),
        ) = status
        {
            draft.next.eligibility.log_ends.retain(|(id, _)| *id != broker);
        }
        Some(draft)
    }

    fn stays_in_sync(&self, id: NodeId) -> bool {
        self.next.is_replica(id)
            && self.status != Some(BrokerStatus::Inactive(id))
            && !self.is_unclean(id)
            && match self.next.fault_of(id) {
                None | Some(ReplicaFault::DiskFull) => true,
                Some(ReplicaFault::Offline) => false,
                Some(ReplicaFault::Incomplete) => !self.is_incomplete(id) && self.next.isr == [id],
                Some(ReplicaFault::Damaged) => !self.can_spare(id),
            }
    }

    /// Whether a damaged member may leave the ISR to be repaired: a healthy one stays, and
    /// `min.insync.replicas` is still met, unless that needs all replicas. If several are damaged,
    /// the first ones leave.
    fn can_spare(&self, damaged: NodeId) -> bool {
        let next = &self.next;
        let healthy = self.healthy_members();
        let later = next.isr.iter().copied().skip_while(|id| *id != damaged).skip(1);
        let remaining_damaged = later
            .filter(|id| self.is_active(*id) && next.fault_of(*id) == Some(ReplicaFault::Damaged));
        let min_isr = self.image.min_isr(self.topic, next);
        healthy > 0
            && (min_isr >= next.replicas.len() || healthy + remaining_damaged.count() >= min_isr)
    }

    fn healthy_members(&self) -> usize {
        let next = &self.next;
        next.isr.iter().filter(|id| next.can_take_over(**id, |id| self.is_active(id))).count()
    }

    /// Sorts the replicas that were in sync or eligible, and are not in sync now, into the ELR and
    /// the last known ELR.
    fn track_former_members(&mut self) {
        let before = self.before;
        let next = &self.next;
        let is_outside = |id: &NodeId| next.is_replica(*id) && !next.is_in_sync(*id);
        let former = before.isr.iter().chain(&before.eligibility.elr).copied().filter(is_outside);
        let (doubtful, elr): (Vec<NodeId>, Vec<NodeId>) = former.partition(|id| {
            self.is_unclean(*id) || next.fault_of(*id) == Some(ReplicaFault::Incomplete)
        });
        let with_directory = |id: &NodeId| {
            let directory_id = self.image.cluster.broker(*id)?.directory_id;
            Some(LastKnownReplica { broker: *id, directory_id })
        };
        let last_in_sync = before.isr.iter().filter(|_| next.isr.is_empty());
        // The last leader stays first. Behind it, a replica that left later has more records.
        let earlier = &before.eligibility.last_known_elr;
        let mut last_known: Vec<LastKnownReplica> = Vec::new();
        for replica in last_in_sync
            .filter_map(with_directory)
            .chain(earlier.iter().copied().take(usize::from(before.isr.is_empty())))
            .chain(doubtful.iter().filter_map(with_directory))
            .chain(earlier.iter().copied())
        {
            let is_listed = last_known.iter().any(|known| known.broker == replica.broker);
            if is_outside(&replica.broker) && !is_listed {
                last_known.push(replica);
            }
        }
        self.next.eligibility.elr = elr;
        self.next.eligibility.last_known_elr = last_known;
        if let Some(BrokerStatus::Emptied(id)) = self.status
            && !self.next.eligibility.emptied.contains(&id)
        {
            self.next.eligibility.emptied.push(id);
        }
    }

    fn is_unclean(&self, id: NodeId) -> bool {
        [Some(BrokerStatus::Unclean(id)), Some(BrokerStatus::Emptied(id))].contains(&self.status)
    }

    /// Whether a leader's fault is a reason to hand over to another replica.
    fn should_step_down(&self, leader: NodeId) -> bool {
        match self.next.fault_of(leader) {
            Some(ReplicaFault::Damaged) => {
                self.electable(|id| self.next.is_healthy(id)).next().is_some()
            }
            Some(ReplicaFault::DiskFull) => self.healthy_members() > 0,
            Some(ReplicaFault::Offline | ReplicaFault::Incomplete) | None => false,
        }
    }

    fn elect(&mut self) {
        let next = &self.next;
        let current = next.leader.filter(|id| {
            next.is_in_sync(*id) && self.can_lead(*id) && !self.should_step_down(*id)
        });
        self.next.leader = current.or_else(|| self.best(|id| next.is_in_sync(id)));
        if self.next.isr.is_empty()
            && let Some(leader) = self.best_former_member()
        {
            self.lead_alone(leader);
        }
        if self.next.leader.is_some() {
            return;
        }
        let replicas = &self.next.replicas;
        if replicas.iter().all(|id| self.has_lost_disk(*id)) && self.can_be_copied_again() {
            self.elect_uncleanly(|_, _| true);
        } else if replicas.iter().filter(|id| !self.is_active(**id)).count() <= 1 {
            // If more than the last leader is missing, the cluster may be restarting. The
            // controller then gives the others some time.
            self.elect_uncleanly_if_allowed();
        }
    }

    fn elect_uncleanly_if_allowed(&mut self) {
        if self.image.is_unclean_allowed(self.topic)
            // After a rebuild of the quorum, the first replica to start may be an old backup.
            && self.next.eligibility.awaited.is_empty()
            // Only an operator may choose among replicas that can all be empty.
            && self.electable(|id| !self.has_lost_disk(id) && !self.is_new(id)).next().is_some()
        {
            self.elect_uncleanly(|draft, id| !draft.is_new(id));
        }
    }

    /// Whether a mirror restores what an empty replica lacks. Any other partition waits for an
    /// operator, because the disk may merely be unmounted. The mirrors' states are worked out
    /// again, and nothing is copied without them. Forwarded writes were acknowledged as being
    /// here, and their source may be gone.
    fn can_be_copied_again(&self) -> bool {
        if self.topic.policy.writes == Site::Source {
            return false;
        }
        &*self.topic.name == MIRROR_STATE
            || matches!(
                self.topic.mirror_role(&self.next),
                MirrorRole::Mirroring { desired, .. } if desired != MirrorDesired::Stopped
            )
    }

    /// The most complete replica, once all that are awaited have reported, and so has one that
    /// still has the disk from before the rebuild of the quorum.
    fn best_after_rebuild(&self) -> Option<NodeId> {
        let eligibility = &self.next.eligibility;
        let has_reported = |id: NodeId| self.can_lead(id) && eligibility.log_end_of(id).is_some();
        let is_gone =
            |id: NodeId| self.image.cluster.broker(id).is_none() || self.is_incomplete(id);
        let mut last_known = eligibility.last_known_elr.iter().map(|known| known.broker);
        let is_ready = eligibility.awaited.iter().all(|id| has_reported(*id) || is_gone(*id))
            && last_known.any(|id| has_reported(id) && !self.has_lost_disk(id));
        self.most_complete(has_reported).filter(|_| is_ready)
    }

    fn best_former_member(&self) -> Option<NodeId> {
        let eligibility = &self.next.eligibility;
        if !eligibility.awaited.is_empty() {
            return self.best_after_rebuild();
        }
        if !eligibility.elr.is_empty() {
            return self.best(|id| eligibility.elr.contains(&id));
        }
        let mut last_known = eligibility.last_known_elr.iter().map(|known| known.broker);
        let best = last_known.find(|id| !self.has_lost_disk(*id) && !self.is_incomplete(*id));
        best.filter(|id| self.can_lead(*id))
    }

    /// Gives a leaderless partition the most complete leader that `accepts` allows. The other
    /// replicas will drop what it lacks.
    fn elect_uncleanly(&mut self, accepts: impl Fn(&Self, NodeId) -> bool) {
        if self.next.leader.is_none()
            && self.unreported(|id| accepts(self, id)).is_empty()
            && let Some(leader) = self.most_complete(|id| accepts(self, id))
        {
            self.lead_in_place_of_eligible(leader);
            self.next.eligibility =
                self.next.allowing_truncation(TruncationCause::UncleanElection);
        }
    }

    fn lead_in_place_of_eligible(&mut self, leader: NodeId) {
        self.next.eligibility.elr.clear();
        self.next.eligibility.last_known_elr.clear();
        self.lead_alone(leader);
    }

    fn lead_alone(&mut self, leader: NodeId) {
        self.next.leader = Some(leader);
        self.next.isr = vec![leader];
        self.next.eligibility.elr.retain(|id| *id != leader);
        self.next.eligibility.last_known_elr.retain(|known| known.broker != leader);
    }

    /// The selected replicas that can lead.
    fn electable(&self, selects: impl Fn(NodeId) -> bool) -> impl Iterator<Item = NodeId> {
        self.next.replicas.iter().copied().filter(move |id| selects(*id) && self.can_lead(*id))
    }

    /// The selected replicas whose log ends must be known before they can be compared.
    fn unreported(&self, selects: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut electable: Vec<_> = self.electable(selects).collect();
        let has_choice = electable.len() > 1;
        electable.retain(|id| has_choice && self.next.eligibility.log_end_of(*id).is_none());
        electable
    }

    /// The first of the selected replicas that can lead, preferably one with most records.
    fn best(&self, selects: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        self.electable(selects).min_by_key(|id| self.preference(*id))
    }

    /// A sort key from what a replica's history says about its log; lower is better.
    fn preference(&self, id: NodeId) -> impl Ord {
        let last_known = &self.next.eligibility.last_known_elr;
        let rank = last_known.iter().position(|known| known.broker == id);
        let is_full = self.next.has_full_disk(id);
        let has_fault = self.next.fault_of(id).is_some() && !is_full;
        (self.has_lost_disk(id), rank.unwrap_or(usize::MAX), self.is_new(id), has_fault, is_full)
    }

    /// Like [`Self::best`], but by the replicas' reports: undamaged first, then the newest epoch,
    /// then the highest offset. A copy that was never finished is not preferred to a damaged log,
    /// which may lack only one batch. For an operator, who can have that batch repaired or give it
    /// up, damage only decides between logs with the same end.
    fn most_complete(&self, selects: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let end = |id| self.next.eligibility.log_end_of(id);
        let is_empty = |id| end(id).is_none_or(|end| end.offset == Offset::ZERO);
        let is_damaged = |id| self.next.fault_of(id) == Some(ReplicaFault::Damaged);
        let rank = |id: &NodeId| {
            // The records that a mirror has discarded often have the newest epoch.
            let has_discarded = self.next.truncation_cause(*id) == Some(TruncationCause::Mirror);
            (
                is_empty(*id),
                has_discarded,
                Reverse(end(*id)),
                is_damaged(*id),
                self.preference(*id),
            )
        };
        if self.requester == Requester::Operator {
            return self.electable(selects).min_by_key(rank);
        }
        let undamaged = self.electable(|id| selects(id) && !is_damaged(id)).min_by_key(rank);
        undamaged
            .filter(|id| !is_empty(*id) && !self.has_lost_disk(*id) && !self.is_new(*id))
            .or_else(|| self.electable(&selects).min_by_key(rank))
    }

    /// Whether a reassignment adds the replica, and it may not have caught up yet.
    fn is_new(&self, id: NodeId) -> bool {
        self.next.adding().contains(&id)
            && !self.next.is_in_sync(id)
            && !self.next.eligibility.last_known_elr.iter().any(|known| known.broker == id)
    }

    fn can_lead(&self, id: NodeId) -> bool {
        self.is_active(id)
            && self.next.fault_of(id) != Some(ReplicaFault::Offline)
            && !self.is_incomplete(id)
    }

    fn is_active(&self, id: NodeId) -> bool {
        use BrokerStatus::{Active, Emptied, Inactive, Restarted, Unclean};
        match self.status {
            Some(Active(broker)) if broker == id => true,
            Some(Restarted(node) | Inactive(node) | Unclean(node) | Emptied(node))
                if node == id =>
            {
                false
            }
            Some(_) | None => self.image.cluster.is_active(id),
        }
    }

    /// Whether a replica is barred from leading because it has lost records. A mirror copies them
    /// from its source again, but only if no other replica here may have them. Any other replica
    /// needs an operator's election.
    fn is_incomplete(&self, id: NodeId) -> bool {
        let has_lost_records = |id| self.next.fault_of(id) == Some(ReplicaFault::Incomplete);
        let last_known = self.next.eligibility.last_known_elr.iter().map(|known| known.broker);
        let mut former = last_known.chain(self.next.eligibility.elr.iter().copied());
        if !has_lost_records(id) || self.requester == Requester::Operator {
            return false;
        }
        if self.topic.mirror_role(&self.next).is_read_only() {
            return former.any(|other| !has_lost_records(other) && !self.has_lost_disk(other));
        }
        // A leader that was elected in spite of its loss has yet to withdraw the report.
        let before = self.before;
        before.leader != Some(id) || before.fault_of(id) != Some(ReplicaFault::Incomplete)
    }

    /// Whether a replica's broker is no longer registered with the directory that had its log.
    fn has_lost_disk(&self, id: NodeId) -> bool {
        let eligibility = &self.next.eligibility;
        match eligibility.last_known_elr.iter().find(|known| known.broker == id) {
            Some(known) => {
                let broker = self.image.cluster.broker(id);
                broker.is_none_or(|broker| broker.directory_id != known.directory_id)
            }
            None => eligibility.emptied.contains(&id),
        }
    }

    /// Completes a reassignment that is ready, which may remove the leader.
    fn complete_reassignment(&mut self) {
        if self.next.is_reassignment_ready(|id| self.is_active(id)) {
            self.next.remove_old_replicas();
            self.elect();
        }
    }

    /// The replicas that have left the ISR since the partition became a copy, and have their logs.
    fn survivors(&self) -> Vec<NodeId> {
        let before = self.before;
        let next = &self.next;
        if !self.image.is_only_a_copy(self.topic, next) {
            return Vec::new();
        }
        let survives = |id: &NodeId| {
            (before.is_in_sync(*id) || before.eligibility.survivors.contains(id))
                && !next.is_in_sync(*id)
                && !next.eligibility.emptied.contains(id)
        };
        next.replicas.iter().copied().filter(survives).collect()
    }

    fn into_change(mut self, requested: PartitionChange) -> Option<PartitionChange> {
        self.complete_reassignment();
        self.next.eligibility.survivors = self.survivors();
        debug_assert!(
            !self.next.isr.iter().chain(&self.next.eligibility.elr).any(|id| self.is_unclean(*id)),
            "a replica that may have lost records is neither in sync nor eligible"
        );
        let Draft { image, topic, status, before, mut next, .. } = self;
        if image.may_commit(topic, &next) {
            next.eligibility.elr.clear();
            // After a power cut, the rest of the ISR may be dead or turn out incomplete. Those
            // that left it remain the last resort until a leader changes the ISR or a broker
            // becomes inactive.
            if requested.isr.is_some() || matches!(status, Some(BrokerStatus::Inactive(_))) {
                next.eligibility.last_known_elr.clear();
            }
        }
        next.eligibility.emptied.retain(|id| next.replicas.contains(id) && !next.isr.contains(id));
        next.eligibility
            .passed_over
            .retain(|id| next.replicas.contains(id) && !next.isr.contains(id));
        next.eligibility.may_truncate.retain(|(id, _)| next.replicas.contains(id));
        next.eligibility
            .log_ends
            .retain(|(id, _)| next.leader.is_none() && next.replicas.contains(id));
        next.eligibility.awaited.retain(|id| next.leader.is_none() && next.replicas.contains(id));
        next.eligibility
            .from_before_rebuild
            .retain(|id| next.replicas.contains(id) && !next.isr.contains(id));
        let has_other_replicas = next.replicas.len() != before.replicas.len()
            || !next.replicas.iter().all(|id| before.is_replica(*id));
        let change = PartitionChange {
            replicas: (next.replicas != before.replicas).then_some(next.replicas),
            isr: (next.isr != before.isr).then_some(next.isr),
            leader: (next.leader != before.leader
                || requested.leader.is_some()
                || has_other_replicas)
                .then_some(next.leader),
            eligibility: (next.eligibility != before.eligibility).then_some(next.eligibility),
            reassignment: (next.reassignment != before.reassignment).then_some(next.reassignment),
            ..requested
        };
        (!change.is_empty()).then_some(change)
    }
}
