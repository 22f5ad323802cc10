//! The output that an action of `kafka-mirrors` returns.

use std::collections::BTreeSet;
use std::ops::Deref;

use mirror::problem::{Clusters, Problem};
use operations::note::Mode;
use operations::notice::Notice;
use operations::outcome::{RecordedChange, TopicsOutcome};
use serde_json::{Value, json};
use wording::importance::{Importance, Remark, Verbosity, of_notice};
use wording::notes;

/// The result of an action: text for standard output, additional notes, and a line per failure.
#[derive(Default)]
pub(super) struct Printout {
    /// The topics that `--start` has started.
    pub started: Vec<String>,
    pub output: String,
    pub notes: Messages,
    pub failures: Messages,
    /// More text for standard output, which follows the notes and failures.
    pub appendix: String,
    /// `--verify` has found a difference.
    pub differs: bool,
    /// The object that `--json` prints instead of `output`; null if the action failed early.
    pub json: Value,
}

impl Printout {
    pub fn new(mirror: &str, outcome: TopicsOutcome) -> Printout {
        let output = wording::outcome::text(&outcome, mirror);
        let failures = Messages::of(wording::outcome::failures(&outcome.failures, mirror));
        let notes = Messages::of(notes::notices(&outcome.notes, Mode::Real));
        let started = if let Some(RecordedChange::Started(topics)) = outcome.change {
            topics
        } else {
            Vec::new()
        };
        Printout { started, output, notes, failures, ..Printout::default() }
    }

    pub fn into_json(mut self) -> Printout {
        self.json["notes"] = self.notes.json.clone().into();
        self.json["errors"] = self.failures.json.clone().into();
        Printout { output: format!("{}\n", self.json), ..self }
    }
}

/// The result of an action that has only text for standard output.
pub(super) fn success(output: String) -> Printout {
    Printout { output, ..Printout::default() }
}

/// Notes or failures, both as lines for people and as objects for `--json`.
#[derive(Debug, Default)]
pub(super) struct Messages {
    lines: Vec<String>,
    /// The lines that are printed without `--verbose`.
    warnings: Vec<String>,
    json: Vec<Value>,
}

impl Messages {
    pub fn of(notices: impl IntoIterator<Item = Notice>) -> Messages {
        let mut messages = Messages::default();
        messages.add(notices);
        messages
    }

    /// Like [`Messages::add_uncoded`], for a new list.
    pub fn uncoded(lines: impl IntoIterator<Item = String>) -> Messages {
        let mut messages = Messages::default();
        messages.add_uncoded(lines);
        messages
    }

    pub fn add(&mut self, notices: impl IntoIterator<Item = Notice>) {
        for notice in notices {
            self.add_notice(&notice, of_notice(&notice));
        }
    }

    /// Adds notices that are printed without `--verbose`, whatever their usual importance.
    pub fn add_warnings(&mut self, notices: impl IntoIterator<Item = Notice>) {
        for notice in notices {
            self.add_notice(&notice, Importance::Warning);
        }
    }

    fn add_notice(&mut self, notice: &Notice, importance: Importance) {
        for line in wording::line::printed(std::slice::from_ref(notice), Clusters::MIRROR) {
            self.push(line, importance);
        }
        self.json.push(json!(notice));
    }

    /// Adds lines that have no [`Notice`] code, such as the errors of lower layers.
    pub fn add_uncoded(&mut self, lines: impl IntoIterator<Item = String>) {
        self.add_remarks(lines.into_iter().map(Remark::warning));
    }

    /// Like [`Messages::add_uncoded`], for lines that only `--verbose` prints.
    pub fn add_details(&mut self, lines: impl IntoIterator<Item = String>) {
        self.add_remarks(lines.into_iter().map(Remark::detail));
    }

    pub fn add_remarks(&mut self, remarks: impl IntoIterator<Item = Remark>) {
        for Remark { importance, text } in remarks {
            self.json.push(json!(Problem::other(&text)));
            self.push(text, importance);
        }
    }

    fn push(&mut self, line: String, importance: Importance) {
        if importance == Importance::Warning {
            self.warnings.push(line.clone());
        }
        self.lines.push(line);
    }

    /// Puts lines before all others. They are only for people, and need no `--verbose`.
    pub fn begin_with(&mut self, lines: &[String]) {
        for all in [&mut self.lines, &mut self.warnings] {
            all.splice(..0, lines.iter().cloned());
        }
    }

    /// Moves the lines that need `--verbose` behind the others.
    pub fn put_details_last(&mut self) {
        let warnings: BTreeSet<&String> = self.warnings.iter().collect();
        self.lines.sort_by_key(|line| !warnings.contains(line));
    }

    /// Makes the lines added so far print even without `--verbose`.
    pub fn show_all(&mut self) {
        self.warnings.clone_from(&self.lines);
    }

    pub fn shown(&self, verbosity: Verbosity) -> &[String] {
        match verbosity {
            Verbosity::Normal => &self.warnings,
            Verbosity::Verbose => &self.lines,
        }
    }
}

impl Deref for Messages {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.lines
    }
}

#[cfg(test)]
mod tests {
    use operations::note::Note;
    use operations::outcome::OperationError;
    use operations::stop::activity::Activity;

    use super::*;

    #[test]
    fn details_are_in_the_json_but_printed_only_if_verbose() {
        let notes =
            vec![Note::PatternsKept(vec!["a.*".into()]), Note::SourceAhead(vec!["a".into()])];
        let printout =
            Printout::new("m", TopicsOutcome { notes, ..TopicsOutcome::default() }).into_json();
        assert_eq!(printout.json["notes"].as_array().unwrap().len(), 2);
        assert_eq!(printout.notes.shown(Verbosity::Verbose).len(), 2);
        let [warning] = printout.notes.shown(Verbosity::Normal) else { panic!("not one") };
        assert!(warning.starts_with("The source has newer records"), "{warning}");
    }

    #[test]
    fn json_has_one_coded_object_for_each_note_and_failure() {
        let waiting_for = vec![Activity::NewTopics(vec!["b".to_owned()])];
        let failure = OperationError::DrainAbandoned { is_interrupted: false, waiting_for };
        let notes = vec![Note::AlreadyStopped(vec!["a".to_owned()])];
        let printout = Printout::new("m", TopicsOutcome { notes, ..failure.into() }).into_json();
        assert_eq!(printout.failures.len(), 2, "a heading and an item");
        assert_eq!(printout.json["notes"][0]["code"], "already-stopped");
        let [error] = &printout.json["errors"].as_array().unwrap()[..] else { panic!("not one") };
        assert_eq!(error["code"], "drain-timed-out");
        assert_eq!(error["fields"]["activities"]["items"][0]["fields"], json!({"topics": ["b"]}));
    }
}
