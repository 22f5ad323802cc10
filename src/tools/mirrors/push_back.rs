//! Implements `--push-back`, and `--export` without a push-back. Connects to the source, runs the
//! operation of the client library, and prints its progress and result.

pub(crate) mod command;
mod json;
pub(crate) mod notes;
pub(crate) mod reasons;
pub(crate) mod report;
pub(crate) mod view;

use std::cell::RefCell;
use std::path::Path;

use anyhow::Result;
use client::admin::{Admin, TIMEOUT};
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::export::file::ExportFile;
use client::mirrors::push_back::{Event, Options, PushBack};

use self::command::Command;
use self::reasons::{explain, open_transaction};
use self::view::{View, say};
use super::export::saved_line;
use super::printout::Printout;
use super::source::source_client;
use crate::progress::with_spinner;

/// Pushes the topics back. A dry run only reports what the push-back would do.
pub(super) async fn run(admin: &MirrorAdmin, command: &Command) -> Result<Printout> {
    let source = source_admin(command)?;
    let view = RefCell::new(View::new());
    let on_event = |event: Event<'_>| view.borrow_mut().show(event);
    let opening = PushBack::open(admin, source, &command.options, crate::now(), &on_event);
    let opened = with_spinner("Connecting", Box::pin(opening)).await;
    let push_back = opened.map_err(|error| explain(error, command))?;
    let result = if command.is_dry_run {
        push_back.dry_run(command.export.is_some()).await
    } else if let Some(path) = &command.export {
        push_back.run(Some(&|| ExportFile::create_or_confirm(path))).await
    } else {
        push_back.run(None).await
    };
    let report = result.map_err(|error| explain(error, command))?;
    Ok(report::printout(&report, command))
}

/// Saves the records that only the source has, and changes nothing.
pub(super) async fn export(
    admin: &MirrorAdmin,
    command: &Command,
    path: &Path,
) -> Result<Printout> {
    let file = ExportFile::create(path)?;
    let source = source_admin(command)?;
    // An export writes no fillers, so it must not test its right to do so at the source.
    let options = Options { shifts_offsets: true, ..command.options.clone() };
    let work = async {
        let push_back = PushBack::open(admin, source, &options, crate::now(), &|_| {}).await?;
        Box::pin(push_back.export(file)).await
    };
    let result = with_spinner("Reading the source", Box::pin(work)).await;
    let exported = result.map_err(|error| explain(error, command))?;
    let note = exported.open_transaction.map(|partition| {
        format!("{} Its saved records may never be committed.", open_transaction(&partition))
    });
    Ok(Printout {
        output: saved_line(exported.records, path),
        json: serde_json::json!({ "recordsExported": exported.records }),
        notes: Vec::from_iter(note),
        ..Printout::default()
    })
}

fn source_admin(command: &Command) -> Result<Admin> {
    let source = Admin::new(source_client(&command.config, "push-back")?, TIMEOUT);
    Ok(source.with_notices(|text| say(&format!("The source: {text}"))))
}
