//! DeleteRecords (versions 0 to 2): raises the first offset of partitions that this node leads.
//! The partitions decide what may be deleted, and wait for their followers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicIdPartition, TopicPartition};
use protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::serving_replica::{AllowedReplicas, serving_replica};
use crate::api::standby;
use crate::request::context::RequestContext;

/// The outcome of the request for one partition on this node.
enum Deletion {
    /// The log now starts at this offset.
    Done(Offset),
    /// The source of a standby is to delete the records.
    Standby(standby::delete_records::SourceDeletion),
}

/// Handles a DeleteRecords request.
pub async fn delete_records(
    context: &RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout_ms = request.timeout_ms;
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    let topics = merged(request).into_iter().map(async |(name, partitions)| {
        let partitions = partitions.into_iter().map(async |(partition, offset)| {
            (partition, delete(context, &name, partition, offset, timeout).await)
        });
        let partitions = join_all(partitions).await;
        (name.clone(), partitions)
    });
    let topics = join_all(topics).await;
    let mut for_sources = Vec::new();
    for (_, deletion) in topics.iter().flat_map(|(_, partitions)| partitions) {
        if let Ok(Deletion::Standby(deletion)) = deletion {
            for_sources.push(deletion.clone());
        }
    }
    let deleting = standby::delete_records::delete_at_sources(context, for_sources, timeout_ms);
    let at_sources = Box::pin(deleting).await;
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition, deletion)| {
            let start = deletion.and_then(|deletion| match deletion {
                Deletion::Done(start) => Ok(start),
                Deletion::Standby(_) => at_sources.of(&TopicPartition::new(&name, partition.0)),
            });
            DeleteRecordsPartitionResult {
                partition_index: partition.0,
                low_watermark: start.unwrap_or(Offset::NONE).0,
                error_code: start.err().unwrap_or(ErrorCode::None).code(),
            }
        });
        DeleteRecordsTopicResult { partitions: partitions.collect(), name }
    });
    DeleteRecordsResponse { topics: topics.collect(), ..DeleteRecordsResponse::default() }
}

/// The new log starts by topic and partition. Of several for one partition, the last counts.
fn merged(request: DeleteRecordsRequest) -> BTreeMap<String, BTreeMap<PartitionIndex, Offset>> {
    let mut merged: BTreeMap<String, BTreeMap<_, _>> = BTreeMap::new();
    for topic in request.topics {
        let partitions = topic.partitions.iter();
        let starts = partitions.map(|partition| {
            (PartitionIndex(partition.partition_index), Offset(partition.offset))
        });
        merged.entry(topic.name).or_default().extend(starts);
    }
    merged
}

async fn delete(
    context: &RequestContext,
    topic: &str,
    partition: PartitionIndex,
    to: Offset,
    timeout: Duration,
) -> Result<Deletion, ErrorCode> {
    if raft::is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let image = context.broker.host.image();
    let topic_id = image.topics.id_of(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let id = TopicIdPartition { topic_id, partition };
    let running = context.broker.partitions.get(&id);
    let leader = AllowedReplicas::Leader;
    let found = serving_replica(running, &image, id, LeaderEpoch::NONE, leader)?;
    let for_source = standby::delete_records::for_source(context, &image, id, &found.view, to);
    if let Some(deletion) = for_source.await? {
        return Ok(Deletion::Standby(deletion));
    }
    let deleted = found.handle.delete_records(to, timeout).await;
    deleted.map(Deletion::Done).map_err(|error| {
        // The response has no field for the message.
        tracing::info!(topic, %partition, %error, "records not deleted");
        error.code()
    })
}
