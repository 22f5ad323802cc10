//! Fetches batches from a leader, and picks those that an application sees.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use mirror::empty_fetch::{Cause, EmptyFetch};
use protocol::batch::{self, RecordBatch};
use protocol::control::{self, ControlRecord, TransactionEnd};
use protocol::ids::{TopicId, TopicPartition};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::record::Record;

use super::Admin;
use super::empty_fetch::EmptyFetches;
use crate::{Error, Result, check, only};

pub use net::ReadPosition;

/// Fetches have connections of their own, because they wait for records.
const FETCH_LANE: u16 = 1;

/// Which records are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark.
    Uncommitted,
    /// The records below the last stable offset, but none of an aborted transaction.
    Committed,
}

impl Isolation {
    /// The number on the wire.
    pub fn id(self) -> i8 {
        match self {
            Isolation::Uncommitted => 0,
            Isolation::Committed => 1,
        }
    }

    /// The offset below which a response lets this reader have records.
    pub(crate) fn limit_in(self, data: &PartitionData) -> i64 {
        match self {
            Isolation::Uncommitted => data.high_watermark,
            Isolation::Committed => data.last_stable_offset,
        }
    }
}

/// How much a fetch returns. A first batch that is larger than a limit is returned all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchOptions {
    pub isolation: Isolation,
    /// How long the leader waits if it has no records.
    pub wait: Duration,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
}

/// What a leader returned for one partition.
#[derive(Debug)]
pub struct Fetched {
    /// Without control batches, and without aborted ones if committed records were requested.
    pub batches: VecDeque<RecordBatch>,
    /// Where the next fetch begins.
    pub next_offset: i64,
}

impl Admin {
    /// Sends one Fetch, and returns a result for each position that the leader responded to. A
    /// result without batches does not show that there are none, so the caller must poll again.
    pub async fn fetch(
        &self,
        leader: i32,
        positions: &[ReadPosition],
        options: FetchOptions,
    ) -> Result<Vec<(ReadPosition, Result<Fetched>)>> {
        let response = self.send_fetch(leader, positions, options).await?;
        // A response names its topics either by name or by id.
        let mut requested = BTreeMap::new();
        for position in positions {
            let TopicPartition { topic, partition } = &position.partition;
            requested.insert((topic.as_str(), TopicId::ZERO, partition.0), position);
            requested.insert(("", position.topic_id, partition.0), position);
        }
        let mut results = Vec::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = (topic.topic.as_str(), TopicId(topic.topic_id), data.partition_index);
                if let Some(&position) = requested.get(&key) {
                    results.push((position.clone(), fetched(position, data, options.isolation)));
                }
            }
        }
        Ok(results)
    }

    /// Fetches one partition. The result stays at `position` only if the readable log ends there.
    pub async fn fetch_next(
        &self,
        leader: i32,
        position: &ReadPosition,
        options: FetchOptions,
    ) -> Result<Fetched> {
        let ReadPosition { partition, offset, .. } = position;
        let mut empty_fetches = EmptyFetches::new(self.timeout);
        loop {
            let bytes_max = empty_fetches.fetch_bytes(options.bytes_max);
            let options = FetchOptions { bytes_max, ..options };
            let response =
                self.send_fetch(leader, std::slice::from_ref(position), options).await?;

            let empty = if response.is_withheld() {
                EmptyFetch::Withheld(Cause::Throttled)
            } else {
                let topic = only(&partition.topic, response.responses)?;
                let data = only(&partition.topic, topic.partitions)?;
                check(partition, data.error_code, None)?;
                match EmptyFetch::of(&data, *offset..options.isolation.limit_in(&data)) {
                    Some(empty) => empty,
                    None => return fetched(position, &data, options.isolation),
                }
            };

            let next_offset = empty_fetches.on_empty(self, leader, position, &empty).await?;
            if next_offset > *offset {
                return Ok(Fetched { batches: VecDeque::new(), next_offset });
            }
        }
    }

    async fn send_fetch(
        &self,
        leader: i32,
        positions: &[ReadPosition],
        options: FetchOptions,
    ) -> Result<FetchResponse> {
        let timeout = self.attempt_timeout() + options.wait;
        let call = self.client.call_on(leader, FETCH_LANE, request(positions, options), timeout);
        let response = FetchResponse::try_from(Box::pin(call).await?)?;
        check(format!("broker {leader}"), response.error_code, None)?;
        Ok(response)
    }
}

/// Keeps the order of the positions, because a leader fills its response in that order.
pub(crate) fn request(positions: &[ReadPosition], options: FetchOptions) -> FetchRequest {
    let runs = positions.chunk_by(|a, b| a.partition.topic == b.partition.topic);
    let topics = runs.map(|run| {
        let partitions = run.iter().map(|position| FetchPartition {
            partition: position.partition.partition.0,
            fetch_offset: position.offset,
            partition_max_bytes: options.partition_bytes_max,
            ..Default::default()
        });
        FetchTopic {
            topic: run[0].partition.topic.to_string(),
            topic_id: run[0].topic_id.0,
            partitions: partitions.collect(),
        }
    });
    FetchRequest {
        max_wait_ms: i32::try_from(options.wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: options.bytes_max,
        isolation_level: options.isolation.id(),
        topics: topics.collect(),
        ..FetchRequest::default()
    }
}

fn fetched(
    position: &ReadPosition,
    data: &PartitionData,
    isolation: Isolation,
) -> Result<Fetched> {
    let partition = &position.partition;
    check(partition, data.error_code, None)?;
    let batches = whole_batches(data.records.clone().unwrap_or_default())
        .map_err(|error| malformed(partition, error))?;
    let end = batches.last().map_or(position.offset, |batch| batch.header.next_offset().0);
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.filter(|_| isolation == Isolation::Committed);
    let aborted =
        aborted.map(|transaction| (transaction.producer_id, transaction.first_offset)).collect();
    let batches = committed(batches, aborted).map_err(|error| malformed(partition, error))?;
    Ok(Fetched { batches, next_offset: end.max(position.offset) })
}

/// Verifies and decompresses a fetched batch, and returns its records from the position on.
pub fn records(
    position: &ReadPosition,
    batch: &RecordBatch,
) -> Result<impl Iterator<Item = Result<Record>> + use<>> {
    let ReadPosition { partition, offset, .. } = position.clone();
    let records = batch.verify_crc().and_then(|()| batch.records());
    let records = records.map_err(|error| malformed(&partition, error))?;
    let wanted = records
        .filter(move |result| !result.as_ref().is_ok_and(|record| record.offset.0 < offset));
    Ok(wanted.map(move |record| record.map_err(|error| malformed(&partition, error))))
}

fn malformed(partition: &TopicPartition, error: impl std::fmt::Display) -> Error {
    Error::Malformed(format!("{partition}: {error}"))
}

/// The batches in a response, without a last one that was truncated at the size limit.
pub(crate) fn whole_batches(
    records: Bytes,
) -> std::result::Result<Vec<RecordBatch>, batch::Error> {
    batch::split(records)
        .filter(|batch| !matches!(batch, Err(batch::Error::Torn { .. })))
        .collect()
}

/// The batches of one response that applications see. `aborted` has the producer id and the first
/// offset of each aborted transaction that overlaps them.
pub(crate) fn committed(
    batches: Vec<RecordBatch>,
    mut aborted: Vec<(i64, i64)>,
) -> std::result::Result<VecDeque<RecordBatch>, control::Error> {
    aborted.sort_by_key(|(_, first_offset)| *first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let mut aborting: BTreeSet<i64> = BTreeSet::new();
    let mut visible = VecDeque::new();
    for batch in batches {
        let header = &batch.header;
        let producer = batch.header.producer_id.0;
        while let Some((producer, _)) = aborted.next_if(|(_, at)| *at <= header.last_offset().0) {
            aborting.insert(producer);
        }
        if header.is_control() {
            let ends = ControlRecord::of_batch(&batch)?;
            if matches!(
                ends,
                Some(ControlRecord::EndTransaction { end: TransactionEnd::Abort, .. })
            ) {
                aborting.remove(&producer);
            }
        } else if !(header.is_transactional() && aborting.contains(&producer)) {
            visible.push_back(batch);
        }
    }
    Ok(visible)
}

#[cfg(test)]
mod tests {
    use protocol::batch::BatchBuilder;
    use protocol::control::{EndTransactionMarker, end_transaction_marker};
    use protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::*;

    fn written(offset: i64, producer: i64) -> RecordBatch {
        let batch = BatchBuilder::new()
            .base_offset(Offset(offset))
            .producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
            .record(TimestampMs(0), None, None);
        if producer < 10 { batch.build_batch() } else { batch.transactional().build_batch() }
    }

    fn ended(offset: i64, producer: i64, end: TransactionEnd) -> RecordBatch {
        let marker = EndTransactionMarker {
            end,
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            timestamp: TimestampMs(0),
        };
        let batch = RecordBatch::parse(end_transaction_marker(&marker)).unwrap();
        batch.at(Offset(offset), LeaderEpoch(0))
    }

    #[test]
    fn consumers_see_no_markers_or_aborted_records() {
        let batches = vec![
            written(0, 10),
            written(1, 11),
            written(2, 1),
            ended(3, 10, TransactionEnd::Abort),
            ended(4, 11, TransactionEnd::Commit),
            written(5, 10),
            ended(6, 10, TransactionEnd::Commit),
            written(7, 11),
        ];
        let visible = committed(batches, vec![(11, 7), (10, 0)]).unwrap();
        let offsets: Vec<i64> = visible.iter().map(|batch| batch.header.base_offset.0).collect();
        assert_eq!(offsets, [1, 2, 5]);
    }
}
