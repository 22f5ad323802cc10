//! Translates between the start offsets of share groups and committed offsets, so that the same
//! rules apply to copies of both.
//!
//! The start offset that Kafka reports for a share group predates the group's last
//! acknowledgement. But a group without lag has finished all records up to the log end, so the
//! mirror copies the log end instead, and remembers it as the group's *floor*. Without the floor,
//! the next record would give the group a lag again, and the group would seem to have been reset
//! to the reported offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::problem::Problem;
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
use crate::mirrors::error::{Error, expect};
use crate::mirrors::source;
use crate::mirrors::source::SOURCE_TIMEOUT;
use crate::mirrors::source::allowance::Allowance;
use crate::mirrors::source::scan::{MetadataScan, metadata_request};
use crate::partition::mirror::services::SourcePartition;

/// Groups per request, unless their response is too large.
const GROUPS_MAX: usize = 1_000;

/// The time that each group adds to the timeout of a request. Kafka can take 16 ms to describe a
/// group.
const TIME_PER_GROUP: Duration = Duration::from_millis(50);

/// These requests have their own connection. Kafka can take seconds to compute the groups' lag,
/// and scans must not wait behind that.
const LANE: u16 = u16::MAX;

/// How long a floor is remembered for a group that the source no longer shows.
const FLOOR_MEMORY: Duration = Duration::from_secs(60 * 60);

/// Whether `group` is a share group whose broker reports start offsets. Kafka 4.0 does not.
pub(in crate::mirrors) fn has_offsets(client: &Client, broker: i32, group: &ListedGroup) -> bool {
    if !group.group_type.eq_ignore_ascii_case("share") {
        return false;
    }
    let connection = client.reconnecting(broker, 0).open_connection();
    connection
        .is_none_or(|connection| connection.version(ApiKey::DescribeShareGroupOffsets).is_some())
}

/// The floors by group and partition.
#[derive(Debug, Default)]
pub(in crate::mirrors) struct Floors(Mutex<BTreeMap<(String, TopicIdPartition), Floor>>);

#[derive(Debug, Clone, Copy)]
struct Floor {
    /// The start offset that the source reported.
    reported: i64,
    /// The log end at that time, up to which the group had finished all records.
    finished: i64,
    seen_at: Instant,
}

/// A group's start offset and lag in one partition.
struct StartOffset<'a> {
    group: &'a str,
    partition: SourcePartition,
    offset: &'a mut i64,
    lag: i64,
}

impl Floors {
    /// Forgets expired floors, and any that exceed the memory allowance.
    fn prune(&self, allowance: &Allowance) {
        self.0.lock().retain(|(group, _), floor| {
            floor.seen_at.elapsed() < FLOOR_MEMORY && allowance.take(group.len()).is_ok()
        });
    }

    /// Returns the group's floor, which is valid only while the source reports the same offset.
    fn get(&self, start: &StartOffset<'_>) -> Option<i64> {
        let floor = *self.0.lock().get(&(start.group.to_owned(), start.partition.id()))?;
        (floor.reported == *start.offset).then_some(floor.finished)
    }

    /// Raises a start offset to its floor, and updates that floor. The log ends are from before
    /// and after the start offset was read.
    fn raise(
        &self,
        start: &mut StartOffset<'_>,
        end_before: Option<Offset>,
        end_after: Option<Offset>,
    ) {
        // A reset to exactly the reported offset shows only in the lag, which then reaches below
        // the floor. Such a floor is no longer valid.
        let lag = start.lag.max(0);
        let valid_floor = self
            .get(start)
            .filter(|floor| end_after.is_none_or(|Offset(end)| end.saturating_sub(lag) >= *floor));
        let finished = match end_before {
            Some(Offset(end)) if start.lag == 0 => Some(end),
            Some(_) | None => valid_floor,
        };
        let key = (start.group.to_owned(), start.partition.id());
        let reported = *start.offset;
        if let Some(finished) = finished.filter(|finished| *finished > reported) {
            self.0.lock().insert(key, Floor { reported, finished, seen_at: Instant::now() });
            *start.offset = finished;
        } else {
            self.0.lock().remove(&key);
        }
    }
}

/// Reads the start offsets in the wanted topics from the groups' coordinator at the source.
pub(in crate::mirrors) async fn fetch(
    client: &Client,
    broker: i32,
    names: &[String],
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
    floors: Option<&Floors>,
    allowance: &Allowance,
) -> Result<Vec<OffsetFetchResponseGroup>, Error> {
    let mut groups = Vec::new();
    let no_floors = Floors::default();
    let floors = floors.unwrap_or(&no_floors);
    floors.prune(&Allowance::of(client));
    let mut parts = Parts::new(names, GROUPS_MAX);
    while let Some(part) = parts.next() {
        let count = u32::try_from(part.len()).unwrap_or(u32::MAX);
        let timeout = SOURCE_TIMEOUT + TIME_PER_GROUP * count;
        let describe = || client.call_on(broker, LANE, all_of(part), timeout);
        let first_response = describe().await;
        if parts.split_if_too_large(part, &first_response)? {
            continue;
        }
        let mut response = only_requested(expect(first_response)?, part)?;
        let idle = partitions_where(&starts(&mut response, is_wanted), |start| start.lag == 0);
        let ends_before = log_ends(client, broker, &idle).await?;
        if !idle.is_empty() {
            // Describe the groups again. A lag of zero proves that a group has reached a log end
            // only if the lag was read after that log end.
            response = only_requested(expect(describe().await)?, part)?;
        }
        let starts = starts(&mut response, is_wanted);
        let maybe_reset =
            partitions_where(&starts, |start| start.lag > 0 && floors.get(start).is_some());
        let ends_after = log_ends(client, broker, &maybe_reset).await?;
        for mut start in starts {
            let id = start.partition.id();
            // Each floor stores the name of its group.
            allowance.take(start.group.len())?;
            floors.raise(&mut start, ends_before.get(&id).copied(), ends_after.get(&id).copied());
        }
        let commits = as_commits(response, is_wanted);
        count_offsets(&commits, allowance)?;
        groups.extend(commits);
    }
    Ok(groups)
}

fn only_requested(
    mut response: DescribeShareGroupOffsetsResponse,
    names: &[String],
) -> Result<DescribeShareGroupOffsetsResponse, Error> {
    keep_requested(&mut response.groups, names, |group| &group.group_id)?;
    Ok(response)
}

/// The valid start offsets in the wanted topics, borrowed so that they can be raised in place.
fn starts<'a>(
    response: &'a mut DescribeShareGroupOffsetsResponse,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<StartOffset<'a>> {
    let mut found = Vec::new();
    for group in &mut response.groups {
        for topic in group.topics.iter_mut().filter(|topic| is_wanted(&topic.topic_name)) {
            let name = TopicName::from(topic.topic_name.as_str());
            for result in &mut topic.partitions {
                if result.error_code != 0 || result.start_offset < 0 {
                    continue;
                }
                let partition = SourcePartition::new(
                    name.clone(),
                    TopicId(topic.topic_id),
                    PartitionIndex(result.partition_index),
                );
                found.push(StartOffset {
                    group: &group.group_id,
                    partition,
                    offset: &mut result.start_offset,
                    lag: result.lag,
                });
            }
        }
    }
    found
}

fn partitions_where(
    starts: &[StartOffset<'_>],
    is_selected: impl Fn(&StartOffset<'_>) -> bool,
) -> Vec<SourcePartition> {
    starts.iter().filter(|start| is_selected(start)).map(|start| start.partition.clone()).collect()
}

async fn log_ends(
    client: &Client,
    broker: i32,
    partitions: &[SourcePartition],
) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names: BTreeSet<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    let request = metadata_request(Some(&names.into_iter().collect::<Vec<_>>()));
    let scan = MetadataScan::new(client.ask(broker, request, SOURCE_TIMEOUT).await?);
    let mut seen = BTreeSet::new();
    let distinct: Vec<_> =
        partitions.iter().filter(|partition| seen.insert(partition.id())).cloned().collect();
    let ends = source::log_ends_at_leaders(client, &scan, &distinct, SOURCE_TIMEOUT).await;
    // With a log end missing, a group would seem to have been rewound.
    if ends.len() < seen.len() {
        return Err(Problem::ShareLogEndsMissing.into());
    }
    Ok(ends)
}

/// Requests all start offsets of some groups.
pub(super) fn all_of(names: &[String]) -> DescribeShareGroupOffsetsRequest {
    let groups = names
        .iter()
        .map(|name| requested::DescribeShareGroupOffsetsRequestGroup {
            group_id: name.clone(),
            topics: None,
        })
        .collect();
    DescribeShareGroupOffsetsRequest { groups, include_origins: false }
}

/// Converts start offsets to committed offsets. Each partition has its own share coordinator. If
/// one of them fails, the whole group gets its error code. Otherwise the failed partition would
/// seem to have no offset.
pub(super) fn as_commits(
    response: DescribeShareGroupOffsetsResponse,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<OffsetFetchResponseGroup> {
    let groups = response.groups.into_iter().map(|group| {
        let mut error_code = group.error_code;
        let mut topics = Vec::new();
        for topic in group.topics.into_iter().filter(|topic| is_wanted(&topic.topic_name)) {
            let mut partitions = Vec::new();
            for partition in topic.partitions {
                if partition.error_code != 0 {
                    error_code = partition.error_code;
                } else if partition.start_offset >= 0 {
                    partitions.push(OffsetFetchResponsePartitions {
                        partition_index: partition.partition_index,
                        committed_offset: partition.start_offset,
                        origin: partition.origin,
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
            topic.partitions.iter().map(|partition| AlterShareGroupOffsetsRequestPartition {
                partition_index: partition.partition_index,
                start_offset: partition.committed_offset,
                is_raised: partition.is_raised,
                truncation: partition.truncation,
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
            let topic = TopicName::from("t");
            let partition = PartitionIndex(0);
            let partition = SourcePartition::new(topic, TopicId::ZERO, partition);
            let mut start = StartOffset { group: "g", partition, offset: &mut offset, lag };
            floors.raise(&mut start, Some(Offset(end)), Some(Offset(end)));
            offset
        };
        for reset in [2, 4, 6] {
            assert_eq!([copied(4, 0, 10), copied(4, 1, 11), copied(4, -1, 11)], [10; 3]);
            assert_eq!([copied(reset, 11 - reset, 11), copied(4, 1, 11)], [reset, 4]);
        }
    }
}
