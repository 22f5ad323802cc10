//! Interprets the source's response to a forwarded batch: which errors are the producer's, and
//! after which the source may have the batch.

use protocol::batch::BatchHeader;
use protocol::error_code::ErrorCode;
use protocol::ids::Offset;
use protocol::messages::produce_response::PartitionProduceResponse;

use crate::problem::Problem;

/// The outcome of a batch at the source.
pub type ForwardOutcome = Result<SourceAppend, ForwardError>;

/// Where the source has appended a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceAppend {
    pub first_offset: Offset,
    pub last_offset: Offset,
    /// The source's timestamp in milliseconds if the topic uses LogAppendTime, else −1.
    pub log_append_time: i64,
    pub log_start: Offset,
}

/// Why a forwarded batch has no offset.
#[derive(Debug)]
pub enum ForwardError {
    /// The source has refused the batch or its producer.
    Refused(SourceRefusal),
    /// The source has refused the batch's sequence, perhaps only because it has lost records.
    OutOfSequence(SourceRefusal),
    /// A fault has kept the batch out of the source's log.
    NotWritten(Problem),
    /// A fault has left it unknown whether the source has the batch.
    InDoubt(Problem),
}

impl ForwardError {
    /// Whether the source is known not to have appended the batch.
    pub(super) fn had_no_effect(&self) -> bool {
        !matches!(self, ForwardError::InDoubt(_))
    }
}

/// An error of the source that is passed on to the producer.
#[derive(Debug, Clone)]
pub struct SourceRefusal {
    pub code: ErrorCode,
    pub message: String,
}

/// Interprets the source's response to a batch of `topic`.
///
/// # Errors
/// The response has an error code, or no offset.
pub fn outcome_of(
    topic: &str,
    batch: &BatchHeader,
    response: &PartitionProduceResponse,
) -> ForwardOutcome {
    let code = ErrorCode::from_code(response.error_code);
    if code != ErrorCode::None || response.base_offset < 0 {
        let message = response.error_message.as_deref().unwrap_or(code.message());
        return Err(error_of(topic, code, message.trim_end_matches('.')));
    }
    Ok(SourceAppend {
        first_offset: Offset(response.base_offset),
        last_offset: Offset(response.base_offset.saturating_add(batch.last_offset_delta.into())),
        log_append_time: response.log_append_time_ms,
        log_start: Offset(response.log_start_offset),
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "Kafka has over a hundred error codes")]
fn error_of(topic: &str, code: ErrorCode, message: &str) -> ForwardError {
    let unavailable = || Problem::WritesUnavailable { message: message.to_owned() };
    let denied = |permission| ForwardError::NotWritten(Problem::NotAuthorized { permission });
    let refusal = |hint: &str| SourceRefusal {
        code,
        message: format!("the source refused the write: {message}{hint}"),
    };
    match code {
        ErrorCode::TopicAuthorizationFailed => denied(format!("WRITE on topic {topic}")),
        ErrorCode::ClusterAuthorizationFailed => denied("IDEMPOTENT_WRITE".to_owned()),
        ErrorCode::NotEnoughReplicas => ForwardError::NotWritten(unavailable()),
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId => {
            let hint = " (it may require a producer that is new to it to begin with sequence 0)";
            ForwardError::OutOfSequence(refusal(hint))
        }
        // The source has ended the transaction. Kafka Streams recovers only from being fenced.
        ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => {
            let code = ErrorCode::InvalidProducerEpoch;
            ForwardError::Refused(SourceRefusal { code, ..refusal("") })
        }
        ErrorCode::TransactionalIdAuthorizationFailed => {
            ForwardError::Refused(refusal(" (the mirror's user needs WRITE on the id there)"))
        }
        // Clients would take either code for a success.
        ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
            ForwardError::InDoubt(Problem::WriteWithoutOffset)
        }
        _ if code.is_retriable() && code != ErrorCode::CorruptMessage => {
            ForwardError::InDoubt(unavailable())
        }
        _ => ForwardError::Refused(refusal("")),
    }
}
