//! Waits until started topics have caught up with the source or failed, and sums up.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use client::{Error, Result};
use mirror::MirroringState;
use mirror::problem::Problem;
use protocol::messages::check_mirror_source_request::SourceCheck;
use tokio::sync::watch;
use tokio::time::Instant;

use super::admin::{MirrorAdmin, OffsetCopyOccasion};
use super::count::Count;
use super::request::{TopicRequest, TopicSelector};
use super::rows::PartitionRow;
use super::wait::{self, WaitError, WaitOptions, WaitStatus};

/// How long partitions must stay FAILED before the wait reports them: some errors clear with the
/// first retries, and a start itself retries old failures.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for the copy of committed offsets, and what each topic adds to it.
const OFFSETS_TIMEOUT_MS: usize = 10_000;
const MS_PER_TOPIC: usize = 20;

/// How long offset topics are awaited while a partition that is not awaited holds them back.
const HOLDUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for a query of the source's end offsets, and the pause before the next one.
const ENDS_TIMEOUT_MS: i32 = 30_000;
const ENDS_PAUSE: Duration = Duration::from_secs(30);

/// The last stable offsets of the source, by topic and partition.
type SourceEnds = BTreeMap<(String, i32), i64>;

/// The partitions at the end of the wait.
pub struct CaughtUp {
    pub rows: Vec<PartitionRow>,
    pub topics: Vec<TopicSummary>,
    /// The topics that have left the mirror during the wait.
    pub removed_topics: Vec<String>,
}

impl CaughtUp {
    /// The partitions that do not catch up, because they are FAILED, paused or stopped.
    pub fn ended(&self) -> impl Iterator<Item = &PartitionRow> {
        self.rows.iter().filter(|row| cannot_catch_up(row))
    }
}

/// How many partitions of a topic have caught up or failed.
pub struct TopicSummary {
    pub topic: String,
    pub partitions: usize,
    pub caught_up: usize,
    pub failed: usize,
    pub lag: Count,
}

/// Waits for topics that have just been started; `None` if the caller gives up first.
pub async fn wait(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
    options: WaitOptions<WaitStatus>,
) -> Result<Option<CaughtUp>> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut progress = CatchUp::default();
    let watching = watch_ends(admin, mirror, topics, progress.ends.clone());
    let status = |rows: &[PartitionRow]| progress.status(&names, rows, Instant::now());
    let waited = tokio::select! {
        biased;
        never = Box::pin(watching) => match never {},
        waited = Box::pin(wait::follow(admin, mirror, &names, 0, options, status)) => waited,
    };
    let rows = match waited {
        Ok(description) => description.rows,
        Err(WaitError::Cancelled | WaitError::TimedOut(_)) => return Ok(None),
        Err(WaitError::Refused(error)) => return Err(error),
    };
    let removed = topics.iter().filter(|name| !rows.iter().any(|row| row.topic == **name));
    let removed_topics = removed.cloned().collect();
    Ok(Some(CaughtUp { topics: progress.summary(&rows), removed_topics, rows }))
}

/// Finds out where the source's logs end. The lag of a topic that was already running may predate
/// the latest writes. Later queries only lower the ends, in case the source has lost records.
async fn watch_ends(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
    ends: watch::Sender<Option<SourceEnds>>,
) -> Infallible {
    let topics = TopicSelector::names(topics.to_vec());
    let request = TopicRequest::new(mirror, &topics);
    let mut lowest = SourceEnds::new();
    loop {
        let check = SourceCheck { timeout_ms: ENDS_TIMEOUT_MS, ..Default::default() };
        // Best effort: the partitions themselves report a source that does not respond.
        let status = admin.check_source(&request, check).await.unwrap_or_default();
        for partition in status.partitions {
            let end = partition.last_stable_offset;
            if end >= 0 {
                let key = (partition.topic_name, partition.partition_index);
                lowest.entry(key).and_modify(|known| *known = end.min(*known)).or_insert(end);
            }
        }
        ends.send_replace(Some(lowest.clone()));
        tokio::time::sleep(ENDS_PAUSE).await;
    }
}

/// Copies the offsets of groups once more, so that a failover finds them. Returns a problem
/// for each failure.
pub async fn copy_group_offsets(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[String],
) -> Vec<Problem> {
    let timeout_ms = OFFSETS_TIMEOUT_MS + MS_PER_TOPIC * topics.len();
    let timeout_ms = i32::try_from(timeout_ms).unwrap_or(i32::MAX);
    let topics = TopicSelector::names(topics.to_vec());
    let request = TopicRequest::new(mirror, &topics);
    let check = SourceCheck { timeout_ms, ..Default::default() };
    match admin.copy_offsets(&request, check, OffsetCopyOccasion::CatchUp).await {
        Ok(status) => status.errors.iter().map(Problem::decode).collect(),
        // Other implementations copy offsets only periodically.
        Err(Error::NeedsHeliograph(_)) => Vec::new(),
        Err(error) => vec![Problem::OffsetCopyFailed { cause: Problem::other(error).into() }],
    }
}

/// Whether a partition does not catch up by itself: it is FAILED, or somebody has paused or
/// stopped its topic.
fn cannot_catch_up(row: &PartitionRow) -> bool {
    [
        MirroringState::Failed,
        MirroringState::Pausing,
        MirroringState::Paused,
        MirroringState::Stopping,
        MirroringState::Stopped,
    ]
    .into_iter()
    .any(|state| row.is(state))
}

/// Whether a partition's lag is current. For a few seconds, it outlasts a broken link.
fn is_fetched(row: &PartitionRow) -> bool {
    row.is(MirroringState::Mirroring)
        && !matches!(row.reason, Some(Problem::LeaderUnreachable { .. }))
}

/// Whether a partition's lag includes the records that the source had when the wait began.
fn has_seen_end(row: &PartitionRow, ends: &SourceEnds) -> bool {
    let end = ends.get(&(row.topic.clone(), row.partition));
    row.source.end_offset.zip(end).is_none_or(|(seen, end)| seen >= *end)
}

/// Whether an offset topic is held back by another partition. If that partition is awaited too, it
/// keeps the wait going. Otherwise the last copy of offsets reports it.
fn waits_for_other_topics(row: &PartitionRow) -> bool {
    let mut remarks = row.mirror_status.syncs.iter().filter_map(|sync| sync.last_error.as_ref());
    row.is_offset_topic && remarks.any(Problem::is_waiting_for_records)
}

fn lag(rows: &[PartitionRow]) -> Count {
    rows.iter()
        .map(|row| {
            row.lag.map_or(Count::Unknown, Count::at_least).exact_if(!row.has_left_source())
        })
        .sum()
}

/// Decides from successive descriptions when the wait is over.
#[derive(Default)]
struct CatchUp {
    /// Where the source's logs ended when the wait began; `None` until the query has returned.
    ends: watch::Sender<Option<SourceEnds>>,
    /// Partitions that were seen in another state than STOPPED, in which a start finds them.
    begun: BTreeSet<(String, i32)>,
    /// Topics that have appeared in a description.
    described: BTreeSet<String>,
    /// The source's end offset when a partition's leader first caught up. Under load, more records
    /// are always in flight.
    targets: BTreeMap<(String, i32), i64>,
    /// Since when every partition has either caught up, or cannot catch up by itself.
    ended_since: Option<Instant>,
    /// Since when only offset topics are left, which wait for other topics.
    held_since: Option<Instant>,
    /// Whether the offset topics have been held for [`HOLDUP_TIMEOUT`], and now count as done.
    is_held: bool,
}

impl CatchUp {
    fn status(&mut self, topics: &[&str], rows: &[PartitionRow], now: Instant) -> WaitStatus {
        // An offset topic that is written to stays behind on purpose.
        let has_no_lag =
            |row: &PartitionRow| row.lag.is_some_and(|lag| lag == 0 || row.is_offset_topic);
        let level = rows.iter().filter(|row| is_fetched(row) && has_no_lag(row));
        let ends = self.ends.borrow();
        for row in level.filter(|row| ends.as_ref().is_some_and(|ends| has_seen_end(row, ends))) {
            let target =
                self.targets.entry((row.topic.clone(), row.partition)).or_insert(i64::MAX);
            *target = row.source.end_offset.unwrap_or(0).min(*target);
        }
        drop(ends);

        // The sync error that says an offset topic waits is cleared only by the next copy.
        let is_awaited =
            |row: &PartitionRow| !self.has_reached_target(row) && !cannot_catch_up(row);
        let only_held = rows.iter().filter(|row| is_awaited(row)).all(waits_for_other_topics);
        self.held_since = only_held.then(|| self.held_since.unwrap_or(now));
        self.is_held = self.held_since.is_some_and(|since| now - since >= HOLDUP_TIMEOUT);
        let done = rows.iter().filter(|row| self.is_done(row)).count();
        let begun = rows.iter().filter(|row| !row.is(MirroringState::Stopped));
        self.begun.extend(begun.map(|row| (row.topic.clone(), row.partition)));
        let has_begun =
            |row: &&PartitionRow| self.begun.contains(&(row.topic.clone(), row.partition));
        let ended = rows.iter().filter(has_begun).filter(|row| cannot_catch_up(row)).count();
        // A broker may not know a new topic yet right after the start request.
        self.described.extend(rows.iter().map(|row| row.topic.clone()));
        let is_topic_missing =
            topics.iter().any(|topic| !rows.iter().any(|row| row.topic == *topic));
        let is_settled = done + ended == rows.len()
            && topics.iter().all(|topic| self.described.contains(*topic));
        let ended_since = self.ended_since.filter(|_| is_settled).unwrap_or(now);
        self.ended_since = is_settled.then_some(ended_since);
        let is_final = (ended == 0 && !is_topic_missing)
            || now.duration_since(ended_since) >= FAILURE_TIMEOUT;
        WaitStatus {
            is_over: is_settled && is_final,
            lag: lag(rows),
            ..WaitStatus::of(rows, |row| self.is_done(row))
        }
    }

    fn is_done(&self, row: &PartitionRow) -> bool {
        self.has_reached_target(row)
            || (self.is_held && row.is(MirroringState::Mirroring) && waits_for_other_topics(row))
    }

    /// Whether the replicas have the records too, so that consumers can read them. Brokers other
    /// than Heliograph's report no high watermark.
    fn has_reached_target(&self, row: &PartitionRow) -> bool {
        let target = self.targets.get(&(row.topic.clone(), row.partition));
        row.is(MirroringState::Mirroring)
            && target.is_some_and(|target| {
                row.destination.high_watermark.is_none_or(|end| end >= *target)
            })
    }

    fn summary(&self, rows: &[PartitionRow]) -> Vec<TopicSummary> {
        rows.chunk_by(|a, b| a.topic == b.topic)
            .map(|rows| TopicSummary {
                topic: rows[0].topic.clone(),
                partitions: rows.len(),
                caught_up: rows.iter().filter(|row| self.is_done(row)).count(),
                failed: rows.iter().filter(|row| row.is(MirroringState::Failed)).count(),
                lag: lag(rows),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::row;

    fn without_ends() -> CatchUp {
        CatchUp { ends: watch::Sender::new(Some(SourceEnds::new())), ..CatchUp::default() }
    }

    #[test]
    fn lag_that_predates_the_sources_end_does_not_end_the_wait() {
        let mut progress = CatchUp::default();
        let now = Instant::now();
        let rows = [row("a", 0, 0)];
        assert!(!progress.status(&["a"], &rows, now).is_over);

        let seen = rows[0].source.end_offset.unwrap();
        for (end, is_over) in [(seen + 1, false), (seen, true)] {
            progress.ends.send_replace(Some([(("a".to_owned(), 0), end)].into()));
            assert_eq!(progress.status(&["a"], &rows, now).is_over, is_over);
        }
    }

    fn failed(topic: &str, partition: i32) -> PartitionRow {
        let reason = Some(Problem::other("the user lacks READ"));
        PartitionRow { state: "FAILED".into(), reason, ..row(topic, partition, -1) }
    }

    #[test]
    fn partition_under_load_stays_caught_up_once_it_has_caught_up() {
        let mut progress = without_ends();
        let now = Instant::now();
        let status = progress.status(&["a"], &[row("a", 0, 0), row("a", 1, 7)], now);
        assert!(!status.is_over);
        assert_eq!((status.lag, status.done, status.total), (Count::Exact(7), 1, 2));
        let rows = [PartitionRow { lag: Some(3), ..row("a", 0, 0) }, row("a", 1, 0)];
        assert!(progress.status(&["a"], &rows, now).is_over);
        let topic = progress.summary(&rows).remove(0);
        assert_eq!((topic.partitions, topic.caught_up, topic.failed), (2, 2, 0));
        assert_eq!((topic.topic.as_str(), topic.lag), ("a", Count::Exact(3)));
    }

    #[test]
    fn partition_has_caught_up_only_once_its_high_watermark_has() {
        let mut progress = without_ends();
        let now = Instant::now();
        let unreplicated = row("a", 0, 0).with(|row| row.destination.high_watermark = Some(60));
        assert!(!progress.status(&["a"], &[unreplicated], now).is_over);
        assert!(progress.status(&["a"], &[row("a", 0, 0)], now).is_over);
    }

    #[test]
    fn a_topic_that_is_not_described_yet_is_not_complete() {
        let mut progress = without_ends();
        let now = Instant::now();
        assert!(!progress.status(&["a"], &[], now).is_over);
        assert!(!progress.status(&["a", "b"], &[row("a", 0, 0)], now).is_over);
        let unknown = [row("a", 0, 0), row("b", 0, -1)];
        assert!(!progress.status(&["a", "b"], &unknown, now).is_over, "nothing was fetched yet");
    }

    #[test]
    fn failed_partitions_get_time_for_a_retry() {
        let mut progress = without_ends();
        let now = Instant::now();
        let rows = [row("a", 0, 0), failed("a", 1)];
        let status = progress.status(&["a"], &rows, now);
        assert!(!status.is_over);
        assert_eq!((status.lag, status.done, status.total), (Count::Unknown, 1, 2));
        assert_eq!(status.blocker.unwrap().reason, rows[1].reason);
        // A retry restarts the wait.
        assert!(!progress.status(&["a"], &[row("a", 0, 0), row("a", 1, -1)], now).is_over);
        let later = now + FAILURE_TIMEOUT;
        assert!(!progress.status(&["a"], &rows, later).is_over);
        assert!(progress.status(&["a"], &rows, later + FAILURE_TIMEOUT).is_over);
        let topic = progress.summary(&rows).remove(0);
        assert_eq!((topic.partitions, topic.caught_up, topic.failed), (2, 1, 1));
        assert_eq!((topic.topic.as_str(), topic.lag), ("a", Count::Unknown));
    }

    #[test]
    fn topics_that_others_pause_or_delete_are_not_waited_for() {
        let mut progress = without_ends();
        let now = Instant::now();
        assert!(
            !progress.status(&["a", "b", "c"], &[row("a", 0, 0), row("b", 0, 5)], now).is_over
        );
        let paused = PartitionRow { state: "PAUSED".into(), ..row("b", 0, 5) };
        let rows = [row("a", 0, 0), paused];
        let later = now + FAILURE_TIMEOUT;
        for at in [now, later] {
            let over = progress.status(&["a", "b", "c"], &rows, at).is_over;
            assert!(!over, "a topic that was never described is still to come");
        }
        assert!(!progress.status(&["a", "b"], &rows, later).is_over);
        assert!(progress.status(&["a", "b"], &rows, later + FAILURE_TIMEOUT).is_over);
        let mut deleted = without_ends();
        assert!(!deleted.status(&["a", "b"], &[row("a", 0, 0), row("b", 0, 5)], now).is_over);
        assert!(!deleted.status(&["a", "b"], &[row("a", 0, 0)], now).is_over);
        assert!(deleted.status(&["a", "b"], &[row("a", 0, 0)], later).is_over);
    }
}
