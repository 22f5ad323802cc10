//! Partitions: elections, the in-sync replicas, leader epochs.
//!
//! Owns which replicas lead and are in sync, and every reason for a new leader epoch. Leaders come
//! from the ISR, unless `unclean.leader.election.enable` allows others.

mod elections;
mod reassignments;

use std::collections::BTreeSet;

use mirror::epochs;
use protocol::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, PartitionIndex, TopicId, TopicIdPartition,
};
use protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, BumpLeaderEpochsRequest,
    BumpLeaderEpochsResponse, alter_partition_request, alter_partition_response,
    bump_leader_epochs_request, bump_leader_epochs_response,
};

use crate::decision::Decision;
use crate::error::Error;
use crate::image::{MetadataImage, PartitionImage, TopicImage};
use crate::records::{MetadataRecord, PartitionChange, ResourceKind};

pub use elections::ELECTIONS_MAX;

/// The setting that allows leaders from outside the ISR.
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// A broker's new status, which its partitions have to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerStatus {
    /// It may lead and join ISRs from now on.
    Active(NodeId),
    /// It gives up its leaderships and leaves each ISR that has another member. A sole member
    /// stays, because only it has every acknowledged record, but it does not lead.
    Inactive(NodeId),
}

impl MetadataImage {
    /// The partition changes that follow from a broker's new status.
    pub(crate) fn updates_for(&self, status: BrokerStatus) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics.iter() {
            for (partition, image) in &topic.partitions {
                let change = match status {
                    BrokerStatus::Active(broker) => self.with_broker(topic, image, broker),
                    BrokerStatus::Inactive(broker) => self.without_broker(topic, image, broker),
                };
                let Some(change) = change.map(|it| image.completing(it)) else { continue };
                let at = PartitionChange { topic_id: topic.id, partition: *partition, ..change };
                records.push(MetadataRecord::PartitionChange(at));
            }
        }
        records
    }

    /// Elects a leader for a leaderless partition, now that `broker` is active.
    fn with_broker(
        &self,
        topic: &TopicImage,
        image: &PartitionImage,
        broker: NodeId,
    ) -> Option<PartitionChange> {
        if image.leader.is_some() || !image.is_replica(broker) {
            return None;
        }
        let can_lead = |id: NodeId| id == broker || self.cluster.is_active(id);
        self.elect(topic, image, &image.isr, can_lead)
    }

    /// Takes `broker` out of the partition's ISR and leadership.
    fn without_broker(
        &self,
        topic: &TopicImage,
        image: &PartitionImage,
        broker: NodeId,
    ) -> Option<PartitionChange> {
        if !image.is_in_sync(broker) && image.leader != Some(broker) {
            return None;
        }
        let others: Vec<NodeId> = image.isr.iter().copied().filter(|id| *id != broker).collect();
        let isr = if others.is_empty() { image.isr.clone() } else { others };
        let can_lead = |id: NodeId| id != broker && self.cluster.is_active(id);
        let mut change = if image.leader == Some(broker) || image.leader.is_none() {
            self.elect(topic, image, &isr, can_lead).unwrap_or_else(empty_change)
        } else {
            empty_change()
        };
        if change.isr.is_none() && isr != image.isr {
            change.isr = Some(isr);
        }
        (!change.is_empty()).then_some(change)
    }

    /// Elects the first ISR member that can lead; otherwise an unclean leader, if the topic allows
    /// it; otherwise none, and keeps the ISR. Returns `None` if the leader stays the same.
    fn elect(
        &self,
        topic: &TopicImage,
        image: &PartitionImage,
        isr: &[NodeId],
        can_lead: impl Fn(NodeId) -> bool,
    ) -> Option<PartitionChange> {
        let eligible = || image.replicas.iter().copied().filter(|id| can_lead(*id));
        let mut change = empty_change();
        if let Some(leader) = eligible().find(|id| isr.contains(id)) {
            change.leader = Some(Some(leader));
        } else if let Some(leader) = eligible().next().filter(|_| self.unclean_allowed(topic)) {
            change.leader = Some(Some(leader));
            change.isr = Some(vec![leader]);
        } else {
            change.leader = Some(None);
        }
        if change.leader == Some(image.leader) { None } else { Some(change) }
    }

    fn unclean_allowed(&self, topic: &TopicImage) -> bool {
        let topic = self.configs.get(ResourceKind::Topic, &topic.name, UNCLEAN_ELECTION);
        let set = topic.or_else(|| self.configs.get(ResourceKind::Broker, "", UNCLEAN_ELECTION));
        set.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Changes ISRs at the request of their leaders (KIP-497, KIP-841, KIP-903).
    ///
    /// A leader that requests an ISR without itself resigns: its replica is offline, but its
    /// broker is alive. Kafka refuses such a request, and its brokers never send one. It means for
    /// a single partition what a lost directory (KIP-858) means in Kafka, and the usual checks of
    /// leader and partition epochs protect it. If no other member can lead, the replica requests
    /// the unchanged ISR once it runs again, and leads.
    ///
    /// # Errors
    /// The broker is not registered, or has another epoch. Errors of single partitions are in the
    /// response.
    pub fn decide_alter_partition(
        &self,
        request: &AlterPartitionRequest,
    ) -> Result<Decision<AlterPartitionResponse>, Error> {
        let broker = NodeId(request.broker_id);
        self.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch))?;
        let mut records = Vec::new();
        let mut seen: BTreeSet<TopicIdPartition> = BTreeSet::new();
        let mut response = AlterPartitionResponse::default();
        for topic in &request.topics {
            let topic_id = TopicId(topic.topic_id);
            let partitions = topic.partitions.iter().map(|requested| {
                // A second change would be decided on an image without the first.
                let partition = PartitionIndex(requested.partition_index);
                let altered = if seen.insert(TopicIdPartition { topic_id, partition }) {
                    self.alter_partition(broker, topic_id, requested)
                } else {
                    let reason = format!("partition {partition} appears twice");
                    Err(Error::InvalidRequest { reason })
                };
                match altered {
                    Ok((image, change)) => {
                        let answer =
                            alter_result(requested.partition_index, image, change.as_ref());
                        records.extend(change.map(MetadataRecord::PartitionChange));
                        answer
                    }
                    Err(error) => alter_partition_response::PartitionData {
                        partition_index: requested.partition_index,
                        error_code: error.code(),
                        ..Default::default()
                    },
                }
            });
            response.topics.push(alter_partition_response::TopicData {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            });
        }
        Ok(Decision::new(records, response))
    }

    fn alter_partition(
        &self,
        broker: NodeId,
        topic_id: TopicId,
        requested: &alter_partition_request::PartitionData,
    ) -> Result<(&PartitionImage, Option<PartitionChange>), Error> {
        let topic = self.topics.by_id(topic_id).ok_or(Error::UnknownTopicId { topic_id })?;
        let partition = PartitionIndex(requested.partition_index);
        let image = topic
            .partitions
            .get(&partition)
            .ok_or_else(|| Error::UnknownPartition { topic: topic.name.clone(), partition })?;
        check_leader(image, broker, requested)?;
        let isr = self.checked_isr(image, broker, requested)?;
        let change = if image.leader.is_none() {
            if isr != image.isr {
                let reason = format!("only a leader changes the ISR, which is {:?}", image.isr);
                return Err(Error::InvalidRequest { reason });
            }
            let elected = self.elect(topic, image, &isr, |id| id == broker);
            elected.map(|change| PartitionChange { topic_id, partition, ..change })
        } else if isr.contains(&broker) {
            (isr != image.isr).then(|| PartitionChange {
                isr: Some(isr),
                ..PartitionChange::new(topic_id, partition)
            })
        } else {
            let resigned = self.without_broker(topic, image, broker);
            resigned.map(|change| PartitionChange { topic_id, partition, ..change })
        };
        Ok((image, change.map(|change| image.completing(change))))
    }

    fn checked_isr(
        &self,
        image: &PartitionImage,
        leader: NodeId,
        requested: &alter_partition_request::PartitionData,
    ) -> Result<Vec<NodeId>, Error> {
        let with_epochs: Vec<(NodeId, BrokerEpoch)> = if requested.new_isr_with_epochs.is_empty() {
            requested.new_isr.iter().map(|id| (NodeId(*id), BrokerEpoch::NONE)).collect()
        } else {
            let states = requested.new_isr_with_epochs.iter();
            states
                .map(|state| (NodeId(state.broker_id), BrokerEpoch(state.broker_epoch)))
                .collect()
        };
        let isr: Vec<NodeId> = with_epochs.iter().map(|(id, _)| *id).collect();
        let distinct: BTreeSet<NodeId> = isr.iter().copied().collect();
        if distinct.len() != isr.len() || isr.iter().any(|id| !image.is_replica(*id)) {
            let reason =
                format!("the ISR {isr:?} does not lie within the replicas {:?}", image.replicas);
            return Err(Error::InvalidRequest { reason });
        }
        let resigned = image.isr.iter().filter(|id| **id != leader);
        if !isr.contains(&leader) && !isr.iter().eq(resigned) {
            let reason = format!(
                "the ISR {isr:?} lacks its leader {leader}, but is not the rest of {:?}",
                image.isr
            );
            return Err(Error::InvalidRequest { reason });
        }
        // A stale leader must not bring back a broker that was fenced or has registered again
        // since.
        let ineligible = with_epochs.iter().filter(|(id, epoch)| {
            self.cluster.broker(*id).is_none_or(|known| {
                !known.is_active() || (*epoch != BrokerEpoch::NONE && known.epoch != *epoch)
            })
        });
        let replicas: Vec<NodeId> = ineligible.map(|(id, _)| *id).collect();
        if !replicas.is_empty() {
            return Err(Error::IneligibleReplica { replicas });
        }
        Ok(isr)
    }

    /// Raises leader epochs above what their partitions' logs hold. One that is high enough
    /// already succeeds unchanged.
    pub fn decide_bump_leader_epochs(
        &self,
        request: &BumpLeaderEpochsRequest,
    ) -> Decision<BumpLeaderEpochsResponse> {
        let mut records = Vec::new();
        let mut response = BumpLeaderEpochsResponse::default();
        for topic in &request.topics {
            let topic_id = TopicId(topic.topic_id);
            let partitions = topic.partitions.iter().map(|requested| {
                let bump = self.bump(topic_id, requested);
                let error_code = bump.as_ref().map_or_else(Error::code, |_| 0);
                records.extend(bump.ok().flatten());
                bump_leader_epochs_response::BumpPartitionResult {
                    partition_index: requested.partition_index,
                    error_code,
                }
            });
            let topic_name = self.topics.name_of(topic_id).map(ToString::to_string);
            response.topics.push(bump_leader_epochs_response::BumpTopicResult {
                partitions: partitions.collect(),
                topic_name: topic_name.unwrap_or_default(),
            });
        }
        Decision::new(records, response)
    }

    fn bump(
        &self,
        topic_id: TopicId,
        requested: &bump_leader_epochs_request::BumpPartition,
    ) -> Result<Option<MetadataRecord>, Error> {
        let topic = self.topics.by_id(topic_id).ok_or(Error::UnknownTopicId { topic_id })?;
        let partition = PartitionIndex(requested.partition_index);
        let at = TopicIdPartition { topic_id, partition };
        let image = self
            .topics
            .partition(at)
            .ok_or_else(|| Error::UnknownPartition { topic: topic.name.clone(), partition })?;
        let (current, min) = (image.leader_epoch, LeaderEpoch(requested.min_leader_epoch));
        if current > min {
            return Ok(None);
        }
        if !epochs::may_bump(current, min) {
            return Err(Error::InvalidRequest {
                reason: format!(
                    "leader epoch {current} cannot be raised above {min}: a step is at most {}, \
                     the new epoch at most {}",
                    epochs::JUMP_MAX,
                    epochs::BUMP_MAX
                ),
            });
        }
        Ok(Some(MetadataRecord::PartitionChange(PartitionChange {
            min_leader_epoch: Some(min),
            ..PartitionChange::new(topic_id, partition)
        })))
    }
}

/// An empty change, of no partition yet.
fn empty_change() -> PartitionChange {
    PartitionChange::new(TopicId::ZERO, PartitionIndex(0))
}

fn check_leader(
    image: &PartitionImage,
    broker: NodeId,
    requested: &alter_partition_request::PartitionData,
) -> Result<(), Error> {
    let (leader_epoch, current) = (LeaderEpoch(requested.leader_epoch), image.leader_epoch);
    let (partition_epoch, current_partition) =
        (PartitionEpoch(requested.partition_epoch), image.partition_epoch);
    if leader_epoch > current {
        return Err(Error::AheadOfController { request: leader_epoch.0, current: current.0 });
    }
    if partition_epoch > current_partition {
        let (request, current) = (partition_epoch.0, current_partition.0);
        return Err(Error::AheadOfController { request, current });
    }
    if leader_epoch < current {
        return Err(Error::FencedLeaderEpoch { request: leader_epoch, current });
    }
    let returns = image.leader.is_none() && image.is_in_sync(broker);
    if image.leader != Some(broker) && !returns {
        let reason =
            format!("broker {broker} sent the request, but the leader is {}", image.leader_id());
        return Err(Error::InvalidRequest { reason });
    }
    if partition_epoch < current_partition {
        let (request, current) = (partition_epoch, current_partition);
        return Err(Error::InvalidUpdateVersion { request, current });
    }
    Ok(())
}

/// The partition after the change, as the requesting leader will see it.
fn alter_result(
    partition_index: i32,
    image: &PartitionImage,
    change: Option<&PartitionChange>,
) -> alter_partition_response::PartitionData {
    let isr = change.and_then(|change| change.isr.as_ref()).unwrap_or(&image.isr);
    let moved = change.and_then(|change| change.leader);
    let step = i32::from(change.is_some());
    alter_partition_response::PartitionData {
        partition_index,
        error_code: 0,
        leader_id: moved.unwrap_or(image.leader).map_or(NodeId::NONE.0, |leader| leader.0),
        leader_epoch: image.leader_epoch.0.saturating_add(i32::from(moved.is_some())),
        isr: isr.iter().map(|id| id.0).collect(),
        leader_recovery_state: 0,
        partition_epoch: image.partition_epoch.0.saturating_add(step),
    }
}
