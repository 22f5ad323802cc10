//! Tracks who wrote each committed offset on this cluster: a client, or a mirror's copy.

use std::collections::BTreeMap;

use protocol::ids::TopicIdPartition;
use protocol::offset_origin::OffsetOrigin;

/// The origins of this cluster's committed offsets, by group and partition.
#[derive(Default)]
pub(in crate::mirrors) struct Origins(
    pub(in crate::mirrors) BTreeMap<String, BTreeMap<TopicIdPartition, OffsetOrigin>>,
);

impl Origins {
    pub(in crate::mirrors) fn get(
        &self,
        group: &str,
        id: TopicIdPartition,
    ) -> Option<OffsetOrigin> {
        self.0.get(group)?.get(&id).copied()
    }

    /// The origins of all of a group's offsets.
    pub(in crate::mirrors) fn of(&self, group: &str) -> Vec<(TopicIdPartition, OffsetOrigin)> {
        self.0.get(group).into_iter().flatten().map(|(id, origin)| (*id, *origin)).collect()
    }

    /// Whether the group has made progress during mirroring that was not forwarded, as a share
    /// group does. If the mirror forwards writes, that is no drill, and a start does not undo it.
    pub(in crate::mirrors) fn has_local_progress(
        &self,
        group: &str,
        id: TopicIdPartition,
    ) -> bool {
        self.get(group, id).is_some_and(|origin| origin.has_local_progress)
    }
}
