//! The offsets and the lag of consumer groups. A group's coordinator reports them, and requests
//! the ends of the partitions from their leaders at each scrape. What is unknown is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::{GroupCommand, GroupMachine, GroupResponse};
use futures_util::future::join_all;
use protocol::api::Response;
use protocol::ids::{NodeId, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{ListGroupsRequest, ListOffsetsRequest};
use raft::MetadataImage;
use tokio::time::Instant;

use super::families::{Definition, Families};
use crate::connection::broker::Broker;
use crate::connection::list_offsets::{CONSUMER, LATEST};
use crate::coordinators::{ShardKind, locate};
use crate::host::Host;
use crate::leader_client;

/// The time for all coordinators to respond, and then again for all leaders.
const STEP_DEADLINE: Duration = Duration::from_secs(2);

const OF_OFFSET: &[&str] = &["group", "topic", "partition"];

const OFFSET: Definition = Definition {
    name: "heliograph_consumer_committed_offset",
    help: "The offset that the group has committed.",
    labels: OF_OFFSET,
};

const LAG: Definition = Definition {
    name: "heliograph_consumer_lag_records",
    help: "How many offsets the high watermark is ahead of that. Missing while it is unknown.",
    labels: OF_OFFSET,
};

/// Adds the metrics of the groups that this node coordinates.
pub async fn collect(broker: &Broker, families: &mut Families) {
    // A node that is cut off does not know that others have taken over its groups.
    if broker.host.why_not_ready().is_some() {
        return;
    }
    let count = locate::partition_count(&broker.host.image(), ShardKind::Group).unwrap_or(0);
    let shards = (0..count).map(|index| groups_of_shard(broker, PartitionIndex(index)));
    let groups: Vec<_> = join_all(shards).await.into_iter().flatten().flatten().collect();
    let image = broker.host.image();
    let partitions = groups.iter().flat_map(offsets_of).map(|(id, _)| id).collect();
    // After the offsets, so that a consumer that keeps up does not seem to be ahead.
    let ends = high_watermarks(&broker.host, &image, partitions).await;
    for group in &groups {
        for (id, offset) in offsets_of(group) {
            let Some(topic) = image.topics.name_of(id.topic_id) else { continue };
            let labels: [&str; 3] = [&group.group_id, topic, &id.partition.to_string()];
            families.add(&OFFSET, &labels, offset as f64);
            if let Some(end) = ends.get(&id) {
                families.add(&LAG, &labels, end.saturating_sub(offset).max(0) as f64);
            }
        }
    }
}

/// The groups of a shard with their offsets; `None` unless it runs here and responds in time.
async fn groups_of_shard(
    broker: &Broker,
    partition: PartitionIndex,
) -> Option<Vec<OffsetFetchResponseGroup>> {
    let shard = locate::shard::<GroupMachine>(&broker.shards, partition).ok()?;
    let end = Instant::now() + STEP_DEADLINE;
    let list = GroupCommand::ListGroups(ListGroupsRequest::default());
    let Ok(GroupResponse::ListGroups(listed)) = shard.call(list, STEP_DEADLINE).await else {
        return None;
    };
    let mut groups = Vec::new();
    // One at a time, so that the requests of members do not queue behind a scrape.
    for group in listed.groups {
        let group_id = group.group_id;
        let all = OffsetFetchRequestGroup { group_id, topics: None, ..Default::default() };
        let left = end.checked_duration_since(Instant::now())?;
        match shard.call(GroupCommand::FetchOffsets(all), left).await {
            Ok(GroupResponse::FetchOffsets(offsets)) => groups.push(offsets),
            Ok(_) | Err(_) => return None,
        }
    }
    Some(groups)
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

/// Sends one request to each leader.
async fn high_watermarks(
    host: &Host,
    image: &MetadataImage,
    partitions: BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, i64> {
    let mut by_leader: BTreeMap<NodeId, Vec<TopicIdPartition>> = BTreeMap::new();
    for id in partitions {
        if let Some(leader) = image.topics.partition(id).and_then(|partition| partition.leader) {
            by_leader.entry(leader).or_default().push(id);
        }
    }
    let calls = by_leader.iter().map(|(leader, led)| query_leader(host, image, *leader, led));
    join_all(calls).await.into_iter().flatten().collect()
}

/// The high watermarks that `leader` reports for the sorted partitions `led`.
async fn query_leader(
    host: &Host,
    image: &MetadataImage,
    leader: NodeId,
    led: &[TopicIdPartition],
) -> Vec<(TopicIdPartition, i64)> {
    let leads = |now: &MetadataImage| {
        led.iter().any(|id| now.topics.partition(*id).is_some_and(|it| it.leader == Some(leader)))
    };
    let request = request_for(image, led).into();
    let response = leader_client::call(host, leader, request, STEP_DEADLINE, leads).await;
    let Ok(Response::ListOffsets(response)) = response else { return Vec::new() };
    let mut ends = Vec::new();
    for topic in response.topics {
        let Some(topic_id) = image.topics.id_of(&topic.name) else { continue };
        for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
            let partition = PartitionIndex(found.partition_index);
            ends.push((TopicIdPartition { topic_id, partition }, found.offset));
        }
    }
    ends
}

fn request_for(image: &MetadataImage, sorted: &[TopicIdPartition]) -> ListOffsetsRequest {
    let latest = |id: &TopicIdPartition| ListOffsetsPartition {
        partition_index: id.partition.0,
        timestamp: LATEST,
        ..ListOffsetsPartition::default()
    };
    let topics = sorted.chunk_by(|one, next| one.topic_id == next.topic_id).filter_map(|ids| {
        let name = image.topics.name_of(ids.first()?.topic_id)?.to_string();
        Some(ListOffsetsTopic { name, partitions: ids.iter().map(latest).collect() })
    });
    ListOffsetsRequest { replica_id: CONSUMER, topics: topics.collect(), ..Default::default() }
}
