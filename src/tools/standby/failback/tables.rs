//! The tables of a failback: what it copies of each topic, and which offsets change.

use protocol::ids::TopicPartition;
use standby::backfill::{MappedRange, PartitionReport, Report};
use wording::failback::MAPPING_ADVICE;

use crate::layout::{columns, fit};
use crate::terminal_width;

const HEADER: [&str; 6] = ["TOPIC", "RECORDS", "BYTES", "FILLERS", "ONLY-ON-KAFKA", "OFFSETS"];
const MAPPING_HEADER: [&str; 3] = ["PARTITION", "POSITION-ON-STANDBY", "POSITION-ON-KAFKA"];

/// A row for each topic.
pub fn topics(report: &Report) -> String {
    let topics = report.partitions.chunk_by(|previous, next| previous.id.topic == next.id.topic);
    columns(HEADER, &Vec::from_iter(topics.map(topic_row)), &[0], terminal_width())
}

fn topic_row(partitions: &[PartitionReport]) -> [String; 6] {
    let totals = || partitions.iter().map(|partition| partition.totals);
    let offsets = if partitions.iter().any(|partition| partition.shift.is_some()) {
        "shifted"
    } else if partitions.iter().all(|partition| partition.has_equal_offsets) {
        "equal"
    } else {
        "ends differ"
    };
    [
        partitions[0].id.topic.to_string(),
        totals().map(|totals| totals.records).sum::<usize>().to_string(),
        totals().map(|totals| totals.bytes).sum::<usize>().to_string(),
        totals().map(|totals| totals.fillers).sum::<i64>().to_string(),
        totals().map(|totals| totals.only_at_source).sum::<u64>().to_string(),
        offsets.to_owned(),
    ]
}

/// A row for each range of offsets that change, below an explanation.
pub fn mapping(mapping: &[(&TopicPartition, MappedRange)]) -> String {
    let span = |first: i64, last: i64| {
        if first == last { first.to_string() } else { format!("{first} to {last}") }
    };
    let rows = mapping.iter().map(|(id, range)| {
        [
            id.to_string(),
            span(range.first, range.last),
            span(range.source_first, range.source_last),
        ]
    });
    let table = columns(MAPPING_HEADER, &Vec::from_iter(rows), &[0], terminal_width());
    format!("\n{}{table}", fit(MAPPING_ADVICE, terminal_width()))
}
