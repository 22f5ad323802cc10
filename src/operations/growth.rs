//! Finds stopped partitions that have grown at the source, where producers may have stayed behind.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use mirror::MirroringState;
use protocol::messages::check_mirror_source_request::SourceCheck;

use super::admin::MirrorAdmin;
use super::min_isr::TIMEOUT_MS;
use super::request::{TopicRequest, TopicSelector};
use super::rows::PartitionRow;

/// Sets `source.growth` in the affected rows.
pub async fn mark(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    join_all(rows.chunk_by_mut(|a, b| a.mirror == b.mirror).map(|rows| mark_mirror(admin, rows)))
        .await;
}

/// The source's end as far as it was known at the stop. Other brokers than Heliograph's report no
/// high watermark, and cannot query the source. A backfill is meant to make it grow.
fn end_at_stop(row: &PartitionRow) -> Option<i64> {
    let is_known = row.source.end_offset.is_some() || row.stop.last_mirrored_offset.is_some();
    (row.is(MirroringState::Stopped)
        && row.destination.high_watermark.is_some()
        && is_known
        && row.backfill.is_none())
    .then(|| row.source.end_offset.unwrap_or(0).max(row.stop.mirrored_end()))
}

async fn mark_mirror(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    let stopped = rows.iter().filter(|row| end_at_stop(row).is_some());
    let topics: BTreeSet<String> = stopped.map(|row| row.topic.clone()).collect();
    if topics.is_empty() {
        return;
    }
    let topics = TopicSelector::names(Vec::from_iter(topics));
    let request = TopicRequest::new(&rows[0].mirror, &topics);
    let check =
        SourceCheck { timeout_ms: TIMEOUT_MS, except_mirrored_back: true, ..Default::default() };
    // After a failover, a source that does not respond is no problem.
    let status = admin.check_source(&request, check).await.unwrap_or_default();
    let ends: BTreeMap<_, _> = status
        .partitions
        .iter()
        .map(|it| ((it.topic_name.as_str(), it.partition_index), it.high_watermark))
        .collect();
    for row in rows {
        let ends = ends.get(&(row.topic.as_str(), row.partition)).zip(end_at_stop(row));
        row.source.growth = ends.map(|(now, then)| now - then).filter(|growth| *growth > 0);
    }
}
