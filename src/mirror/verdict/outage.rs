//! Sums up the partitions that are unavailable at the source. [`crate::availability`] finds them.

use std::collections::BTreeSet;

use super::facts::Facts;
use super::finding::Finding;
use crate::problem::{List, Problem};
use crate::states::DesiredState;

/// The unavailable partitions of a mirror.
pub(super) struct SourceOutage {
    /// How many there are and why, with their topics.
    finding: Finding,
    /// The wall time at which the first of them became unavailable.
    pub since_ms: i64,
}

impl SourceOutage {
    /// Puts its finding in the place of those that are only its symptoms. It adds nothing to the
    /// finding that the whole source is down.
    pub fn explain(&self, findings: &mut Vec<Finding>) {
        findings
            .retain(|it| !matches!(it.problem, Problem::SourceSilent | Problem::WritesFailing));
        if !findings.iter().any(|it| matches!(it.problem, Problem::SourceDown { .. })) {
            findings.insert(0, self.finding.clone());
        }
    }
}

/// `None` if the source could take writes in all partitions that the mirror should copy.
pub(super) fn assess(facts: &Facts<'_>) -> Option<SourceOutage> {
    let active = || {
        let partitions = facts.partitions.iter();
        partitions.filter(|it| {
            it.desired == DesiredState::Active && !facts.losses.contains_key(it.topic)
        })
    };
    let unavailable = Vec::from_iter(active().filter(|it| it.row.outage.cause.is_some()));
    let since_ms = unavailable.iter().map(|it| it.row.outage.since_ms).min()?;
    let causes = BTreeSet::from_iter(unavailable.iter().flat_map(|it| &it.row.outage.cause));
    let problem = Problem::PartitionsUnavailable {
        count: unavailable.len(),
        total: active().count(),
        seconds: (facts.now_ms - since_ms).max(0) / 1_000 + 1,
        causes: List::abbreviated(causes.into_iter().map(Problem::decode)),
    };
    let finding = Finding::about_topics(problem, unavailable.iter().map(|it| it.topic))?;
    Some(SourceOutage { finding, since_ms })
}
