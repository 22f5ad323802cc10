//! The notes and warnings below the summary of a failback.

use std::collections::BTreeMap;

use client::mirrors::backfill::{
    BlockedGroups, Group, PartitionReport, Report, TopicReport, Warning,
};
use client::text::plural;
use mirror::problem::quote;

use super::phrases::{blocked_groups_text, open_transaction_advice, shift_reason, short_list};

/// All notes, in the order in which they are printed.
pub fn all(report: &Report) -> Vec<String> {
    let Report { partitions, topics, groups, warnings, .. } = report;
    let mut notes = Vec::from_iter(stranded_note(partitions));
    for (remark, names) in by_remark(partitions, partition_remarks, |partition| &partition.id) {
        notes.push(format!("{}: {remark}", short_list(names)));
    }
    for (remark, names) in by_remark(topics, topic_remarks, |topic| &topic.name) {
        notes.push(format!("{}: {remark}", short_list(names)));
    }
    for (remark, names) in by_remark(groups, group_remarks, |group| &group.id) {
        notes.push(format!("These groups {remark}: {}.", short_list(names)));
    }
    notes.extend(groups.iter().filter_map(unavailable_note));
    notes.extend(groups.iter().filter_map(held_back_note));
    notes.extend(groups.iter().filter_map(set_back_note));
    for blocked in BlockedGroups::among(groups) {
        notes.push(format!(
            "This command does not copy consumer offsets to Kafka for {}.",
            blocked_groups_text(&blocked)
        ));
    }
    notes.extend(warnings.iter().map(warning_text));
    notes
}

/// Explains why records from before the failover are backfilled.
pub(super) fn stranded_note(partitions: &[PartitionReport]) -> Option<String> {
    let affected = partitions.iter().filter(|partition| partition.totals.stranded > 0);
    let count: usize = partitions.iter().map(|partition| partition.totals.stranded).sum();
    (count > 0).then(|| {
        format!(
            "Some transactions are committed on the standby, but not on Kafka. The records of \
             those transactions are written to Kafka again, followed by the standby's newer \
             records. This affects {} in {}. The uncommitted copies stay on Kafka, so \
             read_uncommitted consumers can see those records twice.",
            plural(count, "record"),
            short_list(affected.map(|partition| &partition.id))
        )
    })
}

/// For each remark, the names of the items to which it applies.
fn by_remark<Item, Name>(
    items: &[Item],
    remarks: fn(&Item) -> Vec<String>,
    name: fn(&Item) -> &Name,
) -> BTreeMap<String, Vec<&Name>> {
    let mut names: BTreeMap<String, Vec<&Name>> = BTreeMap::new();
    for item in items {
        for remark in remarks(item) {
            names.entry(remark).or_default().push(name(item));
        }
    }
    names
}

fn partition_remarks(partition: &PartitionReport) -> Vec<String> {
    let totals = &partition.totals;
    let mut remarks = Vec::new();
    let mut remark = |text: &str| remarks.push(text.to_owned());
    if let Some(reason) = partition.shift.map(shift_reason) {
        remark(&format!(
            "offsets shift, because {reason}. The offsets of groups are translated, but not the \
             offsets that applications store elsewhere."
        ));
    }
    if totals.only_at_source > 0 {
        remark(
            "the records that only Kafka has stay there. A consumer group skips those records, \
             unless it still has older records to read.",
        );
    }
    if partition.source_lost_mirrored_records && totals.records > 0 {
        remark("Kafka has lost records that were mirrored. Those records are backfilled too.");
    }
    if totals.only_at_source > 0 && partition.is_compacted {
        remark(
            "an application that restores its state from this compacted topic also reads the \
             records that only Kafka has. The application keeps those records' values, unless \
             the same key was written again on the standby.",
        );
    }
    if partition.offsets_expired > 0 {
        remark("some offsets were deleted on the standby before they were backfilled.");
    }
    remarks
}

fn topic_remarks(topic: &TopicReport) -> Vec<String> {
    let mut remarks = Vec::new();
    let mut remark = |text: &str| remarks.push(text.to_owned());
    if !topic.different_settings.is_empty() {
        let keys = topic.different_settings.join(", ");
        remark(&format!("Kafka has other values for {keys}, which apply there."));
    }
    if topic.has_append_time {
        remark("records get new timestamps on Kafka (LogAppendTime).");
    }
    if topic.destination_partitions > topic.partitions_at_source {
        remark("the partitions that were added on the standby are added on Kafka.");
    }
    if topic.destination_partitions < topic.partitions_at_source {
        remark("Kafka has more partitions, which are left as they are.");
    }
    remarks
}

/// Each remark completes "These groups".
fn group_remarks(group: &Group) -> Vec<String> {
    let mut remarks = Vec::new();
    let mut remark = |text: &str| remarks.push(text.to_owned());
    if group.is_inexact {
        remark("may read records again, because some were removed from the standby");
    }
    if group.placements.values().any(|placement| placement.reads_exported) {
        remark("are behind, and so will also read exported records");
    }
    if group.placements.values().any(|placement| placement.skips_exported) {
        remark("resume after the exported records, and will not read them");
    }
    if group.repeats_stranded() {
        remark(
            "will read some records a second time, because they have read only a part of what was \
             written just before the failover",
        );
    }
    if !group.left_alone.is_empty() {
        remark(
            "keep Kafka's offsets in partitions where they have not committed on the standby, or \
             where you chose to keep them",
        );
    }
    remarks
}

fn unavailable_note(group: &Group) -> Option<String> {
    let affected = group.placements.iter().filter(|(_, placement)| placement.unavailable > 0);
    let count: i64 = group.placements.values().map(|placement| placement.unavailable).sum();
    (count > 0).then(|| {
        format!(
            "Warning: group {} will miss as many as {} that it has not read, because Kafka has \
             deleted them. The group resumes at Kafka's oldest record in these partitions: {}. \
             The standby may still have the deleted records, but only until it starts mirroring \
             Kafka again.",
            quote(&group.id),
            plural(count, "record"),
            short_list(affected.map(|(id, _)| id))
        )
    })
}

fn held_back_note(group: &Group) -> Option<String> {
    let placements = group.placements.iter();
    let offsets: Vec<_> = placements
        .filter(|(_, placement)| placement.held_back_from.is_some())
        .map(|(id, placement)| format!("{id}: {}", placement.offset))
        .collect();
    (!offsets.is_empty()).then(|| {
        format!(
            "Warning: group {} is not moved forward on Kafka, so it will repeat some work. Kafka \
             has records from before the failover that never reached the standby, and the group \
             has not read them. To avoid skipping them, the group resumes on Kafka at these \
             offsets ({}). After reading those records, the group will read again what it has \
             already read on the standby.",
            quote(&group.id),
            offsets.join(", ")
        )
    })
}

fn set_back_note(group: &Group) -> Option<String> {
    let offsets = group.replaced.iter().map(|(id, commit)| format!("{id}: {}", commit.offset));
    let offsets = Vec::from_iter(offsets).join(", ");
    (!offsets.is_empty()).then(|| {
        format!(
            "Group {} had read further on Kafka ({offsets}) than on the standby. The group's \
             offsets on Kafka have been rewound to match its progress on the standby, so the \
             group may read some records again.",
            quote(&group.id)
        )
    })
}

fn warning_text(warning: &Warning) -> String {
    match warning {
        Warning::UnmirroredTopics(topics) => {
            format!(
                "These topics are in no mirror, so they stay on the standby and are not copied \
                 to Kafka: {}.",
                short_list(topics)
            )
        }
        Warning::TombstonesNotKept(topics) => format!(
            "Warning: mirror.keep.tombstones is not set. If a key was deleted on the standby \
             more than delete.retention.ms ago, its tombstone may have expired before being \
             copied. The key may therefore still exist on Kafka, in these topics: {}.",
            short_list(topics)
        ),
        Warning::OpenTransaction(partition) => open_transaction_advice(partition),
    }
}
