//! The reasons to refuse a failback, and the rules that find them in a plan. No I/O.

use serde::Serialize;

use super::new_topics::{Creation, NewTopics};
use crate::mirrors::backfill::{
    self, BackfillRefusal, PartitionReport, Report, Shift, StayingTopics,
};
use crate::standby::applications::SCHEMAS_TOPIC;

/// Why a failback does not go on until the operator has acted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
pub enum Blocker {
    /// These names or patterns select no topic that could fail back.
    UnknownTopics { topics: Vec<String> },
    /// All topics are left out or left behind.
    NoTopicSelected,
    /// These topics are no longer stopped, but have records that the source lacks.
    UncopiedRecords { topics: Vec<String> },
    /// The source has other topics with the names of these new ones.
    TopicNamesTaken { topics: Vec<String> },
    /// The source refuses to create a new topic, with this message.
    TopicRejected { message: String },
    /// Applications would resume without what they wrote to these topics, which are in no mirror.
    UnmirroredTopicsChanged { topics: Vec<String> },
    /// The same for topics of the mirror that are not selected.
    UnselectedTopicsChanged { topics: Vec<String> },
    /// A transaction has stayed open in this partition of the source.
    OpenTransaction { topic: String, partition: i32 },
    /// The operator's login at the source lacks a permission for these topics or groups.
    MissingPermission { permission: Permission, names: Vec<String> },
    /// The mirror's own login at the source may not read these new topics.
    MirrorCannotRead { topics: Vec<String> },
    /// Both clusters have registered schemas, so two schemas may have the same id.
    ConflictingSchemas,
    /// These groups still have members at the source, which would process copied records again.
    ConsumersAtSource { groups: Vec<String> },
    /// Applications have used the standby after the plan had found nothing to copy.
    StandbyInUse,
}

/// What a failback must be allowed to do at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Permission {
    CreateTopics,
    WriteTopics,
    AddPartitions,
    CommitOffsets,
    /// Needed to keep offsets equal. It applies to the whole cluster.
    WriteFillers,
}

impl Blocker {
    pub(super) fn uncopied_records(topics: &[String]) -> Option<Blocker> {
        (!topics.is_empty()).then(|| Blocker::UncopiedRecords { topics: topics.to_vec() })
    }

    /// Returns `None` for conflicting offsets, because the options choose between them.
    pub(super) fn of_refusal(refusal: &BackfillRefusal) -> Option<Blocker> {
        Some(match refusal.clone() {
            BackfillRefusal::MissingPermission { permission, names } => {
                let permission = match permission {
                    backfill::Permission::WriteTopics => Permission::WriteTopics,
                    backfill::Permission::AlterTopics => Permission::AddPartitions,
                    backfill::Permission::ReadGroups => Permission::CommitOffsets,
                };
                Blocker::MissingPermission { permission, names }
            }
            BackfillRefusal::TopicsStayBehind(StayingTopics::Unmirrored(topics)) => {
                Blocker::UnmirroredTopicsChanged { topics }
            }
            BackfillRefusal::TopicsStayBehind(StayingTopics::Unselected(topics)) => {
                Blocker::UnselectedTopicsChanged { topics }
            }
            BackfillRefusal::OpenTransaction(id) => {
                Blocker::OpenTransaction { topic: id.topic.to_string(), partition: id.partition.0 }
            }
            BackfillRefusal::OffsetConflicts(_) => return None,
        })
    }
}

/// All that forbids the backfill of this `preview`.
pub(super) fn of_plan(
    preview: &Report,
    new_topics: &NewTopics,
    creation: &Creation,
    allows_conflicting_schemas: bool,
) -> Vec<Blocker> {
    let missing = |permission, names| Blocker::MissingPermission { permission, names };
    let mut blockers = Vec::new();
    if !creation.conflicts.is_empty() {
        blockers.push(Blocker::TopicNamesTaken { topics: creation.conflicts.clone() });
    }
    for error in &creation.errors {
        blockers.push(Blocker::TopicRejected { message: error.to_string() });
    }
    if !creation.denied.is_empty() {
        blockers.push(missing(Permission::CreateTopics, creation.denied.clone()));
    }
    blockers.extend(preview.refusals().iter().filter_map(Blocker::of_refusal));
    let needs_fillers =
        !new_topics.returning.is_empty() || preview.partitions.iter().any(could_keep_offsets);
    if preview.lacks_filler_permission && needs_fillers {
        blockers.push(missing(Permission::WriteFillers, Vec::new()));
    }
    if !allows_conflicting_schemas && preview.partitions.iter().any(has_conflicting_schemas) {
        blockers.push(Blocker::ConflictingSchemas);
    }
    blockers
}

/// Offsets shift anyway where the source has records of its own.
fn could_keep_offsets(partition: &PartitionReport) -> bool {
    partition.shift.is_none_or(|shift| shift == Shift::NoPermission)
}

fn has_conflicting_schemas(partition: &PartitionReport) -> bool {
    let PartitionReport { id, totals, .. } = partition;
    id.topic.as_str() == SCHEMAS_TOPIC && totals.records > 0 && totals.only_at_source > 0
}

#[cfg(test)]
mod tests {
    use mirror::backfill::BackfillPhase;
    use protocol::ids::TopicPartition;

    use super::*;
    use crate::mirrors::backfill::{Ending, Totals};

    fn preview(topic: &str, records: usize, only_at_source: u64) -> Report {
        let partition = PartitionReport {
            id: TopicPartition::new(topic, 0),
            phase: BackfillPhase::Writable,
            totals: Totals { records, only_at_source, ..Totals::default() },
            offsets_expired: 0,
            shift: (only_at_source > 0).then_some(Shift::Occupied),
            has_equal_offsets: only_at_source == 0,
            end_offset: 0,
            source_end_offset: 0,
            source_lost_mirrored_records: false,
            is_compacted: false,
            mapping: Vec::new(),
        };
        Report {
            ending: Ending::Complete,
            topics: Vec::new(),
            partitions: vec![partition],
            finished: Vec::new(),
            groups: Vec::new(),
            records_exported: 0,
            lacks_filler_permission: false,
            warnings: Vec::new(),
        }
    }

    fn blockers(preview: &Report, is_forced: bool) -> Vec<Blocker> {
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
        let without_permission = |only_at_source| Report {
            lacks_filler_permission: true,
            ..preview("orders", 1, only_at_source)
        };
        assert_eq!(blockers(&without_permission(1), false), []);
        let fields = serde_json::json!({"permission": "write-fillers", "names": []});
        assert_eq!(
            serde_json::json!(blockers(&without_permission(0), true)),
            serde_json::json!([{"code": "missing-permission", "fields": fields}])
        );
    }

    #[test]
    fn changed_topic_that_stays_behind_blocks_but_conflicting_offsets_do_not() {
        let topics = vec!["output".to_owned()];
        let staying = BackfillRefusal::TopicsStayBehind(StayingTopics::Unselected(topics.clone()));
        let ending = Ending::Refused(vec![staying, BackfillRefusal::OffsetConflicts(Vec::new())]);
        let preview = Report { ending, ..preview("orders", 1, 0) };
        assert_eq!(blockers(&preview, true), [Blocker::UnselectedTopicsChanged { topics }]);
    }
}
