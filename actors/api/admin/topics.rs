//! CreateTopics, DeleteTopics and CreatePartitions. The controller decides, and the response waits
//! until this broker's image shows the change and the new partitions are served.

use std::collections::BTreeSet;
use std::time::Duration;

use config::SettingDescription;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::{ExplicitSettings, ResourceKind};
use tokio::time::Instant;

use super::{deletion, forward, refuse, wait_until_seen};
use crate::api::cluster::await_topics::{SERVED_WAIT, wait_until_served};
use crate::api::configs::describe_configs::is_listed;
use crate::api::configs::described_memory::of_entry;
use crate::api::mirrors::reserved_topics;
use crate::error::Error;
use crate::limits::sizes::DESCRIBED_BYTES;
use crate::request::context::RequestContext;

/// First version with TOPIC_DELETION_DISABLED.
const DELETION_CODE_FROM: i16 = 3;

/// The time that is left to wait for new partitions. The wait ends halfway through the request's
/// timeout, if it has one, so that it never makes the client give up.
fn served_wait(arrived: Instant, timeout_ms: i32) -> Duration {
    match u64::try_from(timeout_ms) {
        Ok(0) | Err(_) => SERVED_WAIT,
        Ok(ms) => Duration::from_millis(ms / 2).saturating_sub(arrived.elapsed()).min(SERVED_WAIT),
    }
}

/// Handles a CreateTopics request.
pub async fn create_topics(
    context: &RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    create_topics_with(context, request, |request| forward(context, request)).await
}

/// Passes the request to `create`, whose results list only explicit settings, and waits until the
/// new topics are served.
pub(in crate::api) async fn create_topics_with<F: Future<Output = CreateTopicsResponse>>(
    context: &RequestContext,
    mut request: CreateTopicsRequest,
    create: impl FnOnce(CreateTopicsRequest) -> F,
) -> CreateTopicsResponse {
    let arrived = Instant::now();
    let timeout_ms = request.timeout_ms;
    let existing = Box::pin(reserved_topics::take_existing(&context.broker, &mut request)).await;
    if request.topics.is_empty() && !existing.is_empty() {
        return CreateTopicsResponse { topics: existing, ..CreateTopicsResponse::default() };
    }
    let mut response = create(request).await;
    response.topics.extend(existing);

    // A topic that was only validated has no id.
    let (created, names): (Vec<TopicId>, Vec<&str>) = response
        .topics
        .iter()
        .filter(|topic| topic.error_code == 0)
        .map(|topic| (TopicId(topic.topic_id), topic.name.as_str()))
        .filter(|(id, _)| !id.is_zero())
        .collect();
    wait_until_seen(&context.broker.host, |image| {
        created.iter().all(|id| image.topics.by_id(*id).is_some())
    })
    .await;
    wait_until_served(&context.broker.host, &names, served_wait(arrived, timeout_ms)).await;

    let mut bytes_left = context.broker.host.memory.size(DESCRIBED_BYTES);
    for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
        show_settings(context, topic, &mut bytes_left);
    }
    response
}

/// Lists all settings of a new topic, not only those it was created with (KIP-525).
fn show_settings(
    context: &RequestContext,
    topic: &mut CreatableTopicResult,
    bytes_left: &mut usize,
) {
    if !context.access().allows(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        topic.num_partitions = -1;
        topic.replication_factor = -1;
        topic.configs = Some(Vec::new());
        return;
    }
    if *bytes_left == 0 {
        topic.topic_config_error_code = ErrorCode::InvalidRequest.code();
        topic.configs = Some(Vec::new());
        return;
    }
    let own: ExplicitSettings = topic
        .configs
        .take()
        .into_iter()
        .flatten()
        .filter_map(|config| Some((config.name, config.value?)))
        .collect();
    let settings = context.broker.host.settings();
    let all = config::describe_topic(&own, settings.broker()).into_iter();
    let shown = all.filter(|setting| is_listed(ResourceKind::Topic.code(), setting));
    let mut shown: Vec<_> = shown.map(shown_setting).collect();
    shown.shrink_to_fit();
    let sizes =
        shown.iter().map(|setting| of_entry(&setting.name, setting.value.as_deref(), None));
    *bytes_left = bytes_left.saturating_sub(sizes.sum());
    topic.configs = Some(shown);
}

fn shown_setting(described: SettingDescription) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: described.name.into_owned(),
        value: described.value,
        read_only: described.read_only,
        config_source: described.source.id(),
        is_sensitive: described.sensitive,
    }
}

/// Handles a DeleteTopics request.
pub async fn delete_topics(
    context: RequestContext,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    // The newest version is forwarded, which has no plain list of names.
    let names = std::mem::take(&mut request.topic_names).into_iter();
    let named =
        names.map(|name| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() });
    request.topics.extend(named);
    if !context.broker.host.config.delete_topic_enable {
        let code = if context.version < DELETION_CODE_FROM {
            ErrorCode::InvalidRequest
        } else {
            ErrorCode::TopicDeletionDisabled
        };
        return refuse(&context, &request.into(), &Error::from_code(code));
    }
    let response = deletion::delete_topics(&context, request).await;
    let done = response.responses.iter().filter(|topic| topic.error_code == 0);
    let gone: Vec<TopicId> = done.map(|topic| TopicId(topic.topic_id)).collect();
    wait_until_seen(&context.broker.host, |image| {
        gone.iter().all(|id| image.topics.by_id(*id).is_none())
    })
    .await;
    response
}

/// Handles a CreatePartitions request.
pub async fn create_partitions(
    context: &RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    create_partitions_with(context, request, |request| forward(context, request)).await
}

/// Passes the request to `create`, and waits until the new partitions are served.
pub(in crate::api) async fn create_partitions_with<
    F: Future<Output = CreatePartitionsResponse>,
>(
    context: &RequestContext,
    request: CreatePartitionsRequest,
    create: impl FnOnce(CreatePartitionsRequest) -> F,
) -> CreatePartitionsResponse {
    let requested: Vec<(String, i32)> =
        request.topics.iter().map(|topic| (topic.name.clone(), topic.count)).collect();
    let validate_only = request.validate_only;
    let arrived = Instant::now();
    let timeout_ms = request.timeout_ms;
    let response = create(request).await;

    if !validate_only {
        let done = response.results.iter().filter(|result| result.error_code == 0);
        let done: BTreeSet<&str> = done.map(|result| result.name.as_str()).collect();
        let grown: Vec<&(String, i32)> =
            requested.iter().filter(|(name, _)| done.contains(name.as_str())).collect();
        wait_until_seen(&context.broker.host, |image| {
            grown.iter().all(|(name, target)| {
                image.topics.by_name(name).is_none_or(|topic| topic.partition_count() >= *target)
            })
        })
        .await;
        let names: Vec<_> = done.into_iter().collect();
        wait_until_served(&context.broker.host, &names, served_wait(arrived, timeout_ms)).await;
    }
    response
}
