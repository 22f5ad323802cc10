//! Finds what a failover has left behind, and what takes disk space until an operator acts.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Facts;
use super::finding::Finding;
use crate::problem::Problem;

/// The findings about stopped topics, whether or not others are still copied.
pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut unsettled: BTreeMap<&Problem, Vec<&str>> = BTreeMap::new();
    for (topic, problem) in &facts.topic_problems {
        if matches!(problem, Problem::PolicyUnsettled { .. }) {
            unsettled.entry(problem).or_default().push(topic);
        }
    }
    let unsettled = unsettled.into_iter();
    let unsettled =
        unsettled.filter_map(|(problem, topics)| Finding::about_topics(problem.clone(), topics));

    let keeping =
        facts.partitions.iter().filter(|partition| partition.row.kept_tombstone_bytes > 0);
    let bytes = keeping.clone().map(|partition| partition.row.kept_tombstone_bytes).sum();
    let topics: BTreeSet<&str> = keeping.map(|partition| partition.topic).collect();
    unsettled.chain(Finding::about_topics(Problem::TombstonesKept { bytes }, topics)).collect()
}

/// Whether a problem is one of those.
pub(super) fn is_left_behind(problem: &Problem) -> bool {
    matches!(problem, Problem::PolicyUnsettled { .. } | Problem::TombstonesKept { .. })
}
