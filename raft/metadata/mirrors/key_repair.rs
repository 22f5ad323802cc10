//! Tracks which replicas of a compacted copy have removed the keys that its source has deleted.
//! The leader compares its log with the source's, and each follower then with the leader's.

use protocol::ids::{NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use protocol::messages::record_mirror_events_request::PartitionEvent;

use super::history::MirrorEventKind;
use crate::metadata::image::PartitionImage;
use crate::metadata::records::{KeyRepair, MetadataRecord, MirrorKeyRepair};

impl KeyRepair {
    /// Whether a replica has yet to remove the deleted keys.
    pub fn awaits(&self, broker: NodeId) -> bool {
        self.is_running && !self.repaired.contains(&broker)
    }

    /// The repair after an event of `sender`; `None` if that changes nothing.
    pub(super) fn after(
        &self,
        kind: MirrorEventKind,
        event: &PartitionEvent,
        sender: NodeId,
        partition: &PartitionImage,
    ) -> Option<KeyRepair> {
        let offset = Offset(event.offset.max(0));
        let mut repair = self.clone();

        match kind {
            MirrorEventKind::Holes if partition.history.may_lack_tombstones => {
                repair.holes_from = self.holes_from.min(offset);
            }
            MirrorEventKind::Holes => repair.holes_from = offset,
            MirrorEventKind::Compared => {
                repair.holes_from = Offset::ZERO;
                repair.lost = None;
            }
            MirrorEventKind::KeysLost => repair.lost = Some(offset),
            MirrorEventKind::KeysDiffer => {
                repair.number = self.number.saturating_add(1);
                repair.is_running = true;
                repair.repaired.clear();
                repair.removed = self.removed.saturating_add(offset.0);
                repair.began_at = TimestampMs(event.time_ms);
            }
            // A comparison that began before the latest repair may have missed its removals.
            MirrorEventKind::ReplicaRepaired
                if event.offset == i64::from(self.number) && self.awaits(sender) =>
            {
                repair.repaired.push(sender);
                if partition.replicas.iter().all(|replica| repair.repaired.contains(replica)) {
                    repair.is_running = false;
                    repair.repaired.clear();
                }
            }
            MirrorEventKind::ReplicasAway if partition.has_unrecorded_absence() => {
                repair.is_running = true;
                repair.repaired.clone_from(&partition.replicas);
                repair.repaired.retain(|id| !self.awaits(*id) && !partition.is_away(*id));
            }
            MirrorEventKind::Truncation
            | MirrorEventKind::OffsetCopy
            | MirrorEventKind::Fetch
            | MirrorEventKind::CopyAgain
            | MirrorEventKind::LosslessTruncation
            | MirrorEventKind::ReplicaRepaired
            | MirrorEventKind::ReplicasAway => {}
        }
        (repair != *self).then_some(repair)
    }

    pub(crate) fn into_record(
        self,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> MetadataRecord {
        MetadataRecord::MirrorKeyRepair(MirrorKeyRepair { topic_id, partition, repair: self })
    }
}
