//! Log errors, and the only mapping from them to Kafka error codes. Never retries and never logs.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::batch;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, MirrorIncarnation, Offset, ProducerId, TopicId};

use crate::producers::error::Error as ProducerError;

/// Why a command or a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file operation failed. If it was a write or sync, the log closes itself.
    #[error("{operation} of {path} failed: {reason}")]
    Io {
        operation: FileOperation,
        /// The file or directory.
        path: PathBuf,
        /// The system's error kind.
        kind: io::ErrorKind,
        /// The system's error number, if the error has one.
        os_code: Option<i32>,
        /// The system's error message.
        reason: String,
    },
    /// An earlier write or sync failed: the log accepts no changes until it is reopened.
    #[error(
        "log {log} is closed to writes because {reason}: fix that (free some space if the disk \
         is full), and the log reopens automatically"
    )]
    Closed {
        log: String,
        /// The first failure.
        reason: Arc<str>,
    },
    /// The disk has too little space for an append. Nothing was written, and the log stays open.
    #[error("the broker's disk is full: enlarge it, or delete topics or records")]
    DiskFull,
    /// A newer lease on this log was granted, or the log was deleted.
    #[error("lease {held} of log {log} is stale: the newest is {current}")]
    StaleLease {
        log: String,
        /// The incarnation of the command's lease.
        held: u64,
        /// The current incarnation; 0 if the log was deleted.
        current: u64,
    },
    /// The directory was closed or crashed.
    #[error("log directory {path} is closed")]
    DirectoryClosed { path: PathBuf },
    /// The directory is already in use.
    #[error(
        "log directory {path} is locked by another process: stop that one or use another \
         directory"
    )]
    Locked { path: PathBuf },
    /// The files belong to another topic of the same name, or to another incarnation of this one.
    #[error(
        "log {log} belongs to topic id {}, incarnation {}, not to {}, incarnation {}",
        found.0, found.1, requested.0, requested.1
    )]
    OtherTopic {
        log: String,
        /// The topic in `partition.metadata`.
        found: (TopicId, MirrorIncarnation),
        /// The topic in the command.
        requested: (TopicId, MirrorIncarnation),
    },
    /// A file in the directory cannot be parsed.
    #[error("{path} is corrupt: {reason}")]
    CorruptFile {
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The offset is outside the log's range.
    #[error("offset {offset} is outside the log's range {start} to {end}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// Where the log starts.
        start: Offset,
        /// Where the log ends, or its high watermark if that is the limit.
        end: Offset,
    },
    /// The bytes are not valid record batches, or a CRC does not match.
    #[error("corrupt batch: {reason}")]
    CorruptBatch {
        /// What is wrong with them.
        reason: String,
        /// The base offset of the segment, if the bytes were damaged on the disk. `None` if they
        /// were received like this, so that other replicas are no better.
        segment: Option<Offset>,
    },
    /// The batch has an old message format and must be converted at its source.
    #[error("batch at offset {base_offset} has format v{magic}, not v2: convert it at the source")]
    UnsupportedMagic {
        /// The batch's format.
        magic: i8,
        /// The batch's first offset.
        base_offset: Offset,
    },
    /// A copied batch begins below the log's end.
    #[error("batch begins at offset {base_offset}, below the log's end {log_end}")]
    NotContiguous {
        /// The batch's first offset.
        base_offset: Offset,
        /// The log's end.
        log_end: Offset,
    },
    /// The log ends elsewhere than assumed: it was truncated in the meantime.
    #[error("the log ends at offset {log_end}, but the batches were fetched from {expected}")]
    OtherEnd {
        /// The offset the batches were fetched from.
        expected: Offset,
        /// The log's end.
        log_end: Offset,
    },
    /// The batch's leader epoch is older than the log's latest.
    #[error("batch at offset {base_offset} has leader epoch {epoch}, behind the log's {latest}")]
    EpochDecreased {
        /// The batch's first offset.
        base_offset: Offset,
        /// The batch's epoch.
        epoch: LeaderEpoch,
        /// The log's latest epoch.
        latest: LeaderEpoch,
    },
    /// The batch's leader epoch is newer than that of this partition's leader.
    #[error("batch at offset {base_offset} has epoch {epoch}, above this leader's {leader_epoch}")]
    EpochAboveLeader {
        /// The batch's first offset.
        base_offset: Offset,
        /// The batch's epoch.
        epoch: LeaderEpoch,
        /// The epoch of this partition's leader.
        leader_epoch: LeaderEpoch,
    },
    /// The batch exceeds `max.message.bytes` or `segment.bytes`.
    #[error("batch of {bytes} bytes is larger than the {max} allowed")]
    BatchTooLarge {
        /// The batch's size.
        bytes: usize,
        /// The largest allowed.
        max: usize,
    },
    /// A search by time has given up, because the batch's decoder would take too much memory.
    #[error("searching the batch at offset {from} takes more than the {bytes_max} bytes allowed")]
    DecoderTooLarge {
        /// The record that was sought is not before this offset.
        from: Offset,
        /// The most that was allowed.
        bytes_max: usize,
    },
    /// A client sent a control batch; only brokers may write them.
    #[error("batch of producer {producer_id} is a control batch, which clients may not write")]
    ControlFromClient {
        /// The batch's producer.
        producer_id: ProducerId,
    },
    /// The batch conflicts with what its producer sent before.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// The bytes contain no complete batch.
    #[error("{bytes} bytes contain no complete batch")]
    NoWholeBatch {
        /// Number of bytes received.
        bytes: usize,
    },
    /// Damaged batches cannot be given up, because one of them may have ended a transaction.
    #[error(
        "a damaged batch at offset {offset} may have been the marker of a transaction of producer \
         {producer_id}, and it is not known whether that was committed or aborted"
    )]
    OutcomeUnknown {
        /// The first damaged offset.
        offset: Offset,
        /// The transaction's producer.
        producer_id: ProducerId,
    },
    /// The data is not in the page cache, and the caller must not wait for the disk.
    #[error("the data is not in the page cache")]
    WouldBlock,
    /// Truncations interrupted every attempt to read the log; retry later.
    #[error("the log kept being truncated while it was read, {truncations} times so far")]
    Contended {
        /// The truncation counter at the last try.
        truncations: u64,
    },
}

/// The operation that has failed in an [`Error::Io`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileOperation {
    Open,
    Create,
    Read,
    Write,
    Sync,
    Copy,
    Rename,
    Remove,
    List,
    Stat,
    Lock,
    SetLength,
    CheckFreeSpace,
    StartWriter,
}

impl fmt::Display for FileOperation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Open => "open",
            Self::Create => "create",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::Copy => "copy",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::List => "list",
            Self::Stat => "stat",
            Self::Lock => "lock",
            Self::SetLength => "set the length",
            Self::CheckFreeSpace => "free space check",
            Self::StartWriter => "starting a writer",
        })
    }
}

impl Error {
    /// An [`Error::Io`] of one operation on one path.
    #[must_use]
    pub fn io(operation: FileOperation, path: &Path, source: &io::Error) -> Self {
        Self::Io {
            operation,
            path: path.to_owned(),
            kind: source.kind(),
            os_code: source.raw_os_error(),
            reason: source.to_string(),
        }
    }

    /// Whether a sync failed. What it should have written may be lost, although it can be read.
    pub(crate) fn is_failed_sync(&self) -> bool {
        matches!(self, Self::Io { operation: FileOperation::Sync, .. })
    }

    /// An [`Error::CorruptBatch`] that the disk is not to blame for.
    #[must_use]
    pub fn corrupt_batch(reason: impl ToString) -> Self {
        Self::CorruptBatch { reason: reason.to_string(), segment: None }
    }

    /// Whether a segment of the log is damaged.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::CorruptBatch { segment: Some(_), .. })
    }

    /// Converts a batch error to a log error.
    pub(crate) fn from_batch_error(source: batch::Error) -> Self {
        match source {
            batch::Error::OldMagic { base_offset, magic } => {
                Self::UnsupportedMagic { magic, base_offset }
            }
            batch::Error::Torn { .. }
            | batch::Error::TooSmall { .. }
            | batch::Error::UnknownMagic { .. }
            | batch::Error::WrongChecksum { .. }
            | batch::Error::WrongOffsets { .. }
            | batch::Error::UnknownCompression { .. }
            | batch::Error::Compression { .. }
            | batch::Error::Record { .. } => Self::corrupt_batch(source),
        }
    }

    /// Whether a batch was refused for what it is, before anything was written.
    #[must_use]
    pub fn is_refused_batch(&self) -> bool {
        matches!(
            self,
            Self::CorruptBatch { .. } | Self::NoWholeBatch { .. } | Self::BatchTooLarge { .. }
        )
    }

    /// The Kafka error code for clients, decided only here.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Io { .. } | Self::Closed { .. } | Self::DiskFull | Self::CorruptFile { .. } => {
                ErrorCode::KafkaStorageError
            }
            Self::StaleLease { .. }
            | Self::DirectoryClosed { .. }
            | Self::Locked { .. }
            | Self::WouldBlock
            | Self::OtherEnd { .. }
            | Self::Contended { .. } => ErrorCode::NotLeaderOrFollower,
            Self::OtherTopic { .. } => ErrorCode::InconsistentTopicId,
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::CorruptBatch { .. } | Self::NoWholeBatch { .. } => ErrorCode::CorruptMessage,
            Self::UnsupportedMagic { .. } => ErrorCode::UnsupportedForMessageFormat,
            Self::NotContiguous { .. } | Self::EpochDecreased { .. } => {
                ErrorCode::UnknownServerError
            }
            Self::EpochAboveLeader { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::BatchTooLarge { .. } | Self::DecoderTooLarge { .. } => {
                ErrorCode::MessageTooLarge
            }
            Self::ControlFromClient { .. } => ErrorCode::InvalidRecord,
            Self::OutcomeUnknown { .. } => ErrorCode::InvalidTxnState,
            Self::Producer(error) => error.code(),
        }
    }
}
