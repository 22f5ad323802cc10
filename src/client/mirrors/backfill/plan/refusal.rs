//! The reasons why a backfill does not go on until the operator has acted.

use protocol::ids::TopicPartition;

/// Why a run is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackfillRefusal {
    /// The login at the source lacks a permission on these topics or groups.
    MissingPermission { permission: Permission, names: Vec<String> },
    /// Applications would resume at the source without what they wrote to these topics.
    TopicsStayBehind(StayingTopics),
    /// A transaction has stayed open in this partition of the source.
    OpenTransaction(TopicPartition),
    /// The operator has to choose whose offsets count. There is one example for each group.
    OffsetConflicts(Vec<OffsetConflict>),
}

/// A permission that a backfill needs at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    WriteTopics,
    /// Needed to add partitions.
    AlterTopics,
    /// Needed to commit offsets.
    ReadGroups,
}

/// Topics that have changed here since the stop, and would not be backfilled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StayingTopics {
    /// They are in no mirror.
    Unmirrored(Vec<String>),
    /// They are in the mirror, but were not selected.
    Unselected(Vec<String>),
}

impl StayingTopics {
    pub fn names(&self) -> &[String] {
        let (StayingTopics::Unmirrored(names) | StayingTopics::Unselected(names)) = self;
        names
    }
}

/// A partition in which a group has a new offset on both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetConflict {
    pub group: String,
    pub partition: TopicPartition,
    pub destination: i64,
    pub at_source: i64,
}
