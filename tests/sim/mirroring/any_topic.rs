//! Creates, writes and reads any topic of a site, not only the one that every story mirrors.

use std::collections::BTreeMap;

use actors::runtime::entropy::Entropy;
use protocol::batch::BatchBuilder;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, ProducerId, TopicIdPartition, TopicPartition};
use protocol::messages::{ProduceRequest, ProduceResponse};

use super::site::{Records, Site, accepted, batches, records_of, retry};
use crate::harness::client::Client;

/// The only transactional id on a site.
pub const TRANSACTIONAL_ID: &str = "application";

/// A write was refused because its topic is read-only.
#[derive(Debug)]
pub struct ReadOnly;

impl Site {
    /// Creates a topic with the default settings.
    pub async fn create_topic(&self, topic: &str, partitions: i32) {
        let cluster = &self.cluster;
        let admin = Client::new("admin", &cluster.running, Entropy::seeded(0), &cluster.trace);
        admin.create(topic, partitions, -1, &[]).await;
    }

    /// Adds a record for each value to a batch, and writes the batch with acks=all.
    pub async fn write(
        &self,
        target: &TopicPartition,
        mut batch: BatchBuilder,
        values: &[u64],
    ) -> Result<(), ReadOnly> {
        let now = self.brokers()[0].host.clock.wall_time();
        for value in values {
            batch = batch.record(now, None, Some(&value.to_be_bytes()[..]));
        }
        let batch = batch.build_batch();
        retry("a write", async || {
            let (id, leader) = self.leader_of(target)?;
            let name = target.topic.as_str();
            let bytes = batch.bytes.clone();
            let mut request =
                ProduceRequest::for_partition(name, id.topic_id, id.partition.0, bytes, 5_000);
            request.transactional_id =
                batch.header.is_transactional().then(|| TRANSACTIONAL_ID.to_owned());
            let response: ProduceResponse = self.call(leader, request).await?;
            match response.responses[0].partition_responses[0].error_code {
                code if code == ErrorCode::PolicyViolation.code() => Ok(Err(ReadOnly)),
                code => accepted(code).map(Ok),
            }
        })
        .await
    }

    /// The records that a `read_committed` consumer gets from a partition, if that exists.
    pub fn visible_records(&self, partition: &TopicPartition) -> Records {
        let mut visible = Records::new();
        let Ok((id, leader)) = self.leader_of(partition) else { return visible };
        let leader = self.brokers().into_iter().find(|node| node.host.node_id() == leader);
        let log = leader.unwrap().partitions.get(&id).unwrap().shared().view().unwrap();
        let mut open = BTreeMap::<ProducerId, Records>::new();
        for batch in batches(&log) {
            let producer = batch.header.producer_id;
            if !batch.header.is_transactional() {
                visible.extend(records_of(&batch));
            } else if !batch.header.is_control() {
                open.entry(producer).or_default().extend(records_of(&batch));
            } else if let Some(ended) = open.remove(&producer)
                && let Some(ControlRecord::EndTransaction { end: TransactionEnd::Commit, .. }) =
                    ControlRecord::of_batch(&batch).unwrap()
            {
                visible.extend(ended);
            }
        }
        visible.split_off(&log.log_start().0)
    }

    fn leader_of(&self, target: &TopicPartition) -> Result<(TopicIdPartition, NodeId), String> {
        let image = self.brokers()[0].host.image();
        let topic_id = image.topics.id_of(target.topic.as_str()).ok_or("no topic")?;
        let id = TopicIdPartition { topic_id, partition: target.partition };
        let leader = image.topics.partition(id).and_then(|partition| partition.leader);
        Ok((id, leader.ok_or("no leader")?))
    }
}
