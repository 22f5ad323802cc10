//! The types that clients of a log directory use to change a log: the lease, and the commands'
//! arguments and results. Plain data; never touches a file.

use std::sync::Arc;

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs, TopicId};
use protocol::transaction::TransactionGuard;

use crate::compaction::reach::CompactionReach;
use crate::error::Error;
use crate::log_id::LogId;
use crate::origin::Origin;
use crate::read_view::ReadView;

/// Which log a truncated or emptied one copies next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Follows {
    /// Its leader's: that has, or copies again, what was not committed here.
    Leader,
    /// Its leader's, which lacks records that were committed here. What a truncation removes is
    /// set aside first: it may be the last copy. The log then has a loss until it has caught up.
    IncompleteLeader,
    /// Another cluster's, with a history of its own.
    Source,
    /// The same, but a truncation that would empty the log fails with [`Error::Contended`]. The
    /// caller then writes a [`Successor`](crate::Successor).
    SourceOrSuccessor,
}

/// Receives the result of a command. Called on a writer's thread, so it must be quick and must not
/// block.
pub type LogReply<T> = Box<dyn FnOnce(Result<T, Error>) + Send>;

/// Whether `found` differs from `known` in exactly one character, as after a flipped bit in its
/// file. Ids are random, so no other topic's id comes that close.
#[must_use]
pub fn is_damaged_id(found: TopicId, known: TopicId) -> bool {
    let found = found.to_string();
    let known = known.to_string();
    found.len() == known.len()
        && found.bytes().zip(known.bytes()).filter(|(one, other)| one != other).count() == 1
}

/// The right to change one log, until a newer lease on it is granted.
///
/// Commands with an older lease fail with [`Error::StaleLease`].
#[derive(Debug, Clone)]
pub struct Lease {
    /// The log it is for.
    pub id: LogId,
    /// Increases with every lease in the directory; at least 1.
    pub incarnation: u64,
    /// The readers' view of the log, shared by all its leases.
    pub view: Arc<ReadView>,
    /// The log's slot in the writer.
    pub(crate) slot: usize,
}

/// An append to a log.
#[derive(Debug, Clone)]
pub struct LogAppend {
    /// One or more record batches. A torn last batch is dropped if it was copied from a leader;
    /// otherwise it is an error.
    pub batches: Bytes,
    /// The epoch of this partition's leader: assigned to new batches, and an upper bound for the
    /// epochs of copied ones.
    pub leader_epoch: LeaderEpoch,
    /// The source of the batches.
    pub origin: Origin,
    /// Where the log must end, for batches that were fetched from there; `None` if anywhere.
    pub log_end: Option<Offset>,
    /// The current time, for LogAppendTime, producer expiry and segments without timestamps.
    pub now: TimestampMs,
    /// How far compaction may have read in the log that the batches were copied from.
    pub compacted: Vec<CompactionReach>,
    /// Whether the caller has already verified every batch's CRC; if not, the writer does.
    pub crc_verified: bool,
    /// The check that keeps a late batch or marker out of its producer's next transaction.
    pub guard: TransactionGuard,
    /// The reset that precedes these batches, if they are the first after a mirror's stop.
    pub reset: Option<DeferredReset>,
}

/// A MIRROR_PID_RESET that is appended together with the first accepted batch after a stop. It is
/// left out if the log has no producers, as when the stop itself has appended one.
#[derive(Debug, Clone)]
pub struct DeferredReset {
    /// Where the stop left the log. The reset is due only while the log ends there.
    pub log_end: Offset,
    /// The cluster that the log was copied from; empty if unknown.
    pub source_cluster_id: String,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record; for a duplicate, that of the earlier append.
    pub first_offset: Offset,
    /// Offset of the last record appended.
    pub last_offset: Offset,
    /// The timestamp assigned to the records; -1 with CreateTime.
    pub log_append_time: TimestampMs,
    /// Where the log starts.
    pub log_start: Offset,
    /// Where the log ends, including this append.
    pub log_end: Offset,
    /// The producer had sent this before: nothing was written.
    pub duplicate: bool,
}

/// The result of a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Truncated {
    /// The log's new end: at most the requested offset, and lower if that was inside a batch.
    pub log_end: Offset,
    /// Number of records removed, without control records. For a long tail, the number of offsets.
    pub records_truncated: u64,
    /// Whether the whole log was emptied or replaced, because compaction had read that part.
    pub starts_over: bool,
}
