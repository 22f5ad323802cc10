//! Settings of consumer groups and their offsets.

use std::time::Duration;

use super::consumer_groups::{self, ConsumerGroupConfig};
use super::share_groups::{self, ShareGroupConfig};
use super::streams_groups::{self, StreamsGroupConfig};
use crate::error::ConfigFault;
use crate::resolved::Resolved;
use crate::schema::SettingKey;
use crate::schema::SettingKind::{Int, Long, Short};

pub(super) const KEYS: &[SettingKey] = &[
    SettingKey::new(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("3000"),
        "How long an empty group waits for more members before its first rebalance.",
    )
    .at_least(0),
    SettingKey::new(
        "group.max.session.timeout.ms",
        Int,
        Some("1800000"),
        "The longest session timeout a member may request.",
    )
    .at_least(1),
    SettingKey::new(
        "group.max.size",
        Int,
        Some("2147483647"),
        "Maximum number of members in a group.",
    )
    .at_least(1),
    SettingKey::new(
        "group.min.session.timeout.ms",
        Int,
        Some("6000"),
        "The shortest session timeout a member may request.",
    )
    .at_least(0),
    SettingKey::new(
        "offset.metadata.max.bytes",
        Int,
        Some("4096"),
        "Maximum size of the metadata text of a committed offset, in bytes.",
    )
    .at_least(0),
    SettingKey::new(
        "offsets.commit.timeout.ms",
        Int,
        Some("5000"),
        "How long a commit may take to be written to the offsets topic.",
    )
    .at_least(1),
    SettingKey::new(
        "offsets.retention.check.interval.ms",
        Long,
        Some("600000"),
        "How often to look for committed offsets past their retention.",
    )
    .at_least(1),
    SettingKey::new(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        "How long committed offsets stay: from when the group lost its last member, or from the \
         commit if the group no longer reads the topic or never had members.",
    )
    .at_least(1),
    SettingKey::new(
        "offsets.topic.num.partitions",
        Int,
        Some("50"),
        "Partitions of __consumer_offsets. Do not change it once the topic exists.",
    )
    .at_least(1),
    SettingKey::new(
        "offsets.topic.replication.factor",
        Short,
        Some("3"),
        "Replication factor of __consumer_offsets. If it is unset and the cluster has fewer than \
         three nodes, each both broker and controller, every node gets a replica.",
    )
    .at_least(1),
    SettingKey::new(
        "offsets.topic.segment.bytes",
        Int,
        Some("104857600"),
        "Segment size of __consumer_offsets.",
    )
    .at_least(1),
];

/// Group coordinators and their offsets topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout: Duration,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`.
    pub max_size: usize,
    /// `group.consumer.*`.
    pub consumer: ConsumerGroupConfig,
    /// `group.share.*` and `share.coordinator.*`.
    pub share: ShareGroupConfig,
    /// `group.streams.*`.
    pub streams: StreamsGroupConfig,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout: Duration,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_num_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub offsets_topic_replication_factor: i32,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: u32,
}

pub(super) fn read(values: &Resolved, faults: &mut Vec<ConfigFault>) -> GroupConfig {
    GroupConfig {
        min_session_timeout: values.millis("group.min.session.timeout.ms"),
        max_session_timeout: values.millis("group.max.session.timeout.ms"),
        initial_rebalance_delay: values.millis("group.initial.rebalance.delay.ms"),
        max_size: values.size("group.max.size"),
        consumer: consumer_groups::read(values, faults),
        share: share_groups::read(values, faults),
        streams: streams_groups::read(values, faults),
        offset_metadata_max_bytes: values.size("offset.metadata.max.bytes"),
        offsets_commit_timeout: values.millis("offsets.commit.timeout.ms"),
        offsets_retention: Duration::from_secs(
            60 * values.number("offsets.retention.minutes").unsigned_abs(),
        ),
        offsets_retention_check_interval: values.millis("offsets.retention.check.interval.ms"),
        offsets_topic_num_partitions: values.int("offsets.topic.num.partitions"),
        offsets_topic_replication_factor: values.int("offsets.topic.replication.factor"),
        offsets_topic_segment_bytes: values.size32("offsets.topic.segment.bytes"),
    }
}
