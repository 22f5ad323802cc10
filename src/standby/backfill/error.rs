//! Why a backfill fails, and the code under which each error is shown.

use std::fmt;
use std::num::TryFromIntError;

use mirror::problem::{List, Problem};
use operations::export::sink::SinkError;
use operations::outcome::OperationError;
use operations::source::OtherCluster;
use operations::{export, source};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;

use super::Blocker;
use crate::codes::{FailbackDetail, FailbackFailure};

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Codes after which it may help to read both logs again. Wrong sequences and fenced markers are
/// caused by another run, and saving the next checkpoint shows which of the two runs goes on.
const TEMPORARY_CODES: [ErrorCode; 4] = [
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::DuplicateSequenceNumber,
    ErrorCode::TransactionCoordinatorFenced,
    ErrorCode::OffsetOutOfRange,
];

/// Why a run has failed. It is always safe to repeat the run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    Client(#[from] client::Error),
    Batch(#[from] protocol::batch::Error),
    Record(#[from] protocol::record::Error),
    Marker(#[from] protocol::control::Error),
    Sink(#[from] SinkError),
    CountOutOfRange(#[from] TryFromIntError),
    InPartition {
        partition: TopicPartition,
        cause: Box<Error>,
    },
    AtSource(Box<Error>),
    NoLeader(TopicPartition),
    /// The operator has to act first.
    Refused(Vec<Blocker>),

    // Opening the topics.
    Selection(SelectionError),
    SourceUnreachable(client::Error),
    SourceNotReady,
    OtherCluster(OtherCluster),
    SourceSettings(client::Error),
    /// The other topics can be backfilled without this one.
    UnusableTopic {
        topic: String,
        cause: Box<Error>,
    },

    // Storing the checkpoints.
    MalformedCheckpoint {
        partition: TopicPartition,
        cause: serde_json::Error,
    },
    UnknownPhase(TopicPartition),
    NoProducerIds,
    TakeoverFailed,
    Fenced,

    // Comparing the logs.
    NewHangingTransactions,
    RecordsOutOfOrder,
    SourceLostRecords,
    StandbyLostRecords,
    ForeignWriter {
        records: u64,
    },

    // Backfilling the records.
    AddPartitions(client::Error),
    RecordTooOld {
        offset: i64,
    },
    RecordWithoutKey {
        offset: i64,
    },
    WriteRecords(client::Error),
    WriteFillers(client::Error),
    DeletePadding(client::Error),
    PaddingWouldBeRead(Vec<String>),
    AcknowledgedBatchMissing,

    // Draining, and moving the groups.
    DrainTimedOut(Vec<FailbackDetail>),
    PartitionAdded(TopicPartition),
    BackfilledRecordsMissing {
        from: i64,
    },
    MoveGroup(client::Error),
    ClientCameBack,

    // Staging and swapping.
    StagingStalled {
        partitions: Vec<TopicPartition>,
        reason: Option<Box<Problem>>,
    },
    TooFewStagingReplicas(Vec<TopicPartition>),
    StagingTransactionOpen(TopicPartition, i64),
    StagingNotReady(Vec<TopicPartition>),
    StagingDiffers(Vec<TopicPartition>),
    SwapFailed,
    SwapUnconfirmed(client::Error),
}

/// Why the options do not select topics that can be backfilled.
#[derive(Debug)]
pub enum SelectionError {
    Pattern(Box<OperationError>),
    NotInMirror { topic: String },
    NoStoppedTopics,
    NotStopped { partition: TopicPartition, state: String },
}

impl Error {
    /// Its code and fields, from which its sentence is made.
    #[expect(clippy::too_many_lines, reason = "a flat match over all variants")]
    pub fn problem(&self) -> FailbackFailure {
        use FailbackFailure as F;
        match self {
            Error::Client(cause) => {
                F::RequestFailed { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::Batch(cause) => F::MalformedBatch { message: cause.to_string() },
            Error::Record(cause) => F::MalformedBatch { message: cause.to_string() },
            Error::Marker(cause) => F::MalformedBatch { message: cause.to_string() },
            Error::Sink(cause) => F::ExportFailed { message: cause.to_string() },
            Error::CountOutOfRange(_) => F::CountOutOfRange,
            Error::InPartition { partition: id, cause } => F::FailedInPartition {
                topic: id.topic.to_string(),
                partition: id.partition.0,
                cause: cause.problem().into(),
            },
            Error::AtSource(cause) => F::FailedAtSource { cause: cause.problem().into() },
            Error::NoLeader(id) => {
                F::NoLeader { topic: id.topic.to_string(), partition: id.partition.0 }
            }
            Error::Refused(blockers) => F::BackfillRefused { blockers: blockers.clone() },
            Error::Selection(cause) => cause.problem(),
            Error::SourceUnreachable(cause) => {
                F::CannotReachSource { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::SourceNotReady => F::SourceNotReady,
            Error::OtherCluster(other) => F::OtherCluster {
                mirror: other.mirror.clone(),
                found: other.found.clone(),
                expected: other.expected.clone(),
            },
            Error::SourceSettings(cause) => {
                F::CannotReadSettings { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::UnusableTopic { topic, cause } => {
                F::FailedInTopic { topic: topic.clone(), cause: cause.problem().into() }
            }
            Error::MalformedCheckpoint { partition: id, cause } => F::MalformedCheckpoint {
                topic: id.topic.to_string(),
                partition: id.partition.0,
                message: cause.to_string(),
            },
            Error::UnknownPhase(id) => {
                F::UnknownPhase { topic: id.topic.to_string(), partition: id.partition.0 }
            }
            Error::NoProducerIds => F::NoProducerIds,
            Error::TakeoverFailed => F::TakeoverFailed,
            Error::Fenced => F::Fenced,
            Error::NewHangingTransactions => F::NewHangingTransactions,
            Error::RecordsOutOfOrder => F::RecordsOutOfOrder,
            Error::SourceLostRecords => F::SourceLostRecords,
            Error::StandbyLostRecords => F::StandbyLostRecords,
            Error::ForeignWriter { records } => F::ForeignWriter { records: *records },
            Error::AddPartitions(cause) => {
                F::CannotAddPartitions { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::RecordTooOld { offset } => F::RecordTooOld { offset: *offset },
            Error::RecordWithoutKey { offset } => F::RecordWithoutKey { offset: *offset },
            Error::WriteRecords(cause) => {
                F::CannotWriteRecords { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::WriteFillers(cause) => {
                F::CannotWriteFillers { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::DeletePadding(cause) => {
                F::CannotDeletePadding { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::PaddingWouldBeRead(groups) => F::PaddingWouldBeRead { groups: groups.clone() },
            Error::AcknowledgedBatchMissing => F::AcknowledgedBatchMissing,
            Error::DrainTimedOut(activities) => {
                F::StandbyNotDrained { activities: List::complete(activities.clone()) }
            }
            Error::PartitionAdded(id) => {
                F::PartitionAdded { topic: id.topic.to_string(), partition: id.partition.0 }
            }
            Error::BackfilledRecordsMissing { from } => {
                F::BackfilledRecordsMissing { offset: *from }
            }
            Error::MoveGroup(cause) => {
                F::CannotMoveGroup { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::ClientCameBack => F::ClientCameBack,
            Error::StagingStalled { partitions, reason } => {
                F::StagingStalled { partitions: partitions.clone(), reason: reason.clone() }
            }
            Error::TooFewStagingReplicas(ids) => {
                F::TooFewStagingReplicas { partitions: ids.clone() }
            }
            Error::StagingTransactionOpen(id, offset) => {
                F::StagingTransactionOpen { partition: id.clone(), offset: *offset }
            }
            Error::StagingNotReady(ids) => F::StagingNotReady { partitions: ids.clone() },
            Error::StagingDiffers(ids) => F::StagingDiffers { partitions: ids.clone() },
            Error::SwapFailed => F::SwapFailed,
            Error::SwapUnconfirmed(cause) => F::SwapUnconfirmed { message: cause.to_string() },
        }
    }

    pub(crate) fn at_source(cause: impl Into<Error>) -> Error {
        Error::AtSource(Box::new(cause.into()))
    }

    pub(crate) fn in_partition(self, partition: &TopicPartition) -> Error {
        Error::InPartition { partition: partition.clone(), cause: Box::new(self) }
    }

    /// Whether the source has lost something that a checkpoint counts.
    pub(crate) fn is_loss_at_source(&self) -> bool {
        if let Error::InPartition { cause, .. } | Error::AtSource(cause) = self {
            return cause.is_loss_at_source();
        }
        matches!(self, Error::SourceLostRecords)
    }

    /// Whether a read has asked for an offset that its log does not have.
    pub(crate) fn is_out_of_range(&self) -> bool {
        if let Error::InPartition { cause, .. } | Error::AtSource(cause) = self {
            return cause.is_out_of_range();
        }
        matches!(self, Error::Client(cause) if cause.code() == Some(ErrorCode::OffsetOutOfRange))
    }

    /// Whether a partition's writer should read both logs again and retry.
    pub(crate) fn is_temporary(&self) -> bool {
        let (Error::Client(cause) | Error::WriteRecords(cause) | Error::WriteFillers(cause)) =
            self
        else {
            return false;
        };
        cause.is_retriable() || cause.code().is_some_and(|code| TEMPORARY_CODES.contains(&code))
    }
}

impl SelectionError {
    fn problem(&self) -> FailbackFailure {
        match self {
            SelectionError::Pattern(_) => FailbackFailure::PatternSelectsNothing,
            SelectionError::NotInMirror { topic } => {
                FailbackFailure::TopicOutsideMirror { topic: topic.clone() }
            }
            SelectionError::NoStoppedTopics => FailbackFailure::NoStoppedTopics,
            SelectionError::NotStopped { partition: id, state } => {
                FailbackFailure::PartitionNotStopped {
                    topic: id.topic.to_string(),
                    partition: id.partition.0,
                    state: state.clone(),
                }
            }
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem().fmt(f)
    }
}

impl From<SelectionError> for Error {
    fn from(error: SelectionError) -> Error {
        Error::Selection(error)
    }
}

impl From<source::Error> for Error {
    fn from(error: source::Error) -> Error {
        match error {
            source::Error::Client(cause) => Error::Client(cause),
            source::Error::OtherCluster(cause) => Error::OtherCluster(cause),
        }
    }
}

impl From<export::Error> for Error {
    fn from(error: export::Error) -> Error {
        match error {
            export::Error::Client(cause) => Error::Client(cause),
            export::Error::Batch(cause) => Error::Batch(cause),
            export::Error::Record(cause) => Error::Record(cause),
            export::Error::Marker(cause) => Error::Marker(cause),
            export::Error::Sink(cause) => Error::Sink(cause),
        }
    }
}
