//! Compares logs that are lists of records, with chunks of two batches.

use proptest::prelude::*;
use protocol::batch::BatchBuilder;
use protocol::ids::{ProducerEpoch, Sequence};

use super::*;

/// A record in a batch of its own. It has an outcome if it is transactional.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    key: u8,
    has_value: bool,
    outcome: Option<Outcome>,
}

/// The key of an entry that stands for a transaction's marker.
const MARKER: u8 = b'|';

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

fn chunk(log: &Log, from: Offset) -> Bytes {
    let batches = log.range(from.0..).take(2).flat_map(|(offset, entry)| {
        let mut batch = BatchBuilder::new().base_offset(Offset(*offset));
        if entry.outcome.is_some() || entry.key == MARKER {
            batch = batch.producer(ProducerId(1), ProducerEpoch(0), Sequence(0)).transactional();
        }
        if entry.key == MARKER {
            batch = batch.control();
        }
        let value = entry.has_value.then_some(&b"value"[..]);
        batch.record(TimestampMs(1), Some(&[entry.key]), value).build().to_vec()
    });
    batches.collect::<Vec<u8>>().into()
}

fn end(log: &Log) -> Offset {
    Offset(log.keys().last().map_or(0, |last| last + 1))
}

/// Returns the removed offsets, or the offset of a lost record. The comparison begins when the
/// copy ends at `compared_end`.
fn repair(
    own: &mut Log,
    other: &Log,
    compared_end: i64,
    keys_max: usize,
) -> Result<Vec<i64>, i64> {
    let offsets = Offset::ZERO..Offset(compared_end);
    let missed = MissedOffsets::default();
    run(KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, keys_max), own, other)
}

fn run(comparison: KeyComparison, own: &mut Log, other: &Log) -> Result<Vec<i64>, i64> {
    run_with_ends(comparison, own, other, &[])
}

/// The copy catches up to each of `ends` in turn, and from then on to its own end.
fn run_with_ends(
    mut comparison: KeyComparison,
    own: &mut Log,
    other: &Log,
    ends: &[i64],
) -> Result<Vec<i64>, i64> {
    let mut removed = Vec::new();
    let mut ends = ends.iter().copied().map(Offset);

    loop {
        match comparison.next_step() {
            ComparisonStep::ReadOwn(from) => {
                let outcome = |header: &BatchHeader| {
                    own[&header.base_offset.0].outcome.unwrap_or(Outcome::Committed)
                };
                comparison.on_own(chunk(own, from), outcome).unwrap();
            }
            ComparisonStep::ReadOther(from) => {
                comparison.on_other(from, chunk(other, from)).unwrap()
            }
            ComparisonStep::CatchUp => {
                comparison.on_caught_up(ends.next().unwrap_or(end(own)), TimestampMs(200));
            }
            ComparisonStep::Remove(offsets) => {
                own.retain(|offset, _| !offsets.contains(&Offset(*offset)));
                removed.extend(offsets.iter().map(|offset| offset.0));
            }
            ComparisonStep::Lost(offset) => return Err(offset.0),
            ComparisonStep::Done => return Ok(removed),
        }
    }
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
        ("equal logs", "abc", "abc", Ok(vec![])),
        ("a superseded value", "abac", ".bac", Ok(vec![])),
        ("an expired tombstone that was copied", "abAc", ".b.c", Ok(vec![])),
        ("a copy that is more compacted", ".bac", "abac", Ok(vec![])),
        ("a missed tombstone", "abab.c", "...b.c", Ok(vec![0, 2])),
        ("a key that was written again", "ab.ac", ".b.ac", Ok(vec![])),
        ("more missing keys than holes", "abc.d", "..c.d", Err(0)),
        ("a hole only before the missing key", "a.bc", "a..c", Err(2)),
        ("another record at an offset", "ab.c", "ax.c", Err(1)),
    ];

    for (name, own, other, expected) in cases {
        let mut own = log(own);
        let compared_end = end(&own).0;
        assert_eq!(repair(&mut own, &log(other), compared_end, 100), expected, "{name}");
    }
}

#[test]
fn hole_explains_a_missing_key_only_if_it_is_new_and_its_tombstone_can_have_expired() {
    // The records were written 199 ms ago.
    let cases = [
        ("a long outage", 2, 100, Ok(vec![0, 1])),
        ("a short outage", 2, 1000, Err(1)),
        ("tombstones that never expire", 2, -1, Err(1)),
        ("a hole from before the last comparison", 3, 100, Err(0)),
        ("no new hole", 4, 100, Err(1)),
    ];

    for (name, from, retention_ms, expected) in cases {
        let missed = MissedOffsets { from: Offset(from), retention_ms, seen_end: None };
        let offsets = Offset::ZERO..Offset(5);
        let comparison = KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, 100);
        assert_eq!(run(comparison, &mut log("ab..c"), &log("....c")), expected, "{name}");
    }
}

#[test]
fn holes_after_an_old_record_are_young_if_the_source_ended_before_them_lately() {
    for (seen_at, expected) in [(190, Err(1)), (50, Ok(vec![0, 1]))] {
        let seen_end = Some((Offset(2), TimestampMs(seen_at)));
        let missed = MissedOffsets { from: Offset::ZERO, retention_ms: 100, seen_end };
        let offsets = Offset::ZERO..Offset(5);
        let comparison = KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, 100);
        assert_eq!(run(comparison, &mut log("ab..c"), &log("....c")), expected);
    }
}

#[test]
fn transactional_records_share_a_hole_only_if_their_marker_may_have_been_there() {
    use Outcome::{Committed, Unmarked};
    // The records at the offsets 0 and 1 are transactional.
    let cases = [
        ("a hole before the marker", "ab.|c", Committed, "...|c", Ok(vec![0, 1])),
        ("one hole after the marker", "ab|.c", Committed, "..|.c", Err(0)),
        ("two holes after the marker", "ab|..c", Committed, "..|..c", Ok(vec![0, 1])),
        ("tombstones that have expired", "AB|c", Committed, "..|c", Ok(vec![])),
        ("an expired marker", "ab.c", Unmarked, "...c", Ok(vec![0, 1])),
        ("a lost marker", "ab.c", Unmarked, "ab.c", Err(0)),
    ];

    for (name, own, outcome, other, expected) in cases {
        let mut own = log(own);
        own.values_mut().take(2).for_each(|entry| entry.outcome = Some(outcome));
        let compared_end = end(&own).0;
        assert_eq!(repair(&mut own, &log(other), compared_end, 100), expected, "{name}");
    }
}

#[test]
fn record_that_arrives_during_the_comparison_explains_a_missing_one() {
    assert_eq!(repair(&mut log("ab.ca"), &log(".b.ca"), 4, 100), Ok(vec![]));
}

#[test]
fn key_is_kept_if_its_newer_records_are_compacted_while_the_copy_catches_up() {
    // Each hole had a value of the first key. A short retention makes them look like tombstones,
    // and with a long one the key looks lost.
    for retention_ms in [100, 1000] {
        let missed = MissedOffsets { retention_ms, ..MissedOffsets::default() };
        let offsets = Offset::ZERO..Offset(2);
        let comparison = KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, 100);
        let found = run_with_ends(comparison, &mut log("ab.c.da"), &log(".b.c.da"), &[4, 6]);
        assert_eq!(found, Ok(vec![]), "{retention_ms}");
    }
}

#[test]
fn comparison_of_a_growing_log_ends_once_the_copy_has_caught_up_without_a_hole() {
    let offsets = Offset::ZERO..Offset(2);
    let missed = MissedOffsets::default();
    let comparison = KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, 100);
    // The deleted key returns later, so a comparison that went on would remove nothing.
    let found = run_with_ends(comparison, &mut log("ab.cdea"), &log(".b.cdea"), &[4, 6]);
    assert_eq!(found, Ok(vec![0]));
}

#[test]
fn transactions_count_as_they_have_ended_in_the_copy() {
    use Outcome::{Aborted, Committed, Open};
    // The record at offset 1 is transactional.
    let cases = [
        ("aborted on both sides", "aa.c", Aborted, "a..c", vec![]),
        ("a value whose abort was missed", "aa.c", Committed, "a..c", vec![1]),
        ("a tombstone whose abort was missed", "aA.c", Committed, "a..c", vec![1]),
        ("a committed tombstone that has expired", "aA.c", Committed, "...c", vec![]),
        ("an aborted value of a deleted key", "aa.c", Aborted, "...c", vec![0]),
        ("an open transaction that the source has too", "aa.c", Open, ".a.c", vec![0]),
        ("a tombstone whose commit was missed", "aA.c", Open, "...c", vec![0, 1]),
    ];

    for (name, own, outcome, other, expected) in cases {
        let mut own = log(own);
        own.get_mut(&1).unwrap().outcome = Some(outcome);
        assert_eq!(repair(&mut own, &log(other), 4, 100), Ok(expected), "{name}");
    }
}

#[test]
fn empty_response_does_not_count_as_a_gap() {
    let offsets = Offset::ZERO..Offset(1);
    let missed = MissedOffsets::default();
    let mut comparison = KeyComparison::new(Reference::Source, offsets, Offset::ZERO, missed, 100);
    assert!(comparison.on_other(Offset::ZERO, Bytes::new()).is_err());
}

proptest! {
    #[test]
    fn repaired_copy_has_the_keys_of_its_source(
        text in "[a-fA-F]{1,40}",
        outage in 0..40_i64,
        compacted in 0..40_i64,
        keys_max in 1..8_usize,
    ) {
        let written = log(&format!("{text}z"));
        let values = table(&written);
        let mut source = written.clone();
        source.retain(|offset, entry| {
            *offset >= compacted || values.get(&entry.key) == Some(offset)
        });
        let mut copy = written;
        copy.retain(|offset, _| *offset < outage || source.contains_key(offset));
        let differs = table(&copy) != values;

        let removed = repair(&mut copy, &source, end(&source).0, keys_max).unwrap();

        prop_assert_eq!(table(&copy), values);
        prop_assert_eq!(!removed.is_empty(), differs);
        prop_assert!(removed.iter().all(|offset| !source.contains_key(offset)));
    }
}
