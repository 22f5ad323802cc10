//! The reasons for refusing a producer's batch, and their Kafka error codes.

use protocol::control;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence};

/// Why a producer's batch was refused. For a batch copied from a leader or a source, the only
/// reason is an unreadable control record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The sequence does not follow the last one.
    #[error(
        "producer {producer_id} sent sequence {sequence} after {last_sequence} in epoch {epoch}"
    )]
    OutOfOrderSequence {
        producer_id: ProducerId,
        /// The batch's epoch.
        epoch: ProducerEpoch,
        /// The batch's first sequence.
        sequence: Sequence,
        /// The last known sequence, −1 if there is none in this epoch.
        last_sequence: Sequence,
    },
    /// A newer instance of the producer has written.
    #[error("producer {producer_id} has epoch {epoch}, behind {current}")]
    InvalidProducerEpoch {
        producer_id: ProducerId,
        /// The batch's epoch.
        epoch: ProducerEpoch,
        /// The newest known.
        current: ProducerEpoch,
    },
    /// A batch outside of a transaction while one is open.
    #[error("producer {producer_id} wrote outside its transaction open since {first_offset}")]
    TransactionOpen {
        producer_id: ProducerId,
        /// Where the transaction begins.
        first_offset: Offset,
    },
    /// The transaction ended between its verification and the append.
    #[error("the transaction of producer {producer_id} has ended at offset {marker_offset}")]
    TransactionEnded {
        producer_id: ProducerId,
        /// Where its marker is.
        marker_offset: Offset,
    },
    /// A marker that would end the transaction after its own.
    #[error("the marker of producer {producer_id} is late: epoch {epoch} has begun a transaction")]
    LateMarker {
        producer_id: ProducerId,
        /// The epoch of both.
        epoch: ProducerEpoch,
    },
    /// A newer transaction coordinator has written a marker.
    #[error("coordinator epoch {epoch} for producer {producer_id} is behind {current}")]
    CoordinatorFenced {
        producer_id: ProducerId,
        /// The marker's coordinator epoch.
        epoch: i32,
        /// The newest known.
        current: i32,
    },
    /// A control batch that cannot be read.
    #[error("{reason}")]
    Control {
        /// What is wrong with it.
        reason: String,
    },
}

impl Error {
    /// The Kafka error code for clients.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Error::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Error::InvalidProducerEpoch { .. } | Error::LateMarker { .. } => {
                ErrorCode::InvalidProducerEpoch
            }
            Error::TransactionOpen { .. } | Error::TransactionEnded { .. } => {
                ErrorCode::InvalidTxnState
            }
            Error::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Error::Control { .. } => ErrorCode::InvalidRecord,
        }
    }
}

impl From<control::Error> for Error {
    fn from(error: control::Error) -> Error {
        Error::Control { reason: error.to_string() }
    }
}
