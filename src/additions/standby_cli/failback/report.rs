//! Keeps the screen for what the operator must know, and saves the rest of a failback to a file.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;

use standby::backfill::BackfillReport;
use standby::codes::FailbackNote;
use standby::wording::failback::{is_detail, plan, state_advice};
use tools::layout::fit;

use super::tables::{self, REPORT_COLUMNS};
use crate::dialog::Dialog;

/// Prints each note of a run at most once.
pub struct Notes<'a> {
    dialog: &'a Dialog,
    /// The file for the report.
    path: PathBuf,
    shown: RefCell<BTreeSet<String>>,
}

impl<'a> Notes<'a> {
    pub fn new(dialog: &'a Dialog, path: PathBuf) -> Notes<'a> {
        Notes { dialog, path, shown: RefCell::default() }
    }

    /// Prints the notes that the plan does not have in other words. A dry run has no report, so it
    /// prints the details too.
    pub fn show_planned(&self, preview: &BackfillReport, is_dry_run: bool) {
        let mut notes = preview.notes();
        notes.retain(|note| !plan::covers(note) && (is_dry_run || !is_detail(note)));
        self.show_new(notes.iter().map(FailbackNote::to_string));
        // The plan prints these itself.
        let mut shown = self.shown.borrow_mut();
        shown.extend(preview.stranded_notes().iter().map(FailbackNote::to_string));
        shown.extend(state_advice(preview));
    }

    /// Prints what is new since the plan, and saves the report if there is more to say.
    pub fn show_result(&self, report: &BackfillReport) {
        let notes = report.notes();
        let mapping = report.mapping();
        self.show_new(notes.iter().filter(|note| !is_detail(note)).map(FailbackNote::to_string));
        self.show_new(state_advice(report).into_iter());
        if mapping.is_empty() && !notes.iter().any(is_detail) {
            return;
        }
        let mut paragraphs: Vec<_> =
            notes.iter().map(|note| fit(&note.to_string(), Some(REPORT_COLUMNS))).collect();
        if !mapping.is_empty() {
            paragraphs.push(tables::mapping(&mapping));
        }
        let text = paragraphs.join("\n");
        let path = self.path.display();
        // No later run could repeat the table of offsets, so it must not get lost.
        if let Err(error) = std::fs::write(&self.path, &text) {
            return self
                .dialog
                .say(&format!("Cannot write the report to {path}: {error}\n{text}"));
        }
        self.dialog.set("reportFile", path.to_string());
        self.show_new(std::iter::once(if mapping.is_empty() {
            format!("The details are in {path}.")
        } else {
            format!(
                "If an application stores its own offsets, as Flink and Spark do, convert them \
                 with the table in {path}."
            )
        }));
    }

    fn show_new(&self, lines: impl Iterator<Item = String>) {
        self.dialog.say_all(lines.filter(|line| self.shown.borrow_mut().insert(line.clone())));
    }
}
