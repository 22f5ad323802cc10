//! Makes sure that a partition is part of a transaction before the transaction writes to it
//! (KIP-890): otherwise no marker would ever end it there. The leader queries the transaction's
//! coordinator once for each partition and transaction. The write carries a guard, which makes the
//! log refuse it if the transaction has ended meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use protocol::api::Response;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, PartitionIndex, ProducerEpoch, ProducerId};
use protocol::messages::AddPartitionsToTxnRequest;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::transaction::TransactionGuard;
use raft::MetadataImage;
use storage::{ReadView, producers};
use tokio::time::Instant;

use crate::coordinators::{ShardId, ShardKind, locate};
use crate::error::Error;
use crate::host::Host;
use crate::host::leader_client;
use crate::runtime::retries::Retries;

/// Longer than the coordinator waits for its own log.
const TIMEOUT: Duration = Duration::from_secs(6);

/// How long an add is repeated while the previous transaction is still ending. A client would wait
/// longer, and send its records again.
const CONCURRENT_TIMEOUT: Duration = Duration::from_millis(100);

/// The producer's transaction protocol, as the version of its request shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionProtocol {
    /// The producer adds its partitions itself, and does not know TRANSACTION_ABORTABLE.
    Original,
    /// The producer adds its partitions itself.
    Abortable,
    /// `transaction.version` 2: a write adds its partition.
    ImplicitAdd,
}

impl TransactionProtocol {
    /// Both Produce and TxnOffsetCommit got the implicit add one version after the error code.
    pub(crate) fn of(version: i16, abortable_version: i16) -> TransactionProtocol {
        match version.cmp(&abortable_version) {
            std::cmp::Ordering::Less => TransactionProtocol::Original,
            std::cmp::Ordering::Equal => TransactionProtocol::Abortable,
            std::cmp::Ordering::Greater => TransactionProtocol::ImplicitAdd,
        }
    }
}

/// The transaction that a request writes in.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transaction<'a> {
    pub(crate) transactional_id: &'a str,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) protocol: TransactionProtocol,
}

/// The guard for a transactional write, and whether its coordinator must be asked first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verification {
    /// Passed to the log with the write.
    pub(crate) guard: TransactionGuard,
    /// Whether [`Transaction::verify`] must succeed first.
    pub(crate) needs_coordinator: bool,
}

/// The partitions of a verification, by topic.
pub(crate) type Unverified<'a> = BTreeMap<&'a str, BTreeSet<PartitionIndex>>;

/// The coordinator's codes for the partitions of a verification.
#[derive(Debug)]
pub(crate) struct Verdicts {
    by_topic: BTreeMap<String, BTreeMap<PartitionIndex, ErrorCode>>,
    /// For a partition without a code of its own.
    otherwise: ErrorCode,
    /// The mirror that forwards the transaction, if one does.
    pub(crate) mirror: Option<String>,
}

impl Verdicts {
    fn all(code: ErrorCode) -> Verdicts {
        Verdicts { by_topic: BTreeMap::new(), otherwise: code, mirror: None }
    }

    /// The code for a partition; COORDINATOR_NOT_AVAILABLE stands for all temporary failures.
    pub(crate) fn of(&self, topic: &str, partition: PartitionIndex) -> ErrorCode {
        let code = self.by_topic.get(topic).and_then(|codes| codes.get(&partition));
        code.copied().unwrap_or(self.otherwise)
    }

    fn contain(&self, code: ErrorCode) -> bool {
        self.by_topic.values().flat_map(BTreeMap::values).any(|other| *other == code)
    }
}

impl Transaction<'_> {
    /// Finds out from the leader's log what a write needs. Must precede the verification.
    ///
    /// # Errors
    /// The log knows a newer epoch of the producer.
    pub(crate) fn begin(&self, host: &Host, view: &ReadView) -> Result<Verification, Error> {
        let (known, verified) = view.producer(self.producer_id);
        let producer_id = self.producer_id;
        let epoch = self.producer_epoch;
        if let Some(current) = known
            .as_ref()
            .map(|producer| producer.epoch)
            .filter(|known_epoch| *known_epoch > epoch)
        {
            // A source that was restored or rebuilt issues its ids and epochs again.
            let is_implicit = self.protocol == TransactionProtocol::ImplicitAdd;
            if is_implicit && !host.image().has_issued(producer_id) {
                return Ok(Verification { guard: verified, needs_coordinator: true });
            }
            let fenced = producers::Error::InvalidProducerEpoch { producer_id, epoch, current };
            return Err(storage::Error::from(fenced).into());
        }
        let needs_coordinator = !known.is_some_and(|known| known.is_in_transaction(epoch));
        Ok(if self.protocol == TransactionProtocol::ImplicitAdd {
            // Only the coordinator knows whether such a producer's transaction is forwarded.
            let needs_coordinator = needs_coordinator || !host.image().has_issued(producer_id);
            // The marker of the previous transaction may still arrive; that of this one fences.
            Verification { guard: TransactionGuard::OwnEpoch, needs_coordinator }
        } else if host.settings().broker().verifies_transactions {
            Verification { guard: verified, needs_coordinator }
        } else {
            Verification { guard: TransactionGuard::None, needs_coordinator: false }
        })
    }

    /// Has the coordinator confirm that the partitions are part of the transaction, or add them.
    pub(crate) async fn verify(&self, host: &Arc<Host>, partitions: &Unverified<'_>) -> Verdicts {
        // A producer that has followed a failover writes before it looks for its coordinator.
        if Box::pin(locate::ensure_topic(host, ShardKind::Transaction, TIMEOUT)).await.is_err() {
            return Verdicts::all(ErrorCode::CoordinatorNotAvailable);
        }
        let mut retries = Retries::BETWEEN_NODES;
        let end = Instant::now() + CONCURRENT_TIMEOUT;
        loop {
            let verdicts = self.call(host, partitions).await;
            if self.protocol != TransactionProtocol::ImplicitAdd
                || !verdicts.contain(ErrorCode::ConcurrentTransactions)
                || !retries.wait_before(end).await
            {
                return verdicts;
            }
        }
    }

    async fn call(&self, host: &Host, partitions: &Unverified<'_>) -> Verdicts {
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        let Some(node) = self.coordinator(&host.image()) else {
            return Verdicts::all(unavailable);
        };
        let leads = |image: &MetadataImage| self.coordinator(image) == Some(node);
        let request = self.request(partitions).into();
        let response = match leader_client::call(host, node, request, TIMEOUT, leads).await {
            Ok(Response::AddPartitionsToTxn(response)) => response,
            Ok(_) => return Verdicts::all(ErrorCode::UnknownServerError),
            Err(error) => {
                tracing::debug!(%error, "a transaction was not verified");
                return Verdicts::all(unavailable);
            }
        };
        if response.error_code != 0 {
            return Verdicts::all(self.client_code(response.error_code));
        }
        let result = response.results_by_transaction.into_iter().next().unwrap_or_default();
        let mirror = Some(result.forwarding_mirror).filter(|mirror| !mirror.is_empty());
        let by_topic = result.topic_results.into_iter().map(|topic| {
            let codes = topic.results_by_partition.iter().map(|result| {
                (
                    PartitionIndex(result.partition_index),
                    self.client_code(result.partition_error_code),
                )
            });
            let codes = codes.collect();
            (topic.name, codes)
        });
        Verdicts { by_topic: by_topic.collect(), otherwise: unavailable, mirror }
    }

    fn coordinator(&self, image: &MetadataImage) -> Option<NodeId> {
        let partition = locate::transaction_partition(image, self.transactional_id)?;
        locate::leader(image, ShardId { kind: ShardKind::Transaction, partition })
    }

    fn request(&self, partitions: &Unverified<'_>) -> AddPartitionsToTxnRequest {
        let topics = partitions.iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
            name: (*name).to_owned(),
            partitions: partitions.iter().map(|partition| partition.0).collect(),
        });
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: self.transactional_id.to_owned(),
            producer_id: self.producer_id.0,
            producer_epoch: self.producer_epoch.0,
            verify_only: self.protocol != TransactionProtocol::ImplicitAdd,
            topics: topics.collect(),
        };
        AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() }
    }

    /// Translates the coordinator's code to one that the producer expects for a write.
    fn client_code(&self, code: i16) -> ErrorCode {
        match ErrorCode::from_code(code) {
            ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if self.protocol == TransactionProtocol::Original => {
                ErrorCode::InvalidTxnState
            }
            // It is this broker that lacks the permission.
            ErrorCode::ClusterAuthorizationFailed => ErrorCode::InvalidTxnState,
            // The last is for the other partitions if the coordinator does not know one yet.
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::OperationNotAttempted => ErrorCode::CoordinatorNotAvailable,
            code => code,
        }
    }
}
