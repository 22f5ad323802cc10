//! Words an outcome: each scenario as it ends, and then the failures and the verdict.

mod html;
mod junit;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use client::text::plural;
use serde_json::{Value, json};
use tools::layout::paragraph;
use tools::terminal_width;
use wording::text::printable;

use crate::history::event::Event;
use crate::judge::Judge;
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult, Status, Violation};
use crate::plan::{FindingKind, Plan};

/// The width of the text where no terminal gives one.
const COLUMNS: usize = 80;
const NAME_COLUMNS: usize = 19;

#[derive(Debug, Clone, Copy)]
pub enum Format {
    Text,
    /// One value on each line.
    Json,
}

impl Format {
    /// What to print after an event.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few events are shown")]
    pub fn progress(self, event: &Event, judge: &Judge) -> Option<String> {
        let outcome = judge.outcome();
        let row = |name: &str, (status, summary): (Status, String)| {
            let names = judge.history().plan.scenarios.iter().map(|scenario| scenario.name.len());
            let width = names.fold(NAME_COLUMNS, usize::max);
            format!("{name:width$} {:13} {summary}", status.label())
        };
        let (value, text) = match event {
            Event::Ready => {
                let status = Status::Passed;
                let summary = outcome.baseline.summary.clone();
                let value = json!({"scenario": "no-faults", "status": status, "summary": summary});
                (value, row("no faults", (status, summary)))
            }
            Event::Waiting(note) => (json!({"waiting": note}), format!("({note})")),
            Event::MixBegan { seed } => {
                (json!({"seed": seed}), format!("A random mix follows, with --seed {seed}."))
            }
            Event::Forecast { scenarios, time } => (
                json!({"scenarios_left": scenarios, "seconds_left": time.as_secs()}),
                format!("({} left, about {})", plural(scenarios, "scenario"), minutes(*time)),
            ),
            Event::ScenarioEnded => {
                let result = outcome.scenarios.last()?;
                (scenario_value(result), row(&result.scenario.name, result.summary()))
            }
            _ => return None,
        };
        Some(match self {
            Format::Text => wrapped(&text),
            Format::Json => format!("{value}\n"),
        })
    }

    /// What to print before one of so many tests.
    pub fn heading(self, name: &str, tests: usize) -> String {
        match self {
            Format::Text if tests > 1 => format!("== {name}\n"),
            Format::Text | Format::Json => String::new(),
        }
    }

    /// What to print after several tests, from their names and verdicts.
    pub fn overview<'a>(
        self,
        verdicts: impl Iterator<Item = (&'a str, &'a str)>,
        tests: usize,
    ) -> String {
        match self {
            Format::Text if tests > 1 => {
                let lines: String = verdicts
                    .map(|(name, verdict)| {
                        let first_line = verdict.lines().next().unwrap_or_default();
                        wrapped(&format!("{name}: {first_line}"))
                    })
                    .collect();
                format!("== All tests\n{lines}")
            }
            Format::Text | Format::Json => String::new(),
        }
    }

    /// What to print at the end. `files` says what is in which directory.
    pub fn ending(self, judge: &Judge, files: Option<(&str, &Path)>) -> String {
        let outcome = judge.outcome();
        if let Format::Text = self {
            return ending_text(outcome, files);
        }
        let (status, verdict) = outcome.verdict();
        // A result that came late can have changed a failure since its scenario was printed.
        let failures: Vec<_> =
            failures(outcome).map(|(result, failure)| failure_value(result, failure)).collect();
        let value = json!({
            "test": judge.history().plan.name,
            "verdict": status, "summary": verdict, "error": outcome.gap, "failures": failures,
            "warnings": outcome.all_warnings(), "learned": outcome.baseline.learned,
            "outage_seconds": outcome.outage.map(|outage| outage.as_secs_f64()),
            "never_broken": outcome.never_broken, "passed": outcome.count(Status::Passed),
            "failed": outcome.count(Status::Failed), "accepted": outcome.count(Status::Accepted),
            "not_exercised": outcome.count(Status::NotExercised),
            "directory": files.map(|(_, path)| path.to_string_lossy()),
        });
        format!("{value}\n")
    }
}

fn scenario_value(result: &ScenarioResult) -> Value {
    let (status, summary) = result.summary();
    let failures: Vec<_> =
        result.failures.iter().map(|failure| failure_value(result, failure)).collect();
    json!({
        "scenario": result.scenario.name, "status": status, "summary": summary,
        "records": result.records, "seconds": result.seconds(), "lag_cost": result.lag_cost,
        "failures": failures, "tolerated": result.tolerated, "warnings": result.warnings,
    })
}

fn failure_value(result: &ScenarioResult, failure: &Violation) -> Value {
    let cause = failure.cause.as_ref();
    json!({
        "scenario": result.scenario.name, "finding": failure.finding.kind,
        "summary": failure.finding.summary(), "accepted": failure.is_accepted,
        "story": failure.story.lines(), "cause": cause.map(|cause| cause.name),
        "evidence": cause.map(|cause| &cause.evidence), "cure": cause.map(|cause| &cause.cure),
        "repeat": result.scenario.repeat,
    })
}

fn failures(outcome: &ScenarioOutcome) -> impl Iterator<Item = (&ScenarioResult, &Violation)> {
    outcome
        .scenarios
        .iter()
        .flat_map(|result| result.failures.iter().map(move |failure| (result, failure)))
}

/// Explains each cause once. The verdict comes last, where a reader looks first.
fn ending_text(outcome: &ScenarioOutcome, files: Option<(&str, &Path)>) -> String {
    let mut parts = vec![wrapped(&notes(outcome).join("\n"))];
    let mut explained = BTreeSet::new();
    let key = |result: &ScenarioResult, failure: &Violation| {
        let name = failure.cause.as_ref().map_or(&*result.scenario.name, |cause| cause.name);
        let kind = failure.cause.is_none().then_some(failure.finding.kind);
        (name.to_owned(), kind, failure.is_accepted)
    };
    for (result, failure) in failures(outcome) {
        let own = key(result, failure);
        if !explained.insert(own.clone()) {
            continue;
        }
        let same = failures(outcome).filter(|(result, failure)| key(result, failure) == own);
        let mut others: BTreeSet<_> = same.map(|(result, _)| &*result.scenario.name).collect();
        others.remove(&*result.scenario.name);
        let mut lines = details(result, failure);
        if !others.is_empty() {
            lines.push(format!(
                "Also found by: {}",
                others.into_iter().collect::<Vec<_>>().join(", ")
            ));
        }
        // A command that is wrapped cannot be copied.
        let repeat = printable(&result.scenario.repeat);
        parts.push(format!("{}Repeat: {repeat}\n", wrapped(&lines.join("\n"))));
    }
    let place = files.map(|(what, path)| format!("The {what} is in {}\n", path.display()));
    let verdict = [limits(outcome), vec![outcome.verdict().1]].concat();
    parts.push(place.unwrap_or_default() + &wrapped(&verdict.join("\n")));
    parts.retain(|part| !part.is_empty());
    format!("{}{}", if outcome.scenarios.is_empty() { "" } else { "\n" }, parts.join("\n"))
}

/// The lines that explain a failure.
fn details(result: &ScenarioResult, failure: &Violation) -> Vec<String> {
    let name = &result.scenario.name;
    let Violation { finding, story, cause, is_accepted, .. } = failure;
    let accepted = if *is_accepted { " (accepted)" } else { "" };
    let mut lines = vec![format!("In {name}, {}{accepted}:", finding.summary())];
    lines.extend(story.lines().iter().map(|line| format!("  {line}")));
    if let Some(cause) = cause {
        lines.extend([format!("Cause: {}", cause.evidence), format!("Cure: {}", cause.cure)]);
    }
    lines.extend(
        result.scenario.reasons.get(&finding.kind).map(|reason| format!("Accepted: {reason}")),
    );
    if finding.kind == FindingKind::Stuck && !is_accepted && !result.is_first_round() {
        let row = result.scenario.row_name();
        lines.push(format!("If it stops on purpose, add --accept {row}:{}.", finding.kind));
    }
    lines
}

fn notes(outcome: &ScenarioOutcome) -> Vec<String> {
    let warnings = outcome.all_warnings().into_iter().map(|warning| format!("Warning: {warning}"));
    let costs = outcome.scenarios.iter().filter_map(|result| result.lag_cost.clone());
    let error = outcome.gap.as_ref().filter(|_| outcome.count(Status::Failed) > 0);
    warnings
        .chain(costs)
        .chain(error.map(|error| format!("The run ended early: {error}")))
        .collect()
}

/// What the verdict takes for granted, and what it does not cover.
fn limits(outcome: &ScenarioOutcome) -> Vec<String> {
    let learned = &outcome.baseline.learned;
    let learned = (!learned.is_empty()).then(|| format!("Learned: {}.", learned.join("; ")));
    let outage = outcome.outage.map(humantime::format_duration).map(|outage| {
        format!("Outages lasted {outage}. To find what gives up only later, raise --outage.")
    });
    let frameworks = (outcome.count(Status::Failed) > 0).then(|| {
        "`heliograph guide frameworks` has the settings of common frameworks.".to_owned()
    });
    frameworks
        .into_iter()
        .chain(learned)
        .chain(outage)
        .chain(outcome.has_duplicates.then(|| {
            "Duplicates were allowed. With --guarantee exactly-once, they would fail.".to_owned()
        }))
        .chain(outcome.never_broken.as_ref().map(|what| format!("Never broken: {what}.")))
        .collect()
}

pub fn write_files(directory: &Path, plan: &Plan, outcome: &ScenarioOutcome) -> Result<()> {
    let logs = crate::logs::file_names(plan).filter(|name| directory.join(name).exists());
    let page = html::page(plan, outcome, &logs.collect::<Vec<_>>());
    for (name, text) in [("report.html", page), ("junit.xml", junit::suite(outcome))] {
        let path = directory.join(name);
        let written =
            std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Rounded up, such as "3 min".
pub fn minutes(time: Duration) -> String {
    format!("{} min", time.as_secs() / 60 + 1)
}

/// Wraps the lines that are too wide, except those that quote a program's output.
fn wrapped(text: &str) -> String {
    let width = terminal_width().unwrap_or(COLUMNS);
    text.lines().map(|line| wrapped_line(line, width)).collect()
}

fn wrapped_line(line: &str, width: usize) -> String {
    let is_kept = line.chars().count() <= width || line.trim_start().starts_with('|');
    let indent = &line[..line.len() - line.trim_start().len()];
    let lines =
        paragraph(line.trim_start(), (!is_kept).then(|| width.saturating_sub(indent.len())));
    lines.lines().map(|line| format!("{indent}{line}\n")).collect()
}

/// Text for HTML or XML, which allows no control characters.
fn escaped(text: &str) -> String {
    let text = printable(text).replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}
