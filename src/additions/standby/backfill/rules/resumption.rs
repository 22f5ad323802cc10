//! Decides where a group resumes on the standby, if there is another failover right after the
//! swap. The standby's log is then a copy of the source's. No I/O.

use protocol::offset_origin::OffsetOrigin;

use super::choice::is_progress;
use crate::backfill::checkpoint::known_offsets::KnownOffsets;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::options::BackfillCluster;

/// A group's offsets in one partition, just before the swap.
#[derive(Clone, Copy, Debug, Default)]
pub struct SwapOffsets<'a> {
    pub group: &'a str,
    pub on_standby: StandbyOffset,
    /// Who has stored the offset on the standby.
    pub origin: OffsetOrigin,
    /// The offset at the source that matches `on_standby`.
    pub translated: SourceOffset,
    /// The offset that this run has committed at the source.
    pub moved: Option<SourceOffset>,
    pub at_source: Option<SourceOffset>,
    pub source_end: SourceOffset,
}

/// The group's offset after the swap. `preferred` is the operator's choice, if there is one.
pub fn after_swap(
    offsets: &SwapOffsets<'_>,
    known: &KnownOffsets,
    preferred: Option<BackfillCluster>,
) -> SourceOffset {
    let &SwapOffsets { group, on_standby, origin, translated, moved, at_source, source_end } =
        offsets;
    if let Some(moved) = moved {
        return moved.min(translated);
    }
    // An offset beyond the source's end follows records that the source has lost.
    let Some(at_source) = at_source.filter(|offset| *offset <= source_end) else {
        return translated;
    };
    match preferred.unwrap_or(BackfillCluster::Standby) {
        BackfillCluster::Source => at_source,
        // An earlier run has held the group back.
        BackfillCluster::Standby
            if known.has_moved(group, at_source) && !known.has_moved(group, translated) =>
        {
            at_source
        }
        // A group that has not worked on the standby has yet to read the records that only the
        // source has.
        BackfillCluster::Standby if !is_progress(origin, on_standby.get()) => {
            at_source.max(translated.min(on_standby.same_at_source()))
        }
        BackfillCluster::Standby => at_source.max(translated),
    }
}
