//! What consumer groups need from the cluster's metadata: topics, and the settings of each group.

use std::fmt::Debug;

use uuid::Uuid;

/// The timing of a consumer group: its own settings, or else the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTiming {
    /// `consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`: the least time between two target assignments.
    pub assignment_interval_ms: i32,
}

/// The cluster's current metadata. It may change between any two calls.
pub trait ClusterMetadata: Debug + Send {
    /// Changes after anything else here has changed.
    fn version(&self) -> i64;

    /// The last version in which topics were created or deleted, or the rights to them changed.
    fn names_version(&self) -> i64;

    /// The id of a topic and its number of partitions.
    fn topic(&self, name: &str) -> Option<(Uuid, i32)>;

    /// The name of a topic.
    fn topic_name(&self, id: Uuid) -> Option<String>;

    /// The settings in force for a group.
    fn timing(&self, group_id: &str) -> GroupTiming;
}

/// A cluster whose topics a test sets.
#[cfg(test)]
#[derive(Clone, Debug, Default)]
pub(super) struct FakeCluster {
    pub version: i64,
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

    fn timing(&self, _group_id: &str) -> GroupTiming {
        GroupTiming {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: self.assignment_interval_ms,
        }
    }
}
