//! ShareGroupHeartbeat and ShareGroupDescribe, version 1 (KIP-932). Checks the caller's access to
//! topics, and makes the calls to share coordinators that the group's coordinator decides on.

use std::sync::Arc;

use coordinator::groups::ShareCommand;
use coordinator::shares::{Operation, ShareKey};
use coordinator::{GroupCommand, GroupResponse};
use protocol::error_code::ErrorCode;
use protocol::messages::share_group_describe_response::DescribedGroup;
use protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use raft::acl::ResourceType;

use super::{
    CALL_DEADLINE, GroupError, call_coordinator, check_group_id, check_topics, check_visible,
    client_identity,
};
use crate::api::merging;
use crate::coordinators::share_states;
use crate::request::context::RequestContext;

pub(super) fn check_enabled(context: &RequestContext) -> Result<(), ErrorCode> {
    let is_enabled = context.broker.host.image().share_version() > 0;
    if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

pub(super) async fn call(
    context: &RequestContext,
    group_id: &str,
    command: ShareCommand,
) -> Result<GroupResponse, ErrorCode> {
    let command = GroupCommand::Share(group_id.to_owned(), command);
    call_coordinator(context, group_id, command, CALL_DEADLINE).await
}

/// Handles a ShareGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    try_heartbeat(context, request).await.unwrap_or_else(|GroupError(code, error_message)| {
        ShareGroupHeartbeatResponse {
            error_code: code.code(),
            error_message,
            ..Default::default()
        }
    })
}

async fn try_heartbeat(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, GroupError> {
    check_enabled(context)?;
    check_topics(context, request.subscribed_topic_names.iter().flatten())?;
    let group_id = request.group_id.clone();
    let command = ShareCommand::Heartbeat(request, client_identity(context));
    let (response, missing) = match call(context, &group_id, command).await? {
        GroupResponse::ShareHeartbeat(response, missing) => (response, missing),
        other => return Err(other.into()),
    };
    if let Some(request) = missing {
        // The group has one such call at a time for each topic, and repeats one that fails.
        let caller = context.clone();
        context.broker.host.runtimes.spawn_data(async move {
            if let Err(code) = initialize_state(&caller, request).await {
                tracing::debug!(?code, "could not record the state of a share group");
            }
        });
    }
    Ok(response)
}

/// Has the share coordinators initialize state, and reports to the group's coordinator.
/// Fails if any partition could not be initialized.
pub(super) async fn initialize_state(
    context: &RequestContext,
    request: InitializeShareGroupStateRequest,
) -> Result<(), ErrorCode> {
    let group: Arc<str> = request.group_id.as_str().into();
    let (mut partitions, mut calls) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        for it in &topic.partitions {
            let (topic_id, partition) = (topic.topic_id, it.partition);
            let operation = Operation::initialize(it);
            partitions.push((topic_id, partition));
            calls.push((ShareKey { group: Arc::clone(&group), topic_id, partition }, operation));
        }
    }
    let results = share_states::call_all(&context.broker.shards, calls).await;
    let confirmed = partitions.into_iter().zip(&results).filter(|(_, result)| result.is_ok());
    let report = ShareCommand::Initialized(request, confirmed.map(|it| it.0).collect());
    match call(context, &group, report).await? {
        GroupResponse::ShareStateRecorded => results.into_iter().try_for_each(|it| it.map(drop)),
        other => Err(GroupError::from(other).0),
    }
}

/// Has the share coordinators delete state, and reports to the group's coordinator if all have.
pub(super) async fn delete_state(
    context: &RequestContext,
    request: DeleteShareGroupStateRequest,
) -> Result<(), ErrorCode> {
    let group: Arc<str> = request.group_id.into();
    let mut calls = Vec::new();
    for topic in &request.topics {
        let key = |partition| ShareKey {
            group: Arc::clone(&group),
            topic_id: topic.topic_id,
            partition,
        };
        calls.extend(topic.partitions.iter().map(|it| (key(it.partition), Operation::Delete)));
    }
    for result in share_states::call_all(&context.broker.shards, calls).await {
        result?;
    }
    let report = ShareCommand::Deleted(request.topics.iter().map(|it| it.topic_id).collect());
    match call(context, &group, report).await? {
        GroupResponse::ShareStateRecorded => Ok(()),
        other => Err(GroupError::from(other).0),
    }
}

/// Handles a ShareGroupDescribe request.
pub async fn describe(
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in merging::names(request.group_ids) {
        groups.push(match describe_group(context, &group_id).await {
            Ok(mut group) => {
                if request.include_authorized_operations {
                    group.authorized_operations =
                        context.access().authorized_operations(ResourceType::Group, &group_id);
                }
                group
            }
            Err(GroupError(code, error_message)) => DescribedGroup {
                error_code: code.code(),
                error_message,
                group_id,
                ..DescribedGroup::default()
            },
        });
    }
    ShareGroupDescribeResponse { groups, ..ShareGroupDescribeResponse::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
) -> Result<DescribedGroup, GroupError> {
    check_enabled(context)?;
    check_group_id(group_id)?;
    let group = match call(context, group_id, ShareCommand::Describe).await? {
        GroupResponse::DescribeShareGroup(group) => group,
        other => return Err(other.into()),
    };
    let topics = group.members.iter().flat_map(|it| &it.assignment.topic_partitions);
    check_visible(context, topics.map(|it| &it.topic_name))?;
    Ok(group)
}
