//! Finds out within a second whether the source of stopped topics is alive and still written to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState;
use mirror::problem::Problem;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{SourcePartitionStatus, SourceStatus};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::QUIET_PERIOD_MIN;
use crate::admin::MirrorAdmin;
use crate::request::TopicRequest;
use crate::rows::PartitionRow;

/// Time limit for the whole observation: in a disaster, the operator is waiting.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The broker gives up earlier, so that its reason arrives.
const BROKER_TIMEOUT_MS: i32 = 850;

/// Two responses that are closer together than this would miss even a busy producer.
const WINDOW_MIN: Duration = Duration::from_millis(100);

/// How long a stop or a start may be held up to find out the previous states of partitions.
const STATES_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the source, as observed for a stop.
#[derive(Clone, Default)]
pub struct StopObservation {
    /// The latest response.
    pub status: SourceStatus,
    /// The topics that grew between two responses.
    pub growing: BTreeSet<String>,
    /// The topics with partitions that may be below their minimum ISR, where producers wait.
    pub below_min_isr: BTreeSet<String>,
    /// One of the two responses did not arrive in time, so any topic may be growing.
    pub is_unconfirmed: bool,
    /// The partitions that were MIRRORING when the stop began. Nothing has compared the others
    /// with the source, which may have lost records and taken new ones at the same offsets.
    pub compared: BTreeSet<(String, i32)>,
    /// The log ends here of the partitions that were not MIRRORING. A log that a start had not
    /// truncated yet has records past its copy, which a backfill or failback may have taken to the
    /// source.
    pub uncompared_ends: BTreeMap<(String, i32), i64>,
}

impl StopObservation {
    fn of(status: SourceStatus) -> StopObservation {
        let below = status
            .partitions
            .iter()
            .filter(|partition| partition.is_below_min_isr || partition.is_min_isr_unknown);
        let below_min_isr = below.map(|partition| partition.topic_name.clone()).collect();
        StopObservation { status, below_min_isr, ..StopObservation::default() }
    }

    /// Forgets the ends of topics that were stopped earlier, unless they are where the copy ended:
    /// the source may have mirrored those topics back. Returns the ones that have grown there.
    pub fn remove_moved_ends(
        &mut self,
        rows: &[PartitionRow],
        running: &BTreeSet<&str>,
    ) -> Vec<String> {
        let mut moved = BTreeSet::new();
        let mut grown = BTreeSet::new();
        let ends = ends(&self.status);
        for row in rows.iter().filter(|row| !running.contains(row.topic.as_str())) {
            let end = ends.get(&(row.topic.as_str(), row.partition)).copied().unwrap_or(-1);
            if end != row.stop.mirrored_end() {
                moved.insert(row.topic.as_str());
            }
            let has_grown = end > row.stop.mirrored_end() && row.backfill.is_none();
            if has_grown {
                grown.insert(row.topic.as_str());
            }
        }
        self.status.partitions.retain(|partition| !moved.contains(partition.topic_name.as_str()));
        self.growing.retain(|topic| !moved.contains(topic.as_str()));
        grown.into_iter().map(str::to_owned).collect()
    }

    /// Records the log ends of the `running` topics, as the lower of those `before` and `after`
    /// the stop. Either may be too high: a truncation or a write may lie between them.
    pub fn record_log_ends(
        &mut self,
        before: &[PartitionRow],
        after: &[PartitionRow],
        running: &BTreeSet<&str>,
    ) {
        self.compared = mirroring(before);
        for row in before.iter().chain(after) {
            let Some(end) = row.destination.end_offset else { continue };
            let key = (row.topic.clone(), row.partition);
            if running.contains(row.topic.as_str()) && !self.compared.contains(&key) {
                let lowest = self.uncompared_ends.entry(key).or_insert(end);
                *lowest = end.min(*lowest);
            }
        }
    }

    /// Whether the source may have more of a topic than it reported.
    pub fn may_grow(&self, topic: &str) -> bool {
        self.is_unconfirmed || self.growing.contains(topic) || self.below_min_isr.contains(topic)
    }
}

/// Whether these topics were stopped before the drain of another topic began. That drain only
/// notes that their source is ahead, and must do the same when it is repeated. The partitions of
/// one stop have slightly different times, but a drain lasts for a quiet period. A topic that was
/// only slower in the same drain has not heard from the source since.
pub(super) fn precede_a_drain(topics: &[String], rows: &[PartitionRow]) -> bool {
    let earlier = rows.iter().filter(|row| topics.contains(&row.topic));
    let were_drained = earlier.clone().any(|row| row.stop.is_complete);
    let Some(stopped_ms) = earlier.filter_map(|row| row.stop.failover.time_ms).max() else {
        return false;
    };
    let is_drained_later = |row: &PartitionRow| {
        let since =
            row.stop.failover.time_ms.and_then(|time| u64::try_from(time - stopped_ms).ok());
        row.stop.is_complete
            && since.map(Duration::from_millis) >= Some(QUIET_PERIOD_MIN)
            && (!were_drained || row.source.heard_ms > Some(stopped_ms))
    };
    rows.chunk_by(|a, b| a.topic == b.topic).any(|topic| topic.iter().all(is_drained_later))
}

/// The partitions that are MIRRORING.
pub fn mirroring(rows: &[PartitionRow]) -> BTreeSet<(String, i32)> {
    let rows = rows.iter().filter(|row| row.is(MirroringState::Mirroring));
    rows.map(|row| (row.topic.clone(), row.partition)).collect()
}

/// The partitions of a mirror, or none if the cluster does not respond in time. They only improve
/// the report, and must not hold up a start or a stop.
pub async fn rows_or_empty(admin: &MirrorAdmin, mirror: &str) -> Vec<PartitionRow> {
    let rows = timeout(STATES_TIMEOUT, Box::pin(admin.describe(Some(mirror)))).await;
    rows.ok().and_then(Result::ok).unwrap_or_default()
}

/// Queries the source about `topics`, and again after `window` unless that is zero.
pub async fn observe(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    topics: &BTreeSet<&str>,
    window: Duration,
) -> StopObservation {
    let began = Instant::now();
    let query = || query_source(admin, request, topics, began + TIMEOUT);
    let first = query().await;
    if window.is_zero() {
        return StopObservation::of(first);
    }
    if first.partitions.is_empty() {
        let is_unconfirmed = first.errors.iter().any(|error| is_timeout(&Problem::decode(error)));
        return StopObservation { is_unconfirmed, ..StopObservation::of(first) };
    }
    let earliest = Instant::now() + WINDOW_MIN;
    // A distant source needs as long again for its second response.
    sleep_until(began + window.min(TIMEOUT.saturating_sub(began.elapsed() * 2))).await;
    let mut second = query().await;
    if Instant::now() < earliest {
        sleep_until(earliest).await;
        second = query().await;
    }
    if second.heard_ms < 0 {
        return StopObservation { is_unconfirmed: true, ..StopObservation::of(first) };
    }
    // An end that only the second response has cannot show growth.
    let before = ends(&first);
    let is_unconfirmed =
        ends(&second).iter().any(|(key, end)| *end >= 0 && before.get(key) == Some(&-1));
    StopObservation {
        growing: growing(&first, &second),
        is_unconfirmed,
        ..StopObservation::of(second)
    }
}

/// The source's status for `topics`. A failure of the query is among the errors of the status.
async fn query_source(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    topics: &BTreeSet<&str>,
    deadline: Instant,
) -> SourceStatus {
    let check = SourceCheck { timeout_ms: BROKER_TIMEOUT_MS, ..SourceCheck::default() };
    let mut status = match timeout_at(deadline, admin.check_source(request, check)).await {
        Ok(Ok(status)) => status,
        Ok(Err(error)) => failed(&Problem::other(error)),
        Err(_) => failed(&Problem::SourceTimedOut),
    };
    status.partitions.retain(|partition| topics.contains(partition.topic_name.as_str()));
    status
}

fn failed(problem: &Problem) -> SourceStatus {
    SourceStatus { errors: vec![problem.encode()], ..SourceStatus::default() }
}

/// Whether an error of a query leaves open that the source works, and is only slow.
pub fn is_timeout(error: &Problem) -> bool {
    matches!(error, Problem::SourceTimedOut | Problem::NetworkTimedOut { .. })
}

/// The end of each partition; -1 if unknown.
pub fn ends(status: &SourceStatus) -> BTreeMap<(&str, i32), i64> {
    let partitions = status.partitions.iter();
    partitions
        .map(|partition| {
            ((partition.topic_name.as_str(), partition.partition_index), end(partition))
        })
        .collect()
}

/// The end offset, including uncommitted records: with acks=1, they may have been acknowledged.
pub fn end(partition: &SourcePartitionStatus) -> i64 {
    match partition.high_watermark {
        ..0 => -1,
        high_watermark => high_watermark.max(partition.log_end_offset),
    }
}

fn growing(first: &SourceStatus, second: &SourceStatus) -> BTreeSet<String> {
    let before = ends(first);
    let mut after = ends(second);
    after.retain(|key, end| before.get(key).is_some_and(|before| (0..*end).contains(before)));
    after.into_keys().map(|(topic, _)| topic.to_owned()).collect()
}
