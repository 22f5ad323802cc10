//! The causes that are an assumption about the input, or about Kafka, which Kafka does not
//! promise.

use super::{Advice, require};
use crate::history::event::{Event, InstanceChange};
use crate::history::quirks::QuirkStep;
use crate::history::{History, Input};
use crate::ids::Number;
use crate::judge::case::Case;
use crate::plan::FindingKind;
use crate::quirks::{Family, Quirk};

pub fn marker(case: &Case<'_>) -> Option<Advice> {
    quirk(case, Family::Transactions)
}

pub fn key(case: &Case<'_>) -> Option<Advice> {
    quirk(case, Family::Keys)
}

pub fn contents(case: &Case<'_>) -> Option<Advice> {
    quirk(case, Family::Contents)
}

pub fn codec(case: &Case<'_>) -> Option<Advice> {
    quirk(case, Family::Codecs)
}

pub fn timestamp(case: &Case<'_>) -> Option<Advice> {
    quirk(case, Family::Timestamps)
}

/// Names each quirk at which, or just behind which, the finding has a record.
fn quirk(case: &Case<'_>, family: Family) -> Option<Advice> {
    let history = case.history;
    require(history.follows_quirk(case.number) && !has_lost_all_at_restart(case))?;

    let is_affected = |number: Number| {
        let is_passed = history.is_passed(number);
        let is_lost = is_passed && history.lacking_sink(number).is_some();
        number == case.number
            || (case.kind == FindingKind::Stuck && !is_passed)
            || (case.kind == FindingKind::Lost && is_lost)
    };
    let is_suspect = |step: &&QuirkStep| {
        let mut records = history.round_inputs().filter(|number| step.records.contains(number));
        step.quirk.family == family && records.any(&is_affected)
    };
    let suspects: Vec<&Quirk> =
        history.round.quirks.iter().filter(is_suspect).map(|step| step.quirk).collect();
    require(!suspects.is_empty())?;

    let descriptions: Vec<_> = suspects.iter().map(|quirk| quirk.description).collect();
    let mut cures: Vec<_> = suspects.iter().map(|quirk| quirk.cure).collect();
    cures.dedup();
    if case.input.is_request() {
        cures.push("Or decline such a request, instead of confirming it.");
    }
    Some(Advice {
        evidence: format!(
            "Nothing was unusual but the records {}.",
            descriptions.join(", and those ")
        ),
        cure: cures.join(" "),
    })
}

/// Whether the usual records were lost too, of those that were written while it was down.
fn has_lost_all_at_restart(case: &Case<'_>) -> bool {
    let history = case.history;
    let killed_ms = case.first_change_since(history.round.began_ms, &InstanceChange::Killed);
    let fault_end = history.round.fault_end.map_or(Number::MAX, |(_, first)| first);
    let mut step_ends = history.round.quirks.iter().map(|step| step.records.end);
    let end = step_ends.find(|end| *end > case.number).unwrap_or(Number::MAX).min(fault_end);
    let mut later = history.valid_from(case.number).take_while(|number| *number < end);
    case.kind == FindingKind::Lost
        && killed_ms.is_some_and(|time_ms| time_ms <= case.origin.offered_ms)
        && !later.any(|number| history.has_results(number))
}

pub fn reused_offset(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let recreated_ms =
        history.recreated_ms.filter(|time_ms| *time_ms >= history.round.began_ms)?;

    let is_old = |input: &Input| input.offered_ms < recreated_ms;
    let old_ends = History::ends(history.inputs.iter().filter(|input| is_old(input)));
    let new_ends = History::ends(history.inputs.iter().filter(|input| !is_old(input)));
    let is_reused = |number: Number| {
        let input = &history.inputs[number];
        let other_ends = if is_old(input) { &new_ends } else { &old_ends };
        input.offset < other_ends.get(&input.topic_partition).copied()
    };
    // A standstill also holds up the records behind the offsets that were used twice.
    let mut lost = history
        .valid_from(0)
        .filter(|number| history.is_passed(*number) && history.lacking_sink(*number).is_some());
    require(is_reused(case.number) && (case.kind != FindingKind::Lost || lost.all(is_reused)))?;

    let evidence = "The input topic was created again, so its new records had the offsets of \
                    earlier ones.";
    let cure = "Identify a record by an id of its own. If you store offsets, store the id of \
                their topic with them, and discard them when that changes.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}

pub fn failed_start(case: &Case<'_>) -> Option<Advice> {
    let history = case.history;
    let outage = history.entries_since(history.round.began_ms).iter().find_map(|entry| {
        let Event::OutageEnded { dependency: None, began_ms } = entry.event else { return None };
        Some(began_ms..entry.time_ms)
    })?;
    let (started_ms, _, change) = history.changes_since(outage.start).last()?;
    require(*change == InstanceChange::Started && outage.contains(&started_ms))?;
    require(!history.has_delivery_since(started_ms))?;

    let evidence = "The application was started while Kafka was down. It kept running, but never \
                    fetched its input.";
    let cure = "Keep trying to connect, or exit, so that you are restarted.";
    Some(Advice { evidence: evidence.to_owned(), cure: cure.to_owned() })
}
