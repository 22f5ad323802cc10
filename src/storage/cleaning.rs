//! A request to run retention or compaction on a log now, instead of when it is due.

use protocol::ids::{Offset, TimestampMs};

use crate::config::{CleanupConfig, LogConfig};
use crate::log_id::LogId;

/// How a log loses records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleaningKind {
    /// Deletes the segments that are past their retention.
    Retention,
    /// Seals the active segment, and compacts the log however little of it is new.
    Compaction,
}

/// See [`LogDir::clean`](crate::LogDir::clean).
#[derive(Debug, Clone)]
pub struct Cleaning {
    /// The log.
    pub id: LogId,
    /// What to run.
    pub kind: CleaningKind,
    /// The records below must be committed first.
    pub end: Offset,
    /// The log must have received these settings first.
    pub config: LogConfig,
    /// The wall time.
    pub now: TimestampMs,
    /// The directory's settings, as for a tick.
    pub cleanup: CleanupConfig,
}
