//! Creates, finds, writes, reads and deletes one topic as an ordinary client. It tracks partition
//! leaders and retries reads while a leader moves; other errors go to the caller.

mod deletion;
mod leaders;
mod reader;
mod slots;
pub mod standby;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use net::Client;
use protocol::api::{Request, RequestBody, Response};
use protocol::batch::RecordBatch;
use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicPartition};
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchResponse, ListOffsetsResponse, ProduceRequest, ProduceResponse};
use tokio::sync::{Semaphore, watch};

use crate::admin::fetch::{self, FetchOptions, ReadPosition};
use crate::admin::offsets::{self, OffsetSpec};
use crate::admin::topics::{TopicDescription, find};
use crate::admin::{Admin, TIMEOUT};
use crate::wait::Wait;
use crate::{Error, Result, check, only};

pub use self::reader::{LogMark, PartitionReader};
pub use self::slots::ReadSlot;
use self::standby::UnstableTail;
pub use crate::admin::fetch::Isolation;

/// How long a write or a request for metadata may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the controller, and for every partition to get a leader.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval for leaders.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a leader may be silent during a read. Over a slow link, the read itself takes longer.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a leader holds a fetch back if it has no records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Connections to each broker for topics that were opened together. Kafka serves one request of a
/// connection at a time, even while that waits for replicas.
const SHARED_LANES: u8 = 32;

/// A topic. Clones share the client and the known leaders.
#[derive(Clone, Debug)]
pub struct Topic {
    admin: Admin,
    name: Arc<str>,
    id: TopicId,
    /// All partitions, including those without a leader.
    listed: Vec<i32>,
    leaders: watch::Sender<BTreeMap<i32, i32>>,
    /// If it was opened with others: their readers' slots, and the lane of its first partition.
    shared: Option<(Arc<Semaphore>, u8)>,
    /// Whether queries for offsets share requests, instead of using their partitions' lanes.
    merges_queries: bool,
    unstable_tails: Arc<BTreeMap<i32, UnstableTail>>,
}

impl Topic {
    /// Creates the topic, and waits for its leaders.
    pub async fn create(client: &Client, definition: CreatableTopic) -> Result<Topic> {
        let name = definition.name.clone();
        let partitions = definition.num_partitions;
        let admin = Admin::fail_fast(client.clone()).with_timeout(LEADERS_TIMEOUT);
        let created = admin.create_topic(definition).await;
        created.map_err(|error| reworded(&format!("topic {name} was not created: "), error))?;
        Topic::find(client, &name, partitions).await
    }

    /// Finds a topic once all of its partitions have leaders.
    pub async fn find(client: &Client, name: &str, partitions: i32) -> Result<Topic> {
        let is_led = |topic: &Topic| i32::try_from(topic.leaders.borrow().len()) == Ok(partitions);
        let open = || async { Topic::open(client, name).await.ok().filter(is_led) };
        let found = Wait::new(LEADERS_TIMEOUT, PAUSE).until(open, Option::is_some).await;
        found.ok_or_else(|| {
            Error::Failed(format!("not all {partitions} partitions of topic {name} have a leader"))
        })
    }

    /// Finds a topic as it is now, perhaps without some leaders.
    pub async fn open(client: &Client, name: &str) -> Result<Topic> {
        let admin = Admin::new(client.clone(), TIMEOUT);
        let topic = describe(&admin, name).await?;
        Ok(Topic::new(admin, &topic))
    }

    /// Opens topics whose partitions are all used at once. They share connections, requests, and
    /// a limit on their readers' memory.
    pub async fn open_all(client: &Client, names: &[String]) -> Vec<Result<Topic>> {
        let admin = &Admin::new(client.clone(), TIMEOUT);
        let slots = &slots::pool();
        let described = &admin.topics_once(names).await.unwrap_or_default();
        let topics = names.iter().zip((0..SHARED_LANES).cycle()).map(|(name, lane)| async move {
            let topic = match find(described, name) {
                Some(topic) => Topic::new(admin.clone(), topic),
                // One refused topic fails the request for all.
                None => Topic::open(client, name).await?,
            };
            Ok(Topic { shared: Some((Arc::clone(slots), lane)), merges_queries: true, ..topic })
        });
        let topics = futures_util::stream::iter(topics.collect::<Vec<_>>());
        topics.buffered(net::IN_FLIGHT_MAX).collect().await
    }

    fn new(admin: Admin, topic: &TopicDescription) -> Topic {
        let listed = topic.partitions.iter().map(|partition| partition.index).collect();
        let leaders = watch::Sender::new(leaders(topic).collect());
        Topic {
            admin,
            name: Arc::from(&*topic.name),
            id: topic.id,
            listed,
            leaders,
            shared: None,
            merges_queries: false,
            unstable_tails: Arc::default(),
        }
    }

    /// A slot for readers. That of a topic that was opened alone is always free.
    pub fn read_slot(&self) -> ReadSlot {
        ReadSlot::new(
            self.shared.as_ref().map_or_else(slots::pool, |shared| Arc::clone(&shared.0)),
        )
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its id; zero at clusters older than Kafka 2.8.
    pub fn id(&self) -> TopicId {
        self.id
    }

    /// The partitions that it had when it was opened, also those without a leader.
    pub fn listed_partitions(&self) -> &[i32] {
        &self.listed
    }

    /// Its partitions with a known leader, in order.
    pub fn partitions(&self) -> Vec<i32> {
        self.leaders.borrow().keys().copied().collect()
    }

    /// Updates the leaders from the cluster. Partitions without a leader keep the last known one.
    pub async fn refresh(&self) {
        if let Ok(topic) = describe(&self.admin, &self.name).await {
            self.leaders.send_modify(|known| known.extend(leaders(&topic)));
        }
    }

    /// Writes one batch with acks=all and returns the offset of its first record.
    pub async fn write(&self, partition: i32, batch: Bytes) -> Result<i64> {
        let request = self.produce_request(partition, batch, CALL_TIMEOUT);
        let leader = self.leader(partition)?;
        let lane = self.lane(partition);
        let call = self.admin.client().call_on(leader, lane, request, CALL_TIMEOUT);
        base_offset(&self.name, Box::pin(call).await?)
    }

    /// The first offset of a partition.
    pub async fn start(&self, partition: i32) -> Result<i64> {
        Ok(self.list_offset(partition, OffsetSpec::Earliest).await?.0)
    }

    /// The offset up to which consumers may read a partition.
    pub async fn end(&self, partition: i32, isolation: Isolation) -> Result<i64> {
        Ok(self.list_offset(partition, OffsetSpec::Latest(isolation)).await?.0)
    }

    /// A partition's leader and its epoch, which is -1 if that broker does not say it.
    pub async fn leadership(&self, partition: i32) -> Result<(i32, i32)> {
        let found = self.list_offset(partition, OffsetSpec::Latest(Isolation::Uncommitted));
        let (_, epoch) = found.await?;
        Ok((self.leader(partition)?, epoch))
    }

    /// All batches of a partition below `end`. Fails if the log ends earlier.
    pub async fn read(&self, partition: i32, end: i64) -> Result<Vec<RecordBatch>> {
        let mut reader = PartitionReader::new(self, partition, 0..end, Isolation::Uncommitted);
        let mut batches: Vec<RecordBatch> = Vec::new();
        while let Some(batch) = reader.next().await? {
            batches.push(batch);
        }
        let next = batches.last().map_or(0, |batch| batch.header.next_offset().0);
        if next < end {
            let subject = self.partition(partition);
            return Err(Error::Failed(format!(
                "{subject} has nothing at offset {next}, below {end}"
            )));
        }
        Ok(batches)
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.name(), index)
    }

    fn position(&self, index: i32, offset: i64) -> ReadPosition {
        ReadPosition { partition: self.partition(index), topic_id: self.id, offset }
    }

    fn produce_request(&self, partition: i32, batch: Bytes, timeout: Duration) -> Request {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        ProduceRequest::for_partition(&self.name, self.id, partition, batch, timeout_ms).into()
    }

    /// An offset, and its leader epoch.
    async fn list_offset(&self, partition: i32, spec: OffsetSpec) -> Result<(i64, i32)> {
        let request = offsets::request(&[&self.partition(partition)], spec);
        let result = |response: ListOffsetsResponse| {
            let result = response.topics.into_iter().next()?.partitions.into_iter().next()?;
            // A busy broker may answer -1 without an error.
            (result.error_code != 0 || result.offset >= 0)
                .then_some((result.error_code, (result.offset, result.leader_epoch)))
        };
        self.query_leader(partition, request, result).await
    }

    /// The first batches from an offset on, if they are small and nothing goes wrong.
    async fn peek(&self, index: i32, offset: i64, isolation: Isolation) -> Option<PartitionData> {
        let leader = self.leaders.borrow().get(&index).copied()?;
        let position = self.position(index, offset);
        let data = self.admin.client().peek(leader, position, isolation.id(), READ_TIMEOUT).await;
        data.filter(|partition| partition.error_code == 0 && offset < partition.high_watermark)
    }

    async fn fetch(
        &self,
        partition: i32,
        offset: i64,
        isolation: Isolation,
        bytes_max: i32,
    ) -> Result<PartitionData> {
        let position = self.position(partition, offset);
        let options = FetchOptions {
            isolation,
            wait: FETCH_WAIT,
            bytes_max,
            partition_bytes_max: bytes_max,
        };
        let request = fetch::request(&[position], options);
        self.query_leader(partition, request, fetch_result).await
    }

    /// Repeats a request until the partition's leader returns a result. `result` finds its code
    /// and value in the response; a broker that throttles the client leaves them out.
    async fn query_leader<R: RequestBody, T>(
        &self,
        partition: i32,
        request: R,
        result: fn(R::Response) -> Option<(i16, T)>,
    ) -> Result<T> {
        let request: Request = request.into();
        let read = |response: Response| -> Result<T> {
            let subject = self.partition(partition);
            let Some((code, value)) = result(R::Response::try_from(response)?) else {
                let text = format!("{subject}: no result in {} s", TIMEOUT.as_secs());
                return Err(Error::TopicRefused { code: ErrorCode::RequestTimedOut, text });
            };
            let checked = check("", code, None);
            checked.map(|()| value).map_err(|error| reworded(&format!("{subject}: "), error))
        };
        let attempt = || async {
            let response = self.call_leader(partition, request.clone()).await;
            let value = response.and_then(read);
            if value.as_ref().is_err_and(Error::is_retriable) {
                self.refresh().await;
            }
            value
        };
        let may_repeat: fn(&Error) -> bool = if matches!(request, Request::Fetch(_)) {
            // Kafka reports a failed read of tiered storage as an unknown error.
            |error| error.is_retriable() || error.code() == Some(ErrorCode::UnknownServerError)
        } else {
            Error::is_retriable
        };
        self.admin.retry_if(may_repeat, attempt).await
    }

    /// Sends a query to the partition's leader. On the partition's lane, even a small response may
    /// arrive behind the large ones of other partitions.
    async fn call_leader(&self, partition: i32, request: Request) -> Result<Response> {
        let client = self.admin.client();
        let leader = self.leader(partition)?;
        if self.merges_queries
            && matches!(request, Request::ListOffsets(_) | Request::OffsetForLeaderEpoch(_))
        {
            return Ok(client.call_merged(leader, request, READ_TIMEOUT).await?);
        }
        Ok(Box::pin(client.call_bulk_on(leader, self.lane(partition), request, READ_TIMEOUT))
            .await?)
    }

    fn leader(&self, partition: i32) -> Result<i32> {
        let leader = self.leaders.borrow().get(&partition).copied();
        leader.ok_or_else(|| {
            let text = format!("{} has no leader", self.partition(partition));
            Error::TopicRefused { code: ErrorCode::LeaderNotAvailable, text }
        })
    }

    fn lane(&self, partition: i32) -> u16 {
        let lane = match &self.shared {
            // Lane 0 stays free for admin requests, which would time out behind large batches.
            Some((_, first)) => 1 + first.wrapping_add(partition.to_le_bytes()[0]) % SHARED_LANES,
            None => u8::try_from(partition).unwrap_or(u8::MAX),
        };
        lane.into()
    }
}

/// The offset at which the only batch of a Produce request was appended.
fn base_offset(topic_name: &str, response: Response) -> Result<i64> {
    let topic = only(topic_name, ProduceResponse::try_from(response)?.responses)?;
    let result = only(topic_name, topic.partition_responses)?;
    let written = check("", result.error_code, result.error_message.as_deref());
    written.map(|()| result.base_offset).map_err(|error| reworded("", error))
}

/// The error code and the data of the only partition in a response. Returns `None` if the broker
/// has withheld the records, which a reader must not mistake for a gap in the log.
fn fetch_result(response: FetchResponse) -> Option<(i16, PartitionData)> {
    if response.error_code != ErrorCode::None.code() {
        return Some((response.error_code, PartitionData::default()));
    }
    if response.is_withheld() {
        return None;
    }
    let data = response.responses.into_iter().next()?.partitions.into_iter().next()?;
    Some((data.error_code, data))
}

/// Deletes the topic if it exists.
pub async fn delete(client: &Client, name: &str) -> Result<()> {
    let admin = Admin::fail_fast(client.clone()).with_timeout(LEADERS_TIMEOUT);
    let results = admin.delete_topics(&[name.to_owned()]).await?;
    match only(name, results).flatten() {
        Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            let why = reworded("", error);
            Err(Error::Failed(format!("topic {name} was not deleted: {why}; delete it by hand")))
        }
        _ => Ok(()),
    }
}

async fn describe(admin: &Admin, name: &str) -> Result<TopicDescription> {
    let topics = admin.with_timeout(CALL_TIMEOUT).topics_once(&[name.to_owned()]).await;
    let topic = topics.and_then(|mut topics| {
        topics.pop().ok_or_else(|| Error::refused(name, ErrorCode::UnknownTopicOrPartition))
    });
    topic.map_err(|error| reworded(&format!("{name}: "), error))
}

/// Words a refusal as `--verify`, the demo and chaos runs show it, after `prefix`.
fn reworded(prefix: &str, error: Error) -> Error {
    let Error::Refused { code, message, .. } = &error else { return error };
    let why = message.as_deref().filter(|message| !message.is_empty()).unwrap_or(code.message());
    Error::TopicRefused { code: *code, text: format!("{prefix}{code:?} ({}): {why}", code.code()) }
}

/// The partitions that have a leader, each with it.
fn leaders(topic: &TopicDescription) -> impl Iterator<Item = (i32, i32)> {
    topic.partitions.iter().filter_map(|partition| Some((partition.index, partition.leader?)))
}

#[cfg(test)]
mod tests {
    use protocol::messages::fetch_response::FetchableTopicResponse;

    use super::*;

    #[test]
    fn empty_response_with_a_throttle_time_is_no_result() {
        let has_result = |records: &'static [u8], throttle_time_ms| {
            let data = PartitionData { records: Some(records.into()), ..Default::default() };
            let topic = FetchableTopicResponse { partitions: vec![data], ..Default::default() };
            let response =
                FetchResponse { throttle_time_ms, responses: vec![topic], ..Default::default() };
            fetch_result(response).is_some()
        };
        assert!(!has_result(b"", 1));
        assert!(has_result(b"", 0) && has_result(b"batch", 1));
    }
}
