//! Writes the application's input to its topics.

mod quirks;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::topic::Topic;
use client::wait::Wait;
use futures_util::future::try_join_all;
use protocol::batch::BatchBuilder;
use protocol::compression::Compression;
use protocol::control::TransactionEnd;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicPartition};
use protocol::items::TRANSACTION_KEY_TYPE;
use protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, InitProducerIdResponse,
    ProduceRequest,
};
use protocol::record::RecordHeader;

use super::Pace;
use super::odd::Variation;
use super::samples::{InputSample, generated_key};
use crate::history::History;
use crate::history::event::{Event, InputKind};
use crate::history::odd::ODD_FOLLOWERS;
use crate::ids::{self, Number, RECORDS_MAX};
use crate::stage::{CLIENT_ID, RECOVERY_TIMEOUT, Stage, TestSubject};

/// Between the writes of a stream, and between attempts.
const INTERVAL: Duration = Duration::from_millis(50);

/// How many records of a stream may wait for the application before it has shown its speed.
const BACKLOG_MIN: usize = 30;
const BACKLOG_MAX: usize = 5000;

/// For how many retries of one record a stream gets more room.
const RETRIES_MAX: usize = 12;

/// How many different keys each partition gets.
const KEYS: usize = 4;

/// The keys of each odd record are numbered from a multiple of this, beyond those of valid ones.
const ODD_KEY_SPACING: usize = 100_000;

/// Neither text nor JSON, Avro or Protobuf. An id follows, by which its dead letter is found.
const UNPARSABLE: &[u8] = b"\xff\xfe{\"unparsable ";

const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

/// A record to write.
#[derive(Debug, Clone)]
pub struct Order {
    pub kind: InputKind,
    /// By default, the key decides.
    pub topic_partition: Option<TopicPartition>,
}

/// The topic of a record itself, or the other topics that get its id.
#[derive(Debug, Clone, Copy)]
pub enum JoinSide {
    Own,
    Others,
}

/// An idempotent producer.
pub struct InputWriter<'a> {
    stage: &'a Stage<'a>,
    id: ProducerId,
    epoch: ProducerEpoch,
    sequences: BTreeMap<TopicPartition, Sequence>,
}

/// A record that has been offered, but not yet written.
#[derive(Clone)]
pub struct Draft {
    number: Number,
    topic_partition: TopicPartition,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    envelope: Envelope,
    /// It only repeats the record's id in another place.
    is_part: bool,
}

/// What only a quirk changes about a record.
#[derive(Clone, Default)]
struct Envelope {
    /// By default, the time at which it is written.
    timestamp: Option<TimestampMs>,
    headers: Vec<RecordHeader>,
    /// The first record decides for its batch.
    compression: Compression,
}

impl<'a> InputWriter<'a> {
    pub async fn new(stage: &'a Stage<'a>) -> Result<InputWriter<'a>> {
        let admin = stage.admin.with_timeout(RECOVERY_TIMEOUT);
        let (id, epoch) = Box::pin(admin.producer_id()).await?;
        Ok(InputWriter { stage, id, epoch, sequences: BTreeMap::new() })
    }

    /// Orders for valid records, which take the samples in turn.
    pub fn valid(&self, count: usize) -> Vec<Order> {
        let first = self.stage.history(|history| history.inputs.len());
        (first..first + count)
            .map(|number| Order {
                kind: InputKind::Valid(number % self.stage.subject.samples.len()),
                topic_partition: None,
            })
            .collect()
    }

    /// Returns orders for records that need no result.
    pub fn unusual(&self, count: usize, kind: fn(usize) -> InputKind) -> Vec<Order> {
        let samples = self.valid(count).into_iter().filter_map(|order| order.kind.sample());
        samples.map(|sample| Order { kind: kind(sample), topic_partition: None }).collect()
    }

    /// An order for a valid record in one partition, if possible one that has results. `None` if
    /// the keys of all samples belong to other partitions.
    pub fn valid_in(&self, topic_partition: TopicPartition) -> Option<Order> {
        let fits = |sample: &InputSample| {
            sample.topic == topic_partition.topic.as_str()
                && sample
                    .fixed_key()
                    .is_none_or(|key| sample.partition_of(key) == topic_partition.partition.0)
        };
        let samples =
            self.stage.subject.samples.iter().enumerate().filter(|(_, sample)| fits(sample));
        let sample =
            samples.map(|(index, _)| index).max_by_key(|index| self.results_of(*index))?;
        Some(Order { kind: InputKind::Valid(sample), topic_partition: Some(topic_partition) })
    }

    /// Returns an order for a valid record in any partition of a topic.
    pub fn valid_in_topic(&self, topic: &str) -> Order {
        let indexes = (0..self.first_sample(topic).partitions).rev();
        let orders = indexes.filter_map(|index| self.valid_in(TopicPartition::new(topic, index)));
        let has_results = |order: &Order| {
            let InputKind::Valid(sample) = order.kind else { return false };
            self.results_of(sample) > 0
        };
        orders.max_by_key(has_results).expect("each input has a sample")
    }

    fn results_of(&self, sample: usize) -> u32 {
        self.stage.history(|history| history.expected_total(sample))
    }

    /// Keeps at most a few seconds of work waiting for the application.
    pub(super) async fn stream(&mut self, pace: Pace, is_over: &Cell<bool>) -> Result<()> {
        let began = Instant::now();
        let count_passed = |history: &History| {
            history.round_inputs().filter(|input| history.is_passed(*input)).count()
        };
        // What an earlier stream of the round has written says nothing about the speed.
        let passed_before = self.stage.history(count_passed);
        while !is_over.get() {
            let written = self.stage.history(|history| history.round_inputs().count());
            let waiting = written - self.stage.history(count_passed);
            let passed = (written - waiting).saturating_sub(passed_before);
            let millis = usize::try_from(began.elapsed().as_millis()).unwrap_or(usize::MAX);
            let (step, backlog) = match pace {
                Pace::Steady => (6, BACKLOG_MIN + passed * 1500 / millis.max(500)),
                Pace::Saturating => (
                    1000,
                    BACKLOG_MIN + passed.min(passed * 4000 / millis.max(1)).min(BACKLOG_MAX),
                ),
            };
            // A consumer that retries by seeking back first waits for its pending fetch. With
            // further input, it uses up its attempts as quickly as it would in production.
            let retries = self.stage.history(|history| {
                let oldest = history.round_inputs().find(|number| !history.is_passed(*number))?;
                Some(history.deliveries(&history.inputs[oldest]).skip(1).take(RETRIES_MAX).count())
            });
            let backlog = backlog + 6 * retries.unwrap_or(0);
            self.write(&self.valid(step.min(backlog.saturating_sub(waiting)))).await?;
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    pub async fn write(&mut self, orders: &[Order]) -> Result<()> {
        let (parts, records) = self.offer(orders)?;
        self.send_all(parts, records).await
    }

    /// Writes the parts first, and everything in a transaction if the round asks for that.
    async fn send_all(&mut self, mut parts: Vec<Draft>, records: Vec<Draft>) -> Result<()> {
        if !records.is_empty() && self.stage.history(History::has_transactional_input) {
            parts.extend(records);
            return Box::pin(self.send_in_transaction(parts, TransactionEnd::Commit)).await;
        }
        self.send(parts).await?;
        self.send(records).await
    }

    /// Writes an odd record for each variation, and valid records behind it in its partition.
    /// The first is the unchanged sample, which restores the state of a sample's fixed key.
    pub async fn write_odd(&mut self, variations: &[Variation]) -> Result<()> {
        let TestSubject { samples, ids, .. } = self.stage.subject;
        let mut orders = Vec::new();
        for variation in variations {
            let follower = self.valid_beside(&samples[variation.sample]);
            for kind in [InputKind::Odd(variation.sample), InputKind::Valid(variation.sample)] {
                orders.push(Order { kind, topic_partition: follower.topic_partition.clone() });
            }
            orders.extend(std::iter::repeat_n(follower, ODD_FOLLOWERS - 1));
        }
        let (parts, mut records) = self.offer(&orders)?;
        let odd = records.iter_mut().zip(&orders).filter(|(_, order)| order.kind.is_odd());
        for (variation, (draft, _)) in variations.iter().zip(odd) {
            let value = variation.value(samples, &ids.of(draft.number));
            draft.value = Some(samples[variation.sample].encode_value(&value)?);
            self.stage.record(variation.event(draft.number));
        }
        self.send_all(parts, records).await
    }

    /// An order for a valid record in a partition that also fits a sample's key.
    fn valid_beside(&self, sample: &InputSample) -> Order {
        let index = sample.fixed_key().map(|key| sample.partition_of(key));
        let order =
            index.and_then(|index| self.valid_in(TopicPartition::new(&*sample.topic, index)));
        order.unwrap_or_else(|| self.valid_in_topic(&sample.topic))
    }

    /// With `--same-ids`: writes valid copies of one side of the round's odd records, and valid
    /// records behind them.
    pub async fn repeat_odd_records(&mut self, side: JoinSide) -> Result<()> {
        let TestSubject { samples, ids, .. } = self.stage.subject;
        let numbers: Vec<_> = self
            .stage
            .history(|history| history.round.odd_records.iter().map(|odd| odd.number).collect());
        let mut copies = Vec::new();
        let mut followers = BTreeMap::new();
        for number in numbers {
            let (kind, topic_partition, key) = self.stage.history(|history| {
                let input = &history.inputs[number];
                (input.kind, input.topic_partition.clone(), input.key.clone())
            });
            let index = kind.pattern().expect("an odd record has a sample");
            let key = Some(samples[index].encode_key(&key)?);
            let value = Some(samples[index].encoded_value(&ids.of(number))?);
            followers.insert(topic_partition.clone(), self.valid_beside(&samples[index]));
            let envelope = Envelope::default();
            let own = Draft { number, topic_partition, key, value, envelope, is_part: true };
            match side {
                JoinSide::Others => copies.extend(self.parts_of(&own, index)?),
                JoinSide::Own => copies.push(own),
            }
        }
        self.send(copies).await?;
        self.write(&followers.into_values().collect::<Vec<_>>()).await
    }

    /// Writes one batch to each partition that the drafts need.
    pub async fn send(&mut self, drafts: Vec<Draft>) -> Result<()> {
        let batches = self.batches(drafts, |batch| batch);
        let writes = batches.into_iter().map(|(topic_partition, (batch, drafts))| {
            write_batch(self.stage, topic_partition, batch, drafts)
        });
        try_join_all(writes).await.map(drop)
    }

    /// Writes records of all samples in a transaction, and aborts it.
    pub async fn write_aborted_samples(&self) -> Result<()> {
        let count = self.stage.subject.samples.len().clamp(6, 60);
        let (_, drafts) = self.offer(&self.unusual(count, InputKind::Aborted))?;
        Box::pin(self.send_in_transaction(drafts, TransactionEnd::Abort)).await
    }

    async fn send_in_transaction(&self, drafts: Vec<Draft>, end: TransactionEnd) -> Result<()> {
        let admin = &self.stage.admin.with_timeout(RECOVERY_TIMEOUT);
        let transactional_id = Some(CLIENT_ID.to_owned());
        let find = || async {
            let request = FindCoordinatorRequest::for_key(TRANSACTION_KEY_TYPE, CLIENT_ID);
            let response = admin.call_any(request).await?;
            let found = client::only(CLIENT_ID, response.coordinators)?;
            client::check(CLIENT_ID, found.error_code, None).map(|()| found.node_id)
        };
        let init = || async {
            let request = InitProducerIdRequest {
                transactional_id: transactional_id.clone(),
                transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
                ..Default::default()
            };
            let response = admin.call(find().await?, request).await?;
            client::check(CLIENT_ID, response.error_code, None).map(|()| response)
        };
        let InitProducerIdResponse { producer_id, producer_epoch, .. } = admin.retry(init).await?;

        let mut producer = InputWriter {
            stage: self.stage,
            id: ProducerId(producer_id),
            epoch: ProducerEpoch(producer_epoch),
            sequences: BTreeMap::new(),
        };
        let batches = producer.batches(drafts, BatchBuilder::transactional);
        for (topic_partition, (batch, drafts)) in batches {
            let write = || async {
                let topic = client::only(
                    &topic_partition.topic,
                    admin.topics(&[topic_partition.topic.to_string()]).await?,
                )?;
                let index = topic_partition.partition.0;
                let batch = batch.clone();
                let mut request = ProduceRequest::for_partition(
                    &topic_partition.topic,
                    topic.id,
                    index,
                    batch,
                    5000,
                );
                request.transactional_id.clone_from(&transactional_id);
                let leader = topic.leader(index).unwrap_or_default();
                let response = admin.call(leader, request).await?;
                let result = client::only(
                    &topic_partition.topic,
                    client::only(&topic_partition.topic, response.responses)?.partition_responses,
                )?;
                client::check(&topic_partition, result.error_code, None)
                    .map(|()| result.base_offset)
            };
            note_stored(self.stage, drafts, admin.retry(write).await?);
        }

        let committed = end == TransactionEnd::Commit;
        let finish = || async {
            let transactional_id = CLIENT_ID.to_owned();
            let request =
                EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
            let response = admin.call(find().await?, request).await?;
            client::check(CLIENT_ID, response.error_code, None)
        };
        Ok(admin.retry(finish).await?)
    }

    /// Adds the records to the history. Returns the parts that `--same-ids` writes to the other
    /// topics first, and the records themselves.
    pub fn offer(&self, orders: &[Order]) -> Result<(Vec<Draft>, Vec<Draft>)> {
        self.offer_with_keys(orders, |_, key| key)
    }

    /// For records whose keys will be changed. `final_key` returns the one for the history.
    fn offer_with_keys(
        &self,
        orders: &[Order],
        final_key: impl Fn(Number, String) -> String,
    ) -> Result<(Vec<Draft>, Vec<Draft>)> {
        let subject = self.stage.subject;
        let mut parts = Vec::new();
        let mut records = Vec::new();
        let first = self.stage.history(|history| history.inputs.len());
        ensure!(first + orders.len() < RECORDS_MAX, "all ids of this run are used up");
        for (order, number) in orders.iter().zip(first..) {
            let (sample, topic_partition, key) = self.place(order, number);
            let id = subject.ids.of(number);
            let value = match order.kind.pattern() {
                Some(_) => Some(sample.encoded_value(&id)?),
                None if order.kind == InputKind::Tombstone => None,
                None if order.kind == InputKind::Empty => Some(Vec::new()),
                None => Some([UNPARSABLE, id.as_bytes()].concat()),
            };
            let draft = Draft {
                number,
                topic_partition,
                key: Some(sample.encode_key(&key)?),
                value,
                envelope: Envelope::default(),
                is_part: false,
            };
            let is_joined = order.kind.sample().is_some() || order.kind.is_odd();
            if let Some(index) =
                order.kind.pattern().filter(|_| is_joined && subject.plan.has_same_ids)
            {
                parts.extend(self.parts_of(&draft, index)?);
            }
            self.stage.record(Event::Offered {
                kind: order.kind,
                topic_partition: draft.topic_partition.clone(),
                key: final_key(number, key),
            });
            records.push(draft);
        }
        Ok((parts, records))
    }

    /// The samples of the topics belong together line by line.
    fn parts_of(&self, record: &Draft, sample: usize) -> Result<Vec<Draft>> {
        let TestSubject { samples, plan, ids, .. } = self.stage.subject;
        let own = &samples[sample];
        let id = ids.of(record.number);
        let line = samples[..sample].iter().filter(|earlier| earlier.topic == own.topic).count();
        let part = |topic: &str| {
            let mut others = samples.iter().filter(|other| other.topic == topic).cycle();
            let other = others.nth(line).expect("each input has a sample");
            let key = other.key(&id).expect("with --same-ids, each sample has a key");
            // A join needs equal keys in equal partitions, also in one that is new.
            let is_alike =
                own.key(&id).as_ref() == Some(&key) && own.partitions == other.partitions;
            let index = if is_alike {
                record.topic_partition.partition.0
            } else {
                other.partition_of(&key)
            };
            let key = Some(other.encode_key(&key)?);
            let value = Some(other.encoded_value(&id)?);
            let number = record.number;
            let topic_partition = TopicPartition::new(topic, index);
            let envelope = Envelope::default();
            Ok(Draft { number, topic_partition, key, value, envelope, is_part: true })
        };
        plan.input_topics().filter(|topic| *topic != own.topic).map(part).collect()
    }

    /// Each partition's batch, with its drafts.
    fn batches(
        &mut self,
        drafts: Vec<Draft>,
        adapt: fn(BatchBuilder) -> BatchBuilder,
    ) -> BTreeMap<TopicPartition, (Bytes, Vec<Draft>)> {
        let mut batches = BTreeMap::new();
        let timestamps = self.usual_timestamps(drafts.len());
        for (draft, usual_timestamp) in drafts.into_iter().zip(timestamps) {
            let sequence =
                self.sequences.entry(draft.topic_partition.clone()).or_insert(Sequence(0));
            let (batch, drafts) =
                batches.entry(draft.topic_partition.clone()).or_insert_with(|| {
                    let batch = BatchBuilder::new().compression(draft.envelope.compression);
                    (adapt(batch.producer(self.id, self.epoch, *sequence)), Vec::new())
                });
            let timestamp = draft.envelope.timestamp.unwrap_or(usual_timestamp);
            let headers = &draft.envelope.headers;
            batch.append(timestamp, draft.key.as_deref(), draft.value.as_deref(), headers);
            drafts.push(draft);
            *sequence = sequence.plus(1);
        }
        batches
            .into_iter()
            .map(|(topic_partition, (batch, drafts))| (topic_partition, (batch.build(), drafts)))
            .collect()
    }

    /// Ascending timestamps that end now. Except in a burst they all differ, so that equal ones
    /// are first met in the scenario that names them.
    fn usual_timestamps(&self, count: usize) -> Vec<TimestampMs> {
        let now = tools::now();
        let ages = (0..i64::try_from(count).unwrap_or(i64::MAX)).rev();
        let timestamps = ages.map(|age| {
            let earliest = self.stage.last_timestamp.get().0 + 1;
            let timestamp = TimestampMs((now.0 - age).max(earliest)).min(now);
            self.stage.last_timestamp.set(timestamp);
            timestamp
        });
        timestamps.collect()
    }

    /// The sample whose schemas a record follows, and the record's place and key.
    fn place(&self, order: &Order, number: Number) -> (&'a InputSample, TopicPartition, String) {
        let subject = self.stage.subject;
        let id = self.stage.subject.ids.of(number);
        let Some(index) = order.kind.pattern() else {
            let topic_partition = order.topic_partition.clone().expect("it has no sample's topic");
            let sample = self.first_sample(&topic_partition.topic);
            // A key of its own, so that a tombstone or an empty value deletes nothing. Only a
            // record that cannot be parsed is also written if there is no such key.
            let mut samples = subject.samples.iter().filter(|other| other.topic == sample.topic);
            let key =
                samples.find_map(|sample| sample.unused_key(number)).or_else(|| sample.key(&id));
            return (sample, topic_partition, key.unwrap_or_else(|| generated_key(0)));
        };
        let sample = &subject.samples[index];
        let turn = number / subject.samples.len();
        let given = order.topic_partition.as_ref().map(|target| target.partition.0);
        let mut key = sample.key(&id).unwrap_or_else(|| {
            let wanted =
                given.or_else(|| i32::try_from(turn).ok()).unwrap_or(0) % sample.partitions;
            // An application may hold back all later records with the key of one that it rejects.
            let first = if order.kind.is_odd() { (number + 1) * ODD_KEY_SPACING } else { 0 };
            let keys = (first..).map(generated_key);
            let mut keys = keys.filter(|key| sample.partition_of(key) == wanted);
            let count = usize::try_from(sample.partitions).unwrap_or(1);
            keys.nth(turn / count % KEYS).expect("there is no end to the keys")
        });
        let index = given.unwrap_or_else(|| sample.partition_of(&key));
        if index != sample.partition_of(&key) && !ids::is_in(&id, &key) {
            // One of our own keys, for a new partition. No key may be in two partitions.
            key = format!("{key}-{index}");
        }
        (sample, TopicPartition::new(&*sample.topic, index), key)
    }

    fn first_sample(&self, topic: &str) -> &'a InputSample {
        let mut samples = self.stage.subject.samples.iter();
        samples.find(|sample| sample.topic == topic).expect("each input has a sample")
    }
}

/// Tries again for as long as a fault can last.
async fn write_batch(
    stage: &Stage<'_>,
    topic_partition: TopicPartition,
    batch: Bytes,
    drafts: Vec<Draft>,
) -> Result<()> {
    let attempt = || async {
        let topic = Topic::open(stage.admin.client(), &topic_partition.topic).await?;
        topic.write(topic_partition.partition.0, batch.clone()).await
    };
    let wait = Wait::new(RECOVERY_TIMEOUT + stage.plan.outage, INTERVAL);
    let written = wait.until(|| Box::pin(attempt()), Result::is_ok).await;
    let base_offset = written.with_context(|| format!("cannot write to {topic_partition}"))?;
    note_stored(stage, drafts, base_offset);
    Ok(())
}

fn note_stored(stage: &Stage<'_>, drafts: Vec<Draft>, base_offset: i64) {
    for (Draft { number: record, topic_partition, is_part, .. }, offset) in
        drafts.into_iter().zip(base_offset..)
    {
        stage.record(if is_part {
            Event::PartStored { record, topic_partition, offset }
        } else {
            Event::Stored { record, offset }
        });
    }
}
