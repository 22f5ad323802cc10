//! The result of a push-back, or of its dry run.

use mirror::push_back::PushPhase;
use protocol::ids::TopicPartition;

use super::checkpoint::Shift;
use super::error::Error;
use super::group::Group;
use super::mapping::{self, MappedRange};
use super::partition::{Partition, Totals};
use super::refusal::Refusal;
use super::topic_pair::TopicPair;

/// What a run has done. For a dry run, what the real run would do.
#[derive(Debug)]
pub struct Report {
    pub ending: Ending,
    /// The selected topics, including those that an earlier run has finished.
    pub topic_names: Vec<String>,
    /// The topics that this run has worked on.
    pub topics: Vec<TopicReport>,
    /// The partitions of those topics, sorted by topic and index.
    pub partitions: Vec<PartitionReport>,
    /// The partitions of the selected topics that an earlier run has finished.
    pub finished: Vec<PartitionReport>,
    /// Empty if the run ended before it began to move the groups.
    pub groups: Vec<Group>,
    pub records_exported: u64,
    /// Whether the mirror has a bootstrap port that leads clients to this cluster.
    pub port_leads_here: bool,
    /// Whether the login at the source may not write fillers, so that offsets can shift.
    pub lacks_filler_right: bool,
    pub warnings: Vec<Warning>,
}

/// How a run has ended.
#[derive(Debug)]
pub enum Ending {
    /// The source has everything, and the topics are read-only here.
    Complete,
    /// The run has succeeded, but only a run with a drain completes the push-back.
    Undrained,
    Refused(Vec<Refusal>),
    Failed(Error),
}

/// Something that the operator should know, although it does not prevent the run.
#[derive(Debug)]
pub enum Warning {
    /// These topics are in no mirror, and stay here.
    UnmirroredTopics(Vec<String>),
    /// These compacted topics may have lost tombstones that the source has never received.
    TombstonesNotKept(Vec<String>),
    /// A dry run has found an open transaction in this partition of the source.
    OpenTransaction(TopicPartition),
}

/// How a topic differed between the clusters when the run began.
#[derive(Debug)]
pub struct TopicReport {
    pub name: String,
    pub partitions_here: usize,
    pub partitions_at_source: usize,
    /// Whether the source replaces the records' timestamps.
    pub has_append_time: bool,
    /// The settings that decide which records are kept, and have other values at the source.
    pub different_settings: Vec<&'static str>,
}

impl TopicReport {
    pub(super) fn new(topic: &TopicPair) -> TopicReport {
        TopicReport {
            name: topic.name().to_owned(),
            partitions_here: topic.partitions_here(),
            partitions_at_source: topic.partitions_at_source(),
            has_append_time: topic.has_append_time,
            different_settings: topic.different_settings.clone(),
        }
    }
}

/// Where a partition stands after the run.
#[derive(Debug)]
pub struct PartitionReport {
    pub id: TopicPartition,
    pub phase: PushPhase,
    pub totals: Totals,
    /// The offsets that were deleted here before any run could push them.
    pub offsets_expired: i64,
    pub shift: Option<Shift>,
    /// Whether every position, including the log's end, means the same on both clusters.
    pub has_equal_offsets: bool,
    /// The first offset here that has not been pushed.
    pub end_offset: i64,
    pub source_end_offset: i64,
    /// Whether the source has lost records that were mirrored, which are then pushed too.
    pub source_lost_mirrored_records: bool,
    /// Whether this cluster compacts the topic.
    pub is_compacted: bool,
    /// How applications that store their own positions must change them.
    pub mapping: Vec<MappedRange>,
}

impl PartitionReport {
    pub(super) fn new(partition: &Partition) -> PartitionReport {
        let checkpoint = &partition.checkpoint;
        PartitionReport {
            id: partition.id.clone(),
            phase: partition.phase,
            totals: partition.totals,
            offsets_expired: checkpoint.expired,
            shift: checkpoint.shift,
            has_equal_offsets: checkpoint.has_equal_offsets(),
            end_offset: checkpoint.next,
            source_end_offset: checkpoint.source_end,
            source_lost_mirrored_records: partition.source_lost_mirrored_records(),
            is_compacted: partition.topic.is_compacted,
            mapping: mapping::ranges(checkpoint),
        }
    }
}
