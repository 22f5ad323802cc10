//! Swaps in the history of a mirror partition.

use protocol::ids::{Offset, TimestampMs};

use crate::metadata::mirrors::history::RECENT_SWAP_MS;
use crate::metadata::records::{MirrorHistory, Truncation};

impl MirrorHistory {
    /// The swap of the last few minutes, unless a stop has followed it.
    pub fn recent_swap(&self, now: TimestampMs) -> Option<&Truncation> {
        let recent = self.truncations_since(TimestampMs(now.0 - RECENT_SWAP_MS));
        recent.iter().find(|entry| entry.swap.is_some())
    }

    /// The history after the log was replaced with one that has the history `staged`.
    pub(super) fn after_swap(&self, staged: &Self, swap: Truncation, end: Offset) -> Self {
        let mut history = Self {
            fetched_at: staged.fetched_at,
            may_lack_tombstones: staged.may_lack_tombstones,
            copy_start: self.copy_start.min(staged.copy_start),
            is_swapped: true,
            verified_end: end,
            has_truncated_swap: false,
            ..self.clone()
        };
        history.push(swap);
        history
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mirror::standby::positions::{Point, Translation};
    use protocol::commit_metadata::CommitMove::{OtherRecord, SameRecord};
    use protocol::ids::LeaderEpoch;
    use protocol::offset_change::OffsetChange;

    use super::*;
    use crate::metadata::standby::records::LogSwap;

    fn offset_now(history: &MirrorHistory, number: i32, offset: i64) -> i64 {
        history.change_after(number, "g", offset).unwrap().offset
    }

    /// A failover at `end`, and a failback that shifts the next `count` offsets.
    fn round_trip(history: &MirrorHistory, end: i64, count: i64, shift: i64) -> MirrorHistory {
        let points = (end + 1..=end + count).map(|old| Point { old, new: old + shift });
        let translation = Arc::new(Translation::new(end, points, []));
        let swap = LogSwap { translation, leader_epoch: LeaderEpoch(9) };
        let stopped = history.after_stop(Offset(end), TimestampMs(1));
        let number = stopped.last_truncation() + 1;
        let stop = stopped.truncations.last().unwrap().clone();
        let swap = Truncation { number, leader_epoch: LeaderEpoch(3), swap: Some(swap), ..stop };
        stopped.after_swap(&MirrorHistory::default(), swap, Offset(end + count + shift))
    }

    #[test]
    fn commit_is_translated_by_each_later_swap_and_lowered_by_each_later_truncation() {
        let history = round_trip(&round_trip(&MirrorHistory::default(), 10, 10, 5), 25, 10, 3);
        assert_eq!([0, 1, 2].map(|number| offset_now(&history, number, 20)), [10, 25, 20]);
        assert_eq!(offset_now(&history, 3, 30), 33);
        let change = history.after_stop(Offset(31), TimestampMs(3)).change_after(3, "g", 30);
        let OffsetChange { offset, equal_end, swapped, .. } = change.unwrap();
        assert_eq!((offset, equal_end, swapped.unwrap().offset), (31, 25, 33));
    }

    #[test]
    fn swap_clears_the_epoch_of_a_commit_above_the_divergence_even_at_an_equal_offset() {
        let history = round_trip(&MirrorHistory::default(), 10, 10, 0);
        let epoch = |offset| history.change_after(1, "g", offset).unwrap().leader_epoch;
        assert_eq!([10, 11].map(epoch), [None, Some(LeaderEpoch::NONE)]);
    }

    #[test]
    fn bounded_history_of_swaps_is_exact_for_recent_commits_and_skips_nothing_for_old_ones() {
        let mut history = MirrorHistory::default();
        for trip in 1..=40 {
            history = round_trip(&history, trip * 10_000, 2_000, -1);
        }
        let swaps = history.truncations.iter().filter_map(|entry| entry.swap.as_ref());
        assert_eq!(swaps.filter(|swap| swap.translation.encoded_len() > 100).count(), 2);
        for trip in 1..=40 {
            let committed = i64::from(trip) * 10_000 + 500;
            let found = offset_now(&history, 2 * trip - 1, committed);
            assert!(found < committed && (trip < 39 || found == committed - 1), "{trip}: {found}");
        }
    }

    #[test]
    fn swap_does_not_keep_the_distances_of_the_records_after_a_commit() {
        let history = round_trip(&MirrorHistory::default(), 10, 10, 5);
        let moves = [10, 15, 21].map(|offset| history.change_after(1, "g", offset).unwrap().moved);
        assert_eq!(moves, [SameRecord, SameRecord, OtherRecord]);
    }
}
