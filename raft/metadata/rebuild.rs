//! The metadata with which a cluster continues from one controller, the *survivor*. Its image may
//! be that of an old backup, so nothing in it proves that a replica is in sync.
//!
//! Every partition therefore loses its leader and its ISR, and keeps a list of last known
//! replicas. No election from that list is unclean: a broker that returns with more committed
//! records than the new leader still takes over.

use std::collections::BTreeSet;

use protocol::ids::{
    BrokerEpoch, LeaderEpoch, MirrorIncarnation, NodeId, TopicIdPartition, TopicPartition,
};
use uuid::Uuid;

use crate::metadata::decision::Decision;
use crate::metadata::generation;
use crate::metadata::image::{MetadataImage, PartitionImage};
use crate::metadata::records::{
    BrokerRegistration, ClusterCreated, DeletedMirrorTopics, Eligibility, LastKnownReplica,
    MetadataRecord, PartitionChange, ReplicaFault, TruncationCause,
};

/// How far each generation raises leader epochs: past 50 failovers, or 50,000 elections, since the
/// backup. A mirror of this cluster can follow 20 such steps (`mirror::epochs::JUMP_MAX`).
const EPOCH_STEP: i32 = 50_000;

/// How far each generation raises the incarnations of mirror topics.
const INCARNATION_STEP: i64 = 1 << 32;

/// What a rebuild needs besides the image.
#[derive(Clone, Debug)]
pub struct RebuildArgs {
    pub survivor: NodeId,
    /// The partitions whose logs the survivor has.
    pub logs: BTreeSet<TopicIdPartition>,
    /// The voters before the rebuild, except for the survivor.
    pub lost_voters: BTreeSet<NodeId>,
    /// The id of the new generation.
    pub instance_id: Uuid,
    /// Above the epoch of every registration, also of those since a backup.
    pub broker_epoch: BrokerEpoch,
}

/// How a partition continues after a rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    /// The survivor leads it, and was in sync as far as its metadata shows.
    InSync,
    /// The survivor leads it, but may lack the newest records.
    Behind,
    /// It has no leader until this broker, which did not vote, returns with its better replica.
    WaitsFor(NodeId),
    /// Only lost voters are known to have had its records.
    Lost,
}

impl MetadataImage {
    /// Begins a new generation: fences all brokers, raises the epochs, chooses who leads each
    /// partition, and pauses the mirrors, because a backup may predate a failover.
    pub fn decide_rebuild(&self, args: &RebuildArgs) -> Decision<Vec<(TopicPartition, Recovery)>> {
        let steps = generation::of(args.instance_id)
            .saturating_sub(generation::of(self.cluster.instance_id));
        let raised = |epoch: LeaderEpoch| {
            LeaderEpoch(epoch.0.saturating_add(EPOCH_STEP * i32::from(steps)))
        };
        let cluster_id = self.cluster.id().unwrap_or_default().to_owned();
        let created = ClusterCreated { cluster_id, instance_id: args.instance_id };
        let mut records = vec![MetadataRecord::ClusterCreated(created)];
        let mut recoveries = Vec::new();
        for topic in self.topics.iter_by_name() {
            for (&partition, image) in &topic.partitions {
                let at = TopicIdPartition { topic_id: topic.id, partition };
                let ranked = self.rank_replicas(at, image, args);
                let recovery = ranked.first().map_or(Recovery::Lost, |(_, recovery)| *recovery);
                recoveries
                    .push((TopicPartition { topic: topic.name.clone(), partition }, recovery));
                // What these replicas truncate may be newer than a backup, so they set it aside.
                let truncating = image.eligibility.may_truncate.iter().map(|(id, _)| *id);
                let eligibility = Eligibility {
                    elr: Vec::new(),
                    log_ends: Vec::new(),
                    survivors: Vec::new(),
                    may_truncate: truncating
                        .map(|id| (id, TruncationCause::UncleanElection))
                        .collect(),
                    last_known_elr: ranked.into_iter().map(|(replica, _)| replica).collect(),
                    ..image.eligibility.clone()
                };
                records.push(MetadataRecord::PartitionChange(PartitionChange {
                    isr: Some(Vec::new()),
                    eligibility: Some(eligibility),
                    leader: Some(None),
                    min_leader_epoch: Some(raised(image.leader_epoch)),
                    ..PartitionChange::new(topic.id, partition)
                }));
            }
        }
        records.extend(self.cluster.brokers.values().map(|broker| {
            MetadataRecord::RegisterBroker(BrokerRegistration {
                epoch: args.broker_epoch,
                fenced: true,
                in_controlled_shutdown: false,
                ..BrokerRegistration::clone(broker)
            })
        }));
        // Mirror topics that are newer than a backup come back under the same ids.
        let deleted = self.mirrors.deleted_topics();
        let last_incarnation = deleted.last_incarnation.0 + INCARNATION_STEP * i64::from(steps);
        records.push(MetadataRecord::DeletedMirrorTopics(DeletedMirrorTopics {
            last_incarnation: MirrorIncarnation(last_incarnation),
            last_leader_epoch: raised(deleted.last_leader_epoch),
        }));
        records.extend(self.pause_all_mirrors());
        Decision::new(records, recoveries)
    }

    /// The replicas that may lead a partition, best first, each with what it means if it is first.
    /// Lost voters come last: nothing waits for them, but they may return as mere brokers.
    fn rank_replicas(
        &self,
        at: TopicIdPartition,
        image: &PartitionImage,
        args: &RebuildArgs,
    ) -> Vec<(LastKnownReplica, Recovery)> {
        let with_directory = |id: &NodeId| {
            let directory_id = self.cluster.broker(*id)?.directory_id;
            Some(LastKnownReplica { broker: *id, directory_id })
        };
        let complete = image.leader.iter().chain(&image.isr).chain(&image.eligibility.elr);
        let mut known: Vec<LastKnownReplica> = complete.filter_map(with_directory).collect();
        let survivor = with_directory(&args.survivor)
            .filter(|_| image.is_replica(args.survivor) && args.logs.contains(&at));
        let in_sync = survivor.filter(|survivor| known.contains(survivor));
        known.extend(&image.eligibility.last_known_elr);
        known.retain(|it| it.broker != args.survivor && with_directory(&it.broker) == Some(*it));
        let (lost, brokers): (Vec<LastKnownReplica>, Vec<LastKnownReplica>) =
            known.into_iter().partition(|it| args.lost_voters.contains(&it.broker));

        let mut ranked = Vec::from_iter(in_sync.map(|it| (it, Recovery::InSync)));
        ranked.extend(brokers.into_iter().map(|it| (it, Recovery::WaitsFor(it.broker))));
        ranked.extend(survivor.map(|it| (it, Recovery::Behind)));
        ranked.extend(lost.into_iter().map(|it| (it, Recovery::Lost)));
        let mut listed = BTreeSet::new();
        ranked.retain(|(it, _)| {
            image.fault_of(it.broker) != Some(ReplicaFault::Incomplete) && listed.insert(it.broker)
        });
        ranked
    }
}
