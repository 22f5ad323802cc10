//! Finds out whether a mirror's partitions are being copied, since when they are not, and why.

use std::collections::{BTreeMap, BTreeSet};

use super::curable;
use super::facts::{Facts, PartitionFacts};
use super::finding::Finding;
use crate::problem::{List, Problem};
use crate::protection::{Timeline, UnprotectedCause};
use crate::states::{DesiredState, MirroringState};
use crate::sync_step::SyncStep;
use crate::watermarks::awaits_only_transactions;

/// How long a source counts as in use after a write to it was seen.
const IN_USE_FOR_MS: i64 = 600_000;

/// How long a source must be silent to be reported. An unknown lag alone is not enough, because
/// the lag is briefly unknown whenever fetching begins.
const SILENCE_MIN_MS: i64 = crate::describe::LAG_KNOWN_FOR_MS;

/// The phase that a mirror is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyPhase {
    /// Every partition has caught up once, and is being copied from a live source.
    Copying,
    Interrupted,
    FailedOver,
    FailingBack,
}

/// The state of the copy. [`crate::protection::Protection`] explains the fields.
pub(super) struct CopyState {
    pub phase: CopyPhase,
    pub findings: Vec<Finding>,
    pub cause: Option<UnprotectedCause>,
    pub reason: Option<Problem>,
    pub since_ms: Option<i64>,
    pub behind_ms: Option<i64>,
    pub lag: Option<i64>,
}

impl CopyState {
    /// A state without times or lag.
    fn new(
        facts: &Facts<'_>,
        phase: CopyPhase,
        cause: Option<UnprotectedCause>,
        findings: Vec<Finding>,
    ) -> Self {
        let reason = cause.map(|cause| problem_of(cause, facts));
        CopyState { phase, findings, cause, reason, since_ms: None, behind_ms: None, lag: None }
    }
}

/// A partition that is not protected.
struct CopyFault<'a> {
    cause: UnprotectedCause,
    partition: PartitionFacts<'a>,
}

pub(super) fn assess(facts: &Facts<'_>) -> CopyState {
    if facts.partitions.is_empty() {
        let findings = vec![Problem::NoTopics.into()];
        return CopyState::new(
            facts,
            CopyPhase::Interrupted,
            Some(UnprotectedCause::NoTopics),
            findings,
        );
    }
    if facts.partitions.iter().all(PartitionFacts::is_writable) {
        return failed_over(facts);
    }
    let is_source_down = source_problem(facts).is_some();
    let faults: Vec<_> = facts
        .partitions
        .iter()
        .filter_map(|&partition| {
            let cause = partition.cause(is_source_down)?;
            let is_excused = cause == UnprotectedCause::CatchingUp
                && partition.is_held_back()
                && offset_problem(facts).is_some_and(awaits_only_transactions);
            (!is_excused).then_some(CopyFault { cause, partition })
        })
        .collect();
    match faults.iter().map(|fault| fault.cause).min() {
        Some(cause) => interrupted(facts, cause, &faults),
        None => copying(facts),
    }
}

fn copying(facts: &Facts<'_>) -> CopyState {
    // Positions that are held back are as old as the offsets of groups. A long transaction may be
    // why, until the next round has been released after its end.
    let is_wait_ordinary = offset_problem(facts).is_none_or(|problem| {
        awaits_only_transactions(problem) || !problem.is_waiting_for_records()
    });
    let unhindered = mirrored(&facts.partitions)
        .filter(|partition| !(is_wait_ordinary && partition.is_held_back()));
    let behind_ms = unhindered.filter_map(|partition| partition.progress.lag_ms).max();
    let lag = mirrored(&facts.partitions)
        .filter_map(|partition| partition.progress.lag)
        .fold(0, i64::saturating_add);
    let seconds = behind_ms.unwrap_or(0) / 1_000 + 1;
    let problem = if lag == 0 { Problem::CaughtUp } else { Problem::Lagging { lag, seconds } };
    let state = CopyState::new(facts, CopyPhase::Copying, None, vec![problem.into()]);
    CopyState { behind_ms, lag: Some(lag), ..state }
}

/// What the last copy of offsets has reported.
fn offset_problem<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    facts.syncs.iter().find(|sync| sync.step == Some(SyncStep::Groups))?.problem.as_ref()
}

/// `cause` is the first among those of the `faults`.
fn interrupted(facts: &Facts<'_>, cause: UnprotectedCause, faults: &[CopyFault<'_>]) -> CopyState {
    let Facts { timeline, now_ms, .. } = *facts;
    let mut reason = problem_of(cause, facts);
    if cause != UnprotectedCause::SourceDown {
        let affected = faults.iter().filter(|fault| fault.cause == cause);
        let topics: BTreeSet<_> = affected.map(|fault| fault.partition.topic).collect();
        let topics = List::abbreviated(topics.into_iter().map(str::to_owned));
        reason = Problem::CopyInterrupted { cause: reason.into(), topics };
    }
    let ended_ms = faults.iter().filter_map(|fault| fault.partition.ended_ms(timeline)).min();
    let since_ms = timeline.lapsed_ms.or(ended_ms).unwrap_or(now_ms);
    let has_copy = faults.iter().all(|fault| fault.partition.was_complete(timeline));
    let behind_ms = (now_ms - last_complete_ms(&facts.partitions, timeline, since_ms)).max(0);
    CopyState {
        reason: Some(reason),
        since_ms: Some(since_ms),
        behind_ms: has_copy.then_some(behind_ms),
        ..CopyState::new(facts, CopyPhase::Interrupted, Some(cause), fault_findings(facts, faults))
    }
}

/// One finding for each reason why partitions are not being copied, with their topics.
fn fault_findings(facts: &Facts<'_>, faults: &[CopyFault<'_>]) -> Vec<Finding> {
    let written = facts.partitions.iter().filter(|partition| curable::is_written(partition));
    let written: BTreeSet<_> = written.map(|partition| partition.topic).collect();
    let mut affected: BTreeMap<(UnprotectedCause, String), (Problem, BTreeSet<&str>)> =
        BTreeMap::new();
    for CopyFault { cause, partition } in faults {
        let is_separate = matches!(
            cause,
            UnprotectedCause::SourceDown | UnprotectedCause::Offline | UnprotectedCause::DiskFull
        );
        if !is_separate && super::loss::explains(facts, partition.topic) {
            continue;
        }
        let problem =
            curable::special_problem(*cause, partition, written.contains(partition.topic))
                .unwrap_or_else(|| problem_of(*cause, facts));
        let key = (*cause, curable::key(&problem));
        let (_, topics) = affected.entry(key).or_insert((problem, BTreeSet::new()));
        topics.insert(partition.topic);
    }
    let findings = affected.into_iter().filter_map(|((cause, _), (problem, topics))| {
        if cause == UnprotectedCause::SourceDown {
            Some(problem.into())
        } else {
            Finding::about_topics(problem, topics)
        }
    });
    let stopped = faults.iter().filter(|fault| fault.cause == UnprotectedCause::PartlyStopped);
    let returning =
        stopped.map(|fault| fault.partition).filter(|partition| partition.is_failing_back);
    let failback = Finding::about_topics(
        Problem::FailbackInProgress,
        returning.map(|partition| partition.topic),
    );
    failback.into_iter().chain(findings).collect()
}

fn failed_over(facts: &Facts<'_>) -> CopyState {
    let Facts { partitions, timeline, now_ms, .. } = facts;
    let stopped_ms = partitions.iter().filter_map(|partition| partition.stopped_ms).max();
    let recent_write_ms =
        timeline.source_written_ms.filter(|written_ms| now_ms - written_ms < IN_USE_FOR_MS);
    let cause = (recent_write_ms > stopped_ms).then_some(UnprotectedCause::SourceInUse);
    let is_failing_back = partitions.iter().any(|partition| partition.is_failing_back);
    let phase = if is_failing_back { CopyPhase::FailingBack } else { CopyPhase::FailedOver };
    let state = CopyState::new(facts, phase, cause, vec![Problem::AllStopped.into()]);
    CopyState { since_ms: stopped_ms, ..state }
}

/// Why the whole source cannot be used, if it cannot.
fn source_problem<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    let mut problems = facts.mirror_problems.iter();
    problems.find(|problem| {
        matches!(problem, Problem::SourceDown { .. } | Problem::SourceUnusable { .. })
    })
}

fn problem_of(cause: UnprotectedCause, facts: &Facts<'_>) -> Problem {
    match cause {
        UnprotectedCause::NoTopics => Problem::NoTopics,
        UnprotectedCause::Stopping => Problem::FailoverInProgress,
        UnprotectedCause::SourceDown => {
            source_problem(facts).expect("the cause follows from it").clone()
        }
        UnprotectedCause::Failed => Problem::PartitionsFailed,
        UnprotectedCause::Offline => Problem::PartitionsOffline,
        UnprotectedCause::DiskFull => Problem::CopyLacksSpace,
        UnprotectedCause::SourceSilent => Problem::SourceSilent,
        UnprotectedCause::Paused => Problem::TopicsPaused,
        UnprotectedCause::PartlyStopped => Problem::PartlyStopped,
        UnprotectedCause::CatchingUp => Problem::CatchingUp,
        UnprotectedCause::SourceInUse => Problem::SourceInUse,
    }
}

/// When the copy last had all records of the source. If it was lagging, that is before the
/// protection ended at `lapsed_ms`.
fn last_complete_ms(partitions: &[PartitionFacts<'_>], timeline: Timeline, lapsed_ms: i64) -> i64 {
    let may_lag = mirrored(partitions).map(|partition| partition.progress).any(|progress| {
        progress.source_offset.is_none() || progress.source_offset > progress.destination_offset
    });
    match timeline.protected_ms {
        Some(protected_ms) if may_lag => protected_ms.min(lapsed_ms),
        Some(_) | None => lapsed_ms,
    }
}

/// The partitions that have not failed over.
pub(super) fn mirrored<'a>(
    partitions: &[PartitionFacts<'a>],
) -> impl Iterator<Item = PartitionFacts<'a>> {
    partitions.iter().filter(|partition| !partition.is_writable()).copied()
}

impl PartitionFacts<'_> {
    pub(super) fn is_in_state(&self, state: MirroringState) -> bool {
        self.progress.state == Some(state)
    }

    /// Whether it stores positions, and has all of them that may be copied so far.
    fn is_held_back(&self) -> bool {
        self.row.is_at_copy_limit && self.is_in_state(MirroringState::Mirroring)
    }

    fn is_writable(&self) -> bool {
        self.desired == DesiredState::Stopped && self.is_in_state(MirroringState::Stopped)
    }

    /// Why this partition is not protected; `None` if it is, or if it does not count.
    fn cause(&self, is_source_down: bool) -> Option<UnprotectedCause> {
        let progress = self.progress;
        let is_current = self.is_in_state(MirroringState::Mirroring) && progress.lag.is_some();
        Some(match self.desired {
            DesiredState::Stopped if !self.is_writable() => UnprotectedCause::Stopping,
            DesiredState::Stopped if self.is_excluded => return None,
            DesiredState::Stopped => UnprotectedCause::PartlyStopped,
            DesiredState::Paused => UnprotectedCause::Paused,
            DesiredState::Active if is_source_down => UnprotectedCause::SourceDown,
            DesiredState::Active if self.row.outage.cause.is_some() && !is_current => {
                UnprotectedCause::SourceSilent
            }
            DesiredState::Active if self.is_in_state(MirroringState::Failed) => {
                UnprotectedCause::Failed
            }
            DesiredState::Active if progress.destination_offset.is_none() => {
                UnprotectedCause::Offline
            }
            DesiredState::Active if self.lacks_space => UnprotectedCause::DiskFull,
            DesiredState::Active if is_current && !progress.is_incomplete => return None,
            DesiredState::Active if progress.source_offset_age_ms >= Some(SILENCE_MIN_MS) => {
                UnprotectedCause::SourceSilent
            }
            DesiredState::Active => UnprotectedCause::CatchingUp,
        })
    }

    /// When copying ended, if that is known to be earlier than now.
    fn ended_ms(&self, timeline: Timeline) -> Option<i64> {
        match self.desired {
            DesiredState::Stopped => self.stopped_ms.filter(|_| self.is_writable()),
            DesiredState::Paused => None,
            // A leader that has restarted does not know when it last heard from the source.
            DesiredState::Active => self.progress.source_heard_ms.or(timeline.protected_ms),
        }
    }

    /// Whether the copy has ever had all records of the source.
    fn was_complete(&self, timeline: Timeline) -> bool {
        !self.progress.is_incomplete
            && (self.progress.source_offset.is_some() || timeline.protected_ms.is_some())
    }
}

#[cfg(test)]
mod tests;
