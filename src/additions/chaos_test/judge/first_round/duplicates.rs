//! Tells duplicates from a fan-out or an aggregate, under `exactly-once`.

use std::collections::{BTreeMap, BTreeSet};

use client::text::plural;

use crate::history::History;
use crate::history::event::{Event, InstanceChange};
use crate::history::readers::GroupFetches;
use crate::history::requests::ended_ms;
use crate::history::results::Results;
use crate::ids::Number;
use crate::judge::case::Case;
use crate::judge::findings::TestFinding;
use crate::judge::outcome::Violation;
use crate::judge::story::InputStory;
use crate::plan::{FindingKind, Sink};

/// One interruption can split a fan-out, but hardly every further one.
const REPEATED_RESULTS_MIN: usize = 3;

/// What has happened between the fetches of a record, so that it can have been processed twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Between {
    Result,
    /// An exit or a rebalance.
    Interruption,
    /// Perhaps a result, because `--results` shows each one only some time later.
    Unknown,
}

/// A record that has got a result after it was fetched again.
#[derive(Debug, Clone, Copy)]
struct Refetch {
    deliveries: usize,
    between: Between,
}

pub(super) fn find(history: &History) -> Option<Violation> {
    if !history.plan.is_exactly_once {
        return None;
    }
    let (results, records) = history.results.iter().find_map(|results| {
        let records = duplicated(history, results);
        (!records.is_empty()).then_some((results, records))
    })?;
    let most = records.iter().map(|number| results.count(*number)).max()?;
    let finding = TestFinding { kind: FindingKind::Duplicated, records };
    let case = Case { results: Some(results), ..Case::of(history, &finding)? };
    let mut story = InputStory::tell(history, Some(&case));
    let mut sentences = vec![story.ending];
    if most > results.count(case.number) {
        sentences.push(format!("Others have up to {most}."));
    }
    if let Some(declared) = history.plan.declared(&results.sink).last() {
        sentences.push(format!("--results-per-record allows {declared}."));
    }
    sentences.extend(hints_for(history, case.number));
    story.ending = sentences.join(" ");
    Some(Violation {
        finding,
        is_accepted: false,
        is_awaited: true,
        is_final: true,
        story,
        cause: None,
    })
}

/// The records with too many results, also among those that only warmed the application up.
fn duplicated(history: &History, results: &Results) -> Vec<Number> {
    let declared = history.plan.declared(&results.sink);
    // Such a sink is left to `--verify`.
    let is_aggregate = history.plan.verify.is_some() && history.counts_by_sample(results).is_err();
    let mut refetched = BTreeMap::new();
    if !is_aggregate && !has_reader_without_group(history) {
        for number in results.by_record.keys() {
            refetched.extend(refetch(history, results, *number).map(|found| (*number, found)));
        }
    }
    let repeated = results.by_record.iter().filter(|(number, found)| {
        let mut changes = history.changes_since(history.inputs[**number].offered_ms);
        let follows_kill = changes.any(|(time_ms, _, change)| {
            *change == InstanceChange::Killed && time_ms < found.last_seen_ms
        });
        let exceeds_declared = declared.last().is_some_and(|most| found.count > *most);
        found.count > 1
            && !follows_kill
            && (exceeds_declared || follows_refetch(history, results, &refetched, **number))
    });
    repeated.map(|(number, _)| *number).collect()
}

/// The fetches of a record, if some group must have fetched it more than once.
fn refetches(history: &History, number: Number) -> Option<GroupFetches<'_>> {
    let fetches = history.most_repeated_fetches(&history.inputs[number])?;
    (fetches.repeats() > 0 && !fetches.groups.is_empty()).then_some(fetches)
}

/// Whether more consumers than groups have been waiting for a record at the same time. One that
/// assigns its partitions itself can have the client id of a group.
fn has_reader_without_group(history: &History) -> bool {
    history.round_inputs().any(|number| {
        let Some(GroupFetches { groups, fetches }) = refetches(history, number) else {
            return false;
        };
        let waiting = fetches.iter().filter(|fetch| fetch.time_ms < ended_ms(fetches[0]));
        waiting.count() > groups.len() && history.is_calm_since(history.inputs[number].offered_ms)
    })
}

/// `None` if the record cannot have been processed twice. A consumer may also fetch a record again
/// before it has done anything with it.
fn refetch(history: &History, results: &Results, number: Number) -> Option<Refetch> {
    let refetched = refetches(history, number)?;
    let first_ms = ended_ms(refetched.fetches[0]);
    let repeats = refetched.fetches[refetched.groups.len()..].iter();
    let last_seen_ms = results.by_record[&number].last_seen_ms;
    let last_ms =
        repeats.map(|fetch| ended_ms(fetch)).rfind(|time_ms| *time_ms <= last_seen_ms)?;
    let between = if history.first_result_ms(results, number) < last_ms {
        Between::Result
    } else if interruption(history, first_ms, last_ms).is_some() {
        Between::Interruption
    } else if matches!(results.sink, Sink::Command(_)) {
        Between::Unknown
    } else {
        return None;
    };
    Some(Refetch { deliveries: refetched.repeats() + 1, between })
}

/// Whether no further results of the record are to be expected.
fn is_finished(history: &History, number: Number) -> bool {
    let input = &history.inputs[number];
    let never_commits = !history.has_offsets() && history.is_calm_since(input.offered_ms);
    // A share consumer acknowledges records instead.
    let is_acknowledged = !history.has_sent_commit() && history.is_committed(number);
    never_commits || is_acknowledged || history.commits_past(input).next().is_some()
}

/// Whether a second fetch has added results that the record would not have had otherwise.
fn follows_refetch(
    history: &History,
    results: &Results,
    refetched: &BTreeMap<Number, Refetch>,
    number: Number,
) -> bool {
    let found = &results.by_record[&number];
    let Some(&Refetch { deliveries, between }) = refetched.get(&number) else { return false };
    if history.plan.declared(&results.sink).contains(&found.count) {
        return false;
    }
    let is_alike = |other: &&Number| history.inputs[**other].kind == history.inputs[number].kind;
    let count = found.count as usize;
    let keeps_repeating = count.min(deliveries) >= REPEATED_RESULTS_MIN;
    let processed_once: Vec<_> =
        results.by_record.keys().filter(|other| !refetched.contains_key(other)).collect();
    let usual: BTreeSet<_> = processed_once
        .iter()
        .filter(|other| is_alike(other))
        .filter(|other| is_finished(history, ***other))
        .map(|other| results.count(**other))
        .collect();
    if let Some(most) = usual.last() {
        let came_apart = found.seen_ms < found.last_seen_ms;
        // A consumer that pauses discards what it has prefetched, and that adds no result.
        let always_adds =
            refetched.keys().filter(is_alike).all(|other| results.count(*other) > *most);
        let is_evident =
            between != Between::Unknown || (always_adds && (came_apart || keeps_repeating));
        // The numbers of an aggregate vary without any second fetch.
        return is_evident && usual.len() == 1 && found.count > *most;
    }
    let had_result = between == Between::Result;
    if is_finished(history, number) {
        had_result || (processed_once.is_empty() && count.is_multiple_of(deliveries))
    } else {
        had_result && keeps_repeating
    }
}

/// What can explain the record with the most results in a sink, as sentences.
pub fn hints(history: &History, results: &Results) -> Vec<String> {
    let busiest = history.round_inputs().max_by_key(|number| results.count(*number));
    let repeated = busiest.filter(|number| results.count(*number) > 1);
    repeated.map(|number| hints_for(history, number)).unwrap_or_default()
}

fn hints_for(history: &History, number: Number) -> Vec<String> {
    let input = &history.inputs[number];
    let mut hints = Vec::new();
    let groups: Vec<_> =
        history.habits.readers.groups_of(&input.topic_partition.topic).into_iter().collect();
    if let [others @ .., last] = &groups[..]
        && !others.is_empty()
    {
        hints.push(format!(
            "The groups {} and {last} each read {}, and may each write a result.",
            others.join(", "),
            input.topic_partition.topic
        ));
    }
    let Some(GroupFetches { groups, fetches }) = history.most_repeated_fetches(input) else {
        return hints;
    };
    if let [first, .., last] = fetches[..]
        && fetches.len() > groups.len()
    {
        // A fetch does not name its group, so it may also be that of a consumer without one.
        let interruption = interruption(history, ended_ms(first), ended_ms(last));
        let is_by_group =
            groups.len() == 1 && interruption.is_some() && !has_reader_without_group(history);
        let reader = match groups.first() {
            Some(group) if is_by_group => format!("The group {group}"),
            Some(_) | None => "The application".to_owned(),
        };
        hints.push(format!("{reader} fetched {input} {} times.", fetches.len()));
        hints.extend(interruption);
    }
    hints
}

/// What happened between two fetches of a record.
fn interruption(history: &History, first_ms: f64, last_ms: f64) -> Option<String> {
    let exits = history.exits_since(first_ms) - history.exits_since(last_ms);
    if exits > 0 {
        return Some(format!("In between, the application exited {}.", plural(exits, "time")));
    }
    let mut entries = history.entries_since(first_ms).iter();
    let rebalance = entries.find(|entry| matches!(entry.event, Event::RebalanceBegan))?;
    let mut sentence = "In between, its group rebalanced".to_owned();
    if let Some(interval) = history.habits.poll_interval
        && last_ms - first_ms >= interval.as_secs_f64() * 1000.0
    {
        let interval = humantime::format_duration(interval);
        sentence += &format!(", and more than its max.poll.interval.ms of {interval} passed");
    }
    (rebalance.time_ms < last_ms).then(|| sentence + ".")
}
