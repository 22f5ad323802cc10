//! TxnOffsetCommit (versions 0 to 6): an OffsetCommit that takes effect with its transaction. The
//! group's partition of `__consumer_offsets` is verified like any that a transaction writes to.

use std::mem;

use coordinator::{GroupCommand, TransactionalProducer};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId, TopicIdPartition};
use protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use protocol::messages::{OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::{check_group_id, offsets};
use crate::api::records::serving_replica::{AllowedReplicas, serving_replica};
use crate::api::transactions::verification::{Transaction, TransactionProtocol, Unverified};
use crate::coordinators::locate;
use crate::host::Host;
use crate::request::context::RequestContext;

/// First version whose clients retry COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;

/// First version that names topics by id, and has the error codes of KIP-848 (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;

/// Handles a TxnOffsetCommit request.
pub async fn commit(
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let (transaction, commit) = split(context, &mut request);

    // The transaction's coordinator knows of a mirror that this node will soon see too.
    let ask_to_retry =
        |_: String, _: &OffsetCommitRequest| Err(ErrorCode::CoordinatorLoadInProgress);
    let topics = make_pending(context, transaction, commit, ask_to_retry).await;
    response(context, transaction, topics)
}

/// Takes the offsets out of a request, and returns them with their transaction.
pub(in crate::api) fn split<'a>(
    context: &RequestContext,
    request: &'a mut TxnOffsetCommitRequest,
) -> (Transaction<'a>, OffsetCommitRequest) {
    let commit = OffsetCommitRequest {
        group_id: mem::take(&mut request.group_id),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: mem::take(&mut request.member_id),
        group_instance_id: request.group_instance_id.take(),
        topics: request.topics.drain(..).map(plain_topic).collect(),
        ..OffsetCommitRequest::default()
    };

    let transaction = Transaction {
        transactional_id: &request.transactional_id,
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        protocol: TransactionProtocol::of(context.version, ABORTABLE_FROM),
    };
    (transaction, commit)
}

/// Has the group's coordinator store the offsets until their transaction ends. If a mirror's
/// source decides it, `accept_remote` first gets the mirror's name and the valid offsets.
pub(in crate::api) async fn make_pending(
    context: &RequestContext,
    transaction: Transaction<'_>,
    commit: OffsetCommitRequest,
    accept_remote: impl FnOnce(String, &OffsetCommitRequest) -> Result<(), ErrorCode>,
) -> Vec<OffsetCommitResponseTopic> {
    let by_id = context.version >= TOPIC_IDS_FROM;
    let command = |request| verified_command(context, transaction, request, accept_remote);
    offsets::commit_existing(context, by_id, true, commit, command).await
}

/// The response with these results, in codes that the client understands.
pub(in crate::api) fn response(
    context: &RequestContext,
    transaction: Transaction<'_>,
    topics: Vec<OffsetCommitResponseTopic>,
) -> TxnOffsetCommitResponse {
    let client_code = |code| {
        let code = ErrorCode::from_code(code);
        code_in(context.version, recoverable(&context.broker.host, transaction, code)).code()
    };

    let topics = topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: client_code(partition.error_code),
            });
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}

fn plain_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
        is_raised: false,
        metadata_end: -1,
        local_version: 0,
        truncation: -1,
    });
    let partitions = partitions.collect();
    OffsetCommitRequestTopic { name: topic.name, topic_id: topic.topic_id, partitions }
}

/// The command for the group's coordinator, once its partition is part of the transaction.
async fn verified_command(
    context: &RequestContext,
    transaction: Transaction<'_>,
    request: OffsetCommitRequest,
    accept_remote: impl FnOnce(String, &OffsetCommitRequest) -> Result<(), ErrorCode>,
) -> Result<GroupCommand, ErrorCode> {
    check_group_id(&request.group_id)?;
    if transaction.producer_id < ProducerId(0) {
        // No marker could end its records.
        return Err(ErrorCode::InvalidProducerIdMapping);
    }

    let host = &context.broker.host;
    let topic = raft::CONSUMER_OFFSETS;
    let image = host.image();
    let found = image.topics.id_of(topic).zip(locate::group_partition(&image, &request.group_id));
    let (topic_id, partition) = found.ok_or(ErrorCode::NotCoordinator)?;
    let id = TopicIdPartition { topic_id, partition };
    let running = context.broker.partitions.get(&id);
    let replica = serving_replica(running, &image, id, LeaderEpoch::NONE, AllowedReplicas::Leader)
        .map_err(|_| ErrorCode::NotCoordinator)?;

    let verification = transaction.begin(host, &replica.view).map_err(|error| error.code())?;
    if verification.needs_coordinator {
        let unverified = Unverified::from([(topic, [partition].into())]);
        let verdicts = transaction.verify(host, &unverified).await;
        match verdicts.of(topic, partition) {
            ErrorCode::None => {}
            // The client must not conclude that the group's coordinator has moved.
            ErrorCode::CoordinatorNotAvailable | ErrorCode::UnknownTopicOrPartition => {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            code => return Err(code),
        }
        if let Some(mirror) = verdicts.mirror {
            accept_remote(mirror, &request)?;
        }
    }

    let Transaction { producer_id: id, producer_epoch: epoch, .. } = transaction;
    let producer = TransactionalProducer { id, epoch, guard: verification.guard };
    Ok(GroupCommand::CommitInTransaction { request, producer })
}

/// A producer that has followed a failover with a producer id from the source must abort and read
/// its input again, and only a group's error makes all applications do that. A cluster without a
/// mirror has no such producers, and returns the same code as Kafka.
fn recoverable(host: &Host, transaction: Transaction<'_>, code: ErrorCode) -> ErrorCode {
    let is_foreign = code == ErrorCode::InvalidProducerIdMapping
        && transaction.producer_id >= ProducerId(0)
        && host.image().mirrors.iter().next().is_some()
        && !host.image().has_issued(transaction.producer_id);
    if is_foreign { ErrorCode::IllegalGeneration } else { code }
}

/// The code that a client of this version understands.
fn code_in(version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        ErrorCode::GroupIdNotFound | ErrorCode::StaleMemberEpoch if version < TOPIC_IDS_FROM => {
            ErrorCode::IllegalGeneration
        }
        code => code,
    }
}
