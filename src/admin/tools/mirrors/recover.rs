//! `--recover`: makes FAILED partitions retry now. It sends a resume request, because resuming a
//! topic that is not paused retries its FAILED partitions. Unlike a start, a resume can never
//! discard records.

use std::collections::BTreeSet;

use anyhow::Result;
use client::text::plural;
use mirror::MirroringState::{Failed, Paused, Pausing};
use operations::admin::{MirrorAdmin, TopicOutcome};
use operations::outcome::succeeded;
use operations::request::TopicSelector;
use operations::selection::Filter;

use super::printout::{Messages, Printout};

/// Retries the FAILED partitions of the selected topics, or of all topics if `topics` is `None`.
pub(super) async fn run(
    admin: &MirrorAdmin,
    mirror: &str,
    topics: Option<&TopicSelector>,
) -> Result<Printout> {
    let filter = Filter { mirror: Some(mirror), topics, only_failed: false };
    let (description, unmatched) = filter.describe(admin).await?;
    let failures = Messages::uncoded(wording::outcome::unmatched_filters(&unmatched));
    let mut printout = Printout { failures, ..Printout::default() };
    let rows_in = |state| description.rows.iter().filter(move |row| row.is(state));
    let mut failed_topics: BTreeSet<_> = rows_in(Failed).map(|row| row.topic.clone()).collect();
    // Leave out paused topics, because the resume request would also end their pause.
    for row in rows_in(Paused).chain(rows_in(Pausing)) {
        if failed_topics.remove(&row.topic) {
            printout.failures.add_uncoded([format!(
                "Topic {} is paused. To retry its failed partitions, run --resume.",
                row.topic
            )]);
        }
    }
    if failed_topics.is_empty() {
        printout.output = format!("No partition to recover in mirror {mirror}\n");
        return Ok(printout);
    }
    let outcomes = admin.resume(mirror, &failed_topics.into_iter().collect::<Vec<_>>()).await?;
    printout.failures.add(outcomes.iter().filter_map(TopicOutcome::refusal));
    let names = succeeded(&outcomes);
    if !names.is_empty() {
        let count = rows_in(Failed).filter(|row| names.contains(&&*row.topic)).count();
        let count = plural(count, "FAILED partition");
        let names = names.join(", ");
        printout.output = format!("Retrying {count} in mirror {mirror}: [{names}]\n");
        let note = "Run --describe --failed to see which partitions fail again, and why.";
        printout.notes.add_details([note.to_owned()]);
    }
    Ok(printout)
}
