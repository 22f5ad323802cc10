//! ShareGroupHeartbeat and ShareGroupDescribe, version 1 (KIP-932). Checks the caller's access to
//! topics, and makes the calls to share coordinators that the group's coordinator decides on.

use std::sync::Arc;

use coordinator::groups::{GroupDescription, GroupKind, ShareCommand};
use coordinator::shares::{ShareKey, ShareOperation};
use coordinator::{GroupCommand, GroupResponse};
use net::task;
use protocol::error_code::ErrorCode;
use protocol::messages::share_group_describe_response::DescribedGroup;
use protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::modern::{self, check_enabled, check_topics, check_visible};
use super::ownership::joins::{self, Join, JoinKind};
use super::{CALL_TIMEOUT, GroupError, call_coordinator, client_identity};
use crate::coordinators::share_states;
use crate::request::context::RequestContext;

/// Sends a command to the group coordinator of a share group.
pub(super) async fn call(
    context: &RequestContext,
    group_id: &str,
    command: ShareCommand,
) -> Result<GroupResponse, ErrorCode> {
    let command = GroupCommand::Share(group_id.to_owned(), command);
    call_coordinator(context, group_id, command, CALL_TIMEOUT).await
}

/// Handles a ShareGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    try_heartbeat(context, request).await.unwrap_or_else(GroupError::into)
}

async fn try_heartbeat(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, GroupError> {
    check_enabled(context, GroupKind::Share)?;
    check_topics(context, request.subscribed_topic_names.iter().flatten())?;
    let group_id = request.group_id.clone();
    if request.member_epoch == 0
        && let Some(topics) = &request.subscribed_topic_names
    {
        let member_id = &request.member_id;
        let join = Join { group: &group_id, member_id, kind: JoinKind::NewShare, topics };
        joins::check(context, join).await?;
    }
    let command = ShareCommand::Heartbeat(request, client_identity(context));
    let (response, missing) = match call(context, &group_id, command).await? {
        GroupResponse::ShareHeartbeat(response, missing) => (response, missing),
        other => return Err(other.into()),
    };
    if let Some(request) = missing {
        // Initialize the missing state in the background. The group allows only one initialization
        // per topic at a time, and a later heartbeat retries one that fails.
        let caller = context.clone();
        task::spawn_on(&context.broker.host.runtimes.data, async move {
            if let Err(code) = initialize_state(&caller, request).await {
                tracing::debug!(?code, "could not record the state of a share group");
            }
        });
    }
    Ok(response)
}

/// Initializes state at the share coordinators, and reports the outcome to the group's
/// coordinator. Fails if any partition could not be initialized.
pub(super) async fn initialize_state(
    context: &RequestContext,
    request: InitializeShareGroupStateRequest,
) -> Result<(), ErrorCode> {
    let group: Arc<str> = request.group_id.as_str().into();
    let mut partitions = Vec::new();
    let mut calls = Vec::new();
    for topic in &request.topics {
        for requested in &topic.partitions {
            let key = ShareKey {
                group: Arc::clone(&group),
                topic_id: topic.topic_id,
                partition: requested.partition,
            };
            partitions.push((key.topic_id, key.partition));
            calls.push((key, ShareOperation::initialize(requested)));
        }
    }
    let results = share_states::call_all(&context.broker.shards, calls).await;
    let confirmed = partitions
        .into_iter()
        .zip(&results)
        .filter_map(|(partition, result)| result.is_ok().then_some(partition))
        .collect();
    report(context, &group, ShareCommand::Initialized(request, confirmed)).await?;
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Deletes state at the share coordinators. Only a complete deletion is reported to the group's
/// coordinator.
pub(super) async fn delete_state(
    context: &RequestContext,
    request: DeleteShareGroupStateRequest,
) -> Result<(), ErrorCode> {
    let group: Arc<str> = request.group_id.into();
    let mut calls = Vec::new();
    for topic in &request.topics {
        for requested in &topic.partitions {
            let key = ShareKey {
                group: Arc::clone(&group),
                topic_id: topic.topic_id,
                partition: requested.partition,
            };
            calls.push((key, ShareOperation::Delete));
        }
    }
    for result in share_states::call_all(&context.broker.shards, calls).await {
        result?;
    }
    let topic_ids = request.topics.iter().map(|topic| topic.topic_id).collect();
    report(context, &group, ShareCommand::Deleted(topic_ids)).await
}

/// Reports what the share coordinators have done, and waits until the group has recorded it.
async fn report(
    context: &RequestContext,
    group_id: &str,
    outcome: ShareCommand,
) -> Result<(), ErrorCode> {
    match call(context, group_id, outcome).await? {
        GroupResponse::ShareStateRecorded => Ok(()),
        other => Err(GroupError::from(other).code),
    }
}

/// Handles a ShareGroupDescribe request.
pub async fn describe(
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let groups =
        modern::describe(context, request.group_ids, with_operations, visible_group).await;
    ShareGroupDescribeResponse { groups, ..ShareGroupDescribeResponse::default() }
}

fn visible_group(
    context: &RequestContext,
    description: GroupDescription,
) -> Result<DescribedGroup, GroupError> {
    let GroupDescription::Share(group) = description else {
        return Err(description.into());
    };

    let topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    check_visible(context, topics.map(|topic| &topic.topic_name))?;
    Ok(group)
}
