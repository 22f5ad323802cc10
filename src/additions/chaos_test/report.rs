//! Words an outcome: each failure as soon as it is known, and at the end the verdict.

mod html;
mod junit;
mod stories;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use client::text::plural;
use serde_json::{Value, json};
use tools::layout::paragraph;
use tools::terminal_width;
use wording::text::printable;

use crate::history::event::Event;
use crate::judge::exits::OwnExit;
use crate::judge::outcome::{ScenarioOutcome, ScenarioResult, ScenarioStatus, Violation};
use crate::judge::{Judge, exits, first_round};
use crate::plan::{FindingKind, PlannedScenario, TestPlan};
use crate::scenarios;
use stories::PrintedStories;

/// The width of the text where no terminal gives one.
const COLUMNS: usize = 80;
const NAME_COLUMNS: usize = 19;

const WARNING: &str = "Warning: ";

const TIMED_SCENARIOS_MIN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    /// With a line for each scenario.
    DetailedText,
    /// One value on each line.
    Json,
}

/// Words the events of one test, and remembers what it has said.
#[derive(Debug)]
pub struct Printer {
    format: Format,
    stories: PrintedStories,
    /// The last text was a paragraph, so an empty line comes before the next.
    is_after_paragraph: bool,
}

impl Printer {
    pub fn new(format: Format) -> Printer {
        Printer { format, stories: PrintedStories::default(), is_after_paragraph: false }
    }

    /// What to print after an event.
    pub fn progress(&mut self, event: &Event, judge: &Judge) -> Option<String> {
        let (value, line) = self.line(event, judge)?;
        if self.format == Format::Json {
            return Some(format!("{value}\n"));
        }
        let mut text = String::new();
        let ends_scenario = matches!(event, Event::ScenarioEnded);
        if !ends_scenario || self.format == Format::DetailedText {
            if std::mem::take(&mut self.is_after_paragraph) {
                text.push('\n');
            }
            text += &wrapped(&line);
        }
        // Only now is there no spinner on the screen.
        if ends_scenario || matches!(event, Event::Ready) {
            for paragraph in self.stories.update(judge.outcome()) {
                text += &format!("\n{paragraph}");
                self.is_after_paragraph = true;
            }
        }
        Some(text)
    }

    /// An event as JSON, and as a line of text.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few events are shown")]
    fn line(&self, event: &Event, judge: &Judge) -> Option<(Value, String)> {
        let outcome = judge.outcome();
        Some(match event {
            Event::Ready => {
                let result = outcome.first_round();
                let status = result.map_or(ScenarioStatus::Passed, |result| result.summary().0);
                let summary = &outcome.baseline.summary;
                let value = json!({"scenario": "no-faults", "status": status, "summary": summary});
                match self.format {
                    Format::DetailedText => (value, row(judge, "no faults", status, summary)),
                    Format::Text | Format::Json => (value, format!("Without faults, {summary}.")),
                }
            }
            Event::Waiting(note) => (json!({"waiting": note}), format!("({note})")),
            Event::LeftOut(names) => (
                json!({"left_out": names}),
                format!("Left out: {}. To start one, add --with SERVICE.", names.join(", ")),
            ),
            Event::MixBegan { seed } => {
                (json!({"seed": seed}), format!("A random mix follows, with --seed {seed}."))
            }
            Event::Forecast { scenarios, time } => (
                json!({"scenarios_left": scenarios, "seconds_left": time.as_secs()}),
                forecast(outcome, *scenarios, *time),
            ),
            Event::ScenarioEnded => {
                let result = outcome.scenarios.last()?;
                let (status, summary) = result.summary();
                (scenario_value(result), row(judge, &result.scenario.name, status, &summary))
            }
            _ => return None,
        })
    }

    /// What to print at the end. `files` says what is in which directory.
    pub fn ending(&mut self, judge: &Judge, files: Option<(&str, &Path)>) -> String {
        match self.format {
            Format::Text | Format::DetailedText => self.ending_text(judge.outcome(), files),
            Format::Json => ending_json(judge, files),
        }
    }

    /// Failures come first. The verdict comes last, where a reader looks first.
    fn ending_text(&mut self, outcome: &ScenarioOutcome, files: Option<(&str, &Path)>) -> String {
        let mut parts = self.stories.update(outcome);
        let mut lines = Vec::new();
        for bug in stories::bugs(outcome) {
            let also_found = bug.also_found();
            if bug.is_accepted() {
                parts.push(bug.first.story() + &wrapped(&also_found.join(" ")));
            } else {
                let summary = bug.first.violation.finding.summary();
                let sentence = format!("Failed: In {}, {summary}.", bug.first.scenario());
                lines.push([vec![sentence], also_found].concat().join(" "));
            }
        }
        lines.extend(exits::overview(&outcome.exits));
        let verdict = outcome.verdict().1;
        let is_in_verdict =
            |note: &String| note.strip_prefix(WARNING).is_some_and(|text| verdict.contains(text));
        lines.extend(notes(outcome).into_iter().filter(|note| !is_in_verdict(note)));
        lines.extend(omissions(outcome));
        let passed = outcome.count(ScenarioStatus::Passed);
        // Otherwise the verdict has that count.
        if passed > 0 && outcome.verdict().0 != ScenarioStatus::Passed {
            lines.push(format!("Passed: {}, which --details lists.", plural(passed, "scenario")));
        }
        lines.extend(limits(outcome));
        let place = files.map(|(what, path)| format!("The {what} is in {}\n", path.display()));
        let verdict = wrapped(&verdict);
        parts.push(wrapped(&lines.join("\n")) + &place.unwrap_or_default() + &verdict);
        format!("{}{}", if outcome.scenarios.is_empty() { "" } else { "\n" }, parts.join("\n"))
    }
}

impl Format {
    /// What to print before one of so many tests.
    pub fn heading(self, name: &str, tests: usize) -> String {
        match self {
            Format::Text | Format::DetailedText if tests > 1 => format!("== {name}\n"),
            Format::Text | Format::DetailedText | Format::Json => String::new(),
        }
    }

    /// What to print after several tests, from their names and verdicts.
    pub fn overview<'a>(
        self,
        verdicts: impl Iterator<Item = (&'a str, &'a str)>,
        tests: usize,
    ) -> String {
        match self {
            Format::Text | Format::DetailedText if tests > 1 => {
                let lines: String = verdicts
                    .map(|(name, verdict)| {
                        let first_line = verdict.lines().next().unwrap_or_default();
                        wrapped(&format!("{name}: {first_line}"))
                    })
                    .collect();
                format!("== All tests\n{lines}")
            }
            Format::Text | Format::DetailedText | Format::Json => String::new(),
        }
    }
}

fn row(judge: &Judge, name: &str, status: ScenarioStatus, summary: &str) -> String {
    let names = judge.history().plan.scenarios.iter().map(|scenario| scenario.name.len());
    let width = names.fold(NAME_COLUMNS, usize::max);
    format!("{name:width$} {:13} {summary}", status.label())
}

/// `left` is the number of scenarios that have not ended.
fn forecast(outcome: &ScenarioOutcome, left: usize, time: Duration) -> String {
    if outcome.scenarios.is_empty() {
        return format!("({} to run; {})", plural(left, "scenario"), time_left(outcome, time));
    }
    format!("({}, {left} to run; {})", tally(outcome), time_left(outcome, time))
}

/// What a terminal shows while a scenario runs.
pub fn spinner_label(outcome: &ScenarioOutcome, next: &PlannedScenario, time: Duration) -> String {
    format!("{}: {}; {}", next.name, tally(outcome), time_left(outcome, time))
}

/// Such as "12 done, 2 failed".
fn tally(outcome: &ScenarioOutcome) -> String {
    let done = outcome.scenarios.len();
    match outcome.count(ScenarioStatus::Failed) {
        0 => format!("{done} done"),
        failed => format!("{done} done, {failed} failed"),
    }
}

/// Until some scenarios have been timed, a forecast is only a guess.
fn time_left(outcome: &ScenarioOutcome, time: Duration) -> String {
    let minutes = time.as_secs() / 60 + 1;
    if outcome.scenarios.len() < TIMED_SCENARIOS_MIN {
        format!("a first guess is {minutes} min")
    } else {
        format!("{minutes} min left at this pace")
    }
}

fn ending_json(judge: &Judge, files: Option<(&str, &Path)>) -> String {
    let outcome = judge.outcome();
    let (status, verdict) = outcome.verdict();
    // A result that came late can have changed a failure since its scenario was printed.
    let failures: Vec<_> = stories::failures(outcome)
        .map(|failure| failure_value(failure.result, failure.violation))
        .collect();
    let exits: Vec<_> = outcome.exits.iter().map(exit_value).collect();
    let value = json!({
        "test": judge.history().plan.name, "left_out": judge.history().left_out,
        "verdict": status, "summary": verdict, "error": outcome.gap, "failures": failures,
        "exits": exits, "warnings": outcome.all_warnings(), "learned": outcome.baseline.learned,
        "outage_seconds": outcome.outage.map(|outage| outage.as_secs_f64()),
        "never_broken": outcome.never_broken, "passed": outcome.count(ScenarioStatus::Passed),
        "failed": outcome.count(ScenarioStatus::Failed),
        "accepted": outcome.count(ScenarioStatus::Accepted),
        "not_exercised": outcome.count(ScenarioStatus::NotExercised),
        "directory": files.map(|(_, path)| path.to_string_lossy()),
    });
    format!("{value}\n")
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

fn exit_value(exit: &OwnExit) -> Value {
    json!({
        "scenario": exit.scenario, "instance": exit.instance, "status": exit.status,
        "last_lines": exit.last_lines,
    })
}

fn failure_value(result: &ScenarioResult, failure: &Violation) -> Value {
    let cause = failure.cause.as_ref();
    json!({
        "scenario": result.scenario.name, "finding": failure.finding.kind,
        "summary": failure.finding.summary(), "accepted": failure.is_accepted,
        "story": failure.story.lines(), "cause": cause.map(|cause| cause.name),
        "evidence": cause.map(|cause| &cause.evidence), "cure": cause.map(|cause| &cause.cure),
        "repeat": result.scenario.repeat, "awaited": failure.is_awaited,
        "hint": acceptance_hint(result, failure),
    })
}

/// The scenarios that have neither passed nor failed, grouped by their reasons.
fn omissions(outcome: &ScenarioOutcome) -> Vec<String> {
    let mut lines = Vec::new();
    for status in [ScenarioStatus::NotChecked, ScenarioStatus::NotExercised] {
        let mut reasons: Vec<(String, Vec<&str>)> = Vec::new();
        for result in outcome.scenarios.iter().filter(|result| result.summary().0 == status) {
            let reason = result.summary().1;
            let name = result.scenario.name.as_str();
            match reasons.iter_mut().find(|(known, _)| *known == reason) {
                Some((_, names)) if names.contains(&name) => {}
                Some((_, names)) => names.push(name),
                None => reasons.push((reason, vec![name])),
            }
        }
        let groups: Vec<_> = reasons
            .iter()
            .map(|(reason, names)| format!("{} ({reason})", names.join(", ")))
            .collect();
        if !groups.is_empty() {
            lines.push(format!(
                "{}: {}.",
                status.label().replacen('n', "N", 1),
                groups.join("; ")
            ));
        }
    }
    lines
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
    lines.extend(acceptance_hint(result, failure));
    lines
}

/// Names the `--accept` for a finding that a correct application can have too.
fn acceptance_hint(result: &ScenarioResult, failure: &Violation) -> Option<String> {
    let kind = failure.finding.kind;
    let is_avoidable = scenarios::AVOIDABLE.contains(&result.scenario.row_name());
    let condition = match kind {
        _ if is_avoidable => "that never happens to your input, or it behaves so on purpose",
        FindingKind::GaveUp => {
            "it keeps such records for a later attempt, or may give up after longer than --outage"
        }
        FindingKind::Stuck => "it stops on purpose",
        FindingKind::Filtered => "it filters such records on purpose",
        FindingKind::Spread => "the order of these results does not matter",
        FindingKind::Lost
        | FindingKind::Inconsistent
        | FindingKind::DeadLetters
        | FindingKind::Uncommitted
        | FindingKind::Duplicated
        | FindingKind::Aborted
        | FindingKind::Reordered
        | FindingKind::Verify => return None,
    };
    let name = if kind.is_by_design() { first_round::NAME } else { result.scenario.row_name() };
    (!failure.is_accepted && !result.ends_run)
        .then(|| format!("If {condition}, add --accept {name}:{kind}."))
}

fn notes(outcome: &ScenarioOutcome) -> Vec<String> {
    let warnings = outcome.all_warnings().into_iter().map(|warning| format!("{WARNING}{warning}"));
    let costs = outcome.scenarios.iter().filter_map(|result| result.lag_cost.clone());
    let error = outcome.gap.as_ref().filter(|_| outcome.count(ScenarioStatus::Failed) > 0);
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
        let longest = outcome.longest_outage.map(humantime::format_duration);
        let longest =
            longest.map(|time| format!(", and up to {time} while the application retried"));
        let longest = longest.unwrap_or_default();
        format!(
            "Outages lasted {outage}{longest}. To find what gives up only later, raise --outage."
        )
    });
    let frameworks = (outcome.count(ScenarioStatus::Failed) > 0).then(|| {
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

pub fn write_files(directory: &Path, plan: &TestPlan, outcome: &ScenarioOutcome) -> Result<()> {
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
