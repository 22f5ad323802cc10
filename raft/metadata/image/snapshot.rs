//! Converts the image into the records that rebuild it, each after those it depends on.

use protocol::ids::{BrokerEpoch, MirrorIncarnation, NodeId};

use super::{MetadataImage, StopState, TopicImage};
use crate::metadata::error::ReplayError;
use crate::metadata::records::{
    ClusterCreated, ConfigRecord, DeletedMirrorTopics, FeatureLevel, KeyRepair, MetadataRecord,
    MirrorClientsRedirected, MirrorHistory, MirrorHold, MirrorPartitionStarted,
    MirrorPartitionStopped, MirrorSourceClusterId, MirrorStatus, MirrorStoppedPatterns,
    MirrorTopicListing, MirrorTopicRemoved, MirrorTopicReturned, MirrorTopicState,
    PartitionRecord, ProducerIds, TopicRecord,
};
use crate::metadata::standby;

impl MetadataImage {
    /// The shortest log whose replay gives this image.
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        if let Some(cluster_id) = self.cluster.id() {
            let cluster_id = cluster_id.to_owned();
            let instance_id = self.cluster.instance_id;
            records
                .push(MetadataRecord::ClusterCreated(ClusterCreated { cluster_id, instance_id }));
        }
        records.extend(self.features.iter().map(|(name, level)| {
            MetadataRecord::FeatureLevel(FeatureLevel { name: name.to_string(), level: *level })
        }));
        records.extend(
            self.cluster
                .brokers
                .values()
                .map(|broker| MetadataRecord::RegisterBroker((**broker).clone())),
        );

        records.extend(self.scram.records());
        for topic in self.logs().iter() {
            push_topic(&mut records, topic);
        }
        records.extend(self.quotas.records());
        self.push_configs(&mut records);
        self.push_mirrors(&mut records);
        records.extend(self.refused_members.records());
        records.extend(self.acls.to_records());
        records.extend(self.denials.mirror_records().map(MetadataRecord::MirrorDenial));
        records.extend(self.denials.kept_records().into_iter().map(MetadataRecord::KeptDenials));

        let responses = self.responses.iter();
        records.extend(
            responses.map(|response| MetadataRecord::RequestCompleted((**response).clone())),
        );
        if *self != Self::default() {
            records.push(MetadataRecord::ProducerIds(ProducerIds {
                broker: NodeId::NONE,
                broker_epoch: BrokerEpoch::NONE,
                next_producer_id: self.next_producer_id.0,
            }));
        }

        records
    }

    fn push_configs(&self, records: &mut Vec<MetadataRecord>) {
        for (resource, keys) in self.configs.iter() {
            for (key, value) in keys.iter() {
                records.push(MetadataRecord::Config(ConfigRecord {
                    resource: resource.kind,
                    name: resource.name.to_string(),
                    key: key.to_string(),
                    value: Some(value.to_string()),
                }));
            }
        }
    }

    fn push_mirrors(&self, records: &mut Vec<MetadataRecord>) {
        for (mirror, image) in self.mirrors.iter() {
            if let Some(cluster_id) = &image.source_cluster_id {
                records.push(MetadataRecord::MirrorSourceClusterId(MirrorSourceClusterId {
                    mirror: mirror.clone(),
                    cluster_id: cluster_id.to_string(),
                }));
            }
            if !image.stopped_patterns.is_empty() {
                records.push(MetadataRecord::MirrorStoppedPatterns(MirrorStoppedPatterns {
                    mirror: mirror.clone(),
                    patterns: image.stopped_patterns.clone(),
                }));
            }
            records.extend(image.group_records(mirror));
            if image.has_hold {
                let record = MirrorHold { mirror: mirror.clone(), is_held: true };
                records.push(MetadataRecord::MirrorHold(record));
            }
            if image.port_leads_to_destination {
                let record =
                    MirrorClientsRedirected { mirror: mirror.clone(), leads_to_destination: true };
                records.push(MetadataRecord::MirrorClientsRedirected(record));
            }
            if image.timeline != Default::default() || image.comparison.is_some() {
                records.push(MetadataRecord::MirrorStatus(MirrorStatus {
                    mirror: mirror.clone(),
                    timeline: Some(image.timeline),
                    comparison: image.comparison.as_deref().map(<[u8]>::to_vec),
                }));
            }
            for (topic, listing) in &image.listings {
                records.push(MetadataRecord::MirrorTopicListing(MirrorTopicListing {
                    mirror: mirror.clone(),
                    topic: topic.clone(),
                    listing: Some(*listing),
                }));
            }
        }
        records.extend(self.mirrors.source_topic_ids().map(MetadataRecord::MirrorSourceTopicId));
        records.extend(self.mirrors.loss_records().map(MetadataRecord::MirrorTopicLoss));
        records.extend(self.last_known.records());
        let deleted = self.mirrors.deleted_topics();
        if deleted != DeletedMirrorTopics::default() {
            records.push(MetadataRecord::DeletedMirrorTopics(deleted));
        }
    }
}

fn push_topic(records: &mut Vec<MetadataRecord>, topic: &TopicImage) {
    let topic_id = topic.id;
    records.push(MetadataRecord::Topic(TopicRecord { name: topic.name.clone(), topic_id }));
    standby::image::push_topic(records, topic);
    for (partition, image) in &topic.partitions {
        let partition = *partition;
        records.push(MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition,
            replicas: image.replicas.clone(),
            isr: image.isr.clone(),
            eligibility: image.eligibility.clone(),
            leader: image.leader,
            leader_epoch: image.leader_epoch,
            partition_epoch: image.partition_epoch,
            reassignment: image.reassignment.clone(),
        }));
        if *image.history != MirrorHistory::default() {
            records.push((*image.history).clone().into_record(topic_id, partition));
        }
        if image.key_repair != KeyRepair::default() {
            records.push(image.key_repair.clone().into_record(topic_id, partition));
        }
        if image.restore.is_some() {
            records.push(topic.restore_record(partition, image.restore.clone()));
        }
        if let Some(stop) = image.stop.last() {
            let stop = (**stop).clone();
            records.push(MetadataRecord::MirrorPartitionStopped(MirrorPartitionStopped {
                topic_id,
                partition,
                stop,
            }));
        }
        if matches!(image.stop, StopState::Restarted(_)) {
            records.push(MetadataRecord::MirrorPartitionStarted(MirrorPartitionStarted {
                topic_id,
                partition,
            }));
        }
    }
    if let Some(mirror) = &topic.mirror {
        records.push(MetadataRecord::MirrorTopicState(MirrorTopicState {
            topic_id,
            mirror: mirror.mirror.clone(),
            desired: mirror.desired,
            adopted: mirror.adopted,
            incarnation: mirror.incarnation,
            log_incarnation: topic.log_incarnation,
            keeps_local_records: mirror.keeps_local_records,
            is_drained: mirror.is_drained,
            is_automatic: mirror.is_automatic,
        }));
        if mirror.is_returned {
            records.push(MetadataRecord::MirrorTopicReturned(MirrorTopicReturned { topic_id }));
        }
    } else if topic.log_incarnation != MirrorIncarnation::NONE {
        let log_incarnation = topic.log_incarnation;
        records.push(MetadataRecord::MirrorTopicRemoved(MirrorTopicRemoved {
            topic_id,
            log_incarnation,
        }));
    }
}

impl From<MetadataImage> for Vec<MetadataRecord> {
    fn from(image: MetadataImage) -> Self {
        image.to_records()
    }
}

impl TryFrom<Vec<MetadataRecord>> for MetadataImage {
    type Error = ReplayError;

    fn try_from(records: Vec<MetadataRecord>) -> Result<Self, ReplayError> {
        let mut image = Self::default();
        for record in &records {
            image.replay(record)?;
        }
        Ok(image)
    }
}
