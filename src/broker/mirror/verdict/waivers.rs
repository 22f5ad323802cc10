//! Lets an operator do without a check that cannot run, by naming it in `mirror.check.exclude`.

use super::finding::Finding;
use super::rating::Severity;
use crate::problem::{List, Problem, Subject};

/// The made-up name on which checks try the permissions for names that they cannot know.
pub const PROBE: &str = "heliograph-check";

/// Waives the check of ACLs. Topics then start even if the source hides what it denies.
pub const ACLS: &str = "check:acls";

/// Accepts that a destination without an authorizer copies a source that has one.
pub const AUTHORIZER: &str = "check:authorizer";

/// Whether the entries of `mirror.check.exclude` waive a check. Only its literal name does so,
/// because a pattern for users or topics may match that by accident.
#[must_use]
pub fn is_waived(check_exclude: &[String], check: &str) -> bool {
    check_exclude.iter().any(|entry| entry == check)
}

/// The name that waives the check of a subject. No topic can have it, because of its colon.
#[must_use]
pub const fn name_of(subject: Subject) -> Option<&'static str> {
    Some(match subject {
        Subject::Topics => "check:topics",
        Subject::Groups => "check:groups",
        Subject::Settings => "check:settings",
        Subject::Logins => "check:logins",
        Subject::Acls => ACLS,
        Subject::Quotas => "check:quotas",
        Subject::Writes => "check:writes",
        Subject::Transactions => "check:transactions",
        Subject::Copy | Subject::Health | Subject::Disks | Subject::Standby | Subject::Note => {
            return None;
        }
    })
}

/// Replaces the findings on waived checks that could not run by one note. What such a check has
/// found when it could run still counts.
pub(super) fn apply(findings: &mut Vec<Finding>, check_exclude: &[String]) {
    let mut waived = Vec::new();
    findings.retain(|finding| {
        let name = name_of(finding.subject).filter(|name| {
            finding.severity == Severity::Unknown && is_waived(check_exclude, name)
        });
        waived.extend(name.map(str::to_owned));
        name.is_none()
    });

    waived.sort_unstable();
    waived.dedup();
    let checks = List::complete(waived).non_empty();
    findings.extend(checks.map(|checks| Finding::from(Problem::ChecksWaived { checks })));
}
