//! A producer that writes records and commits a group's offset in transactions, on one site.

use std::collections::BTreeMap;

use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::{NodeId, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use protocol::items::TRANSACTION_KEY_TYPE;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

use super::any_topic::{ReadOnly, TRANSACTIONAL_ID};
use super::clients::GROUP;
use super::site::{Site, accepted, retry};

/// A transaction begins with its first record or offset, and has an epoch of its own (KIP-890).
#[derive(Clone)]
pub struct TransactionalProducer {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequences: BTreeMap<TopicPartition, i32>,
}

impl TransactionalProducer {
    /// Gets a producer id, which fences the site's earlier producer.
    pub async fn start(site: &Site) -> TransactionalProducer {
        let request = InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        retry("a producer id", async || {
            let response: InitProducerIdResponse =
                site.call(coordinator(site).await?, request.clone()).await?;
            accepted(response.error_code)?;
            Ok(TransactionalProducer::new(response.producer_id, response.producer_epoch))
        })
        .await
    }

    fn new(id: i64, epoch: i16) -> TransactionalProducer {
        let sequences = BTreeMap::new();
        TransactionalProducer { id: ProducerId(id), epoch: ProducerEpoch(epoch), sequences }
    }

    /// Adds one record to the transaction.
    pub async fn write(
        &mut self,
        site: &Site,
        target: &TopicPartition,
        value: u64,
    ) -> Result<(), ReadOnly> {
        site.write(target, self.next_batch(target), &[value]).await
    }

    /// An empty batch for the transaction's next record in this partition.
    pub fn next_batch(&mut self, target: &TopicPartition) -> BatchBuilder {
        let sequence = self.sequences.entry(target.clone()).or_default();
        let batch = BatchBuilder::new().producer(self.id, self.epoch, Sequence(*sequence));
        *sequence += 1;
        batch.transactional()
    }

    /// Adds the group's offset in partition 0 of the mirrored topic to the transaction.
    pub async fn send_offset(&self, site: &Site, committed_offset: i64) {
        let partition = TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            topic_id: site.topic_id().unwrap().0,
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            group_id: GROUP.to_owned(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            topics: vec![topic],
            ..Default::default()
        };
        retry("the offset of a transaction", async || {
            let response: TxnOffsetCommitResponse =
                site.call(site.coordinator().await?, request.clone()).await?;
            accepted(response.topics[0].partitions[0].error_code)
        })
        .await;
    }

    /// Commits or aborts the transaction. Its markers may be written after this returns.
    pub async fn end(&mut self, site: &Site, end: TransactionEnd) {
        let request = EndTxnRequest {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            producer_id: self.id.0,
            producer_epoch: self.epoch.0,
            committed: end == TransactionEnd::Commit,
        };
        *self = retry("the end of a transaction", async || {
            let response: EndTxnResponse =
                site.call(coordinator(site).await?, request.clone()).await?;
            accepted(response.error_code)?;
            Ok(TransactionalProducer::new(response.producer_id, response.producer_epoch))
        })
        .await;
    }
}

async fn coordinator(site: &Site) -> Result<NodeId, String> {
    let request = FindCoordinatorRequest::for_key(TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
    let response: FindCoordinatorResponse = site.call_any(request).await?;
    let found = &response.coordinators[0];
    accepted(found.error_code).map(|()| NodeId(found.node_id))
}
