//! The requests to the transaction coordinator, and its responses. They are the same for all
//! versions of the APIs that lead to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TopicPartition};
use protocol::messages::{describe_transactions_response, list_transactions_response};

use super::listing::TransactionFilter;
use super::standby::{TransactionStandbyCommand, TransactionStandbyResponse};
use crate::producer::Producer;

/// How a producer's transactions are distinguished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// Versions 0 and 1: they share the producer's epoch.
    Classic,
    /// Version 2 (KIP-890): the end of each raises the epoch.
    EpochPerTransaction,
}

impl TransactionProtocol {
    /// The protocol of a level of `transaction.version`.
    pub(super) fn of_level(level: i16) -> TransactionProtocol {
        if level >= 2 { Self::EpochPerTransaction } else { Self::Classic }
    }

    /// The level as records and markers have it.
    pub(super) fn level(self) -> i8 {
        match self {
            Self::Classic => 0,
            Self::EpochPerTransaction => 2,
        }
    }
}

/// A request to the transaction coordinator.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionCommand {
    /// A producer's request that may change the state of its id.
    Change { transactional_id: String, request: ProducerRequest },
    /// AddPartitionsToTxn with `VerifyOnly`.
    Verify {
        transactional_id: String,
        /// The producer that wants to write.
        producer: Producer,
        /// The partitions that should be in its transaction.
        partitions: BTreeSet<TopicPartition>,
    },
    /// One id of DescribeTransactions.
    Describe { transactional_id: String },
    /// ListTransactions. The caller applies the pattern.
    List(Arc<TransactionFilter>),
    /// Abort the open transactions that include a partition which a mirror has taken over, and
    /// those that a standby's stopping mirror has sent to its source.
    AbortMirrored,
    /// A request that only a standby gets.
    Standby(TransactionStandbyCommand),
    /// Abort an open transaction as if it had timed out.
    Expire { transactional_id: String },
}

/// A producer's request. `fresh_id` is an unused producer id; the caller supplies one only after
/// [`TransactionResponse::NeedsProducerId`].
#[derive(Clone, Debug, PartialEq)]
pub enum ProducerRequest {
    /// InitProducerId.
    Init {
        /// How long its transactions may stay open.
        timeout_ms: i32,
        /// The caller's producer id and epoch so far, if it is recovering from an error (KIP-360).
        current: Option<Producer>,
        /// Lower ids are from before a rebuild of the quorum, and are replaced: their next epochs
        /// may have been used after a backup.
        first_id: ProducerId,
        /// For a new transactional id, or if the epochs are exhausted.
        fresh_id: Option<ProducerId>,
    },
    /// AddPartitionsToTxn or AddOffsetsToTxn.
    AddPartitions {
        /// The caller.
        producer: Producer,
        /// Partitions that exist.
        partitions: BTreeSet<TopicPartition>,
        /// The caller's protocol.
        protocol: TransactionProtocol,
    },
    /// EndTxn.
    End {
        /// The caller.
        producer: Producer,
        end: TransactionEnd,
        /// The caller's protocol.
        protocol: TransactionProtocol,
        /// If the epochs are exhausted.
        fresh_id: Option<ProducerId>,
    },
}

/// The transaction coordinator's response.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionResponse {
    /// To any command.
    Refused(ErrorCode),
    /// To Change: the id and epoch that the producer continues with.
    Done(Producer),
    /// To Change, Verify and Standby, if the source of a standby takes part in transactions.
    Standby(TransactionStandbyResponse),
    /// To Change: repeat the request with a fresh producer id.
    NeedsProducerId,
    /// To Verify.
    Verified {
        /// The partitions that are not in the transaction.
        missing: BTreeSet<TopicPartition>,
    },
    /// To Describe.
    Described(describe_transactions_response::TransactionState),
    /// To List.
    Listed(Vec<list_transactions_response::TransactionState>),
    /// To AbortMirrored and Expire. The machine repeats aborts that fail.
    Aborting,
}
