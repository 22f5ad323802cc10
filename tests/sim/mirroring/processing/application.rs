//! An application that reads its input, writes one output for each record, and then commits: as
//! its group's offset, and in a topic of positions as Kafka Connect does.

use std::collections::{BTreeMap, BTreeSet};

use protocol::batch::BatchBuilder;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{
    NodeId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicIdPartition,
};
use protocol::items::TRANSACTION_KEY_TYPE;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use crate::mirroring::clients::GROUP;
use crate::mirroring::site::{Site, accepted, batches, records_of, retry};

/// The topic in which the application keeps its position.
pub const POSITIONS: &str = "positions";

const TRANSACTIONAL_ID: &str = "application";

/// A partition by its topic's name and its index.
pub type Output = (String, i32);

/// The value of each output is the offset of its input.
#[derive(Default)]
pub struct Application {
    /// The offset of the next input.
    pub position: i64,
    /// Its producer id and epoch, if it uses transactions.
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<Output, i32>,
}

impl Application {
    /// An application that commits its output and its offset in one transaction.
    pub async fn transactional(site: &Site) -> Application {
        let request = InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let producer = retry("a producer id", async || {
            let response: InitProducerIdResponse =
                site.call(transaction_coordinator(site).await?, request.clone()).await?;
            accepted(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
        });
        Application { producer: Some(producer.await), ..Application::default() }
    }

    /// Writes the output of the next input, and commits nothing.
    pub async fn process(&mut self, site: &Site, output: &Output) {
        let mut batch = BatchBuilder::new();
        if let Some((id, epoch)) = self.producer {
            let sequence = self.sequences.entry(output.clone()).or_default();
            batch = batch
                .producer(ProducerId(id), ProducerEpoch(epoch), Sequence(*sequence))
                .transactional();
            *sequence += 1;
        }
        write(site, output, batch, self.position, self.producer.is_some()).await;
        self.position += 1;
    }

    /// Commits all that was processed.
    pub async fn commit(&mut self, site: &Site) {
        match self.producer {
            Some(producer) => {
                self.commit_offset_in_transaction(site, producer).await;
                self.producer = Some(end_transaction(site, producer).await);
                self.sequences.clear();
            }
            None => site.commit(0, self.position).await,
        }
        write(site, &(POSITIONS.to_owned(), 0), BatchBuilder::new(), self.position, false).await;
    }

    async fn commit_offset_in_transaction(&self, site: &Site, producer: (i64, i16)) {
        let committed_offset = self.position;
        let topic = TxnOffsetCommitRequestTopic {
            topic_id: site.topic_id().unwrap().0,
            partitions: vec![TxnOffsetCommitRequestPartition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            group_id: GROUP.to_owned(),
            producer_id: producer.0,
            producer_epoch: producer.1,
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
}

/// Commits, and returns the producer's next id and epoch.
async fn end_transaction(site: &Site, (producer_id, producer_epoch): (i64, i16)) -> (i64, i16) {
    let transactional_id = TRANSACTIONAL_ID.to_owned();
    let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: true };
    retry("the end of a transaction", async || {
        let response: EndTxnResponse =
            site.call(transaction_coordinator(site).await?, request.clone()).await?;
        accepted(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
    })
    .await
}

async fn transaction_coordinator(site: &Site) -> Result<NodeId, String> {
    let request = FindCoordinatorRequest::for_key(TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
    let response: FindCoordinatorResponse = site.call_any(request).await?;
    let found = &response.coordinators[0];
    accepted(found.error_code).map(|()| NodeId(found.node_id))
}

/// Writes one record with acks=all.
pub async fn write(
    site: &Site,
    output: &Output,
    batch: BatchBuilder,
    value: i64,
    is_transactional: bool,
) {
    let now = site.brokers()[0].host.clock.wall_time();
    let batch = batch.record(now, None, Some(&value.to_be_bytes()[..])).build();
    let (topic, index) = output;
    retry("a write", async || {
        let (id, leader) = leader_of(site, output)?;
        let mut request =
            ProduceRequest::for_partition(topic, id.topic_id, *index, batch.clone(), 5_000);
        request.transactional_id = is_transactional.then(|| TRANSACTIONAL_ID.to_owned());
        let response: ProduceResponse = site.call(leader, request).await?;
        accepted(response.responses[0].partition_responses[0].error_code)
    })
    .await;
}

fn leader_of(site: &Site, (topic, index): &Output) -> Result<(TopicIdPartition, NodeId), String> {
    let image = site.brokers()[0].host.image();
    let topic_id = image.topics.id_of(topic).ok_or("no topic")?;
    let id = TopicIdPartition { topic_id, partition: PartitionIndex(*index) };
    let leader = image.topics.partition(id).and_then(|partition| partition.leader);
    Ok((id, leader.ok_or("no leader")?))
}

/// The values that a `read_committed` consumer gets from a partition; none if it does not exist.
pub fn visible_values(site: &Site, output: &Output) -> BTreeSet<i64> {
    let (mut visible, mut open) = (BTreeSet::new(), Vec::new());
    let Ok((id, leader)) = leader_of(site, output) else { return visible };
    let leader = site.brokers().into_iter().find(|node| node.host.node_id() == leader).unwrap();
    let log = leader.partitions.get(&id).unwrap().shared().view().unwrap();
    for batch in batches(&log) {
        let values = records_of(&batch).into_iter().map(|(_, value)| value.cast_signed());
        if !batch.header.is_transactional() {
            visible.extend(values);
        } else if !batch.header.is_control() {
            open.extend(values);
        } else if let Some(ControlRecord::EndTransaction { end: TransactionEnd::Commit, .. }) =
            ControlRecord::of_batch(&batch).unwrap()
        {
            visible.extend(open.drain(..));
        } else {
            open.clear();
        }
    }
    visible
}
