//! Creates, writes and reads any topic of a site, not only the one that every story mirrors.

use std::collections::BTreeMap;

use actors::runtime::entropy::Entropy;
use protocol::batch::BatchBuilder;
use protocol::control::{ControlRecord, TransactionEnd};
use protocol::ids::{ProducerId, TopicPartition};

use super::site::{Records, Site, batches, records_of};
use super::site_client::{SiteClient, TRANSACTIONAL_ID};
use crate::harness::clients::client::Client;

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
        let id = batch.header.is_transactional().then_some(TRANSACTIONAL_ID);
        Box::pin(SiteClient::of(self).write(target, batch.bytes, id)).await.map_err(|_| ReadOnly)
    }

    /// The records that a `read_committed` consumer gets from a partition, if that exists.
    pub fn visible_records(&self, partition: &TopicPartition) -> Records {
        let mut visible = Records::new();
        let Ok((id, leader)) = SiteClient::of(self).leader_of(partition) else { return visible };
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
}
