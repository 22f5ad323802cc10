//! Translates between the start offsets of share groups and committed offsets, so that the same
//! rules apply to copies of both.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use net::Client;
use protocol::api::ApiKey;
use protocol::ids::{Offset, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, OffsetCommitRequest,
};
use raft::MetadataImage;

use super::{SOURCE_DEADLINE, expect};
use crate::mirrors::source;
use crate::mirrors::source::survey::{Survey, metadata_request};
use crate::partition::mirror::services::SourcePartition;

/// Groups per request.
const GROUPS_MAX: usize = 1_000;

/// Kafka can take seconds to find the groups' lag, and surveys must not wait behind that.
const LANE: u16 = u16::MAX;

/// Whether it is a share group whose offsets its broker reports, which Kafka 4.0 does not.
pub(in crate::mirrors) fn has_offsets(client: &Client, broker: i32, group: &ListedGroup) -> bool {
    group.group_type.eq_ignore_ascii_case("share") && {
        let connection = client.reconnecting(broker, 0).open_connection();
        connection.is_none_or(|it| it.version(ApiKey::DescribeShareGroupOffsets).is_some())
    }
}

/// The start offsets in the wanted topics, from the groups' coordinator at the source.
///
/// Kafka reports the start offset from before the last acknowledgement. But a group without lag
/// has finished all records below any end that the log had earlier.
pub(in crate::mirrors) async fn fetch(
    client: &Client,
    broker: i32,
    names: &[String],
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<OffsetFetchResponseGroup>, String> {
    let mut groups = Vec::new();
    for part in names.chunks(GROUPS_MAX) {
        let describe = || client.call_on(broker, LANE, all_of(part), SOURCE_DEADLINE);
        let mut response = expect(describe().await)?;
        let idle = without_lag(&mut response).into_iter().map(|(partition, _)| partition);
        let idle = Vec::from_iter(idle.filter(|it| is_wanted(&it.topic)));
        if !idle.is_empty() {
            let ends = log_ends(client, broker, &idle).await?;
            response = expect(describe().await)?;
            for (partition, start) in without_lag(&mut response) {
                *start = ends.get(&partition.id()).map_or(*start, |end| end.0.max(*start));
            }
        }
        groups.extend(
            as_commits(response, is_wanted).into_iter().filter(|it| part.contains(&it.group_id)),
        );
    }
    Ok(groups)
}

/// The partitions in which a group has no lag, each with its start offset.
fn without_lag(
    response: &mut DescribeShareGroupOffsetsResponse,
) -> Vec<(SourcePartition, &mut i64)> {
    let mut found = Vec::new();
    for of in response.groups.iter_mut().flat_map(|group| &mut group.topics) {
        let (topic, topic_id) = (TopicName::from(of.topic_name.as_str()), TopicId(of.topic_id));
        for it in of.partitions.iter_mut().filter(|it| it.lag == 0 && it.start_offset >= 0) {
            let (topic, partition) = (topic.clone(), PartitionIndex(it.partition_index));
            found.push((SourcePartition { topic, topic_id, partition }, &mut it.start_offset));
        }
    }
    found
}

async fn log_ends(
    client: &Client,
    broker: i32,
    partitions: &[SourcePartition],
) -> Result<BTreeMap<TopicIdPartition, Offset>, String> {
    let names = BTreeSet::from_iter(partitions.iter().map(|it| it.topic.clone()));
    let request = metadata_request(Some(&Vec::from_iter(names)));
    let survey = Survey::new(expect(client.call(broker, request, SOURCE_DEADLINE).await)?);
    let (mut seen, mut ends) = (BTreeSet::new(), BTreeMap::new());
    let mut by_leader: BTreeMap<i32, Vec<&SourcePartition>> = BTreeMap::new();
    for partition in partitions.iter().filter(|it| seen.insert(it.id())) {
        if let Some(leader) = survey.leader(partition).ok().and_then(|it| it.broker) {
            by_leader.entry(leader).or_default().push(partition);
        }
    }
    let queries =
        by_leader.iter().map(|(at, led)| source::log_ends(client, led, *at, SOURCE_DEADLINE));
    ends.extend(join_all(Vec::from_iter(queries)).await.into_iter().flatten().flatten());
    // Otherwise the group would seem to have been rewound.
    if ends.len() < seen.len() {
        return Err("the source did not report the ends of partitions of share groups".to_owned());
    }
    Ok(ends)
}

/// Requests all start offsets of some groups.
pub(super) fn all_of(names: &[String]) -> DescribeShareGroupOffsetsRequest {
    let group = |name: &String| requested::DescribeShareGroupOffsetsRequestGroup {
        group_id: name.clone(),
        topics: None,
    };
    DescribeShareGroupOffsetsRequest { groups: names.iter().map(group).collect() }
}

/// Each partition has a coordinator of its own. If one fails, so does the group: otherwise the
/// partition would seem to have no offset.
pub(super) fn as_commits(
    response: DescribeShareGroupOffsetsResponse,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<OffsetFetchResponseGroup> {
    let groups = response.groups.into_iter().map(|group| {
        let (mut error_code, mut topics) = (group.error_code, Vec::new());
        for topic in group.topics.into_iter().filter(|it| is_wanted(&it.topic_name)) {
            let mut partitions = Vec::new();
            for it in topic.partitions {
                if it.error_code != 0 {
                    error_code = it.error_code;
                } else if it.start_offset >= 0 {
                    partitions.push(OffsetFetchResponsePartitions {
                        partition_index: it.partition_index,
                        committed_offset: it.start_offset,
                        ..Default::default()
                    });
                }
            }
            topics.push(OffsetFetchResponseTopics {
                name: topic.topic_name,
                topic_id: topic.topic_id,
                partitions,
            });
        }
        OffsetFetchResponseGroup { group_id: group.group_id, topics, error_code }
    });
    groups.collect()
}

/// The request that makes the offsets of a commit the start offsets of a share group.
pub(super) fn as_change(
    image: &MetadataImage,
    commit: OffsetCommitRequest,
) -> AlterShareGroupOffsetsRequest {
    let topics = commit.topics.iter().filter_map(|topic| {
        let partitions =
            topic.partitions.iter().map(|it| AlterShareGroupOffsetsRequestPartition {
                partition_index: it.partition_index,
                start_offset: it.committed_offset,
            });
        let topic_name = image.topics.name_of(TopicId(topic.topic_id))?.to_string();
        Some(AlterShareGroupOffsetsRequestTopic { topic_name, partitions: partitions.collect() })
    });
    AlterShareGroupOffsetsRequest { topics: topics.collect(), group_id: commit.group_id }
}
