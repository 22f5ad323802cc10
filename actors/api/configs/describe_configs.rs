//! DescribeConfigs for topics, groups, mirrors, this broker, its loggers and the brokers'
//! defaults. The entries come from the config crate, which has already removed secret values.

use std::collections::BTreeSet;

use config::{DynamicConfig, SettingDescription, SettingSource};
use mirror::names::name_fault;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use raft::{MetadataImage, ResourceKind};

use super::described_memory::of_entry;
use super::loggers;
use crate::api::merging;
use crate::error::Error;
use crate::limits::sizes::DESCRIBED_BYTES;
use crate::request::context::RequestContext;

/// Handles a DescribeConfigs request. Resources beyond the size limit get an error.
pub fn describe_configs(
    context: &RequestContext,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = context.broker.host.image();
    let resources = merging::resources(std::mem::take(&mut request.resources));
    let mut bytes = 0;
    let mut results = Vec::new();
    for resource in resources {
        let mut result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..DescribeConfigsResult::default()
        };
        let described = if bytes > context.broker.host.memory.size(DESCRIBED_BYTES) {
            let why = "The response is too large: request fewer resources at a time.";
            Err(Error::with_message(ErrorCode::InvalidRequest, why.to_owned()))
        } else {
            describe(context, &image, &resource)
        };
        match described {
            Ok(described) => {
                result.configs = selected_configs(described, &resource, &request);
                result.configs.shrink_to_fit();
                bytes += result.configs.iter().map(memory_of).sum::<usize>();
            }
            Err(error) => {
                result.error_code = error.code().code();
                result.error_message = Some(error.to_string());
            }
        }
        results.push(result);
    }
    DescribeConfigsResponse { results, ..DescribeConfigsResponse::default() }
}

/// The settings that the client has named, or else those that are listed by default.
fn selected_configs(
    described: Vec<SettingDescription>,
    resource: &DescribeConfigsResource,
    request: &DescribeConfigsRequest,
) -> Vec<DescribeConfigsResourceResult> {
    let keys: Option<BTreeSet<&str>> =
        resource.configuration_keys.as_ref().map(|keys| keys.iter().map(String::as_str).collect());
    described
        .into_iter()
        .filter(|setting| match &keys {
            Some(keys) => keys.contains(&*setting.name),
            None => is_listed(resource.resource_type, setting),
        })
        .map(|setting| config_result(setting, request))
        .collect()
}

/// Whether a setting is shown to a client that has not requested it by name.
pub fn is_listed(resource_type: i8, setting: &SettingDescription) -> bool {
    match ResourceKind::from_code(resource_type) {
        // The tool of KIP-1279 loads these into Java's `Properties`, which cannot hold null.
        Some(ResourceKind::Mirror) => setting.value.is_some(),
        // MirrorMaker 2 can pass defaults on to Kafka, which refuses all if it does not know one.
        Some(ResourceKind::Topic) => {
            !setting.name.starts_with("mirror.") || setting.source != SettingSource::Default
        }
        Some(ResourceKind::Broker | ResourceKind::Group | ResourceKind::ClientMetrics) | None => {
            true
        }
    }
}

fn describe(
    context: &RequestContext,
    image: &MetadataImage,
    resource: &DescribeConfigsResource,
) -> Result<Vec<SettingDescription>, Error> {
    let name = resource.resource_name.as_str();
    match ResourceKind::from_code(resource.resource_type) {
        Some(ResourceKind::Topic) => {
            if let Some(fault) = name_fault(name) {
                let why = format!("Topic name {fault}");
                return Err(Error::with_message(ErrorCode::InvalidTopicException, why));
            }
            if image.topics.by_name(name).is_none() {
                return Err(Error::from_code(ErrorCode::UnknownTopicOrPartition));
            }
            Ok(image.configs.describe_topic(name, context.broker.host.settings().broker()))
        }
        Some(ResourceKind::Broker) if name.is_empty() => all_brokers(context, image),
        Some(ResourceKind::Broker) => {
            let me = context.broker.host.node_id().0;
            if name.parse() != Ok(me) {
                let why = format!(
                    "Unexpected broker id, expected {me} or an empty string, but received {name}"
                );
                return Err(Error::with_message(ErrorCode::InvalidRequest, why));
            }
            Ok(config::describe_broker(context.broker.host.settings().broker()))
        }
        Some(ResourceKind::Group | ResourceKind::ClientMetrics) if name.is_empty() => {
            let why = "The name must not be empty.".to_owned();
            Err(Error::with_message(ErrorCode::InvalidRequest, why))
        }
        Some(ResourceKind::Group) => {
            let own = image.configs.settings(ResourceKind::Group, name);
            Ok(config::describe_group(own, context.broker.host.settings().broker()))
        }
        Some(kind @ ResourceKind::ClientMetrics) => {
            Ok(config::describe_client_metrics(image.configs.settings(kind, name)))
        }
        Some(ResourceKind::Mirror) => match image.configs.mirror(name) {
            Some(settings) => Ok(config::describe_mirror(settings)),
            None => {
                // The mirror error codes mean something else in this API.
                let why = format!("Mirror '{name}' does not exist.");
                Err(Error::with_message(ErrorCode::InvalidRequest, why))
            }
        },
        None if resource.resource_type == loggers::BROKER_LOGGER => {
            loggers::describe(context, name)
        }
        None => {
            let why = format!(
                "Configuration of resource type {} is not served.",
                resource.resource_type
            );
            Err(Error::with_message(ErrorCode::InvalidRequest, why))
        }
    }
}

/// Only the cluster-wide defaults that were set at run time.
fn all_brokers(
    context: &RequestContext,
    image: &MetadataImage,
) -> Result<Vec<SettingDescription>, Error> {
    let cluster = image.configs.settings(ResourceKind::Broker, "").clone();
    let config = &context.broker.host.config;
    let broker = DynamicConfig::with_changes(config, cluster, Default::default());
    let broker = broker
        .map_err(|error| Error::with_message(ErrorCode::InvalidConfig, error.to_string()))?;
    let described = config::describe_broker(&broker).into_iter();
    Ok(described.filter(|setting| setting.source == SettingSource::DynamicDefaultBroker).collect())
}

fn memory_of(setting: &DescribeConfigsResourceResult) -> usize {
    let synonyms = setting.synonyms.iter();
    let synonyms = synonyms.map(|synonym| of_entry(&synonym.name, synonym.value.as_deref(), None));
    of_entry(&setting.name, setting.value.as_deref(), setting.documentation.as_deref())
        + synonyms.sum::<usize>()
}

fn config_result(
    described: SettingDescription,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResourceResult {
    // A filter would keep the memory of the list.
    let synonyms = if request.include_synonyms { described.synonyms } else { Vec::new() };
    DescribeConfigsResourceResult {
        name: described.name.into_owned(),
        value: described.value,
        read_only: described.read_only,
        config_source: described.source.id(),
        is_sensitive: described.sensitive,
        synonyms: synonyms
            .into_iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: synonym.name,
                value: synonym.value,
                source: synonym.source.id(),
            })
            .collect(),
        config_type: described.kind.id(),
        documentation: request.include_documentation.then(|| described.documentation.to_owned()),
    }
}
