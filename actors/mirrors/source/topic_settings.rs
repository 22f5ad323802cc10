//! Reads the settings of topics from a mirror's source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use mirror::SourceError;
use mirror::patterns::PatternSet;
use net::Client;
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicName;
use protocol::messages::describe_configs_response::DescribeConfigsResult;
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use raft::{ExplicitSettings, MetadataImage};

use super::allowance::Allowance;
use super::temporary::source_error;
use super::{CallError, NEW_TOPIC_PAUSE};
use crate::mirrors::settings::write_rules::add_implied_limits;

/// The `resource_type` that stands for a topic in DescribeConfigs.
pub(super) const TOPIC: i8 = 2;

/// The maximum number of topics in one DescribeConfigs request.
const CONFIGS_BATCH: usize = 500;

/// The maximum number of DescribeConfigs requests in flight.
const CONFIGS_IN_FLIGHT: usize = 4;

/// A topic's settings at the source.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceSettings {
    /// The settings that are explicitly set on the topic.
    pub explicit: ExplicitSettings,
    /// All settings that are in force, including the source's defaults.
    pub effective: ExplicitSettings,
}

impl SourceSettings {
    /// Whether the source has not described the topic; see [`mirrored_configs`].
    pub(crate) fn is_unknown(&self) -> bool {
        self.effective.is_empty()
    }
}

/// For each topic, its settings or the error that the source returned for it.
pub type TopicSettings = BTreeMap<TopicName, Result<SourceSettings, SourceError>>;

/// Reads all settings of topics for a mirror. A mirror that excludes every setting uses them only
/// for warnings, so it gets empty settings where the source cannot or may not describe them.
///
/// # Errors
/// The source did not respond, or it lacks DescribeConfigs although the mirror copies settings.
pub async fn mirrored_configs(
    client: Client,
    image: &MetadataImage,
    mirror: &str,
    topics: Vec<TopicName>,
    timeout: Duration,
) -> Result<TopicSettings, CallError> {
    let are_needed = !excludes_all_settings(image, mirror);
    let mut found = match topic_configs(client.clone(), topics.clone(), None, timeout).await {
        Err(CallError::Source(_)) if lacks_describe_configs(&client, timeout).await => {
            if are_needed {
                return Err(CallError::Source(SourceError::SettingsNotDescribed));
            }
            topics.into_iter().map(|name| (name, Ok(SourceSettings::default()))).collect()
        }
        found => found?,
    };
    if !are_needed {
        for settings in found.values_mut() {
            if let Err(SourceError::NotAuthorized { .. } | SourceError::SettingsNotDescribed) =
                settings
            {
                *settings = Ok(SourceSettings::default());
            }
        }
    }
    Ok(found)
}

/// Whether a mirror copies no setting of its topics.
pub fn excludes_all_settings(image: &MetadataImage, mirror: &str) -> bool {
    let Ok(config) = image.mirror_config(mirror) else { return false };
    let Ok(excluded) = PatternSet::new(&config.topic_properties_exclude) else { return false };
    config::mirrored_topic_keys().all(|name| excluded.matches(name))
}

async fn lacks_describe_configs(client: &Client, timeout: Duration) -> bool {
    let versions = client.versions(timeout).await;
    versions.is_ok_and(|versions| versions.pick(ApiKey::DescribeConfigs).is_none())
}

/// Reads the settings of topics: those in `keys`, or all if `None`. The source does not reveal
/// sensitive ones, so they are missing.
///
/// # Errors
/// The source did not respond.
pub async fn topic_configs(
    client: Client,
    topics: Vec<TopicName>,
    keys: Option<&[&str]>,
    timeout: Duration,
) -> Result<TopicSettings, CallError> {
    let allowance = Allowance::of(&client);
    let mut described = describe_topics(&client, &topics, keys, &allowance, timeout).await?;
    if !described.unknown.is_empty() {
        // The broker that responded may not have learned of a new topic yet.
        tokio::time::sleep(NEW_TOPIC_PAUSE).await;
        let retried =
            describe_topics(&client, &described.unknown, keys, &allowance, timeout).await?;
        described.settings.extend(retried.settings);
    }
    Ok(described.settings)
}

/// The results of one or more DescribeConfigs requests.
#[derive(Default)]
struct Descriptions {
    settings: TopicSettings,
    /// The topics that failed with UNKNOWN_TOPIC_OR_PARTITION.
    unknown: Vec<TopicName>,
}

async fn describe_topics(
    client: &Client,
    topics: &[TopicName],
    keys: Option<&[&str]>,
    allowance: &Allowance,
    timeout: Duration,
) -> Result<Descriptions, CallError> {
    let mut described = Descriptions::default();
    for round in topics.chunks(CONFIGS_BATCH * CONFIGS_IN_FLIGHT) {
        let calls = round
            .chunks(CONFIGS_BATCH)
            .map(|names| describe_batch(client, names, keys, allowance, timeout));
        for batch in try_join_all(calls).await? {
            described.settings.extend(batch.settings);
            described.unknown.extend(batch.unknown);
        }
    }
    Ok(described)
}

/// Sends one request, and keeps the first result for each of its topics.
async fn describe_batch(
    client: &Client,
    names: &[TopicName],
    keys: Option<&[&str]>,
    allowance: &Allowance,
    timeout: Duration,
) -> Result<Descriptions, CallError> {
    let request = DescribeConfigsRequest::for_resources(
        names.iter().map(|name| (TOPIC, name.as_str())),
        keys,
    );
    let response = DescribeConfigsResponse::try_from(client.call_any(request, timeout).await?)?;
    let mut described = Descriptions::default();
    let mut awaited: BTreeSet<_> = names.iter().collect();
    for result in response.results {
        let name = TopicName::from(result.resource_name.as_str());
        if !awaited.remove(&name) {
            continue;
        }
        for config in &result.configs {
            let bytes = config.name.len() + config.value.as_ref().map_or(0, String::len);
            allowance.take(bytes).map_err(|error| CallError::other(error.to_string()))?;
        }
        if result.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            described.unknown.push(name.clone());
        }
        let settings = settings_of(&name, result);
        described.settings.insert(name, settings);
    }
    Ok(described)
}

fn settings_of(
    name: &TopicName,
    result: DescribeConfigsResult,
) -> Result<SourceSettings, SourceError> {
    match ErrorCode::from_code(result.error_code) {
        ErrorCode::None => {}
        ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => {
            let permission = format!("DESCRIBE_CONFIGS on topic {name}");
            return Err(SourceError::NotAuthorized { permission });
        }
        ErrorCode::UnsupportedVersion => return Err(SourceError::SettingsNotDescribed),
        code => {
            let subject = format!("DescribeConfigs of topic {name} at the source");
            return Err(source_error(subject, code.code()));
        }
    }
    let mut settings = SourceSettings::default();
    for config in result.configs {
        let Some(value) = config.value else { continue };
        settings.effective.insert(config.name.clone(), value.clone());
        if config.config_source == config::SettingSource::DynamicTopic.id() {
            settings.explicit.insert(config.name, value);
        }
    }
    add_implied_limits(&mut settings.effective, &settings.explicit);
    Ok(settings)
}
