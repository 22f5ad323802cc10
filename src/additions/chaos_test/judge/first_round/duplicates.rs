//! Tells duplicates from a fan-out or an aggregate, under `exactly-once`.

use std::collections::BTreeSet;

use client::text::plural;

use crate::history::History;
use crate::history::event::{Change, Event};
use crate::history::readers::GroupFetches;
use crate::history::requests::ended_ms;
use crate::history::results::Results;
use crate::ids::Number;
use crate::judge::case::Case;
use crate::judge::findings::TestFinding;
use crate::judge::outcome::Violation;
use crate::judge::story::InputStory;
use crate::plan::FindingKind;

/// One interruption can split a fan-out, but hardly every further one.
const UNFINISHED_RESULTS_MIN: usize = 3;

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
    let repeated = results.by_record.iter().filter(|(number, found)| {
        let mut changes = history.changes_since(history.inputs[**number].offered_ms);
        let follows_kill = changes
            .any(|(time_ms, _, change)| *change == Change::Killed && time_ms < found.last_seen_ms);
        let exceeds_declared = declared.last().is_some_and(|most| found.count > *most);
        found.count > 1
            && !follows_kill
            && (exceeds_declared || !is_aggregate && follows_refetch(history, results, **number))
    });
    repeated.map(|(number, _)| *number).collect()
}

/// The fetches of a record, if some group must have fetched it more than once.
fn refetches(history: &History, number: Number) -> Option<GroupFetches<'_>> {
    let fetches = history.most_repeated_fetches(&history.inputs[number])?;
    (fetches.repeats() > 0 && !fetches.groups.is_empty()).then_some(fetches)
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
fn follows_refetch(history: &History, results: &Results, number: Number) -> bool {
    let found = &results.by_record[&number];
    let Some(refetched) = refetches(history, number) else { return false };
    let deliveries = refetched.repeats() + 1;
    if found.last_seen_ms < ended_ms(refetched.fetches[refetched.groups.len()]) {
        return false;
    }
    let fetched_once: Vec<_> =
        results.by_record.keys().filter(|other| refetches(history, **other).is_none()).collect();
    let usual: BTreeSet<_> = fetched_once
        .iter()
        .filter(|other| history.inputs[***other].kind == history.inputs[number].kind)
        .filter(|other| is_finished(history, ***other))
        .map(|other| results.count(**other))
        .collect();
    if let Some(most) = usual.last() {
        // The numbers of an aggregate vary without any second fetch.
        return usual.len() == 1 && found.count > *most;
    }
    if history.plan.declared(&results.sink).contains(&found.count) {
        return false;
    }
    let count = found.count as usize;
    let had_result = refetched.fetches.iter().any(|fetch| ended_ms(fetch) > found.seen_ms);
    if is_finished(history, number) {
        had_result || fetched_once.is_empty() && count.is_multiple_of(deliveries)
    } else {
        had_result && count.min(deliveries) >= UNFINISHED_RESULTS_MIN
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
    let groups: Vec<_> = history.habits.readers.groups_of(&input.at.topic).into_iter().collect();
    if let [others @ .., last] = &groups[..]
        && !others.is_empty()
    {
        hints.push(format!(
            "The groups {} and {last} each read {}, and may each write a result.",
            others.join(", "),
            input.at.topic
        ));
    }
    let Some(GroupFetches { groups, fetches }) = history.most_repeated_fetches(input) else {
        return hints;
    };
    if let [first, .., last] = fetches[..]
        && fetches.len() > groups.len()
    {
        let reader = match groups.first() {
            Some(group) if groups.len() == 1 => format!("The group {group}"),
            Some(_) | None => "The application".to_owned(),
        };
        hints.push(format!("{reader} fetched {input} {} times.", fetches.len()));
        hints.extend(interruption(history, ended_ms(first), ended_ms(last)));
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
