//! Adds to a description what only the source knows about its partitions:
//!
//! - which are below their minimum ISR. The source may acknowledge records there that no mirror
//!   can fetch, so their lag is only a lower bound;
//! - which have grown since their stop, because producers may have stayed behind.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use mirror::MirroringState;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{SourcePartitionStatus, SourceStatus};

use super::admin::MirrorAdmin;
use super::request::{TopicRequest, TopicSelector};
use super::rows::{MinIsr, PartitionRow, known};

/// Time limit for querying the source. Short, because an operator is waiting.
pub(super) const TIMEOUT_MS: i32 = 850;

/// Marks a row with the response of its source, and the row's part of it, if it has one.
type MarkRow = fn(&mut PartitionRow, &SourceStatus, Option<&SourcePartitionStatus>);

/// Sets `source.min_isr` and `source.growth` in the affected rows.
pub async fn mark_min_isr_and_growth(admin: &MirrorAdmin, rows: &mut [PartitionRow]) {
    let check = SourceCheck { only_below_min_isr: true, ..Default::default() };
    mark_mirrors(admin, rows, &check, can_query_source, mark_min_isr).await;
    let check = SourceCheck { except_mirrored_back: true, ..Default::default() };
    mark_mirrors(admin, rows, &check, |row| end_at_stop(row).is_some(), mark_growth).await;
}

/// Queries all sources at the same time about the rows that `is_affected` accepts.
async fn mark_mirrors(
    admin: &MirrorAdmin,
    rows: &mut [PartitionRow],
    check: &SourceCheck,
    is_affected: fn(&PartitionRow) -> bool,
    mark_row: MarkRow,
) {
    let mirrors = rows.chunk_by_mut(|a, b| a.mirror == b.mirror).map(async |rows| {
        let rows: Vec<_> = rows.iter_mut().filter(|row| is_affected(row)).collect();
        let Some(first) = rows.first() else { return };
        let topics: BTreeSet<_> = rows.iter().map(|row| row.topic.clone()).collect();
        let topics = TopicSelector::names(topics.into_iter().collect::<Vec<_>>());
        let request = TopicRequest::new(&first.mirror, &topics);
        let check = SourceCheck { timeout_ms: TIMEOUT_MS, ..check.clone() };
        // The description itself reports why a source does not respond. After a failover, that is
        // no problem.
        let status = admin.check_source(&request, check).await.unwrap_or_default();
        mark_rows(&status, rows, mark_row);
    });
    join_all(mirrors).await;
}

fn mark_rows(status: &SourceStatus, rows: Vec<&mut PartitionRow>, mark_row: MarkRow) {
    let found = status
        .partitions
        .iter()
        .map(|partition| ((&*partition.topic_name, partition.partition_index), partition));
    let found: BTreeMap<_, _> = found.collect();
    for row in rows {
        let source = found.get(&(row.topic.as_str(), row.partition)).copied();
        mark_row(row, status, source);
    }
}

/// Whether the partition is mirrored from a source that responds, by a Heliograph broker: others
/// report no high watermark.
fn can_query_source(row: &PartitionRow) -> bool {
    row.lag.is_some() && row.destination.high_watermark.is_some() && !row.has_left_source()
}

/// Sets `source.min_isr`, and adds the records that the source holds back to the lag.
fn mark_min_isr(
    row: &mut PartitionRow,
    status: &SourceStatus,
    source: Option<&SourcePartitionStatus>,
) {
    // A response leaves out the healthy partitions, and no response leaves out all.
    let Some(source) = source else {
        row.source.min_isr = if status.heard_ms < 0 { MinIsr::Unchecked } else { MinIsr::Met };
        return;
    };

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

/// The source's end offset as it was known at the stop. `None` during a backfill, which makes the
/// source grow on purpose, and at other brokers than Heliograph's, which cannot query the source.
fn end_at_stop(row: &PartitionRow) -> Option<i64> {
    let is_known = row.source.end_offset.is_some() || row.stop.last_mirrored_offset.is_some();
    (row.is(MirroringState::Stopped)
        && row.destination.high_watermark.is_some()
        && is_known
        && row.backfill.is_none())
    .then(|| row.source.end_offset.unwrap_or(0).max(row.stop.mirrored_end()))
}

fn mark_growth(row: &mut PartitionRow, _: &SourceStatus, source: Option<&SourcePartitionStatus>) {
    let Some(source) = source else { return };
    let growth = end_at_stop(row).map(|end| source.high_watermark - end);
    row.source.growth = growth.filter(|growth| *growth > 0);
}

#[cfg(test)]
mod tests {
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
        let status = SourceStatus { partitions, ..SourceStatus::default() };
        let mut row = row("a", 0, 0);
        assert!(can_query_source(&row));
        mark_rows(&status, vec![&mut row], mark_min_isr);
        assert_eq!((row.lag, row.is_lag_exact()), (Some(7), false));
        assert_eq!(row.source.min_isr, MinIsr::Unknown);
    }

    #[test]
    fn lag_is_exact_only_if_the_source_has_responded() {
        for (heard_ms, is_exact) in [(-1, false), (1, true)] {
            let mut row = row("a", 0, 0);
            let status = SourceStatus { heard_ms, ..SourceStatus::default() };
            mark_rows(&status, vec![&mut row], mark_min_isr);
            assert_eq!(row.is_lag_exact(), is_exact);
        }
    }
}
