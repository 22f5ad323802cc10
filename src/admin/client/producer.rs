//! Writes records to one topic in rounds: each round sends the next batch of every partition to
//! its leader. One batch at a time keeps the order, and sequence numbers make retries safe.

pub mod partitioner;
pub mod record;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use protocol::batch::BatchBuilder;
use protocol::compression::Compression;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::time::Instant;

use self::partitioner::Partitioner;
use self::record::ProducerRecord;
use crate::admin::Admin;
use crate::admin::topics::TopicDescription;
use crate::notice::RetryNotice;
use crate::wait::Wait;
use crate::{Error, Result, check};

/// Above this much memory in queued records, no more input is taken.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// Time for a response to travel, beyond the leader's own timeout.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);
/// A write is acknowledged once all in-sync replicas have it.
pub const ACKS_ALL: i16 = -1;

/// The client properties that the producer honours.
#[derive(Debug)]
pub struct ProducerSettings {
    pub record_bytes_max: usize,
    pub batch_bytes_max: usize,
    pub sticky_bytes: usize,
    pub ignore_keys: bool,
    pub acks: i16,
    pub is_idempotent: bool,
    pub compression: Compression,
    pub linger: Duration,
    pub retries: u32,
    pub retry_backoff: Duration,
    pub request_timeout: Duration,
    pub delivery_timeout: Duration,
    pub metadata_age_max: Duration,
}

/// Queues records by partition, and sends them.
#[derive(Debug)]
pub struct ProducerClient {
    admin: Admin,
    name: String,
    settings: ProducerSettings,
    partitioner: Partitioner,
    /// The topic and when it was described; `None` before the first record.
    topic: Option<(TopicDescription, Instant)>,
    identity: Option<(ProducerId, ProducerEpoch)>,
    queues: BTreeMap<i32, Queue>,
    queued_bytes: usize,
    /// When the oldest queued record arrived.
    queued_since: Instant,
    read: usize,
    written: usize,
    notice: RetryNotice,
}

/// The records of a partition that are not acknowledged yet.
#[derive(Debug, Default)]
struct Queue {
    records: VecDeque<ProducerRecord>,
    /// The sequence number of the first record.
    sequence: i32,
    /// The first records, once they have been sent: a retry must repeat exactly this batch.
    batch: Option<Batch>,
}

#[derive(Debug)]
struct Batch {
    bytes: Bytes,
    count: usize,
    /// The sum of [`ProducerRecord::size`].
    size: usize,
    first_sent: Instant,
    failures: u32,
}

impl ProducerClient {
    /// Sends nothing until there is a record, so that empty input does not create a topic.
    pub fn new(admin: Admin, topic: &str, settings: ProducerSettings) -> ProducerClient {
        let seed = std::process::id() as usize;
        ProducerClient {
            notice: admin.retry_notice(),
            admin,
            name: topic.to_owned(),
            partitioner: Partitioner::new(settings.ignore_keys, settings.sticky_bytes, seed),
            settings,
            topic: None,
            identity: None,
            queues: BTreeMap::new(),
            queued_bytes: 0,
            queued_since: Instant::now(),
            read: 0,
            written: 0,
        }
    }

    /// How many records were acknowledged, and how many were given to it.
    pub fn counts(&self) -> (usize, usize) {
        (self.written, self.read)
    }

    /// Whether every record is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.written == self.read
    }

    /// Whether it must send before it takes more records.
    pub fn is_full(&self) -> bool {
        self.queued_bytes >= BUFFER_BYTES_MAX
    }

    /// When the next round is due.
    pub fn send_at(&self) -> Instant {
        let has_batch = self.is_full() || self.queued_bytes >= self.settings.batch_bytes_max;
        self.queued_since + if has_batch { Duration::ZERO } else { self.settings.linger }
    }

    /// Queues records for their partitions.
    pub async fn enqueue(&mut self, records: Vec<ProducerRecord>) -> Result<()> {
        if self.is_empty() {
            self.queued_since = Instant::now();
        }
        self.read += records.len();
        match &self.topic {
            None => self.prepare().await?,
            Some((_, at)) if at.elapsed() > self.settings.metadata_age_max => self.refresh().await,
            Some(_) => {}
        }
        let (topic, _) = self.topic.as_ref().expect("prepare has described the topic");
        for record in records {
            let partition = &topic.partitions[self.partitioner.choose(&record, &topic.partitions)];
            self.queued_bytes += memory(&record);
            self.queues.entry(partition.index).or_default().records.push_back(record);
        }
        Ok(())
    }

    /// Sends one round. Fails if a batch is refused for good, or has been retried for too long.
    pub async fn send(&mut self) -> Result<()> {
        let Some((topic, _)) = &self.topic else { return Ok(()) };
        let mut by_leader: BTreeMap<Option<i32>, Vec<PartitionProduceData>> = BTreeMap::new();
        for (&index, queue) in
            self.queues.iter_mut().filter(|(_, queue)| !queue.records.is_empty())
        {
            let records = Some(queue.next_batch(&self.settings, self.identity));
            let data = PartitionProduceData { index, records };
            by_leader.entry(topic.leader(index)).or_default().push(data);
        }
        let requests =
            by_leader.into_iter().map(|(leader, data)| self.produce(topic, leader, data));
        let outcomes: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        let mut must_retry = false;
        let mut refusal = None;
        // All outcomes are counted before a refusal is returned.
        for (index, outcome) in outcomes {
            match outcome {
                Ok(()) => self.on_written(index),
                Err(failure) => match self.on_failed(index, &failure) {
                    Ok(()) => must_retry = true,
                    Err(error) => refusal = refusal.or(Some(error)),
                },
            }
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        if must_retry {
            tokio::time::sleep(self.settings.retry_backoff).await;
            self.refresh().await;
        } else {
            self.notice.succeeded();
        }
        Ok(())
    }

    /// Finds the topic, which the cluster may create now, and gets a producer id.
    async fn prepare(&mut self) -> Result<()> {
        let wait = Wait::new(self.admin.timeout(), self.settings.retry_backoff);
        let names = [self.name.clone()];
        let missing = format!("Topic '{}' does not exist: kafka-topics creates it.", self.name);
        loop {
            let topics = self.admin.retry(|| self.admin.topics_with_auto_create(&names)).await?;
            self.learn(topics);
            if self.topic.is_some() {
                break;
            }
            if !wait.is_over() {
                self.notice.failed(&missing);
            }
            if !wait.pause().await {
                return Err(Error::Failed(missing));
            }
        }
        if self.settings.is_idempotent {
            self.identity = Some(self.admin.producer_id().await?);
        }
        Ok(())
    }

    /// Updates the leaders. If that fails, the next round shows why.
    async fn refresh(&mut self) {
        let topics = self.admin.topics_with_auto_create(std::slice::from_ref(&self.name)).await;
        self.learn(topics.unwrap_or_default());
    }

    fn learn(&mut self, topics: Vec<TopicDescription>) {
        if let Some(topic) = topics.into_iter().find(|topic| !topic.partitions.is_empty()) {
            self.topic = Some((topic, Instant::now()));
        }
    }

    /// Sends one request, and returns an outcome for each of its partitions. They share the error
    /// if the request has failed as a whole.
    async fn produce(
        &self,
        topic: &TopicDescription,
        leader: Option<i32>,
        partition_data: Vec<PartitionProduceData>,
    ) -> Vec<(i32, Result<(), Arc<Error>>)> {
        let indexes: Vec<i32> = partition_data.iter().map(|data| data.index).collect();
        let timeout = self.settings.request_timeout;
        let data =
            TopicProduceData { name: topic.name.clone(), topic_id: topic.id.0, partition_data };
        let request = ProduceRequest {
            transactional_id: None,
            acks: self.settings.acks,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![data],
        };
        let call = async {
            let leader = leader
                .ok_or_else(|| Error::refused(&topic.name, ErrorCode::LeaderNotAvailable))?;
            let response = self.admin.client().call(leader, request, timeout + RESPONSE_MARGIN);
            Ok::<_, Error>(ProduceResponse::try_from(response.await?)?)
        };
        let response = Box::pin(call).await.map_err(Arc::new);
        indexes
            .into_iter()
            .map(|index| match &response {
                Ok(response) => {
                    (index, check_written(response, &topic.name, index).map_err(Arc::new))
                }
                Err(error) => (index, Err(Arc::clone(error))),
            })
            .collect()
    }

    fn on_written(&mut self, index: i32) {
        let queue = self.queues.entry(index).or_default();
        let count = queue.batch.take().map_or(0, |batch| batch.count);
        self.queued_bytes -=
            queue.records.drain(..count).map(|record| memory(&record)).sum::<usize>();
        self.written += count;
        let count = i32::try_from(count).expect("a batch counts its records in 32 bits");
        queue.sequence = Sequence(queue.sequence).plus(count).0;
    }

    /// Succeeds if the batch is to be sent again.
    fn on_failed(&mut self, index: i32, failure: &Error) -> Result<()> {
        let queue = self.queues.entry(index).or_default();
        let batch = queue.batch.as_mut().expect("only a batch that was sent can fail");
        let too_large = [Some(ErrorCode::MessageTooLarge), Some(ErrorCode::RecordListTooLarge)];
        if too_large.contains(&failure.code()) && batch.count > 1 {
            self.settings.batch_bytes_max = self.settings.batch_bytes_max.min(batch.size / 2);
            queue.batch = None;
            return Ok(());
        }
        batch.failures += 1;
        let has_time = batch.first_sent.elapsed() < self.settings.delivery_timeout;
        // The batch was built here, so the same bytes would be refused again.
        let is_corrupt = failure.code() == Some(ErrorCode::CorruptMessage);
        let is_retriable = failure.is_retriable() && !is_corrupt;
        if !is_retriable || !has_time || batch.failures > self.settings.retries {
            return Err(Error::Failed(failure.to_string()));
        }
        self.notice.failed(failure);
        Ok(())
    }
}

impl Queue {
    /// The batch to send now, with at least one record.
    fn next_batch(
        &mut self,
        settings: &ProducerSettings,
        identity: Option<(ProducerId, ProducerEpoch)>,
    ) -> Bytes {
        if let Some(batch) = &self.batch {
            return batch.bytes.clone();
        }
        let mut builder = BatchBuilder::new().compression(settings.compression);
        if let Some((id, epoch)) = identity {
            builder = builder.producer(id, epoch, Sequence(self.sequence));
        }
        let mut count = 0;
        let mut size = 0;
        for record in &self.records {
            if count > 0 && size + record.size() > settings.batch_bytes_max {
                break;
            }
            count += 1;
            size += record.size();
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            builder.append(record.timestamp, key, value, &record.headers);
        }
        let batch =
            Batch { bytes: builder.build(), count, size, first_sent: Instant::now(), failures: 0 };
        self.batch.insert(batch).bytes.clone()
    }
}

/// Succeeds if the partition has the batch, also from an earlier attempt.
fn check_written(response: &ProduceResponse, topic: &str, index: i32) -> Result<()> {
    let subject = format!("{topic}-{index}");
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let Some(result) = results.find(|result| result.index == index) else {
        return Err(Error::Malformed(format!("{subject}: no result")));
    };
    if result.error_code == ErrorCode::DuplicateSequenceNumber.code() {
        return Ok(());
    }
    let record_error = result.record_errors.first();
    let detail = record_error.and_then(|error| error.batch_index_error_message.as_deref());
    check(subject, result.error_code, detail.or(result.error_message.as_deref()))
}

fn memory(record: &ProducerRecord) -> usize {
    record.size() + size_of::<ProducerRecord>() + size_of_val(record.headers.as_slice())
}
