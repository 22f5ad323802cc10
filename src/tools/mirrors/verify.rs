//! `--verify`: compares the topics of a mirror with their source, batch by batch, and reports the
//! result. It changes nothing in either cluster.

mod difference;
mod partition;
mod shadowed;
mod side;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use client::admin::Admin;
use client::admin::configs::Resource;
use client::mirrors::admin::MirrorAdmin;
use client::mirrors::count::Count;
use client::mirrors::request::TopicSelector;
use client::mirrors::rows::PartitionRow;
use client::mirrors::selection::{Scope, select};
use client::text::plural;
use client::topic::Topic;
use futures_util::{StreamExt, stream};
use mirror::MirroringState;
use net::{Client, IN_FLIGHT_MAX, PEEK_BYTES};
use serde_json::{Value, json};

use self::difference::Difference;
use self::partition::{Findings, Pair, Reporter};
use self::side::Rate;
use super::printout::Printout;
use super::source::{check_same_topic, check_source, source_client};
use crate::layout::{columns, paragraph};
use crate::progress::Progress;
use crate::terminal_width;

const SETTINGS_DEADLINE: Duration = Duration::from_secs(20);
const CLEANUP_POLICY: &str = "cleanup.policy";
/// Interval between lines of progress.
const LINE_PERIOD: Duration = Duration::from_secs(10);

/// A partition and what was found out about it.
struct Verified {
    row: PartitionRow,
    findings: Result<Findings>,
}

/// Compares the mirror's topics with the cluster that `config` describes.
pub(super) async fn run(
    admin: &MirrorAdmin,
    mirror: &str,
    config: &Path,
    topics: &TopicSelector,
    rate_mb: u32,
    complete: bool,
) -> Result<Printout> {
    let source = source_client(config, "verify")?;
    check_source(admin, mirror, &source, config).await?;
    let mut rows = admin.describe(Some(mirror)).await?;
    let selection = select(topics, Scope::All, &rows)?;
    rows.sort_by(|a, b| order(a).cmp(&order(b)));
    rows.retain(|row| selection.names.contains(&row.topic));
    let mut failures = Vec::from_iter(selection.failures.iter().flat_map(|it| it.lines(mirror)));
    let is_unknown = |name: &&String| !rows.iter().any(|row| row.topic == **name);
    let unknown = selection.names.iter().filter(is_unknown);
    failures.extend(unknown.map(|name| format!("Topic {name} is not in mirror {mirror}.")));

    let mut progress = Progress::new("compared", LINE_PERIOD, |line| eprint!("{line}"));
    let topics = rows.chunk_by(|a, b| a.topic == b.topic);
    let firsts = Vec::from_iter(topics.map(|rows| &rows[0]));
    let pairs = Box::pin(pairs(admin, &source, &firsts, rate_mb)).await;
    let pairs = BTreeMap::from_iter(firsts.iter().map(|row| row.topic.as_str()).zip(pairs));
    let partitions = Vec::from_iter(rows.iter().map(|it| (&pairs[&*it.topic], it.partition)));
    let mut verified = Vec::new();
    for (row, mut findings) in rows.iter().zip(compare(&partitions, rate_mb, &mut progress).await)
    {
        if complete && let Ok(findings) = &mut findings {
            findings.require_complete();
        }
        verified.push(Verified { row: row.clone(), findings });
    }
    verified.extend(only_there(&rows, &pairs));
    verified.sort_by(|a, b| order(&a.row).cmp(&order(&b.row)));
    progress.finish();
    Ok(report(&verified, failures, terminal_width()))
}

/// Compares partitions of a topic with the source's, each up to its limit, and returns the number
/// of equal offsets. A difference is an error.
pub async fn equal_offsets(
    admin: &MirrorAdmin,
    source: &Client,
    topic: &str,
    limits: BTreeMap<i32, i64>,
    rate_mb: u32,
    progress: &mut Progress,
) -> Result<i64> {
    let row = PartitionRow { topic: topic.to_owned(), ..PartitionRow::default() };
    let pair = Box::pin(pairs(admin, source, &[&row], rate_mb)).await.remove(0)?;
    let (pair, mut equal) = (Ok(Pair { limits: limits.clone(), ..pair }), 0);
    let partitions = Vec::from_iter(limits.keys().map(|partition| (&pair, *partition)));
    for (partition, findings) in limits.keys().zip(compare(&partitions, rate_mb, progress).await) {
        let findings = findings?;
        if let Some(Difference { offset, what }) = findings.difference {
            bail!("{topic}-{partition} differs from offset {offset} on: {what}");
        }
        equal += findings.equal.iter().map(|range| range.end - range.start).sum::<i64>();
    }
    Ok(equal)
}

/// Compares many partitions at once, so that they share their round trips.
async fn compare(
    partitions: &[(&Result<Pair>, i32)],
    rate_mb: u32,
    progress: &mut Progress,
) -> Vec<Result<Findings>> {
    let (progress, done) = (RefCell::new(progress), Cell::new(0));
    let all = i64::try_from(partitions.len()).unwrap_or(i64::MAX);
    let show = |text: &str| {
        let text = format!("{} of {all} partitions; {text}", done.get());
        progress.borrow_mut().show(done.get(), all, &text);
    };
    let tasks = partitions.iter().enumerate().map(async |(place, (pair, index))| {
        let findings = match pair {
            Ok(pair) => {
                let name = format!("{}-{index}", pair.here.name());
                Box::pin(pair.verify(*index, &mut Reporter::new(&show, name))).await
            }
            Err(error) => Err(anyhow!("{error:#}")),
        };
        done.update(|done| done + 1);
        (place, findings)
    });
    // Their peeks together take no more than a second of the rate.
    let at_once = usize::try_from(u64::from(rate_mb) * 1_000_000 / u64::from(PEEK_BYTES));
    let at_once = at_once.unwrap_or(usize::MAX).clamp(1, IN_FLIGHT_MAX);
    let found: BTreeMap<_, _> = stream::iter(tasks).buffer_unordered(at_once).collect().await;
    found.into_values().collect()
}

fn order(row: &PartitionRow) -> (&str, i32) {
    (&row.topic, row.partition)
}

/// The partitions that the source has in addition to those in `rows`.
fn only_there(rows: &[PartitionRow], pairs: &BTreeMap<&str, Result<Pair>>) -> Vec<Verified> {
    let mut missing = Vec::new();
    for topic in rows.chunk_by(|a, b| a.topic == b.topic) {
        let Some(Ok(pair)) = pairs.get(topic[0].topic.as_str()) else { continue };
        let partitions = pair.source.listed_partitions().iter();
        let are_here = |partition: &i32| topic.iter().any(|row| row.partition == *partition);
        missing.extend(partitions.filter(|partition| !are_here(partition)).map(|partition| {
            let what = "the partition exists only at the source".to_owned();
            let difference = Some(Difference { offset: 0, what });
            Verified {
                row: PartitionRow { partition: *partition, ..topic[0].clone() },
                findings: Ok(Findings { difference, ..Findings::default() }),
            }
        }));
    }
    missing
}

/// Opens the topics on both sides, given one row of each.
async fn pairs(
    admin: &MirrorAdmin,
    source: &Client,
    rows: &[&PartitionRow],
    rate_mb: u32,
) -> Vec<Result<Pair>> {
    let names = &Vec::from_iter(rows.iter().map(|row| row.topic.clone()));
    let (here, rates) = (admin.client(), [rate_mb; 2].map(Rate::new));
    let theirs = Topic::open_all(source, names).await;
    let topics = theirs.into_iter().zip(Topic::open_all(here, names).await);
    let pairs = topics.zip(rows).map(async |((theirs, ours), row)| {
        let name = &row.topic;
        let pair = Pair {
            source: theirs.context("at the source")?,
            here: ours.context("here")?,
            compacted: is_compacted(source, name).await.context("at the source")?
                || is_compacted(here, name).await.context("here")?,
            rates: rates.clone(),
            limits: BTreeMap::new(),
        };
        check_same_topic(&pair.source, &pair.here, row)?;
        anyhow::Ok(pair)
    });
    stream::iter(pairs).buffered(IN_FLIGHT_MAX).collect().await
}

/// Whether the cluster compacts the topic.
async fn is_compacted(client: &Client, topic: &str) -> Result<bool> {
    let (admin, topic) = (Admin::fail_fast(client.clone()), Resource::topic(topic));
    let settings = admin.with_timeout(SETTINGS_DEADLINE).settings(&topic, &[CLEANUP_POLICY]).await;
    let settings = settings.with_context(|| format!("cannot read {CLEANUP_POLICY}"))?;
    let mut policies = settings.get(CLEANUP_POLICY).into_iter().flat_map(|it| it.split(','));
    Ok(policies.any(|policy| policy.trim() == "compact"))
}

/// A row per partition, and a line for each difference and failure.
fn report(verified: &[Verified], failures: Vec<String>, terminal: Option<usize>) -> Printout {
    let mut outcome = Printout { failures, ..Printout::default() };
    let (mut cells, mut partitions, mut differences) = (Vec::new(), Vec::new(), String::new());
    let mut behind: BTreeMap<&str, Count> = BTreeMap::new();
    for Verified { row, findings } in verified {
        let (topic, partition) = (&row.topic, row.partition);
        let found = findings.as_ref().ok().cloned().unwrap_or_default();
        let total = behind.entry(topic).or_insert(Count::Exact(0));
        *total = [*total, offsets_behind(findings)].into_iter().sum();
        let result = match (&findings, &found.difference) {
            (Err(error), _) => {
                outcome.failures.push(format!("{topic}-{partition} was not compared: {error:#}"));
                "FAILED"
            }
            (Ok(_), Some(difference)) => {
                let (offset, what) = (difference.offset, &difference.what);
                let mut line =
                    format!("{topic}-{partition} differs from offset {offset} on: {what}");
                let last = row.last_mirrored_offset;
                if row.is(MirroringState::Stopped) && (0..offset).contains(&last) {
                    line.push_str(&format!(" (mirroring stopped after offset {last})"));
                }
                differences.push_str(&paragraph(&line, terminal));
                "DIFFERENT"
            }
            (Ok(_), None) if found.starts_later => {
                let offsets = ranges(found.not_copied.as_slice());
                outcome.notes.push(format!(
                    "{topic}-{partition} lacks offsets {offsets}, which the source still has."
                ));
                "PARTIAL"
            }
            (Ok(_), None) if found.equal.is_empty() => "EMPTY",
            (Ok(_), None) => "EQUAL",
        };
        let compacted = match findings {
            Ok(found) => Count::new(found.compacted, !found.compacted_is_minimum),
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
        outcome.output = columns(header, &cells, &[0], terminal) + &differences;
    }
    behind.retain(|_, offsets| offsets.minimum() > 0);
    for (topic, offsets) in behind {
        let line = format!(
            "Topic {topic} is {} behind the source, which were not compared.",
            plural(offsets, "offset")
        );
        outcome.output.push_str(&paragraph(&line, terminal));
    }
    outcome.json = json!({ "partitions": partitions });
    outcome.differs = !differences.is_empty();
    outcome
}

/// Known only if the comparison reached the end of the copy.
fn offsets_behind(findings: &Result<Findings>) -> Count {
    match findings {
        Ok(it) if it.difference.is_none() || it.not_copied.is_some() => Count::Exact(it.behind),
        Ok(_) | Err(_) => Count::Unknown,
    }
}

fn partition_json(
    row: &PartitionRow,
    result: &str,
    findings: &Result<Findings>,
    compacted: Count,
) -> Value {
    let found = findings.as_ref().ok().cloned().unwrap_or_default();
    let ranges = |ranges: &[Range<i64>]| -> Value {
        ranges.iter().map(|it| json!({ "first": it.start, "last": it.end - 1 })).collect()
    };
    json!({
        "topic": row.topic,
        "partition": row.partition,
        "result": result,
        "equal": ranges(&found.equal),
        "expired": ranges(&found.expired),
        "compacted": compacted.json(),
        "behind": offsets_behind(findings).json(),
        "difference": found.difference.map(|it| json!({ "offset": it.offset, "what": it.what })),
    })
}

/// `0-99,120-130`; a dash for none.
fn ranges(ranges: &[Range<i64>]) -> String {
    if ranges.is_empty() {
        return "-".to_owned();
    }
    let range = |range: &Range<i64>| format!("{}-{}", range.start, range.end - 1);
    ranges.iter().map(range).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirrors::render::row;

    #[test]
    fn copy_that_starts_after_its_source_is_not_equal() {
        let (equal, not_copied) = (std::iter::once(140..200).collect(), Some(100..140));
        let findings =
            Ok(Findings { equal, not_copied, starts_later: true, ..Default::default() });
        let outcome = report(&[Verified { row: row("orders", 0, 0), findings }], Vec::new(), None);
        assert_eq!(outcome.json["partitions"][0]["result"], "PARTIAL");
        assert!(outcome.notes[0].contains("lacks offsets 100-139"));
    }

    #[test]
    fn the_report_has_a_row_per_partition() {
        let difference = Difference { offset: 90, what: "another value".to_owned() };
        let one = |range: Range<i64>| std::iter::once(range).collect();
        let equal = Findings {
            equal: one(40..100),
            expired: one(0..40),
            behind: 7,
            ..Findings::default()
        };
        let different =
            Findings { equal: one(0..90), difference: Some(difference), ..Findings::default() };
        let stopped = PartitionRow {
            state: "STOPPED".to_owned(),
            last_mirrored_offset: 89,
            ..row("orders", 1, 0)
        };
        let rows = [row("orders", 0, 0), stopped, row("orders", 2, 0)];
        let findings = [Ok(equal), Ok(different), Err(anyhow::anyhow!("no leader"))];
        let verified: Vec<_> = rows
            .into_iter()
            .zip(findings)
            .map(|(row, findings)| Verified { row, findings })
            .collect();
        let outcome = report(&verified, Vec::new(), None);
        let lines: Vec<Vec<&str>> =
            outcome.output.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["orders", "0", "EQUAL", "40-99", "0-39", "0"]);
        assert_eq!(lines[2][2..4], ["DIFFERENT", "0-89"]);
        assert_eq!(lines[3][2], "FAILED");
        let difference = "orders-1 differs from offset 90 on: another value (mirroring stopped \
                          after offset 89)";
        assert_eq!(outcome.output.lines().nth(4), Some(difference));
        assert_eq!(
            outcome.output.lines().nth(5),
            Some(
                "Topic orders is at least 7 offsets behind the source, which were not \
                 compared."
            )
        );
        assert!(outcome.differs);
        assert_eq!(outcome.failures, ["orders-2 was not compared: no leader"]);
    }
}
