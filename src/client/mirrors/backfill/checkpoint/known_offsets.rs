//! Decides which of the groups' offsets at the source a backfill may replace.
//!
//! An offset that no client has committed here is only the mirror's copy, so the source's own is
//! at least as recent. If both clusters have new offsets, only the operator can choose. Kafka does
//! not report when an offset was committed, so "new" means that it differs from the last copy.

use std::collections::BTreeSet;

use protocol::offset_origin::{OffsetAuthor, OffsetOrigin};
use serde::{Deserialize, Serialize};

use crate::mirrors::backfill::options::Cluster;
use crate::producer::partitioner::murmur2;

/// Keeps a checkpoint small. For groups that did not fit, a later run needs the operator's choice.
const MOVED_MAX: usize = 500;

/// What earlier runs have found out about the groups' offsets in one partition of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownOffsets {
    lost: Option<LostOffsets>,
    /// Hashes of the groups and offsets that runs have committed there.
    moved: BTreeSet<u32>,
    /// Whether a run may have committed offsets that `moved` lacks.
    is_moving: bool,
}

/// Committed offsets that follow records which the source had lost before anything was backfilled.
/// They are meaningless, because other records take the place of the lost ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LostOffsets {
    /// The offsets up to and including this one are not affected.
    intact_end: i64,
    highest: i64,
}

impl LostOffsets {
    fn contains(self, offset: i64) -> bool {
        self.intact_end < offset && offset <= self.highest
    }
}

/// A group's offsets in one partition.
pub struct Position<'a> {
    pub group: &'a str,
    pub is_share: bool,
    pub destination: i64,
    pub origin: OffsetOrigin,
    pub at_source: i64,
    /// The highest offset that a forwarded transaction can have committed, if there were any.
    pub forwarded_max: Option<i64>,
}

/// Runs on other machines compare these hashes, so the function must not depend on the process.
fn hash(group: &str, offset: i64) -> u32 {
    murmur2(format!("{group}:{offset}").as_bytes())
}

impl KnownOffsets {
    /// Notes an offset that the source had before the first backfill, when its log was intact only
    /// up to `intact_end`.
    pub fn note_first_seen(&mut self, offset: i64, intact_end: i64) {
        if offset > self.lost.map_or(intact_end, |lost| lost.highest) {
            self.lost = Some(LostOffsets { intact_end, highest: offset });
        }
    }

    /// Notes that a run is about to commit offsets at the source.
    pub fn begin_move(&mut self) {
        self.is_moving = true;
    }

    /// Notes the groups and offsets that the run has committed.
    pub fn end_move<'a>(&mut self, moved: impl Iterator<Item = (&'a str, i64)>) {
        let moved = moved.map(|(group, offset)| hash(group, offset));
        // A group that could not be moved this time still has the offset of an earlier run.
        self.moved = moved.chain(self.moved.iter().copied()).take(MOVED_MAX).collect();
        self.is_moving = false;
    }

    /// The cluster whose offset counts; `None` if the operator has to choose.
    pub fn choose(&self, position: &Position<'_>, preferred: Option<Cluster>) -> Option<Cluster> {
        let &Position { group, is_share, destination, origin, at_source, forwarded_max } =
            position;
        let is_lost = self.lost.is_some_and(|lost| lost.contains(at_source));
        if is_lost || self.moved.contains(&hash(group, at_source)) {
            return Some(Cluster::Standby);
        }
        if origin.is_copy() {
            return Some(Cluster::Source);
        }
        // A share group's copy can be ahead: it includes the last acknowledgement, which the start
        // offset that Kafka reports does not.
        let is_unchanged =
            at_source == origin.copied_offset || (is_share && at_source < origin.copied_offset);
        // A forwarded transaction commits its offsets on both clusters, and they are not copied.
        let was_forwarded = origin.author == OffsetAuthor::MovedClient
            && forwarded_max.is_some_and(|max| {
                (origin.copied_offset..=destination.min(max)).contains(&at_source)
            });
        if is_unchanged || was_forwarded || at_source == destination {
            return Some(Cluster::Standby);
        }
        preferred.or(self.is_moving.then_some(Cluster::Standby))
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TimestampMs;

    use super::*;

    /// A group at 50 here, whose last copied offset is 10.
    fn choice(known: &KnownOffsets, has_committed: bool, at_source: i64) -> Option<Cluster> {
        let copy = OffsetOrigin::of_copy(10, TimestampMs::NONE);
        let origin = if has_committed { copy.after_commit_while_writable() } else { copy };
        known.choose(&position(origin, at_source), None)
    }

    fn position(origin: OffsetOrigin, at_source: i64) -> Position<'static> {
        Position {
            group: "g",
            is_share: false,
            destination: 50,
            origin,
            at_source,
            forwarded_max: Some(30),
        }
    }

    #[test]
    fn offsets_of_forwarded_transactions_need_no_choice() {
        let copy = OffsetOrigin::of_copy(10, TimestampMs::NONE);
        let origin = copy.after_commit_while_mirrored(TimestampMs::NONE);
        let choose = |offset| KnownOffsets::default().choose(&position(origin, offset), None);
        assert_eq!([9, 30, 31].map(choose), [None, Some(Cluster::Standby), None]);
        let plain = Position { forwarded_max: None, ..position(origin, 30) };
        assert_eq!(KnownOffsets::default().choose(&plain, None), None);
    }

    #[test]
    fn copied_offset_replaces_only_one_whose_records_the_source_has_lost() {
        let mut known = KnownOffsets::default();
        [15, 30, 25].into_iter().for_each(|offset| known.note_first_seen(offset, 20));
        let is_replaced = |offset| choice(&known, false, offset) == Some(Cluster::Standby);
        assert_eq!([5, 20, 21, 30, 31].map(is_replaced), [false, false, true, true, false]);
    }

    #[test]
    fn new_offsets_on_both_clusters_need_a_choice_unless_a_run_has_committed_them() {
        let mut known = KnownOffsets::default();
        assert_eq!(choice(&known, true, 10), Some(Cluster::Standby));
        assert_eq!([choice(&known, true, 5), choice(&known, true, 20)], [None, None]);
        known.moved.insert(hash("g", 20));
        assert_eq!(choice(&known, true, 20), Some(Cluster::Standby));
        assert_eq!(choice(&known, true, 21), None);
        known.is_moving = true;
        assert_eq!(choice(&known, true, 21), Some(Cluster::Standby));
    }
}
