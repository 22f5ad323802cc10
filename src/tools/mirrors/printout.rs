//! What an action of `kafka-mirrors` returns to be printed.

use client::mirrors::outcome::{Change, Outcome};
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
    pub json: serde_json::Value,
}

impl Printout {
    pub fn new(mirror: &str, outcome: Outcome) -> Printout {
        let output = wording::outcome::text(&outcome, mirror);
        let failures = wording::outcome::failure_lines(&outcome, mirror);
        let notes = notes::lines(&outcome.notes, Mode::Real);
        let started =
            if let Some(Change::Started(topics)) = outcome.change { topics } else { Vec::new() };
        Printout { started, output, notes, failures, ..Printout::default() }
    }

    pub fn into_json(mut self) -> Printout {
        self.json["notes"] = self.notes.clone().into();
        self.json["errors"] = self.failures.clone().into();
        Printout { output: format!("{}\n", self.json), ..self }
    }
}

/// The result of an action that has only text for standard output.
pub(super) fn success(output: String) -> Printout {
    Printout { output, ..Printout::default() }
}
