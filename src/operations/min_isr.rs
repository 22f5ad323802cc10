//! Partitions that are below their minimum ISR at the source. It may acknowledge records there
//! that no mirror can fetch, so their lag is only a lower bound.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::SourceStatus;

use super::admin::MirrorAdmin;
use super::request::{TopicRequest, TopicSelector};
use super::rows::{MinIsr, PartitionRow, known};

/// An operator is waiting for the description.
pub(super) const TIMEOUT_MS: i32 = 850;

/// Marks the affected rows, and adds the records that the source holds back to their lag.
pub async fn mark(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    join_all(rows.chunk_by_mut(|a, b| a.mirror == b.mirror).map(|rows| mark_mirror(admin, rows)))
        .await;
}

/// A silent source is not waited for. Other brokers than Heliograph's report no high watermark.
fn is_current(row: &PartitionRow) -> bool {
    row.lag.is_some() && row.destination.high_watermark.is_some() && !row.has_left_source()
}

async fn mark_mirror(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    let topics: BTreeSet<String> =
        rows.iter().filter(|row| is_current(row)).map(|row| row.topic.clone()).collect();
    if topics.is_empty() {
        return;
    }
    let topics = TopicSelector::names(Vec::from_iter(topics));
    let request = TopicRequest::new(&rows[0].mirror, &topics);
    let check =
        SourceCheck { timeout_ms: TIMEOUT_MS, only_below_min_isr: true, ..Default::default() };
    // The description itself reports a source that does not respond, or a missing permission.
    let status = admin.check_source(&request, check).await.unwrap_or_default();
    mark_rows(&status, rows);
}

fn mark_rows(status: &SourceStatus, rows: &mut [PartitionRow]) {
    let found: BTreeMap<_, _> = status
        .partitions
        .iter()
        .map(|status| ((status.topic_name.as_str(), status.partition_index), status))
        .collect();
    for row in rows.iter_mut().filter(|row| is_current(row)) {
        if let Some(&source) = found.get(&(row.topic.as_str(), row.partition)) {
            let end = known(source.log_end_offset);
            let lag = end.zip(row.destination.end_offset).map(|(end, copied)| end - copied);
            row.source.end_offset = row.source.end_offset.max(end);
            row.lag = row.lag.max(lag);
            row.source.min_isr = match (source.is_below_min_isr, source.is_min_isr_unknown) {
                (true, _) => MinIsr::Below,
                (false, true) => MinIsr::Unknown,
                (false, false) => MinIsr::Met,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

    use super::*;
    use crate::rows::row;

    #[test]
    fn lag_is_a_lower_bound_if_the_minimum_is_unknown() {
        let partitions = vec![SourcePartitionStatus {
            topic_name: "a".to_owned(),
            log_end_offset: 107,
            is_min_isr_unknown: true,
            ..SourcePartitionStatus::default()
        }];
        let mut rows = [row("a", 0, 0)];
        mark_rows(&SourceStatus { partitions, ..SourceStatus::default() }, &mut rows);
        assert_eq!((rows[0].lag, rows[0].is_lag_exact()), (Some(7), false));
        assert_eq!(rows[0].source.min_isr, MinIsr::Unknown);
    }
}
