//! The five APIs through which other brokers reach this node's share coordinators.

use std::sync::Arc;

use coordinator::record_form::repeats_too_much;
use coordinator::shares::{Operation, ShareKey, ShareState};
use coordinator::state_batches;
use protocol::error_code::ErrorCode;
use protocol::messages;

use crate::coordinators::{Shards, share_states};

/// Defines a handler. The first closure turns a partition of the request into an operation. The
/// second lists the fields of that partition's result, given the state after the operation.
///
/// Brokers send one partition per request, so a request with several is handled sequentially.
macro_rules! handler {
    (
        $name:ident($request:ident) -> $response:ident,
        |$requested:ident| $operation:expr,
        |$state:ident| { $($field:ident: $value:expr),* }
    ) => {
        pub async fn $name(shards: &Shards, request: messages::$request) -> messages::$response {
            let group = Arc::<str>::from(request.group_id);
            let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
            let is_too_large = repeats_too_much(&group, count);
            let mut response = messages::$response::default();
            response.results.resize_with(request.topics.len(), Default::default);
            for (topic, results) in request.topics.iter().zip(&mut response.results) {
                results.topic_id = topic.topic_id;
                results.partitions.resize_with(topic.partitions.len(), Default::default);
                for ($requested, result) in topic.partitions.iter().zip(&mut results.partitions) {
                    let partition = $requested.partition;
                    let topic_id = topic.topic_id;
                    let key = ShareKey { group: Arc::clone(&group), topic_id, partition };
                    result.partition = partition;
                    if is_too_large {
                        result.error_code = ErrorCode::InvalidGroupId.code();
                        continue;
                    }
                    match share_states::call_here(shards, key, $operation).await {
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
    |requested| Operation::initialize(requested),
    |_state| {}
}

handler! {
    read(ReadShareGroupStateRequest) -> ReadShareGroupStateResponse,
    |requested| Operation::Read {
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
    |requested| Operation::Write(ShareState {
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
    |requested| Operation::Delete,
    |_state| {}
}

handler! {
    summarize(ReadShareGroupStateSummaryRequest) -> ReadShareGroupStateSummaryResponse,
    |requested| Operation::Summarize,
    |state| {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
        origin: state.origin.encode()
    }
}
