//! Settings of share groups (KIP-932) and of their coordinators.

use std::time::Duration;

use super::bounded::{BoundedSettings, GroupTimingSettings, broker_default};
use crate::error::ConfigFault;
use crate::mirror::start_position::StartPosition;
use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::schema::SettingKind::{Boolean, Int, Short, String as Text};
use crate::schema::Valid::{Between, OneOf};
use crate::syntax::properties::Properties;

const ASSIGNMENT_INTERVAL: SettingKey = SettingKey::new(
    "share.assignment.interval.ms",
    Int,
    Some("1000"),
    "Minimum time between two assignments of a share group.",
)
.at_least(0)
.from_broker(&["group.share.assignment.interval.ms"]);

const OFFSET_RESET: SettingKey = SettingKey::new(
    "share.auto.offset.reset",
    Text,
    Some("latest"),
    "Where a share group begins: earliest, latest, or an age such as by_duration:PT1H.",
);

const DELIVERY_LIMIT: SettingKey = SettingKey::new(
    "share.delivery.count.limit",
    Int,
    Some("5"),
    "Maximum number of attempts to deliver a record to a share group.",
)
.at_least(2)
.from_broker(&["group.share.delivery.count.limit"]);

const HEARTBEAT_INTERVAL: SettingKey = SettingKey::new(
    "share.heartbeat.interval.ms",
    Int,
    Some("5000"),
    "Time between two heartbeats of a member of a share group.",
)
.at_least(1)
.from_broker(&["group.share.heartbeat.interval.ms"]);

const ISOLATION_LEVEL: SettingKey = SettingKey::new(
    "share.isolation.level",
    Text,
    Some("read_uncommitted"),
    "Whether a share group gets the records of open and aborted transactions.",
)
.valid(OneOf(&["read_committed", "read_uncommitted"]));

const MAX_LOCKS: SettingKey = SettingKey::new(
    "share.partition.max.record.locks",
    Int,
    Some("2000"),
    "How many offsets a share group may read past its oldest unfinished record.",
)
.at_least(100)
.from_broker(&["group.share.partition.max.record.locks"]);

const LOCK_DURATION: SettingKey = SettingKey::new(
    "share.record.lock.duration.ms",
    Int,
    Some("30000"),
    "How long a member of a share group holds a record before another may get it.",
)
.at_least(1000)
.from_broker(&["group.share.record.lock.duration.ms"]);

const RENEWAL: SettingKey = SettingKey::new(
    "share.renew.acknowledge.enable",
    Boolean,
    Some("true"),
    "Whether members of a share group may renew their locks.",
);

const SESSION_TIMEOUT: SettingKey = SettingKey::new(
    "share.session.timeout.ms",
    Int,
    Some("45000"),
    "A member of a share group that sends no heartbeat for this long is removed.",
)
.at_least(1)
.from_broker(&["group.share.session.timeout.ms"]);

/// The settings of a single group.
pub(crate) const GROUP_KEYS: &[SettingKey] = &[
    ASSIGNMENT_INTERVAL,
    OFFSET_RESET,
    DELIVERY_LIMIT,
    HEARTBEAT_INTERVAL,
    ISOLATION_LEVEL,
    MAX_LOCKS,
    LOCK_DURATION,
    RENEWAL,
    SESSION_TIMEOUT,
];

const BOUNDED_KEYS: &[SettingKey] = &[
    ASSIGNMENT_INTERVAL,
    DELIVERY_LIMIT,
    HEARTBEAT_INTERVAL,
    MAX_LOCKS,
    LOCK_DURATION,
    SESSION_TIMEOUT,
];

/// The settings of a broker.
pub(super) const KEYS: &[SettingKey] = &[
    broker_default(&ASSIGNMENT_INTERVAL),
    broker_default(&DELIVERY_LIMIT).valid(Between(2, 10)),
    broker_default(&HEARTBEAT_INTERVAL),
    SettingKey::new(
        "group.share.max.assignment.interval.ms",
        Int,
        Some("15000"),
        "Upper bound of a group's share.assignment.interval.ms.",
    )
    .at_least(0),
    SettingKey::new(
        "group.share.max.delivery.count.limit",
        Int,
        Some("10"),
        "Upper bound of a group's share.delivery.count.limit.",
    )
    .valid(Between(5, 25)),
    SettingKey::new(
        "group.share.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        "Upper bound of a group's share.heartbeat.interval.ms.",
    )
    .at_least(1),
    SettingKey::new(
        "group.share.max.partition.max.record.locks",
        Int,
        Some("4000"),
        "Upper bound of a group's share.partition.max.record.locks.",
    )
    .valid(Between(2_000, 10_000)),
    SettingKey::new(
        "group.share.max.record.lock.duration.ms",
        Int,
        Some("60000"),
        "Upper bound of a group's share.record.lock.duration.ms.",
    )
    .valid(Between(30_000, 3_600_000)),
    SettingKey::new(
        "group.share.max.session.timeout.ms",
        Int,
        Some("60000"),
        "Upper bound of a group's share.session.timeout.ms.",
    )
    .at_least(1),
    SettingKey::new(
        "group.share.max.share.sessions",
        Int,
        Some("2000"),
        "Maximum number of one user's share sessions on a broker.",
    )
    .at_least(1),
    SettingKey::new(
        "group.share.max.size",
        Int,
        Some("200"),
        "Maximum number of members in a share group.",
    )
    .valid(Between(1, 1_000)),
    SettingKey::new(
        "group.share.min.assignment.interval.ms",
        Int,
        Some("0"),
        "Lower bound of a group's share.assignment.interval.ms.",
    )
    .at_least(0),
    SettingKey::new(
        "group.share.min.delivery.count.limit",
        Int,
        Some("2"),
        "Lower bound of a group's share.delivery.count.limit.",
    )
    .valid(Between(2, 5)),
    SettingKey::new(
        "group.share.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        "Lower bound of a group's share.heartbeat.interval.ms.",
    )
    .at_least(1),
    SettingKey::new(
        "group.share.min.partition.max.record.locks",
        Int,
        Some("100"),
        "Lower bound of a group's share.partition.max.record.locks.",
    )
    .valid(Between(100, 2_000)),
    SettingKey::new(
        "group.share.min.record.lock.duration.ms",
        Int,
        Some("15000"),
        "Lower bound of a group's share.record.lock.duration.ms.",
    )
    .valid(Between(1_000, 30_000)),
    SettingKey::new(
        "group.share.min.session.timeout.ms",
        Int,
        Some("45000"),
        "Lower bound of a group's share.session.timeout.ms.",
    )
    .at_least(1),
    broker_default(&MAX_LOCKS).valid(Between(100, 10_000)),
    broker_default(&LOCK_DURATION).valid(Between(1_000, 3_600_000)),
    broker_default(&SESSION_TIMEOUT),
    SettingKey::new(
        "share.coordinator.snapshot.update.records.per.snapshot",
        Int,
        Some("500"),
        "Updates between two snapshots of a share partition's state.",
    )
    .valid(Between(0, 500)),
    SettingKey::new(
        "share.coordinator.state.topic.min.isr",
        Short,
        Some("2"),
        "The min.insync.replicas that __share_group_state is created with.",
    )
    .at_least(1),
    SettingKey::new(
        "share.coordinator.state.topic.num.partitions",
        Int,
        Some("50"),
        "Partitions of __share_group_state. Do not change it once the topic exists.",
    )
    .at_least(1),
    SettingKey::new(
        "share.coordinator.state.topic.prune.interval.ms",
        Int,
        Some("300000"),
        "How often records that snapshots have replaced are deleted.",
    )
    .at_least(1),
    SettingKey::new(
        "share.coordinator.state.topic.replication.factor",
        Short,
        Some("3"),
        "Replication factor of __share_group_state. If it is unset and the cluster has fewer \
         than three nodes, each both broker and controller, every node gets a replica.",
    )
    .at_least(1),
    SettingKey::new(
        "share.coordinator.state.topic.segment.bytes",
        Int,
        Some("104857600"),
        "Segment size of __share_group_state.",
    )
    .at_least(1),
    SettingKey::new(
        "share.coordinator.write.timeout.ms",
        Int,
        Some("5000"),
        "How long to wait until a share partition's state is committed.",
    )
    .at_least(1),
];

/// `group.share.*` and `share.coordinator.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.max.size`.
    pub max_size: usize,
    /// `group.share.max.share.sessions`.
    pub max_sessions: usize,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: usize,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval: Duration,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `share.coordinator.state.topic.num.partitions`.
    pub topic_num_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`.
    pub topic_replication_factor: i32,
    /// `share.coordinator.state.topic.min.isr`.
    pub topic_min_isr: i32,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub topic_segment_bytes: u32,
    bounded: BoundedSettings,
}

/// The settings in force for one share group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareSettings {
    /// The settings that every kind of group has.
    pub timing: GroupTimingSettings,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.auto.offset.reset`.
    pub offset_reset: StartPosition,
    /// `share.isolation.level`.
    pub reads_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
}

impl ShareGroupConfig {
    /// The settings in force for a group. `own` has those that are set on the group itself.
    pub fn settings_of(&self, own: &Properties) -> ShareSettings {
        let text = |key: &SettingKey| own.get(key.name).map_or("", |raw| raw.trim());
        let delivery_limit = self.bounded.number(&DELIVERY_LIMIT, own);
        ShareSettings {
            timing: GroupTimingSettings {
                session_timeout: self.bounded.millis(&SESSION_TIMEOUT, own),
                heartbeat_interval: self.bounded.millis(&HEARTBEAT_INTERVAL, own),
                assignment_interval: self.bounded.millis(&ASSIGNMENT_INTERVAL, own),
            },
            delivery_limit: i16::try_from(delivery_limit).unwrap_or(i16::MAX),
            max_locks: self.bounded.number(&MAX_LOCKS, own),
            lock_duration: self.bounded.millis(&LOCK_DURATION, own),
            offset_reset: parse_offset_reset(text(&OFFSET_RESET)).unwrap_or(StartPosition::Latest),
            reads_committed: text(&ISOLATION_LEVEL) == "read_committed",
            allows_renewal: !text(&RENEWAL).eq_ignore_ascii_case("false"),
        }
    }

    /// Checks a group's settings against this broker's bounds, and against each other.
    pub fn check_group(&self, own: &Properties) -> Result<(), ConfigFault> {
        self.bounded.check(own)?;
        if let Some(raw) = own.get(OFFSET_RESET.name)
            && parse_offset_reset(raw.trim()).is_none()
        {
            let reason = "write earliest, latest, or an age such as by_duration:PT1H";
            return Err(ConfigFault::invalid(OFFSET_RESET.name, raw, reason));
        }
        let timing = self.settings_of(own).timing;
        if timing.heartbeat_interval >= timing.session_timeout {
            let text = "'share.heartbeat.interval.ms' must be below 'share.session.timeout.ms'";
            return Err(ConfigFault::conflict(text));
        }
        Ok(())
    }
}

fn parse_offset_reset(text: &str) -> Option<StartPosition> {
    if matches!(text, "earliest" | "latest") {
        return text.parse().ok();
    }
    // The age is an ISO 8601 duration without years and months, such as P1DT12H.
    let iso_duration = text.strip_prefix("by_duration:")?.to_ascii_lowercase();
    let components = iso_duration.strip_prefix('p')?;
    let (days, time) = components.split_once('t').unwrap_or((components, ""));
    let age = humantime::parse_duration(&format!("{days}{time}")).ok()?;
    let has_only_iso_units = has_only_units(days, "d") && has_only_units(time, "hms.");
    has_only_iso_units.then_some(StartPosition::Age(age))
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<ConfigFault>) -> ShareGroupConfig {
    let config = ShareGroupConfig {
        max_size: values.size("group.share.max.size"),
        max_sessions: values.size("group.share.max.share.sessions"),
        updates_per_snapshot: values
            .size("share.coordinator.snapshot.update.records.per.snapshot"),
        prune_interval: values.millis("share.coordinator.state.topic.prune.interval.ms"),
        write_timeout: values.millis("share.coordinator.write.timeout.ms"),
        topic_num_partitions: values.int("share.coordinator.state.topic.num.partitions"),
        topic_replication_factor: values.int("share.coordinator.state.topic.replication.factor"),
        topic_min_isr: values.int("share.coordinator.state.topic.min.isr"),
        topic_segment_bytes: values.size32("share.coordinator.state.topic.segment.bytes"),
        bounded: BoundedSettings::read(values, BOUNDED_KEYS, KEYS),
    };
    faults.extend(config.check_group(&Properties::new()).err());
    config
}

/// Whether a part of a duration consists of digits and the letters in `units`.
fn has_only_units(part: &str, units: &str) -> bool {
    part.chars().all(|letter| letter.is_ascii_digit() || units.contains(letter))
}
