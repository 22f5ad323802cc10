//! Names the cause of a finding. Each cause is a rule over the events, which returns its evidence.
//! No rule knows the scenario, and a finding that matches no rule gets no cure.

mod losses;
mod results;
mod standstills;

use super::case::Case;
use crate::plan::FindingKind::{self, Aborted, Duplicated, Lost, Reordered, Stuck, Uncommitted};

/// The error with which the test refuses a write. No client retries it.
pub const REFUSAL: &str = "INVALID_RECORD";

#[derive(Debug)]
pub struct Cause {
    pub name: &'static str,
    /// What was seen, and what follows from it.
    pub evidence: String,
    pub cure: String,
}

/// The evidence and the cure, if a rule matches.
type Advice = Option<(String, String)>;

/// A cause's name, the findings that it can explain, and its rule.
type Row = (&'static str, &'static [FindingKind], fn(&Case<'_>) -> Advice);

/// The first rule that matches wins, so those with more specific evidence come first.
const RULES: &[Row] = &[
    ("starts-at-end", &[Lost], losses::starts_at_end),
    ("detour", &[Lost], losses::detour),
    ("weak-acks", &[Lost], losses::weak_acks),
    ("commit-despite-refused-write", &[Lost], losses::commit_despite_refused_write),
    ("abort-without-rewind", &[Lost], losses::abort_without_rewind),
    ("ignored-write-error", &[Lost], losses::ignored_write_error),
    ("skipped-batch", &[Lost], losses::skipped_batch),
    ("dropped-batch", &[Lost], losses::dropped_batch),
    ("auto-commit", &[Lost], losses::auto_commit),
    ("commit-before-result", &[Lost], losses::commit_before_result),
    ("skipped-redelivery", &[Lost], losses::skipped_redelivery),
    ("stops-at-unreadable-record", &[Stuck], standstills::unreadable_record),
    ("ignores-fencing", &[Stuck, Uncommitted], standstills::ignored_fencing),
    ("dies-on-failed-write", &[Stuck], standstills::failed_write),
    ("dies-on-failed-commit", &[Stuck], standstills::failed_commit),
    ("not-fenced", &[Duplicated], results::not_fenced),
    ("offsets-outside-transaction", &[Duplicated], results::offsets_outside_transaction),
    ("not-idempotent", &[Duplicated], results::not_idempotent),
    ("retried-write", &[Duplicated], results::retried_write),
    ("reads-uncommitted", &[Aborted], results::reads_uncommitted),
    ("detour", &[Reordered], results::detour),
    ("unordered", &[Reordered], results::unordered),
];

pub(super) fn find(case: &Case<'_>) -> Option<Cause> {
    let mut rules = RULES.iter().filter(|(_, kinds, _)| kinds.contains(&case.kind));
    rules.find_map(|(name, _, rule)| {
        rule(case).map(|(evidence, cure)| Cause { name, evidence, cure })
    })
}

/// Ends a rule unless a condition holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn advise(evidence: impl Into<String>, cure: impl Into<String>) -> Advice {
    Some((evidence.into(), cure.into()))
}
