//! The applications on one site during a drain or a backfill. They write plain batches and
//! transactions, read in two groups, and remember all that was acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use actors::runtime::entropy::Entropy;
use protocol::batch::BatchBuilder;
use protocol::control::TransactionEnd;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TopicPartition};
use tokio::time::sleep;

use super::any_topic::ReadOnly;
use super::clients::GROUPS;
use super::pair::Pair;
use super::site::{Records, Site, TOPIC, retry};
use super::site_client::{SiteClient, SiteProducer};
use crate::harness::clients::transactional_producer::Output;

/// Each workload counts its values up from a multiple of this.
const VALUES: u64 = 1_000_000;

/// The state of the applications, and their history.
pub struct Workload {
    random: Entropy,
    partitions: Range<i32>,
    number: u64,
    next_value: u64,
    /// The next sequence of the idempotent producer in each partition.
    sequences: BTreeMap<i32, i32>,
    /// Started on first use.
    producer: Option<SiteProducer>,
    /// The partition of each value in the open transaction.
    uncommitted: BTreeMap<u64, i32>,
    /// The partition of each value that consumers must get.
    acknowledged: BTreeMap<u64, i32>,
    /// The values that each group has read.
    consumed: BTreeMap<&'static str, BTreeSet<u64>>,
}

impl Workload {
    /// The workloads of one story need different numbers, from 1 up.
    pub fn new(pair: &Pair, number: u64) -> Workload {
        Workload {
            random: pair.random.clone(),
            partitions: pair.partitions(),
            number,
            next_value: number * VALUES,
            sequences: BTreeMap::new(),
            producer: None,
            uncommitted: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            consumed: BTreeMap::new(),
        }
    }

    /// Whether this workload is the one that writes such a value.
    pub fn owns(&self, value: u64) -> bool {
        value / VALUES == self.number
    }

    /// The values that consumers must get from a partition, in order.
    pub fn acknowledged(&self, partition: i32) -> Vec<u64> {
        let own = self.acknowledged.iter().filter(|(_, index)| **index == partition);
        own.map(|(value, _)| *value).collect()
    }

    /// Whether a group has read a value, and committed an offset after it.
    pub fn has_consumed(&self, group: &str, value: u64) -> bool {
        self.consumed.get(group).is_some_and(|values| values.contains(&value))
    }

    /// Checks that a log has each of this workload's acknowledged values once and in order.
    pub fn check(&self, partition: i32, log: &Records) {
        let own: Vec<_> = log.values().copied().filter(|value| self.owns(*value)).collect();
        assert_eq!(own, self.acknowledged(partition), "lost, doubled or reordered in {log:?}");
    }

    /// Takes up to `steps_max` steps, each after a pause of up to `pause_max`. A step writes a
    /// batch or a transaction, and may let a group read.
    pub async fn run(
        &mut self,
        site: &Site,
        steps_max: u64,
        pause_max: Duration,
    ) -> Result<(), ReadOnly> {
        for _ in 0..self.below(steps_max + 1) {
            sleep(pause_max * u32::try_from(self.below(100)).unwrap() / 100).await;
            if self.below(5) < 2 {
                self.begin_transaction(site).await?;
                self.end_transaction(site).await;
            } else {
                self.write_batch(site).await?;
            }
            for group in GROUPS {
                if self.below(3) == 0 {
                    self.consume(site, group).await;
                }
            }
        }
        Ok(())
    }

    /// Writes an idempotent batch of a few records.
    pub async fn write_batch(&mut self, site: &Site) -> Result<(), ReadOnly> {
        let partition = self.pick(self.partitions.clone());
        let count = self.pick(1..4);
        let values: Vec<_> = (0..count).map(|_| self.new_value()).collect();
        // Neither cluster hands out this id during a story.
        let id = ProducerId((self.number * VALUES).cast_signed());
        let sequence = self.sequences.entry(partition).or_default();
        let batch = BatchBuilder::new().producer(id, ProducerEpoch(0), Sequence(*sequence));
        site.write(&TopicPartition::new(TOPIC, partition), batch, &values).await?;
        *sequence += count;
        self.acknowledged.extend(values.into_iter().map(|value| (value, partition)));
        Ok(())
    }

    /// The producer of the transactions.
    pub async fn producer(&mut self, site: &Site) -> &mut SiteProducer {
        if self.producer.is_none() {
            self.producer = Some(SiteProducer::start(SiteClient::of(site)).await);
        }
        self.producer.as_mut().unwrap()
    }

    /// Writes a few records in a transaction, and leaves it open. Aborts it if one is refused.
    pub async fn begin_transaction(&mut self, site: &Site) -> Result<(), ReadOnly> {
        for _ in 0..=self.below(3) {
            let partition = self.pick(self.partitions.clone());
            let value = self.new_value();
            let producer = self.producer(site).await;
            let output = Output::without_key(TopicPartition::new(TOPIC, partition), value);
            if producer.send(&[output]).await.is_err() {
                producer.end(TransactionEnd::Abort).await.unwrap();
                self.uncommitted.clear();
                return Err(ReadOnly);
            }
            self.uncommitted.insert(value, partition);
        }
        Ok(())
    }

    /// Commits the open transaction, or sometimes aborts it.
    pub async fn end_transaction(&mut self, site: &Site) {
        let end = if self.below(3) == 0 { TransactionEnd::Abort } else { TransactionEnd::Commit };
        self.producer(site).await.end(end).await.unwrap();
        let values = std::mem::take(&mut self.uncommitted);
        if end == TransactionEnd::Commit {
            self.acknowledged.extend(values);
        }
    }

    /// Lets a group read some or all of its next records in one partition, and commit.
    pub async fn consume(&mut self, site: &Site, group: &'static str) {
        let partition = self.pick(self.partitions.clone());
        let from = site.committed_by(group, partition).await.unwrap();
        let end = site.leader(partition).await.1.last_stable_offset().0.max(from);
        let to = if self.below(3) == 0 { end } else { self.pick(from..=end) };
        let visible = site.visible_records(&TopicPartition::new(TOPIC, partition));
        let values = visible.range(from..to).map(|(_, value)| *value);
        self.consumed.entry(group).or_default().extend(values);
        site.commit_for(group, partition, to).await;
        site.cluster.trace.note(&format!("{group} reads {from}..{to} of partition {partition}"));
    }

    fn new_value(&mut self) -> u64 {
        self.next_value += 1;
        self.next_value
    }

    fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn pick<T>(&self, choices: impl Iterator<Item = T> + Clone) -> T {
        choices.cycle().nth(usize::try_from(self.below(120)).unwrap()).unwrap()
    }
}

/// Waits until each transaction in a partition has its marker, and returns its visible records.
pub async fn settled_records(site: &Site, partition: i32) -> Records {
    retry("the last markers", async || {
        let (_, log) = site.leader(partition).await;
        if log.last_stable_offset() == log.log_end() { Ok(()) } else { Err(format!("{log:?}")) }
    })
    .await;
    site.visible_records(&TopicPartition::new(TOPIC, partition))
}

/// The offsets of all groups in these partitions.
pub async fn group_offsets(site: &Site, partitions: Range<i32>) -> Vec<Option<i64>> {
    let mut offsets = Vec::new();
    for partition in partitions {
        for group in GROUPS {
            offsets.push(site.committed_by(group, partition).await);
        }
    }
    offsets
}
