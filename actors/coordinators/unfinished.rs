//! Both sides of CheckForwardedTransactions (key 1031, version 0), with which stops, drains and
//! descriptions learn of the forwarded transactions on all brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{TransactionCommand, TransactionMachine, TransactionResponse};
use futures_util::future::join_all;
use protocol::ids::{NodeId, PartitionIndex, TopicPartition};
use protocol::messages::check_forwarded_transactions_request::StoppingPartition;
use protocol::messages::{
    CheckForwardedTransactionsRequest as CheckRequest,
    CheckForwardedTransactionsResponse as CheckResponse,
};
use raft::MetadataImage;

use super::{ShardId, ShardKind, Shards, locate};
use crate::host::{Host, leader_client};

/// How long a broker waits for its metadata, and for each reply of a coordinator.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(500);

const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Merges the responses of all brokers. A coordinator that does not respond counts as awaited,
/// but only by mirrors with `mirror.transactional.ids`: no other failover may depend on one.
pub(crate) async fn check_everywhere(host: &Host, stopping: &[TopicPartition]) -> CheckResponse {
    let (image, version) = host.versioned_image();
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<i32>> = BTreeMap::new();
    if let Some(topic) = image.topics.by_name(raft::TRANSACTION_STATE) {
        for (index, partition) in &topic.partitions {
            by_leader.entry(partition.leader).or_default().push(index.0);
        }
        // Any broker may coordinate groups, which do not matter to a stop.
        for broker in image.cluster.unfenced().filter(|_| stopping.is_empty()) {
            by_leader.entry(Some(broker.id)).or_default();
        }
    }
    let stopping =
        Vec::from_iter(stopping.iter().map(|at| StoppingPartition {
            topic: at.topic.to_string(),
            partition: at.partition.0,
        }));
    let calls = by_leader.into_iter().map(|(leader, coordinators)| {
        let (image_version, stopping) = (version.cast_signed(), stopping.clone());
        call(host, leader, CheckRequest { image_version, coordinators, stopping })
    });
    let mut merged = CheckResponse { is_drained: true, ..awaiting_none(stopping.len()) };
    for response in join_all(calls).await {
        merged.is_drained &= response.is_drained;
        merged.refused_ids.extend(response.refused_ids);
        merged.forwarded_groups.extend(response.forwarded_groups);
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
    CheckResponse { awaited_coordinators: awaited.collect(), ..Default::default() }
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
    let scope = host.forwarded_ids.scope(&image);
    let mut response = awaiting_none(request.stopping.len());
    if let Some(scope) = scope.filter(|scope| scope.is_running) {
        response.is_drained = host.drains.holds_transactions(&image, &scope.mirror);
        response.refused_ids = host.forwarded_ids.refused.list();
        response.refused_ids.retain(|id| scope.ids.matches(id));
        response.forwarded_groups = host.forwarded_ids.groups.list();
    }
    if request.stopping.is_empty() && !response.is_drained {
        return response;
    }
    let stopping = Vec::from_iter(
        request.stopping.iter().map(|at| TopicPartition::new(&at.topic, at.partition)),
    );
    let all = Arc::new(BTreeSet::from_iter(stopping.iter().cloned()));
    let calls = request.coordinators.clone().into_iter();
    let calls = calls.map(|index| check_shard(shards, &image, PartitionIndex(index), &all));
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

/// Only the leader in an image with the stop may respond. It knows the transactions of all earlier
/// leaders, and all later ones know of the stop.
async fn check_shard(
    shards: &Shards,
    image: &MetadataImage,
    partition: PartitionIndex,
    stopping: &Arc<BTreeSet<TopicPartition>>,
) -> Option<TransactionResponse> {
    let current = locate::partition(image, ShardId { kind: ShardKind::Transaction, partition })?;
    let shard = locate::shard::<TransactionMachine>(shards, partition).ok()?;
    if shard.leader_epoch(LOCAL_TIMEOUT).await? < current.leader_epoch {
        return None;
    }
    shard.call(TransactionCommand::CheckForwarded(Arc::clone(stopping)), LOCAL_TIMEOUT).await.ok()
}
