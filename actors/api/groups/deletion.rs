//! DeleteGroups (versions 0 to 3) and OffsetDelete (version 0). The group's coordinator decides
//! what may be deleted; missing topics and partitions are refused here.

use std::collections::BTreeMap;

use coordinator::{GroupCommand, GroupResponse};
use mirror::offset_ownership::Ruling;
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use raft::MetadataImage;

use super::ownership::{self, Requester};
use super::{GroupError, call_coordinator, check_group_id, share};
use crate::api::{batching, merging};
use crate::request::context::RequestContext;

/// Handles a DeleteGroups request.
pub async fn delete_groups(
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let groups = merging::names(request.groups_names).into_iter().map(|group_id| async move {
        // Boxed, because a request holds one of these futures for each group.
        if let Err(error) = Box::pin(ownership::check_deletion(context, &group_id)).await {
            let error_code = error.code.code();
            return DeletableGroupResult { group_id, error_code, error_message: error.message };
        }

        let (Ok(code) | Err(code)) = delete_group(context, &group_id).await;
        DeletableGroupResult {
            group_id,
            error_code: code.code(),
            ..DeletableGroupResult::default()
        }
    });
    let results = batching::call_all(groups).await;
    DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() }
}

/// A share group is deleted after its state.
async fn delete_group(context: &RequestContext, group_id: &str) -> Result<ErrorCode, ErrorCode> {
    let command = || GroupCommand::DeleteGroup { group_id: group_id.to_owned() };
    let mut response = call(context, group_id, command()).await?;
    if let GroupResponse::DeleteShareState(request) = response {
        Box::pin(share::delete_state(context, request)).await?;
        response = call(context, group_id, command()).await?;
    }
    match response {
        GroupResponse::DeleteGroup(code) => Ok(code),
        // It has been used in the meantime.
        GroupResponse::DeleteShareState(request) => {
            Box::pin(share::delete_state(context, request))
                .await
                .and(Err(ErrorCode::NonEmptyGroup))
        }
        other => Err(GroupError::from(other).code),
    }
}

/// Calls a group's coordinator with a command that writes.
async fn call(
    context: &RequestContext,
    group_id: &str,
    command: GroupCommand,
) -> Result<GroupResponse, ErrorCode> {
    let timeout = context.broker.host.config.groups.offsets_commit_timeout;
    call_coordinator(context, group_id, command, timeout).await
}

/// Handles an OffsetDelete request.
pub async fn delete_offsets(
    context: &RequestContext,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    if let Err(code) = check_group_id(&request.group_id) {
        return OffsetDeleteResponse {
            error_code: code.code(),
            ..OffsetDeleteResponse::default()
        };
    }

    let mut refused = take_refused(&context.broker.host.image(), &mut request, |id| {
        id.is_none().then_some(ErrorCode::UnknownTopicOrPartition)
    });
    match Box::pin(take_owned(context, &mut request)).await {
        // The group may not have been copied yet, and the coordinator would then not find it.
        Ok(owned) if request.topics.is_empty() && !owned.is_empty() => {
            refused.extend(owned);
            return OffsetDeleteResponse {
                topics: merged(refused),
                ..OffsetDeleteResponse::default()
            };
        }
        Ok(owned) => refused.extend(owned),
        Err(code) => {
            return OffsetDeleteResponse { error_code: code.code(), ..Default::default() };
        }
    }

    let group_id = request.group_id.clone();
    let code = match call(context, &group_id, GroupCommand::DeleteOffsets(request)).await {
        Ok(GroupResponse::DeleteOffsets(mut response)) => {
            if response.error_code == 0 {
                refused.append(&mut response.topics);
                response.topics = merged(refused);
            }
            return response;
        }
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() }
}

/// Each topic once, at its first place: Java's client looks only at one entry for a name.
fn merged(parts: Vec<OffsetDeleteResponseTopic>) -> Vec<OffsetDeleteResponseTopic> {
    let mut topics: Vec<OffsetDeleteResponseTopic> = Vec::new();
    let mut places = BTreeMap::new();
    for part in parts {
        let place = *places.entry(part.name.clone()).or_insert(topics.len());
        match topics.get_mut(place) {
            Some(topic) => topic.partitions.extend(part.partitions),
            None => topics.push(part),
        }
    }
    topics
}

/// Takes the offsets that a mirror's source owns out of the request, and returns their part of
/// the response. Prepares the deletion of the others.
///
/// # Errors
/// The request must be repeated. Clients retry only the error of the whole request.
async fn take_owned(
    context: &RequestContext,
    request: &mut OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, ErrorCode> {
    let image = context.broker.host.image();
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let partitions = ownership::partitions_of(&image, names);
    let objections =
        ownership::check(context, &request.group_id, Requester::Outsider, partitions).await?;
    if objections.values().any(|ruling| *ruling == Ruling::Retry) {
        return Err(Ruling::Retry.code());
    }

    let refused =
        take_refused(&image, request, |id| objections.get(&id?).map(|ruling| ruling.code()));

    let mut deleted = Vec::new();
    for topic in &request.topics {
        let Some(topic_id) = image.topics.id_of(&topic.name) else { continue };
        deleted.extend(topic.partitions.iter().map(|requested| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(requested.partition_index),
        }));
    }
    ownership::prepare_deletion(context, &request.group_id, deleted).await?;
    Ok(refused)
}

/// Takes the partitions for which `error_of` has a code out of the request, and returns their part
/// of the response. `error_of` gets `None` for a partition that does not exist.
fn take_refused(
    image: &MetadataImage,
    request: &mut OffsetDeleteRequest,
    error_of: impl Fn(Option<TopicIdPartition>) -> Option<ErrorCode>,
) -> Vec<OffsetDeleteResponseTopic> {
    let mut refused = Vec::new();
    request.topics.retain_mut(|topic| {
        let known = image.topics.by_name(&topic.name);
        let mut partitions = Vec::new();
        topic.partitions.retain(|requested| {
            let partition_index = requested.partition_index;
            let partition = PartitionIndex(partition_index);
            let known = known.filter(|known| known.partitions.contains_key(&partition));
            let error =
                error_of(known.map(|known| TopicIdPartition { topic_id: known.id, partition }));
            partitions.extend(error.map(|code| OffsetDeleteResponsePartition {
                partition_index,
                error_code: code.code(),
            }));
            error.is_none()
        });

        if !partitions.is_empty() {
            refused.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
        !topic.partitions.is_empty()
    });
    refused
}
