//! Builds the queries for offsets and settings that both clients and mirrors send.

use std::collections::BTreeMap;

use crate::ids::LeaderEpoch;
use crate::messages::describe_configs_request::DescribeConfigsResource;
use crate::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::messages::list_offsets_response::ListOffsetsPartitionResponse;
use crate::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic};
use crate::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};
use crate::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use crate::messages::{
    DescribeConfigsRequest, ListOffsetsRequest, ListOffsetsResponse, OffsetFetchRequest,
    OffsetFetchResponse, OffsetForLeaderEpochRequest,
};

/// The timestamp with which ListOffsets requests the end of a log.
pub const LATEST: i64 = -1;

/// The timestamp with which ListOffsets requests the start of a log.
pub const EARLIEST: i64 = -2;

/// The timestamp with which ListOffsets requests the record with the highest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;

/// The timestamp with which ListOffsets requests the first offset on the broker's own disk. Those
/// before it are in tiered storage (KIP-405).
pub const EARLIEST_LOCAL: i64 = -4;

/// The first version of ListOffsets that knows [`EARLIEST_LOCAL`].
pub const EARLIEST_LOCAL_VERSION: i16 = 8;

/// Our own timestamp, with which ListOffsets requests the wall time of the last write to a log.
/// The records do not show it, because applications choose their timestamps.
pub const LAST_WRITE: i64 = -10_000;

/// The replica id of a caller that is not a broker.
const CONSUMER: i32 = -1;

impl ListOffsetsRequest {
    /// Looks up one timestamp as a `read_uncommitted` consumer. Each partition is given as its
    /// topic's name and its index, in any order.
    pub fn for_partitions<'a>(
        partitions: impl IntoIterator<Item = (&'a str, i32)>,
        timestamp: i64,
    ) -> ListOffsetsRequest {
        let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (topic, partition_index) in partitions {
            let query = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
            by_topic.entry(topic).or_default().push(query);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions })
            .collect();
        ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() }
    }
}

impl ListOffsetsResponse {
    /// The result for each partition, with the name of its topic.
    pub fn results(&self) -> impl Iterator<Item = (&str, &ListOffsetsPartitionResponse)> {
        self.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |result| (topic.name.as_str(), result))
        })
    }
}

/// Asks where a leader epoch ends in one partition.
#[derive(Clone, Copy, Debug)]
pub struct EpochQuery<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub epoch: LeaderEpoch,
    /// The epoch in which the broker has to lead, or `NONE` for any.
    pub current_epoch: LeaderEpoch,
}

impl OffsetForLeaderEpochRequest {
    /// Sends the queries, which may come in any order, as a consumer.
    pub fn for_partitions<'a>(
        queries: impl IntoIterator<Item = EpochQuery<'a>>,
    ) -> OffsetForLeaderEpochRequest {
        let mut by_topic: BTreeMap<&str, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        for EpochQuery { topic, partition, epoch, current_epoch } in queries {
            by_topic.entry(topic).or_default().push(OffsetForLeaderPartition {
                partition,
                leader_epoch: epoch.0,
                current_leader_epoch: current_epoch.0,
            });
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| OffsetForLeaderTopic { topic: name.to_owned(), partitions })
            .collect();
        OffsetForLeaderEpochRequest { replica_id: CONSUMER, topics }
    }
}

impl OffsetFetchRequestGroup {
    /// Requests a group's offsets in all topics.
    pub fn all_offsets(group: &str) -> OffsetFetchRequestGroup {
        OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() }
    }
}

impl OffsetFetchRequest {
    /// The first version that reports offsets which wait for the end of a transaction (KIP-447).
    pub const STABLE_VERSION: i16 = 7;

    /// The first version with several groups in a request (KIP-709).
    pub const MANY_GROUPS_VERSION: i16 = 8;

    /// Requests all offsets of some groups. Needs [`Self::MANY_GROUPS_VERSION`].
    pub fn for_groups(groups: &[impl AsRef<str>]) -> OffsetFetchRequest {
        let groups = groups.iter().map(AsRef::as_ref).map(OffsetFetchRequestGroup::all_offsets);
        OffsetFetchRequest { groups: groups.collect(), ..Default::default() }
    }

    /// Queries one group in the layout that precedes [`Self::MANY_GROUPS_VERSION`].
    pub fn for_single_group(group: OffsetFetchRequestGroup) -> OffsetFetchRequest {
        let topics = group.topics.map(|topics| {
            let converted = topics.into_iter().map(|topic| OffsetFetchRequestTopic {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
            });
            converted.collect()
        });
        OffsetFetchRequest { group_id: group.group_id, topics, ..Default::default() }
    }
}

impl OffsetFetchResponse {
    /// Converts the response to [`OffsetFetchRequest::for_single_group`] to the newer layout.
    pub fn into_single_group(self, group: &str) -> OffsetFetchResponseGroup {
        let topics = self.topics.into_iter().map(|topic| OffsetFetchResponseTopics {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(in_newer_layout).collect(),
            ..Default::default()
        });
        OffsetFetchResponseGroup {
            group_id: group.to_owned(),
            topics: topics.collect(),
            error_code: self.error_code,
        }
    }
}

fn in_newer_layout(partition: OffsetFetchResponsePartition) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
        ..Default::default()
    }
}

impl DescribeConfigsRequest {
    /// Requests the settings in `keys`, or all settings if that is `None`. Each resource is given
    /// as its type and its name.
    pub fn for_resources<'a>(
        resources: impl IntoIterator<Item = (i8, &'a str)>,
        keys: Option<&[&str]>,
    ) -> DescribeConfigsRequest {
        let resources =
            resources.into_iter().map(|(resource_type, name)| DescribeConfigsResource {
                resource_type,
                resource_name: name.to_owned(),
                configuration_keys: keys
                    .map(|keys| keys.iter().map(ToString::to_string).collect()),
            });
        DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
    }
}
