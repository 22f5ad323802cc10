//! A request to run retention or compaction on a log now, instead of when it is due.

use protocol::ids::{Offset, TimestampMs};

use crate::config::{CleanupConfig, LogConfig};
use crate::log_id::LogId;

/// The two ways to remove old records from a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleaningKind {
    /// Deletes the segments that are past their retention.
    Retention,
    /// Seals the active segment, and compacts the log however little of it is new.
    Compaction,
}

/// The arguments of [`LogDir::clean`](crate::LogDir::clean).
#[derive(Debug, Clone)]
pub struct Cleaning {
    /// The log to clean.
    pub id: LogId,
    /// Whether to run retention or compaction.
    pub kind: CleaningKind,
    /// All records below this offset must be committed before the log is cleaned.
    pub end: Offset,
    /// The log is not cleaned until it has received these settings.
    pub config: LogConfig,
    /// The wall-clock time against which the age of records is measured.
    pub now: TimestampMs,
    /// The log directory's cleanup settings, the same that the periodic cleanup receives.
    pub cleanup: CleanupConfig,
}
