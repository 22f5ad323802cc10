//! Lists the parts of the image that a batch of records changed. The new values are in the image;
//! no old values are kept, except the names of removed topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition, TopicName};

use crate::metadata::image::{ConfigResource, MetadataImage, MirrorImage, TopicImage};
use crate::metadata::mirror_name::MirrorName;
use crate::metadata::records::{MetadataRecord, ResourceKind};

/// The changes between two images. Deltas of consecutive batches merge into one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataDelta {
    /// The cluster id or a feature level.
    pub cluster: bool,
    /// Brokers that registered, unregistered or changed status.
    pub brokers: BTreeSet<NodeId>,
    /// Existing topics that were created or whose mirror membership, seal or logs changed.
    pub topics: BTreeSet<TopicId>,
    /// Removed topics and their names. One that is in `topics` too was recreated under its old id,
    /// as mirrors do: handle removals before creations.
    pub removed_topics: BTreeMap<TopicId, TopicName>,
    /// Existing partitions that were created or changed: replicas, ISR, leader, epochs or mirror
    /// role.
    pub partitions: BTreeSet<TopicIdPartition>,
    /// Partitions removed with their topic; one that is in `partitions` too was recreated.
    pub removed_partitions: BTreeSet<TopicIdPartition>,
    /// Resources with a key set or removed.
    pub configs: BTreeSet<ConfigResource>,
    /// Mirrors whose configuration, source, or topics changed.
    pub mirrors: BTreeSet<MirrorName>,
    /// Whether a snapshot replaced the image. Whatever the snapshot lacks was probably deleted,
    /// but lost metadata would look the same.
    pub from_snapshot: bool,
}

impl MetadataDelta {
    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The changes when `snapshot` replaces the image `before`.
    pub(crate) fn of_snapshot(before: &MetadataImage, snapshot: &MetadataImage) -> Self {
        Self { from_snapshot: true, ..Self::between(before, snapshot) }
    }

    /// Merges a later delta into this one.
    pub fn merge(&mut self, later: Self) {
        self.cluster |= later.cluster;
        self.from_snapshot |= later.from_snapshot;
        self.brokers.extend(later.brokers);
        self.topics.retain(|id| !later.removed_topics.contains_key(id));
        self.topics.extend(later.topics);
        self.removed_topics.extend(later.removed_topics);
        self.partitions.retain(|id| !later.removed_partitions.contains(id));
        self.partitions.extend(later.partitions);
        self.removed_partitions.extend(later.removed_partitions);
        self.configs.extend(later.configs);
        self.mirrors.extend(later.mirrors);
    }

    /// Adds what `record` will change in `before`, the image it is about to be replayed on.
    #[expect(clippy::too_many_lines, reason = "a flat match over all records")]
    pub(crate) fn add_record(&mut self, before: &MetadataImage, record: &MetadataRecord) {
        match record {
            MetadataRecord::ClusterCreated(_) | MetadataRecord::FeatureLevel(_) => {
                self.cluster = true;
            }
            MetadataRecord::RegisterBroker(r) => self.note_broker(r.id),
            MetadataRecord::BrokerChanged(r) => self.note_broker(r.id),
            MetadataRecord::UnregisterBroker(r) => self.note_broker(r.id),
            MetadataRecord::Topic(r) => {
                self.topics.insert(r.topic_id);
            }
            MetadataRecord::RemoveTopic(r) => self.note_removed(before, r.topic_id),
            MetadataRecord::Partition(r) => self.note_partition(r.topic_id, r.partition),
            MetadataRecord::PartitionChange(r) => self.note_partition(r.topic_id, r.partition),
            MetadataRecord::ClearElr => {
                let tracking = before.logs().partitions().filter(|(_, image)| image.tracks_elr());
                self.partitions.extend(tracking.map(|(id, _)| id));
            }
            MetadataRecord::Config(r) => {
                self.configs.insert(ConfigResource::new(r.resource, &r.name));
                if r.resource == ResourceKind::Mirror {
                    self.mirrors.insert(MirrorName::from(r.name.as_str()));
                }
            }
            MetadataRecord::ProducerIds(_)
            | MetadataRecord::Acl(_)
            | MetadataRecord::RemoveAcl(_)
            | MetadataRecord::MirrorAcl(_)
            | MetadataRecord::MirrorDenial(_)
            | MetadataRecord::KeptDenials(_)
            | MetadataRecord::TopicAwaitsAcls(_)
            | MetadataRecord::ClientQuota(_)
            | MetadataRecord::MirrorQuota(_)
            | MetadataRecord::MirrorRefusedMember(_)
            | MetadataRecord::MirrorStatus(_)
            | MetadataRecord::MirrorTopicLoss(_)
            | MetadataRecord::MirrorPolicyChange(_)
            | MetadataRecord::MirrorSourceEnd(_)
            | MetadataRecord::MirrorOffsetsCopied(_)
            | MetadataRecord::MirrorSourceTopicId(_)
            | MetadataRecord::Scram(_)
            | MetadataRecord::RequestCompleted(_)
            | MetadataRecord::DeletedMirrorTopics(_) => {}
            MetadataRecord::MirrorClientsRedirected(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorStoppedPatterns(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorGroupMove(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorLeftBehind(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorHold(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorSourceClusterId(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::MirrorTopicState(r) => {
                self.note_mirror_topic(before, r.topic_id);
                self.mirrors.insert(r.mirror.clone());
            }
            MetadataRecord::Staging(r) => {
                self.topics.insert(r.topic_id);
                self.note_mirror_topic(before, r.staging.live_id);
            }
            MetadataRecord::Swap(r) => self.note_mirror_topic(before, r.topic_id),
            MetadataRecord::MirrorTopicRemoved(r) => self.note_mirror_topic(before, r.topic_id),
            MetadataRecord::MirrorTopicReturned(r) => self.note_mirror_topic(before, r.topic_id),
            MetadataRecord::MirrorPartitionStopped(r) => {
                self.note_partition(r.topic_id, r.partition);
            }
            MetadataRecord::MirrorPartitionStarted(r) => {
                self.note_partition(r.topic_id, r.partition);
            }
            MetadataRecord::MirrorPartitionRestore(r) => {
                self.note_partition(r.topic_id, r.partition);
            }
            MetadataRecord::MirrorKeyRepair(r) => self.note_partition(r.topic_id, r.partition),
            MetadataRecord::MirrorPartitionHistory(r) => {
                self.note_partition(r.topic_id, r.partition);
            }
            MetadataRecord::MirrorTopicListing(r) => {
                self.mirrors.insert(r.mirror.clone());
            }
        }
    }

    fn note_broker(&mut self, id: NodeId) {
        self.brokers.insert(id);
    }

    fn note_partition(&mut self, topic_id: TopicId, partition: PartitionIndex) {
        self.partitions.insert(TopicIdPartition { topic_id, partition });
    }

    /// Every partition changes too: its role depends on the topic's mirror membership.
    fn note_mirror_topic(&mut self, before: &MetadataImage, topic_id: TopicId) {
        self.topics.insert(topic_id);
        let Some(topic) = before.logs().by_id(topic_id) else { return };
        self.partitions.extend(partitions_of(topic));
        self.mirrors.extend(topic.mirror.as_ref().map(|mirror| mirror.mirror.clone()));
    }

    /// A topic changes with its replacement, on which its policy depends.
    fn note_replaced_topic(&mut self, image: &MetadataImage, topic: &TopicImage) {
        if let Some(replaced) = topic.policy.replaces
            && image.topics.by_id(replaced.topic_id).is_some()
        {
            self.note_mirror_topic(image, replaced.topic_id);
        }
    }

    fn note_removed(&mut self, before: &MetadataImage, topic_id: TopicId) {
        self.topics.remove(&topic_id);
        let Some(topic) = before.logs().by_id(topic_id) else { return };
        self.removed_topics.insert(topic_id, topic.name.clone());
        self.note_replaced_topic(before, topic);
        for id in partitions_of(topic) {
            self.partitions.remove(&id);
            self.removed_partitions.insert(id);
        }
        if before.configs.topic(&topic.name).is_some() {
            self.configs.insert(ConfigResource::new(ResourceKind::Topic, &topic.name));
        }
        self.mirrors.extend(topic.mirror.as_ref().map(|mirror| mirror.mirror.clone()));
    }

    /// The difference between two images, for one that was installed as a snapshot.
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> Self {
        let mut delta = Self {
            cluster: before.cluster.cluster_id != after.cluster.cluster_id
                || before.features != after.features,
            brokers: differing(&before.cluster.brokers, &after.cluster.brokers),
            configs: differing(before.configs.map(), after.configs.map()),
            mirrors: differing(before.mirrors.map(), after.mirrors.map()),
            ..Self::default()
        };

        // Brokers read a mirror's status when they need it, and never react to it.
        delta
            .mirrors
            .retain(|mirror| without_status(before, mirror) != without_status(after, mirror));
        for resource in &delta.configs {
            if resource.kind == ResourceKind::Mirror {
                delta.mirrors.insert(MirrorName::from(&*resource.name));
            }
        }

        for id in differing(before.logs().map(), after.logs().map()) {
            let old = before.logs().by_id(id);
            let new = after.logs().by_id(id);
            delta.compare_topic(id, old, new);
            if let Some(topic) = old.or(new)
                && old.map(|topic| &topic.staging) != new.map(|topic| &topic.staging)
            {
                delta.topics.extend(new.map(|topic| topic.id));
                delta.note_replaced_topic(after, topic);
            }
        }

        delta
    }

    fn compare_topic(
        &mut self,
        id: TopicId,
        before: Option<&Arc<TopicImage>>,
        after: Option<&Arc<TopicImage>>,
    ) {
        // The topic may have been deleted and recreated under its id in between.
        let deleted = before.filter(|before| {
            after.is_none_or(|after| {
                after.first_incarnation() != before.first_incarnation()
                    || after.name != before.name
            })
        });
        if let Some(deleted) = deleted {
            self.removed_topics.insert(id, deleted.name.clone());
            self.removed_partitions.extend(partitions_of(deleted));
            self.mirrors.extend(deleted.mirror.as_ref().map(|mirror| mirror.mirror.clone()));
        }
        let before = before.filter(|_| deleted.is_none());
        let Some(after) = after else { return };
        let same_mirror = before
            .is_some_and(|before| before.mirror == after.mirror && before.swap == after.swap);
        if !same_mirror {
            self.topics.insert(id);
            self.mirrors.extend(after.mirror.as_ref().map(|mirror| mirror.mirror.clone()));
        }
        for (partition, image) in &after.partitions {
            let unchanged = same_mirror
                && before.is_some_and(|before| before.partitions.get(partition) == Some(image));
            if !unchanged {
                self.note_partition(id, *partition);
            }
        }
    }
}

/// A mirror's data without the status that brokers report.
fn without_status(image: &MetadataImage, mirror: &str) -> MirrorImage {
    let data = image.mirrors.get(mirror).map(|data| (**data).clone()).unwrap_or_default();
    MirrorImage { timeline: Default::default(), comparison: None, ..data }
}

fn partitions_of(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> + '_ {
    topic
        .partitions
        .keys()
        .map(|partition| TopicIdPartition { topic_id: topic.id, partition: *partition })
}

fn differing<K: Ord + Clone, V: Clone + PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
) -> BTreeSet<K> {
    before
        .diff(after)
        .map(|item| match item {
            imbl::ordmap::DiffItem::Add(key, _)
            | imbl::ordmap::DiffItem::Remove(key, _)
            | imbl::ordmap::DiffItem::Update { old: (key, _), .. } => key.clone(),
        })
        .collect()
}
