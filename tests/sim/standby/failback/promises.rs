//! Compares what clients get from a cluster with the ledger, and looks at the standby's disks.

use std::collections::BTreeSet;

use protocol::ids::TopicPartition;
use storage::disk::Disk;

use super::applications::{COMPACTED, Clients, SHARE};
use super::story::Story;
use super::users::UNUSED;
use crate::harness::mirroring::site::{records, retry};
use crate::harness::simulation::log_directory;

impl Story {
    /// The values in the export files of all runs.
    fn exported(&self) -> BTreeSet<u64> {
        self.laptops.iter().flat_map(|laptop| laptop.exported()).collect()
    }

    /// Kafka's own records that an unused standby went on to mirror. No group was moved past them,
    /// so they needed no export.
    fn followed(&self) -> BTreeSet<u64> {
        let runs = self.laptops.iter().zip(&self.only_on_kafka_before);
        let following = runs.filter(|(laptop, _)| {
            laptop.has_shown(UNUSED)
                && !laptop.has_shown("1/4")
                && laptop.has_shown("follows Kafka again")
        });
        following.flat_map(|(_, values)| values).copied().collect()
    }

    /// The standby has every record once and in order, and the positions that belong to them.
    pub async fn check_standby(&mut self) {
        let given_up = &self.applications.ledger.expired & &self.exported();
        self.check("the standby", &self.standby.clone(), &given_up).await;
    }

    /// The same for Kafka. Its own records must be in a file, because groups may skip them.
    pub async fn check_kafka(&mut self) {
        let expired = self.applications.ledger.expired.clone();
        let values = self.check("Kafka", &self.kafka.clone(), &expired).await;
        let ledger = &self.applications.ledger;
        let excused = &(&self.exported() | &self.followed()) | &ledger.deleted;
        let unsaved = &(&values & &ledger.only_on_kafka) - &excused;
        assert!(unsaved.is_empty(), "these records of Kafka are in no export file: {unsaved:?}");
    }

    /// Returns all values that the cluster has.
    async fn check(
        &mut self,
        name: &str,
        clients: &Clients,
        given_up: &BTreeSet<u64>,
    ) -> BTreeSet<u64> {
        let mut values = BTreeSet::new();
        for id in self.applications.partitions() {
            let log = clients.records(&id).await;
            let end = clients.end(&id).await;
            let ledger = &mut self.applications.ledger;
            let mut faults: Vec<_> =
                ledger.check_records(&id, &log, given_up).err().into_iter().collect();
            faults.extend(ledger.check_offsets(&log).err());
            let mut positions = Vec::new();
            for group in ledger.groups(&id) {
                let position = clients.position(&id, group).await;
                faults.extend(ledger.check_position(&id, group, position, &log).err());
                faults.extend((position > end).then(|| format!("{group} is beyond the end")));
                positions.push((group, position));
            }
            self.note(&format!("{id} on {name}: {log:?}, end {end}, {positions:?}"));
            assert!(faults.is_empty(), "in {id} on {name}, {}", faults.join("; "));
            values.extend(log.into_values());
        }
        values
    }

    /// Kafka's topics have their own settings again, and the standby is ready for another loss.
    pub async fn check_restored(&mut self) {
        let image = self.pair.source.brokers()[0].host.image();
        for id in self.applications.partitions() {
            let settings = image.configs.topic_settings(id.topic.as_str());
            let keys = ["cleanup.policy", "min.cleanable.dirty.ratio", "segment.ms"];
            assert!(settings.keys().eq(keys), "{id} has {settings:?} on Kafka");
            assert_eq!(settings["cleanup.policy"] == "compact", id.topic.as_str() == COMPACTED);
        }
        // Without one of its nodes, the standby may have a problem of its own.
        self.pair.standby.cluster.heal().await;
        retry("the verdict READY", async || match self.command("status").await {
            status if status["verdict"] == "ready" => Ok(()),
            status => Err(status.to_string()),
        })
        .await;
    }

    /// Waits until the standby has Kafka's records, and the positions of Kafka's groups.
    pub async fn wait_for_copy(&self) {
        for id in self.applications.partitions() {
            let original = self.kafka.records(&id).await;
            retry("the copy", async || self.compare_ends_and_positions(&id).await).await;
            if id.topic.as_str() != COMPACTED {
                let ledger = &self.applications.ledger;
                let [mut original, mut copy] = [original, self.standby.records(&id).await];
                let start = self.standby.connection.log(&id).await.log_start().0;
                for log in [&mut original, &mut copy] {
                    log.retain(|offset, value| {
                        *offset >= start && !ledger.expired.contains(value)
                    });
                }
                assert_eq!(copy, original, "the standby's {id} differs from Kafka's");
            }
        }
    }

    async fn compare_ends_and_positions(&self, id: &TopicPartition) -> Result<(), String> {
        let copy = self.standby.connection.log(id).await;
        let end = self.kafka.end(id).await;
        if copy.high_watermark().0 != end {
            return Err(format!("{id} ends at {:?} instead of {end}", copy.high_watermark()));
        }
        let start = copy.log_start().max(self.kafka.connection.log(id).await.log_start()).0;
        for group in self.applications.ledger.groups(id) {
            if group == SHARE {
                continue;
            }
            let original = self.kafka.position(id, group).await.max(start);
            let copied = self.standby.position(id, group).await.max(start);
            if copied != original {
                return Err(format!("{group} is at {copied} of {id} instead of {original}"));
            }
        }
        Ok(())
    }

    /// Starts the node that was down. All replicas must become equal, and no other log may remain.
    pub async fn check_disks(&mut self) {
        self.pair.standby.cluster.heal().await;
        self.pair.standby.cluster.wait_for_full_isrs().await;
        for id in self.applications.partitions() {
            retry("equal replicas", async || self.compare_replicas(&id).await).await;
        }
        retry("the removal of other logs", async || match self.spare_directories() {
            spare if spare.is_empty() => Ok(()),
            spare => Err(format!("{spare:?}")),
        })
        .await;
    }

    async fn compare_replicas(&self, id: &TopicPartition) -> Result<(), String> {
        let leader = self.standby.connection.log(id).await;
        let (key, _) = self.standby.connection.leader(id).ok_or("no leader")?;
        for broker in self.pair.standby.brokers() {
            let node = broker.host.node_id();
            let log = broker.partitions.get(&key).and_then(|partition| partition.shared().view());
            let log = log.ok_or_else(|| format!("node {node} has no log of {id}"))?;
            let found = records(&log);
            let expected = records(&leader);
            // Each replica compacts at its own time.
            let is_equal = found == expected || id.topic.as_str() == COMPACTED;
            if !is_equal || log.log_end() != leader.log_end() {
                return Err(format!("node {node} has {found:?} in {id} instead of {expected:?}"));
            }
        }
        Ok(())
    }

    /// The directories on the standby's running nodes that are not just the log of a partition.
    pub fn spare_directories(&self) -> Vec<String> {
        let partitions = self.applications.partitions();
        let mut spare = Vec::new();
        for broker in self.pair.standby.brokers() {
            let node = broker.host.node_id();
            let disk = Disk::Memory(self.pair.standby.cluster.disk(node).clone());
            for entry in disk.list(&log_directory(node)).unwrap() {
                let is_internal = entry.name.starts_with("__");
                let is_live = partitions.iter().any(|id| id.to_string() == entry.name);
                let contents = disk.list(&log_directory(node).join(&entry.name));
                let holds_older_log = contents.iter().flatten().any(|inner| inner.is_dir);
                if entry.is_dir && (holds_older_log || !(is_internal || is_live)) {
                    spare.push(format!("{} on node {node}", entry.name));
                }
            }
        }
        spare
    }
}
