//! The records in the input topics that the test has not written, such as a load generator's.

use std::collections::{BTreeMap, BTreeSet};

use chaos_api::RequestEntry;
use client::admin::offsets::OffsetMap;
use protocol::ids::TopicPartition;

use super::History;
use super::requests::{is_write, partition_of};
use crate::ids::Number;
use crate::plan::TestPlan;

/// How many client ids are kept for the report.
const CLIENTS_MAX: usize = 3;

#[derive(Debug, Default)]
pub struct ForeignRecords {
    /// How many each topic has got.
    pub counts: BTreeMap<String, i64>,
    pub clients: BTreeSet<String>,
    /// Such records also arrived during the round without faults.
    pub are_usual: bool,
    /// In each partition of the current cluster, the offset that follows the last one.
    pub(super) ends: OffsetMap,
    pub(super) last_ms: f64,
}

impl ForeignRecords {
    /// Counts what a request has written to the input. The test's own requests are not recorded.
    pub(super) fn learn_from(&mut self, request: &RequestEntry, plan: &TestPlan) {
        if !is_write(request) {
            return;
        }
        for entry in request.partitions.iter().filter(|entry| plan.is_input(&entry.topic)) {
            let offsets = entry.offsets();
            let Some(partition) = partition_of(entry).filter(|_| !offsets.is_empty()) else {
                continue;
            };
            let end = self.ends.entry(partition).or_default();
            *end = offsets.end.max(*end);
            *self.counts.entry(entry.topic.clone()).or_default() += offsets.end - offsets.start;
            self.last_ms = request.time_ms;
            if self.clients.len() < CLIENTS_MAX {
                self.clients.insert(request.client_id.clone());
            }
        }
    }
}

/// Whether a request only writes to the input, and so says nothing about the application.
pub fn is_foreign_write(request: &RequestEntry, plan: &TestPlan) -> bool {
    let is_only_input =
        |topic: &String| plan.is_input(topic) && !plan.output_topics().contains(topic);
    is_write(request)
        && !request.partitions.is_empty()
        && request.partitions.iter().all(|entry| is_only_input(&entry.topic))
}

impl History {
    /// Whether the application had left all foreign records behind before it got this record.
    pub fn has_passed_foreign_before(&self, record: Number) -> bool {
        let mut ends = self.foreign.ends.iter();
        ends.all(|(partition, end)| self.has_passed_before(record, partition, *end))
    }

    fn has_passed_before(&self, record: Number, partition: &TopicPartition, end: i64) -> bool {
        let earlier = &self.inputs[..record];
        match earlier.iter().rposition(|input| input.topic_partition == *partition) {
            Some(last) => earlier[last].offset >= Some(end) && self.is_passed(last),
            // The keys of the samples may all belong to other partitions.
            None => {
                self.commits.get(partition) >= Some(&end)
                    && earlier.last().is_some_and(|last| last.offered_ms > self.foreign.last_ms)
            }
        }
    }
}
