//! The application that writes on one cluster. Each record has its id in a header, and also as its
//! value unless it is a tombstone.

use std::time::Duration;

use bytes::Bytes;
use client::admin::Admin;
use protocol::api::RequestBody;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use protocol::items::TRANSACTION_KEY_TYPE;
use protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest,
};
use protocol::record::RecordHeader;
use tokio::time::sleep;

use super::observe;
use super::venue::Venue;
use crate::lifecycle::names::{Feature, Partition};
use crate::lifecycle::observation::{Outcome, RecordId, SentRecord};

/// The number of keys of `table`, besides the one that `compact` updates.
const KEYS: u64 = 8;

/// How long a write is repeated.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

const TRANSACTIONAL_ID: &str = "application";
const TRANSACTION_TIMEOUT_MS: i32 = 15 * 60_000;
const TWO_DAYS_MS: i64 = 2 * 24 * 3_600_000;

/// Together, these outlast a segment, two rounds of the cleaner and `delete.retention.ms`.
const COMPACTION_WRITES: i64 = 7;
const COMPACTION_PAUSE: Duration = Duration::from_millis(600);

#[derive(Default)]
pub struct Producer {
    next_key: u64,
    transaction: Option<Transaction>,
}

struct Transaction {
    id: ProducerId,
    epoch: ProducerEpoch,
    records: Vec<SentRecord>,
}

impl Producer {
    pub async fn write(
        &mut self,
        venue: &Venue,
        last_id: &mut RecordId,
        partition: Partition,
        count: u64,
    ) -> Outcome {
        let sent: Vec<_> = (0..count).map(|_| self.record(venue, last_id, partition)).collect();
        let batch_size = if partition == Partition::Table { 1 } else { sent.len().max(1) };
        send_batches(venue, sent, batch_size, Duration::ZERO).await
    }

    pub async fn erase(&mut self, venue: &Venue, last_id: &mut RecordId, count: usize) -> Outcome {
        let view = observe::cluster(venue).await;
        let table = view.partitions.get(&Partition::Table).map(|view| view.log.table());
        let mut live: Vec<_> =
            table.into_iter().flatten().filter(|(key, _)| *key < KEYS).collect();
        live.sort_by_key(|(_, id)| *id);
        let tombstone = |(key, _)| SentRecord {
            is_tombstone: true,
            ..new_record(venue, last_id, Partition::Table, key)
        };
        let sent = live.into_iter().take(count).map(tombstone).collect();
        send_batches(venue, sent, 1, Duration::ZERO).await
    }

    pub async fn compact(&mut self, venue: &Venue, last_id: &mut RecordId) -> Outcome {
        let pause = i64::try_from(COMPACTION_PAUSE.as_millis()).unwrap();
        let update = |index| {
            let record = new_record(venue, last_id, Partition::Table, KEYS);
            SentRecord { timestamp: record.timestamp + index * pause, ..record }
        };
        let sent = (1..=COMPACTION_WRITES).map(update).collect();
        send_batches(venue, sent, 1, COMPACTION_PAUSE).await
    }

    pub async fn transact(
        &mut self,
        venue: &Venue,
        last_id: &mut RecordId,
        partition: Partition,
    ) -> Outcome {
        let view = observe::cluster(venue).await;
        if !view.partitions.get(&partition).is_some_and(|view| view.is_writable()) {
            return Outcome::Refused("the topic is not writable".to_owned());
        }
        let mut transaction = match self.transaction.take() {
            Some(transaction) => transaction,
            None => match Transaction::begin(&venue.admin).await {
                Ok(transaction) => transaction,
                Err(error) => return Outcome::Refused(error.to_string()),
            },
        };

        let record = self.record(venue, last_id, partition);
        let batch = build(transaction.next_batch(partition), &[record]);
        if produce(&venue.admin, partition, batch, Some(TRANSACTIONAL_ID)).await.is_ok() {
            transaction.records.push(record);
            self.transaction = Some(transaction);
        } else {
            Transaction::begin(&venue.admin).await.ok();
        }
        Outcome::Wrote { sent: vec![record], acknowledged: Vec::new() }
    }

    pub async fn end(&mut self, venue: &Venue, end: TransactionEnd) -> Outcome {
        let Some(transaction) = self.transaction.take() else {
            return Outcome::Refused("no transaction is open".to_owned());
        };
        if let Err(error) = transaction.end(&venue.admin, end).await {
            Transaction::begin(&venue.admin).await.ok();
            return Outcome::Refused(error.to_string());
        }
        // The markers are written after the response.
        sleep(Duration::from_millis(20)).await;
        let committed = transaction.records.iter().filter(|_| end == TransactionEnd::Commit);
        let acknowledged = committed.map(|record| record.id).collect();
        Outcome::Wrote { sent: Vec::new(), acknowledged }
    }

    fn record(
        &mut self,
        venue: &Venue,
        last_id: &mut RecordId,
        partition: Partition,
    ) -> SentRecord {
        if partition != Partition::Table {
            return new_record(venue, last_id, partition, *last_id + 1);
        }
        let key = self.next_key;
        self.next_key = (key + 1) % KEYS;
        new_record(venue, last_id, partition, key)
    }
}

fn new_record(
    venue: &Venue,
    last_id: &mut RecordId,
    partition: Partition,
    key: u64,
) -> SentRecord {
    *last_id += 1;
    let age = if venue.setup.has(Feature::OldTimestamps) { TWO_DAYS_MS } else { 0 };
    SentRecord { id: *last_id, partition, key, is_tombstone: false, timestamp: venue.now() - age }
}

/// Pauses before each batch, and gives up at the first that fails.
async fn send_batches(
    venue: &Venue,
    mut sent: Vec<SentRecord>,
    batch_size: usize,
    pause: Duration,
) -> Outcome {
    let mut acknowledged = Vec::new();
    for records in sent.chunks(batch_size) {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let batch = build(BatchBuilder::new(), records);
        if let Err(error) = produce(&venue.admin, records[0].partition, batch, None).await {
            venue.simulation.trace.note(&format!("the write has failed: {error}"));
            break;
        }
        acknowledged.extend(records.iter().map(|record| record.id));
    }
    sent.truncate(acknowledged.len() + batch_size);
    Outcome::Wrote { sent, acknowledged }
}

fn build(mut batch: BatchBuilder, records: &[SentRecord]) -> Bytes {
    for record in records {
        let id = record.id.to_be_bytes();
        let header = RecordHeader { key: "id".into(), value: Some(Bytes::copy_from_slice(&id)) };
        let value = (!record.is_tombstone).then_some(&id[..]);
        batch.append(
            TimestampMs(record.timestamp),
            Some(&record.key.to_be_bytes()),
            value,
            &[header],
        );
    }
    batch.build()
}

/// Repeats a batch only after errors that rule out a duplicate.
async fn produce(
    admin: &Admin,
    partition: Partition,
    batch: Bytes,
    transactional_id: Option<&str>,
) -> client::Result<()> {
    let name = partition.topic().name();
    let attempt = || async {
        let topic = client::only(name, admin.topics_once(&[name.to_owned()]).await?)?;
        let index = partition.index();
        let mut request =
            ProduceRequest::for_partition(name, topic.id, index, batch.clone(), 2_000);
        request.transactional_id = transactional_id.map(str::to_owned);
        let response = admin.call(topic.leader(index).unwrap_or(-1), request).await?;
        let result = &response.responses[0].partition_responses[0];
        client::check(name, result.error_code, result.error_message.as_deref())
    };
    let may_repeat =
        |error: &client::Error| error.code() == Some(ErrorCode::ConcurrentTransactions);
    admin.with_timeout(DELIVERY_TIMEOUT).retry_if(may_repeat, attempt).await
}

impl Transaction {
    /// Gets a new identity, which also aborts what an earlier instance has left open.
    async fn begin(admin: &Admin) -> client::Result<Transaction> {
        let request = InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let response = call_coordinator(admin, request, |response| response.error_code).await?;
        Ok(Transaction {
            id: ProducerId(response.producer_id),
            epoch: ProducerEpoch(response.producer_epoch),
            records: Vec::new(),
        })
    }

    fn next_batch(&self, partition: Partition) -> BatchBuilder {
        let sequence = self.records.iter().filter(|record| record.partition == partition).count();
        let sequence = Sequence(sequence.try_into().unwrap());
        BatchBuilder::new().producer(self.id, self.epoch, sequence).transactional()
    }

    async fn end(&self, admin: &Admin, end: TransactionEnd) -> client::Result<()> {
        let request = EndTxnRequest {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            committed: end == TransactionEnd::Commit,
        };
        call_coordinator(admin, request, |response| response.error_code).await.map(drop)
    }
}

async fn call_coordinator<R: RequestBody>(
    admin: &Admin,
    request: R,
    code_of: fn(&R::Response) -> i16,
) -> client::Result<R::Response> {
    let attempt = || async {
        let lookup = FindCoordinatorRequest::for_key(TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
        let found = client::only(TRANSACTIONAL_ID, admin.call_any(lookup).await?.coordinators)?;
        client::check_code(found.error_code, None)?;
        let response = admin.call(found.node_id, request.clone()).await?;
        client::check_code(code_of(&response), None).map(|()| response)
    };
    let may_repeat = |error: &client::Error| {
        error.is_retriable() || error.code() == Some(ErrorCode::ConcurrentTransactions)
    };
    admin.with_timeout(DELIVERY_TIMEOUT).retry_if(may_repeat, attempt).await
}
