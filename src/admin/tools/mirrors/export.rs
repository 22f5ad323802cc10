//! `--export FILE`: saves the records that a start discards, or those that only the source has.

use std::cell::RefCell;
use std::path::Path;

use anyhow::{Result, anyhow};
use client::admin::{Admin, TIMEOUT};
use mirror::problem::Clusters;
use operations::admin::MirrorAdmin;
use operations::export::file::ExportFile;
use operations::export::{self, Event};
use operations::notice::Notice;
use operations::request::{TopicRequest, TopicSelector};
use standby::backfill::{DivergedLogs, Error};
use standby::codes::FailbackFailure;
use wording::importance::Verbosity;

use super::printout::{Messages, Printout};
use super::source::{other_cluster_text, source_client};
use crate::cluster::warn;
use crate::export::{View, explain, failures, notes, saved_line};
use crate::interrupt::Interrupt;
use crate::progress::with_spinner;

/// Saves the records to a new file, and starts the topics.
pub(super) async fn start(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
    path: &Path,
    interrupt: Interrupt,
    verbosity: Verbosity,
) -> Result<Printout> {
    let file = ExportFile::create(path)?;
    let view = RefCell::new(View::new(verbosity));
    let on_event = |event: Event<'_>| view.borrow_mut().show(event);
    let started = export::start(admin, request, file, interrupt.received(), &on_event);
    let report = Box::pin(started).await.map_err(explain)?;
    let mut printout = Printout::new(request.mirror, report.outcome);
    if let Some(export) = report.export {
        printout.output.insert_str(0, &saved_line(export.saved.records, path));
        printout.notes.add_uncoded(notes(&export));
        printout.failures.add_uncoded(failures(&export));
    }
    Ok(printout)
}

/// Saves the records that only the source has, and changes nothing.
pub(super) async fn from_source(
    admin: &MirrorAdmin,
    mirror: &str,
    config: &Path,
    topics: Option<TopicSelector>,
    path: &Path,
) -> Result<Printout> {
    let file = ExportFile::create(path)?;
    let source = Admin::new(source_client(config, "export")?, TIMEOUT);
    let source = source.with_notices(|text| warn(&format!("The source: {text}")));
    let exporting = async {
        let logs =
            Box::pin(DivergedLogs::find(admin, source, mirror, topics, crate::now())).await?;
        Ok((Box::pin(logs.export_source_records(file)).await?, logs.open_transaction()))
    };
    let result = with_spinner("Reading the source", Box::pin(exporting)).await;
    let (records, open_transaction) =
        result.map_err(|error| explain_source_error(error, mirror, config))?;
    let note = open_transaction.map(|name| Notice::ExportedOpenTransaction {
        topic: name.topic.to_string(),
        partition: name.partition.0,
    });
    Ok(Printout {
        output: saved_line(records, path),
        json: serde_json::json!({ "recordsExported": records }),
        notes: Messages::of(note),
        ..Printout::default()
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "most errors have no remedy among the options")]
fn explain_source_error(error: Error, mirror: &str, config: &Path) -> anyhow::Error {
    let line = match error {
        // This one keeps its type, because `kafka-mirrors` words it alike for all its commands.
        Error::Client(cause @ client::Error::NeedsHeliograph(_)) => return cause.into(),
        Error::Pattern(failure) => {
            wording::outcome::error_lines(&failure, mirror, Clusters::MIRROR).join(" ")
        }
        Error::OtherCluster(other) => other_cluster_text(&other, config),
        Error::Other(FailbackFailure::FailedInTopic { topic, cause }) => {
            format!("topic {topic} (leave it out with --topics): {cause}")
        }
        _ => selection_text(&error.problem(), mirror),
    };
    anyhow!(line)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "most failures do not concern --topics")]
fn selection_text(failure: &FailbackFailure, mirror: &str) -> String {
    match failure {
        FailbackFailure::TopicOutsideMirror { topic } => {
            format!("Topic {topic} is not in mirror {mirror}.")
        }
        FailbackFailure::NoStoppedTopics => format!(
            "Mirror {mirror} has no stopped topics. Use this command only after a failover, \
             which stops the mirroring of topics."
        ),
        FailbackFailure::PartitionNotStopped { topic, partition, state } => {
            format!("{topic}-{partition} is {state}: select only stopped topics.")
        }
        _ => failure.to_string(),
    }
}
