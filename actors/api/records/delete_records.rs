//! DeleteRecords (versions 0 to 2): raises the first offset of partitions that this node leads.
//! The partitions decide what may be deleted, and wait for their followers.
//!
//! If a mirror forwards the topic's writes, the source deletes the records, and the response has
//! its log start. The copy follows after `mirror.deletion.delay.ms`, as for any deletion there.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use mirror::MirroringState;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, PartitionIndex, TopicIdPartition, TopicPartition};
use protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use raft::MirrorName;
use storage::ReadView;

use super::serving_replica::{AllowedReplicas, serving_replica};
use crate::api::mirrors::copies::report_if_following;
use crate::mirrors::standby::forwarding::source_admin::{LogStarts, SourceAdmin, until_failover};
use crate::partition::mirror::services::SourcePartition;
use crate::request::context::RequestContext;

/// The code for a deletion that cannot be forwarded now. Clients retry it at the same leader.
const RETRY: ErrorCode = ErrorCode::RequestTimedOut;

/// Even a request with a timeout of 0 must have the time to reach the source.
const SOURCE_WAIT_MIN: Duration = Duration::from_secs(5);

/// What this node has made of the request for one partition.
enum Deletion {
    /// The log now starts at this offset.
    Done(Offset),
    /// The mirror's source is to delete the records below this offset.
    ForSource(MirrorName, SourcePartition, Offset),
}

type ForwardedDeletions = BTreeMap<MirrorName, Vec<(SourcePartition, Offset)>>;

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
    let mut by_mirror = ForwardedDeletions::new();
    for (_, deletion) in topics.iter().flat_map(|(_, partitions)| partitions) {
        if let Ok(Deletion::ForSource(mirror, partition, to)) = deletion {
            by_mirror.entry(mirror.clone()).or_default().push((partition.clone(), *to));
        }
    }
    let forwarded = Box::pin(delete_at_sources(context, by_mirror, timeout_ms)).await;
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(partition, deletion)| {
            let start = deletion.and_then(|deletion| match deletion {
                Deletion::Done(start) => Ok(start),
                Deletion::ForSource(..) => {
                    let found = forwarded.get(&TopicPartition::new(&name, partition.0));
                    found.copied().unwrap_or(Err(RETRY))
                }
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
    if image.forwards_writes(topic_id)
        && let Some(member) = image.topics.by_id(topic_id).and_then(|topic| topic.mirror.as_ref())
    {
        let to = offset_to_forward(context, id, &found.view, to).await?;
        let at = SourcePartition::new(topic.into(), topic_id, partition);
        return Ok(Deletion::ForSource(member.mirror.clone(), at, to));
    }
    let deleted = found.handle.delete_records(to, timeout).await;
    deleted.map(Deletion::Done).map_err(|error| {
        // The response has no field for the message.
        tracing::info!(topic, %partition, %error, "records not deleted");
        error.code()
    })
}

/// The source may delete only records that are committed here. Unless the partition is mirroring,
/// the same offsets may hold other records there.
async fn offset_to_forward(
    context: &RequestContext,
    id: TopicIdPartition,
    log: &ReadView,
    to: Offset,
) -> Result<Offset, ErrorCode> {
    let report = report_if_following(&context.broker, id).await.ok_or(RETRY)?;
    if report.state != MirroringState::Mirroring || log.is_behind_its_takeover() {
        return Err(RETRY);
    }
    let to = if to == Offset::NONE { report.high_watermark } else { to };
    let is_copied = (Offset::ZERO..=report.high_watermark).contains(&to);
    if is_copied { Ok(to) } else { Err(ErrorCode::OffsetOutOfRange) }
}

async fn delete_at_sources(
    context: &RequestContext,
    by_mirror: ForwardedDeletions,
    timeout_ms: i32,
) -> LogStarts {
    let broker = &context.broker;
    let wait = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).max(SOURCE_WAIT_MIN);
    let mut starts = LogStarts::new();
    for (mirror, deletions) in by_mirror {
        let deletion = async {
            let source = SourceAdmin::of(&broker.host, &broker.mirrors, &mirror).await?;
            source.delete_records(&deletions, timeout_ms).await
        };
        match until_failover(&broker.host, &mirror, wait, Box::pin(deletion)).await {
            Some(Ok(more)) => starts.extend(more),
            failure => tracing::debug!(%mirror, ?failure, "records not deleted at the source"),
        }
    }
    starts
}
