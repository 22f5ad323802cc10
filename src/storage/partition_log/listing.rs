//! What a log's directory held when its recovery began. Saves the system calls that would look for
//! absent files.

use std::collections::BTreeSet;

use protocol::ids::Offset;

use crate::segment::SegmentFile;

/// The files of a log's segments.
pub(super) struct Listing {
    /// Where the segments begin, in order.
    pub(super) bases: Vec<Offset>,
    /// Indexes and snapshots; `None` once a repair may have added or removed some.
    pub(super) others: Option<BTreeSet<(Offset, SegmentFile)>>,
}

impl Listing {
    /// False only if the index is known to be absent.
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
