//! Saves the report of a failover or a switchover to a file, and reads it again.

use std::path::PathBuf;

use anyhow::Result;
use mirror::problem::Clusters;
use operations::note::Mode;
use operations::rows::PartitionRow;
use operations::stop::{self, Stopped};
use tools::layout::table;
use wording::timestamp::utc;

use super::connection::StandbyConnection;
use super::dialog::Dialog;

/// A file's name has the time of the failover, so that a later one does not replace it.
fn file_name(rows: &[PartitionRow]) -> String {
    let time_ms = rows.iter().filter_map(|row| row.stop.failover.time_ms).max().unwrap_or(0);
    format!("failover-{}.txt", utc(time_ms).replace(':', ""))
}

pub fn text(stopped: &Stopped) -> String {
    let (rows, details) = wording::stop::summary(stopped, Clusters::STANDBY);
    let notes =
        wording::line::printed(&wording::stop::notes(stopped, Mode::Real), Clusters::STANDBY);
    format!("{}{details}{}\n", table(rows, &[0], None), notes.join("\n"))
}

/// Saves the report of a stop, unless an earlier run has. Failing to do so is only a warning.
pub fn save(dialog: &Dialog, connection: &StandbyConnection, stopped: &Stopped) {
    let Some(report) = &stopped.report else { return };
    dialog.set("report", report.json());
    let notes = [wording::stop::notes(stopped, Mode::Real), wording::report::details(report)];
    dialog.set("notes", serde_json::json!(notes.concat()));
    let name = file_name(&report.description.rows);
    let earlier = connection.memory.path(&connection.mirror, &name).filter(|path| path.exists());
    let saved: Result<PathBuf> = earlier
        .map_or_else(|| connection.memory.save(&connection.mirror, &name, &text(stopped)), Ok);
    match saved {
        Ok(path) => dialog.set("reportFile", path.display().to_string()),
        Err(error) => dialog.say(&format!("Warning: the report was not saved: {error:#}")),
    }
}

/// The saved report of the last failover. On another machine, it is what the cluster has recorded.
/// Returns `None` if no topic is stopped.
pub async fn load(connection: &StandbyConnection) -> Result<Option<String>> {
    let report = stop::standby::review(&connection.admin, &connection.mirror).await?;
    if report.description.rows.is_empty() {
        return Ok(None);
    }
    let path = connection.memory.path(&connection.mirror, &file_name(&report.description.rows));
    let saved = path.and_then(|path| std::fs::read_to_string(path).ok());
    Ok(Some(
        saved.unwrap_or_else(|| text(&Stopped { report: Some(report), ..Stopped::default() })),
    ))
}
