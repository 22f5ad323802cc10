//! Compares logs that are lists of records, with chunks of two batches.

use proptest::prelude::*;
use protocol::batch::BatchBuilder;
use protocol::control::{EndTransactionMarker, end_transaction_marker};
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};

use super::*;

/// A record in a batch of its own. It has an outcome if it is transactional.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    key: u8,
    has_value: bool,
    outcome: Option<Outcome>,
}

/// The keys of the entries that stand for markers.
const COMMIT: u8 = b'|';
const ABORT: u8 = b'!';

type Log = BTreeMap<i64, Entry>;

/// One character for each offset: a letter is a value, its capital a tombstone, a dot a hole.
fn log(text: &str) -> Log {
    let records = (0..).zip(text.bytes()).filter(|(_, letter)| *letter != b'.');
    let entry = |letter: u8| Entry {
        key: letter.to_ascii_lowercase(),
        has_value: letter.is_ascii_lowercase(),
        outcome: None,
    };
    records.map(|(offset, letter)| (offset, entry(letter))).collect()
}

fn batch_of(offset: i64, entry: Entry) -> Vec<u8> {
    let producer_id = ProducerId(1);
    let producer_epoch = ProducerEpoch(0);
    let timestamp = TimestampMs(1);

    let batch = if [COMMIT, ABORT].contains(&entry.key) {
        let end = if entry.key == COMMIT { TransactionEnd::Commit } else { TransactionEnd::Abort };
        end_transaction_marker(&EndTransactionMarker {
            end,
            producer_id,
            producer_epoch,
            coordinator_epoch: 0,
            timestamp,
        })
    } else {
        let mut batch = BatchBuilder::new();
        if entry.outcome.is_some() {
            batch = batch.producer(producer_id, producer_epoch, Sequence(0)).transactional();
        }
        batch
            .record(timestamp, Some(&[entry.key]), entry.has_value.then_some(&b"value"[..]))
            .build()
    };
    [&offset.to_be_bytes()[..], &batch[8..]].concat()
}

fn chunk(log: &Log, from: Offset) -> Bytes {
    let batches = log.range(from.0..).take(2).map(|(offset, entry)| batch_of(*offset, *entry));
    batches.flatten().collect::<Vec<u8>>().into()
}

/// The log, in which the records at these offsets are transactional.
fn with_outcome(text: &str, offsets: &[i64], outcome: Outcome) -> Log {
    let mut log = log(text);
    for (_, entry) in log.iter_mut().filter(|(offset, _)| offsets.contains(offset)) {
        entry.outcome = Some(outcome);
    }
    log
}

fn end(log: &Log) -> Offset {
    Offset(log.keys().last().map_or(0, |last| last + 1))
}

/// How a comparison has ended.
#[derive(Debug, PartialEq, Eq)]
enum Ending {
    Removed(Vec<i64>),
    Lost(i64),
    Pending(i64),
}

use Ending::{Lost, Pending, Removed};

fn repair(own: &mut Log, other: &Log) -> Ending {
    run(MissedOffsets::default(), 100, own, |_| other.clone()).0
}

/// `other` returns the other log after a number of reads. Also returns how many batches were read.
fn run(
    missed: MissedOffsets,
    entries_max: usize,
    own: &mut Log,
    other: impl Fn(usize) -> Log,
) -> (Ending, usize) {
    let space = SortSpace::for_test(entries_max);
    let offsets = Offset::ZERO..end(&other(0));
    drive(KeyComparison::new(Reference::Source, Offset::ZERO, offsets, missed, space), own, other)
}

fn drive(
    mut comparison: KeyComparison,
    own: &mut Log,
    other: impl Fn(usize) -> Log,
) -> (Ending, usize) {
    let mut removed = Vec::new();
    let mut other_reads = 0;
    let mut own_reads = 0;

    let ending = loop {
        match comparison.next_step() {
            Ok(ComparisonStep::ReadOwn(from)) => {
                let outcome = |header: &BatchHeader| {
                    own[&header.base_offset.0].outcome.unwrap_or(Outcome::Committed)
                };
                comparison.on_own(chunk(own, from), outcome).unwrap();
                own_reads += 1;
            }
            Ok(ComparisonStep::ReadOther(from)) => {
                let log = other(other_reads);
                comparison.on_other(chunk(&log, from), end(&log)).unwrap();
                other_reads += 1;
            }
            Ok(ComparisonStep::CatchUp) => {
                let offsets = Offset::ZERO..end(&other(other_reads));
                comparison.on_caught_up(offsets, TimestampMs(200)).unwrap();
            }
            Ok(ComparisonStep::Continue) => {}
            Ok(ComparisonStep::Remove(offsets)) => {
                own.retain(|offset, _| !offsets.contains(&Offset(*offset)));
                removed.extend(offsets.iter().map(|offset| offset.0));
            }
            Ok(ComparisonStep::Lost(offset)) => break Lost(offset.0),
            Ok(ComparisonStep::Done) => break Removed(removed),
            Err(ComparisonError::Pending(offset)) => break Pending(offset.0),
            Err(error) => panic!("{error}"),
        }
    };
    (ending, 2 * (own_reads + other_reads))
}

/// The offset of each key's value.
fn table(log: &Log) -> BTreeMap<u8, i64> {
    let mut table = BTreeMap::new();
    for (offset, entry) in log {
        if entry.has_value {
            table.insert(entry.key, *offset);
        } else {
            table.remove(&entry.key);
        }
    }
    table
}

#[test]
fn only_the_records_of_deleted_keys_are_removed() {
    let cases = [
        ("equal logs", "abc", "abc", Removed(vec![])),
        ("a superseded value", "abac", ".bac", Removed(vec![])),
        ("an expired tombstone that was copied", "abAc", ".b.c", Removed(vec![])),
        ("a copy that is more compacted", ".bac", "abac", Removed(vec![])),
        ("a missed tombstone", "abab.c", "...b.c", Removed(vec![0, 2])),
        ("a key that was written again", "ab.ac", ".b.ac", Removed(vec![])),
        ("more missing keys than holes", "abc.d", "..c.d", Lost(0)),
        ("a hole only before the missing key", "a.bc", "a..c", Lost(2)),
        ("another record at an offset", "ab.c", "ax.c", Lost(1)),
        ("a tombstone that the source has lost", "abcAce", "ab..ce", Lost(3)),
    ];

    for (name, own, other, expected) in cases {
        assert_eq!(repair(&mut log(own), &log(other)), expected, "{name}");
    }
}

#[test]
fn key_is_removed_if_a_replica_that_has_not_compacted_shows_the_missed_tombstone() {
    // That needs no hole in which a tombstone can have expired.
    let missed = MissedOffsets { retention_ms: -1, ..MissedOffsets::default() };
    let (ending, _) = run(missed, 100, &mut log("aba.c"), |_| log("abaAc"));
    assert_eq!(ending, Removed(vec![0, 2]));
}

#[test]
fn hole_explains_a_missing_key_only_if_it_is_new_and_its_tombstone_can_have_expired() {
    // The records were written 199 ms ago.
    let cases = [
        ("a long outage", 2, 100, Removed(vec![0, 1])),
        ("a short outage", 2, 1000, Lost(0)),
        ("tombstones that never expire", 2, -1, Lost(0)),
        ("a hole from before the last comparison", 3, 100, Lost(0)),
        ("no new hole", 4, 100, Lost(0)),
    ];

    for (name, from, retention_ms, expected) in cases {
        let missed = MissedOffsets { from: Offset(from), retention_ms, seen_end: None };
        assert_eq!(run(missed, 100, &mut log("ab..c"), |_| log("....c")).0, expected, "{name}");
    }
}

#[test]
fn holes_after_an_old_record_are_young_if_the_source_ended_before_them_lately() {
    for (seen_at, expected) in [(190, Lost(0)), (50, Removed(vec![0, 1]))] {
        let seen_end = Some((Offset(2), TimestampMs(seen_at)));
        let missed = MissedOffsets { from: Offset::ZERO, retention_ms: 100, seen_end };
        assert_eq!(run(missed, 100, &mut log("ab..c"), |_| log("....c")).0, expected);
    }
}

#[test]
fn transactional_records_share_a_hole_only_if_their_marker_may_have_been_there() {
    use Outcome::{Committed, Unmarked};
    // The records at the offsets 0 and 1 are transactional.
    let cases = [
        ("a hole before the marker", "ab.|c", Committed, "...|c", Removed(vec![0, 1])),
        ("one hole after the marker", "ab|.c", Committed, "..|.c", Lost(0)),
        ("two holes after the marker", "ab|..c", Committed, "..|..c", Removed(vec![0, 1])),
        ("tombstones that have expired", "AB|c", Committed, "..|c", Removed(vec![])),
        ("an expired marker", "ab.c", Unmarked, "...c", Removed(vec![0, 1])),
        ("a lost marker", "a..c", Unmarked, "a..c", Lost(0)),
        ("an abort that the source still has", "ab.|c", Committed, "ab!|c", Removed(vec![0, 1])),
    ];

    for (name, own, outcome, other, expected) in cases {
        let other = with_outcome(other, &[0, 1], outcome);
        assert_eq!(repair(&mut with_outcome(own, &[0, 1], outcome), &other), expected, "{name}");
    }
}

#[test]
fn key_is_kept_if_its_newer_records_are_compacted_while_the_source_is_read() {
    // Each read finds the first key's value compacted, in favour of one beyond the previous end.
    let sources = [".bc.a", ".bc..da", ".bc..d.ea"];
    let source = |reads: usize| log(sources[reads.min(2)]);
    // A short retention makes the holes look like tombstones, and with a long one the key looks
    // lost.
    for retention_ms in [100, 1000] {
        let missed = MissedOffsets { retention_ms, ..MissedOffsets::default() };
        assert_eq!(run(missed, 100, &mut log("abc..d.ea"), source).0, Removed(vec![]));
    }
}

#[test]
fn comparison_of_a_growing_log_ends_with_the_first_response_that_reaches_its_end() {
    // The deleted key returns later, so a comparison that went on would remove nothing.
    let source = |reads| log(if reads == 0 { ".b.c" } else { ".b.cda" });
    let (ending, _) = run(MissedOffsets::default(), 100, &mut log("ab.cda"), source);
    assert_eq!(ending, Removed(vec![0]));
}

#[test]
fn transactions_count_as_they_have_ended_in_the_copy() {
    use Outcome::{Aborted, Committed, Unmarked};
    // The record at offset 1 is transactional.
    let cases = [
        ("aborted on both sides", "aa.c", Aborted, "a..c", vec![]),
        ("a value whose abort was missed", "aa.c", Committed, "a..c", vec![1]),
        ("a tombstone whose abort was missed", "aA.c", Committed, "a..c", vec![1]),
        ("a committed tombstone that has expired", "aA.c", Committed, "...c", vec![]),
        ("an aborted value of a deleted key", "aa.c", Aborted, "...c", vec![0]),
        ("a tombstone whose commit was missed", "aA.c", Unmarked, "...c", vec![0, 1]),
    ];

    for (name, own, outcome, other, expected) in cases {
        let mut own = with_outcome(own, &[1], outcome);
        assert_eq!(repair(&mut own, &log(other)), Removed(expected), "{name}");
    }
}

#[test]
fn only_committed_records_of_the_source_count() {
    use Outcome::{Aborted, Committed, Open};
    // The record at offset 2 is transactional.
    let cases = [
        ("a committed tombstone", "ab..c", Committed, "abA|c", Removed(vec![0])),
        ("an aborted tombstone", "ab..c", Aborted, "abA!c", Removed(vec![])),
        ("an open tombstone", "abA", Open, "abA", Removed(vec![])),
        ("an aborted value of a deleted key", "a.a!", Aborted, "..a!", Removed(vec![0])),
        ("an open value of a deleted key", "a.a", Open, "..a", Pending(0)),
        ("a commit after the read", "aba|", Committed, "aba", Removed(vec![])),
    ];

    for (name, own, outcome, other, expected) in cases {
        let other = with_outcome(other, &[2], outcome);
        assert_eq!(repair(&mut with_outcome(own, &[2], outcome), &other), expected, "{name}");
    }
}

#[test]
fn marker_that_expires_during_the_read_does_not_commit_an_aborted_tombstone() {
    let source =
        |reads| with_outcome(if reads == 0 { "aA!|c" } else { "a..|c" }, &[1], Outcome::Open);
    let (ending, _) = run(MissedOffsets::default(), 100, &mut log("a..|c"), source);
    assert_eq!(ending, Removed(vec![]));
}

#[test]
fn logs_are_read_equally_often_however_few_keys_fit_into_memory() {
    let own = log(&format!("abcdefghijklmnopqrstuvwxy{}z", ".".repeat(25)));
    let source = log(&format!("{}z", ".".repeat(50)));
    let with_memory =
        |entries| run(MissedOffsets::default(), entries, &mut own.clone(), |_| source.clone());

    let (ending, batches) = with_memory(2);
    assert_eq!(ending, Removed((0..25).collect()));
    assert_eq!(batches, with_memory(100).1);
}

#[test]
fn empty_response_does_not_count_as_a_gap() {
    let offsets = Offset::ZERO..Offset(1);
    let missed = MissedOffsets::default();
    let space = SortSpace::for_test(100);
    let mut comparison =
        KeyComparison::new(Reference::Source, Offset::ZERO, offsets, missed, space);
    assert!(comparison.on_other(Bytes::new(), Offset(1)).is_err());
    assert!(comparison.on_other(chunk(&log("a"), Offset::ZERO), Offset(-1)).is_err());
}

proptest! {
    /// The copy's holes and the compared log come from replicas that have compacted differently.
    #[test]
    fn repaired_copy_has_the_keys_of_its_source(
        text in "[a-fA-F]{1,40}",
        outage in 0..40_i64,
        copied_compaction in 0..40_i64,
        compared_compaction in 0..40_i64,
        entries_max in 1..8_usize,
    ) {
        let written = log(&format!("{text}z"));
        let values = table(&written);
        let compacted_to = |end: i64| {
            let mut log = written.clone();
            log.retain(|offset, entry| *offset >= end || values.get(&entry.key) == Some(offset));
            log
        };
        let copied = compacted_to(copied_compaction);
        let mut copy = written.clone();
        copy.retain(|offset, _| *offset < outage || copied.contains_key(offset));
        let differs = table(&copy) != values;

        let source = |_| compacted_to(compared_compaction);
        let (ending, _) = run(MissedOffsets::default(), entries_max, &mut copy, source);

        prop_assert_eq!(table(&copy), values.clone());
        prop_assert_eq!(ending != Removed(vec![]), differs);
    }
}

#[test]
fn doubted_source_must_have_every_key_behind_the_last_shared_record() {
    let cases = [
        ("newer values", "abcd", "ab..cd", None),
        ("a tombstone", "abcd", "ab..cD", None),
        ("a deletion among the shared records", "abcd", ".b..cd", None),
        ("a lost key", "abcd", "ab..ce", Some(3)),
        ("a lost key before a hole", "abc..d", "ab....d", Some(2)),
        ("a lost value", "abca", "ab..ce", Some(3)),
        ("a lost tombstone", "abcA", "ab..ce", Some(3)),
    ];

    for (name, own, other, expected) in cases {
        let other = log(other);
        let comparison = KeyComparison::new(
            Reference::DoubtedSource,
            Offset::ZERO,
            Offset::ZERO..end(&other),
            MissedOffsets::default(),
            SortSpace::for_test(100),
        );
        let (ending, _) = drive(comparison, &mut log(own), |_| other.clone());
        let lost = if let Lost(offset) = ending { Some(offset) } else { None };
        assert_eq!(lost, expected, "{name}");
    }
}
