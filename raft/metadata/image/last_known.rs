//! What mirrors last knew of their sources. The report of a failover needs it when the source is
//! gone, and the brokers that had seen it may have restarted or lost their partitions since.

use imbl::OrdMap;
use mirror::deletion::PolicyChange;
use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicIdPartition};

use crate::metadata::records::{
    MetadataRecord, MirrorOffsetsCopied, MirrorPolicyChange, MirrorSourceEnd, SourceEnd,
};

/// An entry outlasts a stop, but not the next start. A copy that keeps up has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastKnownImage {
    ends: OrdMap<TopicIdPartition, SourceEnd>,
    offset_copies: OrdMap<TopicId, TimestampMs>,
    policy_changes: OrdMap<TopicId, PolicyChange>,
}

impl LastKnownImage {
    /// Where a partition ended at its source.
    pub fn end(&self, partition: TopicIdPartition) -> Option<SourceEnd> {
        self.ends.get(&partition).copied()
    }

    /// When the groups' offsets in a topic were last copied.
    pub fn offset_copy(&self, topic_id: TopicId) -> Option<TimestampMs> {
        self.offset_copies.get(&topic_id).copied()
    }

    /// The change of a topic's cleanup policy that has left its copy without one.
    pub fn policy_change(&self, topic_id: TopicId) -> Option<&PolicyChange> {
        self.policy_changes.get(&topic_id)
    }

    pub(super) fn replay_policy_change(&mut self, record: &MirrorPolicyChange) {
        match &record.change {
            Some(change) => self.policy_changes.insert(record.topic_id, change.clone()),
            None => self.policy_changes.remove(&record.topic_id),
        };
    }

    pub(super) fn replay_end(&mut self, record: &MirrorSourceEnd) {
        match record.end {
            Some(end) => self.ends.insert(record.partition, end),
            None => self.ends.remove(&record.partition),
        };
    }

    pub(super) fn replay_offset_copy(&mut self, record: &MirrorOffsetsCopied) {
        match record.time {
            Some(time) => self.offset_copies.insert(record.topic_id, time),
            None => self.offset_copies.remove(&record.topic_id),
        };
    }

    pub(super) fn forget(&mut self, topic_id: TopicId) {
        let id = |index| TopicIdPartition { topic_id, partition: PartitionIndex(index) };
        let partitions: Vec<TopicIdPartition> =
            self.ends.range(id(0)..=id(i32::MAX)).map(|(partition, _)| *partition).collect();
        for partition in partitions {
            self.ends.remove(&partition);
        }
        self.offset_copies.remove(&topic_id);
        self.policy_changes.remove(&topic_id);
    }

    /// The records of a snapshot.
    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let ends = self.ends.iter().map(|(&partition, &end)| {
            MetadataRecord::MirrorSourceEnd(MirrorSourceEnd { partition, end: Some(end) })
        });
        let copies = self.offset_copies.iter().map(|(&topic_id, &time)| {
            MetadataRecord::MirrorOffsetsCopied(MirrorOffsetsCopied { topic_id, time: Some(time) })
        });
        let policies = self.policy_changes.iter().map(|(&topic_id, change)| {
            let change = Some(change.clone());
            MetadataRecord::MirrorPolicyChange(MirrorPolicyChange { topic_id, change })
        });
        ends.chain(copies).chain(policies)
    }
}
