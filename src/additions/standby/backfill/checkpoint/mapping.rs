//! Maps positions on the standby to positions at the source, for applications that store their
//! own. No I/O.
//!
//! The mapping has four ranges at most, however many transactions there were. To stay that small,
//! it counts back from the last backfilled record as if every offset had a record. If some offsets
//! had none, an application reads records again, but it never skips one.

use super::Checkpoint;
use crate::backfill::groups::retries;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};

/// The positions from `first` to `last`, and what they become at the source: either all the same
/// position, or as many consecutive ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MappedRange {
    pub first: StandbyOffset,
    pub last: StandbyOffset,
    pub source_first: SourceOffset,
    pub source_last: SourceOffset,
}

impl MappedRange {
    /// A range whose positions all become the same one.
    fn collapsed(
        first: StandbyOffset,
        last: StandbyOffset,
        position: SourceOffset,
    ) -> MappedRange {
        MappedRange { first, last, source_first: position, source_last: position }
    }

    fn cut_below(&mut self, first: StandbyOffset) {
        let count = (first - self.first).max(0);
        self.first += count;
        self.source_first = (self.source_first + count).min(self.source_last);
    }
}

/// The ranges in ascending order; none if offsets are equal. Lower positions stay as they are.
pub fn ranges(checkpoint: &Checkpoint) -> Vec<MappedRange> {
    if checkpoint.has_equal_offsets() {
        return Vec::new();
    }
    let &Checkpoint { equal_end, after_last, after_last_on_standby, .. } = checkpoint;
    let shifted = checkpoint.records - checkpoint.records_below_equal_end();
    let source_first = checkpoint.first_shifted() + checkpoint.stranded_records;
    // Counting back would skip records if the source had anything else between them.
    let counted = if after_last - source_first == shifted { shifted } else { 0 };
    let first_counted = after_last_on_standby - counted;
    let ranges = [
        MappedRange::collapsed(equal_end, first_counted - 1, source_first),
        MappedRange {
            first: first_counted,
            last: after_last_on_standby - 1,
            source_first,
            source_last: after_last - 1,
        },
        MappedRange::collapsed(after_last_on_standby, checkpoint.next, checkpoint.source_end),
    ];
    let mut ranges = Vec::from(ranges);
    let first_retried = retries::first_unread(checkpoint, checkpoint.start);
    if let Some((end, position)) = retries::end(checkpoint).zip(first_retried) {
        // Up to the last retried record, an application must resume in front of them all.
        for range in &mut ranges {
            range.cut_below(end);
        }
        ranges.insert(0, MappedRange::collapsed(checkpoint.start, end - 1, position));
    }
    ranges.retain(|range| range.first <= range.last);
    ranges
}

/// Whether every record behind the position `old` on the standby is known to lie at the same
/// distance from its translation `new` at the source. A consumer may also have read aborted
/// records, which are not backfilled. Their offsets must be occupied, or new records take them.
pub fn keeps_distances(checkpoint: &Checkpoint, old: StandbyOffset, new: SourceOffset) -> bool {
    let &Checkpoint { start, next, records, after_last, after_last_on_standby, .. } = checkpoint;
    let mut retried = checkpoint.retried.iter();
    if retried.any(|range| {
        old < range.offset + range.count && range.source_offset - new != range.offset - old
    }) {
        return false;
    }
    if old >= next {
        // The group has read everything, so its metadata describes no later record.
        return true;
    }
    if records == checkpoint.equal_records {
        let is_end_occupied = checkpoint.source_end >= next.same_at_source()
            && checkpoint.exported_end <= start.same_at_source();
        // No consumer reads the control record of the stop.
        let has_only_stop = next == start + 1 && checkpoint.unstable_tail.is_none();
        return old.same_at_source() == new && (is_end_occupied || has_only_stop);
    }
    // Once offsets have shifted, no fillers are written behind the last record.
    if old >= after_last_on_standby || next > after_last_on_standby {
        return false;
    }
    // If the source has no gaps from `new` on, and as many offsets, then neither has the standby.
    let source_first = checkpoint.first_shifted() + checkpoint.stranded_records;
    let has_no_gaps = after_last - source_first == records - checkpoint.records_below_equal_end();
    has_no_gaps && new >= source_first && after_last - new == after_last_on_standby - old
}

/// The ranges if applications have to read the source's own records too, which begin at `first`.
pub fn ranges_before_newer_records(
    checkpoint: &Checkpoint,
    first: SourceOffset,
) -> Vec<MappedRange> {
    let &Checkpoint { start, next, records, equal_records, .. } = checkpoint;
    if first == start.same_at_source() || records == equal_records {
        let from = first.same_on_standby();
        return (from < next)
            .then(|| MappedRange::collapsed(from, next, first))
            .into_iter()
            .collect();
    }
    ranges(checkpoint)
        .into_iter()
        .map(|range| MappedRange {
            source_first: range.source_first.min(first),
            source_last: range.source_last.min(first),
            ..range
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::offsets::{source, standby};

    /// The logs diverge at offset 10. Each pair is a record's offset on the standby and at the
    /// source.
    fn checkpoint_of(origin: i64, records: &[(i64, i64)], end: i64) -> Checkpoint {
        let mut checkpoint = Checkpoint {
            source_end: source(origin),
            ..Checkpoint::new(standby(10), source(origin))
        };
        if let Some(&(first @ ..10, _)) = records.first() {
            checkpoint.begin_with_stranded(standby(first));
        }
        for &(destination, offset) in records {
            checkpoint.announce([destination].map(standby));
            checkpoint.advance(1, source(offset), source(offset + 1));
        }
        checkpoint.next = standby(end);
        checkpoint
    }

    fn backfilled(origin: i64, records: &[(i64, i64)], end: i64) -> Vec<[i64; 4]> {
        let checkpoint = checkpoint_of(origin, records, end);
        let bounds = |range: MappedRange| {
            [
                range.first.get(),
                range.last.get(),
                range.source_first.get(),
                range.source_last.get(),
            ]
        };
        ranges(&checkpoint).into_iter().map(bounds).collect()
    }

    #[test]
    fn distances_are_kept_only_if_all_later_records_shift_alike() {
        let keeps = |origin, records: &[(i64, i64)], old, new| {
            keeps_distances(&checkpoint_of(origin, records, 15), standby(old), source(new))
        };
        assert!(keeps(10, &[(11, 11), (14, 14)], 5, 5));
        let gap_on_standby = [(11, 60), (13, 61), (14, 62)];
        assert!(!keeps(60, &gap_on_standby, 5, 5));
        assert!(!keeps(60, &gap_on_standby, 11, 60));
        assert!(keeps(60, &gap_on_standby, 13, 61));
        assert!(!keeps(60, &[(11, 60), (13, 61), (14, 63)], 11, 60));
    }

    #[test]
    fn distances_are_not_kept_if_new_records_could_replace_aborted_ones_at_the_end() {
        // An aborted transaction has the offsets from 13 to 18 on the standby.
        let shifted = checkpoint_of(10, &[(11, 10), (12, 11)], 19);
        assert!(!keeps_distances(&shifted, standby(12), source(11)));
        assert!(!keeps_distances(&shifted, standby(13), source(12)));
        assert!(keeps_distances(&shifted, standby(19), source(12)));

        let mut equal = checkpoint_of(10, &[(11, 11), (12, 12)], 19);
        assert!(!keeps_distances(&equal, standby(12), source(12)));
        assert!(!keeps_distances(&equal, standby(13), source(13)));
        equal.source_end = source(19);
        assert!(keeps_distances(&equal, standby(12), source(12)));
        assert!(keeps_distances(&equal, standby(13), source(13)));

        assert!(!keeps_distances(&checkpoint_of(10, &[], 19), standby(8), source(8)));
        assert!(keeps_distances(&checkpoint_of(10, &[], 11), standby(8), source(8)));
    }

    #[test]
    fn equal_offsets_need_no_mapping_unless_the_ends_differ() {
        assert!(backfilled(10, &[(11, 11)], 12).is_empty());
        assert_eq!(backfilled(10, &[], 11), [[10, 11, 10, 10]]);
    }

    #[test]
    fn shifted_records_without_gaps_are_mapped_exactly() {
        let found = backfilled(60, &[(11, 60), (12, 61)], 14);
        assert_eq!(found, [[10, 10, 60, 60], [11, 12, 60, 61], [13, 14, 62, 62]]);
    }

    #[test]
    fn positions_from_the_divergence_on_are_mapped_behind_stranded_records() {
        assert_eq!(backfilled(11, &[(4, 11), (7, 12)], 11), [[10, 11, 13, 13]]);
        let found = backfilled(11, &[(4, 11), (7, 12), (12, 13)], 13);
        assert_eq!(found, [[10, 11, 13, 13], [12, 12, 13, 13], [13, 13, 14, 14]]);
    }

    #[test]
    fn position_before_a_retried_record_is_mapped_to_the_sources_copy_of_it() {
        let mut checkpoint =
            Checkpoint { source_end: source(12), ..Checkpoint::new(standby(10), source(12)) };
        checkpoint.retried.push([11, 10, 1].into());
        checkpoint.announce([10, 12].map(standby));
        checkpoint.advance(2, source(12), source(14));
        let expected = [(10, 11, 10), (12, 12, 13), (13, 13, 14)];
        let expected = expected.map(|(first, last, to)| {
            MappedRange::collapsed(standby(first), standby(last), source(to))
        });
        assert_eq!(ranges(&checkpoint), expected);
    }

    #[test]
    fn gaps_on_either_side_make_no_position_skip_a_record() {
        let found = backfilled(60, &[(11, 60), (15, 61)], 16);
        assert_eq!(found, [[10, 13, 60, 60], [14, 15, 60, 61], [16, 16, 62, 62]]);
        let found = backfilled(60, &[(11, 60), (12, 65)], 13);
        assert_eq!(found, [[10, 12, 60, 60], [13, 13, 66, 66]]);
    }
}
