//! Turns the events of a run into its outcome. It reads nothing else, not even a clock.

pub mod baseline;
mod case;
pub mod causes;
pub mod exits;
pub mod findings;
pub mod first_round;
mod foreign;
mod libraries;
mod odd;
mod order;
pub mod outcome;
mod repeats;
pub mod story;

use std::collections::BTreeSet;

use client::text::plural;

use crate::history::History;
use crate::history::event::{Event, HistoryEntry, InstanceChange};
use crate::ids::Number;
use crate::plan::FindingKind;
use case::Case;
use exits::OwnExit;
use findings::TestFinding;
use outcome::{ScenarioOutcome, ScenarioResult, Violation};
use story::InputStory;

const AFTER_RESTART: &str = "Its result came only after the test had restarted the application";

/// A history, and what follows from it so far.
#[derive(Debug, Default)]
pub struct Judge {
    history: History,
    outcome: ScenarioOutcome,
    /// The scenario that is running.
    current: Option<ScenarioResult>,
    reported: BTreeSet<(FindingKind, Number)>,
}

impl Judge {
    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn outcome(&self) -> &ScenarioOutcome {
        &self.outcome
    }

    /// Appends an entry that the history [admits](History::admits).
    pub fn append(&mut self, entry: &HistoryEntry) {
        self.history.append(entry);
        match (&entry.event, &mut self.current) {
            (Event::Learned, _) => {
                self.outcome.baseline = baseline::judge(&self.history);
                self.current = first_round::failure(&self.history);
                if self.current.is_none() && self.outcome.baseline.obstacle.is_none() {
                    self.end_first_round(entry.time_ms);
                }
            }
            (Event::Abandoned, _) => self.current = first_round::failure(&self.history),
            (Event::Instance { instance, change }, _) => {
                self.withdraw_late();
                if let InstanceChange::Exited(status) = change {
                    self.note_exit(entry.time_ms, *instance, status);
                }
            }
            (Event::LastLines(lines), _) => {
                if let Some(exit) = self.outcome.exits.last_mut() {
                    exit.last_lines.clone_from(lines);
                }
            }
            (Event::ScenarioBegan(name), current) => {
                self.outcome.blocked_scenarios += usize::from(self.history.is_blocked);
                let mut planned = self.history.plan.scenarios.iter();
                let planned = planned.find(|scenario| scenario.name == *name);
                *current = planned.map(|planned| ScenarioResult::new(planned, entry.time_ms));
            }
            (Event::Missed(reason), Some(result)) => result.miss = Some(reason.clone()),
            (Event::Lagged { processed, lost_inputs }, Some(result)) => {
                result.lag_cost = Some(lag_cost(&self.history, processed, *lost_inputs));
            }
            (Event::Warning(warning), _) => self.warn(warning),
            (Event::BlindSpot(warning), _) => {
                self.warn(warning);
                self.outcome.blind_spots.insert(warning.clone());
            }
            (Event::CallsSpared { dependency, reason }, _) => {
                self.outcome.spared_calls.insert(dependency.clone(), *reason);
            }
            (Event::RoundEnded, _) => self.end_round(),
            (Event::ScenarioEnded, _) => self.end_scenario(entry.time_ms),
            (Event::Ended { error }, current) => {
                // A bug that was found stands, even if its scenario was cut short.
                current.take_if(|result| result.failures.is_empty());
                self.end_scenario(entry.time_ms);
                self.withdraw_late();
                self.look_again();
                self.outcome.warnings.extend(foreign::warning(&self.history));
                self.outcome.conclude(&self.history, error.clone());
            }
            _ => {}
        }
    }

    fn warn(&mut self, warning: &str) {
        match &mut self.current {
            Some(result) => result.warnings.push(warning.to_owned()),
            None => self.outcome.warnings.push(warning.to_owned()),
        }
    }

    fn note_exit(&mut self, time_ms: f64, instance: usize, status: &str) {
        if let Some(result) = &mut self.current {
            result.exits += 1;
        }
        let latest = self.current.as_ref().or(self.outcome.scenarios.last());
        let scenario = latest.map_or(first_round::NAME, |result| &result.scenario.name).to_owned();
        self.outcome.exits.push(OwnExit {
            scenario,
            time_ms,
            instance: self.history.plan.instance_name(instance),
            status: status.to_owned(),
            last_lines: Vec::new(),
        });
    }

    /// Reports what the round without faults has shown, if the scenarios can run in spite of it.
    fn end_first_round(&mut self, ended_ms: f64) {
        self.current = first_round::flaws(&self.history, self.bugs());
        for Violation { finding, .. } in self.current.iter().flat_map(|result| &result.failures) {
            self.reported.extend(finding.records.iter().map(|record| (finding.kind, *record)));
        }
        self.end_scenario(ended_ms);
    }

    /// What would be found if the round ended now, worst first. No record is reported twice.
    fn findings(&self) -> Vec<TestFinding> {
        findings::find(&self.history, &self.reported)
    }

    /// The findings that would fail the round, or be accepted.
    pub fn bugs(&self) -> Vec<TestFinding> {
        self.findings()
            .into_iter()
            .filter(|finding| finding.is_bug(&self.history.plan) && !self.is_known(finding.kind))
            .collect()
    }

    /// Whether this needs no fault, and has already been reported.
    fn is_known(&self, kind: FindingKind) -> bool {
        self.outcome.first_round().is_some_and(|result| result.has_found(kind))
    }

    /// Whether a finding of this kind would not fail the current scenario.
    pub fn accepts(&self, kind: FindingKind) -> bool {
        self.current.as_ref().is_some_and(|result| result.scenario.accepts(kind))
    }

    /// Whether a bug has hit the current round's own records.
    pub fn is_failing(&self) -> bool {
        self.bugs().iter().any(|bug| bug.records.last() >= Some(&self.history.round.first))
    }

    fn end_round(&mut self) {
        let findings = self.findings();
        let bugs = self.bugs();
        let history = &self.history;
        let Some(result) = &mut self.current else { return };
        result.records += history.round_inputs().count();
        result.warnings.extend(warnings(history, &findings, &result.scenario.name));
        result.has_stopped_at_gap = history.has_stopped_at_gap();
        if let Some(id) = &history.round.open_transaction {
            result.unchecked = Some(format!(
                "the transaction {id} is still open, and may hide results: raise --stuck-after"
            ));
        } else if lacks_verification(history, &findings) {
            result.unchecked = Some("--verify cannot hold after an earlier finding".to_owned());
        }
        for finding in findings {
            let kind = finding.kind.general();
            self.reported.extend(finding.records.iter().map(|record| (kind, *record)));
            if !bugs.contains(&finding) {
                let is_allowed = !finding.is_bug(&history.plan);
                self.outcome.has_duplicates |=
                    is_allowed && finding.kind == FindingKind::Duplicated;
                let known = if is_allowed { "" } else { ", as without faults" };
                result.tolerated.push(finding.summary() + known);
                continue;
            }
            let is_awaited = !history.round.is_wait_skipped || !finding.kind.lacks_results();
            if !is_awaited && !repeats::is_repeat(history, &self.outcome, &finding) {
                result.unchecked = Some(repeats::NOT_AWAITED.to_owned());
                continue;
            }
            let is_accepted = result.scenario.accepts(finding.kind);
            if let Some(doubt) = foreign::doubt(history, &finding).filter(|_| !is_accepted) {
                result.unchecked = Some(doubt);
                continue;
            }
            let case = Case::of(history, &finding);
            let cause = case.as_ref().and_then(causes::find);
            let mut story = InputStory::tell(history, case.as_ref());
            let lost = case.iter().filter(|case| case.kind.lacks_results());
            if let Some(topic) = lost.flat_map(Case::unusual_topics).next() {
                story.ending = format!("{} Its id is in the topic {topic}.", story.ending);
            }
            // Whatever the cause, the application may be keeping the record for a later retry.
            if finding.kind.lacks_results() && is_awaited {
                story.ending += " If it may still come, raise --wait.";
            }
            if !is_awaited {
                story.ending += repeats::ENDING;
            }
            result.failures.push(Violation {
                finding,
                is_accepted,
                is_awaited,
                is_final: false,
                story,
                cause,
            });
        }
        // A producer that fills one partition at a time shows this only after a while.
        if !self.outcome.has_found(FindingKind::Spread) && !result.has_found(FindingKind::Spread) {
            let spread = order::spread(history).map(|spread| spread.finding);
            result.failures.extend(spread.map(|finding| first_round::flaw(history, finding)));
        }
    }

    fn end_scenario(&mut self, ended_ms: f64) {
        let ended = self.current.take().map(|result| ScenarioResult { ended_ms, ..result });
        self.outcome.scenarios.extend(ended);
    }

    /// Withdraws the losses whose results have all come before any restart.
    fn withdraw_late(&mut self) {
        repeats::withdraw_refuted(&self.history, &mut self.outcome);
        let is_late = |Violation { finding, is_final, .. }: &mut Violation| {
            !std::mem::replace(is_final, true)
                && finding.kind.lacks_results()
                && finding.records.iter().all(|record| self.history.has_results(*record))
        };
        for result in self.outcome.scenarios.iter_mut().chain(&mut self.current) {
            for late in result.failures.extract_if(.., is_late) {
                result.warnings.push(lateness(&result.scenario.name, late.finding.records.len()));
                if self.history.plan.verify.is_some() {
                    let reason = "results came too late for --verify: raise --wait";
                    result.unchecked = Some(reason.to_owned());
                }
            }
        }
    }

    /// Corrects the stories of the remaining losses whose results have come after all.
    fn look_again(&mut self) {
        let history = &self.history;
        for ScenarioResult { failures, ended_ms, .. } in &mut self.outcome.scenarios {
            for Violation { finding, story, cause, .. } in failures {
                if !finding.kind.lacks_results() || !history.has_results(finding.records[0]) {
                    continue;
                }
                let mut deliveries = history.deliveries(&history.inputs[finding.records[0]]);
                if !finding.records.iter().all(|record| history.has_results(*record)) {
                    story.ending = "Its result came later, but others never did.".to_owned();
                    cause.take_if(|_| deliveries.all(|fetch| fetch.time_ms <= *ended_ms));
                } else if deliveries.any(|fetch| fetch.time_ms > *ended_ms) {
                    story.ending = format!("{AFTER_RESTART}, which then read the record again.");
                } else {
                    // The application had kept the record somewhere, which no cause allows for.
                    *cause = None;
                    story.ending = format!("{AFTER_RESTART}. If it was only late, raise --wait.");
                }
            }
        }
    }
}

/// Whether `--verify` has not run, and the ids have not shown a bug instead.
fn lacks_verification(history: &History, findings: &[TestFinding]) -> bool {
    let has_bug =
        history.has_ids() && findings.iter().any(|finding| finding.is_bug(&history.plan));
    let is_due = history.plan.verify.is_some() && !history.round.is_cut_short;
    is_due && !history.round.is_verified && !has_bug && !history.has_stopped_at_gap()
}

fn lag_cost(history: &History, processed: &[Number], lost_inputs: usize) -> String {
    let lost = processed.iter().filter_map(|record| history.lacking_sink(*record)).count();
    let repeated = processed.iter().filter_map(|record| history.repeating_sink(*record)).count();
    format!(
        "The mirror's lag, and not the application, cost this: {} never reached the standby, \
         {lost} lost their results, and {repeated} were duplicated.",
        plural(lost_inputs, "input record"),
    )
}

fn lateness(scenario: &str, records: usize) -> String {
    format!(
        "In {scenario}, the results of {} came later than --wait allows. Raise it, so that such \
         records do not count as lost.",
        plural(records, "record")
    )
}

/// What deserves a look in a round, but does not fail it.
fn warnings(history: &History, findings: &[TestFinding], scenario: &str) -> Vec<String> {
    let has = |kind| findings.iter().any(|finding| finding.kind == kind);
    let mut warnings = Vec::new();
    let late = history.round.overdue.iter().filter(|record| history.has_results(**record));
    let count = late.count();
    if count > 0 {
        warnings.push(lateness(scenario, count));
    }
    if !has(FindingKind::DeadLetters)
        && history.round_inputs().any(|record| history.is_given_up(record))
    {
        warnings.push(format!("In {scenario}, valid records became dead letters."));
    }
    if !findings.iter().any(|finding| finding.is_bug(&history.plan)) {
        warnings.extend(odd::untried(history));
    }
    if has(FindingKind::Aborted) && !history.plan.is_exactly_once {
        let warning = "The application processes aborted input. With --guarantee exactly-once, \
                       that would fail.";
        warnings.push(warning.to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests;
