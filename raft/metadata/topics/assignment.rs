//! Assigns replicas to new partitions by Kafka's rules: places them automatically, or validates
//! the client's assignment. It produces no records.

use std::collections::BTreeSet;

use protocol::ids::NodeId;
use protocol::messages::create_topics_request::CreatableTopic;

use super::{ReplicaAssignment, TopicDefaults, check_new_partitions};
use crate::metadata::error::Error;
use crate::metadata::image::MetadataImage;
use crate::metadata::placement::ReplicaPlacer;

impl MetadataImage {
    pub(super) fn new_assignments(
        &self,
        topic: &CreatableTopic,
        defaults: TopicDefaults,
        seed: u64,
    ) -> Result<Vec<ReplicaAssignment>, Error> {
        if !topic.assignments.is_empty() {
            return self.manual_assignments(topic);
        }
        let replication_factor = match topic.replication_factor {
            -1 => defaults.replication_factor,
            given if given > 0 => given,
            _ => {
                return Err(Error::InvalidReplicationFactor {
                    reason: "Replication factor must be larger than 0, or -1 to use the default \
                             value."
                        .to_owned(),
                });
            }
        };
        let partitions = match topic.num_partitions {
            -1 => defaults.partitions,
            given if given > 0 => given,
            given => {
                let reason = format!(
                    "Number of partitions was set to an invalid non-positive value: {given}."
                );
                return Err(Error::InvalidPartitions { reason });
            }
        };
        self.place_partitions(partitions, replication_factor, seed)
    }

    /// Places new partitions on the brokers.
    pub(crate) fn place_partitions(
        &self,
        partitions: i32,
        replication_factor: i16,
        seed: u64,
    ) -> Result<Vec<ReplicaAssignment>, Error> {
        check_new_partitions(i64::from(partitions))?;
        let mut placement = ReplicaPlacer::new(&self.cluster, seed)?;
        let mut assignments = Vec::new();
        for _ in 0..partitions {
            let replicas = placement.place(replication_factor)?;
            let isr = self.active(&replicas);
            if isr.is_empty() {
                let reason = format!(
                    "Unable to replicate the partition {replication_factor} time(s): All brokers \
                     are currently fenced or in controlled shutdown."
                );
                return Err(Error::InvalidReplicationFactor { reason });
            }
            assignments.push(ReplicaAssignment { replicas, isr });
        }
        Ok(assignments)
    }

    fn manual_assignments(&self, topic: &CreatableTopic) -> Result<Vec<ReplicaAssignment>, Error> {
        for (set, what) in [
            (topic.replication_factor != -1, "replication factor was not set to -1"),
            (topic.num_partitions != -1, "numPartitions was not set to -1"),
        ] {
            if set {
                let reason = format!("A manual partition assignment was specified, but {what}.");
                return Err(Error::InvalidRequest { reason });
            }
        }
        let mut by_index: Vec<_> = topic.assignments.iter().collect();
        by_index.sort_by_key(|assignment| assignment.partition_index);
        let mut assignments = Vec::with_capacity(by_index.len());
        for (index, assignment) in (0..).zip(by_index) {
            if assignment.partition_index != index {
                return Err(invalid(
                    "partitions should be a consecutive 0-based integer sequence without \
                     duplicates."
                        .to_owned(),
                ));
            }
            let expected =
                assignments.first().map(|first: &ReplicaAssignment| first.replicas.len());
            assignments.push(self.checked_assignment(index, &assignment.broker_ids, expected)?);
        }
        Ok(assignments)
    }

    /// Checks the replicas a client chose for one partition; there must be `expected` of them, if
    /// given.
    pub(super) fn checked_assignment(
        &self,
        partition: i32,
        broker_ids: &[i32],
        expected: Option<usize>,
    ) -> Result<ReplicaAssignment, Error> {
        let replicas = self.checked_replicas(broker_ids)?;
        if let Some(expected) = expected.filter(|expected| *expected != replicas.len()) {
            return Err(invalid(format!(
                "The manual partition assignment includes a partition with {} replica(s), but \
                 this is not consistent with previous partitions, which have {expected} \
                 replica(s).",
                replicas.len()
            )));
        }
        let isr = self.active(&replicas);
        if isr.is_empty() {
            return Err(invalid(format!(
                "All brokers specified in the manual partition assignment for partition \
                 {partition} are fenced or in controlled shutdown."
            )));
        }
        Ok(ReplicaAssignment { replicas, isr })
    }

    /// Checks that a client's list of replicas names registered brokers, each once.
    pub(crate) fn checked_replicas(&self, broker_ids: &[i32]) -> Result<Vec<NodeId>, Error> {
        let replicas: Vec<NodeId> = broker_ids.iter().copied().map(NodeId).collect();
        if replicas.is_empty() {
            return Err(invalid(
                "The manual partition assignment includes an empty replica list.".to_owned(),
            ));
        }
        let distinct: BTreeSet<NodeId> = replicas.iter().copied().collect();
        if distinct.len() != replicas.len() {
            return Err(invalid(format!(
                "The manual partition assignment includes the same broker twice: {broker_ids:?}."
            )));
        }
        if let Some(unknown) = replicas.iter().find(|id| self.cluster.broker(**id).is_none()) {
            return Err(invalid(format!(
                "The manual partition assignment includes broker {unknown}, but no such broker is \
                 registered."
            )));
        }
        Ok(replicas)
    }

    /// Requires every replica of a mirrored topic to be active: a disk that is offline now may
    /// still know its id from an earlier topic (KAFKA-16234).
    pub(crate) fn check_all_active(
        &self,
        assignments: &[ReplicaAssignment],
        manual: bool,
    ) -> Result<(), Error> {
        let mut replicas = assignments.iter().flat_map(|assignment| &assignment.replicas);
        let Some(inactive) = replicas.find(|id| !self.cluster.is_active(**id)) else {
            return Ok(());
        };
        let reason = format!(
            "Every replica of a mirrored topic must be active when it is created, but broker \
             {inactive} is fenced or in controlled shutdown."
        );
        Err(if manual { invalid(reason) } else { Error::InvalidReplicationFactor { reason } })
    }

    fn active(&self, replicas: &[NodeId]) -> Vec<NodeId> {
        replicas.iter().copied().filter(|id| self.cluster.is_active(*id)).collect()
    }
}

fn invalid(reason: String) -> Error {
    Error::InvalidReplicaAssignment { reason }
}
