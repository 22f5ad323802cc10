//! The settings of a single group, which replace the brokers' defaults for its kind of group.
//!
//! The controller checks names and types. The bounds are each broker's own: it refuses a value
//! outside them, and caps one that was stored under other bounds.

use std::collections::BTreeMap;

use crate::broker::dynamic::DynamicConfig;
use crate::broker::layers::broker_synonyms;
use crate::broker::{consumer_groups, share_groups, streams_groups, table};
use crate::describe::{SettingDescription, SettingSource, synonym};
use crate::error::ConfigFault;
use crate::schema::SettingKey;

pub(crate) fn keys() -> impl Iterator<Item = &'static SettingKey> {
    [consumer_groups::GROUP_KEYS, share_groups::GROUP_KEYS, streams_groups::GROUP_KEYS]
        .into_iter()
        .flatten()
}

/// How the names of Kafka's other group settings begin.
const NOT_BUILT: [&str; 4] =
    ["consumer.assignor.", "errors.deadletterqueue.", "share.assignor.", "streams.assignor."];

/// Checks the name and type of a group's setting.
pub fn check_group_setting(name: &str, raw: &str) -> Result<(), ConfigFault> {
    match keys().find(|key| key.name == name) {
        Some(key) => key.parse(raw).map(drop),
        None if NOT_BUILT.iter().any(|prefix| name.starts_with(prefix)) => {
            Err(ConfigFault::NotBuilt { name: name.to_owned(), default: None })
        }
        None => Err(ConfigFault::unknown(name, keys().map(|key| key.name))),
    }
}

/// Every setting of a group with its value and source.
pub fn describe_group(
    own: &BTreeMap<String, String>,
    broker: &DynamicConfig,
) -> Vec<SettingDescription> {
    let is_shown =
        |name: &str| own.contains_key(name) || !streams_groups::INTERNAL.contains(&name);
    keys().filter(|key| is_shown(key.name)).map(|key| describe_setting(key, own, broker)).collect()
}

fn describe_setting(
    key: &SettingKey,
    own: &BTreeMap<String, String>,
    broker: &DynamicConfig,
) -> SettingDescription {
    let own = own.get(key.name).map(|raw| synonym(key.name, raw, SettingSource::DynamicGroup));
    let defaults = key.synonyms.iter().filter_map(|name| table::find(name));
    let defaults = defaults.flat_map(|key| broker_synonyms(key, broker.layers()));
    let mut described = SettingDescription::new(key, own.into_iter().chain(defaults).collect());
    if described.synonyms.is_empty() {
        // No setting of the broker supplies the default.
        described.value = key.default.map(str::to_owned);
    }
    described
}

#[cfg(test)]
mod tests;
