//! What the brokers know of a push-back, in which a tool produces the records that were written
//! here since a stop to the source. KIP-1279 has no such thing: its sources can mirror.

use protocol::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// In place of a timestamp in ListOffsets, requests the wall time of the last write to a log. The
/// records do not show it, because applications choose their timestamps.
pub const LAST_WRITE: i64 = -10_000;

/// How far the push-back of a stopped partition has got, numbered as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PushPhase {
    /// Clients still write here.
    Writable = 1,
    /// They may not, so that the last records can be pushed.
    ReadOnly = 2,
    /// The source has all records and the groups' offsets. The partition stays read-only.
    Finished = 3,
}

impl PushPhase {
    /// Its number on the wire.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// `None` for a partition that is not being pushed back.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Writable, Self::ReadOnly, Self::Finished].into_iter().find(|it| it.code() == code)
    }

    /// Whether the leader refuses records.
    pub fn is_read_only(self) -> bool {
        self != Self::Writable
    }
}

/// The offsets here whose committed records have been pushed back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedRange {
    /// Where the two logs part.
    pub start: Offset,
    /// The first offset that has not been pushed.
    pub end: Offset,
    /// The offset after the last of these records at the source.
    pub source_end: Offset,
    /// The leader epoch of that record there; `NONE` if there is none.
    pub source_epoch: LeaderEpoch,
}

impl PushedRange {
    /// The source's log start as an offset here, or a later one: shifted records lie closer
    /// together at the source.
    #[must_use]
    pub fn translate_start(self, source_start: Offset) -> Offset {
        if source_start <= self.start {
            return source_start;
        }
        let kept = self.source_end.0.saturating_sub(source_start.0);
        Offset(self.end.0.saturating_sub(kept)).max(source_start)
    }

    /// The offset from which a truncation to `to` loses records. Pushed ones count as lost if the
    /// source has lost any since: their epoch then has an earlier `source_end`.
    #[must_use]
    pub fn first_unsaved(self, to: Offset, source_end: Offset) -> Offset {
        if self.start <= to && self.source_end <= source_end { self.end.max(to) } else { to }
    }
}
