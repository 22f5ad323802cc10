//! Names the cause of a finding. Each cause is a rule over the events, which returns its evidence.
//! No rule knows the scenario, and a finding that matches no rule gets no cure.

mod assumptions;
mod calls;
mod commits;
mod losses;
mod promises;
mod results;
mod standstills;

use super::case::Case;
use crate::plan::FindingKind::{
    self, Aborted, Duplicated, Inconsistent, Lost, Reordered, Spread, Stuck, Uncommitted,
};

#[derive(Debug)]
pub struct KnownCause {
    pub name: &'static str,
    /// What was seen, and what follows from it.
    pub evidence: String,
    pub cure: String,
}

/// What a rule returns if it matches.
struct Advice {
    evidence: String,
    cure: String,
}

/// A cause's name, the findings that it can explain, and its rule.
type Row = (&'static str, &'static [FindingKind], fn(&Case<'_>) -> Option<Advice>);

const OF_QUIRKS: &[FindingKind] = &[Lost, Stuck, Uncommitted, Reordered];

/// The first rule that matches wins, so those with more specific evidence come first.
const RULES: &[Row] = &[
    ("starts-at-end", &[Lost], losses::starts_at_end),
    ("assumes-unique-offsets", &[Lost, Stuck, Uncommitted], assumptions::reused_offset),
    ("assumes-no-markers", &[Lost, Stuck, Uncommitted], assumptions::marker),
    ("assumes-usual-keys", OF_QUIRKS, assumptions::key),
    ("assumes-usual-records", OF_QUIRKS, assumptions::contents),
    ("lacks-codec", &[Lost, Stuck], assumptions::codec),
    ("assumes-current-timestamps", OF_QUIRKS, assumptions::timestamp),
    ("join-in-memory", &[Lost], losses::join_in_memory),
    ("lost-dead-letter", &[Lost], losses::lost_dead_letter),
    ("weak-acks", &[Lost], losses::weak_acks),
    ("commit-despite-refused-write", &[Lost], losses::commit_despite_refused_write),
    ("abort-without-rewind", &[Lost], losses::abort_without_rewind),
    ("set-aside", &[Lost], losses::set_aside),
    ("ignored-write-error", &[Lost], losses::ignored_write_error),
    ("ignored-call-error", &[Lost], calls::ignored_call_error),
    ("skipped-batch", &[Lost], losses::skipped_batch),
    ("dropped-batch", &[Lost], losses::dropped_batch),
    ("dropped-at-timeout", &[Lost], commits::dropped_at_timeout),
    ("commit-before-result", &[Lost], commits::commit_before_result),
    ("skipped-redelivery", &[Lost], losses::skipped_redelivery),
    ("stops-at-deleted-records", &[Stuck], standstills::deleted_records),
    ("stops-at-odd-record", &[Stuck], standstills::odd_record),
    ("stops-at-unreadable-record", &[Stuck], standstills::unreadable_record),
    ("gives-up-at-start", &[Stuck], assumptions::failed_start),
    ("batch-too-slow", &[Stuck, Uncommitted], standstills::slow_batch),
    ("ignores-fencing", &[Stuck, Uncommitted], standstills::ignored_fencing),
    ("dies-on-failed-write", &[Stuck], standstills::failed_write),
    ("dies-on-failed-commit", &[Stuck], standstills::failed_commit),
    ("dies-on-failed-call", &[Stuck], calls::failed_call),
    ("not-fenced", &[Duplicated], results::not_fenced),
    ("offsets-outside-transaction", &[Duplicated], results::offsets_outside_transaction),
    ("retried-write", &[Duplicated], results::retried_write),
    ("no-commit-on-stop", &[Duplicated], results::no_commit_on_stop),
    ("no-commit-on-revoke", &[Duplicated], results::no_commit_on_revoke),
    ("not-idempotent", &[Duplicated], results::not_idempotent),
    ("repeated-call", &[Duplicated], calls::repeated_call),
    ("reads-uncommitted", &[Aborted], results::reads_uncommitted),
    ("detour", &[Reordered], results::detour),
    ("unordered", &[Reordered], results::unordered),
    ("no-common-key", &[Spread], results::no_common_key),
];

/// The rules for input that comes as a request, and so has neither deliveries nor commits.
const REQUEST_RULES: &[Row] = &[
    ("assumes-usual-records", OF_QUIRKS, assumptions::contents),
    ("assumes-current-timestamps", OF_QUIRKS, assumptions::timestamp),
    ("weak-acks", &[Lost], losses::weak_acks),
    ("responds-before-write", &[Lost], promises::responds_before_write),
    ("dual-write", &[Lost, Inconsistent], promises::dual_write),
    ("dies-on-failed-call", &[Stuck], calls::failed_call),
    ("repeated-request", &[Duplicated], promises::repeated_request),
    ("repeated-call", &[Duplicated], calls::repeated_call),
    ("unordered", &[Reordered], results::unordered),
    ("no-common-key", &[Spread], results::no_common_key),
];

pub(super) fn find(case: &Case<'_>) -> Option<KnownCause> {
    // The rules follow a record of the input, and know nothing of a copy that is read back.
    require(case.kind != Lost || !case.unusual_topics().any(|topic| case.reads(topic)))?;
    let rules = if case.input.is_request() { REQUEST_RULES } else { RULES };
    let mut rules = rules.iter().filter(|(_, kinds, _)| kinds.contains(&case.kind));
    rules.find_map(|(name, _, rule)| {
        rule(case).map(|Advice { evidence, cure }| KnownCause { name, evidence, cure })
    })
}

/// Ends a rule unless a condition holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::GOLDEN;

    #[test]
    fn each_cause_has_its_own_name_and_a_golden_case() {
        let files = std::fs::read_dir(GOLDEN.directory()).unwrap();
        let scripts: String =
            files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
        for rules in [RULES, REQUEST_RULES] {
            for (name, ..) in rules {
                assert_eq!(rules.iter().filter(|row| row.0 == *name).count(), 1, "{name}");
                assert!(scripts.contains(&format!("\n  {name}: ")), "no script shows {name}");
            }
        }
    }
}
