//! What an operator should know about an operation, apart from its change and its failures.

use std::collections::{BTreeMap, BTreeSet};

use mirror::problem::Problem;
use protocol::ids::TopicPartition;
use protocol::messages::check_mirror_source_response::WaitingDeletion;

use super::admin::TopicPreview;
use super::stop::activity::QuietPeriod;
use crate::notice::Notice;
use crate::partitions::PartitionsByTopic;

/// Whether an operation was carried out or only previewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Real,
    Preview,
}

/// A side effect of an operation, or a reason for caution. In a preview, it has yet to happen.
#[derive(Debug)]
pub enum Note {
    /// The server's own remarks on these topics.
    FromServer {
        topics: Vec<String>,
        remarks: Vec<Problem>,
    },
    /// A start rewinds these groups, each by a number of offsets.
    GroupsRewound {
        distances: BTreeMap<String, i64>,
        /// The total of the groups that the caller may not describe, if there are any.
        hidden: Option<i64>,
    },
    /// Why the servers could not determine which groups a start rewinds.
    RewindsUnknown(BTreeSet<Problem>),
    /// A start discards the records that this preview has counted.
    RecordsDiscarded(Box<TopicPreview>),
    /// This topic had been stopped, and the start has made it read-only.
    ReadOnlyAgain(String),
    /// The cluster is not Heliograph, and matches patterns only at its next sync.
    DiscoveryDeferred,
    /// These running topics match the exclusions of a start, so the mirror stops them.
    RunningTopicsExcluded(Vec<String>),
    /// A stop removes these patterns from the mirror.
    PatternsRemoved(Vec<String>),
    /// These patterns keep discovering topics after a stop.
    PatternsKept(Vec<String>),
    /// The mirror's patterns could not be read. `stopped` are the patterns of the stop.
    PatternsUnknown {
        stopped: Vec<String>,
    },
    AlreadyStopped(Vec<String>),
    /// The source has records past the earlier stop of these topics.
    SourceAhead(Vec<String>),
    DrainWaited(QuietPeriod),
    ForwardedWritesHeld,
    /// A drain would need a choice about these.
    DrainWouldAsk(Vec<WaitingDeletion>),
    DeletionsApplied(Vec<WaitingDeletion>),
    /// A stop leaves out these topics, which the source has deleted.
    DeletedTopicsLeftOut(Vec<String>),
    /// A drain has deleted these records before their deletion delay was over.
    DelayedRecordsDeleted {
        partitions: PartitionsByTopic,
        records: i64,
    },
    /// Writes to these partitions were further apart than the drain has waited.
    RareWrites(Vec<TopicPartition>),
    /// Where the bootstrap port leads, or which clients it leaves behind.
    Port(Notice),
}
