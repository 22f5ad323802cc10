//! Finds the reasons to refuse a plan. No I/O.

use super::creation::Creation;
use super::new_topics::NewTopics;
use crate::applications::SCHEMAS_TOPIC;
use crate::backfill::{BackfillReport, PartitionReport, Shift};
pub use crate::backfill::{Blocker, Permission};

/// Returns every reason to refuse this plan.
pub(super) fn of_plan(
    preview: &BackfillReport,
    new_topics: &NewTopics,
    creation: &Creation,
    is_forced: bool,
) -> Vec<Blocker> {
    let mut blockers =
        with_taken_names_first([&creation.blockers[..], &preview.refusals].concat());
    let needs_fillers =
        !new_topics.returning.is_empty() || preview.partitions.iter().any(could_keep_offsets);
    if preview.lacks_filler_permission && needs_fillers {
        let permission = Permission::WriteFillers;
        blockers.push(Blocker::MissingPermission { permission, names: Vec::new() });
    }
    if !is_forced && preview.partitions.iter().any(has_conflicting_schemas) {
        blockers.push(Blocker::ConflictingSchemas);
    }
    blockers
}

/// Lists all taken names in one blocker. Those topics must be deleted, so their settings do not
/// matter.
fn with_taken_names_first(mut blockers: Vec<Blocker>) -> Vec<Blocker> {
    let mut taken = Vec::new();
    blockers.retain_mut(|blocker| {
        let Blocker::TopicNamesTaken { topics } = blocker else { return true };
        taken.append(topics);
        false
    });
    blockers.retain(|blocker| {
        !matches!(blocker, Blocker::TopicKeepsLess { topic, .. } if taken.contains(topic))
    });
    if !taken.is_empty() {
        blockers.insert(0, Blocker::TopicNamesTaken { topics: taken });
    }
    blockers
}

/// Offsets shift anyway where the source's own records have taken the offsets of the new ones.
fn could_keep_offsets(partition: &PartitionReport) -> bool {
    partition.shift.is_none_or(|shift| shift == Shift::NoPermission)
}

fn has_conflicting_schemas(partition: &PartitionReport) -> bool {
    let PartitionReport { id, totals, .. } = partition;
    id.topic.as_str() == SCHEMAS_TOPIC && totals.records > 0 && partition.source_has_own_records
}

#[cfg(test)]
mod tests {
    use mirror::standby::backfill::BackfillPhase;
    use protocol::ids::TopicPartition;

    use super::*;
    use crate::backfill::{SourceOffset, StandbyOffset, Totals, Warnings};

    fn preview(topic: &str, records: usize, only_at_source: u64) -> BackfillReport {
        let partition = PartitionReport {
            id: TopicPartition::new(topic, 0),
            phase: BackfillPhase::Writable,
            has_checkpoint: false,
            totals: Totals { records, only_at_source, ..Totals::default() },
            divergence: StandbyOffset::ZERO,
            retries_left_out: 0,
            retries_copied: 0,
            disagreements: Vec::new(),
            offsets_expired: 0,
            shift: (only_at_source > 0).then_some(Shift::Occupied),
            has_equal_offsets: only_at_source == 0,
            end_offset: StandbyOffset::ZERO,
            source_end_offset: SourceOffset::ZERO,
            source_lost_mirrored_records: false,
            is_frozen: false,
            is_compacted: false,
            source_has_own_records: only_at_source > 0,
            mapping: Vec::new(),
        };
        BackfillReport {
            refusals: Vec::new(),
            topics: Vec::new(),
            partitions: vec![partition],
            groups: Vec::new(),
            records_exported: 0,
            round_trip: std::time::Duration::ZERO,
            offset_conflicts: Vec::new(),
            lacks_filler_permission: false,
            warnings: Warnings::default(),
        }
    }

    fn blockers(preview: &BackfillReport, is_forced: bool) -> Vec<Blocker> {
        of_plan(preview, &NewTopics::default(), &Creation::default(), is_forced)
    }

    #[test]
    fn new_schemas_on_both_clusters_block_the_failback_unless_it_is_forced() {
        assert_eq!(blockers(&preview(SCHEMAS_TOPIC, 1, 1), false), [Blocker::ConflictingSchemas]);
        assert_eq!(blockers(&preview(SCHEMAS_TOPIC, 1, 1), true), []);
        assert_eq!(blockers(&preview(SCHEMAS_TOPIC, 1, 0), false), []);
        assert_eq!(blockers(&preview(SCHEMAS_TOPIC, 0, 1), false), []);
        assert_eq!(blockers(&preview("orders", 1, 1), false), []);
    }

    #[test]
    fn permission_for_fillers_is_required_only_if_offsets_could_stay_equal() {
        let without_permission = |only_at_source| BackfillReport {
            lacks_filler_permission: true,
            ..preview("orders", 1, only_at_source)
        };
        assert_eq!(blockers(&without_permission(1), false), []);
        let fields = serde_json::json!({"permission": "write-fillers", "names": []});
        let found = blockers(&without_permission(0), true);
        assert_eq!(found.iter().map(Blocker::code).collect::<Vec<_>>(), ["missing-permission"]);
        assert_eq!(serde_json::json!(found)[0]["fields"], fields);
    }

    #[test]
    fn schemas_that_an_earlier_run_has_exported_still_conflict() {
        let mut preview = preview(SCHEMAS_TOPIC, 1, 1);
        preview.partitions[0].totals.only_at_source = 0;
        assert_eq!(blockers(&preview, false), [Blocker::ConflictingSchemas]);
    }

    #[test]
    fn changed_topic_that_stays_behind_blocks_even_a_forced_failback() {
        let topics = vec!["output".to_owned()];
        let refusals = vec![Blocker::UnselectedTopicsChanged { topics: topics.clone() }];
        let preview = BackfillReport { refusals, ..preview("orders", 1, 0) };
        assert_eq!(blockers(&preview, true), [Blocker::UnselectedTopicsChanged { topics }]);
    }
}
