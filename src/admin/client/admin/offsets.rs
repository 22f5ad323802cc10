//! Queries the leaders for the offsets of partitions: the first, the last, or that of a time.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;
use protocol::messages::ListOffsetsRequest;
use protocol::queries::{EARLIEST, LAST_WRITE, LATEST};

use super::Admin;
use super::fetch::Isolation;
use super::leaders::Routes;
use crate::{Result, check};

/// An offset for each of some partitions.
pub type OffsetMap = BTreeMap<TopicPartition, i64>;

/// Which offset of a partition is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first that the log still has.
    Earliest,
    /// The high watermark; for committed records, the last stable offset.
    Latest(Isolation),
    /// The offset of the first record at or after this time, in milliseconds since 1970; -1 if
    /// there is no such record.
    Timestamp(i64),
    /// Not an offset, but the time of the last write to the log, in milliseconds since 1970; -1 if
    /// it is unknown. Only Heliograph reports it.
    LastWrite,
}

impl Admin {
    /// The offsets of those of the partitions that exist and have a leader.
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<OffsetMap> {
        self.retry(|| self.offsets_once(partitions, spec)).await
    }

    async fn offsets_once(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<OffsetMap> {
        let topics = self.topics_once(&topic_names(partitions)).await?;
        let routes = Routes::new(&topics, partitions);
        let mut queries = Vec::new();
        for (leader, led) in &routes.by_leader {
            queries.push(self.offsets_at(*leader, led, spec));
        }
        Ok(try_join_all(queries).await?.into_iter().flatten().collect())
    }

    /// The offsets of partitions that one broker leads, without retries.
    pub async fn offsets_at(
        &self,
        leader: i32,
        partitions: &[&TopicPartition],
        spec: OffsetSpec,
    ) -> Result<OffsetMap> {
        let response = self.call(leader, request(partitions, spec)).await?;
        let mut offsets = OffsetMap::new();
        for (topic, result) in response.results() {
            let partition = TopicPartition::new(topic, result.partition_index);
            check(&partition, result.error_code, None)?;
            // A busy broker may answer -1 without an error, although every log has both ends.
            if result.offset < 0 && matches!(spec, OffsetSpec::Earliest | OffsetSpec::Latest(_)) {
                check(&partition, ErrorCode::OffsetNotAvailable.code(), None)?;
            }
            let is_time = spec == OffsetSpec::LastWrite;
            offsets.insert(partition, if is_time { result.timestamp } else { result.offset });
        }
        Ok(offsets)
    }
}

/// The request for the offsets of partitions that have the same leader.
pub fn request(partitions: &[&TopicPartition], spec: OffsetSpec) -> ListOffsetsRequest {
    let (timestamp, isolation) = match spec {
        OffsetSpec::Earliest => (EARLIEST, Isolation::Uncommitted),
        OffsetSpec::Latest(isolation) => (LATEST, isolation),
        OffsetSpec::Timestamp(timestamp) => (timestamp, Isolation::Uncommitted),
        OffsetSpec::LastWrite => (LAST_WRITE, Isolation::Uncommitted),
    };
    let partitions = partitions.iter().map(|id| (id.topic.as_str(), id.partition.0));
    ListOffsetsRequest {
        isolation_level: isolation.id(),
        timeout_ms: 10_000,
        ..ListOffsetsRequest::for_partitions(partitions, timestamp)
    }
}

/// Groups items by the name of their partition's topic, as requests do.
pub fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> std::collections::btree_map::IntoIter<String, Vec<T>> {
    let mut topics: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (partition, item) in items {
        topics.entry(partition.topic.to_string()).or_default().push(item);
    }
    topics.into_iter()
}

/// The topics of some partitions, sorted and each once.
pub fn topic_names<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<String> {
    let names: BTreeSet<&str> =
        partitions.into_iter().map(|partition| partition.topic.as_str()).collect();
    names.into_iter().map(str::to_owned).collect()
}
