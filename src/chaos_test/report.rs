//! Prints each round as it ends, and then the failures and the verdict.

mod html;
mod junit;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use client::text::plural;
use serde::Serialize;
use serde_json::json;
use tools::layout::paragraph;
use tools::{say, terminal_width};
use wording::text::printable;

use crate::explanation::Explanation;
use crate::history::{InstanceEvent, now_ms};
use crate::options::Options;
use crate::scenario::Scenario;
use crate::stage::Subject;

/// The width of the text where no terminal gives one.
const COLUMNS: usize = 80;

const EXIT_BUG: u8 = 2;

/// What the round without faults has shown.
#[derive(Debug)]
pub struct Baseline {
    pub summary: String,
    pub warnings: Vec<String>,
}

/// The result of one scenario.
#[derive(Debug)]
pub struct RoundResult {
    pub scenario: Scenario,
    pub began_ms: f64,
    pub ended_ms: f64,
    /// How many valid records were written.
    pub records: usize,
    /// Why the scenario was not exercised.
    pub miss: Option<String>,
    /// False if there was nothing left to judge it by.
    pub is_checked: bool,
    pub failures: Vec<Explanation>,
    /// Findings that the options allow, such as duplicates.
    pub tolerated: Vec<String>,
    pub warnings: Vec<String>,
    /// For a failover, what is not the application's fault.
    pub lag_cost: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Status {
    Passed,
    Failed,
    NotExercised,
    NotChecked,
}

/// What the page's timeline shows.
#[derive(Debug, Default)]
struct Timeline {
    faults: Vec<(f64, String)>,
    instances: Vec<InstanceEvent>,
    lag: Vec<(f64, usize, bool)>,
}

/// The results so far.
#[derive(Debug)]
pub struct Report<'a> {
    options: &'a Options,
    is_json: bool,
    began_ms: f64,
    rounds: Vec<RoundResult>,
    pub warnings: Vec<String>,
    timeline: Timeline,
    /// Has the application's output, once that has been started.
    pub directory: Option<PathBuf>,
    /// `--ordered` was given, but no two results could be compared.
    pub is_order_unchecked: bool,
}

impl RoundResult {
    pub fn new(scenario: Scenario, began_ms: f64) -> RoundResult {
        let (records, miss, is_checked, failures, tolerated, warnings, lag_cost) =
            Default::default();
        RoundResult {
            scenario,
            began_ms,
            ended_ms: began_ms,
            records,
            miss,
            is_checked,
            failures,
            tolerated,
            warnings,
            lag_cost,
        }
    }

    fn status(&self) -> Status {
        match (self.failures.is_empty(), &self.miss, self.is_checked) {
            (false, ..) => Status::Failed,
            (true, Some(_), _) => Status::NotExercised,
            (true, None, false) => Status::NotChecked,
            (true, None, true) => Status::Passed,
        }
    }

    /// What follows its status.
    fn summary(&self) -> String {
        match self.status() {
            Status::Failed => self.failures[0].summary.clone(),
            Status::NotExercised => self.miss.clone().unwrap_or_default(),
            Status::NotChecked => "--verify has failed before".to_owned(),
            Status::Passed if self.tolerated.is_empty() => plural(self.records, "record"),
            Status::Passed => self.tolerated.join(", "),
        }
    }

    fn seconds(&self) -> f64 {
        (self.ended_ms - self.began_ms).round() / 1000.0
    }

    /// The command that runs only this scenario.
    fn repeat(&self) -> String {
        let arguments =
            std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        Options::repeat(&Vec::from_iter(arguments), self.scenario)
    }

    /// The lines that explain one of its failures.
    fn details(&self, failure: &Explanation) -> Vec<String> {
        let (cause, cure) = failure.cause.texts();
        let story = failure.story.iter().map(|line| format!("  {line}"));
        let mut lines = vec![format!("In {}, {}:", self.scenario, failure.summary)];
        lines.extend(story.chain([format!("Usual cause: {cause}"), format!("Cure: {cure}")]));
        lines
    }
}

impl Status {
    fn label(self) -> &'static str {
        match self {
            Status::Passed => "ok",
            Status::Failed => "FAILED",
            Status::NotExercised => "not exercised",
            Status::NotChecked => "not checked",
        }
    }
}

impl<'a> Report<'a> {
    pub fn new(options: &'a Options, is_json: bool) -> Report<'a> {
        let (rounds, warnings, timeline, directory, is_order_unchecked) = Default::default();
        let began_ms = now_ms();
        Report {
            options,
            is_json,
            began_ms,
            rounds,
            warnings,
            timeline,
            directory,
            is_order_unchecked,
        }
    }

    fn print(&self, value: &serde_json::Value, text: &str) {
        say(&if self.is_json { format!("{value}\n") } else { wrapped(text) });
    }

    pub fn add_baseline(&mut self, Baseline { summary, warnings }: Baseline) {
        let value = json!({"scenario": "no-faults", "status": Status::Passed, "summary": summary});
        self.print(&value, &format!("{:19} {:13} {summary}", "no faults", Status::Passed.label()));
        self.warnings.extend(warnings);
    }

    pub fn add_seed(&self, seed: u64) {
        self.print(&json!({"seed": seed}), &format!("A random mix follows, with --seed {seed}."));
    }

    pub fn add(&mut self, round: RoundResult) {
        let failure = |it: &Explanation| {
            let (cause, cure) = it.cause.texts();
            json!({
                "summary": it.summary, "story": it.story, "cause": it.cause, "usual_cause": cause,
                "cure": cure, "repeat": round.repeat()
            })
        };
        let (scenario, status, summary) = (round.scenario, round.status(), round.summary());
        let value = json!({
            "scenario": scenario.to_string(), "status": status, "summary": summary,
            "records": round.records, "seconds": round.seconds(), "lag_cost": round.lag_cost,
            "failures": Vec::from_iter(round.failures.iter().map(failure)),
            "tolerated": round.tolerated, "warnings": round.warnings,
        });
        self.print(&value, &format!("{scenario:19} {:13} {summary}", status.label()));
        for warning in &round.warnings {
            if !self.warnings.contains(warning) {
                self.warnings.push(warning.clone());
            }
        }
        self.rounds.push(round);
    }

    pub fn has_hit(&self, scenario: Scenario) -> bool {
        self.rounds.iter().any(|round| round.scenario == scenario && round.miss.is_none())
    }

    pub fn keep_timeline(&mut self, subject: &Subject<'_>) {
        let faults = subject.history.borrow().faults.clone();
        let instances = subject.application.borrow().events.clone();
        self.timeline = Timeline { faults, instances, lag: subject.lag.take() };
    }

    fn count(&self, status: Status) -> usize {
        self.rounds.iter().filter(|round| round.status() == status).count()
    }

    /// Why a run without failures must still not pass.
    fn gap(&self) -> Option<String> {
        let chosen = self.options.scenarios();
        let missed = chosen.iter().find(|it| self.options.demands(**it) && !self.has_hit(**it));
        let mut kills = chosen.iter().filter(|scenario| scenario.is_kill()).peekable();
        if let Some(scenario) = missed {
            Some(format!("the scenario {scenario} was not exercised"))
        } else if kills.peek().is_some() && !kills.any(|kill| self.has_hit(*kill)) {
            Some("no kill has hit the application at its moment".to_owned())
        } else if self.count(Status::Passed) == 0 || self.count(Status::NotChecked) > 0 {
            Some("the scenarios were not exercised or not checked".to_owned())
        } else if self.is_order_unchecked {
            Some(
                "no two results of one key were in one partition, so they have no order"
                    .to_owned(),
            )
        } else {
            None
        }
    }

    /// The verdict, and its line. A bug that was found stands, even if the run ended early.
    fn verdict(&self, gap: Option<&str>) -> (Status, String) {
        let (failed, all) = (self.count(Status::Failed), plural(self.rounds.len(), "scenario"));
        let left_out =
            [(Status::NotExercised, "not exercised"), (Status::NotChecked, "not checked")];
        let left_out = left_out.map(|(status, words)| match self.count(status) {
            0 => String::new(),
            count => format!(", {count} {words}"),
        });
        let (passed, left_out) = (self.count(Status::Passed), left_out.concat());
        match gap {
            _ if failed > 0 => {
                (Status::Failed, format!("FAILED: {failed} of {all} found a bug{left_out}."))
            }
            Some(gap) => (Status::NotChecked, format!("NOT CHECKED: {gap}")),
            None => (Status::Passed, format!("PASSED: {passed} of {all}{left_out}.")),
        }
    }

    /// Prints the failures and the verdict, writes the files, and returns the exit code.
    pub fn finish(self, error: Option<anyhow::Error>) -> ExitCode {
        let error = error.map(|error| format!("{error:#}"));
        let gap = error.clone().or_else(|| self.gap().filter(|_| self.count(Status::Failed) == 0));
        let (status, verdict) = self.verdict(gap.as_deref());
        let written = self.write_files(&verdict, gap.as_deref());
        if self.is_json {
            let value = json!({
                "verdict": status, "summary": verdict, "error": gap, "warnings": self.warnings,
                "passed": self.count(Status::Passed), "failed": self.count(Status::Failed),
                "not_exercised": self.count(Status::NotExercised), "directory": self.directory,
            });
            say(&format!("{value}\n"));
        } else {
            self.print_ending(&verdict, error.filter(|_| status == Status::Failed));
        }
        if let Err(error) = &written {
            eprintln!("heliograph chaos: {error:#}");
        }
        match status {
            Status::Failed => ExitCode::from(EXIT_BUG),
            Status::Passed if written.is_ok() => ExitCode::SUCCESS,
            Status::Passed | Status::NotChecked | Status::NotExercised => ExitCode::FAILURE,
        }
    }

    /// Explains each cause once. The verdict comes last, where a reader looks first.
    fn print_ending(&self, verdict: &str, error: Option<String>) {
        let mut notes = Vec::from_iter(self.warnings.iter().map(|it| format!("Warning: {it}")));
        notes.extend(self.rounds.iter().filter_map(|round| round.lag_cost.clone()));
        notes.extend(error.map(|error| format!("The run ended early: {error}")));
        if !notes.is_empty() {
            say(&format!("\n{}", wrapped(&notes.join("\n"))));
        }
        let mut explained = BTreeSet::new();
        for round in &self.rounds {
            for failure in round.failures.iter().filter(|it| explained.insert(it.cause)) {
                let has_cause =
                    |it: &&RoundResult| it.failures.iter().any(|it| it.cause == failure.cause);
                let others =
                    self.rounds.iter().filter(has_cause).map(|it| it.scenario.to_string());
                let mut others = BTreeSet::from_iter(others);
                others.remove(&round.scenario.to_string());
                let mut lines = round.details(failure);
                if !others.is_empty() {
                    lines.push(format!("Also found by: {}", Vec::from_iter(others).join(", ")));
                }
                let details = wrapped(&lines.join("\n"));
                // A command that is wrapped cannot be copied.
                say(&format!("\n{details}Repeat: {}\n", printable(&round.repeat())));
            }
        }
        let place = self.directory.as_ref().map(|directory| {
            let what =
                if self.options.report.is_some() { "report" } else { "application's output" };
            format!("The {what} is in {}\n", directory.display())
        });
        let gap = if self.directory.is_some() { "\n" } else { "" };
        say(&format!("{gap}{}{}", place.unwrap_or_default(), wrapped(verdict)));
    }

    fn write_files(&self, verdict: &str, gap: Option<&str>) -> Result<()> {
        let Some(directory) = &self.options.report else { return Ok(()) };
        for (name, text) in [
            (
                "report.html",
                html::page(self, verdict, gap.filter(|_| self.count(Status::Failed) > 0)),
            ),
            ("junit.xml", junit::suite(self, gap)),
        ] {
            let path = directory.join(name);
            let written =
                std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&path, text));
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

/// Wraps the lines that are too wide, except those that quote a program's output.
fn wrapped(text: &str) -> String {
    let width = terminal_width().unwrap_or(COLUMNS);
    let wrap = |line: &str| {
        let is_kept = line.chars().count() <= width || line.trim_start().starts_with('|');
        let indent = &line[..line.len() - line.trim_start().len()];
        let lines =
            paragraph(line.trim_start(), (!is_kept).then(|| width.saturating_sub(indent.len())));
        String::from_iter(lines.lines().map(|line| format!("{indent}{line}\n")))
    };
    text.lines().map(wrap).collect()
}

/// Text for HTML or XML, which allows no control characters.
fn escaped(text: &str) -> String {
    let text = printable(text).replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}
