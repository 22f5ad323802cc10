//! What an action of `kafka-mirrors` returns to be printed.

use client::mirrors::outcome::{Change, OperationError, Outcome};
use mirror::problem::Problem;
use serde_json::{Value, json};
use wording::notes::{self, Mode};

/// The result of an action: text for standard output, additional notes, and a line per failure.
#[derive(Default)]
pub(super) struct Printout {
    /// The topics that `--start` has started.
    pub started: Vec<String>,
    pub output: String,
    pub notes: Vec<String>,
    pub failures: Vec<String>,
    /// `--verify` has found a difference.
    pub differs: bool,
    /// The object that `--json` prints instead of `output`; null if the action failed early.
    pub json: Value,
    /// The same failures with their codes, if the action has any. Otherwise `--json` says `other`.
    pub errors: Vec<Value>,
}

impl Printout {
    pub fn new(mirror: &str, outcome: Outcome) -> Printout {
        let output = wording::outcome::text(&outcome, mirror);
        let failures = wording::outcome::failure_lines(&outcome, mirror);
        let errors = outcome.failures.iter().map(|error| error_json(error, mirror)).collect();
        let notes = notes::lines(&outcome.notes, Mode::Real);
        let started =
            if let Some(Change::Started(topics)) = outcome.change { topics } else { Vec::new() };
        Printout { started, output, notes, failures, errors, ..Printout::default() }
    }

    pub fn into_json(mut self) -> Printout {
        self.json["notes"] = self.notes.clone().into();
        if self.errors.is_empty() {
            self.errors = self.failures.iter().map(|line| json!(Problem::other(line))).collect();
        }
        self.json["errors"] = self.errors.clone().into();
        Printout { output: format!("{}\n", self.json), ..self }
    }
}

/// The result of an action that has only text for standard output.
pub(super) fn success(output: String) -> Printout {
    Printout { output, ..Printout::default() }
}

/// A failure in the same form as a problem: its code, its fields and its text.
fn error_json(error: &OperationError, mirror: &str) -> Value {
    use OperationError as E;
    let (code, fields) = match error {
        E::Topic(it) => ("topic-refused", json!({"topic": it.topic, "code": it.code})),
        E::NoTopics => ("no-topic-selected", json!({})),
        E::NotInMirror(topic) => ("not-in-mirror", json!({"topic": topic})),
        E::UnmatchedPattern(pattern) => ("unmatched-pattern", json!({"pattern": pattern})),
        E::OnlyStoppedTopics(pattern) => ("only-stopped-topics", json!({"pattern": pattern})),
        E::Blocked(..) | E::ExistingTopics(_) => ("start-refused", json!({})),
        E::DrainRefused => ("drain-refused", json!({})),
        E::DrainAbandoned { is_interrupted: true, .. } => ("drain-interrupted", json!({})),
        E::DrainAbandoned { is_interrupted: false, .. } => ("drain-timed-out", json!({})),
        E::BelowMinIsr(_) => ("source-below-min-isr", json!({})),
        E::StopPending(_) => ("stop-pending", json!({})),
        E::SourceUnavailable => ("source-unavailable", json!({})),
        E::SourceAhead(topics) => {
            ("source-ahead", json!({"topics": {"items": topics, "count": topics.len()}}))
        }
        E::WrittenAfterDrain => ("written-after-drain", json!({})),
    };
    let text = wording::outcome::error_lines(error, mirror).join("\n");
    json!({"code": code, "fields": fields, "text": text})
}
