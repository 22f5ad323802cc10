//! The five APIs through which other brokers reach this node's share coordinators.

use std::sync::Arc;

use coordinator::record_form::repeats_too_much;
use coordinator::shares::{ShareKey, ShareOperation, ShareResult, ShareState};
use coordinator::state_batches;
use protocol::error_code::ErrorCode;
use protocol::messages;

use crate::api::batching;
use crate::coordinators::{Shards, share_states};

/// Runs the operations of one request, and returns their results in the same order.
async fn run_all(
    shards: &Shards,
    group: &str,
    operations: Vec<(ShareKey, ShareOperation)>,
) -> Vec<ShareResult> {
    if repeats_too_much(group, operations.len()) {
        return vec![Err(ErrorCode::InvalidGroupId); operations.len()];
    }
    let calls = operations.into_iter();
    batching::call_all(
        calls.map(|(key, operation)| share_states::call_here(shards, key, operation)),
    )
    .await
}

/// Defines a handler. The first closure turns a partition of the request into an operation. The
/// second lists the fields of that partition's result, given the state after the operation.
/// `claim` names the field of a change that can make its group this cluster's.
macro_rules! handler {
    (
        $name:ident($request:ident) -> $response:ident,
        $(claim: $claim:ident,)?
        |$requested:ident| $operation:expr,
        |$state:ident| { $($field:ident: $value:expr),* }
    ) => {
        pub async fn $name(shards: &Shards, request: messages::$request) -> messages::$response {
            let group = Arc::<str>::from(request.group_id);
            let mut operations = Vec::new();
            for topic in &request.topics {
                for $requested in &topic.partitions {
                    let topic_id = topic.topic_id;
                    let partition = $requested.partition;
                    let key = ShareKey { group: Arc::clone(&group), topic_id, partition };
                    $(share_states::accept_claim(shards, &key, $requested.$claim);)?
                    operations.push((key, $operation));
                }
            }
            let mut outcomes = run_all(shards, &group, operations).await.into_iter();
            let mut response = messages::$response::default();
            response.results.resize_with(request.topics.len(), Default::default);
            for (topic, results) in request.topics.iter().zip(&mut response.results) {
                results.topic_id = topic.topic_id;
                results.partitions.resize_with(topic.partitions.len(), Default::default);
                for (requested, result) in topic.partitions.iter().zip(&mut results.partitions) {
                    result.partition = requested.partition;
                    match outcomes.next().expect("each partition has an outcome") {
                        Ok($state) => { $(result.$field = $value;)* }
                        Err(code) => result.error_code = code.code(),
                    }
                }
            }
            response
        }
    };
}

handler! {
    initialize(InitializeShareGroupStateRequest) -> InitializeShareGroupStateResponse,
    claim: claimed_move,
    |requested| ShareOperation::initialize(requested),
    |_state| {}
}

handler! {
    read(ReadShareGroupStateRequest) -> ReadShareGroupStateResponse,
    |requested| ShareOperation::Read {
        leader_epoch: requested.leader_epoch,
        epoch_starts: requested.epoch_starts.clone(),
    },
    |state| {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        state_batches: state_batches!(state.batches => read_share_group_state_response)
    }
}

handler! {
    write(WriteShareGroupStateRequest) -> WriteShareGroupStateResponse,
    claim: claimed_move,
    |requested| ShareOperation::Write(ShareState {
        state_epoch: requested.state_epoch,
        leader_epoch: requested.leader_epoch,
        start_offset: requested.start_offset,
        complete_count: requested.delivery_complete_count,
        batches: state_batches!(requested.state_batches => share_snapshot_value),
        ..ShareState::default()
    }),
    |_state| {}
}

handler! {
    delete(DeleteShareGroupStateRequest) -> DeleteShareGroupStateResponse,
    |requested| ShareOperation::Delete,
    |_state| {}
}

handler! {
    summarize(ReadShareGroupStateSummaryRequest) -> ReadShareGroupStateSummaryResponse,
    |requested| ShareOperation::Summarize,
    |state| {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
        origin: state.origin.encode()
    }
}
