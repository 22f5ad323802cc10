//! Makes topics writable, waits until they are, and reports what they lack. A recorded stop
//! continues without this client.

pub mod activity;
pub mod deletions;
mod discovery;
pub mod drain;
pub mod groups;
pub(crate) mod lease;
mod quiet_periods;
pub mod removals;
pub mod report;
pub mod source;
pub mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Error, Result};
use mirror::MirroringState;
use mirror::problem::Problem;
use protocol::messages::StopMirroringRequest;

pub use self::discovery::INCLUDE;
use self::drain::DrainProgress;
use self::groups::GroupCommits;
use self::removals::Removals;
use self::report::StopSummary;
use super::admin::{MirrorAdmin, TopicOutcome, stop_request};
use super::bootstrap::stop_notes;
use super::description::Description;
use super::gaps;
use super::note::{Mode, Note};
use super::outcome::{OperationError, TopicsOutcome, succeeded};
use super::request::TopicRequest;
use super::rows::PartitionRow;
use super::wait::{self, WaitError, WaitOptions, WaitStatus};
use crate::check::{self, Finding, Readiness};

/// The shortest time that a drain waits for more activity, unless the caller chooses one.
pub const QUIET_PERIOD_MIN: Duration = Duration::from_secs(1);

/// How long the source is watched for writes.
const WRITE_WINDOW: Duration = Duration::from_millis(500);

/// The result of a stop, or of its preview.
#[derive(Default)]
pub struct Stopped {
    pub outcome: TopicsOutcome,
    /// The requested topics that were already stopped.
    pub earlier: Vec<String>,
    /// Whether any of the topics had not been stopped before.
    pub has_running_topics: bool,
    /// What the topics lack; `None` unless the operation got that far.
    pub report: Option<StopSummary>,
    /// Whether applications would work here; only in a preview.
    pub readiness: Option<Readiness>,
    /// Why a preview has no `readiness`.
    pub check_error: Option<Error>,
    /// What the last check has found in the way of applications, if the caller has added that.
    pub obstacles: Vec<Finding>,
}

/// Stops topics at once, whether or not the source is alive.
pub async fn run(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    options: WaitOptions<WaitStatus>,
) -> Result<Stopped> {
    Box::pin(stop(admin, request, options, None)).await
}

/// Stops topics once the source is no longer in use, or stops nothing if the drain fails.
pub async fn after_drain(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    quiet_period: Option<Duration>,
    drain_options: WaitOptions<DrainProgress>,
    options: WaitOptions<WaitStatus>,
) -> Result<Stopped> {
    let hold_writes = &tokio::sync::watch::Sender::new(false);
    let work = async {
        let draining = drain::wait(admin, request, quiet_period, hold_writes, drain_options);
        let outcome = Box::pin(draining).await?;
        if !outcome.failures.is_empty() {
            return Ok(Stopped { outcome, ..Stopped::default() });
        }
        Box::pin(stop(admin, request, options, Some(outcome.notes))).await
    };
    lease::hold(admin, request, hold_writes, Box::pin(work)).await
}

/// Stops the topics and sums up. `drain_notes` is `Some` if a drain came first.
async fn stop(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    options: WaitOptions<WaitStatus>,
    drain_notes: Option<Vec<Note>>,
) -> Result<Stopped> {
    let is_drained = drain_notes.is_some();
    // After a drain the source has just been watched, and the clients are waiting.
    let window = if is_drained { Duration::ZERO } else { WRITE_WINDOW };
    let included = discovery::included(admin, request.mirror).await;
    let mut before = source::rows_or_empty(admin, request.mirror).await;
    let outcomes =
        admin.send_stop(StopMirroringRequest { is_drained, ..stop_request(request) }).await?;
    let names = succeeded(&outcomes);
    let mut outcome = discovery::outcome(request, &outcomes, included);
    outcome.notes.extend(drain_notes.unwrap_or_default());
    outcome.notes.extend(deletions::left_out(request, &take_others(&mut before, &outcomes)));
    if names.is_empty() {
        return Ok(Stopped { outcome, ..Stopped::default() });
    }
    let running = running(&outcomes);
    let partitions = before.iter().filter(|row| running.contains(row.topic.as_str())).count();
    let waited = await_writable(admin, request.mirror, &names, partitions, options).await;
    let mut description = match waited {
        Ok(description) => description,
        Err(cause) => {
            outcome.failures.push(OperationError::StopPending(cause));
            return Ok(Stopped { outcome, ..Stopped::default() });
        }
    };
    let earlier = names.iter().copied().filter(|name| !running.contains(name));
    let earlier: Vec<_> = earlier.map(str::to_owned).collect();
    if !earlier.is_empty() {
        outcome.notes.push(Note::AlreadyStopped(earlier.clone()));
        outcome.notes.extend(super::start::notes(&outcomes));
    }
    let names = names.into_iter().collect();
    let (mut source, removals, commits) = tokio::join!(
        source::observe(admin, request, &names, window),
        Removals::count(admin, request.mirror, &names, &running),
        Box::pin(GroupCommits::read(admin))
    );
    source.record_log_ends(&before, &description.rows, &running);
    let is_alive = source.status.heard_ms >= 0;
    let port_notes = stop_notes(admin, request, &description, Mode::Real, is_alive).await;
    outcome.notes.extend(port_notes.into_iter().map(Note::Port));
    let grown = source.remove_moved_ends(&description.rows, &running);
    // The topics were stopped before the drain began, so it had nothing to wait for.
    let was_drain_skipped = is_drained && running.is_empty();
    if was_drain_skipped && !is_alive {
        outcome.failures.push(OperationError::SourceUnavailable);
    }
    add_grown(&mut outcome, grown, &description.rows, was_drain_skipped);
    if is_drained {
        outcome.failures.extend(deletions::remaining_records(&before, &description.rows));
        outcome.notes.extend(deletions::removed_records(&before, &description.rows));
    } else {
        keep_delayed_deletions(&before, &mut description.rows);
    }
    gaps::add_groups(admin, &mut description.rows).await;
    keep_gap_reasons(&before, &mut description.rows);
    let report = StopSummary::new(description, source, removals).with_groups(commits);
    if is_drained && report.source_has_more() {
        outcome.failures.push(OperationError::WrittenAfterDrain);
    }
    Ok(Stopped {
        outcome,
        earlier,
        has_running_topics: !running.is_empty(),
        report: Some(report),
        ..Stopped::default()
    })
}

/// Names the topics that have grown at the source since an earlier stop.
fn add_grown(
    outcome: &mut TopicsOutcome,
    grown: Vec<String>,
    rows: &[PartitionRow],
    was_drain_skipped: bool,
) {
    if grown.is_empty() {
        return;
    }
    if was_drain_skipped && !source::precede_a_drain(&grown, rows) {
        outcome.failures.push(OperationError::SourceAhead(grown));
    } else {
        outcome.notes.push(Note::SourceAhead(grown));
    }
}

/// Removes and returns the partitions of the topics that a stop has passed over.
fn take_others(rows: &mut Vec<PartitionRow>, outcomes: &[TopicOutcome]) -> Vec<PartitionRow> {
    let topics: BTreeSet<_> = outcomes.iter().map(|outcome| &outcome.topic).collect();
    rows.extract_if(.., |row| !topics.contains(&row.topic)).collect()
}

/// A stop cancels the deletions that wait, so only the rows from before it show their records.
fn keep_delayed_deletions(before: &[PartitionRow], rows: &mut [PartitionRow]) {
    let logs: BTreeMap<_, _> =
        before.iter().map(|row| ((row.topic.clone(), row.partition), &row.destination)).collect();
    for row in rows {
        let Some(earlier) = logs.get(&(row.topic.clone(), row.partition)) else { continue };
        let log = &mut row.destination;
        let Some((from, to)) = earlier.start_offset.zip(log.start_offset) else { continue };

        log.delayed_deletion.clone_from(&earlier.delayed_deletion);
        log.delayed_deletion.take_if(|delayed| {
            delayed.records -= to - from;
            delayed.records <= 0
        });
    }
}

/// A gap at the start of a log shows only in its partition's reason, which a stop clears.
fn keep_gap_reasons(before: &[PartitionRow], rows: &mut [PartitionRow]) {
    for earlier in before.iter().filter(|row| matches!(row.reason, Some(Problem::Gap { .. }))) {
        let same = rows
            .iter_mut()
            .find(|row| row.topic == earlier.topic && row.partition == earlier.partition);
        if let Some(row) = same.filter(|row| row.reason.is_none()) {
            row.reason.clone_from(&earlier.reason);
        }
    }
}

/// Previews [`run`], and checks whether applications would work here. Changes nothing.
pub async fn preview(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Result<Stopped> {
    let mut stopped = Box::pin(preview_losses(admin, request)).await?;
    let Some(report) = &stopped.report else { return Ok(stopped) };
    let is_alive = report.source.status.heard_ms >= 0;
    let timeout = if is_alive { check::TIMEOUT } else { Duration::ZERO };
    match admin.check(request.mirror, timeout).await {
        Ok(mut readiness) => {
            if stopped.has_running_topics && !is_alive {
                readiness.source_error = Some(Problem::ComparisonSkipped);
            }
            stopped.readiness = Some(readiness);
        }
        Err(error) => stopped.check_error = Some(error),
    }
    if is_alive && stopped.has_running_topics {
        let found = Box::pin(deletions::preview(admin, request)).await;
        stopped.outcome.notes.extend((!found.is_empty()).then_some(Note::DrainWouldAsk(found)));
    }
    Ok(stopped)
}

/// Like [`preview`], without the mirror's readiness check, which can take long.
pub async fn preview_losses(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Result<Stopped> {
    let outcomes = admin.preview_stop(request).await?;
    let included = discovery::included(admin, request.mirror).await;
    let mut outcome = discovery::outcome(request, &outcomes, included);
    outcome.change = None;
    let names = succeeded(&outcomes);
    let running = running(&outcomes);
    if names.is_empty() {
        return Ok(Stopped { outcome, ..Stopped::default() });
    }
    let (mut source, commits) = tokio::join!(
        source::observe(admin, request, &running, WRITE_WINDOW),
        Box::pin(GroupCommits::read(admin))
    );
    let removals = Removals::count(admin, request.mirror, &running, &running).await;
    let mut description = admin.describe_all(Some(request.mirror)).await?;
    let others = take_others(&mut description.rows, &outcomes);
    outcome.notes.extend(deletions::left_out(request, &others));
    description.rows.retain(|row| running.contains(row.topic.as_str()));
    let is_alive = source.status.heard_ms >= 0;
    let port_notes = stop_notes(admin, request, &description, Mode::Preview, is_alive).await;
    outcome.notes.extend(port_notes.into_iter().map(Note::Port));
    source.compared = source::mirroring(&description.rows);
    gaps::add_groups(admin, &mut description.rows).await;
    let report = StopSummary::new(description, source, removals).with_groups(commits);
    let earlier = names.into_iter().filter(|name| !running.contains(*name));
    let earlier = earlier.map(str::to_owned).collect();
    Ok(Stopped {
        outcome,
        earlier,
        has_running_topics: !running.is_empty(),
        report: Some(report),
        ..Stopped::default()
    })
}

/// The topics that this request stops, without those that were already stopped. The source may
/// have mirrored the latter back, so its end offsets no longer say what they lack.
fn running(outcomes: &[TopicOutcome]) -> BTreeSet<&str> {
    let running = outcomes.iter().filter(|topic| topic.failure.is_none() && !topic.was_stopped);
    running.map(|outcome| outcome.topic.as_str()).collect()
}

/// Describes the topics once all their partitions are STOPPED. `partitions` is the number of those
/// that are being stopped, or 0 if the caller does not know it.
pub async fn await_writable(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: &[&str],
    partitions: usize,
    options: WaitOptions<WaitStatus>,
) -> Result<Description, WaitError> {
    let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
    wait::follow(admin, mirror, topics, partitions, options, |rows: &[PartitionRow]| {
        WaitStatus::of(rows, is_stopped)
    })
    .await
}
