//! What the applications have written and read, and what a cluster therefore owes them. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TopicPartition;

use crate::harness::mirroring::site::Records;

/// A committed record. Its value is unique in the story.
#[derive(Debug)]
pub struct Entry {
    pub value: u64,
    /// Set in a compacted topic, where a later record with this key may replace it.
    pub key: Option<u64>,
}

/// What one group has read in one partition.
#[derive(Default)]
struct Progress {
    read: BTreeSet<u64>,
    /// Those of the values that the group must never get again.
    settled: BTreeSet<u64>,
}

#[derive(Default)]
pub struct Ledger {
    /// The records that the standby has acknowledged or copied, in its order.
    pub promised: BTreeMap<TopicPartition, Vec<Entry>>,
    /// Written to Kafka while it was not mirrored. They may appear once, and groups may skip them.
    pub only_on_kafka: BTreeSet<u64>,
    /// Both clusters have stored them, so they may take Kafka's place in the order.
    pub retried: BTreeSet<u64>,
    /// Deleted on the standby.
    pub deleted: BTreeSet<u64>,
    /// Deleted on Kafka. The standby may give them up only after they were saved to a file.
    pub expired: BTreeSet<u64>,
    /// Groups whose next records the standby has deleted. A later failback may take them back to
    /// those records on Kafka, with a warning.
    pub held_back: BTreeSet<(TopicPartition, &'static str)>,
    /// The offset of each value, for as long as no record may move.
    pub offsets: Option<BTreeMap<u64, i64>>,
    progress: BTreeMap<(TopicPartition, &'static str), Progress>,
}

impl Ledger {
    /// Notes a commit. A group that `is_exact` must never get these values again.
    pub fn note_read(
        &mut self,
        id: &TopicPartition,
        group: &'static str,
        values: &[u64],
        is_exact: bool,
    ) {
        let progress = self.progress.entry((id.clone(), group)).or_default();
        progress.read.extend(values);
        if is_exact {
            progress.settled.extend(values);
        }
    }

    /// The groups that have committed in a partition.
    pub fn groups(&self, id: &TopicPartition) -> Vec<&'static str> {
        self.progress.keys().filter(|(other, _)| other == id).map(|(_, group)| *group).collect()
    }

    /// Checks that a log has each promised record once and in order, and nothing else. Those in
    /// `given_up` may be missing.
    pub fn check_records(
        &self,
        id: &TopicPartition,
        log: &Records,
        given_up: &BTreeSet<u64>,
    ) -> Result<(), String> {
        let promised = &self.promised[id];
        let mut found = BTreeSet::new();
        let mut previous = None;
        for value in log.values() {
            if !found.insert(*value) {
                return Err(format!("{value} is doubled"));
            }
            let place = promised.iter().position(|entry| entry.value == *value);
            if place.is_none() && !self.only_on_kafka.contains(value) {
                return Err(format!("{value} was never committed"));
            }
            if place.is_some()
                && !self.retried.contains(value)
                && place < std::mem::replace(&mut previous, place)
            {
                return Err(format!("{value} is out of order"));
            }
        }
        for (place, Entry { value, key }) in promised.iter().enumerate() {
            let is_replaced =
                key.is_some() && promised[place + 1..].iter().any(|later| later.key == *key);
            let is_excused = self.deleted.contains(value) || given_up.contains(value);
            if !found.contains(value) && !is_replaced && !is_excused {
                return Err(format!("{value} is lost"));
            }
        }
        Ok(())
    }

    /// Checks that each record still has the offset at which it was first seen.
    pub fn check_offsets(&mut self, log: &Records) -> Result<(), String> {
        let Some(offsets) = &mut self.offsets else { return Ok(()) };
        for (offset, value) in log {
            let first = offsets.entry(*value).or_insert(*offset);
            if first != offset {
                return Err(format!("{value} has moved from offset {first} to {offset}"));
            }
        }
        Ok(())
    }

    /// Checks that a group which resumes at `position` neither skips nor repeats a record.
    pub fn check_position(
        &mut self,
        id: &TopicPartition,
        group: &'static str,
        position: i64,
        log: &Records,
    ) -> Result<(), String> {
        let progress = self.progress.entry((id.clone(), group)).or_default();
        let promised = &self.promised[id];
        for (_, value) in log.range(..position) {
            let excuses = [&progress.read, &self.only_on_kafka, &self.deleted, &self.expired];
            // Compaction may have removed it on the cluster where the group has passed it.
            let mut from_here = promised.iter().skip_while(|entry| entry.value != *value);
            let key = from_here.next().and_then(|entry| entry.key);
            let is_replaced = key.is_some() && from_here.any(|later| later.key == key);
            if !is_replaced && !excuses.iter().any(|values| values.contains(value)) {
                return Err(format!("{group} skips {value}: it is at {position}"));
            }
        }
        let mut has_gone_back = self.held_back.contains(&(id.clone(), group));
        for (_, value) in log.range(position..) {
            // To get a retried record that Kafka has stored earlier, a group must go back to it.
            has_gone_back |= self.retried.contains(value) && !progress.read.contains(value);
            if progress.settled.remove(value) && !has_gone_back {
                return Err(format!("{group} reads {value} again: it is at {position}"));
            }
        }
        Ok(())
    }
}
