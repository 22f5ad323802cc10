//! Fetches for the staging topics of a failback. The mirror never assigns a live topic and its
//! staging topic at the same time.

use std::collections::BTreeMap;

use net::Connection;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicId};
use raft::MetadataImage;

use crate::mirrors::mirror_fetcher::MirrorFetcherState;
use crate::partition::mirror::services::SourcePartition;

/// A fetcher's state for staging topics.
#[derive(Debug, Default)]
pub struct StagingTopics {
    /// The staging logs that were following the source when they were released, by live partition.
    checked: BTreeMap<(TopicId, PartitionIndex), CheckedLog>,
}

/// A history check that still holds after a swap. Repeating it would read a batch of every
/// partition, and forwarded writes would have to wait for that.
#[derive(Debug)]
struct CheckedLog {
    staging_id: TopicId,
    source_epoch: LeaderEpoch,
    /// Once this has closed, the source may have been restored from a backup.
    connection: Connection,
}

impl StagingTopics {
    /// Returns whether the log of a newly assigned partition needs no comparison.
    pub fn on_assign(
        &mut self,
        partition: &SourcePartition,
        source_epoch: LeaderEpoch,
        image: &MetadataImage,
    ) -> bool {
        let live_id = partition.topic_id;
        let checked = self.checked.remove(&(live_id, partition.partition));
        if partition.staging_id.is_some() {
            return false;
        }
        let swap = image.logs().by_id(live_id).and_then(|topic| topic.swap.as_ref());
        checked.zip(swap).is_some_and(|(checked, swap)| {
            checked.staging_id == swap.staging_id
                && checked.source_epoch == source_epoch
                && !checked.connection.is_closed()
        })
    }
}

/// Remembers that a staging log followed the source until it was released.
pub fn on_release(fetcher: &mut MirrorFetcherState, partition: &SourcePartition) {
    let Some(staging_id) = partition.staging_id else { return };
    let link =
        fetcher.client.reconnecting(fetcher.id.broker, fetcher.lane(fetcher.link.second_lane));
    if let Some(fetched) = fetcher.engine.partition(partition.id())
        && fetched.is_compared()
        && !fetcher.link.was_interrupted
        && let Some(connection) = link.open_connection()
    {
        let checked = CheckedLog { staging_id, source_epoch: fetched.source_epoch(), connection };
        fetcher.standby.staging.checked.insert((partition.topic_id, partition.partition), checked);
    }
}
