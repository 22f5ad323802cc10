//! StreamsGroupHeartbeat and StreamsGroupDescribe, versions 0 and 1 (KIP-1071), and
//! StreamsGroupTopologyDescriptionUpdate, version 0 (KIP-1331). Checks the caller's access to a
//! topology's topics, and creates the internal ones with the caller's permissions and quota.
//!
//! Kafka stores descriptions of topologies only through a Java plugin, and has no such plugin by
//! default. This broker responds as Kafka does without the plugin.

use std::time::Duration;

use coordinator::groups::{GroupDescription, GroupKind, StreamsHeartbeat};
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
use raft::{MetadataImage, Site, is_internal};

use super::modern::{self, check_enabled, check_topics, check_visible};
use super::ownership::joins::{self, Join, JoinKind};
use super::{CALL_TIMEOUT, GroupError, call_coordinator, client_identity};
use crate::api::admin;
use crate::mirrors::reserved_names::ReservedNames;
use crate::request::context::RequestContext;

/// How long a heartbeat waits for the creation of topics. After a timeout, the next
/// heartbeat tries again.
const CREATION_WAIT: Duration = Duration::from_secs(2);

/// The status in a heartbeat's response that lists the topics to create.
const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The status of a topology's description that was requested, but does not exist.
const NOT_STORED: i8 = 1;

/// Why an internal topic was not created. Members get the text as a part of their status.
#[derive(Debug, thiserror::Error)]
enum CreationError {
    #[error("Unauthorized to CREATE on topics {topic}.")]
    Unauthorized { topic: String },
    #[error("Creation failed: {topic} ({reason}).")]
    Refused { topic: String, reason: String },
    #[error("The mirror {mirror} copies {topic} from its source until it has failed over.")]
    Reserved { topic: String, mirror: String },
}

/// Handles a StreamsGroupHeartbeat request.
pub async fn heartbeat(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let create = |creator: RequestContext, request: CreateTopicsRequest| async move {
        admin::forward(&creator, request).await
    };
    heartbeat_with(context, request, create).await
}

/// Like [`heartbeat`], but the missing internal topics are passed to `create`.
pub(in crate::api) async fn heartbeat_with<F: Future<Output = CreateTopicsResponse>>(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
    create: impl FnOnce(RequestContext, CreateTopicsRequest) -> F,
) -> StreamsGroupHeartbeatResponse {
    try_heartbeat(context, request, create).await.unwrap_or_else(GroupError::into)
}

async fn try_heartbeat<F: Future<Output = CreateTopicsResponse>>(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
    create: impl FnOnce(RequestContext, CreateTopicsRequest) -> F,
) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
    check_enabled(context, GroupKind::Streams)?;
    if let Some(topology) = &request.topology {
        check_topology(context, topology)?;
        if request.member_epoch == 0 {
            let topics = input_topics(topology);
            let group = &request.group_id;
            let member_id = &request.member_id;
            let join = Join { group, member_id, kind: JoinKind::New, topics: &topics };
            joins::check(context, join).await?;
        }
    }

    let group_id = request.group_id.clone();
    let client = client_identity(context);
    let heartbeat = StreamsHeartbeat { request, api_version: context.version, client };
    let command = GroupCommand::StreamsHeartbeat(Box::new(heartbeat));
    let (mut response, missing) =
        match call_coordinator(context, &group_id, command, CALL_TIMEOUT).await? {
            GroupResponse::StreamsHeartbeat(response, missing) => (response, missing),
            other => return Err(other.into()),
        };

    let status = response
        .status
        .iter_mut()
        .flatten()
        .find(|status| status.status_code == MISSING_INTERNAL_TOPICS);
    if let Some(status) = status
        && let Err(failure) = create_internal_topics(context, missing, create).await
    {
        status.status_detail = format!("{}; {failure}", status.status_detail);
    }
    Ok(*response)
}

/// The topics in which a topology commits offsets.
fn input_topics(topology: &Topology) -> Vec<String> {
    let mut topics = Vec::new();
    for subtopology in &topology.subtopologies {
        topics.extend_from_slice(&subtopology.source_topics);
        topics
            .extend(subtopology.repartition_source_topics.iter().map(|topic| topic.name.clone()));
    }
    topics
}

/// Checks the names of a topology's topics, and the caller's access to them.
fn check_topology(context: &RequestContext, topology: &Topology) -> Result<(), GroupError> {
    let names = topology.subtopologies.iter().flat_map(|subtopology| {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });
    if let Some(name) = names.clone().find(|name| is_internal(name) || name_fault(name).is_some())
    {
        let fault = if is_internal(name) { "is internal to Kafka" } else { "is no valid name" };
        let message = format!("A topology cannot use the topic '{name}', which {fault}.");
        return Err(GroupError::new(ErrorCode::StreamsInvalidTopology, message));
    }
    Ok(check_topics(context, names)?)
}

/// Creates a topology's internal topics on behalf of the caller, and returns the first failure.
/// A timeout is not a failure, because the next heartbeat tries again.
async fn create_internal_topics<F: Future<Output = CreateTopicsResponse>>(
    context: &RequestContext,
    topics: Vec<CreatableTopic>,
    create: impl FnOnce(RequestContext, CreateTopicsRequest) -> F,
) -> Result<(), CreationError> {
    let access = context.access();
    if !access.allows_on_cluster(Operation::Create)
        && let Some(name) = topics
            .iter()
            .map(|topic| topic.name.as_str())
            .find(|name| access.check(Operation::Create, ResourceType::Topic, name).is_err())
    {
        return Err(CreationError::Unauthorized { topic: name.to_owned() });
    }

    check_not_reserved(&context.broker.host.image(), &topics)?;

    // Use the newest version of CreateTopics, which refuses topics beyond the client's quota.
    let newest_version = *ApiKey::CreateTopics.versions().end();
    let creator = context.with_request(newest_version, context.client_id.clone());
    let creation = create(creator, CreateTopicsRequest { topics, ..Default::default() });
    let Ok(CreateTopicsResponse { topics, .. }) =
        tokio::time::timeout(CREATION_WAIT, creation).await
    else {
        return Ok(());
    };

    for topic in topics {
        let code = ErrorCode::from_code(topic.error_code);
        if !matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            let reason = topic.error_message.unwrap_or_else(|| code.message().to_owned());
            return Err(CreationError::Refused { topic: topic.name, reason });
        }
    }
    Ok(())
}

/// Refuses the names that a mirror reserves, unless new topics are created at its source.
fn check_not_reserved(
    image: &MetadataImage,
    topics: &[CreatableTopic],
) -> Result<(), CreationError> {
    let reserved = ReservedNames::new(image);
    for topic in topics {
        if let Some(mirror) = reserved.mirror_of(&topic.name)
            && image.mirror_policy(mirror).owner == Site::Here
        {
            let mirror = mirror.to_string();
            return Err(CreationError::Reserved { topic: topic.name.clone(), mirror });
        }
    }
    Ok(())
}

/// Handles a StreamsGroupDescribe request.
pub async fn describe(
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let mut groups =
        modern::describe(context, request.group_ids, with_operations, visible_group).await;
    if request.include_topology_description {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.topology_description_status = NOT_STORED;
        }
    }
    StreamsGroupDescribeResponse { groups, ..StreamsGroupDescribeResponse::default() }
}

fn visible_group(
    context: &RequestContext,
    description: GroupDescription,
) -> Result<DescribedGroup, GroupError> {
    let GroupDescription::Streams(group) = description else {
        return Err(description.into());
    };

    let subtopologies = group.topology.iter().flat_map(|topology| &topology.subtopologies);
    for subtopology in subtopologies.flatten() {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        check_visible(context, named.chain(internal.map(|topic| &topic.name)))?;
    }
    Ok(*group)
}

/// Handles a StreamsGroupTopologyDescriptionUpdate request by refusing it. This broker never asks
/// a member to send one.
pub fn update_description() -> StreamsGroupTopologyDescriptionUpdateResponse {
    let message = "The broker has no streams group topology description plugin configured.";
    GroupError::new(ErrorCode::UnsupportedVersion, message).into()
}
