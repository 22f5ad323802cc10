//! The result of an operation on a mirror's topics.

use std::collections::BTreeSet;

use protocol::messages::check_mirror_source_response::{SourcePartitionStatus, WaitingDeletion};

use super::admin::{TopicOutcome, TopicPreview};
use super::note::Note;
use super::partitions::PartitionsByTopic;
use super::request::LocalRecordsPolicy;
use super::stop::activity::Activity;
use super::wait::WaitError;

/// The result of an operation on several topics, each of which may fail by itself.
#[derive(Debug, Default)]
pub struct TopicsOutcome {
    /// `None` if nothing was changed.
    pub change: Option<RecordedChange>,
    pub failures: Vec<OperationError>,
    /// Advice and warnings for the operator, some of them the server's.
    pub notes: Vec<Note>,
}

/// The change that the cluster has recorded, and for which topics, sorted by name.
#[derive(Debug)]
pub enum RecordedChange {
    Started(Vec<String>),
    /// No topic matches the patterns of a start yet. The mirror discovers later ones.
    PatternsSaved,
    Stopped(Vec<String>),
    Paused(Vec<String>),
    Resumed(Vec<String>),
}

/// Why an operation, or a part of it, has failed.
#[derive(Debug)]
pub enum OperationError {
    /// The cluster refused this topic.
    Topic(TopicOutcome),
    NoTopics,
    /// This topic was selected by name, but the mirror does not have it.
    NotInMirror(String),
    UnmatchedPattern(String),
    /// This pattern matches only stopped topics, which can neither be paused nor resumed.
    OnlyStoppedTopics(String),
    /// Nothing was started: some topics would lose records, or cannot be compared.
    Blocked(Vec<TopicPreview>, LocalRecordsPolicy),
    /// Nothing was started: these topics exist, and the cluster cannot say what they would lose.
    ExistingTopics(BTreeSet<String>),
    /// The drain did not begin, because the stop would fail.
    DrainRefused,
    /// Nothing was stopped, because the drain was interrupted or has timed out.
    DrainAbandoned {
        is_interrupted: bool,
        waiting_for: Vec<Activity>,
    },
    /// Nothing was stopped: these partitions of the source are or may be below their minimum ISR.
    BelowMinIsr(Vec<SourcePartitionStatus>),
    /// Nothing was stopped, because the operator must choose what becomes of these.
    DeletionsWait(Vec<WaitingDeletion>),
    /// After a drain, these partitions still have records that the source has deleted.
    DeletedRecordsRemain(PartitionsByTopic),
    /// The stop is recorded, but was not seen to complete.
    StopPending(WaitError),
    /// The topics of a drain had been stopped earlier, and the source does not respond.
    SourceUnavailable,
    /// The source has records past the earlier stop of these topics.
    SourceAhead(Vec<String>),
    WrittenAfterDrain,
}

impl From<OperationError> for TopicsOutcome {
    fn from(failure: OperationError) -> TopicsOutcome {
        TopicsOutcome { failures: vec![failure], ..TopicsOutcome::default() }
    }
}

impl TopicsOutcome {
    /// Sums up the results of a request that makes `change`.
    pub fn of(
        change: fn(Vec<String>) -> RecordedChange,
        topics: &[TopicOutcome],
    ) -> TopicsOutcome {
        if topics.is_empty() {
            return OperationError::NoTopics.into();
        }
        let names: Vec<String> = succeeded(topics).into_iter().map(str::to_owned).collect();
        let mut failed: Vec<_> =
            topics.iter().filter(|topic| topic.failure.is_some()).cloned().collect();
        failed.sort_by(|a, b| a.topic.cmp(&b.topic));
        TopicsOutcome {
            change: (!names.is_empty()).then(|| change(names)),
            failures: failed.into_iter().map(OperationError::Topic).collect(),
            notes: Vec::new(),
        }
    }
}

/// The topics that succeeded, sorted by name.
pub fn succeeded(outcomes: &[TopicOutcome]) -> Vec<&str> {
    let done = outcomes.iter().filter(|outcome| outcome.failure.is_none());
    done.map(|outcome| outcome.topic.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}
