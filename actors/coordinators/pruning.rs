//! Prunes the logs of this node's share coordinators: each writes new snapshots, and the records
//! before them are deleted. Every replica syncs its log before it deletes them.

use coordinator::shares::{ShareMachine, ShareStateCommand};
use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;

use super::{ShardId, ShardKind, Shards, locate};
use crate::Error;
use crate::partition::RunningPartitions;

/// Prunes all logs at the configured interval. After a failure, the next round tries again.
pub(crate) async fn prune_for_ever(shards: Shards, partitions: RunningPartitions) {
    loop {
        tokio::time::sleep(shards.host.config.groups.share.prune_interval).await;
        for (ShardId { kind, partition }, _) in shards.running.entries() {
            if kind == ShardKind::Share
                && let Some(topic_id) = shards.host.image().topics.id_of(kind.topic())
                && let Err(error) =
                    prune(&shards, &partitions, TopicIdPartition { topic_id, partition }).await
            {
                tracing::warn!(%partition, %error, "a share coordinator's log was not pruned");
            }
        }
    }
}

async fn prune(
    shards: &Shards,
    partitions: &RunningPartitions,
    id: TopicIdPartition,
) -> Result<(), Error> {
    let Ok(shard) = locate::shard::<ShareMachine>(shards, id.partition) else { return Ok(()) };
    let Some(log) = partitions.get(&id) else { return Ok(()) };
    let Some(view) = log.shared().view() else { return Ok(()) };
    // Read before the snapshots are written, so that the deletion cannot reach them.
    let end = view.high_watermark();
    let timeout = shards.host.config.groups.share.write_timeout;
    let log_records = usize::try_from(end.0 - view.log_start().0).unwrap_or(0);
    match shard.call(ShareStateCommand::Snapshot { log_records }, timeout).await? {
        Ok(_) => log.delete_records(end, timeout).await.map(drop),
        // New snapshots would not shorten the log.
        Err(ErrorCode::OffsetNotAvailable) => Ok(()),
        Err(code) => Err(Error::from_code(code)),
    }
}
