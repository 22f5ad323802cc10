//! Disasters after which Kafka lacks whole topics, or the ends of its logs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use operations::request::{TopicRequest, TopicSelector};
use operations::stop;
use operations::wait::WaitOptions;
use protocol::ids::TopicPartition;
use tokio::time::sleep;

use super::plan::{Disaster, Extent, Loss};
use super::story::{Story, create_topic};
use crate::harness::mirroring::site::{TOPIC, batches};
use crate::harness::simulation::WAIT_TIMEOUT;

/// Long enough for the standby to reconnect to Kafka, and for several rounds of its sync.
pub const NOTICE_TIME: Duration = Duration::from_secs(5);

/// The name that `standby create` gives its mirror.
const MIRROR: &str = "main";

impl Story {
    /// Ends with the applications on the standby, or stopped until a restore.
    pub async fn suffer_loss(&mut self, loss: Loss) {
        Box::pin(self.lose(loss.extent)).await;
        if loss.recreates_topics {
            Box::pin(self.create_missing_topics()).await;
        }
        if loss.is_noticed {
            sleep(NOTICE_TIME).await;
        }
        if loss.fails_over {
            let is_evident = loss.is_noticed && loss.extent != Extent::DeletedTopic;
            Box::pin(self.fail_over(if is_evident { "" } else { "--force" })).await;
        }
    }

    async fn lose(&mut self, extent: Extent) {
        match extent {
            Extent::Everything { keeps_cluster_id } => {
                Box::pin(self.work_before_loss()).await;
                Box::pin(self.rebuild_kafka(keeps_cluster_id)).await;
            }
            Extent::DeletedTopic => {
                Box::pin(self.work_before_loss()).await;
                self.delete_on_kafka(TOPIC).await;
            }
            Extent::Tails => {
                let (logs, _) = Box::pin(self.back_up_for(Disaster::LostTail)).await.unwrap();
                Box::pin(self.work_before_loss()).await;
                self.restore_kafka(logs, None).await;
            }
            Extent::SinceSnapshot => {
                let (logs, metadata) =
                    Box::pin(self.back_up_for(Disaster::Snapshot)).await.unwrap();
                let name = format!("late{}", self.laptops.len());
                create_topic(&self.pair.source, &mut self.applications, &name, 1).await;
                self.applications.write(&TopicPartition::new(&name, 0)).await;
                Box::pin(self.wait_for_copy()).await;
                Box::pin(self.work_before_loss()).await;
                self.restore_kafka(logs, metadata).await;
            }
        }
        self.has_kafka_lost_records = true;
        (self.follows_loss, self.is_restoring, self.is_paused) = (true, true, true);
    }

    /// From here on, every record must keep its offset.
    async fn work_before_loss(&mut self) {
        self.applications.ledger.offsets = Some(BTreeMap::new());
        self.start_applications();
        self.applications.write(&TopicPartition::new(TOPIC, 0)).await;
        self.applications.work(self.pair.below(6)).await;
        Box::pin(self.work_while_mirrored()).await;
        Box::pin(self.wait_for_copy()).await;
        Box::pin(self.check_standby()).await;
    }

    pub async fn rebuild_kafka(&mut self, keeps_cluster_id: bool) {
        let id = self.cluster_id_of_kafka();
        self.pair.source.cluster.rebuild(keeps_cluster_id.then_some(&*id)).await;
        assert_eq!(self.cluster_id_of_kafka() == id, keeps_cluster_id);
    }

    pub fn cluster_id_of_kafka(&self) -> String {
        self.pair.source.brokers()[0].host.image().cluster.id().unwrap().to_owned()
    }

    pub async fn delete_on_kafka(&self, topic: &str) {
        let names = [topic.to_owned()];
        Box::pin(self.kafka.admin.delete_topics(&names)).await.unwrap().remove(0).unwrap();
    }

    async fn create_missing_topics(&mut self) {
        let kafka = &self.pair.source;
        for ids in self.applications.partitions().chunk_by(|a, b| a.topic == b.topic) {
            let name = ids[0].topic.as_str();
            let count = ids.len().try_into().unwrap();
            if kafka.brokers()[0].host.image().topics.id_of(name).is_none() {
                create_topic(kafka, &mut self.applications, name, count).await;
            }
        }
    }

    /// Whether Kafka's first partition begins with records of the applications, not with padding.
    pub fn has_kafka_input_records(&self) -> bool {
        let Some((_, log)) = self.pair.source.replicas(0).pop() else { return false };
        let Some(first) = batches(&log).into_iter().next() else { return false };
        first
            .records()
            .unwrap()
            .all(|record| record.unwrap().value.is_some_and(|bytes| bytes.len() == 8))
    }

    /// A failover leaves the copies of deleted topics read-only, but the applications need them.
    pub async fn stop_deleted_topics(&self) {
        let admin = self.tool.standby();
        let rows = admin.describe(Some(MIRROR)).await.unwrap();
        let deleted = rows.into_iter().filter(|row| row.is_deleted_copy());
        let names: BTreeSet<_> = deleted.map(|row| row.topic).collect();
        if !names.is_empty() {
            let topics = TopicSelector::names(names.into_iter().collect::<Vec<_>>());
            let request = TopicRequest::new(MIRROR, &topics);
            Box::pin(stop::run(&admin, &request, WaitOptions::silent(WAIT_TIMEOUT)))
                .await
                .unwrap();
        }
    }
}
