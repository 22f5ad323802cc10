//! Finds the notes and warnings in the report of a backfill. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;
use std::rc::Rc;

use client::admin::offsets::topic_names;
use client::admin::transactions::hanging::OpenTransaction;
use mirror::problem::List;
use protocol::ids::TopicPartition;

use super::groups::blocked_groups;
use super::topics::topic_pair::TopicPair;
use super::{BackfillCluster, BackfillGroup, BackfillReport, PartitionReport, Shift};
use crate::codes::{FailbackDetail as Detail, FailbackNote as Note};

impl BackfillReport {
    /// All notes, in the order in which they are shown.
    pub fn notes(&self) -> Vec<Note> {
        let mut notes = self.comparison_notes();
        notes.extend(self.stranded_notes());
        notes.extend(self.restoration_notes());
        notes.extend(partition_notes(&self.partitions));
        notes.extend(topic_notes(&self.topics));
        notes.extend(group_notes(&self.groups, &self.warnings.staying_readers));
        notes.extend(self.warnings.notes.iter().cloned());
        notes
    }

    /// The notes about what the source has lost, what both clusters have stored, and the
    /// transactions that hang or have different outcomes.
    fn comparison_notes(&self) -> Vec<Note> {
        let warnings = &self.warnings;
        let notes = [
            partitions_where(&self.partitions, |partition| {
                partition.source_lost_mirrored_records
                    && partition.totals.records > 0
                    && !partition.is_frozen
            })
            .map(|partitions| Note::LostRecordsBackfilled { partitions }),
            self.count(|partition| partition.totals.lost_at_source)
                .map(|(records, partitions)| Note::CopiedRecordsLost { records, partitions }),
            self.count(|partition| partition.retries_left_out)
                .map(|(records, partitions)| Note::RetriedRecordsLeftOut { records, partitions }),
            self.count(|partition| partition.retries_copied)
                .map(|(records, partitions)| Note::RetriedRecordsCopied { records, partitions }),
            warnings.are_transactions_hidden.then_some(Note::CannotFindHangingTransactions),
            transaction_list(&warnings.hanging_transactions)
                .map(|transactions| Note::HangingTransactions { transactions }),
            transaction_list(&warnings.aborted_transactions)
                .map(|transactions| Note::HangingTransactionsAborted { transactions }),
            self.committed_only_on(BackfillCluster::Source)
                .map(|transactions| Note::TransactionsCommittedOnlyAtSource { transactions }),
            self.committed_only_on(BackfillCluster::Standby)
                .map(|transactions| Note::TransactionsCommittedOnlyOnStandby { transactions }),
        ];
        notes.into_iter().flatten().collect()
    }

    fn restoration_notes(&self) -> Vec<Note> {
        let notes = [
            self.count(|partition| partition.totals.padding).map(|(offsets, partitions)| {
                Note::LogsPadded { offsets, topics: topic_names(&partitions) }
            }),
            self.count(|partition| partition.totals.in_open_transactions).map(
                |(records, partitions)| Note::OpenTransactionsNotRestored { records, partitions },
            ),
            partitions_where(&self.partitions, |partition| {
                partition.is_frozen
                    && partition.source_has_own_records
                    && partition.source_lost_mirrored_records
            })
            .map(|partitions| Note::GroupsRepeatRestored { partitions }),
        ];
        notes.into_iter().flatten().collect()
    }

    /// The sum of a count, and the partitions in which it is positive; `None` if there are none.
    fn count<T: Default + Ord + Sum>(
        &self,
        of: fn(&PartitionReport) -> T,
    ) -> Option<(T, Vec<TopicPartition>)> {
        let partitions =
            partitions_where(&self.partitions, |partition| of(partition) > T::default())?;
        Some((self.partitions.iter().map(of).sum(), partitions))
    }

    fn committed_only_on(&self, cluster: BackfillCluster) -> Option<List<Detail>> {
        let transactions = self.partitions.iter().flat_map(|partition| {
            let found = partition
                .disagreements
                .iter()
                .filter(|disagreement| disagreement.committed_on == cluster);
            found.map(|disagreement| {
                transaction_in(&partition.id, disagreement.producer_id, disagreement.first_offset)
            })
        });
        List::complete(transactions).non_empty()
    }

    /// The notes about the records from before the failover that are backfilled.
    pub fn stranded_notes(&self) -> Vec<Note> {
        let aborted = self
            .count(|partition| {
                partition.totals.stranded.saturating_sub(partition.totals.of_unknown_outcome)
            })
            .map(|(records, partitions)| Note::StrandedRecords { records, partitions });
        let unknown = self
            .count(|partition| partition.totals.of_unknown_outcome)
            .map(|(records, partitions)| Note::OutcomeUnknown { records, partitions });
        aborted.into_iter().chain(unknown).collect()
    }
}

fn partition_notes(all: &[PartitionReport]) -> Vec<Note> {
    let shifts: BTreeSet<_> = all.iter().filter_map(|partition| partition.shift).collect();
    let shifted = shifts.into_iter().map(|shift| {
        partitions_where(all, |partition| partition.shift == Some(shift))
            .map(|partitions| Note::OffsetsShift { partitions, reason: shift.into() })
    });
    let others = [
        partitions_where(all, has_abandoned_records)
            .map(|partitions| Note::SourceRecordsStay { partitions }),
        partitions_where(all, |partition| {
            has_abandoned_records(partition) && partition.is_compacted
        })
        .map(|partitions| Note::SourceRecordsEnterState { partitions }),
        partitions_where(all, |partition| partition.offsets_expired > 0)
            .map(|partitions| Note::DeletedBeforeBackfill { partitions }),
    ];
    shifted.chain(others).flatten().collect()
}

fn topic_notes(all: &[Rc<TopicPair>]) -> Vec<Note> {
    let mut by_keys: BTreeMap<List<String>, Vec<String>> = BTreeMap::new();
    for topic in all.iter().filter(|topic| !topic.different_settings.is_empty()) {
        let keys = List::complete(topic.different_settings.iter().copied().map(str::to_owned));
        by_keys.entry(keys).or_default().push(topic.name().to_owned());
    }
    let settings =
        by_keys.into_iter().map(|(keys, topics)| Note::SourceSettingsApply { topics, keys });
    let topics_where = |applies: fn(&TopicPair) -> bool| {
        non_empty(all.iter().filter(|topic| applies(topic)).map(|topic| topic.name().to_owned()))
    };
    let others = [
        topics_where(|topic| topic.has_append_time)
            .map(|topics| Note::TimestampsReplaced { topics }),
        topics_where(TopicPair::has_grown).map(|topics| Note::SourceGetsPartitions { topics }),
        topics_where(|topic| topic.standby_partitions() < topic.partitions_at_source())
            .map(|topics| Note::SourceHasMorePartitions { topics }),
    ];
    settings.chain(others.into_iter().flatten()).collect()
}

fn group_notes(all: &[BackfillGroup], staying_readers: &BTreeSet<String>) -> Vec<Note> {
    let groups_where = |applies: fn(&BackfillGroup) -> bool| {
        non_empty(all.iter().filter(|group| applies(group)).map(|group| group.id.clone()))
    };
    let placed_readers =
        groups_where(|group| group.placements.values().any(|placement| placement.reads_exported));
    let mut readers = staying_readers.clone();
    readers.extend(placed_readers.into_iter().flatten());

    let shared = [
        groups_where(|group| group.is_inexact).map(|groups| Note::GroupsMayRepeat { groups }),
        non_empty(readers.into_iter()).map(|groups| Note::GroupsReadExported { groups }),
        groups_where(|group| group.placements.values().any(|placement| placement.skips_exported))
            .map(|groups| Note::GroupsSkipExported { groups }),
        groups_where(BackfillGroup::repeats_stranded)
            .map(|groups| Note::GroupsRepeatStranded { groups }),
        groups_where(BackfillGroup::repeats_around_retries)
            .map(|groups| Note::GroupsRepeatAroundRetries { groups }),
        groups_where(BackfillGroup::replaces_forgotten_offset)
            .map(|groups| Note::GroupsRestored { groups }),
        groups_where(|group| !group.left_alone.is_empty())
            .map(|groups| Note::GroupsKeepSourceOffsets { groups }),
    ];
    let mut notes: Vec<_> = shared.into_iter().flatten().collect();
    notes.extend(all.iter().filter_map(missed_records_note));
    notes.extend(all.iter().filter_map(held_back_note));
    notes.extend(all.iter().filter_map(rewound_note));
    notes.extend(blocked_groups(all).into_iter().map(|reason| Note::GroupsNotMoved { reason }));
    notes
}

fn missed_records_note(group: &BackfillGroup) -> Option<Note> {
    let affected = group.placements.iter().filter(|(_, placement)| placement.unavailable > 0);
    let partitions = non_empty(affected.map(|(id, _)| id.clone()))?;
    let records = group.placements.values().map(|placement| placement.unavailable).sum();
    Some(Note::GroupMissesRecords { group: group.id.clone(), records, partitions })
}

fn held_back_note(group: &BackfillGroup) -> Option<Note> {
    let held = group.placements.iter().filter(|(_, placement)| placement.held_back_from.is_some());
    let offsets =
        List::complete(held.map(|(id, placement)| offset_in(id, placement.offset.get())));
    Some(Note::GroupHeldBack { offsets: offsets.non_empty()?, group: group.id.clone() })
}

fn rewound_note(group: &BackfillGroup) -> Option<Note> {
    let offsets = group.replaced.iter().map(|(id, commit)| offset_in(id, commit.offset));
    let offsets = List::complete(offsets).non_empty()?;
    Some(Note::GroupRewound { group: group.id.clone(), offsets })
}

fn transaction_list(all: &[OpenTransaction]) -> Option<List<Detail>> {
    let details = all.iter().map(|transaction| {
        transaction_in(&transaction.partition, transaction.producer_id, transaction.first_offset)
    });
    List::complete(details).non_empty()
}

fn transaction_in(id: &TopicPartition, producer: i64, offset: i64) -> Detail {
    let topic = id.topic.to_string();
    let partition = id.partition.0;
    Detail::TransactionInPartition { topic, partition, producer, offset }
}

fn offset_in(id: &TopicPartition, offset: i64) -> Detail {
    Detail::OffsetInPartition { topic: id.topic.to_string(), partition: id.partition.0, offset }
}

fn partitions_where(
    all: &[PartitionReport],
    applies: impl Fn(&PartitionReport) -> bool,
) -> Option<Vec<TopicPartition>> {
    non_empty(
        all.iter().filter(|partition| applies(partition)).map(|partition| partition.id.clone()),
    )
}

fn non_empty<T>(names: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then_some(names)
}

impl From<Shift> for Detail {
    fn from(shift: Shift) -> Detail {
        match shift {
            Shift::Occupied => Detail::OffsetsOccupied,
            Shift::NoPermission => Detail::FillersDenied,
            Shift::LargeGaps => Detail::LargeGaps,
            Shift::Requested => Detail::ShiftRequested,
            Shift::Stranded => Detail::CommittedOnlyOnStandby,
        }
    }
}

fn has_abandoned_records(partition: &PartitionReport) -> bool {
    partition.totals.only_at_source > 0 && !partition.is_frozen
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn note_lists_all_affected_groups_in_its_fields_and_five_in_its_text() {
        let group = |id: u8| BackfillGroup {
            id: id.to_string(),
            is_inexact: id > 0,
            ..BackfillGroup::default()
        };
        let notes = group_notes(&(0..8).map(group).collect::<Vec<_>>(), &BTreeSet::new());
        assert_eq!(notes.iter().map(Note::code).collect::<Vec<_>>(), ["groups-may-repeat"]);
        let fields = json!({"groups": ["1", "2", "3", "4", "5", "6", "7"]});
        assert_eq!(json!(notes[0])["fields"], fields);
        assert!(notes[0].to_string().contains("1, 2, 3, 4, 5 and 2 more"));
    }
}
