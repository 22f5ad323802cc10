//! Runs retention or compaction now, on every in-sync replica.

use std::time::Duration;

use chaos::{Error, ErrorKind};
use futures_util::future::try_join_all;
use protocol::ids::{NodeId, Offset, TopicIdPartition};
use raft::ResourceKind;
use storage::{Cleaning, CleaningKind};
use tokio::sync::oneshot;

use super::{Controls, no_node, not_yet, retry};
use crate::node::log_manager;
use crate::process::internal_client::best_broker;

/// Ages are whole milliseconds. After this pause, `retention.ms=1` covers every earlier record.
const AGEING: Duration = Duration::from_millis(2);

impl Controls {
    /// Cleans one topic, or all but the internal ones, and returns their partitions.
    pub async fn clean(
        &self,
        kind: CleaningKind,
        only: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        tokio::time::sleep(AGEING).await;
        let node = best_broker(&self.cluster).ok_or_else(no_node)?;
        let (image, settings) = (node.host.image(), node.host.settings());
        let topics: Vec<_> = image.topics.iter_by_name().collect();
        let mut hit = Vec::new();
        for topic in topics {
            let (name, config) = (&*topic.name, settings.log_config(&topic.name));
            let applies = match kind {
                CleaningKind::Retention => config.retention.is_some(),
                CleaningKind::Compaction => config.compaction.is_some(),
            };
            if !applies || only.map_or(raft::is_internal(name), |only| only != name) {
                continue;
            }
            // The test may have changed them just now, through another node.
            let own = image.configs.settings(ResourceKind::Topic, name);
            self.await_images(|it| it.configs.settings(ResourceKind::Topic, name) == own).await;
            for partition in topic.partitions.keys().copied().collect::<Vec<_>>() {
                let id = TopicIdPartition { topic_id: topic.id, partition };
                let named = |it: Error| it.kind.because(format!("{name}-{partition}: {it}"));
                self.clean_partition(kind, id).await.map_err(named)?;
                hit.push(format!("{name}-{partition}"));
            }
        }
        let Some(name) = only.filter(|_| hit.is_empty()) else { return Ok(hit) };
        Err(ErrorKind::NoMatch.because(match (image.topics.by_name(name), kind) {
            (None, _) => format!("there is no topic '{name}'"),
            (_, CleaningKind::Retention) => format!("'{name}' needs cleanup.policy=delete"),
            (_, CleaningKind::Compaction) => format!("'{name}' needs cleanup.policy=compact"),
        }))
    }

    async fn clean_partition(
        &self,
        kind: CleaningKind,
        id: TopicIdPartition,
    ) -> Result<(), Error> {
        let (end, isr) = retry(|| async move {
            let partition = self.partition(id)?;
            let leader =
                self.node(partition.leader.ok_or_else(|| not_yet("it has no leader"))?)?;
            let view = leader.partitions.get(&id).and_then(|it| it.shared().view());
            Ok((view.ok_or_else(|| not_yet("it is offline"))?.log_end(), partition.isr.clone()))
        })
        .await?;
        let clean = |node| retry(move || self.clean_replica(kind, id, node, end));
        try_join_all(isr.into_iter().map(clean)).await.map(drop)
    }

    async fn clean_replica(
        &self,
        kind: CleaningKind,
        id: TopicIdPartition,
        node: NodeId,
        end: Offset,
    ) -> Result<(), Error> {
        let partition = self.partition(id)?;
        if partition.leader.is_some() && !partition.is_in_sync(node) {
            return Ok(());
        }
        let busy = || not_yet(format!("on node {node} it is offline, busy or not all committed"));
        let broker = self.node(node)?;
        let (host, replica) = (&broker.host, broker.partitions.get(&id).ok_or_else(busy)?);
        let cleaning = Cleaning {
            id: replica.shared().log_id(),
            kind,
            end,
            config: replica.shared().log_config(host),
            now: host.clock.wall_time(),
            cleanup: log_manager::cleanup(&host.config.cleaner),
        };
        let (reply, outcome) = oneshot::channel();
        host.log_dir().map_err(not_yet)?.clean(cleaning, Box::new(|it| drop(reply.send(it))));
        match outcome.await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) | Err(_) => Err(busy()),
            Ok(Err(error)) => Err(ErrorKind::Failed.because(format!("node {node}: {error}"))),
        }
    }
}
