//! All broker settings, gathered from the file of each area. Kafka's settings that this version
//! does not act on are in `not_built.rs`.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::listener_prefix::ListenerKey;
use super::not_built::BROKER_NOT_BUILT;
use super::{
    authorizer, chaos, cleaner, console, consumer_groups, groups, listeners, log, mirror, network,
    node, quorum, quotas, replication, sasl, security, share_groups, streams_groups, topics,
    transactions,
};
use crate::schema::SettingKey;

const AREAS: &[&[SettingKey]] = &[
    node::KEYS,
    listeners::KEYS,
    quorum::KEYS,
    topics::KEYS,
    groups::KEYS,
    network::KEYS,
    log::KEYS,
    cleaner::KEYS,
    mirror::KEYS,
    chaos::KEYS,
    console::KEYS,
    authorizer::KEYS,
    replication::KEYS,
    consumer_groups::KEYS,
    share_groups::KEYS,
    streams_groups::KEYS,
    transactions::KEYS,
    quotas::KEYS,
    sasl::KEYS,
    security::KEYS,
];

/// Every built setting, sorted by name within its area.
pub(crate) fn built() -> impl Iterator<Item = &'static SettingKey> {
    AREAS.iter().copied().flatten()
}

/// The settings that DescribeConfigs lists: all but those for access to the HTTP API.
pub(super) fn described() -> impl Iterator<Item = &'static SettingKey> {
    built()
        .filter(|key| chaos::KEYS.iter().chain(console::KEYS).all(|other| other.name != key.name))
}

/// All settings by name. Describing one topic looks up dozens of them.
static BY_NAME: LazyLock<HashMap<&str, &SettingKey>> = LazyLock::new(|| {
    let mut by_name = HashMap::new();
    for key in built().chain(BROKER_NOT_BUILT) {
        by_name.entry(key.name).or_insert(key);
    }
    by_name
});

/// The setting with that name, built or not. The name may have a listener's prefix.
pub(crate) fn find(name: &str) -> Option<&'static SettingKey> {
    let name =
        ListenerKey::parse(name).filter(ListenerKey::is_valid).map_or(name, |parsed| parsed.key);
    BY_NAME.get(name).copied()
}

/// Names of all settings, built or not.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    built().chain(BROKER_NOT_BUILT).map(|key| key.name)
}
