//! Compares the topics of a mirror with their source, batch by batch. It changes nothing in either
//! cluster.

mod difference;
mod error;
pub mod keys;
mod partition;
mod side;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use client::admin::Admin;
use client::admin::configs::SettingsResource;
use client::admin::offsets::{OffsetMap, by_topic};
use client::topic::Topic;
use futures_util::{StreamExt, stream};
use net::{Client, IN_FLIGHT_MAX, PEEK_BYTES};
use protocol::ids::TopicPartition;

pub use self::difference::{Difference, Location, Mismatch};
pub use self::error::{Error, TopicError};
pub use self::partition::PartitionFindings;
use self::partition::{Pair, Reporter};
use self::side::Rate;
use super::admin::MirrorAdmin;
use super::outcome::OperationError;
use super::request::TopicSelector;
use super::rows::PartitionRow;
use super::selection::{PatternScope, select};
use super::source;

const SETTINGS_TIMEOUT: Duration = Duration::from_secs(20);
const CLEANUP_POLICY: &str = "cleanup.policy";

/// Compares the cluster of `admin` with `source`.
pub struct Verifier<'a> {
    pub admin: &'a MirrorAdmin,
    pub source: &'a Client,
    /// The read limit for each cluster, in MB/s.
    pub rate_mb: u32,
    pub on_progress: &'a dyn Fn(VerifyProgress<'_>),
}

/// Reported a few times a second for each partition that is being compared.
#[derive(Debug)]
pub struct VerifyProgress<'a> {
    pub partitions_done: usize,
    pub partitions_total: usize,
    pub topic: &'a str,
    pub partition: i32,
    /// The offsets of this partition that remain to be compared.
    pub remaining: Range<i64>,
}

/// The result for the selected topics of a mirror.
pub struct Report {
    /// Sorted by topic and partition. Includes the partitions that only the source has.
    pub partitions: Vec<PartitionReport>,
    /// The names and patterns that match no topic of the mirror.
    pub failures: Vec<OperationError>,
}

/// A partition and the result of its comparison.
pub struct PartitionReport {
    pub row: PartitionRow,
    pub findings: Result<PartitionFindings, Error>,
}

/// A topic in both clusters, or the error that all of its partitions report.
type PairResult = Result<Pair, Arc<TopicError>>;

impl Verifier<'_> {
    /// Compares the selected topics of a mirror. A partition that fails does not fail the others.
    pub async fn compare_mirror(
        &self,
        mirror: &str,
        topics: &TopicSelector,
    ) -> Result<Report, source::Error> {
        source::check_cluster(self.admin, mirror, self.source).await?;
        let mut rows = self.admin.describe(Some(mirror)).await?;
        let selection = select(topics, PatternScope::All, &rows)?;
        rows.retain(|row| selection.names.contains(&row.topic));
        rows.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        let mut failures = selection.failures;
        for name in selection.names {
            if !rows.iter().any(|row| row.topic == name) {
                failures.push(OperationError::NotInMirror(name));
            }
        }

        let topics: Vec<_> = rows.chunk_by(|a, b| a.topic == b.topic).collect();
        let first_rows: Vec<_> = topics.iter().map(|rows| &rows[0]).collect();
        let pairs = Box::pin(self.open_topics(&first_rows)).await;
        let mut to_compare = Vec::new();
        let mut partitions = Vec::new();
        for (rows, pair) in topics.into_iter().zip(&pairs) {
            to_compare.extend(rows.iter().map(|row| (pair, row.partition)));
            if let Ok(pair) = pair {
                partitions.extend(missing_partitions(rows, &pair.source));
            }
        }
        for (row, findings) in rows.iter().zip(self.compare_partitions(&to_compare).await) {
            partitions.push(PartitionReport { row: row.clone(), findings });
        }
        partitions.sort_by(|a, b| sort_key(&a.row).cmp(&sort_key(&b.row)));
        Ok(Report { partitions, failures })
    }

    /// Compares the partitions in `ends`, each below its offset there. Their topics need not be
    /// in a mirror any longer.
    pub async fn compare_below(
        &self,
        ends: &OffsetMap,
    ) -> BTreeMap<TopicPartition, Result<PartitionFindings, Error>> {
        let topics = by_topic(ends.iter().map(|(id, end)| (id, (id.partition.0, *end))));
        let (rows, limits): (Vec<_>, Vec<_>) = topics
            .map(|(topic, ends)| (PartitionRow { topic, ..PartitionRow::default() }, ends))
            .unzip();
        let mut pairs = Box::pin(self.open_topics(&rows.iter().collect::<Vec<_>>())).await;
        let mut to_compare = Vec::new();
        for (pair, limits) in pairs.iter_mut().zip(limits) {
            if let Ok(pair) = pair {
                pair.limits.extend(limits.iter().copied());
            }
            let pair = &*pair;
            to_compare.extend(limits.iter().map(|(partition, _)| (pair, *partition)));
        }
        ends.keys().cloned().zip(self.compare_partitions(&to_compare).await).collect()
    }

    /// Opens the topics in both clusters, given one row of each.
    async fn open_topics(&self, rows: &[&PartitionRow]) -> Vec<PairResult> {
        let names: Vec<_> = rows.iter().map(|row| row.topic.clone()).collect();
        let source_rate = Rate::new(self.rate_mb);
        let destination_rate = Rate::new(self.rate_mb);
        let source_topics = Topic::open_all(self.source, &names).await;
        let destination_topics = Topic::open_all(self.admin.client(), &names).await;
        let topics = source_topics.into_iter().zip(destination_topics);
        let pairs = topics.zip(rows).map(async |((at_source, destination), row)| {
            let pair = Pair {
                source: at_source.map_err(TopicError::OpenAtSource)?,
                destination: destination.map_err(TopicError::OpenAtDestination)?,
                compacted: self.is_compacted_anywhere(&row.topic).await?,
                source_rate: source_rate.clone(),
                destination_rate: destination_rate.clone(),
                limits: BTreeMap::new(),
            };
            source::check_same_topic(&pair.source, &pair.destination, row)
                .map_err(TopicError::from)?;
            PairResult::Ok(pair)
        });
        stream::iter(pairs).buffered(IN_FLIGHT_MAX).collect().await
    }

    async fn is_compacted_anywhere(&self, topic: &str) -> Result<bool, TopicError> {
        if is_compacted(self.source, topic).await.map_err(TopicError::PolicyAtSource)? {
            return Ok(true);
        }
        is_compacted(self.admin.client(), topic).await.map_err(TopicError::PolicyAtDestination)
    }

    /// Compares many partitions at once, so that they share their round trips. The results are in
    /// the order of `partitions`.
    async fn compare_partitions(
        &self,
        partitions: &[(&PairResult, i32)],
    ) -> Vec<Result<PartitionFindings, Error>> {
        let done = Cell::new(0);
        let compare = async |pair: &Pair, partition| {
            let report = |remaining| {
                (self.on_progress)(VerifyProgress {
                    partitions_done: done.get(),
                    partitions_total: partitions.len(),
                    topic: pair.destination.name(),
                    partition,
                    remaining,
                });
            };
            Box::pin(pair.verify(partition, &mut Reporter::new(&report))).await
        };
        let tasks = partitions.iter().enumerate().map(async |(position, (pair, partition))| {
            let findings = match pair {
                Ok(pair) => compare(pair, *partition).await,
                Err(error) => Err(Error::Topic(Arc::clone(error))),
            };
            done.update(|done| done + 1);
            (position, findings)
        });
        let running = stream::iter(tasks).buffer_unordered(self.concurrency()).collect();
        // With Tokio's budget, each shared request would get only a few of the waiting partitions.
        let results: BTreeMap<_, _> = tokio::task::unconstrained(running).await;
        results.into_values().collect()
    }

    /// How many partitions are compared at once. Their first fetches together must not exceed one
    /// second's worth of the read limit.
    fn concurrency(&self) -> usize {
        let fetches = u64::from(self.rate_mb) * 1_000_000 / u64::from(PEEK_BYTES);
        usize::try_from(fetches).unwrap_or(usize::MAX).clamp(1, IN_FLIGHT_MAX)
    }
}

impl Report {
    /// Counts the offsets that only the source has as a difference.
    pub fn require_complete(&mut self) {
        for partition in &mut self.partitions {
            if let Ok(findings) = &mut partition.findings
                && let Some(Range { start, end }) = findings.not_copied
            {
                let extra =
                    Mismatch::ExtraOffsets { location: Location::Source, last_offset: end - 1 };
                findings.difference.get_or_insert(Difference::new(start, extra));
            }
        }
    }
}

fn sort_key(row: &PartitionRow) -> (&str, i32) {
    (&row.topic, row.partition)
}

/// The partitions that a topic has at the source in addition to its `rows` here.
fn missing_partitions(rows: &[PartitionRow], source: &Topic) -> Vec<PartitionReport> {
    let mut missing = Vec::new();
    for &partition in source.listed_partitions() {
        if !rows.iter().any(|row| row.partition == partition) {
            let difference = Some(Difference::new(0, Mismatch::MissingPartition));
            missing.push(PartitionReport {
                row: PartitionRow { partition, ..rows[0].clone() },
                findings: Ok(PartitionFindings { difference, ..PartitionFindings::default() }),
            });
        }
    }
    missing
}

async fn is_compacted(client: &Client, topic: &str) -> client::Result<bool> {
    let admin = Admin::fail_fast(client.clone()).with_timeout(SETTINGS_TIMEOUT);
    let settings = admin.settings(&SettingsResource::topic(topic), &[CLEANUP_POLICY]).await?;
    let mut policies = settings.get(CLEANUP_POLICY).into_iter().flat_map(|list| list.split(','));
    Ok(policies.any(|policy| policy.trim() == "compact"))
}
