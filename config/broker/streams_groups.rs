//! Settings of streams groups (KIP-1071).

use std::collections::BTreeSet;
use std::time::Duration;

use super::bounded::{BoundedSettings, GroupTimingSettings, broker_default};
use super::consumer_groups::PROTOCOLS;
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKind::{Int, List, Long, String as Text};
use crate::schema::{SettingKey, split_list};
use crate::syntax::properties::Properties;

const RECOVERY_LAG: SettingKey = SettingKey::new(
    "streams.acceptable.recovery.lag",
    Long,
    Some("10000"),
    "Sent to members: the lag up to which the state of a task counts as caught up.",
)
.at_least(0)
.from_broker(&["group.streams.acceptable.recovery.lag"]);

const ASSIGNMENT_INTERVAL: SettingKey = SettingKey::new(
    "streams.assignment.interval.ms",
    Int,
    Some("1000"),
    "Minimum time between two assignments of a streams group.",
)
.at_least(0)
.from_broker(&["group.streams.assignment.interval.ms"]);

const HEARTBEAT_INTERVAL: SettingKey = SettingKey::new(
    "streams.heartbeat.interval.ms",
    Int,
    Some("5000"),
    "Time between two heartbeats of a member of a streams group.",
)
.at_least(1)
.from_broker(&["group.streams.heartbeat.interval.ms"]);

const INITIAL_DELAY: SettingKey = SettingKey::new(
    "streams.initial.rebalance.delay.ms",
    Int,
    Some("3000"),
    "How long an empty streams group waits for more members before it assigns tasks.",
)
.at_least(0)
.from_broker(&["group.streams.initial.rebalance.delay.ms"]);

const STANDBY_REPLICAS: SettingKey = SettingKey::new(
    "streams.num.standby.replicas",
    Int,
    Some("0"),
    "How many other processes keep a copy of the state of each task.",
)
.at_least(0)
.from_broker(&["group.streams.num.standby.replicas"]);

const WARMUP_REPLICAS: SettingKey = SettingKey::new(
    "streams.num.warmup.replicas",
    Int,
    Some("2"),
    "Maximum number of warm-up tasks. None are assigned yet.",
)
.at_least(0)
.from_broker(&["group.streams.num.warmup.replicas"]);

const SESSION_TIMEOUT: SettingKey = SettingKey::new(
    "streams.session.timeout.ms",
    Int,
    Some("45000"),
    "A member of a streams group that sends no heartbeat for this long is removed.",
)
.at_least(1)
.from_broker(&["group.streams.session.timeout.ms"]);

const TASK_OFFSET_INTERVAL: SettingKey = SettingKey::new(
    "streams.task.offset.interval.ms",
    Int,
    Some("60000"),
    "How often members report the offsets of their state.",
)
.at_least(1)
.from_broker(&["group.streams.task.offset.interval.ms"]);

const TAGS: SettingKey = SettingKey::new(
    "streams.rack.aware.assignment.tags",
    List,
    Some(""),
    "Members are warned if they lack one of these client tags. The assignor ignores tags.",
)
.from_broker(&["group.streams.rack.aware.assignment.tags"]);

const ASSIGNOR: SettingKey = SettingKey::new(
    "streams.assignor.name",
    Text,
    None,
    "The assignor of a streams group. Only sticky exists.",
)
.from_broker(&["group.streams.assignors"]);

/// The settings of a single group.
pub(crate) const GROUP_KEYS: &[SettingKey] = &[
    RECOVERY_LAG,
    ASSIGNMENT_INTERVAL,
    HEARTBEAT_INTERVAL,
    INITIAL_DELAY,
    STANDBY_REPLICAS,
    WARMUP_REPLICAS,
    SESSION_TIMEOUT,
    TASK_OFFSET_INTERVAL,
    TAGS,
    ASSIGNOR,
];

const BOUNDED_KEYS: &[SettingKey] = &[
    RECOVERY_LAG,
    ASSIGNMENT_INTERVAL,
    HEARTBEAT_INTERVAL,
    INITIAL_DELAY,
    STANDBY_REPLICAS,
    WARMUP_REPLICAS,
    SESSION_TIMEOUT,
    TASK_OFFSET_INTERVAL,
];

/// The settings of warm-up tasks. As in Kafka, they are described only if a group has set them.
pub(crate) const INTERNAL: [&str; 3] =
    [RECOVERY_LAG.name, WARMUP_REPLICAS.name, TASK_OFFSET_INTERVAL.name];

const fn bound(name: &'static str, default: &'static str, lowest: i64) -> SettingKey {
    SettingKey::new(
        name,
        Int,
        Some(default),
        "Limits the value to which a streams group may set the corresponding group setting.",
    )
    .at_least(lowest)
}

/// The settings of a broker.
pub(super) const KEYS: &[SettingKey] = &[
    broker_default(&RECOVERY_LAG),
    broker_default(&ASSIGNMENT_INTERVAL),
    broker_default(&HEARTBEAT_INTERVAL),
    broker_default(&INITIAL_DELAY),
    broker_default(&STANDBY_REPLICAS),
    broker_default(&WARMUP_REPLICAS),
    broker_default(&SESSION_TIMEOUT),
    broker_default(&TASK_OFFSET_INTERVAL),
    broker_default(&TAGS),
    bound("group.streams.max.assignment.interval.ms", "15000", 0),
    bound("group.streams.max.heartbeat.interval.ms", "15000", 1),
    bound("group.streams.max.session.timeout.ms", "60000", 1),
    bound("group.streams.max.standby.replicas", "2", 0),
    bound("group.streams.max.warmup.replicas", "20", 0),
    bound("group.streams.min.assignment.interval.ms", "0", 0),
    bound("group.streams.min.heartbeat.interval.ms", "5000", 1),
    bound("group.streams.min.session.timeout.ms", "45000", 1),
    bound("group.streams.min.task.offset.interval.ms", "15000", 1),
    SettingKey::new(
        "group.streams.max.size",
        Int,
        Some("2147483647"),
        "Maximum number of members in a streams group.",
    )
    .at_least(1),
];

/// `group.streams.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` names `streams`.
    pub is_enabled: bool,
    /// `group.streams.max.size`.
    pub max_size: usize,
    bounded: BoundedSettings,
    default_tags: Vec<String>,
}

/// The settings in force for one streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupSettings {
    /// The settings that every kind of group has.
    pub timing: GroupTimingSettings,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: i64,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `streams.num.standby.replicas`.
    pub num_standby_replicas: usize,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval: Duration,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_aware_assignment_tags: Vec<String>,
}

impl StreamsGroupConfig {
    /// The settings in force for a group. `own` holds the group's overrides.
    pub fn settings_of(&self, own: &Properties) -> StreamsGroupSettings {
        let standby_replicas = self.bounded.number(&STANDBY_REPLICAS, own);
        StreamsGroupSettings {
            timing: GroupTimingSettings {
                session_timeout: self.bounded.millis(&SESSION_TIMEOUT, own),
                heartbeat_interval: self.bounded.millis(&HEARTBEAT_INTERVAL, own),
                assignment_interval: self.bounded.millis(&ASSIGNMENT_INTERVAL, own),
            },
            acceptable_recovery_lag: self.bounded.number(&RECOVERY_LAG, own),
            initial_rebalance_delay: self.bounded.millis(&INITIAL_DELAY, own),
            num_standby_replicas: usize::try_from(standby_replicas).unwrap_or(0),
            task_offset_interval: self.bounded.millis(&TASK_OFFSET_INTERVAL, own),
            rack_aware_assignment_tags: match own.get(TAGS.name) {
                Some(raw) => split_list(raw),
                None => self.default_tags.clone(),
            },
        }
    }

    /// Checks a group's settings against this broker's bounds, and against each other.
    pub fn check_group(&self, own: &Properties) -> Result<(), ConfigFault> {
        self.bounded.check(own)?;
        if let Some(name) = own.get(ASSIGNOR.name).filter(|name| name.trim() != "sticky") {
            let text = format!("'{name}' is not a registered task assignor: only sticky exists");
            return Err(ConfigFault::conflict(text));
        }
        // The set is smaller than the list if a tag is empty or repeated.
        if let Some(raw) = own.get(TAGS.name).filter(|raw| !raw.trim().is_empty())
            && split_list(raw).into_iter().collect::<BTreeSet<_>>().len() != raw.split(',').count()
        {
            return Err(ConfigFault::invalid(TAGS.name, raw, "a tag is empty or listed twice"));
        }
        let timing = self.settings_of(own).timing;
        if timing.heartbeat_interval >= timing.session_timeout {
            let text =
                "streams.session.timeout.ms must be greater than streams.heartbeat.interval.ms";
            return Err(ConfigFault::conflict(text));
        }
        Ok(())
    }
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<ConfigFault>) -> StreamsGroupConfig {
    let config = StreamsGroupConfig {
        is_enabled: values.entries(PROTOCOLS).iter().any(|name| name == "streams"),
        max_size: values.size("group.streams.max.size"),
        bounded: BoundedSettings::read(values, BOUNDED_KEYS, KEYS),
        default_tags: values.entries(broker_default(&TAGS).name).to_vec(),
    };
    faults.extend(config.check_group(&Properties::new()).err());
    config
}
