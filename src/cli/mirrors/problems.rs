//! The lines below the table of `--describe`: one per problem, with the partitions it affects.
//! Owns the sentences; the servers detect the problems.

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState;

use super::admin::Description;
use super::render::PartitionRow;
use super::syncs;

/// Topics named per line; the rest are counted.
pub const TOPICS_MAX: usize = 5;

/// Problems of whole mirrors, by mirror name.
pub type MirrorProblems = BTreeMap<String, Vec<String>>;

/// Partitions by topic.
type Places<'a> = BTreeMap<&'a str, BTreeSet<i32>>;

/// One sentence per problem of the mirrors, their syncs and their partitions.
pub fn all(description: &Description) -> Vec<String> {
    let mut problems = description.problems.clone();
    for (mirror, syncs) in &description.syncs {
        problems.entry(mirror.clone()).or_default().extend(syncs::problems(syncs));
    }
    lines(&description.rows, &problems)
}

/// One sentence per problem of a mirror or its partitions.
pub fn lines(rows: &[PartitionRow], problems: &MirrorProblems) -> Vec<String> {
    let of_mirrors = problems.iter().flat_map(|(mirror, problems)| {
        problems.iter().map(move |problem| format!("Mirror {mirror}: {problem}"))
    });
    let mut silent: BTreeMap<&str, i64> = BTreeMap::new();
    // Nobody fetches a paused partition: only its mirror can have a problem.
    let is_silent = |row: &PartitionRow| row.is_silent() && !row.is(MirroringState::Paused);
    for row in rows.iter().filter(|row| is_silent(row)) {
        let age = silent.entry(&row.mirror).or_default();
        *age = (*age).max(row.source_offset_age_ms / 1_000);
    }
    let mut affected: BTreeMap<(&str, String), Places<'_>> = BTreeMap::new();
    for row in rows {
        let text = match &row.reason {
            Some(reason) => format!("{}: {reason}{}", row.state, retry(row)),
            None if is_silent(row) => {
                format!("the source has not answered a fetch for {} s", silent[&*row.mirror])
            }
            None => continue,
        };
        let topics = affected.entry((row.mirror.as_str(), text)).or_default();
        topics.entry(&row.topic).or_default().insert(row.partition);
    }
    let of_partitions = affected
        .iter()
        .map(|((mirror, text), topics)| format!("Mirror {mirror}, {}: {text}", places(topics)));
    of_mirrors.chain(of_partitions).collect()
}

/// Whether a failure is retried without `--start`.
fn retry(row: &PartitionRow) -> &'static str {
    match row.attempt {
        _ if !row.is(MirroringState::Failed) => "",
        ..0 => " (not retried automatically)",
        0.. => " (retried automatically)",
    }
}

/// `orders 0-5, payments 0,2`.
fn places(topics: &Places<'_>) -> String {
    let named = topics.iter().take(TOPICS_MAX);
    let named = named.map(|(topic, partitions)| format!("{topic} {}", ranges(partitions)));
    let mut text = named.collect::<Vec<_>>().join(", ");
    if topics.len() > TOPICS_MAX {
        text.push_str(&format!(" and {} more topics", topics.len() - TOPICS_MAX));
    }
    text
}

fn ranges(partitions: &BTreeSet<i32>) -> String {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    for partition in partitions {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *partition => *last = *partition,
            _ => ranges.push((*partition, *partition)),
        }
    }
    let range = |(first, last): &(i32, i32)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(",")
}

/// A warning for each problem of a STOPPED topic, such as too few replicas for acks=all. Unlike
/// [`lines`], it names every topic.
pub fn of_stopped(rows: &[PartitionRow]) -> Vec<String> {
    let mut affected: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in rows.iter().filter(|row| row.is(MirroringState::Stopped)) {
        if let Some(reason) = &row.reason {
            affected.entry(reason).or_default().insert(&row.topic);
        }
    }
    let warning = |(reason, topics): (&str, BTreeSet<&str>)| {
        format!("Warning: {}: {reason}.", Vec::from_iter(topics).join(", "))
    };
    affected.into_iter().map(warning).collect()
}

/// A warning for each stopped topic that is known to lack records of the source.
pub fn missing_records(rows: &[PartitionRow]) -> Vec<String> {
    let mut topics: BTreeMap<&str, Missing> = BTreeMap::new();
    for row in rows {
        let missing = topics.entry(&row.topic).or_default();
        missing.records += row.missing().unwrap_or(0);
        // No record was copied, and the source never reported its end offset. A partition without
        // a lag was no copy at all.
        let is_unknown = row.source_offset < 0 && row.last_mirrored_offset < 0 && row.lag != 0;
        missing.is_unknown |= is_unknown;
        missing.is_first_copy |= row.copy_incomplete || is_unknown;
    }
    topics.iter().filter_map(|(topic, missing)| missing.warning(topic)).collect()
}

/// The records that a stopped topic lacks.
#[derive(Default)]
struct Missing {
    records: i64,
    /// The source never reported the end offset of some partitions.
    is_unknown: bool,
    /// The first copy was never completed.
    is_first_copy: bool,
}

impl Missing {
    fn warning(&self, topic: &str) -> Option<String> {
        let records = self.records;
        let what = match (records, self.is_unknown) {
            (0, _) => "some partitions were not copied at all".to_owned(),
            (_, false) => format!("{records} records of the source are missing"),
            (_, true) => format!("at least {records} records of the source are missing"),
        };
        match (self.is_first_copy, records) {
            (true, _) => Some(format!(
                "Warning: topic {topic} was stopped before its first copy was complete: {what}."
            )),
            (false, 0) => None,
            (false, _) => Some(format!(
                "Warning: topic {topic} lacks the last {records} records that the source was \
                 known to have."
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::mirrors::render::row;

    #[test]
    fn stop_names_every_stopped_topic_with_a_problem() {
        let short = |topic, state: &str| PartitionRow {
            state: state.to_owned(),
            reason: Some("too few replicas".to_owned()),
            ..row(topic, 0, 0)
        };
        let mut rows = ["a", "a", "b", "c", "d", "e", "f"].map(|t| short(t, "STOPPED")).to_vec();
        rows.push(short("late", "STOPPING"));
        rows.push(PartitionRow { reason: None, ..short("fine", "STOPPED") });
        assert_eq!(of_stopped(&rows), ["Warning: a, b, c, d, e, f: too few replicas."]);
    }

    #[test]
    fn partitions_with_the_same_problem_share_a_line() {
        let failed = |topic: &str, partition| PartitionRow {
            state: "FAILED".to_owned(),
            reason: Some("no broker of the source answers".to_owned()),
            ..row(topic, partition, -1)
        };
        let rows =
            [failed("a", 0), failed("a", 1), failed("a", 3), failed("b", 0), row("c", 0, 0)];
        let problems =
            BTreeMap::from([("my-mirror".to_owned(), vec!["its source is away".to_owned()])]);
        assert_eq!(
            lines(&rows, &problems),
            [
                "Mirror my-mirror: its source is away",
                "Mirror my-mirror, a 0-1,3, b 0: FAILED: no broker of the source answers \
                 (retried automatically)",
            ]
        );
        let for_good = PartitionRow { attempt: -1, ..failed("a", 0) };
        assert!(lines(&[for_good], &BTreeMap::new())[0].ends_with("(not retried automatically)"));
    }

    #[test]
    fn a_source_that_is_silent_is_a_problem_before_anything_failed() {
        let silent = |age| PartitionRow { source_offset_age_ms: age, ..row("a", 0, -1) };
        let found = lines(
            &[silent(7_000), PartitionRow { partition: 1, ..silent(9_500) }],
            &BTreeMap::new(),
        );
        let expected = "Mirror my-mirror, a 0-1: the source has not answered a fetch for 9 s";
        assert_eq!(found, [expected]);
        assert_eq!(lines(&[silent(-1), row("a", 0, 5)], &BTreeMap::new()), [""; 0]);
        let paused = PartitionRow { state: "PAUSED".to_owned(), ..silent(7_000) };
        assert_eq!(lines(&[paused], &BTreeMap::new()), [""; 0]);
    }

    #[test]
    fn a_stop_before_the_first_copy_is_complete_is_a_warning() {
        let stopped = |partition, source_offset, last| PartitionRow {
            source_offset,
            last_mirrored_offset: last,
            copy_incomplete: source_offset > 0,
            state: "STOPPED".to_owned(),
            ..row("a", partition, if source_offset < 0 { -1 } else { source_offset - last - 1 })
        };
        let warning = |rows: &[PartitionRow]| missing_records(rows).concat();
        assert!(
            warning(&[stopped(0, 100, 39)]).ends_with(": 60 records of the source are missing.")
        );
        assert!(
            warning(&[stopped(0, 100, 39), stopped(1, -1, -1)]).contains("at least 60 records")
        );
        assert!(warning(&[stopped(1, -1, -1)]).contains("some partitions were not copied"));
        let never_a_copy = PartitionRow { lag: 0, ..stopped(1, -1, -1) };
        assert_eq!(warning(&[never_a_copy]), "", "it failed because all its records are local");
        let behind = PartitionRow { copy_incomplete: false, ..stopped(0, 100, 39) };
        let tail = "Warning: topic a lacks the last 60 records that the source was known to have.";
        assert_eq!(warning(&[behind, stopped(1, 0, -1)]), tail);
        assert_eq!(warning(&[stopped(1, 0, -1)]), "", "an empty topic lacks nothing");
        let stopping = PartitionRow { state: "STOPPING".to_owned(), ..row("a", 0, 0) };
        assert_eq!(warning(&[stopping]), "", "its last mirrored offset is not known yet");
    }
}
