//! The state of the registry's actor. For each request it reads what is new in `_schemas`, decides
//! on a blocking thread, and writes the decision's records. It does nothing between requests.
//!
//! A write that has timed out, or whose actor was killed, may still be committed later. The next
//! decision must not give the same id or version to another schema. So each batch has a higher
//! producer epoch than the last, which makes the leader refuse older batches that are delayed.
//! After a write with an unknown outcome, the actor first commits a no-op record and reads up to
//! it. By then the earlier write has either been read, or can never be appended.

use std::sync::Arc;
use std::time::Duration;

use actors::process::chaos::Chaos;
use actors::process::service::Service;
use actors::runtime::clock::Clock;
use bytes::Bytes;
use client::admin::fetch::{self, ReadPosition};
use client::topic::{Isolation, PartitionReader, Topic};
use client::wait::Wait;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::batch::{BatchBuilder, RecordBatch};
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition};
use tokio::sync::oneshot;

use crate::error::{Error, NOT_PERMITTED, SCHEMA_TOO_LARGE, STORE_FAILED};
use crate::log::{LogStatus, PARTITION, RegistryLog, TOPIC, in_time};
use crate::record::Record;
use crate::state::RegistryState;

/// The source of a stopped mirror keeps assigning ids, which ours must not collide with. A
/// constant needs no record, and so holds after restarts, resets and compaction.
const FIRST_ID_AFTER_MIRROR: i32 = 1_000_000_000;

/// Confluent's registry and Karapace skip records with this key.
const NO_OP_KEY: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;

/// How long a request waits for the topic: long enough for a new controller and a new leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(25);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Larger decisions are split, so that they also fit a topic with Kafka's default limit.
const BATCH_BYTES: usize = 512 << 10;

/// From this epoch on, the producer id is replaced as soon as no write is in doubt.
const RENEWAL_EPOCH: i16 = i16::MAX / 2;

/// Returns the records to write.
pub type Decide = Box<dyn FnOnce(&RegistryState) -> Result<Vec<Record>, Error> + Send>;

/// A request to the actor.
pub struct Job {
    pub decide: Decide,
    /// Sent once the records are committed.
    pub reply: oneshot::Sender<Result<(), Error>>,
}

/// The state that outlives a restart of the actor.
#[derive(Default)]
pub struct Writer {
    /// The identity in the latest batch.
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// Whether the latest batch was acknowledged. That is unknown for an earlier process.
    is_acknowledged: bool,
    /// Clients cache ids, so these are not reused even if the topic is deleted.
    highest_id: i32,
}

/// One incarnation of the actor.
pub struct Store {
    log: RegistryLog,
    writer: Arc<Mutex<Writer>>,
    cache: Cache,
}

/// The state built from the records that have been read so far.
#[derive(Default)]
struct Cache {
    state: RegistryState,
    /// The topic, and its first offset.
    origin: Option<(LogStatus, i64)>,
    next_offset: i64,
    /// The latest record that is not a no-op.
    last_change: Option<(TopicId, i64)>,
    /// Whether it has every acknowledged write, and so may be used while the leader is down.
    is_complete: bool,
}

impl Service for Store {
    type Request = Job;

    fn handle(&mut self, Job { decide, reply }: Job) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if reply.is_closed() || reply.send(self.on_job(decide).await).is_err() {
                tracing::debug!("a client of the schema registry has stopped waiting");
            }
        })
    }
}

impl Store {
    pub fn new(chaos: &Chaos, writer: Arc<Mutex<Writer>>) -> Store {
        Store { log: RegistryLog::new(chaos), writer, cache: Cache::default() }
    }

    /// Creates the topic unless it exists.
    pub async fn create_topic(&mut self) -> Result<(), Error> {
        let wait = Wait::new(RETRY_TIMEOUT, RETRY_PAUSE);
        while let Err(error) = self.log.create().await {
            self.pause_after(error, &wait).await?;
        }
        Ok(())
    }

    async fn on_job(&mut self, decide: Decide) -> Result<(), Error> {
        let wait = Wait::new(RETRY_TIMEOUT, RETRY_PAUSE);
        while let Err(error) = self.catch_up().await {
            if self.cache.is_complete && error.is_retriable() {
                self.log.disconnect();
                break;
            }
            self.pause_after(error, &wait).await?;
        }
        self.reserve_ids();
        let records = self.run_blocking(move |cache| decide(&cache.state)).await?;
        if records.is_empty() {
            return Ok(());
        }
        if self.log.status().ok().flatten().is_some_and(|status| status.is_read_only) {
            return Err(read_only());
        }
        Box::pin(self.commit(&records, &wait)).await
    }

    /// Writes the records of a decision, unless the state has changed since.
    async fn commit(&mut self, mut records: &[Record], wait: &Wait) -> Result<(), Error> {
        let decided_at = self.cache.last_change;
        let id = loop {
            match self.prepare_write().await {
                Ok(id) => break id,
                Err(error) => self.pause_after(error, wait).await?,
            }
        };
        if self.cache.last_change != decided_at {
            let why = "The schemas have changed during the request. Send it again.";
            return Err(Error::new(STORE_FAILED, why));
        }
        while !records.is_empty() {
            let (first, rest) = records.split_at(batch_length(records));
            let batch = self.next_batch(first).await.map_err(store_error)?;
            while let Err(error) = self.write(id, batch.clone()).await {
                self.pause_after(error, wait).await?;
            }
            records = rest;
            self.cache.is_complete = false;
        }
        if let Err(error) = self.catch_up().await {
            tracing::debug!(%error, "the schema registry reads its write at the next request");
        }
        self.reserve_ids();
        Ok(())
    }

    /// Ensures that the topic exists, and that no earlier write can still change the state.
    async fn prepare_write(&mut self) -> client::Result<TopicId> {
        let id = self.log.create().await?.id;
        if !self.writer.lock().is_acknowledged {
            let no_op = Record { key: NO_OP_KEY.to_vec(), value: None };
            let batch = self.next_batch(&[no_op]).await?;
            self.write(id, batch).await?;
        }
        self.catch_up().await.map(|()| id)
    }

    /// Builds a batch in the next producer epoch. The leader appends it at most once.
    async fn next_batch(&mut self, records: &[Record]) -> client::Result<Bytes> {
        let Writer { producer, is_acknowledged, .. } = *self.writer.lock();
        let epoch_max = if is_acknowledged { RENEWAL_EPOCH } else { i16::MAX };
        let (id, epoch) = match producer.filter(|(_, epoch)| epoch.0 < epoch_max) {
            Some((id, epoch)) => (id, ProducerEpoch(epoch.0 + 1)),
            None => in_time(self.log.admin.producer_id()).await?,
        };
        let mut batch = BatchBuilder::new().producer(id, epoch, Sequence(0));
        for Record { key, value } in records {
            batch.append(Clock::System.now(), Some(key), value.as_deref(), &[]);
        }
        let mut writer = self.writer.lock();
        writer.producer = Some((id, epoch));
        writer.is_acknowledged = false;
        Ok(batch.build())
    }

    async fn write(&mut self, id: TopicId, batch: Bytes) -> client::Result<()> {
        // A mirror that forwards writes would pass the batch on to its source's registry.
        let Some(status) =
            self.log.status()?.filter(|status| status.id == id && !status.is_read_only)
        else {
            let why = "it was deleted or became a mirror during the request";
            return Err(client::Error::Failed(why.to_owned()));
        };
        let topic = self.log.open(status).await?;
        in_time(topic.write(PARTITION, batch)).await?;
        self.writer.lock().is_acknowledged = true;
        Ok(())
    }

    /// Reads up to the end of the topic; from its start if records may have been removed.
    async fn catch_up(&mut self) -> client::Result<()> {
        let Some(status) = self.log.status()? else {
            self.cache = Cache { is_complete: true, ..Cache::default() };
            return Ok(());
        };
        let is_new = self.cache.origin.is_none_or(|(known, _)| known.id != status.id);
        self.cache.is_complete &= !is_new;
        let topic = self.log.open(status).await?;
        let start = in_time(topic.start(PARTITION)).await?;
        let end = in_time(topic.end(PARTITION, Isolation::Uncommitted)).await?;
        if is_new && !status.is_compacted && !status.was_mirrored {
            tracing::warn!("retention may delete schemas: set cleanup.policy=compact on {TOPIC}");
        }
        let origin = Some((status, start));
        if self.cache.origin != origin || end < self.cache.next_offset {
            self.cache = Cache { origin, next_offset: start, ..Cache::default() };
        }
        Box::pin(self.read(&topic, end)).await?;
        self.cache.next_offset = end;
        self.cache.is_complete = true;
        Ok(())
    }

    async fn read(&mut self, topic: &Topic, end: i64) -> client::Result<()> {
        let id = topic.id();
        let offsets = self.cache.next_offset..end;
        let mut reader = PartitionReader::new(topic, PARTITION, offsets, Isolation::Uncommitted);
        while let Some(batch) = in_time(reader.next()).await? {
            if !batch.header.is_control() {
                self.run_blocking(move |cache| cache.replay(id, &batch)).await?;
            }
        }
        Ok(())
    }

    /// Keeps new ids above all that this process has seen, and far above those of a mirror.
    fn reserve_ids(&mut self) {
        let mut writer = self.writer.lock();
        let state = &mut self.cache.state;
        writer.highest_id = writer.highest_id.max(state.highest_id());
        if self.cache.origin.is_some_and(|(status, _)| status.was_mirrored) {
            writer.highest_id = writer.highest_id.max(FIRST_ID_AFTER_MIRROR - 1);
        }
        state.set_first_free_id(writer.highest_id.saturating_add(1));
    }

    /// Lends the cache to a blocking thread. A panic there becomes a panic of the actor.
    async fn run_blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Cache) -> T + Send + 'static,
    ) -> T {
        let mut cache = Box::new(std::mem::take(&mut self.cache));
        match net::task::spawn_blocking(move || (work(&mut cache), cache)).await {
            Ok((result, cache)) => {
                self.cache = *cache;
                result
            }
            Err(error) => std::panic::resume_unwind(Box::new(error.to_string())),
        }
    }

    /// Waits before the next attempt, or fails if there should be none.
    async fn pause_after(&mut self, error: client::Error, wait: &Wait) -> Result<(), Error> {
        self.log.disconnect();
        if error.is_retriable() && wait.pause().await { Ok(()) } else { Err(store_error(error)) }
    }
}

impl Cache {
    fn replay(&mut self, topic_id: TopicId, batch: &RecordBatch) -> client::Result<()> {
        let partition = TopicPartition::new(TOPIC, PARTITION);
        let position = ReadPosition { partition, topic_id, offset: self.next_offset };
        for record in fetch::records(&position, batch)? {
            let record = record?;
            let offset = record.offset.0;
            let key = record.key.unwrap_or_default();
            self.next_offset = offset + 1;
            if key == NO_OP_KEY {
                continue;
            }
            self.last_change = Some((topic_id, offset));
            if let Err(Error { message, .. }) = self.state.replay(&key, record.value.as_deref()) {
                tracing::warn!("the schema registry skips offset {offset} of {TOPIC}: {message}");
            }
        }
        Ok(())
    }
}

/// How many of the records go into the next batch; at least one.
fn batch_length(records: &[Record]) -> usize {
    let mut bytes = 0;
    let fitting = records.iter().take_while(|record| {
        bytes += record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        bytes <= BATCH_BYTES
    });
    fitting.count().max(1)
}

fn read_only() -> Error {
    let why = format!(
        "The schema registry is read-only while {TOPIC} is mirrored. Make the change in the \
         source's registry, or stop mirroring that topic with 'heliograph kafka-mirrors --stop'."
    );
    Error::new(NOT_PERMITTED, why)
}

fn store_error(error: client::Error) -> Error {
    if error.code() == Some(ErrorCode::MessageTooLarge) {
        let why = format!("The schema is too large. Raise max.message.bytes of {TOPIC}.");
        return Error::new(SCHEMA_TOO_LARGE, why);
    }
    Error::new(STORE_FAILED, format!("The schema registry cannot use its topic {TOPIC}: {error}"))
}
