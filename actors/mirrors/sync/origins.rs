//! What the origins of the offsets here mean for a copy, in a mirror that forwards writes. Its
//! consumers may run on this cluster, so their progress must survive a stop and a start.

use std::collections::BTreeMap;

use protocol::ids::TopicIdPartition;
use protocol::offset_origin::{OffsetAuthor, OffsetOrigin};
use raft::MetadataImage;

/// The origins of the offsets here, by group.
#[derive(Default)]
pub(super) struct Origins(BTreeMap<String, BTreeMap<TopicIdPartition, OffsetOrigin>>);

impl Origins {
    pub(super) fn of_group(
        &mut self,
        group: &str,
    ) -> &mut BTreeMap<TopicIdPartition, OffsetOrigin> {
        self.0.entry(group.to_owned()).or_default()
    }

    pub(super) fn get(&self, group: &str, id: TopicIdPartition) -> Option<OffsetOrigin> {
        self.0.get(group)?.get(&id).copied()
    }

    /// Whether the group has committed here while the partition was being mirrored. If the mirror
    /// forwards writes, that was no drill, and a start does not rewind the group.
    pub(super) fn has_moved(&self, group: &str, id: TopicIdPartition) -> bool {
        self.get(group, id).is_some_and(|origin| origin.author == OffsetAuthor::MovedClient)
    }

    /// Whether the group's consumers wait for the offset that a push-back has committed at the
    /// source. The offset here no longer counts: the pushed records may have other offsets now.
    pub(super) fn awaits_pushed_offset(
        &self,
        image: &MetadataImage,
        group: &str,
        id: TopicIdPartition,
    ) -> bool {
        self.get(group, id).is_some_and(|origin| image.mirror_owing_offset(id, origin).is_some())
    }
}
