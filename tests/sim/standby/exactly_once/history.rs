//! What the application has attempted and was told, and the check of a cluster against that.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::TopicPartition;

use super::clusters::{COPIES, COUNTS, INPUTS, partitions, reader, wait_for_transactions};
use super::story::StoryEvent;
use crate::harness::clients::transactional_producer::Output;
use crate::harness::mirroring::clients::GROUP;
use crate::harness::mirroring::site::{Records, Site, TOPIC};

/// The value of an output. Its fields are groups of three decimal digits, for the sake of traces.
#[derive(Clone, Copy)]
pub struct Value {
    pub transaction: u64,
    /// 0 in a copy.
    pub count: u64,
    pub input: u64,
}

impl Value {
    pub fn decode(value: u64) -> Value {
        Value {
            transaction: value / 1_000_000,
            count: value / 1_000 % 1_000,
            input: value % 1_000,
        }
    }

    pub fn encode(self) -> u64 {
        self.transaction * 1_000_000 + self.count * 1_000 + self.input
    }
}

/// How far the commit of a transaction has come, as its producer sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Commit {
    #[default]
    NotRequested,
    Requested,
    Acknowledged,
}

#[derive(Debug, Default)]
pub struct Transaction {
    pub outputs: Vec<Output>,
    pub commit: Commit,
}

#[derive(Default)]
pub struct History {
    /// By number.
    pub transactions: BTreeMap<u64, Transaction>,
    pub events: BTreeSet<StoryEvent>,
}

/// What consumers get from a cluster on which no application runs.
pub struct Contents {
    pub records: BTreeMap<TopicPartition, Records>,
    pub offsets: BTreeMap<TopicPartition, i64>,
}

impl Contents {
    /// Fails if a transaction is stuck in a coordinator, a partition or the group.
    pub async fn of(site: &Site) -> Contents {
        wait_for_transactions(site).await;
        let reader = reader(site);
        let mut contents = Contents { records: BTreeMap::new(), offsets: BTreeMap::new() };
        for output in partitions(&[COPIES, COUNTS]) {
            contents.records.insert(output.clone(), reader.read_all(&output).await);
        }
        for input in partitions(&[TOPIC, COPIES]) {
            contents.offsets.insert(input.clone(), reader.stable_offset(GROUP, &input).await);
        }
        contents
    }

    pub fn has(&self, target: &TopicPartition, value: u64) -> bool {
        self.records[target].values().any(|found| *found == value)
    }

    /// Each transaction is whole or absent, as far as its producer knows which.
    pub fn check_transactions(&self, history: &History) {
        for transaction in history.transactions.values() {
            let outputs = &transaction.outputs;
            let found =
                outputs.iter().filter(|output| self.has(&output.target, output.value)).count();
            assert!(found == 0 || found == outputs.len(), "torn: {transaction:?}");
            match transaction.commit {
                Commit::NotRequested => assert_eq!(found, 0, "never committed: {transaction:?}"),
                Commit::Requested => {}
                Commit::Acknowledged => assert_eq!(found, outputs.len(), "lost: {transaction:?}"),
            }
        }
    }

    /// Exactly the records below the group's offsets have one output each, and counts are exact.
    pub fn check_outputs(&self) {
        let copies = partitions(&[COPIES]);
        let mut consumed = Vec::new();
        for (input, first) in partitions(&[TOPIC]).iter().zip([0, INPUTS]) {
            consumed.extend(first..first + self.offsets[input].unsigned_abs());
        }
        let copied = inputs_of(copies.iter().flat_map(|target| self.records[target].values()));
        assert_eq!(copied, consumed, "the copies differ from the consumed inputs");
        for (input, output) in copies.iter().zip(partitions(&[COUNTS])) {
            let consumed =
                self.records[input].range(..self.offsets[input]).map(|(_, value)| value);
            let counts = &self.records[&output];
            assert_eq!(inputs_of(counts.values()), inputs_of(consumed), "counted in {output}");
            for (value, expected) in counts.values().zip(1..) {
                assert_eq!(Value::decode(*value).count, expected, "a wrong count in {counts:?}");
            }
        }
    }
}

/// The inputs that these outputs stem from, sorted.
fn inputs_of<'a>(values: impl Iterator<Item = &'a u64>) -> Vec<u64> {
    let mut inputs: Vec<_> = values.map(|value| Value::decode(*value).input).collect();
    inputs.sort_unstable();
    inputs
}
