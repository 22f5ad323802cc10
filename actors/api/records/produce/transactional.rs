//! The transactional batches of a Produce request: they go to their partitions once those are
//! known to be part of the transaction.

use bytes::Bytes;
use futures_util::future::join_all;
use protocol::batch::RecordBatch;
use protocol::error_code::ErrorCode;
use protocol::transaction::TransactionGuard;

use crate::api::standby;
use crate::api::transactions::verification::{
    Transaction, TransactionProtocol, Unverified, Verification,
};
use crate::error::{ActorRefusal, Error};
use crate::partition::PartitionHandle;
use crate::request::context::RequestContext;

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// A valid batch that waits for its verification.
#[derive(Debug)]
pub(super) struct TransactionalBatch {
    pub(super) partition: PartitionHandle,
    pub(super) batch: RecordBatch,
    /// The batch as it was sent, if its partition forwards writes.
    pub(super) original: Option<Bytes>,
}

/// Verifies the batches with at most one call to the coordinator. Returns the guard or the error
/// of each.
pub(super) async fn verify(
    context: &RequestContext,
    transactional_id: &str,
    batches: &[&TransactionalBatch],
) -> Vec<Result<TransactionGuard, Error>> {
    let producer = |write: &TransactionalBatch| {
        (write.batch.header.producer_id, write.batch.header.producer_epoch)
    };
    let Some((producer_id, producer_epoch)) = batches.first().map(|first| producer(first)) else {
        return Vec::new();
    };
    if batches.iter().any(|other| producer(other) != (producer_id, producer_epoch)) {
        let why = "the transactional batches of a request must have one producer id and epoch";
        let error = Error::with_message(ErrorCode::InvalidProducerIdMapping, why);
        return vec![Err(error); batches.len()];
    }
    let protocol = TransactionProtocol::of(context.version, ABORTABLE_FROM);
    let transaction = Transaction { transactional_id, producer_id, producer_epoch, protocol };
    let begun = join_all(batches.iter().map(|batch| begin(context, &transaction, batch))).await;
    let mut unverified = Unverified::new();
    for (batch, begun) in batches.iter().zip(&begun) {
        if begun.as_ref().is_ok_and(|begun| begun.needs_coordinator) {
            let shared = batch.partition.shared();
            unverified.entry(shared.topic.as_str()).or_default().insert(shared.partition);
        }
    }
    if unverified.is_empty() {
        return begun.into_iter().map(|begun| Ok(begun?.guard)).collect();
    }
    let verdicts = transaction.verify(&context.broker.host, &unverified).await;
    let verified = batches.iter().zip(begun).map(|(batch, begun)| {
        let begun = begun?;
        let shared = batch.partition.shared();
        match verdicts.of(&shared.topic, shared.partition) {
            code if begun.needs_coordinator && code != ErrorCode::None => {
                Err(refusal(code, protocol))
            }
            // The leader and the coordinator see a start or a stop at different times.
            _ if batch.original.is_some() != verdicts.mirror.is_some() => {
                Err(refusal(ErrorCode::CoordinatorNotAvailable, protocol))
            }
            _ => Ok(begun.guard),
        }
    });
    verified.collect()
}

async fn begin(
    context: &RequestContext,
    transaction: &Transaction<'_>,
    TransactionalBatch { partition, batch, original }: &TransactionalBatch,
) -> Result<Verification, Error> {
    let view = partition.shared().view().ok_or(ActorRefusal::NotLeader)?;
    let host = &context.broker.host;
    if original.is_some() {
        let id = transaction.transactional_id;
        return standby::transactions::begin_write(host, id, partition, batch.header).await;
    }
    let verification = transaction.begin(host, &view)?;
    if verification.needs_coordinator {
        partition.begin_verification(batch.header).await?;
    }
    Ok(verification)
}

/// Producers expect no errors of coordinators here. As in Kafka they get NOT_ENOUGH_REPLICAS,
/// which all of them retry, and without refreshing their metadata first.
fn refusal(code: ErrorCode, protocol: TransactionProtocol) -> Error {
    let is_temporary = code == ErrorCode::CoordinatorNotAvailable
        || (code == ErrorCode::ConcurrentTransactions
            && protocol != TransactionProtocol::ImplicitAdd);
    if is_temporary {
        let why = format!("the transaction cannot be verified at the moment: {}", code.message());
        Error::with_message(ErrorCode::NotEnoughReplicas, why)
    } else if code == ErrorCode::PolicyViolation {
        Error::with_message(code, standby::transactions::REFUSED_WRITE)
    } else if code == ErrorCode::InvalidTxnState {
        Error::with_message(code, "the partition is not part of an open transaction")
    } else {
        Error::from_code(code)
    }
}
