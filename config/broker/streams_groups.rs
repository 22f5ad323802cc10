//! Settings of streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::consumer_groups::PROTOCOLS;
use crate::error::Fault;
use crate::resolved::Resolved;
use crate::schema::Kind::{Int, List, Long, String as Text};
use crate::schema::{Key, split_list};

const TAGS: &str = "streams.rack.aware.assignment.tags";
const ASSIGNOR: &str = "streams.assignor.name";

/// The settings of warm-up tasks. As in Kafka, they are described only if a group has set them.
pub(crate) const INTERNAL: [&str; 3] = [
    "streams.acceptable.recovery.lag",
    "streams.num.warmup.replicas",
    "streams.task.offset.interval.ms",
];

/// How many of [`GROUP_KEYS`] are numbers. They come first.
const NUMBERS: usize = 8;

pub(crate) const GROUP_KEYS: &[Key] = &[
    Key::new(
        "streams.acceptable.recovery.lag",
        Long,
        Some("10000"),
        "Sent to members: the lag up to which the state of a task counts as caught up.",
    )
    .at_least(0)
    .from_broker(&["group.streams.acceptable.recovery.lag"]),
    Key::new(
        "streams.assignment.interval.ms",
        Int,
        Some("1000"),
        "Minimum time between two assignments of a streams group.",
    )
    .at_least(0)
    .from_broker(&["group.streams.assignment.interval.ms"]),
    Key::new(
        "streams.heartbeat.interval.ms",
        Int,
        Some("5000"),
        "Time between two heartbeats of a member of a streams group.",
    )
    .at_least(1)
    .from_broker(&["group.streams.heartbeat.interval.ms"]),
    Key::new(
        "streams.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        "How long an empty streams group waits for more members before it assigns tasks.",
    )
    .at_least(0)
    .from_broker(&["group.streams.initial.rebalance.delay.ms"]),
    Key::new(
        "streams.num.standby.replicas",
        Int,
        Some("0"),
        "How many other processes keep a copy of the state of each task.",
    )
    .at_least(0)
    .from_broker(&["group.streams.num.standby.replicas"]),
    Key::new(
        "streams.num.warmup.replicas",
        Int,
        Some("2"),
        "Maximum number of warm-up tasks. None are assigned yet.",
    )
    .at_least(0)
    .from_broker(&["group.streams.num.warmup.replicas"]),
    Key::new(
        "streams.session.timeout.ms",
        Int,
        Some("45000"),
        "A member of a streams group that sends no heartbeat for this long is removed.",
    )
    .at_least(1)
    .from_broker(&["group.streams.session.timeout.ms"]),
    Key::new(
        "streams.task.offset.interval.ms",
        Int,
        Some("60000"),
        "How often members report the offsets of their state.",
    )
    .at_least(1)
    .from_broker(&["group.streams.task.offset.interval.ms"]),
    Key::new(
        TAGS,
        List,
        Some(""),
        "Members are warned if they lack one of these client tags. The assignor ignores tags.",
    )
    .from_broker(&["group.streams.rack.aware.assignment.tags"]),
    Key::new(ASSIGNOR, Text, None, "The assignor of a streams group. Only sticky exists.")
        .from_broker(&["group.streams.assignors"]),
];

/// The broker's default for one of [`GROUP_KEYS`].
const fn default_for(index: usize) -> Key {
    Key { name: GROUP_KEYS[index].synonyms[0], synonyms: &[], ..GROUP_KEYS[index] }
}

const fn bound(name: &'static str, default: &'static str, lowest: i64) -> Key {
    Key::new(name, Int, Some(default), "A bound for the setting of a single streams group.")
        .at_least(lowest)
}

pub(super) const KEYS: &[Key] = &[
    default_for(0),
    default_for(1),
    default_for(2),
    default_for(3),
    default_for(4),
    default_for(5),
    default_for(6),
    default_for(7),
    default_for(8),
    bound("group.streams.max.assignment.interval.ms", "15000", 0),
    bound("group.streams.max.heartbeat.interval.ms", "15000", 1),
    bound("group.streams.max.session.timeout.ms", "60000", 1),
    bound("group.streams.max.standby.replicas", "2", 0),
    bound("group.streams.max.warmup.replicas", "20", 0),
    bound("group.streams.min.assignment.interval.ms", "0", 0),
    bound("group.streams.min.heartbeat.interval.ms", "5000", 1),
    bound("group.streams.min.session.timeout.ms", "45000", 1),
    bound("group.streams.min.task.offset.interval.ms", "15000", 1),
    Key::new(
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
    /// Default, minimum and maximum for each number in [`GROUP_KEYS`].
    bounds: [[i64; 3]; NUMBERS],
    tags: Vec<String>,
}

/// The settings in force for one streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupSettings {
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: i64,
    /// `streams.assignment.interval.ms`.
    pub assignment_interval: Duration,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `streams.num.standby.replicas`.
    pub num_standby_replicas: usize,
    /// `streams.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval: Duration,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_aware_assignment_tags: Vec<String>,
}

impl StreamsGroupConfig {
    /// The settings in force for a group that has set `own`.
    pub fn settings_of(&self, own: &BTreeMap<String, String>) -> StreamsGroupSettings {
        let [lag, assignment, heartbeat, delay, standbys, _warmups, session, offsets] =
            std::array::from_fn(|index| {
                let [default, min, max] = self.bounds[index];
                number(own, &GROUP_KEYS[index]).unwrap_or(default).max(min).min(max)
            });
        let millis = |value: i64| Duration::from_millis(value.unsigned_abs());
        StreamsGroupSettings {
            acceptable_recovery_lag: lag,
            assignment_interval: millis(assignment),
            heartbeat_interval: millis(heartbeat),
            initial_rebalance_delay: millis(delay),
            num_standby_replicas: usize::try_from(standbys).unwrap_or(0),
            session_timeout: millis(session),
            task_offset_interval: millis(offsets),
            rack_aware_assignment_tags: own
                .get(TAGS)
                .map_or_else(|| self.tags.clone(), |raw| split_list(raw)),
        }
    }

    /// Checks a group's settings against this broker's bounds, and against each other.
    pub fn check_group(&self, own: &BTreeMap<String, String>) -> Result<(), Fault> {
        for (key, [default, min, max]) in GROUP_KEYS.iter().zip(self.bounds) {
            let (name, value) =
                number(own, key).map_or((key.synonyms[0], default), |it| (key.name, it));
            if !(min..=max).contains(&value) {
                let range = match max {
                    i64::MAX => format!("greater than or equal to {min}"),
                    _ if name.ends_with(".replicas") => format!("less than or equal to {max}"),
                    _ => format!("in the range {min} to {max} inclusive"),
                };
                return Err(Fault::conflict(format!("{name} must be {range}")));
            }
        }
        if let Some(name) = own.get(ASSIGNOR).filter(|name| name.trim() != "sticky") {
            let text = format!("'{name}' is not a registered task assignor: only sticky exists");
            return Err(Fault::conflict(text));
        }
        if let Some(raw) = own.get(TAGS).filter(|raw| !raw.trim().is_empty())
            && BTreeSet::from_iter(split_list(raw)).len() != raw.split(',').count()
        {
            return Err(Fault::invalid(TAGS, raw, "a tag is empty or listed twice"));
        }
        let settings = self.settings_of(own);
        if settings.heartbeat_interval >= settings.session_timeout {
            let text =
                "streams.session.timeout.ms must be greater than streams.heartbeat.interval.ms";
            return Err(Fault::conflict(text));
        }
        Ok(())
    }
}

fn number(own: &BTreeMap<String, String>, key: &Key) -> Option<i64> {
    own.get(key.name)?.trim().parse().ok()
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<Fault>) -> StreamsGroupConfig {
    let bounds = std::array::from_fn(|index| {
        let key = &GROUP_KEYS[index];
        let stem = key.name.trim_start_matches("streams.").trim_start_matches("num.");
        let limit = |end, otherwise| {
            let name = format!("group.streams.{end}.{stem}");
            if KEYS.iter().any(|it| it.name == name) { values.number(&name) } else { otherwise }
        };
        [values.number(key.synonyms[0]), limit("min", 0), limit("max", i64::MAX)]
    });
    let config = StreamsGroupConfig {
        is_enabled: values.entries(PROTOCOLS).iter().any(|name| name == "streams"),
        max_size: values.size("group.streams.max.size"),
        bounds,
        tags: values.entries("group.streams.rack.aware.assignment.tags").to_vec(),
    };
    faults.extend(config.check_group(&BTreeMap::new()).err());
    config
}
