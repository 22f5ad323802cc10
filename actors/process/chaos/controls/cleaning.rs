//! Runs retention or compaction now, on every in-sync replica.

use std::time::Duration;

use chaos_api::{Error, ErrorKind};
use futures_util::future::try_join_all;
use protocol::ids::{NodeId, Offset, TopicIdPartition};
use raft::ResourceKind;
use storage::{Cleaning, CleaningKind};
use tokio::sync::oneshot;

use super::{Controls, no_node, not_yet, retry};
use crate::node::log_manager;
use crate::process::internal_client::best_broker;

/// Records' ages are counted in whole milliseconds. After this pause, even `retention.ms=1`
/// expires every record that was written before the command.
const AGEING_PAUSE: Duration = Duration::from_millis(2);

impl Controls {
    /// Cleans the topic that `only` names. Without a name, cleans all topics except the internal
    /// ones. Returns the names of the partitions that were cleaned.
    pub async fn clean(
        &self,
        kind: CleaningKind,
        only: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        tokio::time::sleep(AGEING_PAUSE).await;
        let node = best_broker(&self.cluster).ok_or_else(no_node)?;
        let image = node.host.image();
        let settings = node.host.settings();
        let topics: Vec<_> = image.topics.iter_by_name().collect();
        let mut cleaned = Vec::new();
        for topic in topics {
            let name = &*topic.name;
            let config = settings.log_config(&topic.name);
            let applies = match kind {
                CleaningKind::Retention => config.retention.is_some(),
                CleaningKind::Compaction => config.compaction.is_some(),
            };
            let is_selected = match only {
                Some(only) => only == name,
                None => !raft::is_internal(name),
            };
            if !applies || !is_selected {
                continue;
            }
            // The test may have just changed the topic's settings through another node.
            let explicit = image.configs.settings(ResourceKind::Topic, name);
            self.await_images(|seen| seen.configs.settings(ResourceKind::Topic, name) == explicit)
                .await;
            for partition in topic.partitions.keys().copied().collect::<Vec<_>>() {
                let id = TopicIdPartition { topic_id: topic.id, partition };
                self.clean_partition(kind, id).await.map_err(|error: Error| {
                    error.kind.because(format!("{name}-{partition}: {error}"))
                })?;
                cleaned.push(format!("{name}-{partition}"));
            }
        }
        let Some(name) = only else { return Ok(cleaned) };
        if !cleaned.is_empty() {
            return Ok(cleaned);
        }
        // A topic was named, but nothing was cleaned.
        Err(ErrorKind::NoMatch.because(match (image.topics.by_name(name), kind) {
            (None, _) => format!("there is no topic '{name}'"),
            (_, CleaningKind::Retention) => format!("'{name}' needs cleanup.policy=delete"),
            (_, CleaningKind::Compaction) => format!("'{name}' needs cleanup.policy=compact"),
        }))
    }

    /// Cleans all in-sync replicas up to the leader's current log end.
    async fn clean_partition(
        &self,
        kind: CleaningKind,
        id: TopicIdPartition,
    ) -> Result<(), Error> {
        let (end, isr) = retry(|| async move {
            let partition = self.partition(id)?;
            let leader_id = partition.leader.ok_or_else(|| not_yet("it has no leader"))?;
            let leader = self.node(leader_id)?;
            let view = leader.partitions.get(&id).and_then(|replica| replica.shared().view());
            let end = view.ok_or_else(|| not_yet("it is offline"))?.log_end();
            Ok((end, partition.isr.clone()))
        })
        .await?;
        let cleanings =
            isr.into_iter().map(|node| retry(move || self.clean_replica(kind, id, node, end)));
        try_join_all(cleanings).await.map(drop)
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
        let host = &broker.host;
        let replica = broker.partitions.get(&id).ok_or_else(busy)?;
        let cleaning = Cleaning {
            id: replica.shared().log_id(),
            kind,
            end,
            config: replica.shared().log_config(host, &host.image()),
            now: host.clock.wall_time(),
            cleanup: log_manager::cleanup(host),
        };
        let (reply, outcome) = oneshot::channel();
        host.log_dir()
            .map_err(not_yet)?
            .clean(cleaning, Box::new(|result| drop(reply.send(result))));
        let is_cleaned = outcome
            .await
            .map_err(|_| busy())?
            .map_err(|error| ErrorKind::Failed.because(format!("node {node}: {error}")))?;
        if is_cleaned { Ok(()) } else { Err(busy()) }
    }
}
