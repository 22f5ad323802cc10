//! DescribeShareGroupOffsets (versions 0 and 1), AlterShareGroupOffsets and
//! DeleteShareGroupOffsets (version 0). The group's coordinator knows the partitions and allows
//! changes; the share coordinators have the offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::GroupResponse;
use coordinator::groups::ShareCommand;
use coordinator::shares::{Operation, ShareKey};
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

use super::share::{call, check_enabled, delete_state, initialize_state};
use super::{GroupError, check_group_id, is_from_mirror};
use crate::api::records::leader_offsets;
use crate::api::records::list_offsets::LATEST;
use crate::coordinators::share_states;
use crate::request::context::RequestContext;

type RequestedTopic = requested::DescribeShareGroupOffsetsRequestTopic;
type DeletedTopic = deleted::DeleteShareGroupOffsetsResponseTopic;

/// A topic's id and its number of partitions; nil and 0 if it does not exist.
fn find(context: &RequestContext, name: &str) -> (Uuid, i32) {
    let image = context.broker.host.image();
    image.topics.by_name(name).map(|it| (it.id.0, it.partition_count())).unwrap_or_default()
}

/// Handles a DescribeShareGroupOffsets request. A group that is named again is left out.
pub async fn describe(
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for requested in request.groups {
        if !seen.insert(requested.group_id.clone()) {
            continue;
        }
        let mut group = Group { group_id: requested.group_id, ..Group::default() };
        match describe_group(context, &group.group_id, requested.topics, request.include_origins)
            .await
        {
            Ok(topics) => group.topics = topics,
            Err(GroupError(code, message)) => {
                (group.error_code, group.error_message) = (code.code(), message)
            }
        }
        groups.push(group);
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
    requested: Option<Vec<RequestedTopic>>,
    includes_origins: bool,
) -> Result<Vec<Topic>, GroupError> {
    check_enabled(context)?;
    check_group_id(group_id)?;
    let access = context.access();
    let requested = match requested {
        Some(topics) => topics,
        None => match call(context, group_id, ShareCommand::ListPartitions).await? {
            GroupResponse::SharePartitions(mut topics) => {
                topics.retain(|RequestedTopic { topic_name: name, .. }| {
                    access.allows(Describe, ResourceType::Topic, name) && find(context, name).1 > 0
                });
                topics
            }
            GroupResponse::Refused(ErrorCode::GroupIdNotFound, _) => Vec::new(),
            other => return Err(other.into()),
        },
    };
    let (group, mut topics) = (Arc::from(group_id), Vec::new());
    let (mut ids, mut calls, mut places) = (BTreeSet::new(), Vec::new(), Vec::new());
    for RequestedTopic { topic_name, partitions: indexes } in requested {
        let denial = access.check(Describe, ResourceType::Topic, &topic_name).err();
        let (topic_id, size) =
            if denial.is_some() { (Uuid::nil(), 0) } else { find(context, &topic_name) };
        let mut partitions = Vec::new();
        for partition in indexes {
            let key = ShareKey { group: Arc::clone(&group), topic_id, partition };
            let code = match denial {
                Some(denial) => denial.code(),
                // As in Kafka, an unknown topic just has no offsets.
                None if size == 0 => ErrorCode::None,
                None if !(0..size).contains(&partition) => ErrorCode::UnknownTopicOrPartition,
                None if !ids.insert(key.id()) => continue,
                None => {
                    places.push((topics.len(), partitions.len(), key.id()));
                    calls.push((key, Operation::Summarize));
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
    let (host, states) =
        (&context.broker.host, share_states::call_all(&context.broker.shards, calls).await);
    let ends = leader_offsets::query(host, &host.image(), &ids, LATEST).await;
    for ((topic, partition, id), state) in places.into_iter().zip(states) {
        let it = &mut topics[topic].partitions[partition];
        match state {
            Ok(state) => {
                (it.start_offset, it.leader_epoch) =
                    (state.start_offset, state.leader_epoch.max(0));
                let finished = state.start_offset.saturating_add(state.complete_count.into());
                let end = ends.get(&id).filter(|_| state.start_offset >= 0);
                it.lag = end.map_or(-1, |end| (end - finished).max(0));
                if includes_origins {
                    it.origin = state.origin.encode();
                }
            }
            Err(code) => it.error_code = code.code(),
        }
    }
    Ok(topics)
}

/// Handles an AlterShareGroupOffsets request.
pub async fn alter(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut response = AlterShareGroupOffsetsResponse::default();
    match try_alter(context, request).await {
        Ok(topics) => response.responses = topics,
        Err(GroupError(code, message)) => {
            (response.error_code, response.error_message) = (code.code(), message)
        }
    }
    response
}

async fn try_alter(
    context: &RequestContext,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlteredTopic>, GroupError> {
    check_enabled(context)?;
    check_group_id(&request.group_id)?;
    let (group_id, mut topics, mut seen) = (request.group_id.clone(), Vec::new(), BTreeSet::new());
    for topic in &mut request.topics {
        let ((topic_id, size), mut partitions) = (find(context, &topic.topic_name), Vec::new());
        topic.partitions.retain(|it| {
            let partition_index = it.partition_index;
            let code = match (0..size).contains(&partition_index) {
                false => ErrorCode::UnknownTopicOrPartition,
                true if it.start_offset < 0 => ErrorCode::InvalidRequest,
                true => ErrorCode::None,
            };
            partitions.push(AlteredPartition {
                partition_index,
                error_code: code.code(),
                error_message: None,
            });
            code == ErrorCode::None && seen.insert((topic_id, partition_index))
        });
        topics.push(AlteredTopic { topic_name: topic.topic_name.clone(), topic_id, partitions });
    }
    match call(context, &group_id, ShareCommand::AlterOffsets(request)).await? {
        GroupResponse::ResetShareState(mut request) => {
            for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.is_copy = is_from_mirror(context);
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
    let mut response = DeleteShareGroupOffsetsResponse::default();
    match try_delete(context, request).await {
        Ok(topics) => response.responses = topics,
        Err(GroupError(code, message)) => {
            (response.error_code, response.error_message) = (code.code(), message)
        }
    }
    response
}

async fn try_delete(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeletedTopic>, GroupError> {
    check_enabled(context)?;
    check_group_id(&request.group_id)?;
    let ids = request.topics.iter().map(|it| find(context, &it.topic_name).0).collect();
    let deletion = match call(context, &request.group_id, ShareCommand::DeleteOffsets(ids)).await?
    {
        GroupResponse::DeleteShareState(deletion) => deletion,
        other => return Err(other.into()),
    };
    let deleted = BTreeSet::from_iter(deletion.topics.iter().map(|it| it.topic_id));
    if !deleted.is_empty() {
        delete_state(context, deletion).await?;
    }
    let topics = request.topics.into_iter().map(|it| {
        let (topic_id, _) = find(context, &it.topic_name);
        let mut topic = DeletedTopic { topic_name: it.topic_name, topic_id, ..Default::default() };
        if !deleted.contains(&topic_id) {
            topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
            topic.error_message =
                (!topic_id.is_nil()).then(|| "The group has no offsets in it.".to_owned());
        }
        topic
    });
    Ok(topics.collect())
}
