//! `--stop`: makes topics writable, and waits until they are. Owns the patience and the summary; a
//! recorded stop continues without this tool.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use mirror::MirroringState;

use super::admin::{MirrorAdmin, TopicRequest};
use super::render::{PartitionRow, known};
use super::wait::{self, WaitStatus};
use super::{Outcome, change_outcome, problems, succeeded, syncs};
use crate::cli::columns::{columns, paragraph, terminal_width};

/// How long to wait without `--wait`.
const PATIENCE: Duration = Duration::from_secs(30);

/// Stops the topics and waits half a minute until they are writable.
pub async fn briefly(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Result<Outcome> {
    let outcomes = admin.stop(request).await?;
    let names = succeeded(&outcomes);
    let mut outcome = change_outcome("Stopped mirroring", request.mirror, &outcomes);
    if names.is_empty() {
        return Ok(outcome);
    }
    let problem = match admin.wait_stopped(request.mirror, &names, PATIENCE).await {
        Ok(rows) => {
            outcome.notes.extend(problems::missing_records(&rows));
            outcome.notes.extend(problems::of_stopped(&rows));
            match rows.iter().filter(|row| !row.is(MirroringState::Stopped)).count() {
                0 => return Ok(outcome),
                count => format!("{count} partition(s) are not STOPPED yet"),
            }
        }
        Err(error) => format!("cannot check whether the topics are writable yet: {error:#}"),
    };
    outcome.failures.push(format!(
        "The stop is recorded and continues by itself, but {problem}; --describe shows its state."
    ));
    Ok(outcome)
}

/// Stops the topics, waits until every partition is STOPPED, and sums up what they have.
pub async fn until_stopped(admin: &MirrorAdmin, request: &TopicRequest<'_>) -> Result<Outcome> {
    // Later syncs copy nothing for these topics.
    let before = admin.describe_all(Some(request.mirror));
    let (outcomes, before) = tokio::join!(admin.stop(request), before);
    let outcomes = outcomes?;
    let names = succeeded(&outcomes);
    let mut outcome = change_outcome("Stopped mirroring", request.mirror, &outcomes);
    if names.is_empty() {
        return Ok(outcome);
    }
    let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
    let status = |rows: &[PartitionRow]| {
        let done = rows.iter().filter(|row| is_stopped(row)).count();
        WaitStatus { done, is_over: done == rows.len(), text: wait::text(done, rows, is_stopped) }
    };
    let rows = wait::follow(admin, request.mirror, &names, "stopped", status).await?;
    let Some(rows) = rows else {
        outcome.failures.push(
            "Interrupted. The stop continues by itself; --describe shows its state.".to_owned(),
        );
        return Ok(outcome);
    };
    outcome.output.push_str(&summary(&rows, terminal_width()));
    let offsets = before.ok().and_then(|found| {
        found.syncs.get(request.mirror).and_then(|syncs| syncs::last_offsets(syncs))
    });
    outcome.output.push_str(&offsets.unwrap_or_default());
    outcome.notes.extend(problems::missing_records(&rows));
    outcome.notes.extend(problems::of_stopped(&rows));
    Ok(outcome)
}

/// A row per partition with the end of its copy, and a line for each topic with transactions that
/// the stop aborted.
fn summary(rows: &[PartitionRow], terminal: Option<usize>) -> String {
    let cells = |row: &PartitionRow| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            known(row.last_mirrored_offset),
            known(row.last_mirror_epoch.into()),
            row.missing().map_or_else(|| "?".to_owned(), |records| records.to_string()),
        ]
    };
    let mut sorted: Vec<&PartitionRow> = rows.iter().collect();
    sorted.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let cells: Vec<_> = sorted.iter().map(|row| cells(row)).collect();
    let header = ["TOPIC", "PARTITION", "LAST-MIRRORED-OFFSET", "EPOCH", "RECORDS-LOST"];
    let mut text = columns(header, &cells, &[0], terminal);
    let mut aborted: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
    for row in rows.iter().filter(|row| !row.aborted_producers.is_empty()) {
        aborted.entry(&row.topic).or_default().extend(&row.aborted_producers);
    }
    for (topic, producers) in aborted {
        let ids: Vec<String> = producers.iter().map(i64::to_string).collect();
        let line = format!(
            "Topic {topic}: aborted the open transactions of producer ids {}",
            ids.join(", ")
        );
        text.push_str(&paragraph(&line, terminal));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::mirrors::render::row;

    #[test]
    fn the_summary_has_the_end_of_each_copy() {
        let stopped = |partition, last, aborted: &[i64]| PartitionRow {
            state: "STOPPED".to_owned(),
            last_mirrored_offset: last,
            aborted_producers: aborted.to_vec(),
            ..row("orders", partition, 99 - last)
        };
        let unknown = PartitionRow { source_offset: -1, lag: -1, ..stopped(2, -1, &[4002]) };
        let rows = [unknown, stopped(1, 99, &[4002, 4001]), stopped(0, 89, &[])];
        let text = summary(&rows, Some(80));
        let lines: Vec<Vec<&str>> = text.lines().map(|l| l.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["orders", "0", "89", "5", "10"]);
        assert_eq!(lines[2], ["orders", "1", "99", "5", "0"]);
        assert_eq!(lines[3], ["orders", "2", "-", "5", "?"]);
        assert!(text.contains("producer ids 4001, 4002\n"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn progress_names_what_holds_a_stop_up() {
        let held = PartitionRow {
            state: "STOPPING".to_owned(),
            reason: Some("too few replicas".to_owned()),
            ..row("orders", 1, 0)
        };
        let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
        let text = wait::text(0, &[held], is_stopped);
        assert_eq!(text, "0 of 1 partitions; orders-1: too few replicas");
    }
}
