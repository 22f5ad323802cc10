//! What must be true as soon as a command has succeeded, however often it was killed before.

use std::collections::BTreeSet;

use config::Properties;
use mirror::MirroringState;
use mirror::bootstrap::BootstrapTarget;
use operations::rows::PartitionRow;
use operations::stop::INCLUDE;
use standby::settings::StoredSettings;

use super::round_trip::{Access, BOOTSTRAP_PORT, RoundTrip};
use crate::harness::mirroring::clients::GROUPS;
use crate::harness::mirroring::pair::Pair;
use crate::harness::mirroring::workload::{group_offsets, settled_records};

/// The name that `create` gives to the mirror.
const MIRROR: &str = "main";

impl RoundTrip<'_> {
    pub async fn rows(&self) -> Vec<PartitionRow> {
        self.tool.standby().describe(Some(MIRROR)).await.unwrap()
    }

    /// The mirror's settings that have a value.
    pub async fn stored_settings(&self) -> Properties {
        let stored = StoredSettings::of(&self.tool.standby(), MIRROR).await.unwrap();
        stored.readable().into_iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    /// A new standby has the safe settings, and those of the operator's options.
    pub fn check_new_settings(&self, settings: &Properties, pattern: &str) {
        let mut expected: Vec<(&str, &str)> = config::standby::recommended_settings().collect();
        expected.extend([(INCLUDE, pattern), (config::QUOTAS_INCLUDE, ".*")]);
        expected.extend(match self.access {
            Access::Direct => None,
            Access::BootstrapPort => Some((config::BOOTSTRAP_PORT, BOOTSTRAP_PORT)),
            Access::Forwarding => Some((config::standby::MIRROR_WRITES, "forward")),
        });
        for (key, value) in expected {
            assert_eq!(settings.get(key).map(String::as_str), Some(value), "{key}");
        }
    }

    /// Exactly these topics are mirrored, and the bootstrap port leads to Kafka.
    pub async fn check_following(&self, topics: &[&str]) {
        let rows = self.rows().await;
        let mirrored: BTreeSet<_> = rows.iter().map(|row| row.topic.as_str()).collect();
        assert_eq!(mirrored, topics.iter().copied().collect());
        assert!(rows.iter().all(|row| row.mirror_status.stopped_patterns.is_empty()));
        self.check_rows(&rows, MirroringState::Mirroring, BootstrapTarget::Source);
    }

    /// The standby is in charge, with all that was written and read while Kafka was mirrored.
    pub async fn check_failed_over(&self) {
        self.check_rows(&self.rows().await, MirroringState::Stopped, BootstrapTarget::Destination);
        for partition in self.pair.partitions() {
            self.mirrored.check(partition, &settled_records(&self.pair.standby, partition).await);
        }
        self.check_copied_groups().await;
        let settings = self.stored_settings().await;
        assert_eq!(settings.get(INCLUDE), None, "no more topics are discovered");
        assert_eq!(self.tool.standby().stopped_patterns(MIRROR).await.unwrap(), [".*"]);
    }

    fn check_rows(&self, rows: &[PartitionRow], state: MirroringState, port: BootstrapTarget) {
        let port = (self.access == Access::BootstrapPort).then_some(port);
        for row in rows {
            assert_eq!(row.state, state.into(), "the state of {}", row.topic);
            assert_eq!(row.mirror_status.bootstrap.as_ref().map(|found| found.leads_to), port);
        }
    }

    /// The standby has Kafka's records and the positions of its groups.
    pub async fn check_copy(&self) {
        for partition in self.pair.partitions() {
            let original = settled_records(&self.pair.source, partition).await;
            let mut copy = settled_records(&self.pair.standby, partition).await;
            copy.retain(|_, value| !self.deleted.contains(value));
            assert_eq!(copy, original, "the copy of partition {partition}");
        }
        self.check_copied_groups().await;
    }

    async fn check_copied_groups(&self) {
        let Pair { source, standby, .. } = self.pair;
        let copied = group_offsets(standby, self.pair.partitions()).await;
        let original = group_offsets(source, self.pair.partitions()).await;
        assert_eq!(copied, original, "the offsets of groups on the standby and on Kafka");
    }

    /// Kafka has each acknowledged record once and in order, and each group resumes at its first
    /// unread record. What a group skips, and what neither cluster has, is in an export file.
    pub async fn check_kafka(&self) {
        let Pair { source: kafka, standby, .. } = self.pair;
        let workloads = [&self.mirrored, &self.only_on_kafka, &self.on_standby, &self.returned];
        let exported: BTreeSet<_> =
            self.laptops.iter().flat_map(|laptop| laptop.exported()).collect();
        for partition in self.pair.partitions() {
            let log = settled_records(kafka, partition).await;
            let acknowledged = workloads.iter().flat_map(|work| work.acknowledged(partition));
            let (deleted, expected): (Vec<u64>, Vec<u64>) =
                acknowledged.partition(|value| self.deleted.contains(value));
            assert_eq!(log.values().copied().collect::<Vec<_>>(), expected, "Kafka's records");
            let copy = settled_records(standby, partition).await;
            let discarded =
                deleted.into_iter().filter(|value| !copy.values().any(|kept| kept == value));
            for value in discarded.chain(self.only_on_kafka.acknowledged(partition)) {
                assert!(exported.contains(&value), "{value} is in no export file");
            }
            let (_, view) = kafka.leader(partition).await;
            for group in GROUPS {
                let position = kafka.committed_by(group, partition).await.unwrap();
                assert!(position <= view.log_end().0, "{group} is beyond the end: {position}");
                for (&offset, &value) in
                    log.iter().filter(|(_, value)| !self.only_on_kafka.owns(**value))
                {
                    let is_read = workloads.iter().any(|work| work.has_consumed(group, value));
                    assert_eq!(offset < position, is_read, "{group} is at {position} of {log:?}");
                }
            }
        }
    }
}
