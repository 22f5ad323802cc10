//! The config resource BROKER_LOGGER: shows and changes the log levels of this node's process.
//! The node responds by itself, so that this works without a controller too.

use std::collections::BTreeMap;

use config::schema::SettingKind;
use config::{SettingDescription, SettingSource};
use protocol::error_code::ErrorCode;
use protocol::messages::IncrementalAlterConfigsRequest;
use protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;

use super::{DELETE, SET};
use crate::error::Error;
use crate::request::context::RequestContext;
use crate::runtime::log_levels::{self, LogLevels};

/// The number of the resource type.
pub(crate) const BROKER_LOGGER: i8 = 8;

/// Every logger of the node named `node`, with its effective level.
pub(crate) fn describe(
    context: &RequestContext,
    node: &str,
) -> Result<Vec<SettingDescription>, Error> {
    let loggers = levels_of(context, node)?.describe().into_iter();
    let described = loggers.map(|(logger, level)| SettingDescription {
        name: logger.into(),
        value: Some(level.to_owned()),
        source: SettingSource::DynamicBrokerLogger,
        read_only: false,
        sensitive: false,
        kind: SettingKind::String,
        documentation: "The log level of all nodes in this process. A restart resets it.",
        synonyms: Vec::new(),
    });
    Ok(described.collect())
}

/// Takes the loggers out of a request and changes them.
pub(crate) fn alter(
    context: &RequestContext,
    request: &mut IncrementalAlterConfigsRequest,
) -> Vec<AlterConfigsResourceResponse> {
    let resources: Vec<AlterConfigsResource> = request
        .resources
        .extract_if(.., |resource| resource.resource_type == BROKER_LOGGER)
        .collect();
    let me = context.broker.host.node_id().to_string();
    let is_repeated = resources.iter().filter(|resource| resource.resource_name == me).count() > 1;
    let results = resources.into_iter().map(|resource| {
        let error = if is_repeated {
            Some(invalid("Each resource must appear at most once.".to_owned()))
        } else {
            change(context, &resource, request.validate_only).err()
        };
        AlterConfigsResourceResponse {
            error_code: error.as_ref().map_or(0, |error| error.code().code()),
            error_message: error.map(|error| error.to_string()),
            resource_type: BROKER_LOGGER,
            resource_name: resource.resource_name,
        }
    });
    results.collect()
}

fn change(
    context: &RequestContext,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), Error> {
    let levels = levels_of(context, &resource.resource_name)?;
    let mut changes = BTreeMap::new();
    for entry in &resource.configs {
        let logger = entry.name.as_str();
        let level = match (entry.config_operation, entry.value.as_deref()) {
            (SET, Some(level)) => Some(level),
            (DELETE, _) => None,
            _ => return Err(invalid(format!("Set a level for '{logger}', or delete it."))),
        };
        if changes.insert(logger, level).is_some() {
            return Err(invalid(format!("The logger '{logger}' appears twice.")));
        }
    }
    levels.change(&changes, validate_only).map_err(|error| {
        let code = match error {
            log_levels::Error::RootRemoved => ErrorCode::InvalidRequest,
            log_levels::Error::UnknownLogger(_) | log_levels::Error::UnknownLevel(_) => {
                ErrorCode::InvalidConfig
            }
        };
        Error::with_message(code, error.to_string())
    })?;
    if !validate_only {
        let node = &resource.resource_name;
        let principal = &context.session.principal;
        tracing::info!(%node, %principal, ?changes, "log levels changed");
    }
    Ok(())
}

/// The levels of this process, if `node` names this node.
fn levels_of(context: &RequestContext, node: &str) -> Result<&'static LogLevels, Error> {
    let me = context.broker.host.node_id().to_string();
    if node != me {
        return Err(invalid(format!(
            "Unexpected broker id, expected {me} but received '{node}'."
        )));
    }
    LogLevels::installed().ok_or_else(|| {
        invalid("This node is part of another program, which decides what is logged.".to_owned())
    })
}

fn invalid(why: String) -> Error {
    Error::with_message(ErrorCode::InvalidRequest, why)
}
