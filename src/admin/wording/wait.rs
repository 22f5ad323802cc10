//! Describes the progress of a wait, and the result of waiting for topics to catch up.

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState;
use mirror::problem::{Clusters, Problem};
use operations::catch_up::{CaughtUp, TopicSummary};
use operations::rows::PartitionRow;
use operations::wait::WaitStatus;

use crate::problems;

/// How many partitions are done, and the first reason given by one that is not.
pub fn progress(status: &WaitStatus) -> String {
    if let Some(error) = &status.error {
        return format!("the cluster does not answer: {error}");
    }
    let mut parts = Vec::new();
    if status.lag.minimum() > 0 {
        parts.push(format!("{} records behind", status.lag));
    }
    parts.push(format!("{} of {} partitions", status.done, status.total));
    if let Some(PartitionRow { topic, partition, reason: Some(reason), .. }) = &status.blocker {
        parts.push(format!("{topic}-{partition}: {reason}"));
    }
    parts.join("; ")
}

/// A header, and a row per topic.
pub fn summary(topics: &[TopicSummary]) -> Vec<[String; 5]> {
    let header = ["TOPIC", "PARTITIONS", "CAUGHT-UP", "FAILED", "LAG"].map(str::to_owned);
    [header].into_iter().chain(topics.iter().map(topic_cells)).collect()
}

fn topic_cells(topic: &TopicSummary) -> [String; 5] {
    [
        topic.topic.clone(),
        topic.partitions.to_string(),
        topic.caught_up.to_string(),
        topic.failed.to_string(),
        topic.lag.to_string(),
    ]
}

/// A line for each topic or partition that does not catch up.
pub fn failures(caught_up: &CaughtUp) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &caught_up.removed_topics {
        lines.push(format!("Topic {topic} is no longer mirrored."));
    }
    let (failed, halted): (Vec<_>, Vec<_>) =
        caught_up.ended().cloned().partition(|row| row.is(MirroringState::Failed));
    for (topic, state) in
        halted.iter().map(|row| (&row.topic, &row.state)).collect::<BTreeSet<_>>()
    {
        lines.push(format!("Topic {topic} is {state}."));
    }
    lines.extend(problems::lines(&failed, &BTreeMap::new()));
    lines
}

/// A warning for each error in the last copy of the groups' offsets.
pub fn offset_warnings(errors: &[Problem], clusters: Clusters) -> Vec<String> {
    errors.iter().map(|error| format!("Warning: {}", error.text(clusters))).collect()
}

#[cfg(test)]
mod tests {
    use operations::count::Count;
    use operations::rows::row;

    use super::*;

    #[test]
    fn progress_shows_what_blocks_the_stop() {
        let held = PartitionRow {
            state: "STOPPING".into(),
            reason: Some(Problem::other("too few replicas")),
            ..row("orders", 1, 0)
        };
        let is_stopped = |row: &PartitionRow| row.is(MirroringState::Stopped);
        let text = progress(&WaitStatus::of(&[held], is_stopped));
        assert_eq!(text, "0 of 1 partitions; orders-1: too few replicas");
    }

    #[test]
    fn progress_begins_with_the_lag() {
        let status = WaitStatus::of(&[row("a", 0, 0), row("a", 1, 7)], |row| row.lag == Some(0));
        let status = WaitStatus { lag: Count::Exact(7), ..status };
        assert_eq!(progress(&status), "7 records behind; 1 of 2 partitions");
    }

    #[test]
    fn summary_has_a_row_per_topic() {
        let lines = summary(&[TopicSummary {
            topic: "a".to_owned(),
            partitions: 3,
            caught_up: 2,
            failed: 1,
            lag: Count::Unknown,
        }]);
        assert_eq!(lines[0], ["TOPIC", "PARTITIONS", "CAUGHT-UP", "FAILED", "LAG"]);
        assert_eq!(lines[1], ["a", "3", "2", "1", "?"]);
    }
}
