//! AddPartitionsToTxn, versions 0 to 5. Up to version 3 a client adds partitions to its own
//! transaction. From version 4 on (KIP-890) a broker adds or verifies those of several.
//!
//! The partitions of one transaction are added together or not at all.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::transactions::{Producer, ProducerRequest, TransactionProtocol};
use coordinator::{TransactionCommand, TransactionResponse};
use futures_util::{StreamExt, stream};
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicIdPartition, TopicName, TopicPartition};
use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use raft::MirrorRole;
use raft::acl::{Operation, ResourceType};

use super::{FENCED_FROM, call_coordinator, versioned};
use crate::api::mirrors::early_writes::EarlyWrites;
use crate::api::standby;
use crate::request::context::RequestContext;

/// First version that brokers send.
pub const BROKERS_FROM: i16 = 4;

/// How many transactions of one request are in progress at a time.
const CONCURRENT_MAX: usize = 256;

/// The partitions of a request by topic. Names may be long until they are known to exist, so
/// nothing is done with one for each partition before that.
type Topics<'a> = BTreeMap<&'a str, BTreeSet<i32>>;

/// Handles an AddPartitionsToTxn request.
pub async fn add_partitions(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if context.version < BROKERS_FROM {
        let results_by_topic_v3_and_below = add(context, of_client(request)).await.topic_results;
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() };
    }
    let results = stream::iter(request.transactions).map(|transaction| add(context, transaction));
    let results_by_transaction = results.buffered(CONCURRENT_MAX).collect().await;
    AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() }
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

fn topics_of(transaction: &AddPartitionsToTxnTransaction) -> Topics<'_> {
    let mut topics = Topics::new();
    for topic in transaction.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        topics.entry(&topic.name).or_default().extend(&topic.partitions);
    }
    topics
}

async fn add(
    context: &RequestContext,
    transaction: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let mut forwarding_mirror = String::new();
    let id = &transaction.transactional_id;
    let topic_results = match joining(context, id, &topics_of(&transaction)) {
        Ok(partitions) => {
            let outcome = add_or_verify(context, &transaction, partitions).await;
            if let Ok(TransactionResponse::Standby(response)) = &outcome {
                forwarding_mirror =
                    standby::transactions::on_added(&context.broker.host, id, response);
            }
            let outcome = &outcome;
            results(&topics_of(&transaction), |topic| {
                move |index| partition_code(outcome, topic, index, context.version).code()
            })
        }
        Err(refusals) => Box::pin(allow_retries(context, refusals)).await,
    };
    let transactional_id = transaction.transactional_id;
    AddPartitionsToTxnResult { transactional_id, topic_results, forwarding_mirror }
}

/// The partitions if all can join a transaction, or else the results that say why not.
fn joining(
    context: &RequestContext,
    transactional_id: &str,
    topics: &Topics<'_>,
) -> Result<BTreeSet<TopicPartition>, Vec<AddPartitionsToTxnTopicResult>> {
    let access = context.access();
    let image = context.broker.host.image();
    // The coordinator decides which partitions a forwarded transaction may have.
    let is_local =
        !standby::transactions::is_forwarded(&context.broker.host, &image, transactional_id);
    let not_attempted = ErrorCode::OperationNotAttempted;
    let refusals = results(topics, |name| {
        let may_write = if context.version >= BROKERS_FROM {
            name == raft::CONSUMER_OFFSETS || !raft::is_internal(name)
        } else {
            !raft::is_internal(name)
                && access.check(Operation::Write, ResourceType::Topic, name).is_ok()
        };
        let id = image.topics.id_of(name);
        let image = &image;
        move |index| {
            let code = match id.and_then(|id| image.mirror_of(id, PartitionIndex(index))) {
                _ if !may_write => ErrorCode::TopicAuthorizationFailed,
                None => ErrorCode::UnknownTopicOrPartition,
                Some(MirrorRole::Mirroring { .. }) if is_local => ErrorCode::PolicyViolation,
                Some(_) => not_attempted,
            };
            code.code()
        }
    });
    let mut all = refusals.iter().flat_map(|topic| &topic.results_by_partition);
    if all.any(|result| result.partition_error_code != not_attempted.code()) {
        return Err(refusals);
    }
    let partitions = topics.iter().flat_map(|(name, indexes)| {
        let name = TopicName::from(*name);
        indexes.iter().map(move |index| TopicPartition::new(name.clone(), *index))
    });
    Ok(partitions.collect())
}

/// Lets the producer retry mirror partitions if it could retry a write to them. A leader that
/// sends this request on behalf of a write already knows that its partition is STOPPED.
async fn allow_retries(
    context: &RequestContext,
    mut refusals: Vec<AddPartitionsToTxnTopicResult>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = context.broker.host.image();
    let mut early = EarlyWrites::default();
    for topic in &mut refusals {
        let Some(topic_id) = image.topics.id_of(&topic.name) else { continue };
        for result in &mut topic.results_by_partition {
            let partition = PartitionIndex(result.partition_index);
            let id = TopicIdPartition { topic_id, partition };
            if result.partition_error_code == ErrorCode::PolicyViolation.code()
                && (context.version >= BROKERS_FROM || early.retry(context, id).await.is_some())
            {
                result.partition_error_code = ErrorCode::ConcurrentTransactions.code();
            }
        }
    }
    refusals
}

async fn add_or_verify(
    context: &RequestContext,
    transaction: &AddPartitionsToTxnTransaction,
    partitions: BTreeSet<TopicPartition>,
) -> Result<TransactionResponse, ErrorCode> {
    let id = &transaction.transactional_id;
    let producer = Producer::new(transaction.producer_id, transaction.producer_epoch);
    let transactional_id = id.clone();
    if transaction.verify_only {
        let command = TransactionCommand::Verify { transactional_id, producer, partitions };
        return call_coordinator(context, id, command).await;
    }
    // Brokers add partitions only for producers of version 2; the others do it themselves.
    let protocol = if context.version >= BROKERS_FROM {
        TransactionProtocol::EpochPerTransaction
    } else {
        TransactionProtocol::Classic
    };
    let request = ProducerRequest::AddPartitions { producer, partitions, protocol };
    call_coordinator(context, id, TransactionCommand::Change { transactional_id, request }).await
}

/// The error code of one partition, given the coordinator's response for the whole transaction.
fn partition_code(
    outcome: &Result<TransactionResponse, ErrorCode>,
    topic: &str,
    index: i32,
    version: i16,
) -> ErrorCode {
    match outcome {
        Ok(TransactionResponse::Verified { missing })
            if missing.contains(&TopicPartition::new(topic, index)) =>
        {
            ErrorCode::TransactionAbortable
        }
        Ok(_) => ErrorCode::None,
        Err(code) => versioned(*code, version >= FENCED_FROM),
    }
}

/// A result for each partition. `codes_of` is called once for each topic.
fn results<'a, F: Fn(i32) -> i16>(
    topics: &Topics<'a>,
    codes_of: impl Fn(&'a str) -> F,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let results = topics.iter().map(|(name, indexes)| {
        let code_of = codes_of(name);
        let results = indexes.iter().map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: code_of(*index),
        });
        let name = (*name).to_owned();
        AddPartitionsToTxnTopicResult { name, results_by_partition: results.collect() }
    });
    results.collect()
}
