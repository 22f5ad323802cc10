//! DeleteGroups (versions 0 to 3) and OffsetDelete (version 0). The group's coordinator decides
//! what may be deleted; missing topics and partitions are refused here.

use coordinator::{GroupCommand, GroupResponse};
use protocol::error_code::ErrorCode;
use protocol::ids::PartitionIndex;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use raft::MetadataImage;

use super::{GroupError, call_coordinator, check_group_id, share};
use crate::api::{batching, merging};
use crate::request::context::RequestContext;

/// Handles a DeleteGroups request.
pub async fn delete_groups(
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let groups = merging::names(request.groups_names).into_iter().map(|group_id| async move {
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
        // Boxed, because a request holds one of these futures for each group.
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
    let missing = take_missing(&context.broker.host.image(), &mut request);
    let group_id = request.group_id.clone();
    let code = match call(context, &group_id, GroupCommand::DeleteOffsets(request)).await {
        Ok(GroupResponse::DeleteOffsets(mut response)) => {
            if response.error_code == 0 {
                response.topics.extend(missing);
            }
            return response;
        }
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() }
}

/// Takes the partitions that do not exist out of the request, and returns their part of the
/// response.
fn take_missing(
    image: &MetadataImage,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let mut missing = Vec::new();
    request.topics.retain_mut(|topic| {
        let known = image.topics.by_name(&topic.name);
        let exists = |index: i32| {
            known.is_some_and(|known| known.partitions.contains_key(&PartitionIndex(index)))
        };
        let gone = topic.partitions.extract_if(.., |partition| !exists(partition.partition_index));
        let partitions: Vec<OffsetDeleteResponsePartition> = gone
            .map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
            })
            .collect();
        if !partitions.is_empty() {
            missing.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
        !topic.partitions.is_empty()
    });
    missing
}
