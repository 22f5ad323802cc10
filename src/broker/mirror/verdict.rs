//! Decides whether applications could fail over now. [`decide`] is the one function that does so:
//! descriptions, checks and metrics all use its result.
//!
//! Brokers collect the [`facts`]. `copy` finds out whether the partitions are being copied,
//! `outage` whether the source can take writes, `rules` which other problems there are, and
//! `rating` how much each of them matters. A check that could not run counts like a blocker,
//! unless it is among the [`waivers`].

pub mod comparison;
mod copy;
mod curable;
pub mod differences;
pub mod facts;
pub mod finding;
pub mod hidden_topics;
mod loss;
mod outage;
mod rating;
pub mod remedy;
mod rules;
pub mod standby;
mod stopped;
pub mod waivers;
pub(crate) mod wire;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use self::copy::{CopyPhase, CopyState};
use self::facts::Facts;
use self::finding::Finding;
pub use self::rating::Severity;
use self::standby::StandbyFacts;
use crate::problem::{Permission, Problem, Subject};
use crate::protection::{Protection, UnprotectedCause, Verdict};

/// Everything that the verdict depends on.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    pub facts: Facts<'a>,
    pub standby: StandbyFacts<'a>,
}

/// The verdict, with the findings that it follows from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// Equal to the state in `protection`.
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
    /// The findings that an operator must fix, including the checks that could not run.
    pub fn blockers(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| self.needs_fixing(finding))
    }

    /// The other faults. After a failover, only those matter that it has left behind.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| {
            finding.severity != Severity::Ok
                && !self.needs_fixing(finding)
                && (!self.verdict.is_stopped() || stopped::is_left_behind(&finding.problem))
        })
    }

    /// After a failover, it is no problem that nothing is copied or checked. And a failure of the
    /// source explains why it does not answer a check.
    fn needs_fixing(&self, finding: &Finding) -> bool {
        let is_stopped = self.verdict.is_stopped();
        let is_explained = self.verdict.is_source_failure() && finding.is_unanswered();
        match finding.severity {
            Severity::Blocker => !is_stopped || finding.subject != Subject::Copy,
            Severity::Unknown => !is_stopped && !is_explained,
            Severity::Warning | Severity::Ok => false,
        }
    }

    /// Differences that are no fault, and that commands therefore do not repeat.
    pub fn notes(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.subject == Subject::Note)
    }

    /// Whether the source has answered every request of the check, if only with a refusal.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.source_error.is_none() && !self.findings.iter().any(Finding::is_unanswered)
    }

    /// Whether a backfill has begun, even if other topics are being copied.
    #[must_use]
    pub fn is_failing_back(&self) -> bool {
        self.verdict == Verdict::FailingBack
            || self.findings.iter().any(|finding| finding.problem == Problem::FailbackInProgress)
    }

    /// Whether the source's controllers are down. Its brokers may still take writes.
    #[must_use]
    pub fn lacks_source_controllers(&self) -> bool {
        let mut problems = self.findings.iter().map(|finding| &finding.problem);
        problems.any(|problem| matches!(problem, Problem::SourceControllersSilent { .. }))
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
/// exactly if none of the problems is a blocker, and every check has run or is waived.
#[must_use]
pub fn decide(inputs: &Inputs<'_>) -> Readiness {
    let facts = &inputs.facts;
    let copy = copy::assess(facts);
    let outage = outage::assess(facts);
    let forwarding = standby::recovery_point(facts, &inputs.standby, &copy);

    let compared = rules::still_valid(facts);
    let observed =
        standby::findings(facts, &inputs.standby, &copy, forwarding.as_ref(), &compared);
    let mut findings = rules::findings(facts, &copy, observed, compared);
    if let Some(outage) = &outage {
        outage.explain(&mut findings);
    }
    waivers::apply(&mut findings, &facts.check_exclude);
    let findings = ranked(findings);

    let (verdict, reason) = situation(facts, &copy, &findings);
    let comparison = facts.comparison.as_ref();
    Readiness {
        verdict,
        protection: Protection {
            state: verdict,
            cause: copy.cause,
            reason,
            since_ms: copy.since_ms.or(outage.map(|outage| outage.since_ms)),
            behind_ms: copy.behind_ms,
            lag: copy.lag,
            topics: facts
                .partitions
                .iter()
                .map(|partition| partition.topic)
                .collect::<BTreeSet<_>>()
                .len(),
            forwarding,
            automatic_failover: inputs.standby.automatic_failover.clone(),
        },
        checked_ms: comparison.map(|comparison| comparison.time_ms),
        age_ms: comparison.map(|comparison| comparison.age_ms(facts.now_ms)),
        source_error: facts.comparison_error.clone(),
        source_can_mirror: comparison.map(|comparison| comparison.source_can_mirror),
        findings,
    }
}

/// The verdict with its reason. Of several situations, it names the one to deal with first. The
/// items of a finding stay out of the reason, because not every caller may see them.
fn situation(
    facts: &Facts<'_>,
    copy: &CopyState,
    findings: &[Finding],
) -> (Verdict, Option<Problem>) {
    let blockers = findings.iter().filter(|finding| finding.severity.prevents_ready());
    let find = |is_wanted: fn(&Problem) -> bool| {
        blockers
            .clone()
            .map(|finding| &finding.problem)
            .find(|problem| is_wanted(problem))
            .cloned()
    };
    let first = find(|_| true);
    debug_assert!(copy.phase == CopyPhase::Copying || first.is_some());
    let lost_quorum = rules::lost_quorum(facts).cloned();
    let down = find(|problem| matches!(problem, Problem::SourceDown { .. }));
    let unavailable = find(|problem| matches!(problem, Problem::PartitionsUnavailable { .. }));
    let disaster = loss::disaster(facts);
    let reason = copy.reason.clone();
    match (copy.phase, copy.cause) {
        (CopyPhase::FailedOver, _) => (Verdict::FailedOver, reason),
        (CopyPhase::FailingBack, _) => (Verdict::FailingBack, reason),
        _ if lost_quorum.is_some() => (Verdict::NotReady, lost_quorum),
        (_, Some(UnprotectedCause::Stopping)) => (Verdict::NotReady, reason),
        _ if down.is_some() => (Verdict::KafkaUnavailable, down),
        _ if disaster.is_some() => (Verdict::KafkaLostData, disaster),
        _ if unavailable.is_some() => (Verdict::KafkaUnavailable, unavailable),
        (CopyPhase::Interrupted, _) => (Verdict::NotReady, reason),
        (CopyPhase::Copying, _) if first.is_some() => (Verdict::NotReady, first),
        (CopyPhase::Copying, _) => (Verdict::Ready, None),
    }
}

/// Sorts the findings, worst first. A subject that has a fault is not also listed as OK.
fn ranked(mut findings: Vec<Finding>) -> Vec<Finding> {
    let faults = findings.iter().filter(|finding| finding.severity != Severity::Ok);
    let faulty: Vec<_> = faults.map(|finding| finding.subject).collect();
    findings
        .retain(|finding| finding.severity != Severity::Ok || !faulty.contains(&finding.subject));
    findings.sort_by_key(|finding| (finding.severity, finding.subject));
    findings
}

#[cfg(test)]
mod tests;
