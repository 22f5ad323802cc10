//! The Kafka client with which commands look at groups and records, and the way they wait. It is
//! inside the process, so no rule or faulty link hits it, and it needs no login.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chaos_api::{Error, ErrorKind};
use client::admin::Admin;
use client::admin::fetch::{self, Isolation, ReadPosition};
use client::admin::offsets::{OffsetMap, OffsetSpec};
use client::topic::{PartitionReader, Topic};
use protocol::batch::{BatchBuilder, RecordBatch};
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition};
use protocol::record::Record;
use raft::MetadataImage;
use tokio::time::Instant;

use super::resolve;
use crate::process::cluster::ClusterHandle;
use crate::process::internal_client::{self, Routing};
use crate::runtime::crash_point::crash_point;

/// The client id that the journal shows for a test's own writes and commits.
pub const CLIENT_ID: &str = "heliograph-test";

const TIMEOUT_MS: u32 = 30_000;

/// How long the client repeats one call. A wait then learns the reason, and tries again.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the last check of a wait may go on after the wait's timeout.
const LAST_CHECK: Duration = Duration::from_secs(5);

/// How often a read that has not ended checks that the log still has its offsets.
const TRUNCATION_CHECK: Duration = Duration::from_millis(250);

const PAUSE_MIN: Duration = Duration::from_millis(20);
const FETCH_BYTES: i32 = 256 * 1024;

/// A batch ends once it has this many bytes, which is the default of Kafka's `batch.size`.
const BATCH_BYTES: usize = 16 << 10;

/// The time limit of a command.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    began: Instant,
    timeout: Duration,
}

impl Deadline {
    pub fn after(timeout_ms: Option<u32>) -> Deadline {
        let timeout = Duration::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS).into());
        Deadline { began: Instant::now(), timeout }
    }

    pub fn left(self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// The error that says what was still `missing`.
    pub fn missed(self, missing: &str) -> Error {
        not_yet(format!("after {} ms, {missing}", self.timeout.as_millis()))
    }

    /// Repeats `check` for as long as it fails with [`not_yet`]. It runs at least once.
    pub async fn wait<T, F>(self, mut check: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut missing = "a node has not responded".to_owned();
        loop {
            let began = Instant::now();
            match tokio::time::timeout(self.left() + LAST_CHECK, Box::pin(check())).await {
                Ok(Err(Error { kind: ErrorKind::TimedOut, message })) => missing = message,
                Ok(outcome) => return outcome,
                Err(_elapsed) => {}
            }
            if self.left().is_zero() {
                return Err(self.missed(&missing));
            }
            // A check of many records leaves the brokers half of their time.
            let pause = began.elapsed().clamp(PAUSE_MIN, Duration::from_millis(500));
            tokio::time::sleep(pause.min(self.left())).await;
        }
    }
}

/// A temporary error, after which a wait checks again.
pub fn not_yet(reason: impl std::fmt::Display) -> Error {
    ErrorKind::TimedOut.because(reason.to_string())
}

/// Returns once a log ends below `end`. Its reader would wait for records that may never come.
async fn await_truncation(topic: &Topic, partition: i32, end: i64) {
    loop {
        tokio::time::sleep(TRUNCATION_CHECK).await;
        if topic.end(partition, Isolation::Uncommitted).await.is_ok_and(|current| current < end) {
            return;
        }
    }
}

/// A client for one command.
#[derive(Debug)]
pub struct TestClient {
    pub cluster: ClusterHandle,
    pub admin: Admin,
}

impl TestClient {
    pub fn new(cluster: &ClusterHandle) -> TestClient {
        let client = internal_client::client(cluster, CLIENT_ID, Routing::AsAddressed);
        TestClient { cluster: cluster.clone(), admin: Admin::new(client, CALL_TIMEOUT) }
    }

    pub fn image(&self) -> Result<Arc<MetadataImage>, Error> {
        resolve::newest_image(&self.cluster).ok_or_else(|| not_yet("no node is running"))
    }

    pub fn partitions_of(&self, topic: &str) -> Result<Vec<TopicPartition>, Error> {
        let image = self.image()?;
        let found = image
            .topics
            .by_name(topic)
            .ok_or_else(|| not_yet(format!("there is no topic '{topic}'")))?;
        Ok(found.partitions.keys().map(|index| TopicPartition::new(topic, index.0)).collect())
    }

    /// The identity of a new idempotent producer.
    pub async fn new_producer(&self) -> Result<(ProducerId, ProducerEpoch), Error> {
        Deadline::after(None)
            .wait(|| async { Box::pin(self.admin.producer_id()).await.map_err(not_yet) })
            .await
    }

    /// Writes a producer's first records to a partition with `acks=all`. Returns their offsets.
    pub async fn append(
        &self,
        partition: &TopicPartition,
        (id, epoch): (ProducerId, ProducerEpoch),
        records: &[Record],
    ) -> Result<Vec<i64>, Error> {
        let mut offsets = Vec::new();
        let mut sequence = 0;
        let mut count_max = i32::MAX;
        while offsets.len() < records.len() {
            let mut batch = BatchBuilder::new().producer(id, epoch, Sequence(sequence));
            for Record { timestamp, key, value, headers, .. } in &records[offsets.len()..] {
                batch.append(*timestamp, key.as_deref(), value.as_deref(), headers);
                if batch.records_len() >= BATCH_BYTES || batch.count() == count_max {
                    break;
                }
            }
            let bytes = batch.build();
            let count = batch.count();
            match Deadline::after(None).wait(|| self.write(partition, bytes.clone())).await? {
                Ok(base_offset) => {
                    offsets.extend(base_offset..base_offset + i64::from(count));
                    sequence += count;
                    crash_point("test-batch-written");
                }
                Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) && count > 1 => {
                    count_max = count / 2;
                }
                Err(error) => return Err(ErrorKind::Failed.because(error.to_string())),
            }
        }
        Ok(offsets)
    }

    /// Returns the leader's final response. Any other outcome is a temporary error.
    async fn write(
        &self,
        partition: &TopicPartition,
        batch: Bytes,
    ) -> Result<client::Result<i64>, Error> {
        let topic =
            Box::pin(Topic::open(self.admin.client(), &partition.topic)).await.map_err(not_yet)?;
        match Box::pin(topic.write(partition.partition.0, batch)).await {
            Err(error) if error.code().is_none_or(|code| code.is_retriable()) => {
                Err(not_yet(error))
            }
            outcome => Ok(outcome),
        }
    }

    /// An offset for every one of the partitions.
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<OffsetMap, Error> {
        if partitions.is_empty() {
            return Ok(OffsetMap::new());
        }
        let offsets = Box::pin(self.admin.offsets(partitions, spec)).await.map_err(not_yet)?;
        match partitions.iter().find(|partition| !offsets.contains_key(partition)) {
            Some(partition) => Err(not_yet(format!("{partition} has no leader"))),
            None => Ok(offsets),
        }
    }

    /// Passes the batches in a range of offsets to `visit`, until that returns false. Markers are
    /// left out. A truncation into the range is a temporary error.
    pub async fn visit_batches(
        &self,
        partition: &TopicPartition,
        (offsets, isolation): (Range<i64>, Isolation),
        visit: &mut (dyn FnMut(&RecordBatch) -> Result<bool, Error> + Send),
    ) -> Result<(), Error> {
        if offsets.is_empty() {
            return Ok(());
        }
        let topic =
            Box::pin(Topic::open(self.admin.client(), &partition.topic)).await.map_err(not_yet)?;
        let truncated = Box::pin(await_truncation(&topic, partition.partition.0, offsets.end));
        let reader = PartitionReader::new(&topic, partition.partition.0, offsets, isolation);
        let mut reader = reader.with_fetch_bytes(FETCH_BYTES);
        let read = async {
            while let Some(batch) = Box::pin(reader.next()).await.map_err(not_yet)? {
                if !batch.header.is_control() && !visit(&batch)? {
                    break;
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            outcome = read => outcome,
            () = truncated => Err(not_yet(format!("{partition} was truncated while it was read"))),
        }
    }

    /// Passes the committed records in a range of offsets to `visit`, until that returns false.
    pub async fn visit_records(
        &self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        visit: &mut (dyn FnMut(Record) -> Result<bool, Error> + Send),
    ) -> Result<(), Error> {
        let position = ReadPosition {
            partition: partition.clone(),
            topic_id: TopicId::default(),
            offset: offsets.start,
        };
        let end = offsets.end;
        let unreadable = |error: client::Error| ErrorKind::Failed.because(error.to_string());
        self.visit_batches(
            partition,
            (offsets, Isolation::Committed),
            &mut |batch: &RecordBatch| {
                for record in fetch::records(&position, batch).map_err(unreadable)? {
                    let record = record.map_err(unreadable)?;
                    if record.offset.0 >= end || !visit(record)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            },
        )
        .await
    }
}
