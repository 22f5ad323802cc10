//! Checks new settings that the controller cannot judge. Only a node itself can read its keystores
//! and truststores (KIP-226), and a dedicated controller may lack the bounds for groups.

use std::collections::BTreeSet;

use config::listener_of_store_key;
use protocol::error_code::ErrorCode;
use protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use raft::{ExplicitSettings, ResourceKind};

use super::DELETE;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;

/// Whether a change keeps the settings that it does not name.
#[derive(Clone, Copy)]
pub(super) enum AlterMode {
    /// AlterConfigs removes them, so the change is judged by its own values alone.
    Replace,
    /// IncrementalAlterConfigs keeps them.
    Incremental,
}

/// Checks a change before it goes to the controller.
///
/// # Errors
/// The code and the message for its result.
pub(super) async fn check(
    context: &RequestContext,
    change: &AlterConfigsResource,
    mode: AlterMode,
) -> Result<(), (ErrorCode, String)> {
    let (code, fault) = match ResourceKind::from_code(change.resource_type) {
        Some(ResourceKind::Broker) => {
            (ErrorCode::InvalidRequest, store_fault(context, change).await)
        }
        Some(ResourceKind::Group) => {
            (ErrorCode::InvalidConfig, group_fault(context, change, mode))
        }
        Some(ResourceKind::Topic | ResourceKind::ClientMetrics | ResourceKind::Mirror) | None => {
            return Ok(());
        }
    };
    match fault {
        Some(why) => Err((code, why)),
        None => Ok(()),
    }
}

/// Which of a group's settings would be out of bounds.
fn group_fault(
    context: &RequestContext,
    change: &AlterConfigsResource,
    mode: AlterMode,
) -> Option<String> {
    let host = &context.broker.host;
    let given = change
        .configs
        .iter()
        .filter_map(|config| Some((config.name.clone(), config.value.clone()?)));
    let after: ExplicitSettings = match mode {
        AlterMode::Replace => given.collect(),
        // The controller reports changes that are invalid by themselves.
        AlterMode::Incremental => host.image().settings_after(change).unwrap_or_default(),
    };
    let groups = &host.config.groups;
    let checked = groups.consumer.check_group(&after);
    let checked = checked.and(groups.streams.check_group(&after));
    checked.and(groups.share.check_group(&after)).err().map(|fault| fault.to_string())
}

/// Why a node could not use the stores that a change gives its listeners.
async fn store_fault(context: &RequestContext, change: &AlterConfigsResource) -> Option<String> {
    let host = &context.broker.host;
    let name = change.resource_name.as_str();
    let listeners: BTreeSet<String> =
        change.configs.iter().filter_map(|entry| listener_of_store_key(&entry.name)).collect();
    if name.is_empty() || listeners.is_empty() {
        return None;
    }
    if name != host.node_id().to_string() {
        // Controllers accept it unchecked, so that a node can be repaired while it is down.
        return (context.listener != ListenerPurpose::Controller)
            .then(|| format!("Send this request to broker {name}, which checks its own stores."));
    }
    let mut after = host.image().configs.settings(ResourceKind::Broker, name).clone();
    for entry in &change.configs {
        match entry.value.clone().filter(|_| entry.config_operation != DELETE) {
            Some(value) => after.insert(entry.name.clone(), value),
            None => after.remove(&entry.name),
        };
    }
    for listener in &listeners {
        if host.security.tls(listener).is_none() {
            // Kafka accepts them too: the next start may add the listener.
            tracing::warn!(?listener, "changed stores have no effect: no such listener with TLS");
        } else if let Err(error) = host.security.check_change(listener, &after).await {
            return Some(error.to_string());
        }
    }
    None
}
