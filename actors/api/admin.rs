//! Admin requests for the controller, which clients send to any node: topics, partitions,
//! quotas, features. The node forwards them and responds once its own image shows the change,
//! so that the client's next request sees it. It decides nothing.

mod deletion;
pub(crate) mod reassignments;

use std::collections::BTreeSet;
use std::time::Duration;

use config::Described;
use protocol::api::{Request, Response};
use protocol::error_code::ErrorCode;
use protocol::ids::{PartitionIndex, TopicId};
use protocol::items::ItemRefusal;
use protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::update_features_response::UpdatableFeatureResult;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, CreatePartitionsRequest,
    CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::{ExplicitSettings, MetadataImage, ResourceKind};
use tokio::time::Instant;

use super::cluster::await_topics::{SERVED_WAIT, wait_until_served};
use super::configs::describe_configs::is_listed;
use crate::controller::formats;
use crate::controller::requests::ForController;
use crate::error::Error;
use crate::host::Host;
use crate::host::controller_client;
use crate::host::peers::typed;
use crate::request::context::RequestContext;

/// How long a response waits for this broker's image to show the change.
const SEEN_WAIT: Duration = Duration::from_secs(2);

/// First version with TOPIC_DELETION_DISABLED.
const DELETION_CODE_FROM: i16 = 3;

/// First version of UpdateFeatures whose response has no result for each feature.
const NO_FEATURE_RESULTS_FROM: i16 = 2;

/// `ElectionType`: an election that may lose records.
const UNCLEAN_ELECTION: i8 = 1;

/// `UpgradeType`: a downgrade that loses nothing.
const SAFE_DOWNGRADE: i8 = 2;

/// Forwards a request to the controller on the client's behalf. If no controller responds in time,
/// or it refuses the request as a whole, the response says so.
pub(crate) async fn forward<T>(context: &RequestContext, request: impl ForController) -> T
where
    T: TryFrom<Response, Error = protocol::Error>,
{
    forward_request(context, request.into()).await
}

pub(super) async fn forward_request<T>(context: &RequestContext, request: Request) -> T
where
    T: TryFrom<Response, Error = protocol::Error>,
{
    let forwarding = context.forwarding();
    let outcome = controller_client::forward(&context.broker.host, forwarding, &request).await;
    outcome.and_then(typed).unwrap_or_else(|error| refuse(context, &request, &error))
}

/// The response to a request that failed as a whole.
fn refuse<T>(context: &RequestContext, request: &Request, error: &Error) -> T
where
    T: TryFrom<Response, Error = protocol::Error>,
{
    let (code, message) = (error.code().code(), &error.to_string());
    let refusal = ItemRefusal { code, message, version: context.version, by_item: false };
    T::try_from(request.refused(refusal)).expect("a refusal has the type of its request")
}

/// Waits until this broker's image shows the change. The response is sent even if it does not.
pub(crate) async fn wait_until_seen(host: &Host, seen: impl Fn(&MetadataImage) -> bool) {
    if !host.wait_for_image(SEEN_WAIT, seen).await {
        tracing::debug!(node = %host.node_id(), "the image lags behind the controller");
    }
}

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
    context: RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let (arrived, timeout_ms) = (Instant::now(), request.timeout_ms);
    let mut response = super::standby::creation::create_topics(&context, request).await;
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
    for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
        show_settings(&context, topic);
    }
    response
}

/// Lists all settings of a new topic, not only those it was created with (KIP-525).
fn show_settings(context: &RequestContext, topic: &mut CreatableTopicResult) {
    if !context.access().allows(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        (topic.num_partitions, topic.replication_factor) = (-1, -1);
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
    topic.configs = Some(shown.map(shown_setting).collect());
}

fn shown_setting(described: Described) -> CreatableTopicConfigs {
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
    context: RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let requested: Vec<(String, i32)> =
        request.topics.iter().map(|topic| (topic.name.clone(), topic.count)).collect();
    let validate_only = request.validate_only;
    let (arrived, timeout_ms) = (Instant::now(), request.timeout_ms);
    let response = super::standby::creation::create_partitions(&context, request).await;
    if !validate_only {
        let done = response.results.iter().filter(|result| result.error_code == 0);
        let done: BTreeSet<&str> = done.map(|result| result.name.as_str()).collect();
        let grown: Vec<&(String, i32)> =
            requested.iter().filter(|(name, _)| done.contains(name.as_str())).collect();
        let count = |image: &MetadataImage, name: &str| {
            image.topics.by_name(name).map_or(i32::MAX, |topic| topic.partition_count())
        };
        wait_until_seen(&context.broker.host, |image| {
            grown.iter().all(|(name, target)| count(image, name) >= *target)
        })
        .await;
        let names = Vec::from_iter(done);
        wait_until_served(&context.broker.host, &names, served_wait(arrived, timeout_ms)).await;
    }
    response
}

/// Handles an ElectLeaders request.
pub async fn elect_leaders(
    context: RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    if request.election_type == UNCLEAN_ELECTION {
        // The replicas of a partition that has only just lost its leader cannot be compared yet.
        wait_until_seen(&context.broker.host, |image| {
            let mut partitions = image.topics.partitions();
            partitions.all(|(id, partition)| {
                partition.leader.is_some() || image.missing_log_ends(id).is_empty()
            })
        })
        .await;
    }
    let response: ElectLeadersResponse = forward(&context, request).await;
    wait_until_seen(&context.broker.host, |image| {
        response.replica_election_results.iter().all(|results| {
            let Some(topic) = image.topics.by_name(&results.topic) else { return true };
            let done = results.partition_result.iter().filter(|result| result.error_code == 0);
            let mut elected =
                done.filter_map(|r| topic.partitions.get(&PartitionIndex(r.partition_id)));
            elected.all(|partition| {
                let preferred = partition.replicas.first().copied();
                partition.leader.is_some()
                    && (partition.leader == preferred
                        || preferred.is_none_or(|id| !partition.is_in_sync(id)))
            })
        })
    })
    .await;
    response
}

/// Handles an UpdateFeatures request.
pub async fn update_features(
    context: RequestContext,
    mut request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    // The newest version is forwarded, which has upgrade types instead.
    for update in &mut request.feature_updates {
        if std::mem::take(&mut update.allow_downgrade) {
            update.upgrade_type = SAFE_DOWNGRADE;
        }
    }
    let updates = request.feature_updates.iter();
    let updates: Vec<(String, i16)> =
        updates.map(|update| (update.feature.clone(), update.max_version_level)).collect();
    let host = &context.broker.host;
    if let Some((feature, level)) =
        updates.iter().find(|(name, _)| name == raft::HELIOGRAPH_VERSION)
        && *level > host.image().feature_level(feature)
        && let Err(reason) = formats::check_voters_support(host, *level).await
    {
        let error = raft::Error::FeatureUpdate { feature: feature.clone(), level: *level, reason };
        return UpdateFeaturesResponse {
            error_code: error.code(),
            error_message: Some(error.to_string()),
            ..UpdateFeaturesResponse::default()
        };
    }
    let validate_only = request.validate_only;
    let mut response: UpdateFeaturesResponse = forward(&context, request).await;
    if response.error_code != 0 {
        return response;
    }
    if !validate_only {
        wait_until_seen(&context.broker.host, |image| {
            updates.iter().all(|(feature, level)| image.feature_level(feature) == *level)
        })
        .await;
    }
    if context.version < NO_FEATURE_RESULTS_FROM {
        let done = |(feature, _)| UpdatableFeatureResult {
            feature,
            error_message: None,
            ..UpdatableFeatureResult::default()
        };
        response.results = updates.into_iter().map(done).collect();
    }
    response
}

/// Handles an AlterClientQuotas request.
pub async fn alter_client_quotas(
    context: RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let response: AlterClientQuotasResponse = forward(&context, request.clone()).await;
    if response.entries.iter().any(|entry| entry.error_code == 0) {
        let is_applied =
            |image: &MetadataImage| image.decide_alter_quotas(&request).records.is_empty();
        wait_until_seen(&context.broker.host, is_applied).await;
    }
    response
}
