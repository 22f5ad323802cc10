//! Tests of the losses and warnings that a stop reports.

use mirror::problem::Clusters;
use operations::description::Description;
use operations::rows::{Retries, row};
use operations::stop::source::{StopObservation, mirroring};
use protocol::messages::check_mirror_source_response::{SourcePartitionStatus, SourceStatus};
use protocol::messages::count_stop_removals_response::{
    AbortedMirrorTransaction, PartitionRemoval, StopRemovals, TornTransaction,
};

use super::*;
use crate::line::printed;

fn stopped(lag: i64) -> PartitionRow {
    row("a", 0, lag).with(|row| {
        row.state = MirroringState::Stopped.into();
        row.stop.last_mirrored_offset = (lag < 100).then_some(99 - lag);
        row.source.heard_ms = Some(1_798_059_845_000);
    })
}

fn source(ends: &[i64]) -> StopObservation {
    let partitions = ends.iter().zip(0..).map(|(end, partition_index)| SourcePartitionStatus {
        topic_name: "a".to_owned(),
        partition_index,
        high_watermark: *end,
        last_stable_offset: *end,
        log_start_offset: 0,
        ..SourcePartitionStatus::default()
    });
    let status =
        SourceStatus { heard_ms: 0, partitions: partitions.collect(), ..Default::default() };
    StopObservation {
        status,
        compared: mirroring(&[row("a", 0, 0)]),
        ..StopObservation::default()
    }
}

/// The topic's loss, and all sentences.
fn report(row: PartitionRow, source: &StopObservation) -> (String, String) {
    report_with(row, source, counted(PartitionRemoval::default()))
}

fn counted(partition: PartitionRemoval) -> StopRemovals {
    let partitions = vec![PartitionRemoval { topic_name: "a".to_owned(), ..partition }];
    StopRemovals { partitions, ..StopRemovals::default() }
}

fn report_with(
    row: PartitionRow,
    source: &StopObservation,
    found: StopRemovals,
) -> (String, String) {
    let removals = Removals::from(found);
    let description = Description { rows: vec![row], ..Description::default() };
    let report = StopSummary::new(description, source.clone(), removals);
    let lost = report.topics().next().unwrap().1.to_string();
    let notices = [details(&report), loss_warnings(&report), warnings(&report)].concat();
    let for_standby = printed(&notices, Clusters::STANDBY).concat();
    assert!(
        !for_standby.contains("source") && !for_standby.contains("destination"),
        "{for_standby}"
    );
    (lost, printed(&notices, Clusters::MIRROR).join("\n"))
}

#[test]
fn loss_without_the_source_is_a_timestamped_lower_bound() {
    let (lost, text) = report(stopped(0), &StopObservation::default());
    assert_eq!(lost, "at least 0");
    assert!(text.contains("responded at 2026-12-23T21:04:05Z"), "{text}");
    assert_eq!(report(stopped(7), &source(&[-1])).0, "at least 7");
}

#[test]
fn counted_records_do_not_hide_that_the_newest_may_be_missing() {
    let summary = |rows, source| {
        let description = Description { rows, ..Description::default() };
        StopSummary::new(description, source, counted(PartitionRemoval::default()).into())
    };
    let other = PartitionRow { topic: "b".to_owned(), ..stopped(1) };
    let report = summary(vec![stopped(0), other], StopObservation::default());
    let text = overview(&report, Clusters::MIRROR);
    assert!(text.contains("in b. It may also lack the newest records in a, b."), "{text}");
    assert_eq!([&table(&report)[1][4], &table(&report)[2][4]], ["?", "at least 1"]);
    assert!(forecast(&report)[0].contains("an unknown number of records"));

    let text = overview(&summary(vec![stopped(0)], source(&[600])), Clusters::MIRROR);
    assert!(text.ends_with("It lacks 500 records of the source, in a."), "{text}");
}

#[test]
fn loss_is_exact_only_with_a_fresh_and_stable_source_end_offset() {
    assert_eq!(report(stopped(0), &source(&[600])).0, "500");
    let growing = StopObservation { growing: ["a".to_owned()].into(), ..source(&[600]) };
    assert_eq!(report(stopped(0), &growing).0, "at least 500");
    let unconfirmed = StopObservation { is_unconfirmed: true, ..source(&[600]) };
    assert_eq!(report(stopped(0), &unconfirmed).0, "at least 500");
    assert_eq!(report(stopped(0), &source(&[40])).0, "?", "the source has lost records");
}

#[test]
fn loss_is_a_lower_bound_unless_the_partition_was_mirroring() {
    for state in ["PAUSED", "FAILED"] {
        let before = [PartitionRow { state: state.into(), ..row("a", 0, 0) }];
        let seen = StopObservation { compared: mirroring(&before), ..source(&[100]) };
        assert_eq!(report(before[0].clone(), &seen).0, "at least 0");
        assert_eq!(report(stopped(0), &seen).0, "at least 0");
    }
}

#[test]
fn stop_while_preparing_does_not_count_records_that_were_taken_to_the_source() {
    let lost = |state: &str, log_end: i64, mut seen: StopObservation| {
        let before = row("a", 0, 0).with(|row| {
            row.state = state.into();
            row.destination.end_offset = Some(log_end);
        });
        let after = stopped(0).with(|row| {
            row.destination.end_offset = Some(log_end + 1);
            row.source.end_offset = Some(212);
            row.lag = Some(112);
        });
        seen.record_log_ends(&[before], std::slice::from_ref(&after), &["a"].into());
        report(after, &seen)
    };
    for seen in [source(&[212]), StopObservation::default()] {
        let (count, text) = lost("PREPARING", 202, seen.clone());
        assert!(count == "at least 10" && text.contains("102 offsets after"), "{count}: {text}");
        let (count, text) = lost("PAUSED", 100, seen);
        assert!(count == "at least 112" && !text.contains("offsets after"), "{count}: {text}");
    }
}

#[test]
fn offset_to_rewind_to_is_given_unless_everything_was_copied() {
    let rewind = |row, source| {
        let description = Description { rows: vec![row], ..Description::default() };
        let report = StopSummary::new(description, source, StopRemovals::default().into());
        let offset = report.json()["partitions"][0]["rewindOffset"].as_i64();
        let text = printed(&details(&report), Clusters::MIRROR).concat();
        assert!(offset.is_none_or(|to| text.ends_with(&format!("rewind a-0 to {to}"))), "{text}");
        assert_eq!(text.contains("rewind"), offset.is_some(), "{text}");
        offset
    };
    assert_eq!(rewind(stopped(0), source(&[100])), None);
    assert_eq!(rewind(stopped(7), source(&[100])), Some(93));
    assert_eq!(rewind(stopped(0), StopObservation::default()), Some(100));
    let empty = stopped(100).with(|row| {
        row.stop.last_mirror_epoch = None;
        row.destination.start_offset = Some(80);
    });
    assert_eq!(rewind(empty, source(&[100])), Some(80));
    assert!(report(stopped(0), &source(&[100, 8])).1.contains("rewind a-1 to 0\n"));
}

#[test]
fn partitions_that_only_the_source_has_count_as_lost() {
    let (lost, text) = report(stopped(0), &source(&[100, 8]));
    assert_eq!(lost, "8");
    assert!(text.contains("only at the source: a 1"), "{text}");
}

#[test]
fn incomplete_first_copy_is_a_warning_but_a_local_log_is_not() {
    let unfetched = stopped(100).with(|row| {
        row.source.end_offset = None;
        row.lag = None;
        row.stop.last_mirror_epoch = None;
    });
    let (lost, text) = report(unfetched.clone(), &StopObservation::default());
    assert!(lost == "?" && text.contains("is empty on the destination"), "{text}");
    let (_, text) =
        report(stopped(7).with(|row| row.destination.copy_incomplete = true), &source(&[100]));
    assert!(text.contains("before its first copy was complete"), "{text}");
    let (lost, text) = report(PartitionRow { lag: Some(0), ..unfetched }, &source(&[100]));
    assert!(lost == "?" && !text.contains("Warning"), "{text}");
}

#[test]
fn loss_after_a_permanent_failure_is_a_lower_bound_with_the_reason() {
    for state in ["FAILED", "STOPPED"] {
        let reason = Some(Problem::other("the logs differ"));
        let row =
            PartitionRow { state: state.into(), retries: Retries::Never, reason, ..stopped(0) };
        let (lost, text) = report(row, &source(&[100]));
        assert!(lost == "at least 0" && text.contains("the logs differ"), "{lost}: {text}");
    }
}

#[test]
fn truncated_and_deleted_records_are_named() {
    let row = stopped(0).with(|row| {
        row.destination.records_truncated = 50;
        row.destination.start_offset = Some(80);
    });
    let (_, text) = report(row, &source(&[100]));
    assert!(text.contains("truncated 50 records"), "{text}");
    assert!(text.contains("older records that were deleted on the destination"), "{text}");
    let (_, text) = report(stopped(0), &source(&[100]));
    assert!(!text.contains("truncated") && !text.contains("older"), "{text}");
}

#[test]
fn aborted_records_count_as_lost_and_are_exact_only_if_all_were_found() {
    let lost = |recorded: &[i64], is_minimum| {
        let producer_id = 7;
        let records = 1_000;
        let aborted_transactions = vec![AbortedMirrorTransaction {
            producer_id,
            records,
            is_minimum,
            ..Default::default()
        }];
        let found = counted(PartitionRemoval { aborted_transactions, ..Default::default() });
        let row = stopped(0).with(|row| row.stop.aborted_producers = recorded.to_vec());
        report_with(row, &source(&[101]), found).0
    };
    assert_eq!(lost(&[7], false), "1001");
    assert_eq!(lost(&[7], true), "at least 1001");
    assert_eq!(lost(&[7, 8], false), "at least 1001");
    let failed =
        StopRemovals { errors: vec![Problem::other("no leader").encode()], ..Default::default() };
    let (lost, text) = report_with(stopped(0), &source(&[101]), failed);
    assert!(lost == "at least 1" && text.contains("summary: no leader"), "{lost}: {text}");
}

#[test]
fn expired_records_and_torn_transactions_are_warnings() {
    let torn = |producer_id, is_certain, committed_in: &str| TornTransaction {
        producer_id,
        is_certain,
        committed_in: committed_in.to_owned(),
        aborted_in: vec!["a-0".to_owned()],
    };
    let found = StopRemovals {
        torn_transactions: vec![torn(7, true, "b-1"), torn(8, false, "a-1"), torn(7, true, "a-1")],
        ..counted(PartitionRemoval { records_expired: 40, ..Default::default() })
    };
    let (lost, text) = report_with(stopped(0), &source(&[100]), found);
    assert_eq!(lost, "0");
    for expected in [
        "deletes 40 old records",
        "id 7 is torn by the failover: committed in a-1, b-1, and aborted in a-0.",
        "id 8 may be torn",
    ] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn records_that_the_source_has_deleted_are_named_unless_retention_deletes_them() {
    let text = |records_expired| {
        let row = row("a", 0, 0).with(|row| {
            row.destination.start_offset = Some(10);
            row.destination.delayed_deletion.get_or_insert_default().records = 4;
        });
        let found = counted(PartitionRemoval { records_expired, ..Default::default() });
        report_with(row, &StopObservation::default(), found).1
    };
    assert!(text(3).contains("a-0 below offset 14."), "{}", text(3));
    assert!(!text(4).contains("below offset"), "{}", text(4));
}

#[test]
fn growth_of_the_source_is_no_warning_while_writes_are_forwarded() {
    let growing = StopObservation { growing: ["a".to_owned()].into(), ..source(&[600]) };
    let mut row = row("a", 0, 0);
    assert!(report(row.clone(), &growing).1.contains("Move its producers"));
    row.forwarding.get_or_insert_default().is_enabled = true;
    assert!(!report(row, &growing).1.contains("Move its producers"));
}

#[test]
fn aborted_producers_are_named() {
    let row = stopped(0).with(|row| row.stop.aborted_producers = vec![4002, 4001]);
    assert!(report(row, &source(&[100])).1.contains("producer ids 4001, 4002"));
}

#[test]
fn source_without_a_response_is_reported_once_as_either_slow_or_failed() {
    let codes = |error: Problem, is_unconfirmed| {
        let status = SourceStatus { errors: vec![error.encode()], ..Default::default() };
        let source = StopObservation { status, is_unconfirmed, ..StopObservation::default() };
        let report = StopSummary::new(Description::default(), source, Removals::default());
        details(&report).iter().map(|detail| detail.code().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(codes(Problem::SourceTimedOut, true), ["source-too-slow"]);
    assert_eq!(codes(Problem::SourceUnreachable, false), ["source-not-checked"]);
}
