//! The five APIs through which other brokers reach this node's share coordinators.

use std::sync::Arc;

use coordinator::record_form::repeats_too_much;
use coordinator::shares::{Operation, ShareKey, ShareState};
use coordinator::state_batches;
use protocol::error_code::ErrorCode;
use protocol::messages;

use crate::coordinators::{Shards, share_states};

/// Defines a handler from the operation for a partition of the request, and the fields of its
/// result. Brokers name one partition in each request, so several are simply run in turn.
macro_rules! handler {
    (
        $name:ident($request:ident) -> $response:ident,
        |$it:ident| $operation:expr,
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
                for ($it, result) in topic.partitions.iter().zip(&mut results.partitions) {
                    let (topic_id, partition) = (topic.topic_id, $it.partition);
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
    |it| Operation::initialize(it),
    |_state| {}
}

handler! {
    read(ReadShareGroupStateRequest) -> ReadShareGroupStateResponse,
    |it| Operation::Read {
        leader_epoch: it.leader_epoch,
        epoch_starts: it.epoch_starts.iter().map(|it| (it.epoch, it.start_offset)).collect(),
    },
    |state| {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        state_batches: state_batches!(state.batches => read_share_group_state_response)
    }
}

handler! {
    write(WriteShareGroupStateRequest) -> WriteShareGroupStateResponse,
    |it| Operation::Write(ShareState {
        state_epoch: it.state_epoch,
        leader_epoch: it.leader_epoch,
        start_offset: it.start_offset,
        complete_count: it.delivery_complete_count,
        batches: state_batches!(it.state_batches => share_snapshot_value),
        ..ShareState::default()
    }),
    |_state| {}
}

handler! {
    delete(DeleteShareGroupStateRequest) -> DeleteShareGroupStateResponse,
    |it| Operation::Delete,
    |_state| {}
}

handler! {
    summarize(ReadShareGroupStateSummaryRequest) -> ReadShareGroupStateSummaryResponse,
    |it| Operation::Summarize,
    |state| {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
        origin: state.origin.encode()
    }
}
