//! Reads a source that returns no records below its high watermark, as a broker does for its
//! samples and as the tools do.

use std::sync::atomic::{AtomicUsize, Ordering};

use client::topic::{Isolation, PartitionReader, Topic};
use protocol::api::{Request, Response};
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TimestampMs, TopicId, TopicName};
use protocol::messages::describe_configs_response::DescribeConfigsResult;
use protocol::messages::fetch_request::FetchPartition;
use protocol::messages::fetch_response::FetchableTopicResponse;
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::messages::{DescribeConfigsResponse, FetchResponse, ListOffsetsResponse};
use protocol::queries::{EARLIEST_LOCAL, MAX_TIMESTAMP};
use tokio::sync::Semaphore;

use super::*;
use crate::mirrors::fake_source::{self, BROKER};
use crate::test_nodes::WAIT_TIMEOUT;

const END: i64 = 10;

/// A log that ends at [`END`]. Its broker refuses DescribeConfigs.
struct Source {
    records: Vec<i64>,
    /// With `None`, the broker refuses that question too.
    local_start: Option<i64>,
    /// Larger remote reads return nothing.
    remote_bytes_max: i32,
    /// How many more remote reads return nothing, whatever their size.
    over_quota: AtomicUsize,
    /// The error of those reads.
    error: ErrorCode,
}

impl Source {
    fn tiered(remote_bytes_max: i32, over_quota: usize) -> Source {
        let records = (0..END).collect();
        let over_quota = over_quota.into();
        let error = ErrorCode::None;
        Source { records, local_start: Some(END), remote_bytes_max, over_quota, error }
    }

    fn compacted(local_start: Option<i64>) -> Source {
        Source { records: vec![1, 4], local_start, ..Source::tiered(0, 0) }
    }

    async fn start(self) -> Client {
        let topics = |name: &str| MetadataResponseTopic {
            name: Some(name.to_owned()),
            partitions: vec![MetadataResponsePartition {
                leader_id: BROKER,
                ..Default::default()
            }],
            ..MetadataResponseTopic::default()
        };
        let client = fake_source::start(topics, move |request| Some(self.respond(request))).await;
        client.refresh(WAIT_TIMEOUT).await.unwrap();
        client
    }

    fn respond(&self, request: &Request) -> Response {
        if let Request::Fetch(fetch) = request {
            let partitions = vec![self.fetch(&fetch.topics[0].partitions[0])];
            let topic = FetchableTopicResponse { partitions, ..Default::default() };
            return FetchResponse { responses: vec![topic], ..Default::default() }.into();
        }
        if let Request::ListOffsets(query) = request {
            let partitions = vec![self.list_offset(query.topics[0].partitions[0].timestamp)];
            let topic = ListOffsetsTopicResponse { name: "t".to_owned(), partitions };
            return ListOffsetsResponse { topics: vec![topic], ..Default::default() }.into();
        }

        let error_code = ErrorCode::TopicAuthorizationFailed.code();
        let result = DescribeConfigsResult { error_code, ..Default::default() };
        DescribeConfigsResponse { results: vec![result], ..Default::default() }.into()
    }

    fn fetch(&self, request: &FetchPartition) -> PartitionData {
        let is_over_quota = || {
            let spend = |left: usize| left.checked_sub(1);
            self.over_quota.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
        };
        let fails = request.fetch_offset < self.local_start.unwrap_or(0)
            && (is_over_quota() || request.partition_max_bytes > self.remote_bytes_max);

        let next = self.records.iter().find(|offset| **offset >= request.fetch_offset && !fails);
        let records = next.map(|offset| {
            let batch = BatchBuilder::new().base_offset(Offset(*offset));
            batch.record(TimestampMs(1), None, None).build()
        });
        let error_code = if fails { self.error.code() } else { 0 };
        PartitionData { error_code, high_watermark: END, records, ..PartitionData::default() }
    }

    fn list_offset(&self, query: i64) -> ListOffsetsPartitionResponse {
        let (code, offset) = match (query, self.local_start) {
            (EARLIEST_LOCAL, Some(start)) => (ErrorCode::None, start),
            (EARLIEST_LOCAL, None) => (ErrorCode::InvalidRequest, -1),
            (MAX_TIMESTAMP, _) => (ErrorCode::None, *self.records.last().unwrap()),
            _ => (ErrorCode::None, 0),
        };
        let error_code = code.code();
        ListOffsetsPartitionResponse { error_code, offset, timestamp: 1, ..Default::default() }
    }
}

/// The offsets that a tool's reader returns.
async fn read_all(source: Source) -> Vec<i64> {
    let topic = Topic::open(&source.start().await, "t").await.unwrap();
    let mut reader = PartitionReader::new(&topic, 0, 0..END, Isolation::Uncommitted);
    let mut offsets = Vec::new();
    while let Some(batch) = reader.next().await.unwrap() {
        offsets.push(batch.header.base_offset.0);
    }
    offsets
}

/// The offset of the first batch that a broker gets from offset 5 on.
async fn sample(source: Source) -> Result<Option<i64>, CallError> {
    let log = SourcePartitionLog {
        client: source.start().await,
        partition: SourcePartition::new(TopicName::from("t"), TopicId::ZERO, PartitionIndex(0)),
        leader: BROKER,
        timeout: WAIT_TIMEOUT,
        samples: Arc::new(SamplePermits { fetches: Semaphore::new(1), peeks: Semaphore::new(1) }),
    };
    let records = log.read(Offset(5)).await?.unwrap_or_default();
    Ok(batch::split(records).next().map(|batch| batch.unwrap().header.base_offset.0))
}

#[tokio::test]
async fn reader_gets_all_records_of_a_tier_that_is_slow_or_over_its_quota() {
    for source in [Source::tiered(20_000, 0), Source::tiered(i32::MAX, 4)] {
        assert_eq!(read_all(source).await, (0..END).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn reader_repeats_a_fetch_after_an_unknown_error() {
    let source = Source { error: ErrorCode::UnknownServerError, ..Source::tiered(i32::MAX, 2) };
    assert_eq!(read_all(source).await, (0..END).collect::<Vec<_>>());
}

#[tokio::test]
async fn compacted_tail_is_skipped_without_describe_configs() {
    assert_eq!(read_all(Source::compacted(Some(0))).await, [1, 4]);
    assert_eq!(sample(Source::compacted(Some(0))).await, Ok(None));
}

#[tokio::test]
async fn empty_response_proves_nothing_if_the_broker_cannot_say_what_is_local() {
    let result = sample(Source::compacted(None)).await;
    assert!(matches!(result, Err(CallError::Source(SourceError::Temporary { .. }))), "{result:?}");
}

#[tokio::test]
async fn sample_is_requested_again_after_an_empty_response() {
    assert_eq!(sample(Source::tiered(i32::MAX, 2)).await, Ok(Some(5)));
}

#[tokio::test]
async fn sample_fails_with_the_reason_if_the_tier_returns_nothing() {
    let result = sample(Source::tiered(0, 0)).await;
    let Err(CallError::Source(SourceError::Temporary { reason })) = result else {
        panic!("{result:?}");
    };
    assert!(reason.contains("t-0") && reason.contains("tiered storage"), "{reason}");
}
