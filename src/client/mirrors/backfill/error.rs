//! Why a backfill fails. The texts state facts, and each tool adds the remedies that it offers.

use std::num::TryFromIntError;

use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use serde_json::{Value, json};

use super::Blocker;
use super::records::activity::Activity;
use crate::mirrors::export::sink::SinkError;
use crate::mirrors::outcome::OperationError;
use crate::mirrors::source::{OtherCluster, OtherTopic};
use crate::mirrors::{export, source};
use crate::text::plural;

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
    #[error(transparent)]
    Client(#[from] crate::Error),
    #[error(transparent)]
    Batch(#[from] protocol::batch::Error),
    #[error(transparent)]
    Record(#[from] protocol::record::Error),
    #[error(transparent)]
    Marker(#[from] protocol::control::Error),
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error(transparent)]
    CountOutOfRange(#[from] TryFromIntError),
    #[error("{partition}: {cause}")]
    InPartition { partition: TopicPartition, cause: Box<Error> },
    #[error("on Kafka: {0}")]
    AtSource(Box<Error>),
    #[error("{0} has no leader")]
    NoLeader(TopicPartition),
    /// The operator has to act first. A report lists the reasons in its ending.
    #[error("refused")]
    Refused(Vec<Blocker>),

    // Opening the topics.
    #[error(transparent)]
    Selection(#[from] SelectionError),
    #[error("cannot reach Kafka: {0}")]
    SourceUnreachable(crate::Error),
    #[error("no Kafka broker is ready")]
    SourceNotReady,
    #[error(transparent)]
    OtherCluster(OtherCluster),
    #[error("cannot read Kafka's settings: {0}")]
    SourceSettings(crate::Error),
    /// The other topics can be backfilled without this one.
    #[error("topic {topic}: {cause}")]
    UnusableTopic { topic: String, cause: Box<Error> },
    #[error(transparent)]
    OtherTopic(OtherTopic),

    // Storing the checkpoints.
    #[error("the stored checkpoint of {partition} cannot be read: {cause}")]
    MalformedCheckpoint { partition: TopicPartition, cause: serde_json::Error },
    #[error("the stored checkpoint of {0} cannot be read")]
    UnknownPhase(TopicPartition),
    #[error("the checkpoint has no producer ids")]
    NoProducerIds,
    #[error("another run keeps backfilling these topics: end it first")]
    TakeoverFailed,
    #[error("another run, or a failover, has taken over these topics")]
    Fenced,

    // Comparing the logs.
    #[error(
        "Kafka does not know leader epoch {0}, which was mirrored from it, so the logs \
         cannot be compared. Was it restored from a backup?"
    )]
    UnknownEpoch(i32),
    #[error("Kafka has lost records since the backfill began. The standby still has them")]
    SourceLostRecords,
    #[error(
        "the standby has lost records since the backfill began, and their offsets may now hold \
         other records"
    )]
    StandbyLostRecords,
    #[error("another writer has added {} on Kafka", plural(records, "record"))]
    ForeignWriter { records: u64 },

    // Backfilling the records.
    #[error("cannot add partitions on Kafka: {0}")]
    AddPartitions(crate::Error),
    #[error(
        "the record at offset {offset} is too old for Kafka: raise its \
         message.timestamp.before.max.ms"
    )]
    RecordTooOld { offset: i64 },
    #[error("the record at offset {offset} has no key: change Kafka's cleanup.policy")]
    RecordWithoutKey { offset: i64 },
    #[error("cannot write to Kafka: {0}")]
    WriteRecords(crate::Error),
    #[error("cannot write a marker to Kafka: {0}")]
    WriteFillers(crate::Error),
    #[error("Kafka has acknowledged a batch that is not in its log")]
    AcknowledgedBatchMissing,

    // Draining, and moving the groups.
    #[error("the drain has timed out")]
    DrainTimedOut(Vec<Activity>),
    #[error("{0} was added during this run")]
    PartitionAdded(TopicPartition),
    #[error("Kafka has not returned the backfilled records from offset {from} on")]
    BackfilledRecordsMissing { from: i64 },
    #[error("cannot move a group to Kafka: {0}")]
    MoveGroup(crate::Error),
    #[error("a client came back during the last step: stop it, and run the command again")]
    ClientCameBack,
}

/// Why the options do not select topics that can be backfilled.
#[derive(Debug, thiserror::Error)]
pub enum SelectionError {
    #[error("a pattern matches no topic of the mirror")]
    Pattern(Box<OperationError>),
    #[error("topic {topic} is not in the mirror")]
    NotInMirror { topic: String },
    #[error("the mirror has no stopped topics")]
    NoStoppedTopics,
    #[error("{partition} is {state}, not stopped")]
    NotStopped { partition: TopicPartition, state: String },
}

impl Error {
    /// Names the innermost cause, for scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Error::InPartition { cause, .. }
            | Error::AtSource(cause)
            | Error::UnusableTopic { cause, .. } => cause.code(),
            Error::Batch(_) | Error::Record(_) | Error::Marker(_) => "malformed-batch",
            Error::Client(_) => "request-failed",
            Error::Sink(_) => "export-failed",
            Error::CountOutOfRange(_) => "count-out-of-range",
            Error::NoLeader(_) => "no-leader",
            Error::Refused(_) => "refused",
            Error::Selection(_) => "invalid-selection",
            Error::SourceUnreachable(_) => "source-unreachable",
            Error::SourceNotReady => "source-not-ready",
            Error::OtherCluster(_) => "other-cluster",
            Error::SourceSettings(_) => "source-settings",
            Error::OtherTopic(_) => "other-topic",
            Error::MalformedCheckpoint { .. } => "malformed-checkpoint",
            Error::UnknownPhase(_) => "unknown-phase",
            Error::NoProducerIds => "no-producer-ids",
            Error::TakeoverFailed => "takeover-failed",
            Error::Fenced => "fenced",
            Error::UnknownEpoch(_) => "unknown-epoch",
            Error::SourceLostRecords => "source-lost-records",
            Error::StandbyLostRecords => "standby-lost-records",
            Error::ForeignWriter { .. } => "foreign-writer",
            Error::AddPartitions(_) => "cannot-add-partitions",
            Error::RecordTooOld { .. } => "record-too-old",
            Error::RecordWithoutKey { .. } => "record-without-key",
            Error::WriteRecords(_) => "cannot-write-records",
            Error::WriteFillers(_) => "cannot-write-fillers",
            Error::AcknowledgedBatchMissing => "acknowledged-batch-missing",
            Error::DrainTimedOut(_) => "drain-timed-out",
            Error::PartitionAdded(_) => "partition-added",
            Error::BackfilledRecordsMissing { .. } => "backfilled-records-missing",
            Error::MoveGroup(_) => "cannot-move-group",
            Error::ClientCameBack => "client-came-back",
        }
    }

    /// The JSON object that goes with [`Error::code`]: where the error is, and its numbers.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most errors have no fields")]
    pub fn fields(&self) -> Value {
        let locate = |mut fields: Value, id: &TopicPartition| {
            fields["topic"] = id.topic.as_str().into();
            fields["partition"] = id.partition.0.into();
            fields
        };
        match self {
            Error::InPartition { partition, cause } => locate(cause.fields(), partition),
            Error::AtSource(cause) => cause.fields(),
            Error::UnusableTopic { topic, .. } => json!({"topic": topic}),
            Error::NoLeader(partition)
            | Error::UnknownPhase(partition)
            | Error::PartitionAdded(partition)
            | Error::MalformedCheckpoint { partition, .. } => locate(json!({}), partition),
            Error::UnknownEpoch(epoch) => json!({"epoch": epoch}),
            Error::ForeignWriter { records } => json!({"records": records}),
            Error::RecordTooOld { offset }
            | Error::RecordWithoutKey { offset }
            | Error::BackfilledRecordsMissing { from: offset } => json!({"offset": offset}),
            _ => json!({}),
        }
    }

    pub(crate) fn at_source(cause: impl Into<Error>) -> Error {
        Error::AtSource(Box::new(cause.into()))
    }

    pub(crate) fn in_partition(self, partition: &TopicPartition) -> Error {
        Error::InPartition { partition: partition.clone(), cause: Box::new(self) }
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
