//! DescribeShareGroupOffsets (versions 0 and 1), AlterShareGroupOffsets and
//! DeleteShareGroupOffsets (version 0). The group's coordinator knows the partitions and allows
//! changes; the share coordinators have the offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator::GroupResponse;
use coordinator::groups::{GroupKind, ShareCommand};
use coordinator::shares::{ShareKey, ShareOperation};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use protocol::messages::delete_share_group_offsets_response as deleted;
use protocol::messages::describe_share_group_offsets_request as requested;
use protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};
use raft::acl::Operation::Describe;
use raft::acl::ResourceType;
use uuid::Uuid;

use super::modern::check_enabled;
use super::ownership::{self, Requester};
use super::share::{call, delete_state, initialize_state};
use super::{GroupError, check_group_id};
use crate::api::batching;
use crate::api::records::list_offsets::LATEST;
use crate::coordinators::share_states;
use crate::host::leader_offsets;
use crate::request::context::RequestContext;

type RequestedTopic = requested::DescribeShareGroupOffsetsRequestTopic;
type DeletedTopic = deleted::DeleteShareGroupOffsetsResponseTopic;

/// A topic in the metadata. The default, with the nil id, stands for one that does not exist.
#[derive(Clone, Copy, Default)]
struct FoundTopic {
    id: Uuid,
    partition_count: i32,
}

impl FoundTopic {
    fn exists(self) -> bool {
        self.partition_count > 0
    }

    fn has_partition(self, index: i32) -> bool {
        (0..self.partition_count).contains(&index)
    }
}

/// A share partition whose offsets must be looked up, and its position in the response.
struct Lookup {
    key: ShareKey,
    topic_position: usize,
    partition_position: usize,
}

fn find(context: &RequestContext, name: &str) -> FoundTopic {
    match context.broker.host.image().topics.by_name(name) {
        Some(topic) => FoundTopic { id: topic.id.0, partition_count: topic.partition_count() },
        None => FoundTopic::default(),
    }
}

/// Handles a DescribeShareGroupOffsets request. A group that is named twice is described once.
pub async fn describe(
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let includes_origins = request.include_origins;
    let mut seen = BTreeSet::new();
    let mut requested_groups = request.groups;
    requested_groups.retain(|requested| seen.insert(requested.group_id.clone()));
    let calls = requested_groups.into_iter().map(|requested| async move {
        let mut group = Group { group_id: requested.group_id, ..Group::default() };
        match describe_group(context, &group.group_id, requested.topics, includes_origins).await {
            Ok(topics) => group.topics = topics,
            Err(error) => {
                group.error_code = error.code.code();
                group.error_message = error.message;
            }
        }
        group
    });
    let groups = batching::call_all(calls).await;
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
    requested: Option<Vec<RequestedTopic>>,
    includes_origins: bool,
) -> Result<Vec<Topic>, GroupError> {
    check_enabled(context, GroupKind::Share)?;
    check_group_id(group_id)?;
    let access = context.access();
    let requested = match requested {
        Some(topics) => topics,
        None => visible_partitions(context, group_id).await?,
    };
    let group = Arc::from(group_id);
    let mut topics = Vec::new();
    let mut lookups = Vec::new();
    let mut seen = BTreeSet::new();
    for RequestedTopic { topic_name, partitions: indexes } in requested {
        let denial = access.check(Describe, ResourceType::Topic, &topic_name).err();
        let found =
            if denial.is_some() { FoundTopic::default() } else { find(context, &topic_name) };
        let topic_id = found.id;
        let mut partitions = Vec::new();
        for partition in indexes {
            let key = ShareKey { group: Arc::clone(&group), topic_id, partition };
            let code = match denial {
                Some(denial) => denial.code(),
                // As in Kafka, an unknown topic just has no offsets.
                None if !found.exists() => ErrorCode::None,
                None if !found.has_partition(partition) => ErrorCode::UnknownTopicOrPartition,
                None if !seen.insert(key.id()) => continue,
                None => {
                    lookups.push(Lookup {
                        key,
                        topic_position: topics.len(),
                        partition_position: partitions.len(),
                    });
                    ErrorCode::None
                }
            };
            partitions.push(Partition {
                partition_index: partition,
                start_offset: -1,
                error_code: code.code(),
                ..Partition::default()
            });
        }
        topics.push(Topic { topic_name, topic_id, partitions });
    }
    fill_in_offsets(context, &mut topics, &lookups, includes_origins).await;
    Ok(topics)
}

/// The partitions in which a group may have offsets, in the topics that the caller may describe.
async fn visible_partitions(
    context: &RequestContext,
    group_id: &str,
) -> Result<Vec<RequestedTopic>, GroupError> {
    let access = context.access();
    match call(context, group_id, ShareCommand::ListPartitions).await? {
        GroupResponse::SharePartitions(mut topics) => {
            topics.retain(|topic| {
                access.allows(Describe, ResourceType::Topic, &topic.topic_name)
                    && find(context, &topic.topic_name).exists()
            });
            Ok(topics)
        }
        GroupResponse::Refused(ErrorCode::GroupIdNotFound, _) => Ok(Vec::new()),
        other => Err(other.into()),
    }
}

/// Gets the start offsets from the share coordinators, and computes each lag from the end offset
/// at the partition's leader.
async fn fill_in_offsets(
    context: &RequestContext,
    topics: &mut [Topic],
    lookups: &[Lookup],
    includes_origins: bool,
) {
    let host = &context.broker.host;
    let calls =
        lookups.iter().map(|lookup| (lookup.key.clone(), ShareOperation::Summarize)).collect();
    let states = share_states::call_all(&context.broker.shards, calls).await;
    let ids = lookups.iter().map(|lookup| lookup.key.id()).collect();
    let ends = leader_offsets::query(host, &host.image(), &ids, LATEST).await;
    for (lookup, state) in lookups.iter().zip(states) {
        let partition = &mut topics[lookup.topic_position].partitions[lookup.partition_position];
        match state {
            Ok(state) => {
                partition.start_offset = state.start_offset;
                partition.leader_epoch = state.leader_epoch.max(0);
                let finished = state.start_offset.saturating_add(state.complete_count.into());
                partition.lag = match ends.get(&lookup.key.id()) {
                    Some(end) if state.start_offset >= 0 => (end - finished).max(0),
                    Some(_) | None => -1,
                };
                if includes_origins {
                    partition.origin = state.origin.encode();
                }
            }
            Err(code) => partition.error_code = code.code(),
        }
    }
}

/// Handles an AlterShareGroupOffsets request.
pub async fn alter(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    match try_alter(context, request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(error) => error.into(),
    }
}

async fn try_alter(
    context: &RequestContext,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlteredTopic>, GroupError> {
    check_enabled(context, GroupKind::Share)?;
    check_group_id(&request.group_id)?;
    let group_id = request.group_id.clone();
    let mut topics = Vec::new();
    let mut accepted = BTreeMap::new();
    for topic in &mut request.topics {
        let found = find(context, &topic.topic_name);
        let topic_id = found.id;
        let mut partitions = Vec::new();
        // The response lists every partition, but the coordinator gets each valid one only once.
        topic.partitions.retain(|requested| {
            let partition_index = requested.partition_index;
            let code = if !found.has_partition(partition_index) {
                ErrorCode::UnknownTopicOrPartition
            } else if requested.start_offset < 0 {
                ErrorCode::InvalidRequest
            } else {
                ErrorCode::None
            };
            partitions.push(AlteredPartition {
                partition_index,
                error_code: code.code(),
                error_message: None,
            });
            code == ErrorCode::None
                && accepted.insert((topic_id, partition_index), requested.clone()).is_none()
        });
        topics.push(AlteredTopic { topic_name: topic.topic_name.clone(), topic_id, partitions });
    }

    let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
    let partitions = ownership::partitions_of(&context.broker.host.image(), names);
    ownership::check_all(context, &group_id, Requester::ShareOutsider, partitions).await?;

    let command = if context.is_from_mirror() {
        ShareCommand::CopyOffsets(request)
    } else {
        ShareCommand::AlterOffsets(request)
    };
    match call(context, &group_id, command).await? {
        GroupResponse::ResetShareState(mut request) => {
            for topic in &mut request.topics {
                for partition in &mut topic.partitions {
                    partition.is_copy = context.is_from_mirror();
                    if let Some(requested) = accepted.get(&(topic.topic_id, partition.partition)) {
                        partition.is_raised = requested.is_raised;
                        partition.truncation = requested.truncation;
                    }
                }
            }
            initialize_state(context, request).await?;
        }
        other => return Err(other.into()),
    }
    Ok(topics)
}

/// Handles a DeleteShareGroupOffsets request.
pub async fn delete(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    match try_delete(context, request).await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(error) => error.into(),
    }
}

async fn try_delete(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeletedTopic>, GroupError> {
    check_enabled(context, GroupKind::Share)?;
    check_group_id(&request.group_id)?;

    let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
    let partitions = ownership::partitions_of(&context.broker.host.image(), names);
    let group = &request.group_id;
    ownership::check_all(context, group, Requester::ShareOutsider, partitions.clone()).await?;
    ownership::prepare_deletion(context, group, partitions).await?;

    let ids = request.topics.iter().map(|topic| find(context, &topic.topic_name).id).collect();
    let command = ShareCommand::DeleteOffsets(ids);
    let deletion = match call(context, &request.group_id, command).await? {
        GroupResponse::DeleteShareState(deletion) => deletion,
        other => return Err(other.into()),
    };
    let deleted: BTreeSet<_> = deletion.topics.iter().map(|topic| topic.topic_id).collect();
    if !deleted.is_empty() {
        delete_state(context, deletion).await?;
    }
    let topics = request.topics.into_iter().map(|requested| {
        let topic_id = find(context, &requested.topic_name).id;
        let mut topic =
            DeletedTopic { topic_name: requested.topic_name, topic_id, ..Default::default() };
        if !deleted.contains(&topic_id) {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
            topic.error_message =
                (!topic_id.is_nil()).then(|| "The group has no offsets in it.".to_owned());
        }
        topic
    });
    Ok(topics.collect())
}
