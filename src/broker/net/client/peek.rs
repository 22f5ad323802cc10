//! Reads a few records from each of many partitions with one Fetch. Separate fetches could be
//! pipelined, but nothing would bound their memory: each returns at least one batch, however large
//! that batch is.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::api::Response;
use protocol::batch;
use protocol::ids::{TopicId, TopicPartition};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};

use super::Client;
use crate::{Batcher, Error, IN_FLIGHT_MAX};

/// The most that a peek returns: the default `batch.size` of Kafka's producer.
pub const PEEK_BYTES: u16 = 16 * 1024;

/// Peeks have their own connections, so that other requests do not wait behind a 16 MiB response.
/// Another one is opened only if there are more peeks than fit into a request on each.
const LANES: Range<u16> = u16::MAX - 8..u16::MAX;

/// Where to read a partition from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPosition {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    pub offset: i64,
}

/// The waiting peeks, by leader, isolation level and lane.
pub(super) type Peeks = BTreeMap<(i32, i8, u16), Arc<PeekBatcher>>;
type PeekBatcher = Batcher<ReadPosition, PartitionData>;

impl Client {
    /// Fetches up to [`PEEK_BYTES`] from a partition. Concurrent calls share one request, which
    /// times out if no byte arrives for `timeout`.
    ///
    /// Returns `None` if the first batch is larger than that, or if the request failed. The caller
    /// then has to send its own fetch.
    pub async fn peek(
        &self,
        leader: i32,
        position: ReadPosition,
        isolation_level: i8,
        timeout: Duration,
    ) -> Option<PartitionData> {
        let (lane, batcher) = self.peek_lane(leader, isolation_level);
        let send = |positions: Vec<ReadPosition>| async move {
            let request = FetchRequest { isolation_level, ..request(&positions) };
            let response = Box::pin(self.call_bulk_on(leader, lane, request, timeout)).await?;
            let Response::Fetch(response) = response else { return Ok(Vec::new()) };
            Ok::<_, Error>(results(&positions, &response))
        };
        batcher.call(position, send).await.ok()?
    }

    /// The first of the lanes with the fewest full requests.
    fn peek_lane(&self, leader: i32, isolation_level: i8) -> (u16, Arc<PeekBatcher>) {
        let mut peeks = self.inner.peeks.lock();
        let full_requests = |lane: &u16| {
            // The map has one reference, and each caller has another.
            let batcher = peeks.get(&(leader, isolation_level, *lane));
            batcher.map_or(0, |batcher| (Arc::strong_count(batcher) - 1) / IN_FLIGHT_MAX)
        };
        let lane = LANES.min_by_key(full_requests).expect("there are lanes");
        let batcher = peeks.entry((leader, isolation_level, lane));
        (lane, Arc::clone(batcher.or_insert_with(|| Arc::new(Batcher::new(IN_FLIGHT_MAX)))))
    }
}

/// Builds the Fetch request. A request can name a partition only once, so if several positions are
/// in the same partition, only the first is fetched.
fn request(positions: &[ReadPosition]) -> FetchRequest {
    let mut topics: BTreeMap<_, BTreeMap<i32, FetchPartition>> = BTreeMap::new();
    for ReadPosition { partition: id, topic_id, offset } in positions {
        let partitions = topics.entry((id.topic.to_string(), topic_id.0)).or_default();
        partitions.entry(id.partition.0).or_insert(FetchPartition {
            partition: id.partition.0,
            fetch_offset: *offset,
            partition_max_bytes: PEEK_BYTES.into(),
            ..FetchPartition::default()
        });
    }
    let topics = topics.into_iter().map(|((topic, topic_id), partitions)| FetchTopic {
        topic,
        topic_id,
        partitions: partitions.into_values().collect(),
    });
    let max_bytes = i32::try_from(positions.len() * usize::from(PEEK_BYTES)).unwrap_or(i32::MAX);
    FetchRequest { max_bytes, topics: topics.collect(), ..FetchRequest::default() }
}

/// The result for each position, in the same order.
fn results(positions: &[ReadPosition], response: &FetchResponse) -> Vec<Option<PartitionData>> {
    if response.error_code != 0 {
        return vec![None; positions.len()];
    }
    let mut found = BTreeMap::new();
    for topic in &response.responses {
        for data in &topic.partitions {
            found.insert(
                (topic.topic.as_str(), TopicId(topic.topic_id), data.partition_index),
                data,
            );
        }
    }
    let results = positions.iter().map(|ReadPosition { partition: id, topic_id, offset }| {
        // A response names its topics either by name or by id.
        let by_name = found.remove(&(id.topic.as_str(), TopicId::ZERO, id.partition.0));
        let data = by_name.or_else(|| found.remove(&("", *topic_id, id.partition.0)))?;
        let records = data.records.clone().unwrap_or_default();
        let is_complete = data.error_code != 0
            || *offset == data.high_watermark
            || batch::split(records.clone()).next().is_some_and(|first| first.is_ok());
        // Copy the records, because a slice would keep the whole response in memory.
        (is_complete && records.len() <= usize::from(PEEK_BYTES)).then(|| PartitionData {
            records: Some(Bytes::copy_from_slice(&records)),
            ..data.clone()
        })
    });
    results.collect()
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::ids::TimestampMs;
    use protocol::messages::fetch_response::FetchableTopicResponse;

    use super::*;

    #[test]
    fn large_truncated_withheld_and_repeated_partitions_have_no_result() {
        let [small, large] = [1, 20_000].map(|size| {
            let value = vec![0; size];
            BatchBuilder::new().record(TimestampMs(0), None, Some(&value[..])).build_batch().bytes
        });
        let records = [large.clone(), large.slice(..100), Bytes::new(), Bytes::new(), small];
        let partitions = (0..).zip(records).map(|(partition_index, records)| PartitionData {
            partition_index,
            high_watermark: 9,
            records: Some(records),
            ..PartitionData::default()
        });
        let topic = "t".to_owned();
        let partitions = partitions.collect();
        let responses = vec![FetchableTopicResponse { topic, partitions, ..Default::default() }];
        let positions =
            [(0, 0), (1, 0), (2, 0), (3, 9), (4, 0), (4, 5)].map(|(index, offset)| ReadPosition {
                partition: TopicPartition::new("t", index),
                topic_id: TopicId::ZERO,
                offset,
            });
        let request = request(&positions);
        assert!(
            request.topics[0]
                .partitions
                .iter()
                .map(|partition| partition.fetch_offset)
                .eq([0, 0, 0, 9, 0])
        );
        let found = results(&positions, &FetchResponse { responses, ..Default::default() });
        assert!(found.iter().map(Option::is_some).eq([false, false, false, true, true, false]));
    }
}
