//! The details of a backfill that `standby failback --json` prints.

use protocol::ids::TopicPartition;
use serde_json::{Value, json};
use standby::backfill::{
    BackfillGroup, BackfillReport, Cost, MappedRange, OffsetConflict, PartitionReport, Shift,
};
use standby::failback::FailbackPlan;
use standby::failback::options::FailbackOptions;

use crate::dialog::Dialog;

/// Sets the fields that describe the plan.
pub fn set_preview(dialog: &Dialog, preview: &BackfillReport) {
    dialog.set("recordsToCopy", preview.records());
    dialog.set("recordsOnlyOnKafka", preview.records_only_at_source());
    let conflicts = preview.offset_conflicts.iter().map(conflict_json);
    dialog.set("offsetConflicts", conflicts.collect::<Vec<_>>());
    set_details(dialog, preview);
}

/// Sets the fields that describe what Kafka has lost.
pub fn set_plan(dialog: &Dialog, plan: &FailbackPlan, options: &FailbackOptions) {
    dialog.set("standbyUnused", plan.is_standby_unused);
    dialog.set("lostTopics", plan.lost_topics.clone());
    dialog.set("shiftedTopics", plan.preview.shifted_topics());
    dialog.set("topicsWithFewReplicas", plan.creation.topics_with_few_replicas());
    dialog.set("bytesToCopy", plan.preview.bytes());
    dialog.set("diskBytesNeeded", plan.space_needed);
    dialog.set("estimatedSeconds", plan.preview.duration_estimate(options.rate_mb).as_secs());
    if let Some(rebinding) = &plan.rebinding {
        dialog.set("oldClusterId", rebinding.old_cluster_id.clone());
        dialog.set("clusterId", rebinding.cluster_id.clone());
        dialog.set("newAddress", rebinding.address.clone());
    }
    if let Some(access) = &plan.access {
        dialog.set("aclsToRestore", access.acls_to_create(options).len());
        dialog.set("usersToCreate", access.users.clone());
    }
}

/// Sets the fields that describe the result, some of which replace those of the plan.
pub fn set_result(dialog: &Dialog, report: &BackfillReport) {
    dialog.set("recordsCopied", report.records());
    dialog.set("groupsMoved", report.groups_moved());
    dialog.set("recordsExported", report.records_exported);
    set_details(dialog, report);
}

fn set_details(dialog: &Dialog, report: &BackfillReport) {
    let mut partitions = report.partitions.iter();
    dialog.set("readOnly", partitions.any(|partition| partition.phase.is_read_only()));
    dialog.set("partitions", report.partitions.iter().map(partition_json).collect::<Vec<_>>());
    dialog.set("groups", report.groups.iter().map(group_json).collect::<Vec<_>>());
    let mapping = report.mapping().into_iter().map(|(id, range)| mapping_json(id, &range));
    dialog.set("offsetMapping", mapping.collect::<Vec<_>>());
    dialog.set("notes", json!(report.notes()));
}

fn partition_json(partition: &PartitionReport) -> Value {
    let PartitionReport { id, totals, .. } = partition;
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "records": totals.records,
        "bytes": totals.bytes,
        "fillers": totals.fillers,
        "recordsOnlyAtSource": totals.only_at_source,
        "recordsAbortedAtSource": totals.stranded,
        "recordsRetried": partition.retries_left_out,
        "offsetsEqual": partition.has_equal_offsets,
        "shiftReason": partition.shift.map(shift_code),
        "endOffset": partition.end_offset,
        "sourceEndOffset": partition.source_end_offset,
    })
}

fn group_json(group: &BackfillGroup) -> Value {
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
    let offsets: Vec<_> = offsets.collect();
    json!({"group": group.id, "moved": !group.moved.is_empty(), "offsets": offsets})
}

fn mapping_json(id: &TopicPartition, range: &MappedRange) -> Value {
    json!({
        "topic": id.topic.as_str(),
        "partition": id.partition.0,
        "first": range.first,
        "last": range.last,
        "sourceFirst": range.source_first,
        "sourceLast": range.source_last,
    })
}

fn conflict_json(conflict: &OffsetConflict) -> Value {
    let cost = |Cost { repeated, skipped }| json!({"repeated": repeated, "skipped": skipped});
    json!({
        "group": conflict.group,
        "topic": conflict.partition.topic.as_str(),
        "partition": conflict.partition.partition.0,
        "offset": conflict.on_standby,
        "sourceOffset": conflict.at_source,
        "foreseen": conflict.is_foreseen,
        "kafka": cost(conflict.with_source_offset),
        "standby": cost(conflict.with_standby_offset),
    })
}

fn shift_code(shift: Shift) -> &'static str {
    match shift {
        Shift::Occupied => "occupied",
        Shift::NoPermission => "missing-permission",
        Shift::LargeGaps => "large-gaps",
        Shift::Requested => "requested",
        Shift::Stranded => "committed-only-on-standby",
    }
}
