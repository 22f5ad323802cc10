//! The files that were in a log's directory when recovery began. With this list, recovery makes no
//! system calls for files that do not exist.

use std::collections::BTreeSet;

use protocol::ids::Offset;

use crate::saved_states::SavedState;
use crate::segment::SegmentFile;

/// The files of a log's segments.
pub(super) struct SegmentListing {
    /// The base offsets of the segments, in ascending order.
    pub(super) bases: Vec<Offset>,
    /// Indexes and snapshots; `None` once a repair may have added or removed some.
    pub(super) others: Option<BTreeSet<(Offset, SegmentFile)>>,
    /// The state that a clean stop has saved for the last segment; `None` after any other stop.
    pub(super) saved: Option<SavedState>,
}

impl SegmentListing {
    /// Returns false only if the index is known to be absent.
    pub(super) fn may_have(&self, base: Offset, index: SegmentFile) -> bool {
        self.others.as_ref().is_none_or(|others| others.contains(&(base, index)))
    }

    /// The offsets of the producer snapshots in order, if they are known.
    pub(super) fn snapshots(&self) -> Option<Vec<Offset>> {
        let others = self.others.as_ref()?.iter();
        let snapshots = others.filter(|(_, file)| *file == SegmentFile::ProducerSnapshot);
        Some(snapshots.map(|(offset, _)| *offset).collect())
    }
}
