//! Decides which of the groups' offsets at the source a backfill may replace.
//!
//! An offset that the mirror has copied or forwarded is only a copy, so the source's own
//! counts, unless it lies before that copy. The source has then lost a commit, or somebody has
//! rewound the group, and only the operator can choose. The same holds if both clusters have new
//! offsets. Kafka does not report when an offset was committed, so "new" means that it differs
//! from the last copy.

use std::collections::BTreeSet;

use client::producer::partitioner::murmur2;
use protocol::offset_origin::OffsetOrigin;
use serde::{Deserialize, Serialize};

use crate::backfill::options::Cluster;

/// Keeps a checkpoint small. For groups that did not fit, a later run needs the operator's choice.
const MOVED_MAX: usize = 500;

/// What earlier runs have found out about the groups' offsets in one partition of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownOffsets {
    lost: Option<LostOffsets>,
    /// How often the source has lost backfilled records.
    losses: u32,
    /// Hashes of the groups and offsets that runs have committed there.
    moved: BTreeSet<u32>,
    /// Whether a run may have committed offsets that `moved` lacks.
    is_moving: bool,
}

/// Committed offsets that follow records which the source has lost.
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
    /// How far the group has read at the source. For a share group, that includes its last
    /// acknowledgement, which the start offset that Kafka reports does not.
    pub read_at_source: i64,
    /// Where this cluster's log began at the failover.
    pub copy_start: i64,
    pub has_source_lost_records: bool,
    /// The offset of the first record that is written again because the source has aborted it.
    pub first_stranded: Option<i64>,
    /// The highest offset that a forwarded commit can have had.
    pub forwarded_max: i64,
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

    /// Notes that the source has lost the offsets from `intact_end` to `end` during a backfill.
    pub fn note_loss(&mut self, intact_end: i64, end: i64) {
        let earlier = self.lost.unwrap_or(LostOffsets { intact_end, highest: end });
        let (intact_end, highest) = (earlier.intact_end.min(intact_end), earlier.highest.max(end));
        self.lost = Some(LostOffsets { intact_end, highest });
        self.losses = self.losses.wrapping_add(1);
    }

    /// Changes whenever backfilled records may get other offsets at the source.
    pub fn losses(&self) -> u32 {
        self.losses
    }

    /// Whether an offset at the source may follow records that the source has lost.
    pub fn is_lost(&self, offset: i64) -> bool {
        self.start_of_loss(offset).is_some()
    }

    /// For such an offset, the offset of the first record that the source has lost.
    pub fn start_of_loss(&self, offset: i64) -> Option<i64> {
        self.lost.filter(|lost| lost.contains(offset)).map(|lost| lost.intact_end)
    }

    /// Whether the source is known to have lost any offsets.
    pub fn has_lost_offsets(&self) -> bool {
        self.lost.is_some()
    }

    /// Whether a run has committed any offset at the source.
    pub fn has_moved_any(&self) -> bool {
        !self.moved.is_empty()
    }

    /// Whether a run has committed this offset for the group.
    pub fn has_moved(&self, group: &str, offset: i64) -> bool {
        self.moved.contains(&hash(group, offset))
    }

    /// The offset that the mirror has copied, if the source has fallen back behind it.
    pub fn forgotten(&self, position: &Position<'_>) -> Option<i64> {
        let mut copied = position.origin.copied_offset;
        // The copied offset of a transactional or share group that ran here is outdated. The group
        // has read what both clusters had deleted, and what a restored source has again.
        if position.origin.has_run_here() && position.has_source_lost_records {
            copied = copied.max(position.copy_start);
        }
        let copied = copied.min(position.destination);
        let may_be_raised = position.origin.may_be_raised && copied <= position.copy_start;
        let is_forgotten = position.read_at_source < copied
            && !may_be_raised
            && !self.has_moved(position.group, position.at_source);
        is_forgotten.then_some(copied)
    }

    /// Notes that a run is about to commit offsets at the source.
    pub fn begin_move(&mut self) {
        self.is_moving = true;
    }

    /// Notes the groups and offsets that the run has committed.
    pub fn end_move<'a>(&mut self, moved: impl Iterator<Item = (&'a str, i64)>) {
        self.note_moved(moved);
        self.is_moving = false;
    }

    /// Notes groups and offsets whose commits come from a run, and not from a client.
    pub fn note_moved<'a>(&mut self, moved: impl Iterator<Item = (&'a str, i64)>) {
        let moved = moved.map(|(group, offset)| hash(group, offset));
        // A group that could not be moved this time still has the offset of an earlier run.
        self.moved = moved.chain(self.moved.iter().copied()).take(MOVED_MAX).collect();
    }

    /// The cluster whose offset counts; `None` if the operator has to choose.
    pub fn choose(&self, position: &Position<'_>, preferred: Option<Cluster>) -> Option<Cluster> {
        let &Position { group, is_share, destination, origin, at_source, forwarded_max, .. } =
            position;
        if self.is_lost(at_source) || self.has_moved(group, at_source) {
            return Some(Cluster::Standby);
        }
        if self.forgotten(position).is_some() {
            return preferred;
        }
        if origin.is_copy() {
            // Even an idle group must move past the second copies of the records that it has read.
            // One that has gone on at the source may have skipped them there as aborted.
            let is_idle = (at_source..=position.read_at_source).contains(&destination);
            let must_move = is_idle && position.first_stranded.is_some_and(|at| at < destination);
            return Some(if must_move { Cluster::Standby } else { Cluster::Source });
        }
        // A share group's copy can be ahead: it includes the last acknowledgement, which the start
        // offset that Kafka reports does not.
        let is_unchanged =
            at_source == origin.copied_offset || (is_share && at_source < origin.copied_offset);
        // The source also has the offsets of forwarded transactions, and perhaps a commit whose
        // response was lost. Neither is recorded as a copy.
        let was_forwarded = origin.is_forwarded
            && (origin.copied_offset..=destination.min(forwarded_max)).contains(&at_source);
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
            read_at_source: at_source,
            copy_start: 0,
            has_source_lost_records: false,
            first_stranded: None,
            forwarded_max: 30,
        }
    }

    #[test]
    fn forwarded_commits_need_no_choice() {
        let copy = OffsetOrigin::of_copy(10, TimestampMs::NONE);
        let origin = copy.after_commit_while_forwarding(TimestampMs::NONE);
        let choose = |offset| KnownOffsets::default().choose(&position(origin, offset), None);
        assert_eq!([9, 30, 31].map(choose), [None, Some(Cluster::Standby), None]);
        let local = position(copy.after_commit_while_mirrored(TimestampMs::NONE), 30);
        assert_eq!(KnownOffsets::default().choose(&local, None), None);
    }

    #[test]
    fn copied_offset_replaces_a_later_one_only_if_its_records_are_lost() {
        let mut known = KnownOffsets::default();
        [15, 30, 25].into_iter().for_each(|offset| known.note_first_seen(offset, 20));
        let is_replaced = |offset| choice(&known, false, offset) == Some(Cluster::Standby);
        assert_eq!([10, 20, 21, 30, 31].map(is_replaced), [false, false, true, true, false]);
        known.note_loss(25, 40);
        let choices = [21, 40, 41].map(|offset| choice(&known, false, offset).unwrap());
        assert_eq!(choices, [Cluster::Standby, Cluster::Standby, Cluster::Source]);
    }

    #[test]
    fn idle_group_is_moved_if_it_has_read_a_stranded_record() {
        let is_moved = |(first, at_source)| {
            let copy = position(OffsetOrigin::of_copy(50, TimestampMs::NONE), at_source);
            let position = Position { first_stranded: Some(first), ..copy };
            KnownOffsets::default().choose(&position, None) == Some(Cluster::Standby)
        };
        assert_eq!([(49, 50), (50, 50), (49, 51)].map(is_moved), [true, false, false]);
    }

    #[test]
    fn restored_source_has_forgotten_what_a_group_read_on_a_forwarding_standby() {
        let origin = OffsetOrigin::default().after_commit_while_mirrored(TimestampMs::NONE);
        let forgotten = |has_source_lost_records| {
            let position =
                Position { copy_start: 40, has_source_lost_records, ..position(origin, 5) };
            KnownOffsets::default().forgotten(&position)
        };
        assert_eq!([true, false].map(forgotten), [Some(40), None]);
    }

    #[test]
    fn operator_chooses_if_the_source_has_fallen_behind_the_copied_offset() {
        let known = KnownOffsets::default();
        let behind = position(OffsetOrigin::of_copy(10, TimestampMs::NONE), 5);
        assert_eq!(known.forgotten(&behind), Some(10));
        for preferred in [Cluster::Standby, Cluster::Source] {
            assert_eq!(known.choose(&behind, Some(preferred)), Some(preferred));
        }
        let purged = Position { copy_start: 10, ..behind };
        assert_eq!(known.forgotten(&purged), Some(10));
        let raised =
            Position { origin: OffsetOrigin { may_be_raised: true, ..behind.origin }, ..purged };
        let acknowledged = Position { is_share: true, read_at_source: 10, ..behind };
        for position in [raised, acknowledged] {
            assert_eq!(known.choose(&position, Some(Cluster::Standby)), Some(Cluster::Source));
        }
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
