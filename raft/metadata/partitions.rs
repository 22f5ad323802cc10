//! Changes to partitions' leaders and in-sync replicas. The rules of an election are in
//! `partitions/leadership.rs`, and a mirror's `MinLeaderEpoch` in `mirrors/bump_leader_epochs.rs`.

mod elections;
mod leadership;
pub(crate) mod reassignments;
mod survivors;

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionIndex, TopicId,
    TopicIdPartition,
};
use protocol::messages::broker_heartbeat_request::{IncompleteLeader, ReplicaReport};
use protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, alter_partition_request,
    alter_partition_response,
};

use crate::metadata::decision::Decision;
use crate::metadata::error::Error;
use crate::metadata::image::{MetadataImage, PartitionImage};
use crate::metadata::records::{LogEnd, MetadataRecord, PartitionChange, ReplicaFault};

pub use elections::ELECTIONS_MAX;
pub(crate) use leadership::BrokerStatus;
pub use survivors::SurvivorProposal;

impl MetadataImage {
    /// The partition changes that follow from a broker's new status, which `status` gives for each
    /// of its replicas.
    pub(crate) fn updates_for(
        &self,
        broker: NodeId,
        status: impl Fn(TopicIdPartition) -> BrokerStatus,
    ) -> Vec<MetadataRecord> {
        let changes = self.logs().replicas_on(broker).filter_map(|(partition_id, _)| {
            self.settle(
                PartitionChange::new(partition_id.topic_id, partition_id.partition),
                Some(status(partition_id)),
            )
        });
        changes.map(MetadataRecord::PartitionChange).collect()
    }

    /// The partition changes that follow from what a broker reports about its replicas. A report
    /// about a replica that no longer exists changes nothing.
    pub(crate) fn updates_for_reports(
        &self,
        broker: NodeId,
        reports: &[ReplicaReport],
    ) -> Vec<MetadataRecord> {
        let latest: BTreeMap<_, _> = reports
            .iter()
            .map(|report| {
                let partition = PartitionIndex(report.partition_index);
                let partition_id =
                    TopicIdPartition { topic_id: TopicId(report.topic_id), partition };
                (partition_id, report)
            })
            .collect();

        let changes = latest.into_iter().filter_map(|(partition_id, report)| {
            let image =
                self.logs().partition(partition_id).filter(|image| image.is_replica(broker))?;
            let mut eligibility = image.eligibility.clone();
            let fault = ReplicaFault::from_code(report.fault);
            if fault != image.fault_of(broker) {
                eligibility.faults.retain(|(id, _)| *id != broker);
                eligibility.faults.extend(fault.map(|fault| (broker, fault)));
            }

            let end = LogEnd {
                epoch: LeaderEpoch(report.last_epoch),
                offset: Offset(report.log_end_offset),
            };
            if end.offset >= Offset::ZERO
                && report.leader_epoch == image.leader_epoch.0
                && eligibility.log_end_of(broker) != Some(end)
            {
                eligibility.log_ends.retain(|(id, _)| *id != broker);
                eligibility.log_ends.push((broker, end));
            }

            let unchanged = PartitionChange::new(partition_id.topic_id, partition_id.partition);
            self.settle(PartitionChange { eligibility: Some(eligibility), ..unchanged }, None)
        });
        changes.map(MetadataRecord::PartitionChange).collect()
    }

    /// The elections that follow when a broker reports leaders that lack committed records. A
    /// report about an earlier leader, or about records that were given up, changes nothing.
    pub(crate) fn updates_for_incomplete_leaders(
        &self,
        broker: NodeId,
        reports: &[IncompleteLeader],
    ) -> Vec<MetadataRecord> {
        let current: BTreeSet<_> = reports
            .iter()
            .filter_map(|report| {
                let partition = PartitionIndex(report.partition_index);
                let partition_id =
                    TopicIdPartition { topic_id: TopicId(report.topic_id), partition };
                let image = self.logs().partition(partition_id)?;
                let is_current = image.leader_epoch.0 == report.leader_epoch
                    && image.leader != Some(broker)
                    && image.may_replace_leader(broker);
                is_current.then_some(partition_id)
            })
            .collect();

        let changes = current
            .into_iter()
            .filter_map(|partition_id| self.replace_incomplete_leader(partition_id, broker));
        changes.map(MetadataRecord::PartitionChange).collect()
    }

    /// Changes ISRs at the request of their leaders (KIP-497, KIP-841, KIP-903).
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
                        let result =
                            alter_result(requested.partition_index, image, change.as_ref());
                        records.extend(change.map(MetadataRecord::PartitionChange));
                        result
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
        let topic = self.logs().by_id(topic_id).ok_or(Error::UnknownTopicId { topic_id })?;
        let partition = PartitionIndex(requested.partition_index);
        let image = topic.partition(partition)?;
        check_leader(image, broker, requested)?;
        let isr = self.checked_isr(image, broker, requested)?;

        // A leader has compared the logs of the replicas that it adds. It requests the same ISR
        // again once it has compared those of all members.
        let is_same = isr.len() == image.isr.len() && isr.iter().all(|id| image.is_in_sync(*id));
        let is_compared = |id: &NodeId| isr.contains(id) && (is_same || !image.is_in_sync(*id));
        let mut eligibility = image.eligibility.clone();
        eligibility.may_truncate.retain(|(id, _)| !is_compared(id));

        let change = PartitionChange {
            isr: Some(isr),
            eligibility: Some(eligibility),
            ..PartitionChange::new(topic_id, partition)
        };
        Ok((image, self.settle(change, None)))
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
        if !isr.contains(&leader) {
            let reason = format!("the ISR {isr:?} lacks its leader {leader}");
            return Err(Error::InvalidRequest { reason });
        }
        // A stale leader must not bring back a broker that was fenced or has registered again
        // since. A member that lost anything was removed, which changed the partition epoch.
        let joining = with_epochs.iter().filter(|(id, _)| !image.is_in_sync(*id));
        let ineligible = joining.filter(|(id, epoch)| {
            !image.may_join_isr(*id)
                || self.cluster.broker(*id).is_none_or(|known| {
                    !known.is_active() || (*epoch != BrokerEpoch::NONE && known.epoch != *epoch)
                })
        });
        let replicas: Vec<NodeId> = ineligible.map(|(id, _)| *id).collect();
        if !replicas.is_empty() {
            return Err(Error::IneligibleReplica { replicas });
        }
        Ok(isr)
    }
}

fn check_leader(
    image: &PartitionImage,
    broker: NodeId,
    requested: &alter_partition_request::PartitionData,
) -> Result<(), Error> {
    let leader_epoch = LeaderEpoch(requested.leader_epoch);
    let current = image.leader_epoch;
    let partition_epoch = PartitionEpoch(requested.partition_epoch);
    let current_partition = image.partition_epoch;
    if leader_epoch > current {
        return Err(Error::AheadOfController { request: leader_epoch.0, current: current.0 });
    }
    if partition_epoch > current_partition {
        let request = partition_epoch.0;
        let current = current_partition.0;
        return Err(Error::AheadOfController { request, current });
    }
    if leader_epoch < current {
        return Err(Error::FencedLeaderEpoch { request: leader_epoch, current });
    }
    if image.leader != Some(broker) {
        let reason =
            format!("broker {broker} sent the request, but the leader is {}", image.leader_id());
        return Err(Error::InvalidRequest { reason });
    }
    if partition_epoch < current_partition {
        let request = partition_epoch;
        let current = current_partition;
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
    let new_leader = change.and_then(|change| change.leader);
    let step = i32::from(change.is_some());
    alter_partition_response::PartitionData {
        partition_index,
        error_code: 0,
        leader_id: new_leader.unwrap_or(image.leader).map_or(NodeId::NONE.0, |leader| leader.0),
        leader_epoch: image.leader_epoch.0.saturating_add(i32::from(new_leader.is_some())),
        isr: isr.iter().map(|id| id.0).collect(),
        leader_recovery_state: 0,
        partition_epoch: image.partition_epoch.0.saturating_add(step),
    }
}
