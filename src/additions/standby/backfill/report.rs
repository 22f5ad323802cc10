//! The result of a backfill, or of its dry run.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use client::admin::offsets::topic_names;
use client::admin::transactions::hanging::OpenTransaction;
use mirror::problem::List;
use mirror::standby::backfill::BackfillPhase;
use protocol::ids::TopicPartition;

use super::Blocker;
use super::checkpoint::Shift;
use super::checkpoint::mapping::{self, MappedRange};
use super::comparison::outcomes::Disagreement;
use super::groups::BackfillGroup;
use super::options::BackfillCluster;
use super::records::estimate;
use super::topics::partition::{PartitionPair, Totals};
use super::topics::topic_pair::TopicPair;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::codes::{FailbackDetail, FailbackNote};

/// What a run has done. For a dry run, what the real run would do.
#[derive(Debug)]
pub struct BackfillReport {
    /// Why a dry run has found that the real run would be refused.
    pub refusals: Vec<Blocker>,
    /// The topics that this run has worked on, as they were when it began.
    pub(crate) topics: Vec<Rc<TopicPair>>,
    /// The partitions of those topics, sorted by topic and index.
    pub partitions: Vec<PartitionReport>,
    /// Empty if the run ended before it began to move the groups.
    pub groups: Vec<BackfillGroup>,
    /// Where groups have worked on both clusters. A real run lists only the undecided ones.
    pub offset_conflicts: Vec<OffsetConflict>,
    pub records_exported: u64,
    /// The round trip to the source that a dry run has measured.
    pub round_trip: Duration,
    /// Whether the login at the source may not write fillers, so that offsets can shift.
    pub lacks_filler_permission: bool,
    pub warnings: Warnings,
}

impl BackfillReport {
    /// How positions change in each partition.
    pub fn mapping(&self) -> Vec<(&TopicPartition, MappedRange)> {
        let mut ranges = Vec::new();
        for partition in &self.partitions {
            ranges.extend(partition.mapping.iter().map(|range| (&partition.id, *range)));
        }
        ranges
    }

    /// Whether a dry run has found that the source lacks nothing, and no run has begun to copy.
    pub fn is_source_complete(&self) -> bool {
        let is_complete = |partition: &PartitionReport| {
            !partition.has_checkpoint
                && partition.totals.records == 0
                && !partition.source_lost_mirrored_records
        };
        self.partitions.iter().all(is_complete)
            && self.topics.iter().all(|topic| {
                !topic.is_lost && topic.standby_partitions() <= topic.partitions_at_source()
            })
            && !self.groups.iter().any(|group| group.is_ahead_of_source)
    }

    /// The number of records that were backfilled.
    pub fn records(&self) -> usize {
        self.partitions.iter().map(|partition| partition.totals.records).sum()
    }

    /// The size of their keys, values and headers.
    pub fn bytes(&self) -> usize {
        self.partitions.iter().map(|partition| partition.totals.bytes).sum()
    }

    /// Whether those two figures are extrapolated from samples.
    pub fn is_estimate(&self) -> bool {
        self.partitions.iter().any(|partition| partition.totals.is_estimate)
    }

    /// Roughly how long the writes take, with an optional limit in MB/s.
    pub fn duration_estimate(&self, rate_mb: Option<u32>) -> Duration {
        let totals: Vec<_> = self.partitions.iter().map(|partition| partition.totals).collect();
        estimate::duration(&totals, self.round_trip, rate_mb)
    }

    /// The topics in which records get other offsets.
    pub fn shifted_topics(&self) -> Vec<String> {
        topic_names(
            self.partitions
                .iter()
                .filter(|partition| partition.shift.is_some())
                .map(|partition| &partition.id),
        )
    }

    /// The number of records that only the source has, and that no earlier run has saved.
    pub fn records_only_at_source(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.totals.only_at_source).sum()
    }

    /// The number of groups whose offsets were committed at the source.
    pub fn groups_moved(&self) -> usize {
        self.groups.iter().filter(|group| !group.moved.is_empty()).count()
    }
}

/// Findings that the operator should know, although they do not prevent the run.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    pub notes: Vec<FailbackNote>,
    /// The hanging transactions that a dry run has found at the source.
    pub hanging_transactions: Vec<OpenTransaction>,
    /// The producers of the repeated transactions, each with whether its records are written.
    pub repeated_transactions: BTreeSet<(i64, bool)>,
    /// Whether it may not ask the source's coordinators which transactions hang.
    pub are_transactions_hidden: bool,
    /// The hanging transactions that the run has aborted.
    pub aborted_transactions: Vec<OpenTransaction>,
    /// The groups and partitions for which the standby is known never to have had an offset.
    pub uncopied_offsets: BTreeSet<(String, TopicPartition)>,
    /// The groups that keep an offset at the source in front of exported records.
    pub staying_readers: BTreeSet<String>,
}

/// Where a partition stands after the run.
#[derive(Clone, Debug)]
pub struct PartitionReport {
    pub id: TopicPartition,
    pub phase: BackfillPhase,
    /// Whether this run or an earlier one has stored its progress.
    pub has_checkpoint: bool,
    pub totals: Totals,
    /// The retried records that are not backfilled, because the source has them.
    pub retries_left_out: i64,
    /// The retried records that are backfilled although the source has them.
    pub retries_copied: i64,
    pub disagreements: Vec<Disagreement>,
    /// The offset up to which both logs have the same records.
    pub divergence: StandbyOffset,
    /// The offsets that were deleted on the standby before any run could backfill them.
    pub offsets_expired: i64,
    pub shift: Option<Shift>,
    /// Whether every position, including the log's end, means the same on both clusters.
    pub has_equal_offsets: bool,
    /// The first offset on the standby that has not been backfilled.
    pub end_offset: StandbyOffset,
    pub source_end_offset: SourceOffset,
    /// Whether the source has kept the topic, but lost mirrored records, which are backfilled too.
    pub source_lost_mirrored_records: bool,
    /// Whether this run or an earlier one has found records that only the source has.
    pub source_has_own_records: bool,
    /// Whether it was restored without a failover.
    pub is_frozen: bool,
    /// Whether the standby compacts the topic.
    pub is_compacted: bool,
    /// How applications that store their own positions must change them.
    pub mapping: Vec<MappedRange>,
}

impl PartitionReport {
    pub(crate) fn new(partition: &PartitionPair) -> PartitionReport {
        let checkpoint = &partition.checkpoint;
        let (mapping, has_equal_offsets) = if let Some(first) = partition.newer_records_start() {
            let ranges = mapping::ranges_before_newer_records(checkpoint, first);
            let are_equal = ranges.is_empty();
            (ranges, are_equal)
        } else {
            (mapping::ranges(checkpoint), checkpoint.has_equal_offsets())
        };
        PartitionReport {
            id: partition.id.clone(),
            phase: partition.phase,
            has_checkpoint: partition.is_stored,
            totals: partition.totals,
            retries_left_out: checkpoint.retried.iter().map(|range| range.count).sum(),
            retries_copied: partition.retries.records_copied,
            disagreements: partition.disagreements.clone(),
            divergence: checkpoint.start,
            offsets_expired: checkpoint.expired,
            shift: checkpoint.shift,
            has_equal_offsets,
            end_offset: checkpoint.next,
            source_end_offset: checkpoint.source_end,
            source_lost_mirrored_records: !partition.topic.is_lost
                && partition.source_lost_mirrored_records(),
            source_has_own_records: checkpoint.has_exported(),
            is_frozen: partition.is_frozen,
            is_compacted: partition.topic.is_compacted,
            mapping,
        }
    }
}

/// A partition in which a group has worked on both clusters since its offset was copied, or will
/// have by the time it is moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetConflict {
    pub group: String,
    pub partition: TopicPartition,
    pub on_standby: StandbyOffset,
    pub at_source: SourceOffset,
    pub with_source_offset: Cost,
    pub with_standby_offset: Cost,
    /// Whether it arises only once the group commits `on_standby`.
    pub is_foreseen: bool,
}

/// The harm, counted in records, if a group resumes at one cluster's offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// It has read these on either cluster, and reads them again.
    pub repeated: u64,
    /// It has read these on neither cluster. Only the source has them, so they are exported.
    pub skipped: u64,
}

impl OffsetConflict {
    /// For each group, what it costs in all partitions together to prefer `cluster`'s offsets.
    /// The conflicts of a group must follow each other.
    pub fn costs(conflicts: &[OffsetConflict], cluster: BackfillCluster) -> Vec<FailbackDetail> {
        let cost = |conflict: &OffsetConflict| match cluster {
            BackfillCluster::Source => conflict.with_source_offset,
            BackfillCluster::Standby => conflict.with_standby_offset,
        };
        let groups = conflicts.chunk_by(|a, b| a.group == b.group);
        groups
            .map(|all| FailbackDetail::CostOfChoice {
                group: all[0].group.clone(),
                repeated: all.iter().map(|group| cost(group).repeated).sum(),
                skipped: all.iter().map(|group| cost(group).skipped).sum(),
            })
            .collect()
    }

    pub(crate) fn blocker(conflicts: &[OffsetConflict]) -> Blocker {
        let costs = |cluster| List::abbreviated(OffsetConflict::costs(conflicts, cluster));
        Blocker::GroupsWorkedOnBoth {
            kafka: costs(BackfillCluster::Source),
            standby: costs(BackfillCluster::Standby),
        }
    }
}
