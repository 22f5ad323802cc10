//! AddOffsetsToTxn (versions 0 to 4) and EndTxn (0 to 5; version 5 is the protocol of KIP-890).
//! Finds the coordinator of a transactional id, also for the other APIs of transactions, and
//! responds when there is none here; the coordinator's state machine does the rest.

pub(crate) mod add_partitions;
pub(crate) mod copied_commits;
pub(crate) mod describe_producers;
pub(crate) mod init_producer_id;
pub(crate) mod listing;
pub(crate) mod verification;
pub(crate) mod write_txn_markers;

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::transactions::standby::TransactionStandbyResponse;
use coordinator::transactions::{Producer, ProducerRequest, TransactionProtocol};
use coordinator::{TransactionCommand, TransactionMachine, TransactionResponse};
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TopicPartition};
use protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, EndTxnRequest, EndTxnResponse,
};

use super::standby;
use crate::coordinators::{ShardKind, locate};
use crate::request::context::RequestContext;

/// Timeout for a call to a coordinator.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// First version of EndTxn and of the requests that add partitions with PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// First version of EndTxn that raises the producer's epoch.
const EPOCH_PER_TRANSACTION_FROM: i16 = 5;

/// Calls the coordinator of a transactional id, if it is here.
async fn call_coordinator(
    context: &RequestContext,
    transactional_id: &str,
    command: TransactionCommand,
) -> Result<TransactionResponse, ErrorCode> {
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let partition = locate::transaction_partition(&context.broker.host.image(), transactional_id);
    let partition = partition.ok_or(ErrorCode::NotCoordinator)?;
    let shard = locate::shard::<TransactionMachine>(&context.broker.shards, partition);
    let shard = shard.map_err(|refusal| refusal.code())?;
    match shard
        .call_for(context.sender(), command, CALL_TIMEOUT)
        .await
        .map_err(|error| error.code())?
    {
        TransactionResponse::Refused(code) => Err(code),
        TransactionResponse::Standby(TransactionStandbyResponse::OldProtocol) => {
            standby::transactions::report_old_protocol(&context.broker.host, transactional_id);
            Err(ErrorCode::PolicyViolation)
        }
        response => Ok(response),
    }
}

/// Has the coordinator carry out a producer's request, which `request` builds with a fresh
/// producer id if the coordinator needs one. Returns the id and epoch that the producer continues
/// with.
pub(crate) async fn change(
    context: &RequestContext,
    transactional_id: &str,
    request: impl Fn(Option<ProducerId>) -> ProducerRequest,
) -> Result<Producer, ErrorCode> {
    let mut fresh_id = None;
    loop {
        let command = TransactionCommand::Change {
            transactional_id: transactional_id.to_owned(),
            request: request(fresh_id),
        };
        match call_coordinator(context, transactional_id, command).await? {
            TransactionResponse::Done(producer) => return Ok(producer),
            TransactionResponse::NeedsProducerId if fresh_id.is_none() => {
                let allocated = context.broker.producer_ids.next().await;
                fresh_id = Some(allocated.map_err(|error| error.code())?);
            }
            _ => return Err(ErrorCode::UnknownServerError),
        }
    }
}

/// The code for a client whose version may be from before PRODUCER_FENCED.
pub(crate) fn versioned(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// Handles an AddOffsetsToTxn request: the group's partition joins the transaction.
pub async fn add_offsets(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let host = &context.broker.host;
    let added = async {
        let created = locate::ensure_topic(host, ShardKind::Group, CALL_TIMEOUT).await;
        created.map_err(|refusal| refusal.code())?;
        let partition = locate::group_partition(&host.image(), &request.group_id);
        let partition = partition.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let add = |_| ProducerRequest::AddPartitions {
            producer: Producer::new(request.producer_id, request.producer_epoch),
            partitions: BTreeSet::from([TopicPartition::new(raft::CONSUMER_OFFSETS, partition.0)]),
            protocol: TransactionProtocol::Classic,
        };
        change(context, &request.transactional_id, add).await
    };
    let code = added.await.err().unwrap_or(ErrorCode::None);
    let error_code = versioned(code, context.version >= FENCED_FROM).code();
    AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() }
}

/// Handles an EndTxn request. The response is sent once the outcome is durable, before the markers
/// are written.
pub async fn end(context: &RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let end = if request.committed { TransactionEnd::Commit } else { TransactionEnd::Abort };
    let protocol = if context.version >= EPOCH_PER_TRANSACTION_FROM {
        TransactionProtocol::EpochPerTransaction
    } else {
        TransactionProtocol::Classic
    };
    let end_request = |fresh_id| ProducerRequest::End { producer, end, protocol, fresh_id };
    match change(context, &request.transactional_id, end_request).await {
        Ok(Producer { id, epoch }) => {
            EndTxnResponse { producer_id: id.0, producer_epoch: epoch.0, ..Default::default() }
        }
        Err(mut code) => {
            if code == ErrorCode::InvalidProducerIdMapping && request.committed {
                code = Box::pin(copied_commits::error_code(&context.broker.host, &request)).await;
            }
            let error_code = versioned(code, context.version >= FENCED_FROM).code();
            EndTxnResponse { error_code, ..EndTxnResponse::default() }
        }
    }
}
