//! ConsumerGroupHeartbeat and ConsumerGroupDescribe, versions 0 and 1 (KIP-848). Checks the
//! caller's access to topics, which also limits what a regular expression matches; the
//! coordinator's state machine does the rest.

use coordinator::groups::{ConsumerHeartbeat, GroupDescription, GroupKind, RegexMatches};
use coordinator::{GroupCommand, GroupResponse};
use mirror::patterns::{Error, PatternSet};
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_describe_response::DescribedGroup;
use protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};
use raft::acl::{Operation, ResourceType};

use super::modern::{self, check_enabled, check_topics, check_visible};
use super::ownership::joins::{self, Join, JoinKind};
use super::{CALL_TIMEOUT, GroupError, call_coordinator, client_identity};
use crate::request::context::RequestContext;

/// First version of ConsumerGroupHeartbeat in which members choose their ids (KIP-1082).
const OWN_MEMBER_ID_VERSION: i16 = 1;

/// Handles a ConsumerGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    try_heartbeat(context, request).await.unwrap_or_else(GroupError::into)
}

async fn try_heartbeat(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
    check_enabled(context, GroupKind::Consumer)?;
    check_topics(context, request.subscribed_topic_names.iter().flatten())?;
    let names_topics =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let searched = if names_topics && request.member_epoch >= 0 {
        Box::pin(check_ownership(context, &request)).await?
    } else {
        None
    };
    let is_named_here = context.version < OWN_MEMBER_ID_VERSION;
    let fresh_id = is_named_here.then(|| context.broker.host.entropy.next_uuid());
    let client = client_identity(context);
    let mut heartbeat = ConsumerHeartbeat { request, client, fresh_id, matches: None };
    let mut response = send(context, heartbeat.clone()).await?;
    if let GroupResponse::ResolveRegex(regex) = response {
        heartbeat.matches = match searched {
            Some(matches) if matches.regex == regex => Some(matches),
            Some(_) | None => Some(search(context, regex).await?),
        };
        response = send(context, heartbeat).await?;
    }
    match response {
        GroupResponse::ConsumerHeartbeat(response) => Ok(response),
        other => Err(other.into()),
    }
}

/// Checks the topics of a heartbeat. A pattern counts only when its member joins, so that none
/// fails because its pattern has begun to match a mirror's topic. Returns its matches, if it has
/// searched for them.
async fn check_ownership(
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Option<RegexMatches>, GroupError> {
    let group = &request.group_id;
    let kind = if request.member_epoch == 0 { JoinKind::New } else { JoinKind::Heartbeat };
    let mut topics = request.subscribed_topic_names.clone().unwrap_or_default();

    let mut searched = None;
    if let Some(regex) = request.subscribed_topic_regex.clone().filter(|regex| !regex.is_empty()) {
        let host = &context.broker.host;
        if kind == JoinKind::Heartbeat || !host.copied_groups.is_selected(&host.image(), group) {
            return Ok(None);
        }
        let matches = search(context, regex).await?;
        topics.extend(matches.topics.iter().cloned());
        searched = Some(matches);
    }
    joins::check(context, Join { group, member_id: &request.member_id, kind, topics: &topics })
        .await?;
    Ok(searched)
}

async fn search(context: &RequestContext, regex: String) -> Result<RegexMatches, GroupError> {
    let caller = context.clone();
    let owner = context.session.owner();
    let runtimes = &context.broker.host.runtimes;
    let search = runtimes.run_pattern_search(owner, move || resolve(&caller, regex));
    search.await.map_err(|_| ErrorCode::UnknownServerError)?
}

async fn send(
    context: &RequestContext,
    heartbeat: ConsumerHeartbeat,
) -> Result<GroupResponse, ErrorCode> {
    let group_id = heartbeat.request.group_id.clone();
    let command = GroupCommand::ConsumerHeartbeat(Box::new(heartbeat));
    call_coordinator(context, &group_id, command, CALL_TIMEOUT).await
}

fn compile(regex: &str) -> Result<PatternSet, GroupError> {
    let invalid = |reason: &str| {
        let message =
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}.");
        GroupError::new(ErrorCode::InvalidRegularExpression, message)
    };
    match PatternSet::new(&[regex]) {
        // Only the patterns of tools take `*` for everything.
        Ok(_) if regex.trim() == "*" => {
            Err(invalid("`*` repeats nothing; `.*` matches all topics"))
        }
        Ok(pattern) => Ok(pattern),
        Err(Error::Invalid { reason, .. } | Error::TooComplex { reason }) => Err(invalid(&reason)),
        Err(error @ Error::TooLong { .. }) => Err(invalid(&error.to_string())),
        Err(Error::Unsupported { .. }) => {
            Err(invalid("look-around and back-references are not supported"))
        }
    }
}

/// Finds the topics that match a regular expression, among those that the caller may describe.
fn resolve(context: &RequestContext, regex: String) -> Result<RegexMatches, GroupError> {
    let pattern = compile(&regex)?;
    let host = &context.broker.host;
    let version = host.image_version().cast_signed();
    let image = host.image();
    let access = context.access();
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
    let with_operations = request.include_authorized_operations;
    let groups =
        modern::describe(context, request.group_ids, with_operations, visible_group).await;
    ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() }
}

fn visible_group(
    context: &RequestContext,
    description: GroupDescription,
) -> Result<DescribedGroup, GroupError> {
    let GroupDescription::Consumer(group) = description else {
        return Err(description.into());
    };

    let assignments =
        group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    check_visible(context, topics.map(|topic| &topic.topic_name))?;
    Ok(group)
}
