//! A transactional producer that behaves as Java's does with `transaction.version` 2 (KIP-890). It
//! retries what is retriable, and returns every other error.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TopicPartition};
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProduceRequest,
    ProduceResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use tokio::time::Instant;

use super::connection::{Connection, group_coordinator, is_retriable};
use crate::mirroring::clients::GROUP;

pub const TRANSACTION_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A record to write.
#[derive(Clone, Debug)]
pub struct Output {
    pub target: TopicPartition,
    pub key: u64,
    pub value: u64,
}

impl Output {
    /// A record with the key 0.
    pub fn new(topic: &str, partition: i32, value: u64) -> Output {
        Output { target: TopicPartition::new(topic, partition), key: 0, value }
    }
}

/// A member of the group.
pub struct Member {
    pub id: String,
    pub epoch: i32,
}

/// Its transactional id is the name of its connection.
pub struct Producer {
    pub id: ProducerId,
    epoch: ProducerEpoch,
    connection: Connection,
    sequences: BTreeMap<TopicPartition, i32>,
}

impl Producer {
    /// Gets an identity, which fences the earlier producer with the same transactional id.
    pub async fn start(connection: Connection) -> Producer {
        let request = InitProducerIdRequest {
            transactional_id: Some(connection.name.clone()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT.as_millis().try_into().unwrap(),
            ..Default::default()
        };
        let code_of = |response: &InitProducerIdResponse| response.error_code;
        let coordinator = transaction_coordinator(&connection.name);
        let response = connection.call(&coordinator, request.into(), code_of).await;
        let response = response.expect("a new producer gets an identity");
        let (id, epoch) =
            (ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch));
        connection.note(&format!("starts as {id:?} {epoch:?}"));
        Producer { id, epoch, connection, sequences: BTreeMap::new() }
    }

    /// Writes one batch to each of the records' partitions.
    pub async fn send(&mut self, outputs: &[Output]) -> Result<(), ErrorCode> {
        let now = self.connection.now().await;
        let mut builders = BTreeMap::new();
        for Output { target, key, value } in outputs {
            let sequence = self.sequences.entry(target.clone()).or_default();
            let first = BatchBuilder::new().producer(self.id, self.epoch, Sequence(*sequence));
            let batch = builders.entry(target.clone()).or_insert(first.transactional());
            batch.append(now, Some(&key.to_be_bytes()[..]), Some(&value.to_be_bytes()[..]), &[]);
            *sequence += 1;
        }
        let mut batches: BTreeMap<_, _> =
            builders.into_iter().map(|(target, batch)| (target, batch.build())).collect();
        let began = Instant::now();
        while !batches.is_empty() {
            let count = batches.len();
            self.send_to_one_leader(&mut batches).await?;
            if batches.len() == count {
                self.connection.back_off(began, "Produce").await;
            }
        }
        Ok(())
    }

    /// Sends all batches that have the same leader as the first, and removes the acknowledged.
    async fn send_to_one_leader(
        &self,
        batches: &mut BTreeMap<TopicPartition, Bytes>,
    ) -> Result<(), ErrorCode> {
        let first = batches.keys().next().unwrap().clone();
        let first_leader = self.connection.leader(&first).map(|(_, leader)| leader);
        let mut topics = BTreeMap::<_, TopicProduceData>::new();
        for (target, batch) in &*batches {
            if let Some((id, leader)) = self.connection.leader(target)
                && Some(leader) == first_leader
            {
                let topic = topics.entry(id.topic_id.0).or_default();
                (topic.name, topic.topic_id) = (target.topic.to_string(), id.topic_id.0);
                let records = Some(batch.clone());
                topic.partition_data.push(PartitionProduceData { index: id.partition.0, records });
            }
        }
        let request = ProduceRequest {
            transactional_id: Some(self.connection.name.clone()),
            acks: -1,
            timeout_ms: 3_000,
            topic_data: topics.values().cloned().collect(),
        };
        let response = self.connection.call_once::<ProduceResponse>(&first, request.into()).await;
        for topic in response.unwrap_or_default().responses {
            for result in topic.partition_responses {
                let target = TopicPartition::new(&topics[&topic.topic_id].name, result.index);
                let code = ErrorCode::from_code(result.error_code);
                if code == ErrorCode::None {
                    batches.remove(&target);
                    continue;
                }
                self.connection.note(&format!("{target}: {code:?} {:?}", result.error_message));
                if !is_retriable(code) {
                    return Err(code);
                }
            }
        }
        Ok(())
    }

    /// Adds offsets of the group to the transaction.
    pub async fn send_offsets(
        &self,
        member: Option<&Member>,
        offsets: &[(TopicPartition, i64)],
    ) -> Result<(), ErrorCode> {
        let mut topics = BTreeMap::<_, TxnOffsetCommitRequestTopic>::new();
        for (input, offset) in offsets {
            let topic = topics.entry(&input.topic).or_default();
            topic.topic_id = self.connection.topic_id(input.topic.as_str()).await.0;
            topic.partitions.push(TxnOffsetCommitRequestPartition {
                partition_index: input.partition.0,
                committed_offset: *offset,
                ..Default::default()
            });
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.connection.name.clone(),
            group_id: GROUP.to_owned(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            generation_id_or_member_epoch: member.map_or(-1, |member| member.epoch),
            member_id: member.map(|member| member.id.clone()).unwrap_or_default(),
            topics: topics.into_values().collect(),
            ..Default::default()
        };
        let code_of = |response: &TxnOffsetCommitResponse| {
            let results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.map(|result| result.error_code).find(|code| *code != 0).unwrap_or(0)
        };
        self.connection.call(&group_coordinator(), request.into(), code_of).await.map(drop)
    }

    /// Commits or aborts, and takes the identity for the next transaction from the response.
    pub async fn end(&mut self, end: TransactionEnd) -> Result<(), ErrorCode> {
        self.connection.note(&format!("{end:?} as {:?} {:?}", self.id, self.epoch));
        let request = EndTxnRequest {
            transactional_id: self.connection.name.clone(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            committed: end == TransactionEnd::Commit,
        };
        let code_of = |response: &EndTxnResponse| response.error_code;
        let coordinator = transaction_coordinator(&self.connection.name);
        let response = self.connection.call(&coordinator, request.into(), code_of).await?;
        if response.producer_id != ProducerId::NONE.0 {
            self.id = ProducerId(response.producer_id);
            self.epoch = ProducerEpoch(response.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }
}

/// The partition whose leader coordinates a transactional id. Each cluster has two.
pub fn transaction_coordinator(transactional_id: &str) -> TopicPartition {
    TopicPartition::new(raft::TRANSACTION_STATE, coordinator::partition_for(transactional_id, 2).0)
}
