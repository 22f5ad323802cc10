//! An application that writes to several partitions in each transaction, and commits the
//! transaction's number as its group's offset. It aborts some transactions, abandons others, and
//! restarts after an error. Where it got no response, the group's offset reveals the outcome, so
//! the check of the output also shows that offsets and output commit together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::api::{Request, Response};
use protocol::batch::BatchBuilder;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, ProducerEpoch, ProducerId, Sequence, TopicId};
use protocol::messages::*;
use tokio::time::{Instant, sleep};

use super::{PARTITIONS, TOPIC};
use crate::harness::client::Client;
use crate::harness::simulation::PATIENCE;

const TIMEOUT_MS: i32 = 3_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Aborted,
}

#[derive(Debug)]
pub struct Transaction {
    /// The values that it sent, whether or not they were acknowledged.
    pub values: Vec<String>,
    pub outcome: Outcome,
}

/// Who gets a request.
#[derive(Debug, Clone, Copy)]
enum Target {
    Leader(i32),
    GroupCoordinator,
    TransactionCoordinator,
}

/// Its name is both its transactional id and its group.
pub struct Application {
    client: Client,
    name: String,
    /// Whether it uses `transaction.version` 2.
    has_own_epochs: bool,
    /// The longest pause after a record, in milliseconds.
    pause_max: u64,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
    history: Vec<Transaction>,
}

impl Application {
    pub fn new(client: Client, name: String, has_own_epochs: bool, pause_max: u64) -> Application {
        let (sequences, history) = Default::default();
        Application {
            client,
            name,
            has_own_epochs,
            pause_max,
            id: -1,
            epoch: -1,
            sequences,
            history,
        }
    }

    /// Runs transactions until it is stopped, and returns them. The last one is left to its
    /// timeout.
    pub async fn run(mut self, stops: Arc<AtomicBool>) -> Vec<Transaction> {
        self.restart(false).await;
        while !stops.load(Ordering::Relaxed) {
            let choice = self.client.random.next_u64() % 10;
            if let Err(code) = self.write().await {
                self.client.note(&format!("restarts after {code:?}"));
                self.restart(false).await;
            } else if choice == 0 {
                self.restart(false).await;
            } else if self.end(choice > 2).await.is_err() {
                self.restart(choice > 2).await;
            }
            sleep(Duration::from_millis(self.client.random.next_u64() % 60)).await;
        }
        let _: Result<(), ErrorCode> = self.write().await;
        self.check_offset(false).await;
        self.history
    }

    /// Gets a new epoch, which ends the open transaction. `may_commit` says that its commit was
    /// sent.
    async fn restart(&mut self, may_commit: bool) {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..InitProducerIdRequest::default()
        };
        let code = |it: &InitProducerIdResponse| it.error_code;
        let response = self.call(Target::TransactionCoordinator, 4, request, code).await.unwrap();
        (self.id, self.epoch) = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        self.check_offset(may_commit).await;
    }

    /// Checks that the group's stable offset is the number of the last committed transaction.
    async fn check_offset(&mut self, may_commit: bool) {
        let (name, partition_indexes) = (TOPIC.to_owned(), vec![0]);
        let request = OffsetFetchRequest {
            group_id: self.name.clone(),
            topics: Some(vec![offset_fetch_request::OffsetFetchRequestTopic {
                name,
                partition_indexes,
            }]),
            require_stable: true,
            ..Default::default()
        };
        let code = |it: &OffsetFetchResponse| match it.error_code {
            0 => it.topics[0].partitions[0].error_code,
            code => code,
        };
        let response = self.call(Target::GroupCoordinator, 7, request, code).await.unwrap();
        let offset = usize::try_from(response.topics[0].partitions[0].committed_offset).ok();
        if may_commit && offset == Some(self.history.len() - 1) {
            self.history.last_mut().unwrap().outcome = Outcome::Committed;
        }
        let last = self.history.iter().rposition(|it| it.outcome == Outcome::Committed);
        assert_eq!(offset, last, "the offset of {}", self.name);
    }

    /// Begins a transaction, and writes its records and its offset.
    async fn write(&mut self) -> Result<(), ErrorCode> {
        let number = self.history.len();
        self.history.push(Transaction { values: Vec::new(), outcome: Outcome::Aborted });
        for index in 0..2 + self.client.random.next_u64() % 3 {
            let random = self.client.random.next_u64() % u64::from(PARTITIONS.unsigned_abs());
            let value = format!("{} {number}.{index}", self.name);
            self.history[number].values.push(value.clone());
            self.send(random.try_into().unwrap(), &value).await?;
            sleep(Duration::from_millis(self.client.random.next_u64() % self.pause_max)).await;
        }
        self.send_offset(number.try_into().unwrap()).await
    }

    async fn send(&mut self, index: i32, value: &str) -> Result<(), ErrorCode> {
        if !self.has_own_epochs {
            self.add(index).await?;
        }
        let now = self.client.any_node().await.host.clock.wall_time();
        let sequence = self.sequences.entry(index).or_default();
        let batch = BatchBuilder::new()
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), Sequence(*sequence))
            .transactional()
            .record(now, None, Some(value.as_bytes()));
        *sequence += 1;
        let mut request =
            ProduceRequest::for_partition(TOPIC, TopicId::ZERO, index, batch.build(), 1_500);
        request.transactional_id = Some(self.name.clone());
        let code = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
        self.call(Target::Leader(index), self.version(11), request, code).await.map(drop)
    }

    async fn add(&self, partition: i32) -> Result<(), ErrorCode> {
        let (name, partitions) = (TOPIC.to_owned(), vec![partition]);
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic { name, partitions };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.name.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
            transactions: Vec::new(),
        };
        let code = |it: &AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        self.call(Target::TransactionCoordinator, 3, request, code).await.map(drop)
    }

    async fn send_offset(&self, committed_offset: i64) -> Result<(), ErrorCode> {
        let (transactional_id, group_id) = (self.name.clone(), self.name.clone());
        let (producer_id, producer_epoch) = (self.id, self.epoch);
        if !self.has_own_epochs {
            let request = AddOffsetsToTxnRequest {
                transactional_id: transactional_id.clone(),
                producer_id,
                producer_epoch,
                group_id: group_id.clone(),
            };
            let code = |it: &AddOffsetsToTxnResponse| it.error_code;
            self.call(Target::TransactionCoordinator, 3, request, code).await?;
        }
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![txn_offset_commit_request::TxnOffsetCommitRequestPartition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id,
            group_id,
            producer_id,
            producer_epoch,
            topics: vec![topic],
            ..TxnOffsetCommitRequest::default()
        };
        let code = |it: &TxnOffsetCommitResponse| it.topics[0].partitions[0].error_code;
        self.call(Target::GroupCoordinator, self.version(4), request, code).await.map(drop)
    }

    async fn end(&mut self, committed: bool) -> Result<(), ErrorCode> {
        let request = EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let code = |it: &EndTxnResponse| it.error_code;
        let ended =
            self.call(Target::TransactionCoordinator, self.version(4), request, code).await?;
        if committed {
            self.history.last_mut().unwrap().outcome = Outcome::Committed;
        }
        if self.has_own_epochs {
            (self.id, self.epoch) = (ended.producer_id, ended.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }

    /// The version to send, given the last one of the older protocol.
    fn version(&self, older: i16) -> i16 {
        older + i16::from(self.has_own_epochs)
    }

    /// Repeats a request until its code is not retriable.
    async fn call<T: TryFrom<Response, Error = protocol::Error>>(
        &self,
        target: Target,
        version: i16,
        request: impl Into<Request>,
        code: impl Fn(&T) -> i16,
    ) -> Result<T, ErrorCode> {
        let (request, until) = (request.into(), Instant::now() + PATIENCE);
        let api = request.api_key();
        loop {
            if let Some(node) = self.find(target).await
                && let Some(response) = self.client.call_in(version, node, request.clone()).await
            {
                let response = T::try_from(response).unwrap();
                let code = ErrorCode::from_code(code(&response));
                self.client
                    .note(&format!("{api:?} in epoch {}: {node} says {code:?}", self.epoch));
                match code {
                    ErrorCode::None => return Ok(response),
                    ErrorCode::ConcurrentTransactions => {}
                    code if code.is_retriable() => {}
                    // Its transaction has timed out, or its own earlier request came late.
                    ErrorCode::ProducerFenced
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::InvalidTxnState
                    | ErrorCode::TransactionAbortable => return Err(code),
                    code => panic!("{} got {code:?} for {request:?}", self.name),
                }
            }
            assert!(Instant::now() < until, "{} is stuck in {api:?}", self.name);
            sleep(Duration::from_millis(10 + self.client.random.next_u64() % 30)).await;
        }
    }

    async fn find(&self, target: Target) -> Option<NodeId> {
        let (topic, key_type) = match target {
            Target::Leader(index) => return Some(self.client.leader(TOPIC, index).await?.node),
            Target::GroupCoordinator => (raft::CONSUMER_OFFSETS, 0),
            Target::TransactionCoordinator => (raft::TRANSACTION_STATE, 1),
        };
        let node = self.client.any_node().await;
        let Some(count) = node.host.image().topics.by_name(topic).map(|it| it.partition_count())
        else {
            // The lookup creates the topic.
            let request = FindCoordinatorRequest::for_key(key_type, &self.name);
            self.client.call(node.host.node_id(), request).await;
            return None;
        };
        let partition = coordinator::partition_for(&self.name, count);
        Some(self.client.leader(topic, partition.0).await?.node)
    }
}
