//! Tracks who wrote each committed offset on this cluster: a client, or a mirror's copy.

use std::collections::BTreeMap;

use protocol::ids::TopicIdPartition;
use protocol::offset_origin::OffsetOrigin;
use raft::MetadataImage;

/// The origins of this cluster's committed offsets, by group and partition.
#[derive(Default)]
pub(super) struct Origins(pub(super) BTreeMap<String, BTreeMap<TopicIdPartition, OffsetOrigin>>);

impl Origins {
    pub(super) fn get(&self, group: &str, id: TopicIdPartition) -> Option<OffsetOrigin> {
        self.0.get(group)?.get(&id).copied()
    }

    /// The offset that the last failback has given the group, or that was copied soon afterwards.
    /// No copy rewinds the group below it: the failback's commits are the first that a crash of
    /// the source loses, and the group would repeat all its work of the outage.
    pub(super) fn swapped_offset(
        &self,
        image: &MetadataImage,
        group: &str,
        id: TopicIdPartition,
    ) -> Option<i64> {
        let origin = self.get(group, id).filter(|origin| origin.is_swapped)?;
        image.topics.partition(id)?.history.is_swapped.then_some(origin.copied_offset)
    }

    /// Whether the group has made progress during mirroring that was not forwarded, as a share
    /// group does. If the mirror forwards writes, that is no drill, and a start does not undo it.
    pub(super) fn has_local_progress(&self, group: &str, id: TopicIdPartition) -> bool {
        self.get(group, id).is_some_and(|origin| origin.has_local_progress)
    }
}
