//! What the source has of a group that belongs to the destination. The controller stores it,
//! because it cannot be found again later: an offset that is missing on the destination may have
//! been deleted, and one that differs at the source may have differed since the move.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};

/// One group's remains at the source of one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftBehind {
    /// The offsets of a group that a command has moved.
    pub offsets: BTreeMap<TopicIdPartition, LeftOffset>,
    /// The topics in which the group's name is in use on both clusters.
    pub clashing: BTreeSet<TopicId>,
}

/// A moved group's offset at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOffset {
    /// The first one that the mirror has read under this ownership number.
    pub offset: i64,
    pub ownership_number: i32,
    /// Whether the destination had no offset when the mirror first saw this one, and has yet to
    /// get it. No other offset of a moved group is copied.
    pub is_gap: bool,
}

impl LeftOffset {
    /// Stands for an offset that an operator has deleted on the destination.
    pub const DELETED: LeftOffset = LeftOffset { offset: -1, ownership_number: -1, is_gap: false };

    /// What is known after a report. A gap never opens again. A move or a stop raises the
    /// ownership number, and the offset is then taken anew.
    #[must_use]
    pub fn after(known: Option<LeftOffset>, reported: LeftOffset) -> LeftOffset {
        let Some(known) = known else { return reported };
        let first =
            if reported.ownership_number > known.ownership_number { reported } else { known };
        LeftOffset { is_gap: known.is_gap && reported.is_gap, ..first }
    }

    /// Whether a `later` reading shows that the group has run at the source.
    #[must_use]
    pub fn has_changed(self, later: LeftOffset) -> bool {
        self.ownership_number == later.ownership_number && self.offset != later.offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: LeftOffset = LeftOffset { offset: 5, ownership_number: 1, is_gap: true };

    #[test]
    fn deletion_closes_a_gap_in_either_order() {
        let closed = LeftOffset { is_gap: false, ..GAP };
        assert_eq!(LeftOffset::after(None, GAP), GAP);
        assert_eq!(LeftOffset::after(Some(GAP), LeftOffset::DELETED), closed);
        assert_eq!(LeftOffset::after(Some(LeftOffset::DELETED), GAP), closed);
    }

    #[test]
    fn only_another_ownership_excuses_a_changed_offset() {
        let later = LeftOffset { offset: 6, ..GAP };
        assert!(LeftOffset::after(Some(GAP), later).has_changed(later));
        let moved_again = LeftOffset { ownership_number: 2, ..later };
        assert_eq!(LeftOffset::after(Some(GAP), moved_again), moved_again);
    }
}
