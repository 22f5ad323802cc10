//! StreamsGroupHeartbeat and StreamsGroupDescribe, versions 0 and 1 (KIP-1071), and
//! StreamsGroupTopologyDescriptionUpdate, version 0 (KIP-1331). Checks the caller's access to a
//! topology's topics, and creates the internal ones with the caller's rights and quota.
//!
//! Kafka stores descriptions of topologies only in a Java plugin, and has none by default. This
//! broker responds as Kafka does without one.

use std::time::Duration;

use coordinator::groups::StreamsHeartbeat;
use coordinator::{GroupCommand, GroupResponse};
use mirror::names::name_fault;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::streams_group_describe_response::DescribedGroup;
use protocol::messages::streams_group_heartbeat_request::Topology;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::is_internal;

use super::{
    CALL_DEADLINE, GroupError, call_coordinator, call_for_member, check_topics, check_visible,
    client_identity,
};
use crate::api::{admin, merging};
use crate::request::context::RequestContext;

/// How long a heartbeat waits for the controller to create topics. The next one tries again.
const CREATION_WAIT: Duration = Duration::from_secs(2);

/// The status in a heartbeat's response that lists the topics to create.
const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The status of a topology's description that was requested, but does not exist.
const NOT_STORED: i8 = 1;

fn check_enabled(context: &RequestContext) -> Result<(), ErrorCode> {
    let host = &context.broker.host;
    let is_enabled = host.config.groups.streams.is_enabled && host.image().streams_version() > 0;
    if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

/// Handles a StreamsGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    try_heartbeat(context, request).await.unwrap_or_else(|GroupError(code, error_message)| {
        StreamsGroupHeartbeatResponse {
            error_code: code.code(),
            error_message,
            ..Default::default()
        }
    })
}

async fn try_heartbeat(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
    check_enabled(context)?;
    request.topology.iter().try_for_each(|it| check_topology(context, it))?;
    let (group_id, client) = (request.group_id.clone(), client_identity(context));
    let heartbeat = StreamsHeartbeat { request, api_version: context.version, client };
    let command = GroupCommand::StreamsHeartbeat(Box::new(heartbeat));
    let (mut response, missing) =
        match call_coordinator(context, &group_id, command, CALL_DEADLINE).await? {
            GroupResponse::StreamsHeartbeat(response, missing) => (response, missing),
            other => return Err(other.into()),
        };
    let status =
        response.status.iter_mut().flatten().find(|it| it.status_code == MISSING_INTERNAL_TOPICS);
    if let Some(status) = status
        && let Some(failure) = create(context, missing).await
    {
        status.status_detail = format!("{}; {failure}", status.status_detail);
    }
    Ok(*response)
}

fn check_topology(context: &RequestContext, topology: &Topology) -> Result<(), GroupError> {
    let names = topology.subtopologies.iter().flat_map(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        it.source_topics
            .iter()
            .chain(&it.repartition_sink_topics)
            .chain(internal.map(|it| &it.name))
    });
    if let Some(name) = names.clone().find(|it| is_internal(it) || name_fault(it).is_some()) {
        let fault = if is_internal(name) { "is internal to Kafka" } else { "is no valid name" };
        let message = format!("A topology cannot use the topic '{name}', which {fault}.");
        return Err(GroupError(ErrorCode::StreamsInvalidTopology, Some(message)));
    }
    Ok(check_topics(context, names)?)
}

/// Creates internal topics. Returns the first failure.
async fn create(context: &RequestContext, topics: Vec<CreatableTopic>) -> Option<String> {
    let access = context.access();
    let is_denied =
        |name: &&str| access.check(Operation::Create, ResourceType::Topic, name).is_err();
    if !access.allows_on_cluster(Operation::Create)
        && let Some(name) = topics.iter().map(|it| it.name.as_str()).find(is_denied)
    {
        return Some(format!("Unauthorized to CREATE on topics {name}."));
    }
    // In the newest version, topics beyond the client's quota are refused.
    let creator =
        context.with_request(*ApiKey::CreateTopics.versions().end(), context.client_id.clone());
    let creation = admin::forward(&creator, CreateTopicsRequest { topics, ..Default::default() });
    let response: CreateTopicsResponse =
        tokio::time::timeout(CREATION_WAIT, creation).await.ok()?;
    response.topics.into_iter().find_map(|topic| match ErrorCode::from_code(topic.error_code) {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => None,
        code => {
            let reason = topic.error_message.as_deref().unwrap_or(code.message());
            Some(format!("Creation failed: {} ({reason}).", topic.name))
        }
    })
}

/// Handles a StreamsGroupDescribe request.
pub async fn describe(
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in merging::names(request.group_ids) {
        groups.push(match describe_group(context, &group_id).await {
            Ok(mut group) => {
                if request.include_authorized_operations {
                    group.authorized_operations =
                        context.access().authorized_operations(ResourceType::Group, &group_id);
                }
                if request.include_topology_description {
                    group.topology_description_status = NOT_STORED;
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
    StreamsGroupDescribeResponse { groups, ..StreamsGroupDescribeResponse::default() }
}

async fn describe_group(
    context: &RequestContext,
    group_id: &str,
) -> Result<DescribedGroup, GroupError> {
    check_enabled(context)?;
    let command = GroupCommand::DescribeStreamsGroup(group_id.to_owned());
    let group = match call_for_member(context, group_id, command, CALL_DEADLINE).await? {
        GroupResponse::DescribeStreamsGroup(group) => *group,
        other => return Err(other.into()),
    };
    for it in group.topology.iter().flat_map(|it| &it.subtopologies).flatten() {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        let named = it.source_topics.iter().chain(&it.repartition_sink_topics);
        check_visible(context, named.chain(internal.map(|it| &it.name)))?;
    }
    Ok(group)
}

/// Handles a StreamsGroupTopologyDescriptionUpdate request, which no member is asked to send.
pub fn update_description() -> StreamsGroupTopologyDescriptionUpdateResponse {
    let message = "The broker has no streams group topology description plugin configured.";
    StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    }
}
