//! The result of an operation on a mirror's topics. Callers match on it, or show it in the words
//! that the tool and the console share.

use std::collections::BTreeSet;

use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

use super::admin::{TopicOutcome, TopicPreview};
use super::min_isr;
use super::problems::some_of;
use super::request::LocalRecordsPolicy;
use super::start::obstacles;
use super::wait::WaitError;
use crate::text::plural;

/// The result of an operation on several topics, each of which may fail by itself.
#[derive(Debug, Default)]
pub struct Outcome {
    /// `None` if nothing was changed.
    pub change: Option<Change>,
    pub failures: Vec<OperationError>,
    /// Advice and warnings for the operator, some of them the server's.
    pub notes: Vec<String>,
}

/// What the cluster has recorded, and for which topics, sorted by name.
#[derive(Debug)]
pub enum Change {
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
        waiting_for: Vec<String>,
    },
    /// Nothing was stopped: these partitions of the source are or may be below their minimum ISR.
    BelowMinIsr(Vec<SourcePartitionStatus>),
    /// The stop is recorded, but was not seen to complete.
    StopPending(WaitError),
    /// The topics of a drain had been stopped earlier, and the source does not respond.
    SourceUnavailable,
    /// The source has records past the earlier stop of these topics.
    SourceAhead(Vec<String>),
    WrittenAfterDrain,
}

impl From<OperationError> for Outcome {
    fn from(failure: OperationError) -> Outcome {
        Outcome { failures: vec![failure], ..Outcome::default() }
    }
}

impl Outcome {
    /// Sums up the results of a request that makes `change`.
    pub(super) fn of(change: fn(Vec<String>) -> Change, topics: &[TopicOutcome]) -> Outcome {
        if topics.is_empty() {
            return OperationError::NoTopics.into();
        }
        let names: Vec<String> = succeeded(topics).into_iter().map(str::to_owned).collect();
        let mut failed = Vec::from_iter(topics.iter().filter(|it| it.failure.is_some()).cloned());
        failed.sort_by_cached_key(TopicOutcome::failure_line);
        Outcome {
            change: (!names.is_empty()).then(|| change(names)),
            failures: failed.into_iter().map(OperationError::Topic).collect(),
            notes: Vec::new(),
        }
    }

    /// A line about the change in the words of KIP-1279's tool, down to "topic(s)", because
    /// scripts may match them. Empty if there was no change.
    pub fn text(&self, mirror: &str) -> String {
        let (verb, noun, names) = match &self.change {
            None => return String::new(),
            Some(Change::PatternsSaved) => {
                return format!(
                    "No matching topics found yet. Patterns saved to mirror {mirror} for \
                     auto-discovery.\n"
                );
            }
            Some(Change::Started(names)) => ("Started", "mirror topic(s)", names),
            Some(Change::Stopped(names)) => ("Stopped mirroring for", "topic(s)", names),
            Some(Change::Paused(names)) => ("Paused mirroring for", "topic(s)", names),
            Some(Change::Resumed(names)) => ("Resumed mirroring for", "topic(s)", names),
        };
        format!("{verb} {} {noun} in mirror {mirror}: [{}]\n", names.len(), names.join(", "))
    }

    pub fn failure_lines(&self, mirror: &str) -> Vec<String> {
        self.failures.iter().flat_map(|failure| failure.lines(mirror)).collect()
    }
}

impl OperationError {
    /// What went wrong, and the remedies if there are any.
    pub fn lines(&self, mirror: &str) -> Vec<String> {
        vec![match self {
            Self::Topic(topic) => topic.failure_line().unwrap_or_default(),
            Self::NoTopics => format!("No topic of mirror {mirror} matches."),
            Self::NotInMirror(topic) => format!("Topic {topic} is not in mirror {mirror}."),
            Self::UnmatchedPattern(pattern) => {
                format!("Pattern '{pattern}' matches no topic of mirror {mirror}.")
            }
            Self::OnlyStoppedTopics(pattern) => {
                format!("Pattern '{pattern}' matches only stopped topics of {mirror}.")
            }
            Self::Blocked(previews, policy) => return obstacles(previews, *policy),
            Self::ExistingTopics(topics) => {
                let why = "Nothing was started: this cluster is not Heliograph, and cannot say \
                           which records a start would discard. It may be all of them. To start \
                           anyway, add --discard-local-records.";
                let existing = topics.iter().map(|it| format!("Topic {it} already exists here."));
                return existing.chain([why.to_owned()]).collect();
            }
            Self::DrainRefused => "Nothing was stopped.".to_owned(),
            Self::DrainAbandoned { is_interrupted, waiting_for } => {
                let why = if *is_interrupted { "Interrupted" } else { "Timed out" };
                let first = format!("{why}. Nothing was stopped. The drain was waiting for:");
                let items = waiting_for.iter().map(|line| format!("- {line}"));
                return [first].into_iter().chain(items).collect();
            }
            Self::BelowMinIsr(partitions) => match min_isr::denial(partitions) {
                Some(denial) => format!(
                    "Nothing was stopped. Cannot drain {denial}. Grant that right or bring the \
                     replicas back, and drain again."
                ),
                None => format!(
                    "Nothing was stopped. Cannot drain {}. Bring its replicas back and drain \
                     again, or give those records up with --stop without --drain.",
                    min_isr::problem(partitions).unwrap_or_default()
                ),
            },
            Self::StopPending(cause) => format!(
                "The stop is recorded and continues by itself, but {}; --describe shows its \
                 state.",
                why_pending(cause)
            ),
            Self::SourceUnavailable => {
                "Nothing was drained, and the source does not answer.".to_owned()
            }
            Self::SourceAhead(topics) => format!(
                "The source has records past the earlier stop of {}. Unless it has mirrored them \
                 from here, they are missing here.",
                some_of(&Vec::from_iter(topics.iter().map(String::as_str)))
            ),
            Self::WrittenAfterDrain => {
                "The topics are stopped, but a producer wrote to the source after the drain."
                    .to_owned()
            }
        }]
    }
}

fn why_pending(cause: &WaitError) -> String {
    match cause {
        WaitError::Cancelled => "the wait was interrupted".to_owned(),
        WaitError::Refused(error) => format!("its progress cannot be read: {error}"),
        WaitError::TimedOut(None) => "the cluster does not answer".to_owned(),
        WaitError::TimedOut(Some(pending)) => {
            let are = if *pending == 1 { "is" } else { "are" };
            format!("{} {are} not STOPPED yet", plural(pending, "partition"))
        }
    }
}

/// The topics that succeeded, sorted by name.
pub fn succeeded(outcomes: &[TopicOutcome]) -> Vec<&str> {
    let done = outcomes.iter().filter(|outcome| outcome.failure.is_none());
    BTreeSet::from_iter(done.map(|outcome| outcome.topic.as_str())).into_iter().collect()
}
