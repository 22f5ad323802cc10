//! Reads and changes the settings of topics, brokers and other resources.

use std::collections::BTreeMap;

use net::EndpointType;
use protocol::api::RequestBody;
use protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};

use super::Admin;
use super::topics::is_missing;
use crate::{Result, check, only};

/// Types of resources, with their numbers on the wire.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const BROKER_LOGGER: i8 = 8;
pub const CLIENT_METRICS: i8 = 16;
pub const GROUP: i8 = 32;
pub const MIRROR: i8 = 64;

/// The operations on a setting.
pub const SET: i8 = 0;
const DELETE: i8 = 1;
/// The source of a setting that is set on a topic.
const TOPIC_SOURCE: i8 = 1;
/// The source of a setting that is set nowhere.
pub const DEFAULT_SOURCE: i8 = 5;

/// Something that has settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsResource {
    /// [`TOPIC`], [`BROKER`] and so on.
    pub kind: i8,
    /// Empty for the default of all brokers.
    pub name: String,
}

/// A key and its new value; `None` removes the setting.
pub type SettingChange = (String, Option<String>);

/// The value of a topic's setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `None` if it is secret or null.
    pub value: Option<String>,
    /// Neither the topic nor the brokers set it.
    pub is_default: bool,
    /// The topic itself sets it.
    pub is_explicit: bool,
}

impl SettingsResource {
    pub fn topic(name: impl ToString) -> SettingsResource {
        SettingsResource { kind: TOPIC, name: name.to_string() }
    }

    pub fn broker(id: i32) -> SettingsResource {
        SettingsResource { kind: BROKER, name: id.to_string() }
    }

    /// Only a node itself knows its settings and log levels; any broker knows the rest.
    fn node(&self) -> Option<i32> {
        self.name.parse().ok().filter(|_| matches!(self.kind, BROKER | BROKER_LOGGER))
    }
}

impl Admin {
    /// All settings of those of the topics that exist, by topic and key.
    pub async fn topic_settings(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, BTreeMap<String, Setting>>> {
        self.topic_settings_at(None, names, None).await
    }

    /// The topics' settings, or only some `keys`. A given `broker` is queried without retries.
    pub async fn topic_settings_at(
        &self,
        broker: Option<i32>,
        names: &[String],
        keys: Option<&[&str]>,
    ) -> Result<BTreeMap<String, BTreeMap<String, Setting>>> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let resources: Vec<SettingsResource> = names.iter().map(SettingsResource::topic).collect();
        let request = describe_request(&resources, keys);
        let response = match broker {
            Some(broker) => self.call(broker, request).await?,
            None => self.send(request).await?,
        };
        let mut topics = BTreeMap::new();
        for result in response.results.into_iter().filter(|result| !is_missing(result.error_code))
        {
            check(&result.resource_name, result.error_code, result.error_message.as_deref())?;
            let settings = result.configs.into_iter().map(|entry| {
                let is_default = entry.config_source == DEFAULT_SOURCE;
                let is_explicit = entry.config_source == TOPIC_SOURCE;
                (entry.name, Setting { value: entry.value, is_default, is_explicit })
            });
            topics.insert(result.resource_name, settings.collect());
        }
        Ok(topics)
    }

    /// The values of some settings. Those that are unknown or null are left out.
    pub async fn settings(
        &self,
        resource: &SettingsResource,
        keys: &[&str],
    ) -> Result<BTreeMap<String, String>> {
        let request = describe_request(std::slice::from_ref(resource), Some(keys));
        let attempt = || async {
            match resource.node() {
                Some(node) => self.call(node, request.clone()).await,
                None => self.call_any(request.clone()).await,
            }
        };
        let entries = entries(resource, self.retry(attempt).await?)?;
        Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
    }

    /// Some or all settings with their sources and synonyms. The request goes to the same broker
    /// as a change, so that it sees the change.
    pub async fn describe_configs(
        &self,
        resource: &SettingsResource,
        keys: Option<&[&str]>,
    ) -> Result<Vec<DescribeConfigsResourceResult>> {
        let mut request = describe_request(std::slice::from_ref(resource), keys);
        request.include_synonyms = true;
        entries(resource, self.call_node_or_once(resource.node(), request).await?)
    }

    /// Changes the settings of one node, or of other resources. Returns a result for each
    /// resource: either all of its changes apply, or none.
    pub async fn alter_configs(
        &self,
        changes: &[(SettingsResource, Vec<SettingChange>)],
    ) -> Result<Vec<Result<()>>> {
        // The active controller changes any node's settings, even while that node is down.
        let is_controller = self.client.endpoint_type() == EndpointType::Controllers;
        let first = changes.first().map(|(resource, _)| resource);
        let node = first.filter(|resource| !is_controller || resource.kind == BROKER_LOGGER);
        let node = node.and_then(SettingsResource::node);
        let response = self.call_node_or_once(node, alter_request(changes)).await?;
        let results = response.responses.iter();
        Ok(results
            .map(|result| {
                check(&result.resource_name, result.error_code, result.error_message.as_deref())
            })
            .collect())
    }

    /// Like [`Admin::alter_configs`], but repeats the changes until all are in force, and skips
    /// topics that have been deleted.
    pub async fn ensure_configs(
        &self,
        changes: &[(SettingsResource, Vec<SettingChange>)],
    ) -> Result<()> {
        let node = changes.first().and_then(|(resource, _)| resource.node());
        let attempt = || async {
            let response = match node {
                Some(node) => self.call(node, alter_request(changes)).await?,
                None => self.call_any(alter_request(changes)).await?,
            };
            for result in response.responses.iter().filter(|result| !is_missing(result.error_code))
            {
                check(&result.resource_name, result.error_code, result.error_message.as_deref())?;
            }
            Ok(())
        };
        self.retry(attempt).await
    }

    async fn call_node_or_once<R: RequestBody>(
        &self,
        node: Option<i32>,
        request: R,
    ) -> Result<R::Response> {
        match node {
            Some(node) => self.send_to(node, request).await,
            None => Ok(R::Response::try_from(self.deliver(request.into()).await?)?),
        }
    }
}

fn describe_request(
    resources: &[SettingsResource],
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let resources = resources.iter().map(|resource| (resource.kind, resource.name.as_str()));
    DescribeConfigsRequest::for_resources(resources, keys)
}

fn entries(
    resource: &SettingsResource,
    response: DescribeConfigsResponse,
) -> Result<Vec<DescribeConfigsResourceResult>> {
    let subject = resource.node().map_or(resource.name.clone(), |id| format!("broker {id}"));
    let result = only(&subject, response.results)?;
    check(subject, result.error_code, result.error_message.as_deref())?;
    Ok(result.configs)
}

fn alter_request(
    changes: &[(SettingsResource, Vec<SettingChange>)],
) -> IncrementalAlterConfigsRequest {
    let resources = changes.iter().map(|(resource, changes)| AlterConfigsResource {
        resource_type: resource.kind,
        resource_name: resource.name.clone(),
        configs: changes
            .iter()
            .map(|(name, value)| AlterableConfig {
                name: name.clone(),
                config_operation: if value.is_some() { SET } else { DELETE },
                value: value.clone(),
            })
            .collect(),
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false }
}
