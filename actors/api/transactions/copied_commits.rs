//! Commits that an application repeats here after it has made them at a mirror's source, as Flink
//! does when it restores a job. It takes PRODUCER_FENCED for "nothing left to do", so it gets that
//! only if the transaction's output is known to be here. Also serves FindTransaction (key 1014,
//! version 0), with which the coordinator asks the partitions' leaders.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::{
    LeaderEpoch, NodeId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicIdPartition,
};
use protocol::messages::find_transaction_request::SearchedTopic;
use protocol::messages::find_transaction_response::TransactionPart;
use protocol::messages::{EndTxnRequest, FindTransactionRequest, FindTransactionResponse};
use raft::{MetadataImage, MirrorDesired, MirrorName, MirrorStop, PartitionImage, StopState};

use super::CALL_DEADLINE;
use crate::api::records::serving_replica::{AllowedReplicas, serving_replica};
use crate::host::Host;
use crate::host::peers::Plane;
use crate::request::broker::Broker;

/// The code for a commit by a producer that does not own its transactional id here.
pub(super) async fn error_code(host: &Host, request: &EndTxnRequest) -> ErrorCode {
    let image = host.image();
    if image.has_issued(ProducerId(request.producer_id)) {
        return ErrorCode::InvalidProducerIdMapping;
    }
    match search(host, &image, request).await {
        Some(parts) if is_whole(&image, &parts) => ErrorCode::ProducerFenced,
        Some(_) => ErrorCode::InvalidProducerIdMapping,
        None => ErrorCode::CoordinatorLoadInProgress,
    }
}

/// Whether a transaction with these parts is committed, and no stop can have lost any of it.
fn is_whole(image: &MetadataImage, parts: &[TransactionPart]) -> bool {
    let mut drained_at: BTreeMap<&MirrorName, TimestampMs> = BTreeMap::new();
    for part in parts {
        let Some(partition) = image.topics.partition(id(part.topic_id, part.partition)) else {
            return false;
        };
        let Some(stop) = stop_of(partition).filter(|it| it.is_complete && part.is_committed)
        else {
            return false;
        };
        let earliest = drained_at.entry(&stop.mirror).or_insert(partition.history.stopped_at);
        *earliest = partition.history.stopped_at.min(*earliest);
    }
    // The mirror's later stops may have lost a whole part. What it had stopped before the drain,
    // while its source was alive, was left behind on purpose.
    let may_lack_a_part = partitions(image).any(|partition| {
        let stop = stop_of(partition).filter(|it| !it.is_complete);
        let drained_at = stop.and_then(|it| drained_at.get(&it.mirror));
        drained_at.is_some_and(|at| partition.history.stopped_at >= *at)
    });
    !parts.is_empty() && !may_lack_a_part
}

/// Finds the transaction in the stopped partitions of the mirrors that were drained. `None` while
/// one of them is still stopping, or has no leader that responds.
async fn search(
    host: &Host,
    image: &MetadataImage,
    request: &EndTxnRequest,
) -> Option<Vec<TransactionPart>> {
    let complete = partitions(image).filter_map(stop_of).filter(|stop| stop.is_complete);
    let drained: BTreeSet<&MirrorName> = complete.map(|stop| &stop.mirror).collect();
    let mut leaders: BTreeMap<NodeId, BTreeMap<TopicId, Vec<i32>>> = BTreeMap::new();
    for topic in image.topics.iter() {
        let is_to_stop = topic.mirror.as_ref().is_some_and(|it| {
            it.desired == MirrorDesired::Stopped && (it.is_drained || drained.contains(&it.mirror))
        });
        for (index, partition) in &topic.partitions {
            match stop_of(partition) {
                Some(stop) if drained.contains(&stop.mirror) => {
                    let topics = leaders.entry(partition.leader?).or_default();
                    topics.entry(topic.id).or_default().push(index.0);
                }
                None if is_to_stop => return None,
                Some(_) | None => {}
            }
        }
    }
    let calls =
        leaders.into_iter().map(|(leader, topics)| {
            let topics = topics.into_iter();
            let topics =
                topics.map(|(id, partitions)| SearchedTopic { topic_id: id.0, partitions });
            let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
            let request =
                FindTransactionRequest { producer_id, producer_epoch, topics: topics.collect() };
            async move {
                host.peers.link(leader, Plane::Data).call(request.into(), CALL_DEADLINE).await
            }
        });
    let mut parts = Vec::new();
    for response in try_join_all(calls).await.ok()? {
        let found = FindTransactionResponse::try_from(response).ok();
        parts.extend(found.filter(|it| it.error_code == 0)?.parts);
    }
    Some(parts)
}

/// Handles a FindTransaction request. It fails unless all its partitions are led here.
pub fn find_transaction(
    broker: &Broker,
    request: &FindTransactionRequest,
) -> FindTransactionResponse {
    let (image, mut response) = (broker.host.image(), FindTransactionResponse::default());
    for &SearchedTopic { topic_id, ref partitions } in &request.topics {
        for &partition in partitions {
            let id = id(topic_id, partition);
            let running = broker.partitions.get(&id);
            match serving_replica(running, &image, id, LeaderEpoch::NONE, AllowedReplicas::Leader)
            {
                Ok(leader) => {
                    let last = leader.view.last_transaction(ProducerId(request.producer_id));
                    let last = last.filter(|it| it.producer_epoch.0 >= request.producer_epoch);
                    let part =
                        |is_committed| TransactionPart { topic_id, partition, is_committed };
                    response.parts.extend(last.map(|it| part(it.is_committed)));
                }
                Err(code) => response.error_code = code.code(),
            }
        }
    }
    response
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = &PartitionImage> {
    image.topics.iter().flat_map(|topic| topic.partitions.values()).map(AsRef::as_ref)
}

fn stop_of(partition: &PartitionImage) -> Option<&MirrorStop> {
    match &partition.stop {
        StopState::Stopped(stop) => Some(stop),
        StopState::Never | StopState::Restarted(_) => None,
    }
}

fn id(topic_id: uuid::Uuid, partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: TopicId(topic_id), partition: PartitionIndex(partition) }
}
