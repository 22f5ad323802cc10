//! ConsumerGroupHeartbeat and ConsumerGroupDescribe, versions 0 and 1 (KIP-848). Checks the
//! caller's access to topics, which also limits what a regular expression matches; the
//! coordinator's state machine does the rest.

use coordinator::groups::{ConsumerHeartbeat, RegexMatches};
use coordinator::{GroupCommand, GroupResponse};
use mirror::patterns::{Error, PatternSet};
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_describe_response::DescribedGroup;
use protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};
use raft::acl::{Operation, ResourceType};

use super::{
    CALL_DEADLINE, GroupError, call_coordinator, check_group_id, check_topics, check_visible,
    client_identity,
};
use crate::api::merging;
use crate::request::context::RequestContext;

/// First version of ConsumerGroupHeartbeat in which members choose their ids (KIP-1082).
const OWN_MEMBER_ID_VERSION: i16 = 1;

fn check_enabled(context: &RequestContext) -> Result<(), ErrorCode> {
    let host = &context.broker.host;
    let is_enabled = host.config.groups.consumer.is_enabled && host.image().group_version() > 0;
    if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

/// Handles a ConsumerGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    try_heartbeat(context, request).await.unwrap_or_else(|GroupError(code, error_message)| {
        ConsumerGroupHeartbeatResponse {
            error_code: code.code(),
            error_message,
            ..Default::default()
        }
    })
}

async fn try_heartbeat(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
    check_enabled(context)?;
    check_topics(context, request.subscribed_topic_names.iter().flatten())?;
    let is_named_here = context.version < OWN_MEMBER_ID_VERSION;
    let fresh_id = is_named_here.then(|| context.broker.host.entropy.next_uuid());
    let client = client_identity(context);
    let mut heartbeat = ConsumerHeartbeat { request, client, fresh_id, matches: None };
    let mut response = send(context, heartbeat.clone()).await?;
    if let GroupResponse::ResolveRegex(regex) = response {
        let (caller, owner) = (context.clone(), context.session.owner());
        let search = context
            .broker
            .host
            .runtimes
            .run_pattern_search(owner, move || resolve(&caller, regex));
        heartbeat.matches = Some(search.await.map_err(|_| ErrorCode::UnknownServerError)??);
        response = send(context, heartbeat).await?;
    }
    match response {
        GroupResponse::ConsumerHeartbeat(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

async fn send(
    context: &RequestContext,
    heartbeat: ConsumerHeartbeat,
) -> Result<GroupResponse, ErrorCode> {
    let group_id = heartbeat.request.group_id.clone();
    let command = GroupCommand::ConsumerHeartbeat(Box::new(heartbeat));
    call_coordinator(context, &group_id, command, CALL_DEADLINE).await
}

fn resolve(context: &RequestContext, regex: String) -> Result<RegexMatches, GroupError> {
    // Only the patterns of tools take `*` for everything.
    let pattern = match PatternSet::new(&[&regex]) {
        Ok(_) if regex.trim() == "*" => Err("`*` repeats nothing; `.*` matches all topics".into()),
        Ok(pattern) => Ok(pattern),
        Err(Error::Invalid { reason, .. } | Error::TooComplex { reason }) => Err(reason),
        Err(Error::Unsupported { .. }) => {
            Err("look-around and back-references are not supported".to_owned())
        }
    };
    let pattern = pattern.map_err(|reason: String| {
        let message =
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.");
        GroupError(ErrorCode::InvalidRegularExpression, Some(message))
    })?;
    let host = &context.broker.host;
    let version = host.image_version().cast_signed();
    let (image, access) = (host.image(), context.access());
    let names = image.topics.names().filter(|name| {
        access.allows(Operation::Describe, ResourceType::Topic, name) && pattern.matches(name)
    });
    Ok(RegexMatches { regex, version, topics: names.map(ToString::to_string).collect() })
}

/// Handles a ConsumerGroupDescribe request.
pub async fn describe(
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in merging::names(request.group_ids) {
        let mut group = match describe_group(context, &group_id).await {
            Ok(group) => group,
            Err(GroupError(code, error_message)) => DescribedGroup {
                error_code: code.code(),
                error_message,
                group_id,
                ..DescribedGroup::default()
            },
        };
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations =
                context.access().authorized_operations(ResourceType::Group, &group.group_id);
        }
        groups.push(group);
    }
    ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
) -> Result<DescribedGroup, GroupError> {
    check_enabled(context)?;
    check_group_id(group_id)?;
    let command = GroupCommand::DescribeConsumerGroup { group_id: group_id.to_owned() };
    let response = call_coordinator(context, group_id, command, CALL_DEADLINE).await?;
    let GroupResponse::DescribeConsumerGroup(group) = response else {
        return Err(ErrorCode::UnknownServerError.into());
    };
    let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    check_visible(context, topics.map(|topic| &topic.topic_name))?;
    Ok(group)
}
