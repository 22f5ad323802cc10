//! Decides whether applications could fail over now. [`decide`] is the one function that does so:
//! descriptions, checks, metrics and automatic failover all use its result.
//!
//! Brokers collect the [`facts`]. `copy` finds out whether the partitions are being copied,
//! `rules` which other problems there are, and `rating` how much each of them matters.

pub mod comparison;
mod copy;
pub mod differences;
pub mod facts;
pub mod finding;
mod rating;
pub mod remedy;
mod rules;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use self::copy::Phase;
use self::facts::Facts;
use self::finding::{Finding, Permission};
pub use self::rating::Severity;
pub use self::rules::direct_writers;
use crate::problem::{Problem, Subject};
use crate::protection::{Protection, Verdict};

/// The verdict, with the findings that it follows from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// The same as the state in `protection`.
    pub verdict: Verdict,
    pub protection: Protection,
    /// The wall time at which the clusters were compared, if they ever were.
    pub checked_ms: Option<i64>,
    /// How long ago that was, by the broker's clock.
    pub age_ms: Option<i64>,
    /// Why they could not be compared again just now.
    pub source_error: Option<Problem>,
    /// Whether the source could mirror the topics back, as Apache Kafka cannot.
    pub source_can_mirror: Option<bool>,
    /// Worst first.
    pub findings: Vec<Finding>,
}

impl Readiness {
    /// What an operator must fix. After a failover, it is no problem that nothing is copied.
    pub fn blockers(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| {
            let is_expected = self.verdict.is_stopped() && finding.subject == Subject::Copy;
            finding.severity == Severity::Blocker && !is_expected
        })
    }

    /// The warnings, and what could not be checked. They no longer matter after a failover.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| {
            matches!(finding.severity, Severity::Unknown | Severity::Warning)
                && !self.verdict.is_stopped()
        })
    }

    /// Whether a backfill has begun, even if other topics are being copied.
    #[must_use]
    pub fn is_failing_back(&self) -> bool {
        self.verdict == Verdict::FailingBack
            || self.findings.iter().any(|finding| finding.problem == Problem::FailbackInProgress)
    }

    /// Hides all names that a caller may not see.
    pub fn hide_names(&mut self, is_allowed: &dyn Fn(Permission<'_>) -> bool) {
        for finding in &mut self.findings {
            finding.hide_items(is_allowed);
        }
        let Protection { reason, automatic_failover, .. } = &mut self.protection;
        let automatic = automatic_failover.as_mut().and_then(|status| status.reason.as_mut());
        for problem in reason.iter_mut().chain(automatic).chain(&mut self.source_error) {
            problem.hide_names(is_allowed);
        }
    }
}

/// The problems of a mirror, and its verdict. Unless all its topics are stopped, a mirror is READY
/// exactly if none of the problems is a blocker.
#[must_use]
pub fn decide(facts: &Facts<'_>) -> Readiness {
    let copy = copy::assess(facts);
    let findings = ranked(rules::findings(facts, &copy));
    let blocker = findings.iter().find(|finding| finding.severity == Severity::Blocker);
    debug_assert!(copy.phase == Phase::Copying || blocker.is_some());
    let (verdict, reason) = match (copy.phase, blocker) {
        (Phase::FailedOver, _) => (Verdict::FailedOver, copy.reason),
        (Phase::FailingBack, _) => (Verdict::FailingBack, copy.reason),
        (Phase::Interrupted, _) => (Verdict::NotReady, copy.reason),
        // The blocker's items stay out of the reason, because not every caller may see them.
        (Phase::Copying, Some(blocker)) => (Verdict::NotReady, Some(blocker.problem.clone())),
        (Phase::Copying, None) => (Verdict::Ready, None),
    };
    let comparison = facts.comparison.as_ref();
    Readiness {
        verdict,
        protection: Protection {
            state: verdict,
            cause: copy.cause,
            reason,
            since_ms: copy.since_ms,
            behind_ms: copy.behind_ms,
            lag: copy.lag,
            topics: BTreeSet::from_iter(facts.partitions.iter().map(|it| it.topic)).len(),
            forwarding: copy.forwarding,
            automatic_failover: facts.automatic_failover.clone(),
        },
        checked_ms: comparison.map(|comparison| comparison.time_ms),
        age_ms: comparison.map(|comparison| comparison.age_ms(facts.now_ms)),
        source_error: facts.comparison_error.clone(),
        source_can_mirror: comparison.map(|comparison| comparison.source_can_mirror),
        findings,
    }
}

/// Sorts the findings, worst first. A subject that has a fault is not also listed as OK.
fn ranked(mut findings: Vec<Finding>) -> Vec<Finding> {
    let faults = findings.iter().filter(|finding| finding.severity != Severity::Ok);
    let faulty = Vec::from_iter(faults.map(|finding| finding.subject));
    findings
        .retain(|finding| finding.severity != Severity::Ok || !faulty.contains(&finding.subject));
    findings.sort_by_key(|finding| (finding.severity, finding.subject));
    findings
}

#[cfg(test)]
mod tests;
