//! Remembers which of the groups' offsets at the source are meaningless, and which come from a
//! backfill instead of a client. No I/O.

use std::collections::BTreeSet;

use client::producer::partitioner::murmur2;
use serde::{Deserialize, Serialize};

use crate::backfill::offsets::SourceOffset;

/// The limit for remembered commits, which keeps a checkpoint small. For groups beyond the limit,
/// a later run asks the operator whose offsets count.
const MOVED_MAX: usize = 500;

/// What earlier runs have found out about the groups' offsets in one partition of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownOffsets {
    lost: Option<LostOffsets>,
    /// How often the source has lost backfilled records.
    losses: u32,
    /// Hashes of the groups and offsets that runs have committed there, or were about to.
    moved: BTreeSet<u32>,
    /// In a lost topic, whether a run has finished committing offsets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    are_offsets_replaced: bool,
}

/// Committed offsets that follow records which the source has lost.
/// They are meaningless, because other records take the place of the lost ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LostOffsets {
    /// The offsets up to and including this one are not affected.
    intact_end: SourceOffset,
    highest: SourceOffset,
}

impl LostOffsets {
    fn contains(self, offset: SourceOffset) -> bool {
        self.intact_end < offset && offset <= self.highest
    }
}

/// Runs on other machines compare these hashes, so the function must not depend on the process.
fn hash(group: &str, offset: SourceOffset) -> u32 {
    murmur2(format!("{group}:{offset}").as_bytes())
}

impl KnownOffsets {
    /// Notes an offset that the source had before the first backfill, when its log was intact only
    /// up to `intact_end`.
    pub fn note_first_seen(&mut self, offset: SourceOffset, intact_end: SourceOffset) {
        if offset > self.lost.map_or(intact_end, |lost| lost.highest) {
            self.lost = Some(LostOffsets { intact_end, highest: offset });
        }
    }

    /// Notes that the source has lost the offsets from `intact_end` to `end` during a backfill.
    pub fn note_loss(&mut self, intact_end: SourceOffset, end: SourceOffset) {
        let earlier = self.lost.unwrap_or(LostOffsets { intact_end, highest: end });
        let intact_end = earlier.intact_end.min(intact_end);
        let highest = earlier.highest.max(end);
        self.lost = Some(LostOffsets { intact_end, highest });
        self.losses = self.losses.wrapping_add(1);
    }

    /// How often the source has lost backfilled records.
    pub fn losses(&self) -> u32 {
        self.losses
    }

    /// Whether an offset at the source may follow records that the source has lost.
    pub fn is_lost(&self, offset: SourceOffset) -> bool {
        self.start_of_loss(offset).is_some()
    }

    /// If `offset` may follow lost records, returns the offset of the first record that was lost.
    pub fn start_of_loss(&self, offset: SourceOffset) -> Option<SourceOffset> {
        self.lost.filter(|lost| lost.contains(offset)).map(|lost| lost.intact_end)
    }

    /// The offset of the first record that the source is known to have lost.
    pub fn first_lost(&self) -> Option<SourceOffset> {
        self.lost.map(|lost| lost.intact_end)
    }

    /// Whether the source is known to have lost any offsets.
    pub fn has_lost_offsets(&self) -> bool {
        self.lost.is_some()
    }

    /// Whether the source's offsets in a lost topic count again, because a run has replaced them.
    pub fn are_offsets_replaced(&self) -> bool {
        self.are_offsets_replaced
    }

    /// Notes that a run has committed all of its offsets in a lost topic, if it had any.
    pub fn note_offsets_replaced(&mut self) {
        self.are_offsets_replaced = !self.moved.is_empty();
    }

    /// Whether a run has committed this offset for the group.
    pub fn has_moved(&self, group: &str, offset: SourceOffset) -> bool {
        self.moved.contains(&hash(group, offset))
    }

    /// Whether a run has committed an offset for any group, or was about to.
    pub fn has_moved_any(&self) -> bool {
        !self.moved.is_empty()
    }

    /// Notes groups and offsets whose commits come from a run, and not from a client.
    pub fn note_moved<'a>(&mut self, moved: impl Iterator<Item = (&'a str, SourceOffset)>) {
        let moved = moved.map(|(group, offset)| hash(group, offset));
        // A group that could not be moved this time still has the offset of an earlier run.
        self.moved = moved.chain(self.moved.iter().copied()).take(MOVED_MAX).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::offsets::source;

    #[test]
    fn only_offsets_after_the_last_intact_record_are_lost() {
        let mut known = KnownOffsets::default();
        known.note_first_seen(source(50), source(50));
        assert!(!known.has_lost_offsets());
        known.note_first_seen(source(60), source(50));
        assert!(known.has_lost_offsets());
        let is_lost = [50, 51, 60, 61].map(|offset| known.is_lost(source(offset)));
        assert_eq!(is_lost, [false, true, true, false]);
    }

    #[test]
    fn each_loss_is_counted_and_widens_the_lost_offsets() {
        let mut known = KnownOffsets::default();
        known.note_loss(source(50), source(70));
        known.note_loss(source(40), source(60));
        assert_eq!((known.losses(), known.start_of_loss(source(70))), (2, Some(source(40))));
    }

    #[test]
    fn offsets_in_a_lost_topic_count_only_after_a_run_has_committed_some() {
        let mut known = KnownOffsets::default();
        known.note_offsets_replaced();
        assert!(!known.are_offsets_replaced());
        known.note_moved([("g", source(7))].into_iter());
        assert!(!known.are_offsets_replaced(), "the commit may not have arrived");
        known.note_offsets_replaced();
        assert!(known.are_offsets_replaced());
    }
}
