//! Why a backfill fails, and the code under which each error is shown.

use std::fmt;
use std::num::TryFromIntError;

use operations::export::sink::SinkError;
use operations::outcome::OperationError;
use operations::source::OtherCluster;
use operations::{export, source};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;

use crate::codes::{Blocker, FailbackFailure};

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
    /// The operator has to act first.
    Refused(Vec<Blocker>),
    Pattern(Box<OperationError>),
    OtherCluster(OtherCluster),

    // Requests to the source, by their purpose.
    SourceUnreachable(client::Error),
    SourceSettings(client::Error),
    WriteRecords(client::Error),
    WriteFillers(client::Error),
    DeletePadding(client::Error),
    MoveGroup(client::Error),

    // What several steps can find.
    Fenced,
    SourceLostRecords,
    StandbyLostRecords,
    RecordsOutOfOrder,
    AcknowledgedBatchMissing,
    ForeignWriter {
        records: u64,
    },

    /// Any other failure. It is only shown, so it needs nothing but its code and fields.
    Other(FailbackFailure),
}

impl Error {
    /// Its code and fields, from which its sentence is made.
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
            Error::Refused(blockers) => F::BackfillRefused { blockers: blockers.clone() },
            Error::Pattern(_) => F::PatternSelectsNothing,
            Error::OtherCluster(other) => F::OtherCluster {
                mirror: other.mirror.clone(),
                found: other.found.clone(),
                expected: other.expected.clone(),
            },
            Error::SourceUnreachable(cause) => {
                F::CannotReachSource { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::SourceSettings(cause) => {
                F::CannotReadSettings { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::WriteRecords(cause) => {
                F::CannotWriteRecords { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::WriteFillers(cause) => {
                F::CannotWriteFillers { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::DeletePadding(cause) => {
                F::CannotDeletePadding { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::MoveGroup(cause) => {
                F::CannotMoveGroup { error: cause.refusal_code(), message: cause.to_string() }
            }
            Error::Fenced => F::Fenced,
            Error::SourceLostRecords => F::SourceLostRecords,
            Error::StandbyLostRecords => F::StandbyLostRecords,
            Error::RecordsOutOfOrder => F::RecordsOutOfOrder,
            Error::AcknowledgedBatchMissing => F::AcknowledgedBatchMissing,
            Error::ForeignWriter { records } => F::ForeignWriter { records: *records },
            Error::Other(failure) => failure.clone(),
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

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem().fmt(f)
    }
}

impl From<FailbackFailure> for Error {
    fn from(failure: FailbackFailure) -> Error {
        Error::Other(failure)
    }
}

impl From<source::Error> for Error {
    fn from(error: source::Error) -> Error {
        match error {
            source::Error::Client(cause) => Error::Client(cause),
            source::Error::Unreachable(cause) => Error::SourceUnreachable(cause),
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
