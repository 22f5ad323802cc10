//! Translates between the start offsets of share groups and committed offsets, so that the same
//! rules apply to copies of both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use net::Client;
use parking_lot::Mutex;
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
use tokio::time::Instant;

use super::group_parts::{Parts, count_offsets, keep_requested};
use super::{SOURCE_DEADLINE, expect};
use crate::mirrors::source;
use crate::mirrors::source::allowance::Allowance;
use crate::mirrors::source::survey::{Survey, metadata_request};
use crate::partition::mirror::services::SourcePartition;

/// Groups per request, unless their response is too large.
const GROUPS_MAX: usize = 1_000;

/// What each group adds to the deadline of a request. Kafka can take 16 ms for one.
const TIME_PER_GROUP: Duration = Duration::from_millis(50);

/// Kafka can take seconds to find the groups' lag, and surveys must not wait behind that.
const LANE: u16 = u16::MAX;

/// How long a floor is remembered for a group that the source no longer shows.
const FLOOR_MEMORY: Duration = Duration::from_secs(60 * 60);

/// Whether it is a share group whose offsets its broker reports, which Kafka 4.0 does not.
pub(in crate::mirrors) fn has_offsets(client: &Client, broker: i32, group: &ListedGroup) -> bool {
    group.group_type.eq_ignore_ascii_case("share") && {
        let connection = client.reconnecting(broker, 0).open_connection();
        connection.is_none_or(|it| it.version(ApiKey::DescribeShareGroupOffsets).is_some())
    }
}

/// How far groups had got when they last had no lag, if the source reported less. Without this,
/// the next record would look like a reset to the reported offset.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Floors(Mutex<BTreeMap<(String, TopicIdPartition), Floor>>);

#[derive(Debug, Clone, Copy)]
struct Floor {
    reported: i64,
    finished: i64,
    seen_at: Instant,
}

/// A group's start offset and lag in one partition.
struct Start<'a> {
    group: &'a str,
    partition: SourcePartition,
    offset: &'a mut i64,
    lag: i64,
}

impl Floors {
    /// Forgets old floors, and those that exceed what a pass may keep.
    fn prune(&self) {
        let allowance = Allowance::default();
        self.0.lock().retain(|(group, _), floor| {
            floor.seen_at.elapsed() < FLOOR_MEMORY && allowance.take(group.len()).is_ok()
        });
    }

    /// A floor holds only while the source reports the same offset.
    fn of(&self, start: &Start<'_>) -> Option<i64> {
        let floor = *self.0.lock().get(&(start.group.to_owned(), start.partition.id()))?;
        (floor.reported == *start.offset).then_some(floor.finished)
    }

    /// Raises a start offset, given log ends from `before` and `after` it was read.
    fn raise(&self, start: &mut Start<'_>, before: Option<Offset>, after: Option<Offset>) {
        // Only the lag shows a reset to the very offset that was reported.
        let floor = self.of(start).filter(|floor| {
            after.is_none_or(|end| end.0.saturating_sub(start.lag.max(0)) >= *floor)
        });
        let finished = before.filter(|_| start.lag == 0).map(|end| end.0).or(floor);
        let (key, reported) = ((start.group.to_owned(), start.partition.id()), *start.offset);
        if let Some(finished) = finished.filter(|it| *it > reported) {
            self.0.lock().insert(key, Floor { reported, finished, seen_at: Instant::now() });
            *start.offset = finished;
        } else {
            self.0.lock().remove(&key);
        }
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
    floors: Option<&Floors>,
    allowance: &Allowance,
) -> Result<Vec<OffsetFetchResponseGroup>, String> {
    let (mut groups, no_floors) = (Vec::new(), Floors::default());
    let floors = floors.unwrap_or(&no_floors);
    floors.prune();
    let mut parts = Parts::new(names, GROUPS_MAX);
    while let Some(part) = parts.next() {
        let count = u32::try_from(part.len()).unwrap_or(u32::MAX);
        let deadline = SOURCE_DEADLINE + TIME_PER_GROUP * count;
        let describe = || client.call_on(broker, LANE, all_of(part), deadline);
        let first = describe().await;
        if parts.split_if_too_large(part, &first)? {
            continue;
        }
        let mut response = requested_in(expect(first)?, part);
        let idle = select(&starts(&mut response, is_wanted), |it| it.lag == 0);
        let before = log_ends(client, broker, &idle).await?;
        if !idle.is_empty() {
            response = requested_in(expect(describe().await)?, part);
        }
        let starts = starts(&mut response, is_wanted);
        let doubtful = select(&starts, |it| it.lag > 0 && floors.of(it).is_some());
        let after = log_ends(client, broker, &doubtful).await?;
        for mut start in starts {
            let id = start.partition.id();
            // A floor has a copy of the name of its group.
            allowance.take(start.group.len())?;
            floors.raise(&mut start, before.get(&id).copied(), after.get(&id).copied());
        }
        let commits = as_commits(response, is_wanted);
        count_offsets(&commits, allowance)?;
        groups.extend(commits);
    }
    Ok(groups)
}

fn requested_in(
    mut response: DescribeShareGroupOffsetsResponse,
    names: &[String],
) -> DescribeShareGroupOffsetsResponse {
    keep_requested(&mut response.groups, names, |group| &group.group_id);
    response
}

fn starts<'a>(
    response: &'a mut DescribeShareGroupOffsetsResponse,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<Start<'a>> {
    let mut found = Vec::new();
    for group in &mut response.groups {
        for of in group.topics.iter_mut().filter(|it| is_wanted(&it.topic_name)) {
            let (topic, topic_id) =
                (TopicName::from(of.topic_name.as_str()), TopicId(of.topic_id));
            for it in
                of.partitions.iter_mut().filter(|it| it.error_code == 0 && it.start_offset >= 0)
            {
                let (topic, partition) = (topic.clone(), PartitionIndex(it.partition_index));
                let partition = SourcePartition { topic, topic_id, partition };
                let (offset, lag) = (&mut it.start_offset, it.lag);
                found.push(Start { group: &group.group_id, partition, offset, lag });
            }
        }
    }
    found
}

fn select(starts: &[Start<'_>], is_due: impl Fn(&Start<'_>) -> bool) -> Vec<SourcePartition> {
    starts.iter().filter(|it| is_due(it)).map(|it| it.partition.clone()).collect()
}

async fn log_ends(
    client: &Client,
    broker: i32,
    partitions: &[SourcePartition],
) -> Result<BTreeMap<TopicIdPartition, Offset>, String> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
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
    let groups = names.iter().map(group).collect();
    DescribeShareGroupOffsetsRequest { groups, include_origins: false }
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
                        origin: it.origin,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_records_do_not_rewind_a_share_group_but_resets_do() {
        let floors = Floors::default();
        let copied = |mut offset, lag, end| {
            let (topic, partition) = (TopicName::from("t"), PartitionIndex(0));
            let partition = SourcePartition { topic, topic_id: TopicId::ZERO, partition };
            let mut start = Start { group: "g", partition, offset: &mut offset, lag };
            floors.raise(&mut start, Some(Offset(end)), Some(Offset(end)));
            offset
        };
        for reset in [2, 4, 6] {
            assert_eq!([copied(4, 0, 10), copied(4, 1, 11), copied(4, -1, 11)], [10; 3]);
            assert_eq!([copied(reset, 11 - reset, 11), copied(4, 1, 11)], [reset, 4]);
        }
    }
}
