//! The description of mirrors, on three levels: mirror, topic and partition.
//!
//! Operations select partitions across topics, so the partitions are one list, and each of them
//! refers to the status of its topic and of its mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use mirror::bootstrap::BootstrapTarget;
use mirror::describe::NO_GROUPS;
use mirror::problem::Problem;
use protocol::messages::describe_mirror_details_response::DescribedMirror;
use serde::{Serialize, Serializer};

use super::rows::PartitionRow;
use super::syncs::SyncRow;
use crate::check::Protection;

/// Problems of whole mirrors, by mirror name.
pub type MirrorProblems = BTreeMap<String, Vec<Problem>>;

/// The response to DescribeMirrorDetails.
#[derive(Default)]
pub struct Description {
    /// The mirrors by name, including those without partitions.
    pub mirrors: BTreeMap<String, Arc<MirrorStatus>>,
    /// One row per partition, grouped by mirror and topic.
    pub rows: Vec<PartitionRow>,
}

/// What is known about a mirror as a whole.
#[derive(Clone, Debug, Default)]
pub struct MirrorStatus {
    /// The mirror's state. Other implementations of KIP-1279 report none.
    pub protection: Option<Protection>,
    pub problems: Vec<Problem>,
    pub syncs: Vec<SyncRow>,
    pub bootstrap: Option<BootstrapPort>,
    /// The patterns that stops have removed from `mirror.topics.include`. It is empty without the
    /// permission to describe the mirror's settings.
    pub stopped_patterns: Vec<String>,
    /// The topics that were deleted on the destination but not at the source, and are not
    /// excluded.
    pub deleted_copies: Vec<String>,
}

/// What is known about a mirror's topic as a whole.
#[derive(Clone, Debug, Default)]
pub struct TopicStatus {
    pub problems: Vec<Problem>,
    pub offsets_copy: OffsetsCopy,
}

/// The last complete copy of the groups' committed offsets in a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetsCopy {
    /// It found no offsets to copy.
    NoGroups,
    /// There has been none since the mirror's coordinator took over.
    #[default]
    Unknown,
    /// The copied offsets date from this time, in ms since 1970.
    At(i64),
}

/// The port of `mirror.bootstrap.port`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapPort {
    /// Its addresses on the live brokers, for `bootstrap.servers`; empty unless requested.
    pub servers: String,
    #[serde(serialize_with = "target_name")]
    pub leads_to: BootstrapTarget,
    /// One for each broker on which it is not usable.
    pub problems: Vec<Problem>,
}

impl Description {
    /// Adds a mirror with its topics and partitions.
    pub(super) fn add(&mut self, mirror: DescribedMirror) {
        let mirror_status = Arc::new(MirrorStatus {
            bootstrap: BootstrapPort::of(&mirror),
            stopped_patterns: mirror.stopped_patterns,
            deleted_copies: mirror.deleted_copies,
            protection: mirror.protection.and_then(Protection::from_wire),
            problems: mirror.problems.iter().map(Problem::decode).collect(),
            syncs: mirror.syncs.into_iter().map(SyncRow::from).collect(),
        });
        for topic in mirror.topics {
            let topic_status = Arc::new(TopicStatus {
                problems: topic.problems.iter().map(Problem::decode).collect(),
                offsets_copy: OffsetsCopy::from_wire(topic.offsets_copied_ms),
            });
            self.rows.extend(topic.partitions.into_iter().map(|partition| PartitionRow {
                mirror: mirror.mirror_name.clone(),
                topic: topic.topic_name.clone(),
                mirror_status: Arc::clone(&mirror_status),
                topic_status: Arc::clone(&topic_status),
                ..partition.into()
            }));
        }
        self.mirrors.insert(mirror.mirror_name, mirror_status);
    }

    /// The problems of each mirror as a whole.
    pub fn problems(&self) -> MirrorProblems {
        self.mirrors.iter().map(|(name, status)| (name.clone(), status.problems.clone())).collect()
    }

    /// The bootstrap port of a mirror, if it has one.
    pub fn port(&self, mirror: &str) -> Option<&BootstrapPort> {
        self.mirrors.get(mirror)?.bootstrap.as_ref()
    }

    /// The bootstrap ports, each with the name of its mirror.
    pub fn ports(&self) -> impl Iterator<Item = (&String, &BootstrapPort)> {
        self.mirrors.iter().filter_map(|(name, status)| Some((name, status.bootstrap.as_ref()?)))
    }
}

impl OffsetsCopy {
    fn from_wire(time_ms: i64) -> OffsetsCopy {
        match time_ms {
            0.. => OffsetsCopy::At(time_ms),
            _ if time_ms == NO_GROUPS.0 => OffsetsCopy::NoGroups,
            _ => OffsetsCopy::Unknown,
        }
    }

    /// The time that the copied offsets date from, in ms since 1970.
    pub fn time_ms(self) -> Option<i64> {
        match self {
            OffsetsCopy::At(time_ms) => Some(time_ms),
            OffsetsCopy::NoGroups | OffsetsCopy::Unknown => None,
        }
    }
}

impl BootstrapPort {
    fn of(mirror: &DescribedMirror) -> Option<BootstrapPort> {
        let ports = &mirror.bootstrap_ports;
        let problems = ports.iter().filter_map(|port| {
            let cause = Problem::decode(port.problem.as_ref()?).into();
            Some(Problem::PortUnusable { broker: port.broker_id, cause })
        });
        Some(BootstrapPort {
            leads_to: BootstrapTarget::from_code(mirror.bootstrap_target)?,
            servers: ports
                .iter()
                .filter_map(|port| port.address.as_deref())
                .collect::<Vec<_>>()
                .join(","),
            problems: problems.collect(),
        })
    }
}

fn target_name<S: Serializer>(target: &BootstrapTarget, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(target.name())
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirror_details_response::{
        DescribedMirrorPartition, DescribedMirrorTopic,
    };

    use super::*;

    #[test]
    fn each_partition_refers_to_its_own_topic_and_to_the_mirror() {
        let topics = [-2, -1, 0].map(|offsets_copied_ms| DescribedMirrorTopic {
            offsets_copied_ms,
            partitions: vec![DescribedMirrorPartition::default()],
            ..Default::default()
        });
        let mut description = Description::default();
        description.add(DescribedMirror { topics: topics.to_vec(), ..Default::default() });
        let Description { mirrors, rows } = description;
        let copies: Vec<_> = rows.iter().map(|row| row.topic_status.offsets_copy).collect();
        assert_eq!(copies, [OffsetsCopy::NoGroups, OffsetsCopy::Unknown, OffsetsCopy::At(0)]);
        assert!(rows.iter().all(|row| Arc::ptr_eq(&row.mirror_status, &mirrors[&row.mirror])));
    }
}
