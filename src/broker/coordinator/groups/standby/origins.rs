//! How forwarding changes the origin of an offset. The offset of a forwarded transaction becomes a
//! floor, which a copy that was read before the transaction committed must not undo.

use protocol::ids::TopicIdPartition;
use protocol::offset_origin::OffsetOrigin;

use crate::groups::mirrored::MirroredPartitions;
use crate::groups::offset_store::CommittedOffset;

/// An offset that is about to be stored.
pub(in crate::groups) struct NewOffset<'a> {
    pub id: TopicIdPartition,
    pub offset: i64,
    /// Its origin if the partition is not forwarded.
    pub origin: OffsetOrigin,
    pub previous: Option<&'a CommittedOffset>,
}

impl NewOffset<'_> {
    /// `None` for a copy that was read before a forwarded transaction committed, or that only
    /// repeats that transaction's offset.
    pub fn origin_as_copy(&self, mirrored: &dyn MirroredPartitions) -> Option<OffsetOrigin> {
        let (Some(previous), Some(floor)) = (self.previous, self.floor(mirrored)) else {
            return Some(self.origin);
        };
        if self.offset < floor || (self.offset == floor && self.offset == previous.offset) {
            return None;
        }
        if previous.offset < self.offset {
            // The group has continued at the source, so that is where its operator will reset it.
            return Some(self.origin);
        }
        Some(OffsetOrigin { transaction_offset: floor, ..self.origin })
    }

    /// A client's commit keeps the floor, unless it is below it.
    pub fn origin_as_commit(
        &self,
        mirrored: &dyn MirroredPartitions,
        group_id: &str,
    ) -> OffsetOrigin {
        let mut origin = self.origin;
        if mirrored.is_forwarded(self.id) && !mirrored.excludes_group(group_id, self.id.topic_id) {
            let previous = self.previous.map(|stored| stored.origin).unwrap_or_default();
            origin = previous.after_commit_while_forwarding(mirrored.stopped_at(self.id));
        }
        let floor = self.floor(mirrored).filter(|floor| *floor <= self.offset);
        OffsetOrigin { transaction_offset: floor.unwrap_or(-1), ..origin }
    }

    /// A transaction's commit sets the floor.
    pub fn origin_in_transaction(
        &self,
        mirrored: &dyn MirroredPartitions,
        group_id: &str,
    ) -> OffsetOrigin {
        let mut origin = self.origin_as_commit(mirrored, group_id);
        if mirrored.is_forwarded(self.id) {
            origin.transaction_offset = self.offset;
        }
        origin
    }

    fn floor(&self, mirrored: &dyn MirroredPartitions) -> Option<i64> {
        let floor = self.previous?.transaction_offset(self.id.partition.0, mirrored)?;
        mirrored.is_forwarded(self.id).then_some(floor)
    }
}
