//! The effect of a mirror's truncations and swaps on a group's offset since it was stored. The
//! cluster's metadata computes it, and coordinators apply it whenever they read the offset.

use crate::commit_metadata::CommitMove;
use crate::ids::LeaderEpoch;

/// The combined effect of the truncations and swaps after a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetChange {
    /// The number of the last truncation or swap.
    pub truncation: i32,
    /// The offset in the current log.
    pub offset: i64,
    /// Replaces the committed leader epoch, if the record before the offset has changed.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The records below this offset have kept their offsets.
    pub equal_end: i64,
    /// What has happened to the records that the commit refers to.
    pub moved: CommitMove,
    /// The result of the last swap, if there was one.
    pub swapped: Option<SwappedOffset>,
}

/// A group's offset right after a swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SwappedOffset {
    /// The failback has left the same offset at the source, so it counts as a copy from there.
    pub offset: i64,
    /// The partition's leader epoch at that time.
    pub leader_epoch: LeaderEpoch,
}
