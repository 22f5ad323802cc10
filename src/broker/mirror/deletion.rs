//! Delays the deletions that a copy takes over from its source (`mirror.deletion.delay.ms`), so
//! that an operator can pause or stop the mirror after a mistake there.
//!
//! No time is stored. A new leader or coordinator sees each change as new and waits the whole
//! delay again, which is never too short.

use std::collections::{BTreeSet, VecDeque};

use protocol::ids::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// The setting that says whether retention and compaction apply.
pub const CLEANUP_POLICY: &str = "cleanup.policy";

/// Moves of a log start share an entry within this fraction of the delay, which bounds the queue.
const STEPS_PER_DELAY: i64 = 64;

/// The moves of the source's log start that have not taken effect here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayedStarts {
    /// Each log start, and when it was first seen. Both ascend.
    moves: VecDeque<(Offset, TimestampMs)>,
}

impl DelayedStarts {
    /// Records the source's log start. Records below `applied` are already due here. A start that
    /// has moved back, as after a restore, cancels the deletions above it.
    pub fn observe(&mut self, start: Offset, applied: Offset, now: TimestampMs, delay_ms: i64) {
        if let Some(index) = self.moves.iter().position(|(offset, _)| *offset >= start) {
            self.moves.truncate(index + 1);
            self.moves[index].0 = start;
        } else {
            let before_last = self.moves.iter().rev().nth(1);
            if before_last.is_some_and(|(_, time)| now.0 - time.0 < delay_ms / STEPS_PER_DELAY) {
                self.moves.pop_back();
            }
            self.moves.push_back((start, now));
        }
        self.moves.retain(|(offset, _)| *offset > applied);
    }

    /// Removes the moves whose delay is over, and returns the highest.
    pub fn take_due(&mut self, now: TimestampMs, delay_ms: i64) -> Option<Offset> {
        let due = self.moves.partition_point(|(_, seen)| now.0 - seen.0 >= delay_ms);
        self.moves.drain(..due).next_back().map(|(offset, _)| offset)
    }

    /// The source's log start, if a move is waiting.
    #[must_use]
    pub fn newest(&self) -> Option<Offset> {
        self.moves.back().map(|(offset, _)| *offset)
    }

    /// When the first records are deleted from a log that ends at `end`, and when the last.
    #[must_use]
    pub fn due_times(&self, end: Offset, delay_ms: i64) -> Option<(TimestampMs, TimestampMs)> {
        let last = self.moves.iter().find(|(offset, _)| *offset >= end).or(self.moves.back())?;
        let due = |seen: TimestampMs| TimestampMs(seen.0.saturating_add(delay_ms));
        Some((due(self.moves.front()?.1), due(last.1)))
    }
}

/// A waiting change between two values of `cleanup.policy` that have nothing in common. The copy
/// has neither meanwhile, so both are stored. This is a part of a metadata record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// The copy's last policy. The source may return to it without a wait.
    pub former: String,
    /// The source's policy.
    pub wanted: String,
}

/// Whether a topic may lose records that it would have kept, if a setting changes like this.
/// `delete.retention.ms` does not count: it only removes tombstones, and the copy needs the
/// source's value to know whether it may have missed any.
#[must_use]
pub fn keeps_less(key: &str, old: &str, new: &str) -> bool {
    match key {
        "retention.ms" | "retention.bytes" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => {
            parse_limit(new) < parse_limit(old)
        }
        CLEANUP_POLICY => !policies(new).is_subset(&policies(old)),
        _ => false,
    }
}

/// The `cleanup.policy` of a copy while a change from `old` to `new` waits: what both have in
/// common, which may be nothing. `old` would delete records that the source now keeps, and `new`
/// may be a mistake.
#[must_use]
pub fn policy_while_waiting(old: &str, new: &str) -> String {
    policies(old).intersection(&policies(new)).copied().collect::<Vec<_>>().join(",")
}

fn policies(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|policy| !policy.is_empty()).collect()
}

/// Parses a retention limit. A negative value means that there is none.
fn parse_limit(value: &str) -> u64 {
    value.trim().parse().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: i64 = 6_400;

    fn observed(moves: impl IntoIterator<Item = (i64, i64)>) -> DelayedStarts {
        let mut starts = DelayedStarts::default();
        for (start, now) in moves {
            starts.observe(Offset(start), Offset::ZERO, TimestampMs(now), DELAY);
        }
        starts
    }

    #[test]
    fn each_move_waits_from_when_it_was_first_seen() {
        let mut starts = observed([(10, 0), (10, 500), (20, 1_000)]);
        let times =
            |end| starts.due_times(Offset(end), DELAY).map(|(one, other)| (one.0, other.0));
        assert_eq!([times(30), times(10)], [Some((6_400, 7_400)), Some((6_400, 6_400))]);
        let due = [6_399, 6_400, 7_399, 7_400].map(|now| starts.take_due(TimestampMs(now), DELAY));
        assert_eq!(due, [None, Some(Offset(10)), None, Some(Offset(20))]);
    }

    #[test]
    fn start_that_moves_back_cancels_the_deletions_above_it() {
        let mut starts = observed([(10, 0), (20, 1_000), (30, 2_000), (15, 3_000)]);
        assert_eq!(starts.take_due(TimestampMs(99_000), DELAY), Some(Offset(15)));
        assert_eq!(observed([(10, 0), (0, 1)]).newest(), None);
    }

    #[test]
    fn frequent_moves_are_bounded_and_never_early() {
        let mut starts = DelayedStarts::default();
        let mut applied = Offset::ZERO;
        for now in 1..3 * DELAY {
            starts.observe(Offset(now), applied, TimestampMs(now), DELAY);
            applied = starts.take_due(TimestampMs(now), DELAY).unwrap_or(applied);
            let exact = (now - DELAY).max(0);
            assert!((exact - DELAY / STEPS_PER_DELAY..=exact).contains(&applied.0), "{now}");
            assert!(starts.moves.len() <= 130);
        }
    }

    #[test]
    fn waiting_policy_deletes_no_more_than_the_old_or_the_new_one() {
        let all = ["", "compact", "delete", "delete, compact"];
        for (old, new) in all.iter().flat_map(|old| all.map(|new| (*old, new))) {
            let waiting = policy_while_waiting(old, new);
            assert!(!keeps_less(CLEANUP_POLICY, old, &waiting), "{old} to {new}");
            assert!(!keeps_less(CLEANUP_POLICY, new, &waiting), "{old} to {new}");
        }
        assert_eq!(policy_while_waiting("delete", "compact"), "");
        assert_eq!(policy_while_waiting("delete", "compact, delete"), "delete");
        assert_eq!(policy_while_waiting("compact", "delete,compact"), "compact");
    }

    #[test]
    fn only_settings_that_delete_more_keep_less() {
        let cases = [
            ("retention.ms", "-1", "604800000", true),
            ("retention.ms", "1000", "-1", false),
            ("retention.bytes", "9", "10", false),
            ("min.compaction.lag.ms", "10", "0", true),
            ("max.compaction.lag.ms", "9223372036854775807", "10", true),
            ("cleanup.policy", "compact", "delete", true),
            ("cleanup.policy", "delete, compact", "compact", false),
            ("delete.retention.ms", "10", "1", false),
            ("max.message.bytes", "10", "1", false),
        ];
        for (key, old, new, expected) in cases {
            assert_eq!(keeps_less(key, old, new), expected, "{key}: {old} to {new}");
        }
    }
}
