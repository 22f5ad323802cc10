//! Tests the state of a copy, through the whole verdict.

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
fn positions_that_wait_for_a_transaction_are_ready_only_if_it_is_running() {
    let good = row("MIRRORING");
    let verdict = |cause: Problem, is_at_copy_limit| {
        let held =
            Row { is_at_copy_limit, lag_ms: 360_000, copy_incomplete: true, ..good.clone() };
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

    assert_eq!(verdict(Problem::AwaitedInRunningTransaction, true), Verdict::Ready);
    assert_eq!(verdict(Problem::AwaitedInRunningTransaction, false), Verdict::NotReady);
    assert_eq!(verdict(Problem::AwaitedInTransaction, true), Verdict::NotReady);
}

#[test]
fn beginning_of_an_outage_survives_a_restart() {
    let good = row("MIRRORING");
    let restarted = Row { source_heard_ms: -1, source_offset: -1, lag: -1, ..good.clone() };
    let at = |row, problem, timeline, now| assess(&[facts(Active, row)], problem, timeline, now);
    let healthy = at(&good, None, Timeline::default(), 80_000);
    let protected = Timeline::default().after(&healthy, false, 80_000);
    assert_eq!(protected.after(&healthy, false, 85_000), protected, "no record is needed");
    let lapsed = protected.after(&at(&good, Some(DOWN), protected, NOW), false, NOW);
    let later = |timeline| at(&restarted, Some(DOWN), timeline, 900_000);
    assert_eq!((later(lapsed).since_ms, later(lapsed).behind_ms), (Some(90_000), Some(820_300)));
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
