//! Says what an operation has changed, and why it has failed.

use mirror::problem::{Clusters, List};
use operations::notice::Notice;
use operations::outcome::{OperationError, RecordedChange, TopicsOutcome};
use operations::wait::WaitError;

use crate::line::printed;
use crate::{drain, min_isr, start};

/// A line about the change in the words of KIP-1279's tool, down to "topic(s)", because
/// scripts may match them. Empty if there was no change.
pub fn text(outcome: &TopicsOutcome, mirror: &str) -> String {
    let (verb, noun, names) = match &outcome.change {
        None => return String::new(),
        Some(RecordedChange::PatternsSaved) => {
            return format!(
                "No matching topics found yet. Patterns saved to mirror {mirror} for \
                 auto-discovery.\n"
            );
        }
        Some(RecordedChange::Started(names)) => ("Started", "mirror topic(s)", names),
        Some(RecordedChange::Stopped(names)) => ("Stopped mirroring for", "topic(s)", names),
        Some(RecordedChange::Paused(names)) => ("Paused mirroring for", "topic(s)", names),
        Some(RecordedChange::Resumed(names)) => ("Resumed mirroring for", "topic(s)", names),
    };
    format!("{verb} {} {noun} in mirror {mirror}: [{}]\n", names.len(), names.join(", "))
}

/// The failures as a terminal shows them.
pub fn failure_lines(outcome: &TopicsOutcome, mirror: &str, clusters: Clusters) -> Vec<String> {
    printed(&failures(&outcome.failures, mirror), clusters)
}

/// Like [`failure_lines`], for one failure.
pub fn error_lines(error: &OperationError, mirror: &str, clusters: Clusters) -> Vec<String> {
    printed(&notices(error, mirror), clusters)
}

/// The failures with their codes.
pub fn failures(errors: &[OperationError], mirror: &str) -> Vec<Notice> {
    errors.iter().flat_map(|error| notices(error, mirror)).collect()
}

fn notices(error: &OperationError, mirror: &str) -> Vec<Notice> {
    let mirror = mirror.to_owned();
    vec![match error {
        OperationError::Topic(topic) => return topic.refusal().into_iter().collect(),
        OperationError::NoTopics => Notice::SelectionEmpty { mirror },
        OperationError::NotInMirror(topic) => Notice::NotInMirror { topic: topic.clone(), mirror },
        OperationError::UnmatchedPattern(pattern) => {
            Notice::UnmatchedPattern { pattern: pattern.clone(), mirror }
        }
        OperationError::OnlyStoppedTopics(pattern) => {
            Notice::OnlyStoppedTopics { pattern: pattern.clone(), mirror }
        }
        OperationError::Blocked(previews, policy) => return start::refusal(previews, *policy),
        OperationError::ExistingTopics(topics) => {
            let existing = topics.iter().cloned().map(|topic| Notice::TopicExists { topic });
            return existing.chain([Notice::StartLacksPreview]).collect();
        }
        OperationError::DrainRefused => Notice::DrainRefused,
        OperationError::DrainAbandoned { is_interrupted, waiting_for } => {
            let activities = List::complete(waiting_for.iter().map(drain::activity));
            if *is_interrupted {
                Notice::DrainInterrupted { activities }
            } else {
                Notice::DrainTimedOut { activities }
            }
        }
        OperationError::BelowMinIsr(partitions) => min_isr::refusal(partitions),
        OperationError::DeletionsWait(deletions) => drain::question(deletions),
        OperationError::DeletedRecordsRemain(partitions) => {
            Notice::DeletedRecordsRemain { partitions: partitions.clone() }
        }
        OperationError::StopPending(cause) => {
            Notice::StopPending { cause: why_pending(cause).into() }
        }
        OperationError::SourceUnavailable => Notice::SourceUnavailable,
        OperationError::SourceAhead(topics) => Notice::SourceAhead { topics: topics.clone() },
        OperationError::WrittenAfterDrain => Notice::WrittenAfterDrain,
    }]
}

/// A line for each name or pattern of a description's filter that matches nothing.
pub fn unmatched_filters(filters: &[String]) -> Vec<String> {
    filters.iter().map(|filter| format!("No mirror topic matches '{filter}'.")).collect()
}

fn why_pending(cause: &WaitError) -> Notice {
    match cause {
        WaitError::Cancelled => Notice::WaitInterrupted,
        WaitError::Refused(error) => Notice::ProgressUnreadable { message: error.to_string() },
        WaitError::TimedOut(None) => Notice::ClusterSilent,
        WaitError::TimedOut(Some(count)) => Notice::PartitionsNotStopped { count: *count },
    }
}

#[cfg(test)]
mod tests {
    use mirror::problem::Problem;
    use operations::admin::TopicOutcome;
    use operations::request::TopicSelector;
    use operations::rows::{PartitionRow, row};
    use operations::selection::{PatternScope, select};
    use operations::start;
    use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

    use super::*;

    fn outcome(topic: &str, failure: Option<&str>) -> TopicOutcome {
        let code = if failure.is_some() { 42 } else { 0 };
        TopicOutcome {
            topic: topic.to_owned(),
            code,
            failure: failure.map(Problem::other),
            ..TopicOutcome::default()
        }
    }

    #[test]
    fn success_lines_are_sorted() {
        let outcomes = [outcome("orders-us", None), outcome("orders-eu", None)];
        let topics = TopicSelector::default();
        assert_eq!(
            text(&start::outcome(&topics, &outcomes), "m"),
            "Started 2 mirror topic(s) in mirror m: [orders-eu, orders-us]\n"
        );
        assert_eq!(
            text(&TopicsOutcome::of(RecordedChange::Stopped, &outcomes[..1]), "m"),
            "Stopped mirroring for 1 topic(s) in mirror m: [orders-us]\n"
        );
    }

    #[test]
    fn failed_topics_have_a_line_each_and_fail_the_command() {
        let outcomes =
            [outcome("b", Some("no")), outcome("a", None), outcome("aa", Some("never"))];
        let result = TopicsOutcome::of(RecordedChange::Stopped, &outcomes);
        assert_eq!(text(&result, "m"), "Stopped mirroring for 1 topic(s) in mirror m: [a]\n");
        assert_eq!(
            failure_lines(&result, "m", Clusters::MIRROR),
            ["Topic aa failed: never", "Topic b failed: no"]
        );
        assert_eq!(TopicsOutcome::of(RecordedChange::Stopped, &[]).failures.len(), 1);
    }

    #[test]
    fn a_pattern_without_a_match_is_kept_for_later() {
        let topics = TopicSelector { literals: Vec::new(), patterns: vec!["a.*".to_owned()] };
        let result = start::outcome(&topics, &[]);
        assert!(text(&result, "m").starts_with("No matching topics found yet."));
        assert!(result.failures.is_empty());
    }

    #[test]
    fn patterns_match_only_the_mirrors_own_topics() {
        let stopped = PartitionRow { state: "STOPPED".into(), ..row("old-1", 0, 0) };
        let rows = [row("new-1", 0, 0), row("new-1", 1, 0), row("new-2", 0, 0), stopped];
        let select =
            |list: &str, scope| select(&TopicSelector::parse(list), scope, &rows).unwrap();
        assert_eq!(select("new-.*,x", PatternScope::NotStopped).names, ["new-1", "new-2", "x"]);
        assert_eq!(select(".*", PatternScope::NotStopped).names, ["new-1", "new-2"]);
        assert_eq!(select(".*", PatternScope::All).names, ["new-1", "new-2", "old-1"]);
        let none = select("old.*,y.*", PatternScope::NotStopped);
        assert_eq!(none.names, [""; 0]);
        assert_eq!(
            printed(&failures(&none.failures, "m"), Clusters::MIRROR),
            [
                "Pattern 'old.*' matches only stopped topics, which the mirror 'm' no longer \
                 copies. This command cannot be used on stopped topics.",
                "Pattern 'y.*' matches no topic of mirror m."
            ]
        );
    }

    #[test]
    fn denied_minimum_isr_names_the_missing_permission() {
        let denied = SourcePartitionStatus {
            topic_name: "a".to_owned(),
            is_min_isr_denied: true,
            ..SourcePartitionStatus::default()
        };
        let text = error_lines(&OperationError::BelowMinIsr(vec![denied]), "m", Clusters::MIRROR)
            .concat();
        assert!(text.contains("drain a 0: ") && text.contains("lacks DESCRIBE_CONFIGS"), "{text}");
    }
}
