//! Says what an operation has changed, and why it has failed.

use client::mirrors::outcome::{Change, OperationError, Outcome};
use client::mirrors::wait::WaitError;
use client::text::plural;

use crate::start::obstacles;
use crate::text::some_of;
use crate::{drain, min_isr};

/// A line about the change in the words of KIP-1279's tool, down to "topic(s)", because
/// scripts may match them. Empty if there was no change.
pub fn text(outcome: &Outcome, mirror: &str) -> String {
    let (verb, noun, names) = match &outcome.change {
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

pub fn failure_lines(outcome: &Outcome, mirror: &str) -> Vec<String> {
    outcome.failures.iter().flat_map(|failure| error_lines(failure, mirror)).collect()
}

/// What went wrong, and the remedies if there are any.
pub fn error_lines(error: &OperationError, mirror: &str) -> Vec<String> {
    vec![match error {
        OperationError::Topic(topic) => topic.failure_line().unwrap_or_default(),
        OperationError::NoTopics => format!("No topic of mirror {mirror} matches your selection."),
        OperationError::NotInMirror(topic) => format!("Topic {topic} is not in mirror {mirror}."),
        OperationError::UnmatchedPattern(pattern) => {
            format!("Pattern '{pattern}' matches no topic of mirror {mirror}.")
        }
        OperationError::OnlyStoppedTopics(pattern) => {
            format!(
                "Pattern '{pattern}' matches only stopped topics, which the mirror '{mirror}' no \
                 longer copies. This command cannot be used on stopped topics."
            )
        }
        OperationError::Blocked(previews, policy) => return obstacles(previews, *policy),
        OperationError::ExistingTopics(topics) => {
            let why = "Nothing was started: this cluster is not Heliograph, and cannot say which \
                       records --start would discard. The existing topics could lose all their \
                       records on this cluster. To start anyway, add --discard-local-records.";
            let existing = topics
                .iter()
                .map(|topic| format!("Topic {topic} already exists on this cluster."));
            return existing.chain([why.to_owned()]).collect();
        }
        OperationError::DrainRefused => "Nothing was stopped.".to_owned(),
        OperationError::DrainAbandoned { is_interrupted, waiting_for } => {
            let why = if *is_interrupted { "Interrupted" } else { "Timed out" };
            let first = format!("{why}. Nothing was stopped. The drain was waiting for:");
            let items = waiting_for.iter().map(drain::activity).map(|line| format!("- {line}"));
            return [first].into_iter().chain(items).collect();
        }
        OperationError::BelowMinIsr(partitions) => match min_isr::denial(partitions) {
            Some(denial) => format!(
                "Nothing was stopped. Cannot drain {denial}. Either fix is enough: grant that \
                 permission, or get the source's replicas back in sync. Then run this command \
                 again."
            ),
            None => format!(
                "Nothing was stopped. Cannot drain {}. Bring the source's replicas back in sync, \
                 then run this command again. To stop mirroring without the uncopied records \
                 instead, run --stop without --drain.",
                min_isr::problem(partitions).unwrap_or_default()
            ),
        },
        OperationError::StopPending(cause) => format!(
            "The failover is recorded and continues by itself, but {}; --describe shows its \
             state.",
            why_pending(cause)
        ),
        OperationError::SourceUnavailable => {
            "Nothing more was copied, because the topics were already stopped. The source does \
             not answer, and may have newer records. To find out, run this command again when it \
             answers."
                .to_owned()
        }
        OperationError::SourceAhead(topics) => source_ahead(topics),
        OperationError::WrittenAfterDrain => {
            "The topics are stopped, but a producer wrote to the source after copying had ended. \
             This cluster lacks those late records."
                .to_owned()
        }
    }]
}

pub(crate) fn source_ahead(topics: &[String]) -> String {
    format!(
        "The source has newer records in these stopped topics: {}. If producers wrote them to the \
         source, this cluster lacks them. If the source mirrored them from this cluster, they are \
         not missing.",
        some_of(topics)
    )
}

/// A line for each name or pattern of a description's filter that matches nothing.
pub fn unmatched_filters(filters: &[String]) -> Vec<String> {
    filters.iter().map(|filter| format!("No mirror topic matches '{filter}'.")).collect()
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

#[cfg(test)]
mod tests {
    use client::mirrors::admin::TopicOutcome;
    use client::mirrors::request::TopicSelector;
    use client::mirrors::rows::{PartitionRow, row};
    use client::mirrors::selection::{Scope, select};
    use client::mirrors::start;
    use protocol::messages::check_mirror_source_response::SourcePartitionStatus;

    use super::*;

    fn outcome(topic: &str, failure: Option<&str>) -> TopicOutcome {
        let code = if failure.is_some() { 42 } else { 0 };
        TopicOutcome {
            topic: topic.to_owned(),
            code,
            failure: failure.map(str::to_owned),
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
            text(&Outcome::of(Change::Stopped, &outcomes[..1]), "m"),
            "Stopped mirroring for 1 topic(s) in mirror m: [orders-us]\n"
        );
    }

    #[test]
    fn failed_topics_have_a_line_each_and_fail_the_command() {
        let outcomes =
            [outcome("b", Some("no")), outcome("a", None), outcome("aa", Some("never"))];
        let result = Outcome::of(Change::Stopped, &outcomes);
        assert_eq!(text(&result, "m"), "Stopped mirroring for 1 topic(s) in mirror m: [a]\n");
        assert_eq!(failure_lines(&result, "m"), ["Topic aa failed: never", "Topic b failed: no"]);
        assert_eq!(Outcome::of(Change::Stopped, &[]).failures.len(), 1);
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
        assert_eq!(select("new-.*,x", Scope::NotStopped).names, ["new-1", "new-2", "x"]);
        assert_eq!(select(".*", Scope::NotStopped).names, ["new-1", "new-2"]);
        assert_eq!(select(".*", Scope::All).names, ["new-1", "new-2", "old-1"]);
        let none = select("old.*,y.*", Scope::NotStopped);
        assert_eq!(none.names, [""; 0]);
        assert_eq!(
            Vec::from_iter(none.failures.iter().flat_map(|failure| error_lines(failure, "m"))),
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
        let text = error_lines(&OperationError::BelowMinIsr(vec![denied]), "m").concat();
        assert!(text.contains("drain a 0: ") && text.contains("lacks DESCRIBE_CONFIGS"), "{text}");
    }
}
