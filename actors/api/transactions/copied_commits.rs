//! Commits that an application repeats here after it has made them at a mirror's source, as Flink
//! does when it restores a job. It takes PRODUCER_FENCED for "nothing left to do", so it gets that
//! only if the transaction's output is known to be here. Also serves FindTransaction (key 1014,
//! version 0), with which the coordinator asks the partitions' leaders.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::{
    LeaderEpoch, NodeId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicIdPartition,
    TopicName,
};
use protocol::messages::find_transaction_request::SearchedTopic;
use protocol::messages::find_transaction_response::TransactionPart;
use protocol::messages::{EndTxnRequest, FindTransactionRequest, FindTransactionResponse};
use raft::{MetadataImage, MirrorDesired, MirrorStop, PartitionImage, StopState, TopicImage};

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
        Some(parts) if parts.is_empty() => ErrorCode::InvalidProducerIdMapping,
        Some(parts) => match doubtful_topic(&image, &parts) {
            None => ErrorCode::ProducerFenced,
            Some(topic) => {
                host.log_limits.copied_commits.admit(topic, host.clock.now(), || {
                    tracing::warn!(
                        producer_id = request.producer_id, %topic,
                        "refusing a commit from a mirror's source, because this topic may lack \
                         its records: see `heliograph guide applications`"
                    );
                });
                ErrorCode::InvalidProducerIdMapping
            }
        },
        None => ErrorCode::CoordinatorLoadInProgress,
    }
}

/// A topic in which a transaction with these parts may not be whole and committed.
fn doubtful_topic<'a>(
    image: &'a MetadataImage,
    parts: &[TransactionPart],
) -> Option<&'a TopicName> {
    let mut sources = BTreeSet::new();
    for part in parts {
        let partition = image.topics.partition(id(part.topic_id, part.partition));
        match partition.and_then(|it| stop_of(it)).filter(|it| it.is_complete && part.is_committed)
        {
            Some(stop) => sources.insert(stop.source_cluster_id.as_deref()),
            None => return image.topics.name_of(TopicId(part.topic_id)),
        };
    }
    // The source's other topics may lack a whole part. One that was stopped before the commit was
    // left behind on purpose, and one that is being copied has lost nothing.
    let committed_at = TimestampMs(parts.iter().map(|part| part.time_ms).min()?);
    let may_lack_a_part = |topic: &TopicImage, partition: &PartitionImage| match stop_of(partition)
    {
        Some(stop) => {
            sources.contains(&stop.source_cluster_id.as_deref())
                && !stop.is_complete
                && partition.history.stopped_at >= committed_at
        }
        None => topic.mirror.as_ref().is_some_and(|it| {
            it.desired != MirrorDesired::Active
                && sources.contains(&image.mirrors.source_cluster_id(&it.mirror))
        }),
    };
    let mut topics = image.topics.iter();
    let found =
        topics.find(|topic| topic.partitions.values().any(|it| may_lack_a_part(topic, it)));
    found.map(|topic| &topic.name)
}

/// Finds the transaction in the stopped partitions from the sources that were drained. `None`
/// while a drained one is still stopping, or one has no leader that responds.
async fn search(
    host: &Host,
    image: &MetadataImage,
    request: &EndTxnRequest,
) -> Option<Vec<TransactionPart>> {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    let complete = partitions.filter_map(|it| stop_of(it)).filter(|stop| stop.is_complete);
    let drained: BTreeSet<_> = complete.map(|stop| &stop.source_cluster_id).collect();
    let mut leaders: BTreeMap<NodeId, BTreeMap<TopicId, Vec<i32>>> = BTreeMap::new();
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            match stop_of(partition) {
                Some(stop) if drained.contains(&stop.source_cluster_id) => {
                    let topics = leaders.entry(partition.leader?).or_default();
                    topics.entry(topic.id).or_default().push(index.0);
                }
                None if topic.mirror.as_ref().is_some_and(|it| it.is_drained) => return None,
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
                    response.parts.extend(last.map(|it| TransactionPart {
                        topic_id,
                        partition,
                        is_committed: it.is_committed,
                        time_ms: it.time.0,
                    }));
                }
                Err(code) => response.error_code = code.code(),
            }
        }
    }
    response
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
