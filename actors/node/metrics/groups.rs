//! The offsets and the lag of consumer groups. A group's coordinator reports them, and requests
//! the ends of the partitions from their leaders at each scrape. What is unknown is left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::{GroupCommand, GroupMachine, GroupResponse};
use futures_util::future::{join, join_all};
use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use raft::MetadataImage;
use tokio::time::Instant;

use super::families::{Families, MetricDefinition, PartitionMetric};
use super::topics::Aggregation;
use crate::api::records::list_offsets::{EARLIEST, LATEST};
use crate::coordinators::{ShardKind, locate};
use crate::error::ActorRefusal;
use crate::host::leader_offsets;
use crate::request::broker::Broker;

/// The time for all coordinators to respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Every series repeats the id, so groups with longer ones are left out.
pub(super) const GROUP_ID_BYTES_MAX: usize = 255;

const OF_OFFSET: &[&str] = &["group", "topic"];

pub(super) const OFFSET: PartitionMetric = PartitionMetric {
    name: "heliograph_consumer_committed_offset",
    help: "The offset that the group has committed; for a topic, the sum of those offsets. \
           Groups with ids above 255 bytes are left out.",
    labels: OF_OFFSET,
    aggregation: Aggregation::Sum,
};

pub(super) const LAG: PartitionMetric = PartitionMetric {
    name: "heliograph_consumer_lag_records",
    help: "How many offsets the high watermark is ahead of the group's offset, without \
           deleted records. Missing if a partition's leader does not respond in time.",
    labels: OF_OFFSET,
    aggregation: Aggregation::Sum,
};

pub(super) const COMPLETE: MetricDefinition = MetricDefinition {
    name: "heliograph_consumer_metrics_complete",
    help: "0 if groups of this node are missing from this scrape.",
    labels: &[],
};

/// The offsets of the groups that this node coordinates.
pub struct Groups {
    groups: Vec<OffsetFetchResponseGroup>,
    is_complete: bool,
    starts: BTreeMap<TopicIdPartition, i64>,
    ends: BTreeMap<TopicIdPartition, i64>,
    image: Arc<MetadataImage>,
}

pub async fn collect(broker: &Broker) -> Groups {
    // A node that is cut off does not know that others have taken over its groups.
    let is_ready = broker.host.why_unavailable().is_none();
    let count = locate::partition_count(&broker.host.image(), ShardKind::Group);
    let shards = (0..count.filter(|_| is_ready).unwrap_or(0)).map(async |index| {
        let mut groups = Vec::new();
        (add_shard(broker, PartitionIndex(index), &mut groups).await, groups)
    });
    let shards = join_all(shards).await;
    let is_complete = is_ready && shards.iter().all(|(is_complete, _)| *is_complete);
    let groups: Vec<_> = shards.into_iter().flat_map(|(_, groups)| groups).collect();
    let image = broker.host.image();
    let partitions = groups.iter().flat_map(offsets_of).map(|(id, _)| id).collect();
    // After the offsets, so that a consumer that keeps up does not seem to be ahead.
    let query = |timestamp| leader_offsets::query(&broker.host, &image, &partitions, timestamp);
    let (starts, ends) = join(query(EARLIEST), query(LATEST)).await;
    Groups { groups, is_complete, starts, ends, image }
}

impl Groups {
    /// Takes too long for an async thread if there are many offsets.
    pub fn add_to(&self, families: &mut Families) {
        families.add(&COMPLETE, &[], f64::from(self.is_complete));
        for group in &self.groups {
            for (id, offset) in offsets_of(group) {
                let Some(topic) = self.image.topics.name_of(id.topic_id) else { continue };
                let labels: [&str; 2] = [&group.group_id, topic];
                let next = self.starts.get(&id).map_or(offset, |start| offset.max(*start));
                let lag = self.ends.get(&id).map(|end| end.saturating_sub(next).max(0) as f64);
                families.add_partition(&OFFSET, &labels, id.partition, Some(offset as f64));
                families.add_partition(&LAG, &labels, id.partition, lag);
            }
        }
    }
}

/// Adds the groups of a shard, if it runs here. Returns false if some are missing.
async fn add_shard(
    broker: &Broker,
    partition: PartitionIndex,
    groups: &mut Vec<OffsetFetchResponseGroup>,
) -> bool {
    let shard = match locate::shard::<GroupMachine>(&broker.shards, partition) {
        Ok(shard) => shard,
        Err(refusal) => return matches!(refusal, ActorRefusal::NotCoordinator),
    };
    let end = Instant::now() + STEP_TIMEOUT;
    let list = GroupCommand::ListGroups(Arc::default());
    let Ok(GroupResponse::ListGroups(listed)) = shard.call(list, STEP_TIMEOUT).await else {
        return false;
    };
    let fits = |group_id: &str| group_id.len() <= GROUP_ID_BYTES_MAX;
    // One at a time, so that the requests of members do not queue behind a scrape.
    for group in listed.groups.iter().filter(|group| fits(&group.group_id)) {
        let group_id = group.group_id.clone();
        let all = OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
        let left = end.saturating_duration_since(Instant::now());
        match shard.call(GroupCommand::FetchOffsets(all), left).await {
            Ok(GroupResponse::FetchOffsets(fetched)) => groups.push(fetched.offsets),
            Ok(_) | Err(_) => return false,
        }
    }
    listed.groups.iter().all(|group| fits(&group.group_id))
}

fn offsets_of(group: &OffsetFetchResponseGroup) -> impl Iterator<Item = (TopicIdPartition, i64)> {
    let offsets = group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|committed| {
            let partition = PartitionIndex(committed.partition_index);
            let id = TopicIdPartition { topic_id: TopicId(topic.topic_id), partition };
            (id, committed.committed_offset)
        })
    });
    offsets.filter(|(_, offset)| *offset >= 0)
}
