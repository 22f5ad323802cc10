//! The mirror commands, which clients send to any broker: create, delete and list here, the
//! others in their own files. The broker contacts the source where needed and forwards
//! the rest to the controller, which decides.
//!
//! Codes 134 to 145 appear only in these responses: elsewhere they mean something else to Kafka.

pub(crate) mod admin_listener;
pub(crate) mod bootstrap_ports;
pub(crate) mod certificates;
pub(crate) mod confined;
pub(crate) mod copies;
pub(crate) mod credentials;
pub(crate) mod describe;
pub(crate) mod descriptions;
pub(crate) mod drain_lease;
pub(crate) mod early_writes;
pub(crate) mod exposure;
pub(crate) mod groups;
pub(crate) mod locate_offsets;
pub(crate) mod pause;
pub(crate) mod readiness;
pub(crate) mod reserved_topics;
pub(crate) mod retry;
pub(crate) mod source_check;
pub(crate) mod spelling;
pub(crate) mod start;
pub(crate) mod stop;
pub(crate) mod stop_check;
pub(crate) mod summary;
pub(crate) mod visible_names;

mod source_ends;
mod states;
mod topic_notes;
mod write_gaps;

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::list_mirrors_response::ListedMirror;
use protocol::messages::{
    CreateMirrorRequest, CreateMirrorResponse, DeleteMirrorRequest, DeleteMirrorResponse,
    ListMirrorsResponse,
};
use raft::acl::{Operation, ResourceType};
use raft::{ExplicitSettings, MirrorDesired};

use super::admin;
use crate::limits::log_limit::Shortened;
use crate::mirrors::source;
use crate::request::context::RequestContext;

/// How long CreateMirror waits for the source to report its cluster id.
const LEARN_TIMEOUT: Duration = Duration::from_secs(2);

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
        && let Err(message) = exposure::check_new_source(&context.broker.host, config).await
    {
        return CreateMirrorResponse {
            error_code: ErrorCode::PolicyViolation.code(),
            error_message: Some(message),
            ..CreateMirrorResponse::default()
        };
    }
    if let Some(config) = &config
        && let Err(message) = credentials::check_files(&context.broker.host, config).await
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
                own_cluster_id_if_source(context, config)
            }
        },
        None => None,
    };
    let ignored = config::ignored_keys_note(request.config.iter().map(|entry| &entry.name));
    let mut response = admin::forward(context, request).await;
    if response.error_code == 0 {
        admin::wait_until_seen(&context.broker.host, |image| image.mirror_exists(&name)).await;
        let groups =
            super::authorization::mirror_permissions::groups_note(&context.access(), &name);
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
    let response = admin::forward(context, request).await;
    if response.error_code == 0 {
        admin::wait_until_seen(&context.broker.host, |image| !image.mirror_exists(&name)).await;
    }
    response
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
    let view = client.refresh(LEARN_TIMEOUT).await.inspect_err(|error| {
        let mirror = Shortened(mirror);
        tracing::info!(?mirror, %error, "the source does not answer yet");
    })?;
    Ok(view.cluster_id)
}

/// This cluster's id, if one of the mirror's bootstrap servers is a broker of this cluster. It is
/// decided from the metadata image, so that broker need not respond.
fn own_cluster_id_if_source(
    context: &RequestContext,
    config: &config::MirrorConfig,
) -> Option<String> {
    let image = context.broker.host.image();
    let mut listeners = image.cluster.brokers.values().flat_map(|broker| &broker.listeners);
    let is_own_broker = listeners.any(|listener| {
        config
            .bootstrap_servers
            .iter()
            .any(|server| server.host == listener.host && server.port == listener.port)
    });
    is_own_broker.then(|| image.cluster.id().map(str::to_owned)).flatten()
}

/// Waits until this broker's image shows that a command took effect, so that the client's next
/// request sees it.
async fn wait_for_desired(context: &RequestContext, topics: &[&str], desired: MirrorDesired) {
    admin::wait_until_seen(&context.broker.host, |image| {
        topics.iter().all(|name| {
            let membership = image.topics.by_name(name).and_then(|topic| topic.mirror.as_ref());
            membership.is_none_or(|membership| membership.desired == desired)
        })
    })
    .await;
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
            topic_count: image.mirror_topics(&name).count().try_into().unwrap_or(i32::MAX),
            mirror_name: name.to_string(),
        }
    });
    let is_development = context.broker.host.config.is_development();
    ListMirrorsResponse {
        mirrors: listed.collect(),
        is_development,
        ..ListMirrorsResponse::default()
    }
}
