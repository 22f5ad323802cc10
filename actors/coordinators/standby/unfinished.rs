//! Sends CheckForwardedTransactions, with which stops, drains and descriptions learn of the
//! forwarded transactions on all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::ids::{NodeId, PartitionIndex, TopicPartition};
use protocol::messages::check_forwarded_transactions_request::StoppingPartition;
use protocol::messages::{
    CheckForwardedTransactionsRequest as CheckRequest,
    CheckForwardedTransactionsResponse as CheckResponse,
};
use raft::MetadataImage;

use crate::host::{Host, leader_client};

const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

/// Merges the responses of all brokers. A coordinator that does not respond counts as awaited,
/// but only by mirrors with `mirror.transactional.ids`: no other failover may depend on one.
pub(crate) async fn check_everywhere(host: &Host, stopping: &[TopicPartition]) -> CheckResponse {
    let stopping = stopping
        .iter()
        .map(|id| StoppingPartition { topic: id.topic.to_string(), partition: id.partition.0 });
    send_everywhere(host, CheckRequest { stopping: stopping.collect(), ..Default::default() })
        .await
}

/// The `producers` whose transactions may still get a marker in a partition of
/// `__consumer_offsets`. That is all of them if a coordinator does not respond.
pub(super) async fn unfinished_producers(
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
        for (first, awaited) in pairs {
            if *first < 0 {
                *first = awaited;
            }
        }
    }
    for names in [&mut merged.refused_ids, &mut merged.forwarded_groups] {
        names.sort_unstable();
        names.dedup();
    }
    merged
}

/// The response if none of so many stopping partitions has to wait for a coordinator.
pub(crate) fn awaiting_none(partitions: usize) -> CheckResponse {
    CheckResponse { awaited_coordinators: vec![-1; partitions], ..Default::default() }
}

/// The response that stands for a broker that could not check its coordinators.
pub(crate) fn unanswered(image: &MetadataImage, request: &CheckRequest) -> CheckResponse {
    let first = request.coordinators.first().copied();
    let awaited = request.stopping.iter().map(|stopping| {
        first.filter(|_| image.needs_all_coordinators(&stopping.topic)).unwrap_or(-1)
    });
    CheckResponse {
        awaited_coordinators: awaited.collect(),
        unfinished_producers: request.producers.clone(),
        ..Default::default()
    }
}

async fn call(host: &Host, leader: Option<NodeId>, request: CheckRequest) -> CheckResponse {
    let silence = unanswered(&host.image(), &request);
    let Some(leader) = leader else { return silence };
    let is_live =
        |image: &MetadataImage| image.cluster.unfenced().any(|broker| broker.id == leader);
    let call = leader_client::call(host, leader, request.into(), BROKER_TIMEOUT, is_live);
    let response = call.await.ok().and_then(|response| CheckResponse::try_from(response).ok());
    response.filter(|response| response.error_code == 0).unwrap_or(silence)
}
