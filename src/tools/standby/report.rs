//! The report of a failover or a switchover: a few lines for the screen, and a complete file.

use std::path::PathBuf;

use anyhow::Result;
use client::mirrors::count::Count;
use client::mirrors::rows::PartitionRow;
use client::mirrors::stop::report::Report;
use client::mirrors::stop::{self, Stopped};
use client::text::plural;
use wording::notes::Mode;
use wording::timestamp::utc;

use super::connection::Connection;
use super::dialog::Dialog;
use super::memory;
use crate::layout::table;

/// The most warnings on the screen. The saved report has them all.
const WARNINGS_MAX: usize = 3;

/// Three lines on what the standby lacks: records, progress of groups, and transactions.
pub fn losses(report: &Report) -> [String; 3] {
    let rows = Vec::from_iter(&report.description.rows);
    let uncopied: Count = report.losses.iter().map(|loss| loss.uncopied).sum();
    let records = if rows.iter().all(|row| row.forwarding.is_some()) {
        "Records: it has every write with acks=all that went through the standby. It may lack \
         the last ones that went to Kafka directly."
            .to_owned()
    } else if report.losses.iter().all(|loss| loss.is_fresh) {
        match uncopied {
            Count::Exact(0) => "Records: it has all that Kafka has now.".to_owned(),
            Count::Unknown => "Records: it is not known how many it lacks.".to_owned(),
            Count::Exact(_) | Count::AtLeast(_) => {
                format!("Records: it lacks {} that Kafka has.", plural(uncopied, "record"))
            }
        }
    } else {
        let earlier = match uncopied.minimum() {
            0 => String::new(),
            count => format!(", and at least {count} earlier ones"),
        };
        let heard = wording::problems::last_heard(&rows);
        format!(
            "Records: Kafka last responded {heard}. The standby lacks any later records{earlier}."
        )
    };
    let groups = match rows.iter().map(|row| row.offsets_copied_ms).filter(|ms| *ms >= 0).min() {
        Some(copied_ms) => {
            format!("Groups: consumers repeat the work that they did after {}.", utc(copied_ms))
        }
        None => "Groups: consumers resume at the last copied offsets, and may repeat work.".into(),
    };
    let transactions = match report.losses.iter().map(|loss| loss.aborted).sum() {
        Count::Exact(0) => "Transactions: none is open.".to_owned(),
        Count::Unknown => "Transactions: any that are open get aborted.".to_owned(),
        count @ (Count::Exact(_) | Count::AtLeast(_)) => {
            format!("Transactions: the open ones get aborted, with {}.", plural(count, "record"))
        }
    };
    [records, groups, transactions].map(|line| format!("- {line}"))
}

/// The first few warnings, and the number of the others.
pub fn warnings(report: &Report) -> Vec<String> {
    let incomplete = report.description.rows.iter().filter(|row| row.copy_incomplete);
    let incomplete = Vec::from_iter(incomplete);
    let mut warnings = Vec::from_iter((!incomplete.is_empty()).then(|| {
        let places = wording::text::places_of(&incomplete);
        format!("Warning: the first copy of these partitions is not complete: {places}.")
    }));
    warnings.extend(wording::report::warnings(report));
    if warnings.len() > WARNINGS_MAX {
        let more = plural(warnings.len() - WARNINGS_MAX, "more warning");
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("The report of the failover will have {more}."));
    }
    warnings
}

/// A file's name has the time of the failover, so that a later one does not replace it.
fn file_name(rows: &[PartitionRow]) -> String {
    let time_ms = rows.iter().map(|row| row.failover.time_ms).max().unwrap_or(-1);
    format!("failover-{}.txt", utc(time_ms).replace(':', ""))
}

fn text(stopped: &Stopped) -> String {
    let (rows, details) = wording::stop::summary(stopped);
    let notes = wording::stop::notes(stopped, Mode::Real);
    format!("{}{details}{}\n", table(rows, &[0], None), notes.join("\n"))
}

/// Saves the report of a stop, unless an earlier run has. Failing to do so is only a warning.
pub fn save(dialog: &Dialog, connection: &Connection, stopped: &Stopped) {
    let Some(report) = &stopped.report else { return };
    dialog.set("report", report.json());
    let name = file_name(&report.description.rows);
    let earlier = memory::path(&connection.mirror, &name).filter(|path| path.exists());
    let saved: Result<PathBuf> =
        earlier.map_or_else(|| memory::save(&connection.mirror, &name, &text(stopped)), Ok);
    match saved {
        Ok(path) => dialog.set("reportFile", path.display().to_string()),
        Err(error) => dialog.say(&format!("Warning: the report was not saved: {error:#}")),
    }
}

/// The saved report of the last failover. On another machine, it is what the cluster has recorded.
/// Returns `None` if no topic is stopped.
pub async fn load(connection: &Connection) -> Result<Option<String>> {
    let report = stop::review(&connection.admin, &connection.mirror).await?;
    if report.description.rows.is_empty() {
        return Ok(None);
    }
    let path = memory::path(&connection.mirror, &file_name(&report.description.rows));
    let saved = path.and_then(|path| std::fs::read_to_string(path).ok());
    Ok(Some(
        saved.unwrap_or_else(|| text(&Stopped { report: Some(report), ..Stopped::default() })),
    ))
}
