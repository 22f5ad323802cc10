//! Staging topics in the image. A lookup by id finds them, because brokers replicate and mirror
//! them like any other topic. Lookups by name and enumerations hide them, except those below.

use std::sync::Arc;

use protocol::ids::{MirrorIncarnation, PartitionIndex, TopicId, TopicIdPartition, TopicName};

use super::records::{MirrorPartitionRestore, StagingRecord, StagingStart, SwapRecord};
use crate::metadata::error::ReplayError;
use crate::metadata::image::{MetadataImage, PartitionImage, TopicImage, TopicsImage};
use crate::metadata::records::{ConfigRecord, MetadataRecord, ResourceKind};

impl TopicImage {
    /// Whether this is the hidden topic into which a failback copies the source.
    pub fn is_staging(&self) -> bool {
        self.staging.is_some()
    }

    /// The name under which the topic has its settings, and which its source knows.
    pub fn live_name(&self) -> &TopicName {
        self.staging.as_ref().map_or(&self.name, |staging| &staging.live_name)
    }

    /// The id of a staging topic's live topic; for any other topic, its own.
    pub fn live_id(&self) -> TopicId {
        self.staging.as_ref().map_or(self.id, |staging| staging.live_id)
    }

    /// How a partition of a staging topic begins.
    pub fn staging_start(&self, partition: PartitionIndex) -> Option<StagingStart> {
        self.staging.as_ref()?.partitions.get(usize::try_from(partition.0).ok()?).copied()
    }

    /// The log incarnation with which the topic was created. No swap changes it.
    pub fn first_incarnation(&self) -> MirrorIncarnation {
        self.swap.as_ref().map_or(self.log_incarnation, |swap| swap.first_incarnation)
    }

    /// Whether a log of this topic id was replaced by a swap, and not deleted with an earlier
    /// topic.
    pub fn has_replaced(&self, incarnation: MirrorIncarnation) -> bool {
        (self.first_incarnation()..self.log_incarnation).contains(&incarnation)
    }
}

impl TopicsImage {
    /// A topic by an id that a client has sent.
    pub fn visible_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id(id).filter(|topic| !topic.is_staging())
    }

    /// The name of a topic whose id a client has sent.
    pub fn visible_name_of(&self, id: TopicId) -> Option<&TopicName> {
        self.visible_by_id(id).map(|topic| &topic.name)
    }

    /// The staging topic of a live topic.
    pub fn staging_of(&self, live_id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id(*self.staging_by_live_id.get(&live_id)?)
    }

    /// The staging topics of all mirrors.
    pub fn staging_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.staging_by_name.values().filter_map(|id| self.by_id(*id))
    }

    /// A topic by a name that a broker has sent.
    pub fn by_name_with_staging(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name(name).or_else(|| self.by_id(*self.staging_by_name.get(name)?))
    }

    /// The id of a topic whose name a broker has sent.
    pub fn id_with_staging(&self, name: &str) -> Option<TopicId> {
        self.by_name_with_staging(name).map(|topic| topic.id)
    }

    /// Every topic that has logs, by id.
    pub fn iter_with_staging(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.map().values()
    }

    /// Every partition that has replicas, by topic id and index.
    pub fn partitions_with_staging(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<PartitionImage>)> {
        self.iter_with_staging().flat_map(|topic| topic.partitions_by_id())
    }
}

impl MetadataImage {
    /// Whether a topic is about to be swapped, so that neither its records nor the positions of
    /// groups in it may be read or changed.
    pub fn is_sealed(&self, live_id: TopicId) -> bool {
        let staging = self.topics.staging_of(live_id).and_then(|topic| topic.staging.as_ref());
        staging.is_some_and(|staging| staging.is_sealed)
    }

    pub(crate) fn replay_staging(&mut self, record: &StagingRecord) -> Result<(), ReplayError> {
        let topic = self.topics.topic_mut(record.topic_id)?;
        topic.staging = Some(Arc::new(record.staging.clone()));
        let name = topic.name.clone();
        self.topics.forget_name(&name);
        self.topics.staging_by_name.insert(name, record.topic_id);
        self.topics.staging_by_live_id.insert(record.staging.live_id, record.topic_id);
        Ok(())
    }

    pub(crate) fn replay_partition_restore(
        &mut self,
        record: &MirrorPartitionRestore,
    ) -> Result<(), ReplayError> {
        self.topics.edit_partition(record.topic_id, record.partition, |image| {
            image.restore.clone_from(&record.restore);
        })
    }

    pub(crate) fn replay_swap(&mut self, record: &SwapRecord) -> Result<(), ReplayError> {
        self.topics.topic_mut(record.topic_id)?.swap = Some(Arc::new(record.swap.clone()));
        Ok(())
    }
}

/// Adds the records that make a topic of a snapshot a staging topic, or a swapped one.
pub(crate) fn push_topic(records: &mut Vec<MetadataRecord>, topic: &TopicImage) {
    let topic_id = topic.id;
    if let Some(staging) = topic.staging.as_deref().cloned() {
        records.push(MetadataRecord::Staging(StagingRecord { topic_id, staging }));
    }
    if let Some(swap) = topic.swap.as_deref().cloned() {
        records.push(MetadataRecord::Swap(SwapRecord { topic_id, swap }));
    }
}

/// Reacts to a setting that the image has just applied.
pub(crate) fn on_config_replayed(image: &mut MetadataImage, record: &ConfigRecord) {
    if record.resource == ResourceKind::Mirror && record.key == config::standby::MIRROR_WRITES {
        forget_survivors_of_forwarding(image);
    }
}

/// Replicas outside the ISR miss acknowledged writes once a mirror forwards them.
fn forget_survivors_of_forwarding(image: &mut MetadataImage) {
    for (partition_id, partition) in image.topics.clone().partitions() {
        if !partition.eligibility.survivors.is_empty()
            && image.forwards_writes(partition_id.topic_id)
        {
            let edited = image.topics.edit_partition(
                partition_id.topic_id,
                partition_id.partition,
                |partition| partition.eligibility.survivors.clear(),
            );
            edited.expect("the partition was just listed");
        }
    }
}
