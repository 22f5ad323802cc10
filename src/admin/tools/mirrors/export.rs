//! `--export FILE`: saves the records that a start discards.

use std::cell::RefCell;
use std::path::Path;

use anyhow::Result;
use operations::admin::MirrorAdmin;
use operations::export::file::ExportFile;
use operations::export::{self, ExportEvent};
use operations::request::TopicRequest;
use operations::unstarted;
use wording::importance::Verbosity;

use super::printout::Printout;
use crate::export::{ExportView, explain, failures, notes, saved_line};
use crate::interrupt::Interrupt;

/// Saves the records to a new file, and starts the topics.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    path: &Path,
    interrupt: Interrupt,
    verbosity: Verbosity,
) -> Result<Printout> {
    let file = ExportFile::create(path)?;
    let view = RefCell::new(ExportView::new(verbosity));
    let on_event = |event: ExportEvent<'_>| view.borrow_mut().show(event);
    let started = export::start(admin, request, file, interrupt.received(), &on_event);
    let report = Box::pin(started).await.map_err(explain)?;
    let mut printout = Printout::new(request.mirror, report.outcome);
    if let Some(export) = report.export {
        printout.output.insert_str(0, &saved_line(export.saved.records, path));
        printout.notes.add_uncoded(notes(&export));
        printout.failures.add_uncoded(failures(&export));
    }
    if printout.failures.is_empty() {
        let started: Vec<_> = printout.started.iter().map(String::as_str).collect();
        let passed_over = Box::pin(unstarted::notice(admin, request, &started)).await;
        printout.notes.add(passed_over);
    }
    Ok(printout)
}
