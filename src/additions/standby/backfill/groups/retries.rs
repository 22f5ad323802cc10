//! The consequences for groups of leaving retried writes out of a backfill. No I/O.
//!
//! The source has its own copies of these records, in front of the backfilled ones. A group that
//! has yet to read one of them must resume there, even if it then reads other records again.

use crate::backfill::checkpoint::Checkpoint;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};

/// Whether the record at this offset on the standby was left out, because the source already had
/// it.
pub fn contains(checkpoint: &Checkpoint, offset: StandbyOffset) -> bool {
    let ranges = &checkpoint.retried;
    let begun = &ranges[..ranges.partition_point(|range| range.offset <= offset)];
    begun.last().is_some_and(|range| offset < range.offset + range.count)
}

/// The offset after the last retried record on the standby.
pub fn end(checkpoint: &Checkpoint) -> Option<StandbyOffset> {
    checkpoint.retried.last().map(|range| range.offset + range.count)
}

/// The lowest offset at the source of any retried record that a group at `offset` has not read.
pub fn first_unread(checkpoint: &Checkpoint, offset: StandbyOffset) -> Option<SourceOffset> {
    let unread = checkpoint.retried.iter().filter(|range| offset < range.offset + range.count);
    unread.map(|range| range.source_offset + (offset - range.offset).max(0)).min()
}

/// Whether a group at `offset` reads a record again if it resumes at `resumed`. `first_backfilled`
/// is the offset on the standby of the first record that is backfilled.
pub fn repeats(
    checkpoint: &Checkpoint,
    first_backfilled: StandbyOffset,
    offset: StandbyOffset,
    resumed: SourceOffset,
) -> bool {
    let mut begun = checkpoint.retried.iter().filter(|range| range.offset < offset);
    begun.any(|range| resumed < range.source_offset + range.count.min(offset - range.offset))
        || (first_backfilled < offset && first_unread(checkpoint, offset) == Some(resumed))
}

/// Whether a group that reads on from `offset` can stop at an offset where it [`repeats`].
pub fn may_repeat(
    checkpoint: &Checkpoint,
    first_backfilled: StandbyOffset,
    offset: StandbyOffset,
) -> bool {
    let last_records = checkpoint.retried.iter().map(|range| range.offset + range.count - 1);
    last_records.filter(|last| offset <= *last).any(|last| {
        let resumed = first_unread(checkpoint, last);
        resumed.is_some_and(|resumed| repeats(checkpoint, first_backfilled, last, resumed))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backfill::checkpoint::Retried;
    use crate::backfill::offsets::{source, standby};

    /// Each pair is where two retried records begin on the standby and at the source.
    fn with_ranges(ranges: &[(i64, i64)]) -> Checkpoint {
        let range =
            |&(offset, source_offset): &(i64, i64)| Retried::from([offset, source_offset, 2]);
        Checkpoint {
            retried: ranges.iter().map(range).collect(),
            ..Checkpoint::new(standby(10), source(20))
        }
    }

    fn resumes(checkpoint: &Checkpoint, first_backfilled: i64, offset: i64) -> (i64, bool) {
        let first_backfilled = standby(first_backfilled);
        let offset = standby(offset);
        let resumed = first_unread(checkpoint, offset).unwrap_or(source(20));
        (resumed.get(), repeats(checkpoint, first_backfilled, offset, resumed))
    }

    #[test]
    fn retries_in_the_sources_order_make_no_group_repeat() {
        let checkpoint = with_ranges(&[(11, 10), (13, 15)]);
        let found = [10, 12, 13, 15].map(|offset| resumes(&checkpoint, 15, offset));
        assert_eq!(found, [10, 11, 15, 20].map(|resumed| (resumed, false)));
        assert!(!may_repeat(&checkpoint, standby(15), standby(0)));
        assert_eq!(
            [10, 11, 14, 15].map(|at| contains(&checkpoint, standby(at))),
            [false, true, true, false]
        );
    }

    #[test]
    fn group_between_a_new_record_and_a_retry_repeats_instead_of_skipping() {
        let checkpoint = with_ranges(&[(11, 10)]);
        let found = [10, 11, 13].map(|offset| resumes(&checkpoint, 10, offset));
        assert_eq!(found, [(10, false), (10, true), (20, false)]);
        assert_eq!(
            [0, 13].map(|offset| may_repeat(&checkpoint, standby(10), standby(offset))),
            [true, false]
        );
    }

    #[test]
    fn group_among_reordered_retries_resumes_at_the_lowest_unread_one() {
        let checkpoint = with_ranges(&[(10, 12), (12, 10)]);
        let found = [10, 11, 13, 14].map(|offset| resumes(&checkpoint, 14, offset));
        assert_eq!(found, [(10, false), (10, true), (11, true), (20, false)]);
    }
}
