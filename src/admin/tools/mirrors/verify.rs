//! `--verify`: shows the progress and the result of comparing a mirror's topics with their source.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::path::Path;

use anyhow::{Result, bail};
use client::text::plural;
use mirror::MirroringState;
use net::Client;
use operations::admin::MirrorAdmin;
use operations::count::Count;
use operations::notice::Notice;
use operations::request::TopicSelector;
use operations::rows::PartitionRow;
use operations::source;
use operations::verify::{self, PartitionFindings, PartitionReport, Verifier};
use serde_json::{Value, json};
use wording::difference;

use super::arguments::Arguments;
use super::printout::{Messages, Printout};
use super::source::other_cluster_text;
use crate::comparison::show_on;
use crate::layout::{columns, paragraph};
use crate::progress::{LINE_PERIOD, StepProgress};
use crate::terminal_width;

/// Compares the mirror's topics with `source`, the cluster that `config` describes.
pub(super) async fn run(
    admin: &MirrorAdmin,
    source: &Client,
    mirror: &str,
    config: &Path,
    topics: &TopicSelector,
    rate_mb: u32,
    arguments: &Arguments,
) -> Result<Printout> {
    let mut bar = StepProgress::on_stderr("compared", LINE_PERIOD, arguments.verbosity());
    let result = {
        let verifier = Verifier { admin, source, rate_mb, on_progress: &show_on(&mut bar) };
        Box::pin(verifier.compare_mirror(mirror, topics)).await
    };
    let mut found = match result {
        Ok(found) => found,
        Err(source::Error::OtherCluster(other)) => bail!(other_cluster_text(&other, config)),
        Err(source::Error::Client(error)) => return Err(error.into()),
        Err(error @ source::Error::Unreachable(_)) => bail!("Nothing was compared: {error}"),
    };
    bar.finish();
    if arguments.complete {
        found.require_complete();
    }
    let failures = wording::outcome::failures(&found.failures, mirror);
    Ok(report(&found.partitions, failures, terminal_width()))
}

/// A row per partition, and a line for each difference and failure.
fn report(
    verified: &[PartitionReport],
    failures: Vec<Notice>,
    terminal: Option<usize>,
) -> Printout {
    let mut printout = Printout { failures: Messages::of(failures), ..Printout::default() };
    let mut cells = Vec::new();
    let mut partitions = Vec::new();
    let mut differences = String::new();
    let mut behind: BTreeMap<&str, Count> = BTreeMap::new();
    let compared = compared_topics(verified);
    for PartitionReport { row, findings } in verified {
        let PartitionRow { topic, partition, .. } = row;
        let found = findings.as_ref().ok().cloned().unwrap_or_default();
        let total = behind.entry(topic).or_insert(Count::Exact(0));
        *total = [*total, offsets_behind(findings)].into_iter().sum();
        printout.failures.add(findings.as_ref().err().map(|error| failure(row, error)));
        let result = match (&findings, &found.difference) {
            (Err(_), _) => "FAILED",
            (Ok(_), Some(difference)) => {
                let mut line = difference::line(topic, *partition, difference);
                if row.is(MirroringState::Stopped)
                    && let Some(last) = row.stop.last_mirrored_offset
                    && last < difference.offset
                {
                    line.push_str(&format!(" (mirroring stopped after offset {last})"));
                }
                differences.push_str(&paragraph(&line, terminal));
                "DIFFERENT"
            }
            (Ok(_), None) if found.is_unchecked && !is_only_behind(row, &compared) => {
                printout.failures.add([failure(row, &verify::Error::NothingInCommon)]);
                "FAILED"
            }
            (Ok(_), None) if found.starts_later => {
                printout.notes.add(found.not_copied.iter().map(|range| late_start(row, range)));
                "PARTIAL"
            }
            (Ok(_), None) if found.is_unchecked => "PARTIAL",
            (Ok(_), None) if found.equal.is_empty() => "EMPTY",
            (Ok(_), None) => "EQUAL",
        };
        let compacted = match findings {
            Ok(found) => Count::at_least(found.compacted).exact_if(!found.compacted_is_minimum),
            Err(_) => Count::Unknown,
        };
        partitions.push(partition_json(row, result, findings, compacted));
        cells.push([
            topic.clone(),
            partition.to_string(),
            result.to_owned(),
            ranges(&found.equal),
            ranges(&found.expired),
            compacted.to_string(),
        ]);
    }
    let header = ["TOPIC", "PARTITION", "RESULT", "EQUAL", "EXPIRED", "COMPACTED"];
    if !cells.is_empty() {
        printout.output = columns(header, &cells, &[0], terminal) + &differences;
    }
    behind.retain(|_, offsets| offsets.minimum() > 0);
    for (topic, offsets) in behind {
        let line = format!(
            "Topic {topic} is {} behind the source. Those offsets were not compared.",
            plural(offsets, "offset")
        );
        printout.output.push_str(&paragraph(&line, terminal));
    }
    printout.json = json!({ "partitions": partitions });
    printout.differs = !differences.is_empty();
    printout
}

/// Whether the first records of a partition may still be on their way. That excuses no topic of
/// which nothing was compared.
fn is_only_behind(row: &PartitionRow, compared: &BTreeSet<&str>) -> bool {
    row.is(MirroringState::Mirroring)
        && row.reason.is_none()
        && compared.contains(row.topic.as_str())
}

/// The topics of which some offsets were found equal.
fn compared_topics(verified: &[PartitionReport]) -> BTreeSet<&str> {
    let has_equal = |report: &&PartitionReport| {
        report.findings.as_ref().is_ok_and(|found| !found.equal.is_empty())
    };
    verified.iter().filter(has_equal).map(|report| report.row.topic.as_str()).collect()
}

/// Known only if the comparison reached the end of the copy.
fn offsets_behind(findings: &Result<PartitionFindings, verify::Error>) -> Count {
    match findings {
        Ok(found) if found.difference.is_none() || found.not_copied.is_some() => {
            Count::Exact(found.behind)
        }
        Ok(_) | Err(_) => Count::Unknown,
    }
}

fn failure(row: &PartitionRow, error: &impl Display) -> Notice {
    let topic = row.topic.clone();
    let partition = row.partition;
    Notice::PartitionNotVerified { topic, partition, message: format!("{error:#}") }
}

fn late_start(row: &PartitionRow, missing: &Range<i64>) -> Notice {
    let first = missing.start;
    let last = Some(missing.end - 1).filter(|last| *last > first);
    Notice::CopyStartsLater { topic: row.topic.clone(), partition: row.partition, first, last }
}

fn partition_json(
    row: &PartitionRow,
    result: &str,
    findings: &Result<PartitionFindings, verify::Error>,
    compacted: Count,
) -> Value {
    let found = findings.as_ref().ok().cloned().unwrap_or_default();
    let difference = found
        .difference
        .map(|first| json!({ "offset": first.offset, "what": difference::describe(&first) }));
    json!({
        "topic": row.topic,
        "partition": row.partition,
        "result": result,
        "equal": ranges_json(&found.equal),
        "expired": ranges_json(&found.expired),
        "compacted": compacted.json(),
        "behind": offsets_behind(findings).json(),
        "difference": difference,
    })
}

fn ranges_json(ranges: &[Range<i64>]) -> Value {
    ranges.iter().map(|range| json!({ "first": range.start, "last": range.end - 1 })).collect()
}

/// `0-99,120-130`; a dash for none.
fn ranges(ranges: &[Range<i64>]) -> String {
    if ranges.is_empty() {
        return "-".to_owned();
    }
    ranges
        .iter()
        .map(|range| format!("{}-{}", range.start, range.end - 1))
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use operations::rows::row;
    use operations::verify::{Difference, Mismatch};

    use super::*;

    #[test]
    fn copy_that_starts_after_its_source_is_not_equal() {
        let equal = std::iter::once(140..200).collect();
        let not_copied = Some(100..140);
        let findings =
            Ok(PartitionFindings { equal, not_copied, starts_later: true, ..Default::default() });
        let printout =
            report(&[PartitionReport { row: row("orders", 0, 0), findings }], Vec::new(), None);
        assert_eq!(printout.json["partitions"][0]["result"], "PARTIAL");
        assert!(printout.notes[0].contains("lacks offsets 100-139"));
    }

    #[test]
    fn uncompared_partition_with_records_fails_unless_it_is_only_behind() {
        let unchecked = PartitionFindings { is_unchecked: true, ..Default::default() };
        let equal = std::iter::once(0..5).collect();
        let equal = PartitionFindings { equal, ..Default::default() };
        let paused = PartitionRow { state: MirroringState::Paused.into(), ..row("behind", 2, 0) };
        let verified = [
            (row("behind", 0, 0), equal),
            (row("behind", 1, 0), unchecked.clone()),
            (paused, unchecked.clone()),
            (row("empty", 0, 0), PartitionFindings::default()),
            (row("uncopied", 0, 0), unchecked),
        ];
        let verified = verified.map(|(row, found)| PartitionReport { row, findings: Ok(found) });

        let printout = report(&verified, Vec::new(), None);
        let results =
            [0_usize, 1, 2, 3, 4].map(|index| &printout.json["partitions"][index]["result"]);
        assert_eq!(results, ["EQUAL", "PARTIAL", "FAILED", "EMPTY", "FAILED"]);
        assert!(printout.failures[1].starts_with("uncopied-0 was not compared"));
    }

    #[test]
    fn the_report_has_a_row_per_partition() {
        let difference = Difference::new(90, Mismatch::Fields(vec!["value"]));
        let one = |range: Range<i64>| std::iter::once(range).collect();
        let equal = PartitionFindings {
            equal: one(40..100),
            expired: one(0..40),
            behind: 7,
            ..PartitionFindings::default()
        };
        let different = PartitionFindings {
            equal: one(0..90),
            difference: Some(difference),
            ..PartitionFindings::default()
        };
        let mut stopped = row("orders", 1, 0);
        stopped.state = MirroringState::Stopped.into();
        stopped.stop.last_mirrored_offset = Some(89);
        let rows = [row("orders", 0, 0), stopped, row("orders", 2, 0)];
        let findings =
            [Ok(equal), Ok(different), Err(client::Error::Failed("no leader".into()).into())];
        let verified: Vec<_> = rows
            .into_iter()
            .zip(findings)
            .map(|(row, findings)| PartitionReport { row, findings })
            .collect();
        let printout = report(&verified, Vec::new(), None);
        let lines: Vec<Vec<&str>> =
            printout.output.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["orders", "0", "EQUAL", "40-99", "0-39", "0"]);
        assert_eq!(lines[2][2..4], ["DIFFERENT", "0-89"]);
        assert_eq!(lines[3][2], "FAILED");
        let difference = "orders-1 differs from offset 90 on: another value (mirroring stopped \
                          after offset 89)";
        assert_eq!(printout.output.lines().nth(4), Some(difference));
        assert_eq!(
            printout.output.lines().nth(5),
            Some(
                "Topic orders is at least 7 offsets behind the source. Those offsets were not \
                 compared."
            )
        );
        assert!(printout.differs);
        assert_eq!(*printout.failures, ["orders-2 was not compared: no leader"]);
    }
}
