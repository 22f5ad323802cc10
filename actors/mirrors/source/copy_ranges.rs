//! Looks up which offsets of a source's topics a start will copy, and how large they are.
//!
//! A copy never begins above the last stable offset. So it has all of a transaction that is still
//! open, and the marker of any other that it begins in.

mod samples;

use std::collections::BTreeMap;
use std::time::Duration;

use config::StartPosition;
use futures_util::future::try_join_all;
use mirror::SourceError;
use net::Client;
use protocol::api::ApiKey;
use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicName};
use protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::start_mirroring_request::CopyStart;
use protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use tokio::time::Instant;

pub use self::samples::Sample;
use super::{CallError, EARLIEST, LATEST, SourceSettings, SurveyPlan, check_partition};
use crate::partition::mirror::services::SourcePartition;

/// Deadline for each request.
const DEADLINE_MS: u16 = 10_000;
const DEADLINE: Duration = Duration::from_millis(DEADLINE_MS as u64);

/// How long to wait for elections at the source, and how often to check.
const ELECTION_PATIENCE: Duration = Duration::from_secs(3);
const ELECTION_PAUSE: Duration = Duration::from_millis(200);

/// ListOffsets' timestamp for the first offset on the broker's own disk, and its first version.
const EARLIEST_LOCAL: i64 = -4;
const EARLIEST_LOCAL_FROM: i16 = 8;

/// Isolation levels.
const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;

/// The ranges of each topic's partitions, in their order.
pub type CopyRanges = BTreeMap<String, Vec<CopyRange>>;

/// What a start copies of one partition.
#[derive(Clone, Copy, Debug)]
pub struct CopyRange {
    pub log_start: i64,
    /// The first offset to copy.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The first offset on the leader's disk. Those before it are in tiered storage.
    local_start: i64,
    /// The size of the log on that disk, if the source shows it.
    local_bytes: Option<i64>,
    /// What the range begins with, if it was read.
    pub sample: Option<Sample>,
}

impl CopyRange {
    /// Whether some of the range is only in tiered storage, whose size Kafka does not report.
    pub fn is_tiered(&self) -> bool {
        self.start < self.local_start
    }

    /// The size of the range, if its records are as large as those that were measured.
    pub fn bytes(&self) -> Option<i64> {
        let local = self.local_bytes.map(|bytes| (bytes, self.end - self.local_start));
        let sampled = match self.sample {
            Some(Sample::Batches { bytes, offsets }) if self.is_tiered() => Some((bytes, offsets)),
            Some(Sample::Batches { .. } | Sample::OldFormat { .. }) | None => None,
        };
        let (bytes, offsets) = local.into_iter().chain(sampled).max_by_key(|(_, span)| *span)?;
        if offsets <= 0 {
            return (self.start == self.end).then_some(0);
        }
        let bytes = i128::from(bytes) * i128::from(self.end - self.start);
        (bytes / i128::from(offsets)).try_into().ok()
    }
}

/// Whether a topic must be copied whole: the only record of a key may be of any age.
pub fn is_compacted(settings: &SourceSettings) -> bool {
    settings.effective.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// What the controller records of the ranges.
pub fn copy_starts(ranges: &CopyRanges) -> Vec<CopyStart> {
    let offset = |range: &CopyRange| if range.start > range.log_start { range.start } else { 0 };
    let starts = ranges.iter().map(|(name, ranges)| CopyStart {
        name: name.clone(),
        offsets: ranges.iter().map(offset).collect(),
    });
    starts.collect()
}

/// A lookup at a source.
pub struct RangeQuery<'a> {
    pub client: &'a Client,
    pub position: StartPosition,
    /// The wall time.
    pub now: TimestampMs,
    pub with_sizes: bool,
}

impl RangeQuery<'_> {
    /// The ranges of all partitions of the topics.
    ///
    /// # Errors
    /// A partition has no leader, or that does not respond or refuses.
    pub async fn run(&self, topics: &[&StartMirrorTopic]) -> Result<CopyRanges, CallError> {
        if topics.is_empty() || (self.position == StartPosition::Earliest && !self.with_sizes) {
            return Ok(CopyRanges::new());
        }
        let until = Instant::now() + ELECTION_PATIENCE;
        loop {
            match Box::pin(self.attempt(topics)).await {
                Err(CallError::Source(SourceError::NotLeader)) if Instant::now() < until => {
                    tokio::time::sleep(ELECTION_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn attempt(&self, topics: &[&StartMirrorTopic]) -> Result<CopyRanges, CallError> {
        let names = topics.iter().map(|it| TopicName::from(&*it.topic_name)).collect();
        let plan = SurveyPlan { topics: Some(names), mirrors_of: None };
        let survey = super::survey(self.client.clone(), plan, DEADLINE).await?;
        let electing = || CallError::Source(SourceError::NotLeader);
        let mut by_leader: BTreeMap<i32, Vec<SourcePartition>> = BTreeMap::new();
        for topic in survey.topic_names() {
            let requested = topics.iter().find(|it| *it.topic_name == **topic);
            let Some(requested) = requested else { continue };
            let topic_id = TopicId(requested.topic_id);
            for partition in (0..requested.num_partitions).map(PartitionIndex) {
                let partition = SourcePartition { topic: topic.clone(), topic_id, partition };
                let leader = survey.leader(&partition).ok().and_then(|leader| leader.broker);
                by_leader.entry(leader.ok_or_else(electing)?).or_default().push(partition);
            }
        }
        let queries = Vec::from_iter(by_leader.iter().map(|(at, led)| self.ranges_at(*at, led)));
        let found = try_join_all(queries).await?.concat();
        let mut found = Vec::from_iter(by_leader.values().flatten().zip(found));
        found.sort_by_key(|(at, _)| at.partition);
        let mut ranges = CopyRanges::new();
        for (at, range) in found {
            ranges.entry(at.topic.to_string()).or_default().push(range);
        }
        Ok(ranges)
    }

    /// The stable offsets come before the lookup of the time, which may miss later writes.
    async fn ranges_at(
        &self,
        leader: i32,
        led: &[SourcePartition],
    ) -> Result<Vec<CopyRange>, CallError> {
        let log_starts = self.offsets(leader, led, EARLIEST, UNCOMMITTED).await?;
        let stable = self.offsets(leader, led, LATEST, COMMITTED).await?;
        let wanted = match self.position.timestamp_ms(self.now.0) {
            Some(time) => &self.offsets(leader, led, time, UNCOMMITTED).await?,
            None if self.position == StartPosition::Latest => &stable,
            None => &log_starts,
        };
        let ends = self.offsets(leader, led, LATEST, UNCOMMITTED).await?;
        let sizes = if self.with_sizes { self.sizes(leader, led).await } else { None };
        let local_starts = self.local_starts(leader, led).await;
        let ranges = led.iter().enumerate().map(|(at, partition)| {
            let log_start = log_starts[at].max(0);
            // -1 means that all records are older.
            let start = if wanted[at] < 0 { stable[at] } else { wanted[at].min(stable[at]) };
            let start = start.max(log_start);
            let end = ends[at].max(start);
            let local_start = local_starts.as_ref().map_or(log_start, |starts| starts[at]);
            let local_start = local_start.clamp(log_start, end);
            let local_bytes = sizes.as_ref().and_then(|sizes| sizes.get(&key(partition)).copied());
            CopyRange { log_start, start, end, local_start, local_bytes, sample: None }
        });
        let mut ranges: Vec<CopyRange> = ranges.collect();
        if self.with_sizes {
            Box::pin(samples::add(self.client, leader, led, &mut ranges)).await;
        }
        Ok(ranges)
    }

    /// Best effort, and only for sizes. Older sources would take the query for a time.
    async fn local_starts(&self, leader: i32, led: &[SourcePartition]) -> Option<Vec<i64>> {
        let connection = self.client.reconnecting(leader, 0).open_connection()?;
        if !self.with_sizes || connection.version(ApiKey::ListOffsets)? < EARLIEST_LOCAL_FROM {
            return None;
        }
        self.offsets(leader, led, EARLIEST_LOCAL, UNCOMMITTED).await.ok()
    }

    /// An offset for each of `led`.
    async fn offsets(
        &self,
        leader: i32,
        led: &[SourcePartition],
        timestamp: i64,
        isolation_level: i8,
    ) -> Result<Vec<i64>, CallError> {
        let query = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics = Vec::from_iter(by_topic(led).map(|(name, partitions)| ListOffsetsTopic {
            name,
            partitions: partitions.into_iter().map(query).collect(),
        }));
        let timeout_ms = DEADLINE_MS.into();
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, timeout_ms };
        let response = self.client.call(leader, request, DEADLINE).await?;
        let mut found = BTreeMap::new();
        for topic in ListOffsetsResponse::try_from(response)?.topics {
            for it in topic.partitions {
                found.insert((topic.name.clone(), it.partition_index), it);
            }
        }
        let offset = |partition| {
            let missing = || CallError::other("ListOffsets left a partition out".to_owned());
            let result = found.get(&key(partition)).ok_or_else(missing)?;
            check_partition("ListOffsets", partition, result.error_code).map(|()| result.offset)
        };
        led.iter().map(offset).collect()
    }

    /// Best effort: this needs DESCRIBE on the cluster, which a mirror can do without.
    async fn sizes(
        &self,
        leader: i32,
        led: &[SourcePartition],
    ) -> Option<BTreeMap<(String, i32), i64>> {
        let topic = |(topic, partitions)| DescribableLogDirTopic { topic, partitions };
        let request = DescribeLogDirsRequest { topics: Some(by_topic(led).map(topic).collect()) };
        let response = self.client.call(leader, request, DEADLINE).await.ok()?;
        let directories = DescribeLogDirsResponse::try_from(response).ok()?.results;
        let mut sizes = BTreeMap::new();
        for topic in directories.into_iter().flat_map(|directory| directory.topics) {
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                sizes.insert((topic.name.clone(), it.partition_index), it.partition_size);
            }
        }
        Some(sizes)
    }
}

fn key(partition: &SourcePartition) -> (String, i32) {
    (partition.topic.to_string(), partition.partition.0)
}

fn by_topic(led: &[SourcePartition]) -> impl Iterator<Item = (String, Vec<i32>)> {
    let topics = led.chunk_by(|a, b| a.topic == b.topic);
    topics.map(|all| (all[0].topic.to_string(), all.iter().map(|it| it.partition.0).collect()))
}
