//! CheckForwardedTransactions (key 1031, version 0): reports the unfinished forwarded transactions
//! of this broker's coordinators, and has them abort those that a stop would wait for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator::transactions::TransactionFilter;
use coordinator::transactions::standby::{TransactionStandbyCommand, TransactionStandbyResponse};
use coordinator::{TransactionCommand, TransactionMachine, TransactionResponse};
use futures_util::future::join_all;
use protocol::ids::{PartitionIndex, TopicPartition};
use protocol::messages::{
    CheckForwardedTransactionsRequest as CheckRequest,
    CheckForwardedTransactionsResponse as CheckResponse, ListTransactionsRequest,
};
use raft::MetadataImage;

use crate::coordinators::standby::unfinished::{awaiting_none, unanswered};
use crate::coordinators::{ShardId, ShardKind, Shards, locate};

/// How long a broker waits for its metadata, and for each reply of a coordinator.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Handles a CheckForwardedTransactions request.
pub(crate) async fn check_here(shards: &Shards, request: CheckRequest) -> CheckResponse {
    let host = &shards.host;
    let has_caught_up =
        |_: &MetadataImage| host.image_version().cast_signed() >= request.image_version;
    if !host.wait_for_image(LOCAL_TIMEOUT, has_caught_up).await {
        return unanswered(&host.image(), &request);
    }
    let image = host.image();
    if !request.producers.is_empty() {
        let found = Box::pin(find_unfinished(shards, &image, &request)).await;
        let unfinished_producers = found.unwrap_or(request.producers);
        return CheckResponse { unfinished_producers, ..Default::default() };
    }
    let scope = host.standby.forwarded_ids.scope(&image);
    let mut response = awaiting_none(request.stopping.len());
    if let Some(scope) = scope.filter(|scope| scope.is_running) {
        response.is_drained = host.drains.holds_transactions(&image, &scope.mirror);
        response.refused_ids = host.standby.forwarded_ids.refused.list();
        response.refused_ids.retain(|id| scope.ids.matches(id));
    }
    response.forwarded_groups = host.standby.forwarded_ids.groups.list();
    if request.stopping.is_empty() && !response.is_drained {
        return response;
    }
    let stopping: Vec<_> = request
        .stopping
        .iter()
        .map(|stopping| TopicPartition::new(&stopping.topic, stopping.partition))
        .collect();
    let all = Arc::new(stopping.iter().cloned().collect::<BTreeSet<_>>());
    let calls = request.coordinators.clone().into_iter();
    let calls = calls.map(|index| {
        let command = TransactionCommand::Standby(TransactionStandbyCommand::CheckForwarded(
            Arc::clone(&all),
        ));
        call_shard(shards, &image, PartitionIndex(index), command)
    });
    let replies = join_all(calls).await;
    for (coordinator, reply) in request.coordinators.iter().zip(&replies) {
        let (has_any, blocked) = match reply {
            Some(TransactionResponse::Standby(TransactionStandbyResponse::Unfinished {
                has_any,
                blocked,
            })) => (*has_any, Some(blocked)),
            Some(_) | None => (true, None),
        };
        response.is_drained &= !has_any;
        for (partition, awaited) in stopping.iter().zip(&mut response.awaited_coordinators) {
            let is_needed = || image.needs_all_coordinators(&partition.topic);
            if blocked.map_or_else(is_needed, |blocked| blocked.contains(partition)) {
                *awaited = *coordinator;
            }
        }
    }
    response
}

/// The requested producers whose transactions may still get a marker in the requested partition of
/// `__consumer_offsets`; `None` if a coordinator does not respond.
async fn find_unfinished(
    shards: &Shards,
    image: &MetadataImage,
    request: &CheckRequest,
) -> Option<Vec<i64>> {
    let producer_id_filters = request.producers.clone();
    let filter = TransactionFilter::of(&ListTransactionsRequest {
        producer_id_filters,
        ..Default::default()
    });
    let mut unfinished = Vec::new();
    for index in &request.coordinators {
        let call = |command| call_shard(shards, image, PartitionIndex(*index), command);
        let list = TransactionCommand::List(Arc::clone(&filter));
        let TransactionResponse::Listed(listed) = call(list).await? else { return None };
        for transaction in listed {
            let transactional_id = transaction.transactional_id;
            let describe = TransactionCommand::Describe { transactional_id };
            let TransactionResponse::Described(state) = call(describe).await? else { return None };
            let has_partition = state.topics.iter().any(|topic| {
                topic.topic == raft::CONSUMER_OFFSETS
                    && topic.partitions.contains(&request.offsets_partition)
            });
            unfinished.extend(has_partition.then_some(transaction.producer_id));
        }
    }
    Some(unfinished)
}

/// Only the leader in an image with the stop may respond. It knows the transactions of all earlier
/// leaders, and all later ones know of the stop.
async fn call_shard(
    shards: &Shards,
    image: &MetadataImage,
    partition: PartitionIndex,
    command: TransactionCommand,
) -> Option<TransactionResponse> {
    let current = locate::partition(image, ShardId { kind: ShardKind::Transaction, partition })?;
    let shard = locate::shard::<TransactionMachine>(shards, partition).ok()?;
    if shard.leader_epoch(LOCAL_TIMEOUT).await? < current.leader_epoch {
        return None;
    }
    shard.call(command, LOCAL_TIMEOUT).await.ok()
}
