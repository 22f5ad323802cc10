//! Waits until the source's clients have left and everything is copied. Whatever is unknown counts
//! as active.

mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Result;
use mirror::MirroringState;
use mirror::patterns::ends_discovery;
use mirror::problem::Problem;
use protocol::ids::TopicPartition;
use protocol::messages::DescribeMirrorDetailsRequest;
use protocol::messages::check_mirror_source_request::SourceCheck;
use protocol::messages::check_mirror_source_response::{
    SourceGroupStatus, SourcePartitionStatus, SourceStatus,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::activity::{Activity, GroupActivity, PartitionActivity};
use super::deletions::DeletionCheck;
use super::discovery;
use super::quiet_periods::QuietPeriods;
use super::source::{end, ends};
use crate::admin::{MirrorAdmin, OffsetCopyOccasion};
use crate::note::Note;
use crate::outcome::{OperationError, TopicsOutcome};
use crate::request::TopicRequest;
use crate::rows::PartitionRow;
use crate::selection::{PatternScope, select};
use crate::wait::WaitOptions;

/// Why a drain ends if its source has died, and somebody has failed over meanwhile.
const OVERTAKEN: &str = "Another command has failed over meanwhile, so the topics are writable on \
                         the standby. Keep applications away from the source.";

/// Minimum pause between two checks. A slow source gets as long as its last response took.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time limits for a check, and for one that copies the offsets first.
const CHECK_TIMEOUT_MS: i32 = 10_000;
const COPY_TIMEOUT_MS: i32 = 30_000;
/// How long a fetch gets to bring a new log start. A copy that protects older records, or whose
/// source does not tell it, never follows.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(10);
/// The interval between progress reports: the minimum after a change, otherwise the maximum.
const REPORT_PERIOD_MIN: Duration = Duration::from_secs(1);
const REPORT_PERIOD_MAX: Duration = Duration::from_secs(10);

/// The progress of a drain.
pub enum DrainProgress {
    /// The topics can be drained, and the source's clients should leave now.
    Began,
    /// The mirror forwards writes, so this cluster's clients can stay. Reported once.
    Forwards,
    /// The remaining activities. Reported every few seconds, and sooner after a change.
    WaitingFor(Vec<Activity>),
}

/// Returns without failures once the topics may be stopped.
pub(super) async fn wait(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    quiet_period: Option<Duration>,
    hold_writes: &watch::Sender<bool>,
    options: WaitOptions<DrainProgress>,
) -> Result<TopicsOutcome> {
    let WaitOptions { timeout, on_progress, cancelled } = options;
    let mut active = vec![Activity::FirstResponse];
    let draining = async {
        let outcomes = admin.preview_stop(request).await?;
        let included = discovery::included(admin, request.mirror).await;
        let discovers = included
            .iter()
            .flatten()
            .any(|pattern| ends_discovery(&request.topics.patterns, pattern));
        let mut failures = discovery::outcome(request, &outcomes, included).failures;
        if !failures.is_empty() {
            failures.push(OperationError::DrainRefused);
        } else if discovers || outcomes.is_empty() || !super::running(&outcomes).is_empty() {
            // A pattern without running topics may be about to discover some.
            return poll(admin, request, quiet_period, hold_writes, on_progress, &mut active)
                .await;
        }
        Ok(TopicsOutcome { failures, ..TopicsOutcome::default() })
    };
    let is_interrupted = tokio::select! {
        biased;
        () = cancelled => true,
        () = tokio::time::sleep(timeout) => false,
        outcome = draining => return outcome,
    };
    Ok(OperationError::DrainAbandoned { is_interrupted, waiting_for: active }.into())
}

/// Returns once the source has been quiet, the offsets were copied, and it is still quiet.
async fn poll(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    quiet_period: Option<Duration>,
    hold_writes: &watch::Sender<bool>,
    mut on_progress: Box<dyn FnMut(DrainProgress) + Send>,
    active: &mut Vec<Activity>,
) -> Result<TopicsOutcome> {
    on_progress(DrainProgress::Began);
    let mut drain = Drain { periods: QuietPeriods::new(quiet_period), ..Drain::default() };
    let mut reported = Vec::new();
    let mut reported_at = Instant::now();
    let mut copy_offsets = false;
    let mut forwards_reported = false;
    let mut was_running = false;
    let mut deletions = DeletionCheck::new(request.deletions);
    loop {
        let sent = Instant::now();
        let gap_topics = drain.periods.topics_to_measure();
        let query = if copy_offsets { Query::CopyOffsetsFirst } else { Query::CheckOnly };
        let sampled = sample(admin, request, gap_topics, query, deletions.request(copy_offsets));
        let (mut status, rows) = sampled.await.or_else(failed_sample)?;
        if let Some(failure) = refuse_below_min_isr(&status, &rows) {
            return Ok(failure.into());
        }
        if let Some(question) = deletions.on_status(&mut status) {
            return Ok(question.into());
        }
        let is_running = !rows.iter().all(PartitionRow::has_left_source);
        if was_running && !is_running && !rows.is_empty() && !status.errors.is_empty() {
            return Err(client::Error::Failed(OVERTAKEN.to_owned()));
        }
        was_running |= is_running;
        let mut found = drain.update(&status, &rows, sent, Instant::now());
        let forwards = rows.iter().any(|row| row.forwarding.is_some());
        if forwards && !forwards_reported {
            forwards_reported = true;
            on_progress(DrainProgress::Forwards);
        }
        if found.is_empty() && copy_offsets && forwards {
            *active = vec![Activity::LastForwardedWrites];
            hold_writes.send_replace(true);
            let held_at = Instant::now();
            found = Box::pin(standby::settle(admin, request, &mut drain)).await;
            if !found.is_empty() {
                hold_writes.send_replace(false);
                active.clone_from(&found);
                tokio::time::sleep(held_at.elapsed()).await;
            }
        }
        if found.is_empty() && copy_offsets {
            let notes = drain.notes(forwards).into_iter().chain(deletions.into_note()).collect();
            return Ok(TopicsOutcome { notes, ..TopicsOutcome::default() });
        }
        if found.is_empty() {
            copy_offsets = true;
            *active = vec![Activity::LastOffsetCopy];
            continue;
        }
        // An incomplete copy is repeated. Its errors are not necessarily the source's.
        copy_offsets &= !status.errors.is_empty();
        let copy_errors = status.errors.iter().map(Problem::decode).map(Activity::StepFailed);
        *active = if copy_offsets { copy_errors.collect() } else { found };
        let period = if *active == reported { REPORT_PERIOD_MAX } else { REPORT_PERIOD_MIN };
        if reported_at.elapsed() >= period {
            on_progress(DrainProgress::WaitingFor(active.clone()));
            reported.clone_from(active);
            reported_at = Instant::now();
        }
        let pause = if status.errors.is_empty() { sent.elapsed() } else { RETRY_PAUSE };
        tokio::time::sleep(pause.clamp(PAUSE, RETRY_PAUSE)).await;
    }
}

/// Turns the failure of a [`sample`] into an error of the source, unless the cluster has refused.
fn failed_sample(error: client::Error) -> Result<(SourceStatus, Vec<PartitionRow>)> {
    if error.refusal_code().is_some() {
        return Err(error);
    }
    let errors = vec![Problem::other(format!("{error:#}")).encode()];
    Ok((SourceStatus { errors, ..SourceStatus::default() }, Vec::new()))
}

/// Fails the drain if source partitions are below their minimum ISR. Waiting would not help: they
/// stay so until an operator repairs the source.
fn refuse_below_min_isr(status: &SourceStatus, rows: &[PartitionRow]) -> Option<OperationError> {
    let stopped = stopped_topics(rows);
    let below = status.partitions.iter().filter(|partition| {
        partition.is_min_isr_denied
            || (partition.is_below_min_isr && !stopped.contains(partition.topic_name.as_str()))
    });
    let below: Vec<SourcePartitionStatus> = below.cloned().collect();
    (!below.is_empty()).then_some(OperationError::BelowMinIsr(below))
}

fn stopped_topics(rows: &[PartitionRow]) -> BTreeSet<&str> {
    let stopped = rows.iter().filter(|row| row.partition == 0 && row.is(MirroringState::Stopped));
    stopped.map(|row| row.topic.as_str()).collect()
}

/// The kind of query that [`sample`] sends to the mirror.
#[derive(Clone, Copy)]
enum Query {
    CheckOnly,
    CopyOffsetsFirst,
}

/// The source's status, and the partitions here of the topics to stop.
async fn sample(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    gap_topics: Vec<String>,
    query: Query,
    check: SourceCheck,
) -> Result<(SourceStatus, Vec<PartitionRow>)> {
    let options =
        DescribeMirrorDetailsRequest { write_gap_topics: gap_topics, ..Default::default() };
    let mut rows = admin.describe_with(Some(request.mirror), options).await?.rows;
    let names = select(request.topics, PatternScope::All, &rows)?.names;
    rows.retain(|row| names.binary_search(&row.topic).is_ok() && !row.is_deleted_copy());
    let timeout_ms = match query {
        Query::CheckOnly => CHECK_TIMEOUT_MS.max(check.timeout_ms),
        Query::CopyOffsetsFirst => COPY_TIMEOUT_MS,
    };
    let check = SourceCheck { timeout_ms, include_groups: true, ..check };
    let status = match query {
        Query::CheckOnly => admin.check_source(request, check).await?,
        Query::CopyOffsetsFirst => {
            admin.copy_offsets(request, check, OffsetCopyOccasion::Drain).await?
        }
    };
    Ok((status, rows))
}

/// Decides from successive responses what is still active.
#[derive(Default)]
struct Drain {
    periods: QuietPeriods,
    /// The last complete response, and when the first one arrived.
    last: Option<(SourceStatus, Instant)>,
    /// When each partition was last seen to grow.
    written: BTreeMap<(String, i32), Instant>,
    /// When each group was last seen to commit or have members.
    used: BTreeMap<String, Instant>,
    /// Since when each partition has not followed a deletion at the source.
    undeleted: BTreeMap<(String, i32), Instant>,
}

impl Drain {
    /// Returns what to wait for. The source responded between `sent` and `received`, so a quiet
    /// period counts from one response's arrival to a later request's departure.
    fn update(
        &mut self,
        status: &SourceStatus,
        rows: &[PartitionRow],
        sent: Instant,
        received: Instant,
    ) -> Vec<Activity> {
        if !status.errors.is_empty() {
            let errors = status.errors.iter().map(Problem::decode).map(Activity::SourceError);
            return errors.chain(lagging_followers(status)).collect();
        }
        let first_at = self.record_changes(status, received);
        self.record_deletions(status, rows, received);
        let stopped = stopped_topics(rows);
        let running = || rows.iter().filter(|row| !stopped.contains(row.topic.as_str()));
        self.periods.update(running());
        let periods = &self.periods;
        let is_recent = |time: Instant, period| time > sent || sent - time < period;
        self.used.retain(|_, time| is_recent(*time, periods.shortest()));
        let period = |row: &PartitionRow| periods.of(&row.topic, row.partition);
        let is_written = |row: &PartitionRow| match row.forwarding {
            Some(_) => standby::direct_writers(row, period(row)).next().is_some(),
            None => {
                let written_at = self.written.get(&(row.topic.clone(), row.partition));
                written_at.is_some_and(|time| is_recent(*time, period(row)))
            }
        };
        let mut active = active_partitions(status, rows, |at_source, at_destination| {
            let key = (at_destination.topic.clone(), at_destination.partition);
            let since = self.undeleted.get(&key);
            let is_behind = since.is_some_and(|time| is_recent(*time, DELETION_WAIT_MAX));
            let activity = match &at_destination.forwarding {
                Some(_) if is_written(at_destination) => Some(PartitionActivity::WrittenDirectly),
                Some(forwarding) if is_within(forwarding.observed_ms, period(at_destination)) => {
                    Some(PartitionActivity::NewLeader)
                }
                Some(_) => standby::forwarding_activity(at_source, at_destination),
                None if is_written(at_destination) => Some(PartitionActivity::Written),
                // The last copy of offsets lets it catch up, and waits for that.
                None if at_destination.is_offset_topic => source_activity(at_source),
                None => copy_activity(at_source, at_destination),
            };
            activity.or(is_behind.then_some(PartitionActivity::Behind))
        });
        let writers = running().flat_map(|row| standby::direct_writers(row, period(row)));
        let writers: BTreeSet<_> = writers.collect();
        if !writers.is_empty() {
            active.push(Activity::DirectProducers(writers));
        }
        active.extend(self.used_groups(status));
        let new = status.unmirrored_topics.iter().filter(|topic| topic.awaits_discovery);
        let new: Vec<_> = new.map(|topic| topic.topic_name.clone()).collect();
        if !new.is_empty() {
            active.push(Activity::NewTopics(new));
        }
        active.extend(special_groups(&status.groups));
        let longest = running().map(period).max();
        if is_recent(first_at, longest.unwrap_or(periods.shortest())) || running().any(is_written)
        {
            active.push(Activity::QuietPeriod(periods.longest()));
        }
        active
    }

    /// The groups that have members, and those that were in use within the quiet period.
    fn used_groups(&self, status: &SourceStatus) -> Vec<Activity> {
        let (joined, others): (Vec<String>, Vec<String>) =
            self.used.keys().cloned().partition(|name| {
                status.groups.iter().any(|group| group.has_members && group.group_id == *name)
            });
        group_activities([(GroupActivity::Members, joined), (GroupActivity::RecentlyUsed, others)])
    }

    /// The notes of a drain that has succeeded.
    fn notes(&self, has_held_writes: bool) -> Vec<Note> {
        let mut notes = vec![Note::DrainWaited(self.periods.longest())];
        if has_held_writes {
            notes.push(Note::ForwardedWritesHeld);
        }
        let rare = self.periods.rarely_written();
        if !rare.is_empty() {
            notes.push(Note::RareWrites(rare));
        }
        notes
    }

    /// Notes which partitions have yet to follow a deletion at the source.
    fn record_deletions(&mut self, status: &SourceStatus, rows: &[PartitionRow], now: Instant) {
        let rows: BTreeMap<_, _> =
            rows.iter().map(|row| ((row.topic.as_str(), row.partition), row)).collect();
        let earlier = std::mem::take(&mut self.undeleted);
        for at_source in &status.partitions {
            let row = rows.get(&(at_source.topic_name.as_str(), at_source.partition_index));
            if let Some(row) = row.filter(|row| has_unfetched_deletion(at_source, row)) {
                let key = (row.topic.clone(), row.partition);
                let since = earlier.get(&key).copied().unwrap_or(now);
                self.undeleted.insert(key, since);
            }
        }
    }

    /// Records the writes and commits since the previous response. Returns the time at which the
    /// first response arrived.
    fn record_changes(&mut self, status: &SourceStatus, now: Instant) -> Instant {
        let (last, first_at) = self.last.take().unwrap_or_else(|| (status.clone(), now));
        let before = ends(&last);
        for (key, end) in ends(status) {
            if before.get(&key) != Some(&end) {
                self.written.insert((key.0.to_owned(), key.1), now);
            }
        }
        let before: BTreeMap<_, _> =
            last.groups.iter().map(|group| (&group.group_id, group)).collect();
        for group in &status.groups {
            if group.has_members || before.get(&group.group_id) != Some(&group) {
                self.used.insert(group.group_id.clone(), now);
            }
        }
        self.last = Some((status.clone(), first_at));
        first_at
    }
}

/// The groups that block a drain for a reason that is not obvious to the operator.
fn special_groups(groups: &[SourceGroupStatus]) -> Vec<Activity> {
    let names = |is_selected: fn(&&SourceGroupStatus) -> bool| {
        groups.iter().filter(is_selected).map(|group| group.group_id.clone()).collect()
    };
    let without_offsets =
        names(|group| group.has_members && group.offset_sum < 0 && !group.is_connect);
    group_activities([
        (GroupActivity::PendingOffsets, names(|group| group.has_pending_offsets)),
        (GroupActivity::ConnectWorkers, names(|group| group.is_connect)),
        (GroupActivity::MembersWithoutOffsets, without_offsets),
    ])
}

/// One activity for each reason that applies to some groups.
fn group_activities<const N: usize>(reasons: [(GroupActivity, Vec<String>); N]) -> Vec<Activity> {
    let reasons = reasons.into_iter().filter(|(_, names)| !names.is_empty());
    reasons.map(|(why, names)| Activity::Groups(why, names)).collect()
}

/// A dead broker fails the query for groups, and also keeps the last records of its partitions
/// from being committed. The operator should learn of both.
fn lagging_followers(status: &SourceStatus) -> Option<Activity> {
    let partitions = status.partitions.iter();
    let behind =
        partitions.filter(|at_source| (0..end(at_source)).contains(&at_source.high_watermark));
    let names = behind
        .map(|at_source| TopicPartition::new(&at_source.topic_name, at_source.partition_index));
    let names: Vec<_> = names.collect();
    let why = PartitionActivity::SourceFollowersBehind;
    (!names.is_empty()).then_some(Activity::Partitions(why, names))
}

fn is_within(age_ms: i64, period: Duration) -> bool {
    u128::from(age_ms.unsigned_abs()) < period.as_millis()
}

/// The active partitions, grouped by reason. `judge` decides for those that are MIRRORING and
/// whose end offset the source has reported.
fn active_partitions(
    status: &SourceStatus,
    rows: &[PartitionRow],
    judge: impl Fn(&SourcePartitionStatus, &PartitionRow) -> Option<PartitionActivity>,
) -> Vec<Activity> {
    let mut pairs: BTreeMap<(&str, i32), (Option<_>, Option<_>)> = BTreeMap::new();
    for at_source in &status.partitions {
        pairs.entry((&at_source.topic_name, at_source.partition_index)).or_default().0 =
            Some(at_source);
    }
    for at_destination in rows {
        pairs.entry((&at_destination.topic, at_destination.partition)).or_default().1 =
            Some(at_destination);
    }
    let stopped = stopped_topics(rows);
    let mut active: BTreeMap<PartitionActivity, Vec<TopicPartition>> = BTreeMap::new();
    for (&(topic, partition), &(at_source, at_destination)) in &pairs {
        let why =
            match (at_source.filter(|partition| partition.high_watermark >= 0), at_destination) {
                (_, None) => Some(PartitionActivity::OnlyAtSource),
                (_, Some(row)) if !row.is(MirroringState::Mirroring) => {
                    let state = row.state.to_string();
                    let reason = row.reason.clone();
                    Some(PartitionActivity::NotMirroring { state, reason })
                }
                (_, Some(row))
                    if row.topic_status.problems.contains(&Problem::MayLackTombstones) =>
                {
                    let obstacle = row.reason.clone().filter(Problem::is_obstacle_to_key_repair);
                    Some(PartitionActivity::KeyRepair { obstacle })
                }
                (None, Some(_)) => Some(PartitionActivity::SourceEndUnknown),
                (Some(at_source), Some(row)) => judge(at_source, row),
            };
        if let Some(why) = why.filter(|_| !stopped.contains(topic)) {
            active.entry(why).or_default().push(TopicPartition::new(topic, partition));
        }
    }
    active.into_iter().map(|(why, all)| Activity::Partitions(why, all)).collect()
}

/// Why the copy of a partition that no longer grows is not complete.
fn copy_activity(
    at_source: &SourcePartitionStatus,
    at_destination: &PartitionRow,
) -> Option<PartitionActivity> {
    source_activity(at_source)
        .or((at_destination.destination.high_watermark != Some(at_source.high_watermark))
            .then_some(PartitionActivity::Behind))
}

/// Whether the source has deleted records that the copy has neither deleted nor noted as delayed.
/// The stop would keep them.
fn has_unfetched_deletion(
    at_source: &SourcePartitionStatus,
    at_destination: &PartitionRow,
) -> bool {
    let log = &at_destination.destination;
    let delayed = log.delayed_deletion.as_ref().map_or(0, |delayed| delayed.records);
    let missing = log.gaps.as_ref().map_or(0, |gaps| gaps.offsets);
    let deleted_end = log.end_offset.unwrap_or(0).min(at_source.log_start_offset);
    log.start_offset.is_some_and(|start| start + delayed + missing < deleted_end)
}

/// Why a partition that no longer grows is not final at the source.
fn source_activity(at_source: &SourcePartitionStatus) -> Option<PartitionActivity> {
    // A follower that has died stays in the ISR for a while.
    if at_source.high_watermark < end(at_source) {
        Some(PartitionActivity::SourceFollowersBehind)
    } else {
        (at_source.last_stable_offset < at_source.high_watermark)
            .then_some(PartitionActivity::OpenTransaction)
    }
}

#[cfg(test)]
mod tests;
