//! Decides when our leader epoch is too close to the source's, and which epoch to request. The
//! caller sends the request to the controller.
//!
//! The invariant: our leader epoch is at least as high as every source epoch in the log.

use protocol::ids::{LeaderEpoch, Offset};

/// A bump is due when our leader epoch is less than this far above the source's.
pub const THRESHOLD: i32 = 3;

/// A bump requests an epoch more than this far above the source's.
pub const INCREMENT: i32 = 10;

/// How far a stop raises the leader epoch. The source may have held elections that were never seen
/// here, and the clients that come from there ignore a leader with a lower epoch.
pub const STOP_INCREMENT: i32 = 1_000;

/// The largest jump of a leader epoch that BumpLeaderEpochs accepts.
pub const JUMP_MAX: i32 = 1_000_000;

/// The highest leader epoch that BumpLeaderEpochs can set. The upper half of the range is reserved
/// for elections, each of which takes one epoch.
pub const BUMP_MAX: i32 = i32::MAX / 2;

/// An epoch and the offset after its last record, as OffsetForLeaderEpoch returns them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch not above the requested one.
    pub epoch: LeaderEpoch,
    /// The offset after the last record of `epoch`.
    pub end_offset: Offset,
}

/// Whether our leader epoch is too close to the source's. `NONE` is an unknown epoch and needs no
/// bump.
#[must_use]
pub fn needs_bump(own: LeaderEpoch, source: LeaderEpoch) -> bool {
    source != LeaderEpoch::NONE && own.0 < source.0.saturating_add(THRESHOLD)
}

/// The MinLeaderEpoch to request; the new leader epoch is one above it.
#[must_use]
pub fn bump_target(source: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch(source.0.saturating_add(INCREMENT))
}

/// Whether the controller accepts a bump from leader epoch `own` to above `min`: both the jump and
/// the result are bounded.
#[must_use]
pub fn may_bump(own: LeaderEpoch, min: LeaderEpoch) -> bool {
    let jump = i64::from(min.0) + 1 - i64::from(own.0);
    min.0 < BUMP_MAX && jump <= i64::from(JUMP_MAX)
}

/// Whether a batch of epoch `batch` may be appended under our leader epoch.
#[must_use]
pub fn may_append(own: LeaderEpoch, batch: LeaderEpoch) -> bool {
    batch <= own
}

/// Resolves an epoch lookup above the newest epoch in a mirror leader's log.
///
/// Until STOPPED only batches feed the epoch cache, so the newest epoch in the log is the
/// source's, below the leader's own. A lookup between the two returns the newest epoch and the log
/// end. The follower then gets a diverging epoch instead of an error, and keeps the prefix it
/// shares with the leader. Returns `None` for any other epoch.
#[must_use]
pub fn mirrored_lookup(
    requested: LeaderEpoch,
    own: LeaderEpoch,
    newest: LeaderEpoch,
    log_end: Offset,
) -> Option<EpochEnd> {
    (newest != LeaderEpoch::NONE && requested > newest && requested <= own)
        .then_some(EpochEnd { epoch: newest, end_offset: log_end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bump_is_due_below_the_threshold_only() {
        assert!(needs_bump(LeaderEpoch(0), LeaderEpoch(5)));
        assert!(needs_bump(LeaderEpoch(7), LeaderEpoch(5)));
        assert!(!needs_bump(LeaderEpoch(8), LeaderEpoch(5)));
        assert!(!needs_bump(LeaderEpoch(0), LeaderEpoch::NONE));
        assert_eq!(bump_target(LeaderEpoch(5)), LeaderEpoch(15));
    }

    #[test]
    fn completed_bump_is_not_due_again() {
        // The controller sets MinLeaderEpoch + 1.
        let after = LeaderEpoch(bump_target(LeaderEpoch(16)).0 + 1);
        assert_eq!(after, LeaderEpoch(27));
        assert!(!needs_bump(after, LeaderEpoch(16)));
    }

    #[test]
    fn bumps_are_limited_in_step_size_and_maximum_epoch() {
        assert!(may_bump(LeaderEpoch(5), LeaderEpoch(JUMP_MAX + 4)));
        assert!(!may_bump(LeaderEpoch(5), LeaderEpoch(JUMP_MAX + 5)));
        let near = LeaderEpoch(BUMP_MAX - 5);
        assert!(may_bump(near, LeaderEpoch(BUMP_MAX - 1)));
        assert!(!may_bump(near, LeaderEpoch(BUMP_MAX)));
        assert!(!may_bump(near, LeaderEpoch(i32::MAX)));
    }

    #[test]
    fn lookup_between_the_last_batch_epoch_and_the_leader_epoch_returns_the_log_end() {
        let end = Offset(40);
        let found = EpochEnd { epoch: LeaderEpoch(5), end_offset: end };
        assert_eq!(
            mirrored_lookup(LeaderEpoch(16), LeaderEpoch(27), LeaderEpoch(5), end),
            Some(found)
        );
        assert_eq!(mirrored_lookup(LeaderEpoch(5), LeaderEpoch(27), LeaderEpoch(5), end), None);
        assert_eq!(mirrored_lookup(LeaderEpoch(28), LeaderEpoch(27), LeaderEpoch(5), end), None);
    }
}
