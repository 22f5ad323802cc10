//! The cluster metadata that modern groups need: topics, and the settings of each group.

use std::fmt::Debug;

use uuid::Uuid;

use super::GroupKind;

/// The timing of a modern group: its own settings, or else the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTiming {
    /// `*.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `*.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `*.assignment.interval.ms`: the least time between two target assignments.
    pub assignment_interval_ms: i32,
}

/// The settings that only a streams group has: its own, or else the broker's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsSettings {
    /// `streams.num.standby.replicas`
    pub standby_replicas: usize,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `streams.task.offset.interval.ms`
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`
    pub acceptable_recovery_lag: i64,
    /// `streams.rack.aware.assignment.tags`
    pub rack_aware_tags: Vec<String>,
}

/// The cluster's current metadata. It may change between any two calls.
pub trait ClusterMetadata: Debug + Send {
    /// Changes after anything else here has changed.
    fn version(&self) -> i64;

    /// The last version in which topics were created or deleted, or the permissions to them
    /// changed.
    fn names_version(&self) -> i64;

    /// The id of a topic and its number of partitions.
    fn topic(&self, name: &str) -> Option<(Uuid, i32)>;

    /// The name of a topic.
    fn topic_name(&self, id: Uuid) -> Option<String>;

    /// The settings in force for a group.
    fn timing(&self, kind: GroupKind, group_id: &str) -> GroupTiming;

    /// The further settings in force for a streams group.
    fn streams_settings(&self, group_id: &str) -> StreamsSettings;
}

/// A cluster whose topics a test sets.
#[cfg(test)]
#[derive(Clone, Debug, Default)]
pub(super) struct FakeCluster {
    pub version: i64,
    pub streams: StreamsSettings,
    pub names_version: i64,
    pub topics: std::collections::BTreeMap<String, (Uuid, i32)>,
    pub assignment_interval_ms: i32,
}

#[cfg(test)]
impl FakeCluster {
    /// Creates or changes a topic, or deletes it if it is to have no partitions.
    pub(super) fn set_topic(&mut self, name: &str, id: Uuid, partitions: i32) {
        self.version += 1;
        if partitions == 0 || !self.topics.contains_key(name) {
            self.names_version = self.version;
        }
        self.topics.insert(name.to_owned(), (id, partitions));
        self.topics.retain(|_, (_, partitions)| *partitions > 0);
    }
}

#[cfg(test)]
impl ClusterMetadata for FakeCluster {
    fn version(&self) -> i64 {
        self.version
    }

    fn names_version(&self) -> i64 {
        self.names_version
    }

    fn topic(&self, name: &str) -> Option<(Uuid, i32)> {
        self.topics.get(name).copied()
    }

    fn topic_name(&self, id: Uuid) -> Option<String> {
        self.topics.iter().find(|(_, topic)| topic.0 == id).map(|(name, _)| name.clone())
    }

    fn streams_settings(&self, _group_id: &str) -> StreamsSettings {
        self.streams.clone()
    }

    fn timing(&self, _kind: GroupKind, _group_id: &str) -> GroupTiming {
        GroupTiming {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: self.assignment_interval_ms,
        }
    }
}
