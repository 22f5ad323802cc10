//! Both sides of CheckForwardedTransactions (key 1031, version 0), with which stops, drains and
//! descriptions learn of the forwarded transactions on all brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::transactions::TransactionFilter;
use coordinator::{TransactionCommand, TransactionMachine, TransactionResponse};
use futures_util::future::join_all;
use protocol::ids::{NodeId, PartitionIndex, TopicPartition};
use protocol::messages::check_forwarded_transactions_request::StoppingPartition;
use protocol::messages::{
    CheckForwardedTransactionsRequest as CheckRequest,
    CheckForwardedTransactionsResponse as CheckResponse, ListTransactionsRequest,
};
use raft::MetadataImage;

use crate::coordinators::{ShardId, ShardKind, Shards, locate};
use crate::host::{Host, leader_client};

/// How long a broker waits for its metadata, and for each reply of a coordinator.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(500);

const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Merges the responses of all brokers. A coordinator that does not respond counts as awaited,
/// but only by mirrors with `mirror.transactional.ids`: no other failover may depend on one.
pub(crate) async fn check_everywhere(host: &Host, stopping: &[TopicPartition]) -> CheckResponse {
    let stopping = stopping
        .iter()
        .map(|at| StoppingPartition { topic: at.topic.to_string(), partition: at.partition.0 });
    send_everywhere(host, CheckRequest { stopping: stopping.collect(), ..Default::default() })
        .await
}

/// Those of `producers` whose transactions may still get a marker in a partition of
/// `__consumer_offsets`. That is all of them if a coordinator does not respond.
pub(in crate::coordinators) async fn unfinished_producers(
    host: &Host,
    partition: PartitionIndex,
    producers: Vec<i64>,
) -> Vec<i64> {
    let request = CheckRequest { offsets_partition: partition.0, producers, ..Default::default() };
    send_everywhere(host, request).await.unfinished_producers
}

async fn send_everywhere(host: &Host, request: CheckRequest) -> CheckResponse {
    let stopping = &request.stopping;
    let (image, version) = host.versioned_image();
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<i32>> = BTreeMap::new();
    if let Some(topic) = image.topics.by_name(raft::TRANSACTION_STATE) {
        for (index, partition) in &topic.partitions {
            by_leader.entry(partition.leader).or_default().push(index.0);
        }
    }
    // Any broker may coordinate groups, which matter only to drains and descriptions.
    if stopping.is_empty() && request.producers.is_empty() {
        for broker in image.cluster.unfenced() {
            by_leader.entry(Some(broker.id)).or_default();
        }
    }
    let image_version = version.cast_signed();
    let calls = by_leader.into_iter().map(|(leader, coordinators)| {
        call(host, leader, CheckRequest { image_version, coordinators, ..request.clone() })
    });
    let mut merged = CheckResponse { is_drained: true, ..awaiting_none(stopping.len()) };
    for response in join_all(calls).await {
        merged.is_drained &= response.is_drained;
        merged.refused_ids.extend(response.refused_ids);
        merged.forwarded_groups.extend(response.forwarded_groups);
        merged.unfinished_producers.extend(response.unfinished_producers);
        let pairs = merged.awaited_coordinators.iter_mut().zip(response.awaited_coordinators);
        pairs.filter(|(first, _)| **first < 0).for_each(|(first, awaited)| *first = awaited);
    }
    for names in [&mut merged.refused_ids, &mut merged.forwarded_groups] {
        names.sort_unstable();
        names.dedup();
    }
    merged
}

fn awaiting_none(partitions: usize) -> CheckResponse {
    CheckResponse { awaited_coordinators: vec![-1; partitions], ..Default::default() }
}

fn unanswered(image: &MetadataImage, request: &CheckRequest) -> CheckResponse {
    let first = request.coordinators.first().copied();
    let awaited =
        |at: &StoppingPartition| first.filter(|_| image.needs_all_coordinators(&at.topic));
    let awaited = request.stopping.iter().map(|at| awaited(at).unwrap_or(-1));
    CheckResponse {
        awaited_coordinators: awaited.collect(),
        unfinished_producers: request.producers.clone(),
        ..Default::default()
    }
}

async fn call(host: &Host, leader: Option<NodeId>, request: CheckRequest) -> CheckResponse {
    let silence = unanswered(&host.image(), &request);
    let Some(leader) = leader else { return silence };
    let is_live = |image: &MetadataImage| image.cluster.unfenced().any(|it| it.id == leader);
    let call = leader_client::call(host, leader, request.into(), BROKER_TIMEOUT, is_live);
    let response = call.await.ok().and_then(|response| CheckResponse::try_from(response).ok());
    response.filter(|response| response.error_code == 0).unwrap_or(silence)
}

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
    let stopping = Vec::from_iter(
        request.stopping.iter().map(|at| TopicPartition::new(&at.topic, at.partition)),
    );
    let all = Arc::new(BTreeSet::from_iter(stopping.iter().cloned()));
    let calls = request.coordinators.clone().into_iter();
    let calls = calls.map(|index| {
        let command = TransactionCommand::CheckForwarded(Arc::clone(&all));
        call_shard(shards, &image, PartitionIndex(index), command)
    });
    let replies = join_all(calls).await;
    for (coordinator, reply) in request.coordinators.iter().zip(&replies) {
        let (has_any, blocked) = match reply {
            Some(TransactionResponse::Unfinished { has_any, blocked }) => {
                (*has_any, Some(blocked))
            }
            Some(_) | None => (true, None),
        };
        response.is_drained &= !has_any;
        for (at, awaited) in stopping.iter().zip(&mut response.awaited_coordinators) {
            let is_needed = || image.needs_all_coordinators(&at.topic);
            if blocked.map_or_else(is_needed, |blocked| blocked.contains(at)) {
                *awaited = *coordinator;
            }
        }
    }
    response
}

/// This broker's part of [`unfinished_producers`]; `None` if a coordinator does not respond.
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
            let has_partition = state.topics.iter().any(|it| {
                it.topic == raft::CONSUMER_OFFSETS
                    && it.partitions.contains(&request.offsets_partition)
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
