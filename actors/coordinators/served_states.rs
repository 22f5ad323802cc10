//! ReadMirrorStates and WriteMirrorStates (keys 100 and 101, version 0), which only brokers send.
//! Routes a request's partitions to the shards that coordinate them, and merges the results; rows
//! of other nodes' shards get NOT_COORDINATOR. A write is acknowledged once it is durable.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{MirrorStateCommand, MirrorStateMachine, MirrorStateResponse};
use futures_util::future::join_all;
use mirror::MirroringState;
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::read_mirror_states_request::ReadMirrorStateTopic;
use protocol::messages::read_mirror_states_response::{
    ReadMirrorStatePartitionResult, ReadMirrorStateTopicResult,
};
use protocol::messages::write_mirror_states_request::{
    WriteMirrorStatePartition, WriteMirrorStateTopic,
};
use protocol::messages::write_mirror_states_response::{
    WriteMirrorStatePartitionResult, WriteMirrorStateTopicResult,
};
use protocol::messages::{
    ReadMirrorStatesRequest, ReadMirrorStatesResponse, WriteMirrorStatesRequest,
    WriteMirrorStatesResponse,
};
use raft::MetadataImage;
use uuid::Uuid;

use super::{Shards, locate};

/// Timeout for one shard, including the replication of a write.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The position of a partition in the request: topic index and partition index.
type Place = (usize, usize);

/// A request's partitions by shard, and those that are refused at once.
struct Routed {
    shards: BTreeMap<PartitionIndex, Vec<Place>>,
    refused: BTreeMap<Place, ErrorCode>,
}

/// Finds the shard of every partition. `topics` has the ids of the request's topics in its order,
/// each with its partitions; `check` may refuse single partitions.
fn route(
    shards: &Shards,
    mirror: &str,
    topics: impl Iterator<Item = (Option<TopicId>, Vec<i32>)>,
    check: impl Fn(&MetadataImage, Place, TopicIdPartition) -> Result<(), ErrorCode>,
) -> Routed {
    let image = shards.host.image();
    let mut routed = Routed { shards: BTreeMap::new(), refused: BTreeMap::new() };
    for (at_topic, (topic_id, partitions)) in topics.enumerate() {
        for (at_partition, partition) in partitions.into_iter().enumerate() {
            let place = (at_topic, at_partition);
            let shard = topic_id.ok_or(ErrorCode::UnknownTopicOrPartition).and_then(|topic_id| {
                let at = TopicIdPartition { topic_id, partition: PartitionIndex(partition) };
                check(&image, place, at)?;
                locate::mirror_partition(&image, mirror, at).ok_or(ErrorCode::NotCoordinator)
            });
            match shard {
                Ok(shard) => routed.shards.entry(shard).or_default().push(place),
                Err(code) => {
                    routed.refused.insert(place, code);
                }
            }
        }
    }
    routed
}

/// Calls one shard. An error applies to all its partitions.
async fn call(
    shards: &Shards,
    partition: PartitionIndex,
    command: MirrorStateCommand,
) -> Result<MirrorStateResponse, ErrorCode> {
    let shard = locate::shard::<MirrorStateMachine>(shards, partition);
    let shard = shard.map_err(|refusal| refusal.code())?;
    shard.call(command, SHARD_TIMEOUT).await.map_err(|error| error.code())
}

/// The id of a topic by its name, for requests that carry no ids.
fn id_of(shards: &Shards, name: &str) -> Option<TopicId> {
    shards.host.image().topics.id_with_staging(name)
}

/// Handles a ReadMirrorStates request.
pub async fn read(shards: &Shards, request: ReadMirrorStatesRequest) -> ReadMirrorStatesResponse {
    let ids = request.topics.iter().map(|topic| id_of(shards, &topic.name));
    let ids: Vec<Option<TopicId>> = ids.collect();
    let topics = request.topics.iter().zip(&ids).map(|(topic, id)| {
        (*id, topic.partitions.iter().map(|partition| partition.partition_index).collect())
    });
    let mut routed = route(shards, &request.mirror_name, topics, |image, _, at| {
        image.topics.partition(at).map(|_| ()).ok_or(ErrorCode::UnknownTopicOrPartition)
    });
    let mut results: BTreeMap<Place, ReadMirrorStatePartitionResult> = BTreeMap::new();
    let calls = routed.shards.into_iter().map(|(shard, places)| {
        let command = read_command(&request, &ids, &places);
        async move { (places, call(shards, shard, command).await) }
    });
    for (places, result) in join_all(calls).await {
        let code = match result {
            Ok(MirrorStateResponse::Read(response)) => {
                let rows = response.topics.into_iter().flat_map(|topic| topic.partitions);
                results.extend(places.into_iter().zip(rows));
                continue;
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        };
        routed.refused.extend(places.into_iter().map(|place| (place, code)));
    }
    for (place, code) in routed.refused {
        results.insert(place, unread(&request, place, code));
    }
    let mut topics: Vec<ReadMirrorStateTopicResult> = request
        .topics
        .iter()
        .map(|topic| ReadMirrorStateTopicResult { name: topic.name.clone(), partitions: vec![] })
        .collect();
    // The places are sorted, which restores the request's order.
    for ((at_topic, _), row) in results {
        topics[at_topic].partitions.push(row);
    }
    ReadMirrorStatesResponse { topics, ..ReadMirrorStatesResponse::default() }
}

/// The part of a request for one shard, with its partitions in the order of `places`.
fn read_command(
    request: &ReadMirrorStatesRequest,
    ids: &[Option<TopicId>],
    places: &[Place],
) -> MirrorStateCommand {
    let mut topic_ids: BTreeMap<String, Uuid> = BTreeMap::new();
    let mut topics = Vec::new();
    for of_topic in places.chunk_by(|left, right| left.0 == right.0) {
        let at_topic = of_topic[0].0;
        let topic = &request.topics[at_topic];
        if let Some(id) = ids[at_topic] {
            topic_ids.insert(topic.name.clone(), id.0);
        }
        topics.push(ReadMirrorStateTopic {
            name: topic.name.clone(),
            partitions: of_topic.iter().map(|place| topic.partitions[place.1].clone()).collect(),
        });
    }
    let request = ReadMirrorStatesRequest { mirror_name: request.mirror_name.clone(), topics };
    MirrorStateCommand::Read { request, topic_ids }
}

fn unread(
    request: &ReadMirrorStatesRequest,
    place: Place,
    code: ErrorCode,
) -> ReadMirrorStatePartitionResult {
    ReadMirrorStatePartitionResult {
        partition_index: request.topics[place.0].partitions[place.1].partition_index,
        state: MirroringState::Unknown.as_i8(),
        error_code: code.code(),
        ..ReadMirrorStatePartitionResult::default()
    }
}

/// Handles a WriteMirrorStates request. Ignores StoppedTopics, as KIP-1279's own broker does.
pub async fn write(
    shards: &Shards,
    mut request: WriteMirrorStatesRequest,
) -> WriteMirrorStatesResponse {
    // Other implementations send no ids.
    for topic in &mut request.topics {
        if topic.topic_id.is_nil() {
            topic.topic_id = id_of(shards, &topic.name).map_or(Uuid::nil(), |id| id.0);
        }
    }
    let topics = request.topics.iter().map(|topic| {
        let id = (!topic.topic_id.is_nil()).then_some(TopicId(topic.topic_id));
        (id, topic.partitions.iter().map(|partition| partition.partition_index).collect())
    });
    let mut routed = route(shards, &request.mirror_name, topics, |image, place, at| {
        let row = &request.topics[place.0].partitions[place.1];
        check_row(image, &request.mirror_name, at, row)
    });
    let mut codes: BTreeMap<Place, i16> = BTreeMap::new();
    let calls = routed.shards.into_iter().map(|(shard, places)| {
        let command = write_command(&request, &places);
        async move { (places, call(shards, shard, command).await) }
    });
    for (places, result) in join_all(calls).await {
        let code = match result {
            Ok(MirrorStateResponse::Write(response)) => {
                let rows = response.topics.into_iter().flat_map(|topic| topic.partitions);
                codes.extend(places.into_iter().zip(rows.map(|row| row.error_code)));
                continue;
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        };
        routed.refused.extend(places.into_iter().map(|place| (place, code)));
    }
    codes.extend(routed.refused.into_iter().map(|(place, code)| (place, code.code())));
    let mut topics: Vec<WriteMirrorStateTopicResult> = request
        .topics
        .iter()
        .map(|topic| WriteMirrorStateTopicResult { name: topic.name.clone(), partitions: vec![] })
        .collect();
    for ((at_topic, at_partition), error_code) in codes {
        let requested = &request.topics[at_topic].partitions[at_partition];
        let row = WriteMirrorStatePartitionResult {
            partition_index: requested.partition_index,
            error_code,
        };
        topics[at_topic].partitions.push(row);
    }
    WriteMirrorStatesResponse { topics, ..WriteMirrorStatesResponse::default() }
}

/// Checks that a row is for an existing mirror partition, and from a leader epoch that has
/// existed. Any other row would block all later ones.
///
/// # Errors
/// Retriable codes, because this node's image may be behind the writer's; INVALID_REQUEST for a
/// number that can no longer grow.
fn check_row(
    image: &MetadataImage,
    mirror: &str,
    at: TopicIdPartition,
    row: &WriteMirrorStatePartition,
) -> Result<(), ErrorCode> {
    if [row.transition, row.last_mirrored_offset, row.records_truncated].contains(&i64::MAX) {
        return Err(ErrorCode::InvalidRequest);
    }
    if image.topics.by_id(at.topic_id).is_none() {
        return Err(ErrorCode::UnknownTopicId);
    }
    match image.topics.partition(at) {
        Some(known) if LeaderEpoch(row.leader_epoch) > known.leader_epoch => {
            Err(ErrorCode::UnknownLeaderEpoch)
        }
        Some(_) if image.mirror_exists(mirror) => Ok(()),
        Some(_) | None => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// The part of a request for one shard, with its partitions in the order of `places`.
fn write_command(request: &WriteMirrorStatesRequest, places: &[Place]) -> MirrorStateCommand {
    let topics = places.chunk_by(|left, right| left.0 == right.0).map(|of_topic| {
        let topic = &request.topics[of_topic[0].0];
        WriteMirrorStateTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: of_topic.iter().map(|place| topic.partitions[place.1].clone()).collect(),
        }
    });
    MirrorStateCommand::Write(WriteMirrorStatesRequest {
        mirror_name: request.mirror_name.clone(),
        topics: topics.collect(),
        stopped_topics: Vec::new(),
    })
}
