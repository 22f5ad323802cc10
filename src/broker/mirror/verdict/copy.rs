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
            let is_excused =
                cause == UnprotectedCause::CatchingUp && awaits_transaction(facts, &partition);
            (!is_excused).then_some(CopyFault { cause, partition })
        })
        .collect();
    match faults.iter().map(|fault| fault.cause).min() {
        Some(cause) => interrupted(facts, cause, &faults),
        None => copying(facts),
    }
}

fn copying(facts: &Facts<'_>) -> CopyState {
    let unhindered =
        mirrored(&facts.partitions).filter(|partition| !awaits_transaction(facts, partition));
    let behind_ms = unhindered.filter_map(|partition| partition.progress.lag_ms).max();
    let lag = mirrored(&facts.partitions)
        .filter_map(|partition| partition.progress.lag)
        .fold(0, i64::saturating_add);
    let seconds = behind_ms.unwrap_or(0) / 1_000 + 1;
    let problem = if lag == 0 { Problem::CaughtUp } else { Problem::Lagging { lag, seconds } };
    let state = CopyState::new(facts, CopyPhase::Copying, None, vec![problem.into()]);
    CopyState { behind_ms, lag: Some(lag), ..state }
}

/// Whether a partition holds positions, which wait for an open transaction like the offsets of
/// groups. The finding on those says how old they are.
fn awaits_transaction(facts: &Facts<'_>, partition: &PartitionFacts<'_>) -> bool {
    let mut of_groups = facts.syncs.iter().filter(|sync| sync.step == Some(SyncStep::Groups));
    partition.row.is_offset_topic
        && partition.is_in_state(MirroringState::Mirroring)
        && of_groups.any(|sync| sync.problem.as_ref().is_some_and(awaits_only_transactions))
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
mod tests {
    use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;

    use super::DesiredState::{Active, Paused, Stopped};
    use super::*;
    use crate::protection::{Protection, Verdict};
    use crate::standby::backfill::BackfillPhase;
    use crate::verdict::comparison::Comparison;
    use crate::verdict::facts::SyncFacts;
    use crate::verdict::standby::{StandbyFacts, shows_failback};
    use crate::verdict::{Inputs, decide};

    type Row = DescribedMirrorPartition;

    const NOW: i64 = 100_000;
    const DOWN: Problem = Problem::SourceDown { seconds: 9 };

    /// The state of a mirror that has no problems beside those of its copy.
    fn assess(
        partitions: &[PartitionFacts<'_>],
        source_problem: Option<Problem>,
        timeline: Timeline,
        now_ms: i64,
    ) -> Protection {
        let comparison =
            Comparison { time_ms: now_ms, source_can_mirror: false, findings: Vec::new() };
        let facts = Facts {
            now_ms,
            partitions: partitions.to_vec(),
            mirror_problems: source_problem.into_iter().collect(),
            timeline,
            comparison: Some(comparison),
            ..Facts::default()
        };
        decide(&Inputs { facts, standby: StandbyFacts::default() }).protection
    }

    fn row(state: &str) -> Row {
        Row {
            state: state.to_owned(),
            source_offset: 9,
            destination_offset: 7,
            lag: 2,
            lag_ms: 300,
            source_heard_ms: 90_000,
            ..Row::default()
        }
    }

    fn facts(desired: DesiredState, row: &Row) -> PartitionFacts<'_> {
        PartitionFacts {
            topic: "t",
            desired,
            is_excluded: false,
            lacks_space: false,
            stopped_ms: Some(50_000),
            is_failing_back: shows_failback(row),
            progress: row.into(),
            row,
        }
    }

    #[test]
    fn one_partition_that_is_not_copied_ends_the_protection() {
        let good = row("MIRRORING");
        let silent = Row { lag: -1, source_offset_age_ms: 10_000, ..good.clone() };
        for (desired, other, cause, since_ms) in [
            (Paused, row("PAUSED"), UnprotectedCause::Paused, NOW),
            (Stopped, row("STOPPED"), UnprotectedCause::PartlyStopped, 50_000),
            (Stopped, row("STOPPING"), UnprotectedCause::Stopping, NOW),
            (Active, row("FAILED"), UnprotectedCause::Failed, 90_000),
            (Active, row("STOPPED"), UnprotectedCause::CatchingUp, 90_000),
            (Active, silent, UnprotectedCause::SourceSilent, 90_000),
            (
                Active,
                Row { copy_incomplete: true, ..good.clone() },
                UnprotectedCause::CatchingUp,
                90_000,
            ),
            (
                Active,
                Row { destination_offset: -1, ..good.clone() },
                UnprotectedCause::Offline,
                90_000,
            ),
        ] {
            let partitions = [facts(Active, &good), facts(desired, &other)];
            let found = assess(&partitions, None, Timeline::default(), NOW);
            assert_eq!(found.state, Verdict::NotReady);
            assert_eq!((found.cause, found.since_ms), (Some(cause), Some(since_ms)));
        }
        assert_eq!(
            assess(&[], None, Timeline::default(), NOW).cause,
            Some(UnprotectedCause::NoTopics)
        );
    }

    #[test]
    fn stopped_topic_that_is_excluded_does_not_count() {
        let good = row("MIRRORING");
        let stopped = row("STOPPED");
        let excluded = PartitionFacts { is_excluded: true, ..facts(Stopped, &stopped) };
        let found = assess(&[facts(Active, &good), excluded], None, Timeline::default(), NOW);
        assert_eq!(found.state, Verdict::Ready);
        assert_eq!((found.behind_ms, found.lag), (Some(300), Some(2)));
    }

    #[test]
    fn positions_that_wait_for_a_transaction_are_ready_unless_it_is_stuck() {
        let good = row("MIRRORING");
        let held =
            Row { is_offset_topic: true, lag_ms: 360_000, copy_incomplete: true, ..good.clone() };
        let verdict = |cause: Problem| {
            let wait =
                Problem::OffsetsWait { topic: "t".to_owned(), partition: 0, cause: cause.into() };
            let sync = SyncFacts {
                name: String::new(),
                step: Some(SyncStep::Groups),
                last_success_ms: Some(NOW - 360_000),
                errors: 0,
                problem: Some(wait),
            };
            let comparison =
                Comparison { time_ms: NOW, source_can_mirror: false, findings: Vec::new() };
            let facts = Facts {
                now_ms: NOW,
                partitions: vec![facts(Active, &good), facts(Active, &held)],
                syncs: vec![sync],
                comparison: Some(comparison),
                ..Facts::default()
            };
            decide(&Inputs { facts, standby: StandbyFacts::default() }).verdict
        };

        assert_eq!(verdict(Problem::AwaitedInTransaction), Verdict::Ready);
        assert_eq!(verdict(Problem::AwaitedInStuckTransaction), Verdict::NotReady);
    }

    #[test]
    fn beginning_of_an_outage_survives_a_restart() {
        let good = row("MIRRORING");
        let restarted = Row { source_heard_ms: -1, source_offset: -1, lag: -1, ..good.clone() };
        let at =
            |row, problem, timeline, now| assess(&[facts(Active, row)], problem, timeline, now);
        let healthy = at(&good, None, Timeline::default(), 80_000);
        let protected = Timeline::default().after(&healthy, false, 80_000);
        assert_eq!(protected.after(&healthy, false, 85_000), protected, "no record is needed");
        let lapsed = protected.after(&at(&good, Some(DOWN), protected, NOW), false, NOW);
        let later = |timeline| at(&restarted, Some(DOWN), timeline, 900_000);
        assert_eq!(
            (later(lapsed).since_ms, later(lapsed).behind_ms),
            (Some(90_000), Some(820_300))
        );
        assert_eq!(later(protected).since_ms, Some(79_700), "both clusters went down together");
        assert_eq!(later(Timeline::default()).behind_ms, None, "nothing was ever copied");
        assert_eq!(lapsed.after(&healthy, false, NOW).lapsed_ms, None);
    }

    #[test]
    fn lag_still_counts_after_protection_has_ended() {
        let slow = Row { lag_ms: 60_000, ..row("MIRRORING") };
        let seen = assess(&[facts(Active, &slow)], None, Timeline::default(), 90_000);
        let timeline = Timeline::default().after(&seen, false, 90_000);
        let behind_ms = |desired, source_offset| {
            let row = Row { source_offset, lag: -1, lag_ms: -1, ..slow.clone() };
            assess(&[facts(desired, &row)], Some(DOWN), timeline, NOW).behind_ms
        };
        for (desired, source_offset) in [(Active, 9), (Active, -1), (Paused, 9)] {
            assert_eq!(behind_ms(desired, source_offset), Some(70_000));
        }
        assert_eq!(behind_ms(Active, 7), Some(10_000), "it caught up just in time");
    }

    #[test]
    fn failover_ignores_a_dead_source_but_not_one_that_is_written_to() {
        let stopped = row("STOPPED");
        let at = |timeline, now| assess(&[facts(Stopped, &stopped)], Some(DOWN), timeline, now);
        let over = at(Timeline::default(), NOW);
        assert_eq!(over.state, Verdict::FailedOver);
        assert_eq!((over.cause, over.since_ms), (None, Some(50_000)));
        let written = Timeline::default().after(&over, true, NOW);
        assert_eq!(at(written, NOW).cause, Some(UnprotectedCause::SourceInUse));
        assert_eq!(at(written, NOW + IN_USE_FOR_MS).cause, None);
    }

    #[test]
    fn abandoned_backfill_is_a_failover() {
        let abandoned = Row { backfill_phase: BackfillPhase::Abandoned.code(), ..row("STOPPED") };
        let protection = assess(&[facts(Stopped, &abandoned)], None, Timeline::default(), NOW);
        assert_eq!(protection.state, Verdict::FailedOver);
    }

    #[test]
    fn backfill_of_one_partition_is_a_failback_until_the_next_start() {
        let stopped = row("STOPPED");
        for phase in [BackfillPhase::Writable, BackfillPhase::ReadOnly] {
            let backfilled = Row { backfill_phase: phase.code(), ..stopped.clone() };
            let state = |desired| {
                let partitions = [facts(desired, &backfilled), facts(desired, &stopped)];
                assess(&partitions, None, Timeline::default(), NOW).state
            };
            assert_eq!((state(Stopped), state(Active)), (Verdict::FailingBack, Verdict::NotReady));
        }
    }

    #[test]
    fn blocker_of_a_check_does_not_interrupt_the_timeline() {
        let good = row("MIRRORING");
        let copying = assess(&[facts(Active, &good)], None, Timeline::default(), NOW);
        let blocked = Protection { state: Verdict::NotReady, ..copying.clone() };
        let after = |seen: &Protection| Timeline::default().after(seen, false, NOW);
        assert_eq!(after(&blocked), after(&copying));
    }
}
