//! Looks up which offsets of the source's topics a mirror will copy when it is started, and how
//! many bytes those ranges hold.
//!
//! A copy never begins above the last stable offset, so it gets every record of a transaction that
//! is still open. If it begins inside a finished transaction, it gets that transaction's marker.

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
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::start_mirroring_request::CopyStart;
use protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use protocol::queries::{EARLIEST, EARLIEST_LOCAL, EARLIEST_LOCAL_VERSION, LATEST};
use tokio::time::Instant;

pub use self::samples::RangeSample;
use super::{CallError, SourceSettings, check_partition};
use crate::partition::mirror::services::SourcePartition;

/// Timeout for each request.
const TIMEOUT_MS: u16 = 10_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

/// How long to wait for elections at the source, and how often to check.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);
const ELECTION_PAUSE: Duration = Duration::from_millis(200);

/// Isolation levels.
const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;

/// The ranges by topic name, in the order of the partition indexes.
pub type CopyRanges = BTreeMap<String, Vec<CopyRange>>;

/// The offsets of one partition that the mirror will copy when it is started.
#[derive(Clone, Copy, Debug)]
pub struct CopyRange {
    pub log_start: i64,
    /// The first offset to copy.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The first offset on the leader's disk. Those before it are in tiered storage.
    local_start: i64,
    /// The size of the log on the leader's disk, if the source reports it.
    local_bytes: Option<i64>,
    /// A sample of the range's first batches, if they were read.
    pub sample: Option<RangeSample>,
}

impl CopyRange {
    /// Whether some of the range is only in tiered storage, whose size Kafka does not report.
    pub fn is_tiered(&self) -> bool {
        self.start < self.local_start
    }

    /// Estimates the size of the range from the local log or the sample, whichever covers more
    /// offsets.
    pub fn bytes(&self) -> Option<i64> {
        let local = self.local_bytes.map(|bytes| (bytes, self.end - self.local_start));
        let sampled = match self.sample {
            Some(RangeSample::Batches { bytes, offsets }) if self.is_tiered() => {
                Some((bytes, offsets))
            }
            Some(RangeSample::Batches { .. } | RangeSample::OldFormat { .. }) | None => None,
        };
        let (bytes, offsets) = local.into_iter().chain(sampled).max_by_key(|(_, span)| *span)?;
        if offsets <= 0 {
            return (self.start == self.end).then_some(0);
        }
        let offsets_to_copy = i128::from(self.end - self.start);
        let estimate = i128::from(bytes) * offsets_to_copy / i128::from(offsets);
        estimate.try_into().ok()
    }
}

/// Whether a topic is compacted. Such a topic must be copied from its beginning, because the only
/// record of a key may be of any age.
pub fn is_compacted(settings: &SourceSettings) -> bool {
    settings.effective.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// The start offsets for the controller to record. Zero means that the whole log is copied.
pub fn copy_starts(ranges: &CopyRanges) -> Vec<CopyStart> {
    let starts = ranges.iter().map(|(name, ranges)| CopyStart {
        name: name.clone(),
        offsets: ranges
            .iter()
            .map(|range| if range.start > range.log_start { range.start } else { 0 })
            .collect(),
    });
    starts.collect()
}

/// A lookup of copy ranges at a source.
pub struct RangeQuery<'a> {
    pub client: &'a Client,
    pub position: StartPosition,
    /// The wall time.
    pub now: TimestampMs,
    /// Whether to measure the ranges too, which takes more requests.
    pub with_sizes: bool,
}

impl RangeQuery<'_> {
    /// The ranges of all partitions of the topics.
    ///
    /// # Errors
    /// A partition has no leader, or its leader does not respond or refuses the request.
    pub async fn run(&self, topics: &[&StartMirrorTopic]) -> Result<CopyRanges, CallError> {
        if topics.is_empty() || (self.position == StartPosition::Earliest && !self.with_sizes) {
            return Ok(CopyRanges::new());
        }
        let until = Instant::now() + ELECTION_TIMEOUT;
        loop {
            match Box::pin(self.attempt(topics)).await {
                Err(CallError::Source(SourceError::NotLeader | SourceError::Temporary { .. }))
                    if Instant::now() < until =>
                {
                    tokio::time::sleep(ELECTION_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn attempt(&self, topics: &[&StartMirrorTopic]) -> Result<CopyRanges, CallError> {
        let names: Vec<_> =
            topics.iter().map(|topic| TopicName::from(&*topic.topic_name)).collect();
        let scan = super::scan(self.client, Some(&names), TIMEOUT).await?;
        let mut by_leader: BTreeMap<i32, Vec<SourcePartition>> = BTreeMap::new();
        for topic in scan.topic_names() {
            let requested = topics.iter().find(|requested| *requested.topic_name == **topic);
            let Some(requested) = requested else { continue };
            let topic_id = TopicId(requested.topic_id);
            for partition in (0..requested.num_partitions).map(PartitionIndex) {
                let partition = SourcePartition::new(topic.clone(), topic_id, partition);
                let leader = scan.leader(&partition).ok().and_then(|leader| leader.broker);
                let leader = leader.ok_or(CallError::Source(SourceError::NotLeader))?;
                by_leader.entry(leader).or_default().push(partition);
            }
        }
        let queries: Vec<_> = by_leader
            .iter()
            .map(|(leader, partitions)| self.ranges_at(*leader, partitions))
            .collect();
        let ranges_in_query_order = try_join_all(queries).await?.concat();
        let partitions_in_query_order = by_leader.values().flatten();
        let mut found: Vec<_> = partitions_in_query_order.zip(ranges_in_query_order).collect();
        found.sort_by_key(|(id, _)| id.partition);
        let mut ranges = CopyRanges::new();
        for (id, range) in found {
            ranges.entry(id.topic.to_string()).or_default().push(range);
        }
        Ok(ranges)
    }

    /// Looks up the ranges of one leader's partitions. The last stable offsets are read before the
    /// timestamp is looked up, so that a record written in between is not skipped.
    async fn ranges_at(
        &self,
        leader: i32,
        partitions: &[SourcePartition],
    ) -> Result<Vec<CopyRange>, CallError> {
        let log_starts = self.offsets(leader, partitions, EARLIEST, UNCOMMITTED).await?;
        let stable = self.offsets(leader, partitions, LATEST, COMMITTED).await?;
        let wanted = match self.position.timestamp_ms(self.now.0) {
            Some(time) => &self.offsets(leader, partitions, time, UNCOMMITTED).await?,
            None if self.position == StartPosition::Latest => &stable,
            None => &log_starts,
        };
        let ends = self.offsets(leader, partitions, LATEST, UNCOMMITTED).await?;
        let sizes = if self.with_sizes { self.sizes(leader, partitions).await } else { None };
        let local_starts = self.local_starts(leader, partitions).await;
        let ranges = partitions.iter().enumerate().map(|(index, partition)| {
            let log_start = log_starts[index];
            // ListOffsets returns -1 if all records are older than the requested time.
            let start =
                if wanted[index] < 0 { stable[index] } else { wanted[index].min(stable[index]) };
            let start = start.max(log_start);
            let end = ends[index].max(start);
            let local_start = local_starts.as_ref().map_or(log_start, |starts| starts[index]);
            let local_start = local_start.clamp(log_start, end);
            let local_bytes = sizes.as_ref().and_then(|sizes| sizes.get(&key(partition)).copied());
            CopyRange { log_start, start, end, local_start, local_bytes, sample: None }
        });
        let mut ranges: Vec<CopyRange> = ranges.collect();
        if self.with_sizes {
            Box::pin(samples::add(self.client, leader, partitions, &mut ranges)).await;
        }
        Ok(ranges)
    }

    /// Finds where the logs on the leader's own disk begin. Only the estimate of sizes needs this,
    /// so errors are ignored. An older source would mistake the query for a timestamp.
    async fn local_starts(&self, leader: i32, partitions: &[SourcePartition]) -> Option<Vec<i64>> {
        let connection = self.client.reconnecting(leader, 0).open_connection()?;
        if !self.with_sizes || connection.version(ApiKey::ListOffsets)? < EARLIEST_LOCAL_VERSION {
            return None;
        }
        self.offsets(leader, partitions, EARLIEST_LOCAL, UNCOMMITTED).await.ok()
    }

    /// Looks up `timestamp`, and returns the offsets in the order of `partitions`.
    async fn offsets(
        &self,
        leader: i32,
        partitions: &[SourcePartition],
        timestamp: i64,
        isolation_level: i8,
    ) -> Result<Vec<i64>, CallError> {
        let mut request = ListOffsetsRequest::for_partitions(
            partitions.iter().map(|id| (id.topic.as_str(), id.partition.0)),
            timestamp,
        );
        request.isolation_level = isolation_level;
        request.timeout_ms = TIMEOUT_MS.into();
        let response = self.client.call(leader, request, TIMEOUT).await?;
        let response = ListOffsetsResponse::try_from(response)?;
        let found: BTreeMap<_, _> = response
            .results()
            .map(|(topic, result)| ((topic.to_owned(), result.partition_index), result))
            .collect();
        let offsets = partitions.iter().map(|partition| {
            let result = found
                .get(&key(partition))
                .ok_or_else(|| CallError::other("ListOffsets left a partition out".to_owned()))?;
            check_partition("ListOffsets", partition, result.error_code)?;
            // Only a search by time may find nothing.
            if timestamp < 0 {
                super::known_offset(result.offset)?;
            }
            Ok(result.offset)
        });
        offsets.collect()
    }

    /// Reads the sizes of the logs on the leader's disk. Errors are ignored, because this needs
    /// DESCRIBE on the cluster, which a mirror can do without.
    async fn sizes(
        &self,
        leader: i32,
        partitions: &[SourcePartition],
    ) -> Option<BTreeMap<(String, i32), i64>> {
        let request = DescribeLogDirsRequest { topics: Some(log_dir_topics(partitions)) };
        let response = self.client.call(leader, request, TIMEOUT).await.ok()?;
        let directories = DescribeLogDirsResponse::try_from(response).ok()?.results;
        let mut sizes = BTreeMap::new();
        for topic in directories.into_iter().flat_map(|directory| directory.topics) {
            for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                let partition = (topic.name.clone(), replica.partition_index);
                sizes.insert(partition, replica.partition_size);
            }
        }
        Some(sizes)
    }
}

fn key(partition: &SourcePartition) -> (String, i32) {
    (partition.topic.to_string(), partition.partition.0)
}

/// Groups partitions that are already ordered by topic.
fn log_dir_topics(partitions: &[SourcePartition]) -> Vec<DescribableLogDirTopic> {
    partitions
        .chunk_by(|left, right| left.topic == right.topic)
        .map(|ids| DescribableLogDirTopic {
            topic: ids[0].topic.to_string(),
            partitions: ids.iter().map(|id| id.partition.0).collect(),
        })
        .collect()
}
