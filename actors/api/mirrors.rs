//! The mirror commands, which clients send to any broker: create, delete, stop and list here, the
//! others in their own files. The broker contacts the source where needed and forwards
//! the rest to the controller, which decides.
//!
//! Codes 134 to 145 appear only in these responses: elsewhere they mean something else to Kafka.

mod copies;
pub(crate) mod describe;
pub(crate) mod drain_lease;
pub(crate) mod early_writes;
pub(crate) mod key_names;
pub(crate) mod locate_offsets;
pub(crate) mod pause;
pub(crate) mod phases;
pub(crate) mod readiness;
pub(crate) mod retry;
pub(crate) mod start;
pub(crate) mod summary;

mod bootstrap_ports;
mod source_check;
mod source_ends;
mod states;
mod stop_check;
mod topic_notes;
mod write_gaps;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState;
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::messages::describe_mirrors_response::DescribedMirror;
use protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::{
    CreateMirrorRequest, CreateMirrorResponse, DeleteMirrorRequest, DeleteMirrorResponse,
    DescribeMirrorsRequest, DescribeMirrorsResponse, ListMirrorsResponse, StopMirrorTopicsRequest,
    StopMirrorTopicsResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::{ExplicitSettings, MetadataImage, MirrorDesired, ResourceKind, TopicImage};

use super::{admin, merging};
use crate::limits::log_limit::Shortened;
use crate::mirrors::source;
use crate::request::context::RequestContext;

/// How long CreateMirror waits for the source to report its cluster id.
const LEARN_DEADLINE: Duration = Duration::from_secs(2);

/// Upper limit for the time that DescribeMirrors waits for stops.
const AWAIT_STOPS_MAX: Duration = Duration::from_secs(5);

/// Handles a CreateMirror request. It succeeds without the source, with a message that says so:
/// the mirror then learns the source's cluster id at first contact. It fails if the settings name
/// certificates or keys that this broker cannot read. The message also names ignored client keys.
pub async fn create(
    context: &RequestContext,
    mut request: CreateMirrorRequest,
) -> CreateMirrorResponse {
    let name = request.mirror_name.clone();
    // The controller reports invalid settings.
    let config = requested_config(&request);
    if let Some(config) = &config
        && let Err(message) = check_stores(config).await
    {
        return CreateMirrorResponse {
            error_code: ErrorCode::InvalidConfig.code(),
            error_message: Some(message),
            ..CreateMirrorResponse::default()
        };
    }
    // Never trust the id that a client sends.
    let mut problem = None;
    request.source_cluster_id = match &config {
        Some(config) => match learn_cluster_id(context, &name, config).await {
            Ok(id) => id,
            Err(error) => {
                problem = Some(format!(
                    "The source cannot be used yet. {error} The mirror keeps trying. If its \
                     settings are wrong, correct them with kafka-configs --entity-type mirrors \
                     --entity-name {name} --alter."
                ));
                own_id_behind(context, config)
            }
        },
        None => None,
    };
    let ignored = config::ignored_keys_note(request.config.iter().map(|entry| &entry.name));
    let mut response: CreateMirrorResponse = admin::forward(context, request).await;
    if response.error_code == 0 {
        admin::wait_until_seen(&context.broker.host, |image| image.mirror_exists(&name)).await;
        let groups = super::authorization::mirror_rights::groups_note(&context.access(), &name);
        response.error_message =
            ignored.into_iter().chain(groups).chain(problem).reduce(|a, b| format!("{a} {b}"));
    }
    response
}

/// Handles a DeleteMirror request.
pub async fn delete(
    context: &RequestContext,
    request: DeleteMirrorRequest,
) -> DeleteMirrorResponse {
    let name = request.mirror_name.clone();
    let response: DeleteMirrorResponse = admin::forward(context, request).await;
    if response.error_code == 0 {
        admin::wait_until_seen(&context.broker.host, |image| !image.mirror_exists(&name)).await;
    }
    response
}

/// Checks that this broker can read the certificates and keys in a mirror's settings.
async fn check_stores(config: &config::MirrorConfig) -> Result<(), String> {
    let checked = source::check_stores(config).await;
    checked.map_err(|error| format!("The source's TLS settings are not usable: {error}."))
}

/// Takes changes of mirrors out of a request over a listener where mirrors are not administered.
pub fn refuse_other_listeners(
    context: &RequestContext,
    resources: &mut Vec<AlterConfigsResource>,
) -> Vec<AlterConfigsResourceResponse> {
    if context.peer.is_some() || context.administers_mirrors() {
        return Vec::new();
    }
    let mirrors = resources.extract_if(.., |it| it.resource_type == ResourceKind::Mirror.code());
    let why = "Mirrors are not administered over this listener (mirror.admin.listeners).";
    mirrors.map(|it| refused_change(&it, ErrorCode::PolicyViolation, why.to_owned())).collect()
}

/// The result for a resource whose change is refused.
pub(super) fn refused_change(
    resource: &AlterConfigsResource,
    code: ErrorCode,
    why: String,
) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: code.code(),
        error_message: Some(why),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
    }
}

/// Takes changes of mirrors out of a request whose certificates or keys this broker cannot read:
/// they would end a connection that works.
pub async fn refuse_unreadable_stores(
    image: &MetadataImage,
    resources: &mut Vec<AlterConfigsResource>,
) -> Vec<AlterConfigsResourceResponse> {
    let mut refused = Vec::new();
    for resource in resources.iter() {
        // The controller reports invalid settings.
        if resource.resource_type == ResourceKind::Mirror.code()
            && let Ok(settings) = image.settings_after(resource)
            && let Ok(config) = config::MirrorConfig::from_settings(&settings)
            && let Err(message) = check_stores(&config).await
        {
            refused.push(refused_change(resource, ErrorCode::InvalidConfig, message));
        }
    }
    let names = BTreeSet::from_iter(refused.iter().map(|one| &one.resource_name));
    resources.retain(|one| {
        one.resource_type != ResourceKind::Mirror.code() || !names.contains(&one.resource_name)
    });
    refused
}

fn requested_config(request: &CreateMirrorRequest) -> Option<config::MirrorConfig> {
    let entries = request.config.iter();
    let settings: ExplicitSettings =
        entries.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect();
    config::MirrorConfig::from_settings(&settings).ok()
}

async fn learn_cluster_id(
    context: &RequestContext,
    mirror: &str,
    config: &config::MirrorConfig,
) -> Result<Option<String>, net::Error> {
    let host = &context.broker.host;
    let client = source::client_of_creator(host, config, mirror, context.session.owner());
    let view = client.refresh(LEARN_DEADLINE).await.inspect_err(|error| {
        let mirror = Shortened(mirror);
        tracing::info!(?mirror, %error, "the source does not answer yet");
    })?;
    Ok(view.cluster_id)
}

/// This cluster's id if a bootstrap server is one of its own brokers, which need not respond for
/// that.
fn own_id_behind(context: &RequestContext, config: &config::MirrorConfig) -> Option<String> {
    let image = context.broker.host.image();
    let mut listeners = image.cluster.brokers.values().flat_map(|broker| &broker.listeners);
    let own = listeners.any(|listener| {
        config
            .bootstrap_servers
            .iter()
            .any(|server| server.host == listener.host && server.port == listener.port)
    });
    own.then(|| image.cluster.id().map(str::to_owned)).flatten()
}

/// Handles a StopMirrorTopics request without contacting any coordinator or the source: an
/// operator must always be able to fail over.
pub async fn stop(
    context: &RequestContext,
    request: StopMirrorTopicsRequest,
) -> StopMirrorTopicsResponse {
    if request.is_push_back {
        return admin::forward(context, request).await;
    }
    if request.drain_lease_ms >= 0 {
        return Box::pin(drain_lease::everywhere(&context.broker.host, &request)).await;
    }
    let redirects = request.redirect_clients;
    let (mirror_name, validate_only) = (request.mirror_name.clone(), request.validate_only);
    let before = context.broker.host.image();
    let decided: StopMirrorTopicsResponse = admin::forward(context, request).await;
    let mut response = StopMirrorTopicsResponse { mirror_name, ..decided };
    for result in &mut response.topics {
        let topic = before.topics.by_name(&result.name);
        result.was_stopped = topic.is_some_and(|topic| is_writable(topic));
        if result.was_stopped && topic.is_some_and(|topic| topic.is_opened_by_stop()) {
            let note = "a stop ends the push-back, and allows writes here. Make sure that no \
                        application runs on the source.";
            result.error_message.get_or_insert_with(|| note.to_owned());
        }
    }
    if validate_only {
        add_missing(context, &mut response).await;
        return response;
    }
    let done = response.topics.iter().filter(|topic| topic.error_code == 0);
    let stopped: Vec<&str> = done.map(|topic| topic.name.as_str()).collect();
    wait_for_desired(context, &stopped, MirrorDesired::Stopped).await;
    if redirects && !stopped.is_empty() && stopped.len() == response.topics.len() {
        let is_turned =
            |image: &MetadataImage| image.mirrors.port_leads_here(&response.mirror_name);
        admin::wait_until_seen(&context.broker.host, is_turned).await;
    }
    response
}

/// Adds to each topic how many records the source is known to have that are not copied yet. It
/// stays unknown if the source never reported the end of a partition.
async fn add_missing(context: &RequestContext, response: &mut StopMirrorTopicsResponse) {
    let mirror_names = vec![response.mirror_name.clone()];
    let request =
        DescribeMirrorsRequest { mirror_names, whole_cluster: true, ..Default::default() };
    let described = describe::describe(&context.broker, request).await;
    let topics = described.mirrors.iter().flat_map(|mirror| &mirror.topics);
    let results = response.topics.iter_mut().filter(|one| one.error_code == 0);
    let mut results = BTreeMap::from_iter(results.map(|one| (one.name.clone(), one)));
    for topic in topics {
        let copying =
            topic.partitions.iter().filter(|row| row.state != MirroringState::Stopped.name());
        let mut missing = copying.map(|row| {
            let is_known = row.source_offset >= 0 && row.destination_offset >= 0;
            is_known.then(|| (row.source_offset - row.destination_offset).max(0))
        });
        let missing = missing.try_fold(0_i64, |sum, it| Some(sum.saturating_add(it?)));
        if let Some(result) = results.get_mut(&topic.topic_name) {
            result.records_not_copied = missing.unwrap_or(-1);
        }
    }
}

/// Waits until this broker's image shows that a command took effect, so that the client's next
/// request sees it.
async fn wait_for_desired(context: &RequestContext, topics: &[&str], desired: MirrorDesired) {
    admin::wait_until_seen(&context.broker.host, |image| {
        topics.iter().all(|name| {
            let held = image.topics.by_name(name).and_then(|topic| topic.mirror.as_ref());
            held.is_none_or(|held| held.desired == desired)
        })
    })
    .await;
}

/// Handles a DescribeMirrors request, with the fields that our tool uses around a stop.
pub async fn describe_or_check(
    context: &RequestContext,
    request: DescribeMirrorsRequest,
) -> DescribeMirrorsResponse {
    if request.source_check.timeout_ms > 0 {
        let source = Box::pin(source_check::check(context, request)).await;
        return DescribeMirrorsResponse { source, ..DescribeMirrorsResponse::default() };
    }
    if !request.stop_check.topics.is_empty() {
        let removals = Box::pin(stop_check::check(context, request)).await;
        return DescribeMirrorsResponse { removals, ..DescribeMirrorsResponse::default() };
    }
    let (access, of) = (context.access(), ResourceType::ClusterMirror);
    let (mirror_names, denied): (Vec<String>, Vec<String>) = if request.mirror_names.is_empty() {
        let image = context.broker.host.image();
        let all = image.mirror_names().map(|name| name.to_string());
        (all.filter(|name| access.allows(Operation::Describe, of, name)).collect(), Vec::new())
    } else {
        let named = merging::names(request.mirror_names).into_iter();
        named.partition(|name| access.check(Operation::Describe, of, name).is_ok())
    };
    let shows_operations = request.include_authorized_operations;
    let mut response = DescribeMirrorsResponse::default();
    let with_ports = request.include_bootstrap_ports;
    if with_ports && request.led_here {
        response = bootstrap_ports::here(&context.broker, mirror_names).await;
    } else if !mirror_names.is_empty() {
        let request = DescribeMirrorsRequest { mirror_names, ..request };
        response = describe_after_stops(context, request).await;
        bootstrap_ports::add(&context.broker.host, &mut response.mirrors, with_ports).await;
    }
    for mirror in response.mirrors.iter_mut().filter(|_| shows_operations) {
        mirror.authorized_operations = access.authorized_operations(of, &mirror.mirror_name);
    }
    response.mirrors.extend(denied.into_iter().map(|mirror_name| DescribedMirror {
        error_code: MirrorErrorCode::MirrorAuthorizationFailed.code(),
        mirror_name,
        ..DescribedMirror::default()
    }));
    response
}

async fn describe_after_stops(
    context: &RequestContext,
    request: DescribeMirrorsRequest,
) -> DescribeMirrorsResponse {
    if let (Ok(wait_ms @ 1..), [mirror]) =
        (u64::try_from(request.await_stops_ms), &request.mirror_names[..])
    {
        let wait = Duration::from_millis(wait_ms).min(AWAIT_STOPS_MAX);
        context.broker.host.wait_for_image(wait, |image| !is_stopping(image, mirror)).await;
    }
    let (is_whole, only_protection) =
        (request.whole_cluster && !request.led_here, request.only_protection);
    let timeout = u64::try_from(request.check_timeout_ms).ok().map(Duration::from_millis);
    let timeout = timeout.filter(|_| request.mirror_names.len() == 1);
    let mut response = describe::describe(&context.broker, request).await;
    for mirror in &mut response.mirrors {
        if is_whole && mirror.error_code == 0 {
            readiness::add(context, mirror, timeout).await;
            mirror.topics.retain(|_| !only_protection);
        }
    }
    response
}

fn is_stopping(image: &MetadataImage, mirror: &str) -> bool {
    image.mirror_topics(mirror).any(|topic| {
        let desired = topic.mirror.as_ref().map(|held| held.desired);
        desired == Some(MirrorDesired::Stopped) && !is_writable(topic)
    })
}

fn is_writable(topic: &TopicImage) -> bool {
    topic.partitions.values().all(|partition| !topic.mirror_role(partition).is_read_only())
}

/// Handles a ListMirrors request.
pub fn list(context: &RequestContext) -> ListMirrorsResponse {
    let image = context.broker.host.image();
    let access = context.access();
    let visible = image
        .mirror_names()
        .filter(|name| access.allows(Operation::Describe, ResourceType::ClusterMirror, name));
    let listed = visible.map(|name| {
        let settings = image.configs.mirror(&name);
        let bootstrap = settings.and_then(|settings| settings.get("bootstrap.servers"));
        ListedMirror {
            source_bootstrap: bootstrap.cloned().unwrap_or_default(),
            source_cluster_id: image
                .mirrors
                .source_cluster_id(&name)
                .unwrap_or_default()
                .to_owned(),
            topic_count: image.active_topic_count(&name),
            mirror_name: name.to_string(),
        }
    });
    ListMirrorsResponse { mirrors: listed.collect(), ..ListMirrorsResponse::default() }
}
