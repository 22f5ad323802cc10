//! The plan that the operator of a failback is asked to agree to.

use client::text::plural;
use mirror::problem::Clusters;
use wording::text::{some_of, some_phrases};

use super::{duration, losses, short_list, state_advice};
use crate::backfill::{BackfillCluster, BackfillReport, Obstacle, OffsetConflict};
use crate::codes::{FailbackDetail, FailbackNote};
use crate::failback::FailbackPlan;
use crate::failback::creation::Creation;
use crate::failback::options::FailbackOptions;
use crate::failback::scope::FailbackScope;
use crate::wording::direct_clients::LEAVE_BEHIND;

/// The whole plan. `kafka` is Kafka's address.
pub fn lines(
    scope: &FailbackScope,
    plan: &FailbackPlan,
    options: &FailbackOptions,
    kafka: &str,
) -> Vec<String> {
    let preview = &plan.preview;
    let mut lines = warnings(plan);
    lines.push(headline(scope, plan, options, kafka));
    lines.extend(losses::topic_lines(plan));
    lines.extend(duration::line(plan, options));
    lines.extend(plan.access.iter().flat_map(|access| losses::access_lines(access, options)));
    if preview.records_only_at_source() > 0 && !options.is_restore {
        lines.push(format!(
            "- Kafka has {} that the standby never got. They will be saved to a file, and \
             groups that have caught up on the standby will skip them.",
            plural(preview.records_only_at_source(), "record")
        ));
    }
    if !plan.topics_only_at_source.is_empty() {
        lines.push(format!(
            "- Kafka has topics that the standby never got: {}. Their records stay on Kafka, \
             where consumers will read them, and are not saved to a file.",
            some_of(&plan.topics_only_at_source)
        ));
    }
    let shifted = preview.partitions.iter().filter(|partition| partition.shift.is_some());
    if shifted.clone().next().is_some() {
        lines.push(format!(
            "- Records will get other offsets in {}. Groups are moved accordingly.",
            short_list(shifted.map(|partition| &partition.id))
        ));
    }
    lines.extend(state_advice(preview));
    lines.extend(transaction_lines(preview));
    lines.extend(conflict_line(preview, options.preferred_offsets));
    lines.extend(new_topics_line(scope, &plan.creation));
    lines.extend(discard_line(plan));
    lines
}

fn headline(
    scope: &FailbackScope,
    plan: &FailbackPlan,
    options: &FailbackOptions,
    kafka: &str,
) -> String {
    let are_new = plan.lost_topics.is_empty() && !options.is_restore;
    let about = if plan.preview.is_estimate() { "about " } else { "" };
    let records = plural(plan.preview.records(), if are_new { "new record" } else { "record" });
    let applications: &str = if options.is_restore {
        &format!(
            "First stop the producers and consumers of these topics: {}. All other applications \
             can keep running.",
            some_of(&scope.selected_topics)
        )
    } else {
        "Applications can keep running until you are told to stop them."
    };
    format!("The standby has {about}{records} to copy to Kafka at {kafka}. {applications}")
}

/// Whether [`lines`] says what this note of a preview says, or the note will not apply to the run.
pub fn covers(note: &FailbackNote) -> bool {
    matches!(
        note,
        FailbackNote::StrandedRecords { .. }
            | FailbackNote::OutcomeUnknown { .. }
            | FailbackNote::TransactionStillOpen { .. }
            | FailbackNote::GroupsRepeatStranded { .. }
            | FailbackNote::GroupsNotMoved {
                reason: FailbackDetail::GroupsActiveOnStandby { .. }
            }
    )
}

/// Announces the question about records that Kafka has deleted.
pub fn discard_line(plan: &FailbackPlan) -> Option<String> {
    (!plan.topics_with_discards.is_empty()).then(|| {
        format!(
            "- Kafka has deleted records that the standby still has, in {}. After the copy, this \
             command asks whether to save them to a file and discard them.",
            some_of(&plan.topics_with_discards)
        )
    })
}

/// Names the groups whose consumers wait on a standby that is about to follow Kafka again.
pub fn idle_consumers(preview: &BackfillReport) -> Option<String> {
    let idle =
        preview.groups.iter().filter(|group| group.obstacle == Some(Obstacle::MembersOnStandby));
    let idle: Vec<_> = idle.map(|group| group.id.clone()).collect();
    (!idle.is_empty()).then(|| {
        format!(
            "Warning: these groups have consumers on the standby: {}. If they also run on Kafka, \
             stop those on the standby, or both will process the same records.",
            some_of(&idle)
        )
    })
}

/// Names the applications that were left running, and have reconnected to Kafka.
fn warnings(plan: &FailbackPlan) -> Vec<String> {
    let mut lines = Vec::new();
    if plan.is_source_in_use {
        let warning = "Warning: applications have written to Kafka since the failover. Stop them.";
        lines.push(warning.to_owned());
        let written =
            plan.preview.partitions.iter().filter(|partition| partition.totals.is_source_in_use);
        let mut topics: Vec<_> = written.map(|partition| partition.id.topic.as_str()).collect();
        topics.dedup();
        if !topics.is_empty() {
            lines.push(format!("They have written to {}. {LEAVE_BEHIND}", some_of(&topics)));
        }
    }
    if !plan.groups_at_source.is_empty() {
        lines.push(format!(
            "Warning: these groups still have consumers on Kafka: {}. Stop them, or they would \
             process the copied records again. The copy waits for that. To let a group stay on \
             Kafka, add it to mirror.groups.exclude.",
            some_of(&plan.groups_at_source)
        ));
    }
    lines
}

/// What the plan says about the transactions that the failover has interrupted.
fn transaction_lines(plan: &BackfillReport) -> Vec<String> {
    let mut lines: Vec<_> = plan.stranded_notes().iter().map(|note| format!("- {note}")).collect();
    let repeating = plan.groups.iter().filter(|group| group.repeats_stranded());
    let repeating: Vec<_> = repeating.map(|group| &group.id).collect();
    if !repeating.is_empty() {
        lines.push(format!(
            "- These groups would read some of those records a second time: {}. To prevent that, \
             let the groups catch up on the standby before you stop their consumers.",
            short_list(repeating)
        ));
    }
    let has_open_transaction = plan
        .warnings
        .notes
        .iter()
        .any(|note| matches!(note, FailbackNote::TransactionStillOpen { .. }));
    if has_open_transaction {
        lines.push(
            "- Kafka still has open transactions. The failback waits until Kafka has ended them, \
             usually within a minute, so the numbers above may be too high."
                .to_owned(),
        );
    }
    lines
}

fn conflict_line(preview: &BackfillReport, preferred: Option<BackfillCluster>) -> Option<String> {
    let cluster = preferred.unwrap_or(BackfillCluster::Standby);
    let costs = OffsetConflict::costs(&preview.offset_conflicts, cluster);
    let costs: Vec<_> = costs.iter().map(|cost| cost.text(Clusters::STANDBY)).collect();
    let owner = if cluster == BackfillCluster::Source { "Kafka's" } else { "the standby's" };
    let is_foreseen = preview.offset_conflicts.iter().any(|conflict| conflict.is_foreseen);
    let condition = if is_foreseen { " That assumes that running groups read on." } else { "" };
    (!costs.is_empty()).then(|| {
        format!(
            "- Groups with new commits on both clusters resume at {owner} offsets: {}.{condition}",
            some_phrases(&costs)
        )
    })
}

fn new_topics_line(scope: &FailbackScope, creation: &Creation) -> Option<String> {
    let names = scope.new_topics.names();
    (!names.is_empty()).then(|| {
        format!(
            "- These topics exist only on the standby, with up to {}: {}. They will be created on \
             Kafka with their settings and records, and then be mirrored. To keep a topic off \
             Kafka, name it in --leave-behind.",
            plural(creation.new_records_max, "more record"),
            some_phrases(&names)
        )
    })
}
