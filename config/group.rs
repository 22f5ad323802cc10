//! The settings of a single group, which replace the brokers' `group.consumer.*`.
//!
//! The controller checks names and types. The bounds are each broker's own: it refuses a value
//! outside them, and caps one that was stored under other bounds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::broker::consumer_groups::ConsumerGroupConfig;
use crate::broker::dynamic::DynamicConfig;
use crate::broker::layers::broker_synonyms;
use crate::broker::{share_groups, streams_groups, table};
use crate::describe::{Described, Source, synonym};
use crate::error::Fault;
use crate::schema::Kind::Int;
use crate::schema::{Key, Value};

const ASSIGNMENT_INTERVAL: Key = Key::new(
    "consumer.assignment.interval.ms",
    Int,
    Some("1000"),
    "Minimum time between two assignments of a group with group.protocol=consumer.",
)
.at_least(0)
.from_broker(&["group.consumer.assignment.interval.ms"]);

const HEARTBEAT_INTERVAL: Key = Key::new(
    "consumer.heartbeat.interval.ms",
    Int,
    Some("5000"),
    "Time between two heartbeats of a member with group.protocol=consumer.",
)
.at_least(1)
.from_broker(&["group.consumer.heartbeat.interval.ms"]);

const SESSION_TIMEOUT: Key = Key::new(
    "consumer.session.timeout.ms",
    Int,
    Some("45000"),
    "A member with group.protocol=consumer that sends no heartbeat for this long is removed.",
)
.at_least(1)
.from_broker(&["group.consumer.session.timeout.ms"]);

const KEYS: &[Key] = &[ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT];

pub(crate) fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().chain(share_groups::GROUP_KEYS).chain(streams_groups::GROUP_KEYS)
}

/// How the names of Kafka's other group settings begin.
const NOT_BUILT: [&str; 4] =
    ["consumer.assignor.", "errors.deadletterqueue.", "share.assignor.", "streams.assignor."];

/// What a group has set for itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupSettings {
    /// `consumer.session.timeout.ms`.
    pub session_timeout: Option<Duration>,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval: Option<Duration>,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval: Option<Duration>,
}

impl GroupSettings {
    /// Reads settings that have passed [`check_group_setting`].
    pub fn of(settings: &BTreeMap<String, String>) -> GroupSettings {
        let millis = |key: &Key| match key.parse(settings.get(key.name)?) {
            Ok(Value::Number(millis)) => Some(Duration::from_millis(millis.unsigned_abs())),
            Ok(_) | Err(_) => None,
        };
        GroupSettings {
            session_timeout: millis(&SESSION_TIMEOUT),
            heartbeat_interval: millis(&HEARTBEAT_INTERVAL),
            assignment_interval: millis(&ASSIGNMENT_INTERVAL),
        }
    }
}

impl ConsumerGroupConfig {
    /// The session timeout in force for a group.
    pub fn session_timeout_of(&self, group: &GroupSettings) -> Duration {
        capped(group.session_timeout.unwrap_or(self.session_timeout), &self.session_timeouts)
    }

    /// The heartbeat interval in force for a group.
    pub fn heartbeat_interval_of(&self, group: &GroupSettings) -> Duration {
        let interval = group.heartbeat_interval.unwrap_or(self.heartbeat_interval);
        capped(interval, &self.heartbeat_intervals)
    }

    /// The assignment interval in force for a group.
    pub fn assignment_interval_of(&self, group: &GroupSettings) -> Duration {
        let interval = group.assignment_interval.unwrap_or(self.assignment_interval);
        capped(interval, &self.assignment_intervals)
    }

    /// Checks a group's settings against this broker's bounds, and against each other.
    pub fn check_group(&self, group: &GroupSettings) -> Result<(), Fault> {
        check_range(&SESSION_TIMEOUT, group.session_timeout, &self.session_timeouts)?;
        check_range(&HEARTBEAT_INTERVAL, group.heartbeat_interval, &self.heartbeat_intervals)?;
        check_range(&ASSIGNMENT_INTERVAL, group.assignment_interval, &self.assignment_intervals)?;
        if self.heartbeat_interval_of(group) < self.session_timeout_of(group) {
            return Ok(());
        }
        let (interval, timeout) = (HEARTBEAT_INTERVAL.name, SESSION_TIMEOUT.name);
        Err(Fault::conflict(format!("'{interval}' must be below '{timeout}'")))
    }
}

fn capped(value: Duration, range: &RangeInclusive<Duration>) -> Duration {
    value.max(*range.start()).min(*range.end())
}

fn check_range(
    key: &Key,
    value: Option<Duration>,
    range: &RangeInclusive<Duration>,
) -> Result<(), Fault> {
    if value.is_none_or(|value| range.contains(&value)) {
        return Ok(());
    }
    let (name, low, high) = (key.name, range.start().as_millis(), range.end().as_millis());
    Err(Fault::conflict(format!("{name} must be in the range {low} to {high} inclusive")))
}

/// Checks the name and type of a group's setting.
pub fn check_group_setting(name: &str, raw: &str) -> Result<(), Fault> {
    match keys().find(|key| key.name == name) {
        Some(key) => key.parse(raw).map(drop),
        None if NOT_BUILT.iter().any(|prefix| name.starts_with(prefix)) => {
            Err(Fault::NotBuilt { name: name.to_owned(), default: None })
        }
        None => Err(Fault::unknown(name, keys().map(|key| key.name))),
    }
}

/// Every setting of a group with its value and source.
pub fn describe_group(own: &BTreeMap<String, String>, broker: &DynamicConfig) -> Vec<Described> {
    let describe = |key: &Key| {
        let own = own.get(key.name).map(|raw| synonym(key.name, raw, Source::DynamicGroup));
        let defaults = key.synonyms.iter().filter_map(|name| table::find(name));
        let defaults = defaults.flat_map(|key| broker_synonyms(key, broker.layers()));
        Described::new(key, false, own.into_iter().chain(defaults).collect())
    };
    let is_shown =
        |name: &str| own.contains_key(name) || !streams_groups::INTERNAL.contains(&name);
    keys().filter(|key| is_shown(key.name)).map(describe).collect()
}

#[cfg(test)]
mod tests;
