//! Settings of the consumer groups of KIP-848, whose assignments the coordinator computes.

use std::time::Duration;

use super::bounded::{Bounded, BoundedSettings, GroupTimingSettings, bound_name};
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Int, List, String as Text};
use crate::schema::{SettingKey, Valid};
use crate::syntax::properties::Properties;

pub(super) const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
const ASSIGNORS: &str = "group.consumer.assignors";
const MIGRATION_POLICY: &str = "group.consumer.migration.policy";

/// Kafka's assignors by short name and by class.
const BUILT_IN: [(&str, &str); 2] = [
    ("uniform", "org.apache.kafka.coordinator.group.assignor.UniformAssignor"),
    ("range", "org.apache.kafka.coordinator.group.assignor.RangeAssignor"),
];

const ASSIGNMENT_INTERVAL: SettingKey = SettingKey::new(
    "consumer.assignment.interval.ms",
    Int,
    Some("1000"),
    "Minimum time between two assignments of a group with group.protocol=consumer.",
)
.at_least(0)
.from_broker(&["group.consumer.assignment.interval.ms"]);

const HEARTBEAT_INTERVAL: SettingKey = SettingKey::new(
    "consumer.heartbeat.interval.ms",
    Int,
    Some("5000"),
    "Time between two heartbeats of a member with group.protocol=consumer.",
)
.at_least(1)
.from_broker(&["group.consumer.heartbeat.interval.ms"]);

const SESSION_TIMEOUT: SettingKey = SettingKey::new(
    "consumer.session.timeout.ms",
    Int,
    Some("45000"),
    "A member with group.protocol=consumer that sends no heartbeat for this long is removed.",
)
.at_least(1)
.from_broker(&["group.consumer.session.timeout.ms"]);

/// The settings of a single group.
pub(crate) const GROUP_KEYS: &[SettingKey] =
    &[ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT];

const BOUNDED_KEYS: &[SettingKey] = &[SESSION_TIMEOUT, HEARTBEAT_INTERVAL, ASSIGNMENT_INTERVAL];

/// The settings of a broker.
pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "group.consumer.assignment.interval.ms",
        Int,
        Some("1000"),
        "Minimum time between two assignments of a group, unless it has its own setting.",
    )
    .at_least(0),
    SettingKey::new(
        ASSIGNORS,
        List,
        Some("uniform,range"),
        "The assignors that members may choose from; the first is the default.",
    )
    .valid(Valid::NotEmpty),
    SettingKey::new(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        "Time between two heartbeats of a member, unless its group has its own setting.",
    )
    .at_least(1),
    SettingKey::new(
        "group.consumer.max.assignment.interval.ms",
        Int,
        Some("15000"),
        "The longest assignment interval a group may have.",
    )
    .at_least(0),
    SettingKey::new(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        "The longest heartbeat interval a group may have.",
    )
    .at_least(1),
    SettingKey::new(
        "group.consumer.max.session.timeout.ms",
        Int,
        Some("60000"),
        "The longest session timeout a group may have.",
    )
    .at_least(1),
    SettingKey::new(
        "group.consumer.max.size",
        Int,
        Some("2147483647"),
        "Maximum number of members in a group with group.protocol=consumer.",
    )
    .at_least(1),
    SettingKey::new(
        MIGRATION_POLICY,
        Text,
        Some("bidirectional"),
        "Whether a group with members may change from the classic protocol (upgrade), back to it \
         (downgrade), both ways (bidirectional) or not at all (disabled).",
    ),
    SettingKey::new(
        "group.consumer.min.assignment.interval.ms",
        Int,
        Some("0"),
        "The shortest assignment interval a group may have.",
    )
    .at_least(0),
    SettingKey::new(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        "The shortest heartbeat interval a group may have.",
    )
    .at_least(1),
    SettingKey::new(
        "group.consumer.min.session.timeout.ms",
        Int,
        Some("45000"),
        "The shortest session timeout a group may have.",
    )
    .at_least(1),
    SettingKey::new(
        "group.consumer.regex.refresh.interval.ms",
        Int,
        Some("600000"),
        "How often subscriptions by regular expression are resolved again, even if no topic \
         changed.",
    )
    .at_least(10_000),
    SettingKey::new(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        "A member that sends no heartbeat for this long is removed, unless its group has its own \
         setting.",
    )
    .at_least(1),
    SettingKey::new(
        PROTOCOLS,
        List,
        Some("classic,consumer,streams"),
        "The group protocols that are enabled; it must name classic. Share groups depend only \
         on the feature share.version.",
    )
    .valid(Valid::OneOf(&["classic", "consumer", "share", "streams"])),
];

/// `group.consumer.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` names `consumer`.
    pub is_enabled: bool,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval: Duration,
    /// `group.consumer.max.size`.
    pub max_size: usize,
    /// `group.consumer.assignors`, by their short names. The first is the default.
    pub assignors: Vec<String>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    bounded: BoundedSettings,
}

impl ConsumerGroupConfig {
    /// The timing in force for a group that has set `own`.
    pub fn timing_of(&self, own: &Properties) -> GroupTimingSettings {
        GroupTimingSettings {
            session_timeout: self.bounded.millis(&SESSION_TIMEOUT, own),
            heartbeat_interval: self.bounded.millis(&HEARTBEAT_INTERVAL, own),
            assignment_interval: self.bounded.millis(&ASSIGNMENT_INTERVAL, own),
        }
    }

    /// Checks a group's settings against this broker's bounds, and against each other.
    pub fn check_group(&self, own: &Properties) -> Result<(), ConfigFault> {
        // The controller reports the values that are invalid under any bounds.
        let mut valid = own.clone();
        valid.retain(|name, raw| {
            GROUP_KEYS.iter().any(|key| key.name == name && key.parse(raw).is_ok())
        });
        self.bounded.check(&valid)?;
        let timing = self.timing_of(&valid);
        if timing.heartbeat_interval >= timing.session_timeout {
            let text =
                format!("'{}' must be below '{}'", HEARTBEAT_INTERVAL.name, SESSION_TIMEOUT.name);
            return Err(ConfigFault::conflict(text));
        }
        Ok(())
    }
}

/// In which direction a group with members may change its protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Either way.
    Bidirectional,
    /// Only from the classic protocol.
    Upgrade,
    /// Only back to the classic protocol.
    Downgrade,
    /// Only an empty group may change.
    Disabled,
}

impl MigrationPolicy {
    /// Whether a classic group may become a consumer group.
    pub fn allows_upgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade)
    }

    /// Whether a consumer group may become a classic group.
    pub fn allows_downgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
    }
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<ConfigFault>) -> ConsumerGroupConfig {
    let protocols = values.entries(PROTOCOLS);
    if !protocols.iter().any(|name| name == "classic") {
        faults.push(ConfigFault::invalid(PROTOCOLS, &protocols.join(","), "it must name classic"));
    }
    let bounded = BoundedSettings::read(values, BOUNDED_KEYS, KEYS);
    faults.extend(bounded.iter().filter_map(|setting| check_default(setting).err()));
    if bounded.get(&HEARTBEAT_INTERVAL).default >= bounded.get(&SESSION_TIMEOUT).default {
        faults.push(ConfigFault::conflict(
            "'group.consumer.heartbeat.interval.ms' must be below \
             'group.consumer.session.timeout.ms'",
        ));
    }
    ConsumerGroupConfig {
        is_enabled: protocols.iter().any(|name| name == "consumer"),
        regex_refresh_interval: values.millis("group.consumer.regex.refresh.interval.ms"),
        max_size: values.size("group.consumer.max.size"),
        assignors: assignors(values, faults),
        migration_policy: migration_policy(values, faults),
        bounded,
    }
}

fn check_default(setting: &Bounded) -> Result<(), ConfigFault> {
    let Bounded { name, default, min, max } = *setting;
    if setting.allows(default) {
        return Ok(());
    }
    Err(ConfigFault::conflict(format!(
        "'group.{name}' ({default}) must be between '{}' ({min}) and '{}' ({max})",
        bound_name(name, "min"),
        bound_name(name, "max")
    )))
}

fn assignors(values: &Resolved, faults: &mut Vec<ConfigFault>) -> Vec<String> {
    let mut names = Vec::new();
    for given in values.entries(ASSIGNORS) {
        match BUILT_IN.iter().find(|(name, class)| given == name || given == class) {
            Some((name, _)) => names.push((*name).to_owned()),
            None => {
                let reason = "only uniform and range exist here, and no Java class can be loaded";
                faults.push(ConfigFault::invalid(ASSIGNORS, given, reason));
            }
        }
    }
    names
}

fn migration_policy(values: &Resolved, faults: &mut Vec<ConfigFault>) -> MigrationPolicy {
    let given = values.text(MIGRATION_POLICY).unwrap_or_default();
    match given.to_ascii_lowercase().as_str() {
        "bidirectional" => MigrationPolicy::Bidirectional,
        "upgrade" => MigrationPolicy::Upgrade,
        "downgrade" => MigrationPolicy::Downgrade,
        "disabled" => MigrationPolicy::Disabled,
        _ => {
            let reason = "it must be one of bidirectional, upgrade, downgrade, disabled";
            faults.push(ConfigFault::invalid(MIGRATION_POLICY, &given, reason));
            MigrationPolicy::Disabled
        }
    }
}
