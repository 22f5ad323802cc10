//! Shows the progress and the result of saving the records that a start discards.

use std::path::Path;

use anyhow::anyhow;
use client::text::plural;
use operations::admin::TopicOutcome;
use operations::export::{
    Export, ExportEvent, ExportPosition, Rollback, StartError, StopFailure, Truncation,
};
use operations::rows::PartitionRow;
use wording::importance::Verbosity;

use crate::progress::{LINE_PERIOD, StepProgress};

/// The line that says how many records are in an export file.
pub fn saved_line(records: u64, path: &Path) -> String {
    format!("Saved {} to {}\n", plural(records, "record"), path.display())
}

/// What the operator should know about the file.
pub fn notes(export: &Export) -> Vec<String> {
    let in_open_transactions = export.saved.in_open_transactions;
    let mut notes = Vec::new();
    if in_open_transactions > 0 {
        notes.push(format!(
            "{in_open_transactions} of them belong to open transactions, which may never have \
             been committed."
        ));
    }
    if export.has_records_copied_again {
        let note = "Some records are not in the export file, because the source still has them. \
            The mirror copies them again from the source.";
        notes.push(note.to_owned());
    }
    notes
}

/// Why saved records were not discarded.
pub fn failures(export: &Export) -> Vec<String> {
    match &export.truncation {
        Truncation::Withheld => vec![
            "Nothing was discarded, because the export file may be incomplete. The source lost \
             more records during the export, and those records now exist only on the \
             destination.\n\
             Export again, to another file."
                .to_owned(),
        ],
        Truncation::Requested { refused, still_blocked } => {
            let refusals = refused.iter().filter_map(TopicOutcome::failure_line);
            refusals.chain(still_blocked.iter().map(still_blocked_line)).collect()
        }
    }
}

fn still_blocked_line(row: &PartitionRow) -> String {
    let reason = row.reason.as_ref().map_or("no reason is given".into(), ToString::to_string);
    format!(
        "{}-{} is still blocked, with all its records: {reason}. Run --stop to make the topic \
         writable again.",
        row.topic, row.partition
    )
}

/// Adds the state in which a failure has left the topics, and what to do about it.
pub fn explain(error: StartError) -> anyhow::Error {
    match error {
        StartError::Client(cause) => cause.into(),
        StartError::NotSavedAfterRedirect(cause) => anyhow!(
            "The export failed: {:#}\n\
             Nothing was discarded. Clients have already been redirected to the source. The \
             topics stay read-only on the destination, so that clients cannot write to both \
             clusters. Run the command again.",
            anyhow::Error::new(cause)
        ),
        StartError::NotSaved { cause, rollback } => {
            let mut error = anyhow::Error::new(cause);
            for topic in &rollback.read_only {
                error = error.context(format!(
                    "{topic} stays read-only, because a transaction may be open in it (export \
                     again, or run --stop, which aborts it)"
                ));
            }
            error.context(rollback_text(&rollback))
        }
    }
}

fn rollback_text(rollback: &Rollback) -> String {
    if rollback.stopped.is_empty() {
        return "the records were not saved".to_owned();
    }
    let names = rollback.stopped.join(", ");
    let failure = rollback.failure.as_ref().and_then(|failure| match failure {
        StopFailure::Request(error) => Some(error.to_string()),
        StopFailure::Topic(outcome) => outcome.failure_line(),
    });
    match failure {
        None => format!("the records were not saved, so none was discarded; stopped [{names}]"),
        Some(failure) => format!(
            "the records were not saved, so none was discarded; [{names}] could not be stopped \
             again ({failure}), so run --stop"
        ),
    }
}

/// Shows the progress of an export on standard error.
pub struct ExportView {
    verbosity: Verbosity,
    partitions: i64,
    bar: Option<StepProgress>,
}

impl ExportView {
    pub fn new(verbosity: Verbosity) -> ExportView {
        ExportView { verbosity, partitions: 0, bar: None }
    }

    pub fn show(&mut self, event: ExportEvent<'_>) {
        match event {
            ExportEvent::Began { partitions } => {
                self.partitions = i64::try_from(partitions).unwrap_or(i64::MAX);
                self.bar = Some(StepProgress::on_stderr("saved", LINE_PERIOD, self.verbosity));
            }
            ExportEvent::Searching(position) => {
                self.update("looking for transactions in", position)
            }
            ExportEvent::Saving { position, records } => {
                self.update(&format!("{records} records;"), position);
            }
            ExportEvent::Ended => {
                if let Some(bar) = self.bar.take() {
                    bar.finish();
                }
            }
        }
    }

    fn update(&mut self, prefix: &str, position: ExportPosition<'_>) {
        let Some(bar) = &mut self.bar else { return };
        let ExportPosition { partitions_done, topic, partition, offset, end_offset } = position;
        let text = format!("{prefix} {topic}-{partition}: {offset} of {end_offset}");
        bar.show(i64::try_from(partitions_done).unwrap_or(i64::MAX), self.partitions, &text);
    }
}
