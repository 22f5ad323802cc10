//! DeleteRecords for a topic whose writes a mirror forwards. The source deletes the records, and
//! the response has its log start. The copy follows after `mirror.deletion.delay.ms`, as for any
//! deletion there.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::MirroringState;
use protocol::error_code::ErrorCode;
use protocol::ids::{Offset, TopicIdPartition, TopicPartition};
use raft::{MetadataImage, MirrorName};
use storage::ReadView;

use crate::api::mirrors::copies::report_if_following;
use crate::mirrors::standby::forwarding::source_admin::{LogStarts, SourceAdmin, until_failover};
use crate::partition::mirror::services::SourcePartition;
use crate::request::context::RequestContext;

/// The code for a deletion that cannot be forwarded now. Clients retry it at the same leader.
const RETRY: ErrorCode = ErrorCode::RequestTimedOut;

/// Even a request with a timeout of 0 must have the time to reach the source.
const SOURCE_WAIT_MIN: Duration = Duration::from_secs(5);

/// The records below an offset that a mirror's source is to delete.
#[derive(Clone)]
pub struct SourceDeletion {
    mirror: MirrorName,
    partition: SourcePartition,
    to: Offset,
}

/// The sources' results for the deletions of one request.
pub struct SourceResults(LogStarts);

impl SourceResults {
    /// The source's new log start.
    pub fn of(&self, partition: &TopicPartition) -> Result<Offset, ErrorCode> {
        self.0.get(partition).copied().unwrap_or(Err(RETRY))
    }
}

/// The deletion to forward to the source; `None` if the topic's writes are not forwarded.
pub async fn for_source(
    context: &RequestContext,
    image: &MetadataImage,
    id: TopicIdPartition,
    log: &ReadView,
    to: Offset,
) -> Result<Option<SourceDeletion>, ErrorCode> {
    if image.forwards_writes(id.topic_id)
        && let Some(topic) = image.topics.by_id(id.topic_id)
        && let Some(member) = &topic.mirror
    {
        let to = offset_to_forward(context, id, log, to).await?;
        let partition = SourcePartition::new(topic.name.clone(), id.topic_id, id.partition);
        return Ok(Some(SourceDeletion { mirror: member.mirror.clone(), partition, to }));
    }
    Ok(None)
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

/// Sends each source its deletions.
pub async fn delete_at_sources(
    context: &RequestContext,
    deletions: Vec<SourceDeletion>,
    timeout_ms: i32,
) -> SourceResults {
    let mut by_mirror: BTreeMap<MirrorName, Vec<_>> = BTreeMap::new();
    for SourceDeletion { mirror, partition, to } in deletions {
        by_mirror.entry(mirror).or_default().push((partition, to));
    }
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
    SourceResults(starts)
}
