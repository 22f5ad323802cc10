//! AddPartitionsToTxn, versions 0 to 5. Up to version 3 a client adds partitions to its own
//! transaction. From version 4 on (KIP-890) a broker adds or verifies those of several.
//!
//! The partitions of one transaction are added together or not at all.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::transactions::{Producer, ProducerRequest, TransactionProtocol};
use coordinator::{TransactionCommand, TransactionResponse};
use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::{TopicName, TopicPartition};
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use raft::acl::{Operation, ResourceType};

use super::{FENCED_FROM, call_coordinator, change, versioned};
use crate::connection::context::RequestContext;

/// First version that brokers send.
pub const BROKERS_FROM: i16 = 4;

/// Handles an AddPartitionsToTxn request.
pub async fn add_partitions(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.version < BROKERS_FROM {
        let results_by_topic_v3_and_below = add(context, of_client(request)).await.topic_results;
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() };
    }
    let results = request.transactions.into_iter().map(|transaction| add(context, transaction));
    let results_by_transaction = join_all(results).await;
    AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refused(
    request: AddPartitionsToTxnRequest,
    version: i16,
    error_code: i16,
) -> AddPartitionsToTxnResponse {
    if version >= BROKERS_FROM {
        return AddPartitionsToTxnResponse { error_code, ..Default::default() };
    }
    let results_by_topic_v3_and_below =
        results(&partitions_of(&of_client(request)), |_| error_code);
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
}

fn of_client(request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnTransaction {
    AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    }
}

fn partitions_of(transaction: &AddPartitionsToTxnTransaction) -> BTreeSet<TopicPartition> {
    let partitions = transaction.topics.iter().flat_map(|topic| {
        let name = TopicName::from(&topic.name);
        topic.partitions.iter().map(move |index| TopicPartition::new(name.clone(), *index))
    });
    partitions.collect()
}

async fn add(
    context: &RequestContext,
    transaction: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let partitions = partitions_of(&transaction);
    let refusals = refusals(context, &partitions);
    let topic_results = if refusals.is_empty() {
        let outcome = add_or_verify(context, &transaction, &partitions).await;
        results(&partitions, |at| match &outcome {
            Ok(missing) if missing.contains(at) => ErrorCode::TransactionAbortable.code(),
            Ok(_) => ErrorCode::None.code(),
            Err(code) => versioned(*code, context.version >= FENCED_FROM).code(),
        })
    } else {
        results(&partitions, |at| {
            refusals.get(at).copied().unwrap_or(ErrorCode::OperationNotAttempted).code()
        })
    };
    AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, topic_results }
}

/// The partitions that cannot join a transaction, and why.
fn refusals<'a>(
    context: &RequestContext,
    partitions: &'a BTreeSet<TopicPartition>,
) -> BTreeMap<&'a TopicPartition, ErrorCode> {
    let (access, image) = (context.access(), context.broker.host.image());
    let may_write = |topic: &str| match context.version >= BROKERS_FROM {
        true => topic == raft::CONSUMER_OFFSETS || !raft::is_internal(topic),
        false => {
            !raft::is_internal(topic)
                && access.check(Operation::Write, ResourceType::Topic, topic).is_ok()
        }
    };
    let refusal = |at: &TopicPartition| {
        if !may_write(&at.topic) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        match image.topics.id_of(&at.topic).and_then(|id| image.mirror_of(id, at.partition)) {
            Some(role) => role.is_read_only().then_some(ErrorCode::PolicyViolation),
            None => Some(ErrorCode::UnknownTopicOrPartition),
        }
    };
    partitions.iter().filter_map(|at| Some((at, refusal(at)?))).collect()
}

/// Returns the partitions that are not in the transaction afterwards.
async fn add_or_verify(
    context: &RequestContext,
    transaction: &AddPartitionsToTxnTransaction,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    let id = &transaction.transactional_id;
    let producer = Producer::new(transaction.producer_id, transaction.producer_epoch);
    if transaction.verify_only {
        let (transactional_id, partitions) = (id.clone(), partitions.clone());
        let command = TransactionCommand::Verify { transactional_id, producer, partitions };
        return match call_coordinator(context, id, command).await? {
            TransactionResponse::Verified { missing } => Ok(missing),
            _ => Err(ErrorCode::UnknownServerError),
        };
    }
    // Brokers add partitions only for producers of version 2; the others do it themselves.
    let protocol = match context.version >= BROKERS_FROM {
        true => TransactionProtocol::EpochPerTransaction,
        false => TransactionProtocol::Classic,
    };
    let add =
        |_| ProducerRequest::AddPartitions { producer, partitions: partitions.clone(), protocol };
    change(context, id, add).await.map(|_| BTreeSet::new())
}

fn results(
    partitions: &BTreeSet<TopicPartition>,
    code_of: impl Fn(&TopicPartition) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let partitions: Vec<&TopicPartition> = partitions.iter().collect();
    let topics = partitions.chunk_by(|left, right| left.topic == right.topic).map(|same| {
        let results = same.iter().map(|at| AddPartitionsToTxnPartitionResult {
            partition_index: at.partition.0,
            partition_error_code: code_of(at),
        });
        let name = same[0].topic.to_string();
        AddPartitionsToTxnTopicResult { name, results_by_partition: results.collect() }
    });
    topics.collect()
}
