//! The items of the lists that `--push-back --json` prints.

use client::mirrors::push_back::{Group, MappedRange, PartitionReport};
use protocol::ids::TopicPartition;
use serde_json::{Value, json};

use super::reasons::shift_reason;

pub fn partition_json(partition: &PartitionReport) -> Value {
    let PartitionReport { id, totals, .. } = partition;
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "records": totals.records,
        "bytes": totals.bytes,
        "fillers": totals.fillers,
        "recordsOnlyAtSource": totals.only_at_source,
        "recordsAbortedAtSource": totals.stranded,
        "offsetsEqual": partition.has_equal_offsets,
        "shiftReason": partition.shift.map(shift_reason),
        "endOffset": partition.end_offset,
        "sourceEndOffset": partition.source_end_offset,
    })
}

pub fn group_json(group: &Group) -> Value {
    let offsets = group.commits.iter().map(|(id, commit)| {
        let placement = group.placements.get(id);
        let moved = group.moved.get(id);
        json!({
            "topic": id.topic.as_str(),
            "partition": id.partition.0,
            "offset": commit.offset,
            "sourceOffset": moved.map(|commit| commit.offset),
            "recordsUnavailable": placement.map(|placement| placement.unavailable),
            "heldBackFrom": moved.and(placement).and_then(|placement| placement.held_back_from),
        })
    });
    let offsets = Vec::from_iter(offsets);
    json!({"group": group.id, "moved": !group.moved.is_empty(), "offsets": offsets})
}

pub fn mapping_json(id: &TopicPartition, range: &MappedRange) -> Value {
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "first": range.first,
        "last": range.last,
        "sourceFirst": range.source_first,
        "sourceLast": range.source_last,
    })
}
