//! Describes the state of a mirror, and whether applications could fail over.

use std::collections::BTreeMap;

use client::mirrors::check::{Protection, ProtectionState, Readiness, Severity, Subject};
use client::text::plural;

use crate::timestamp::utc;

/// The state as a phrase.
pub fn headline(protection: &Protection) -> String {
    if let Some(recovery_point) = recovery_point(protection) {
        return format!("protected; {recovery_point}");
    }
    let time = |preposition: &str| {
        protection.since_ms.map(|ms| format!(" {preposition} {}", utc(ms))).unwrap_or_default()
    };
    let reason = |separator: &str| {
        let reason = protection.reason.as_ref();
        reason.map(|reason| format!("{separator} {reason}")).unwrap_or_default()
    };
    match protection.state {
        ProtectionState::Protected if protection.lag == Some(0) => {
            "protected: no record is known to be missing".to_owned()
        }
        ProtectionState::Protected => match protection.behind_ms {
            Some(ms) => format!("protected: records of the last {} may be missing", span(ms)),
            None => "protected".to_owned(),
        },
        ProtectionState::NotProtected => format!("not protected{}{}", time("since"), reason(":")),
        ProtectionState::FailedOver => format!("failed over{}{}", time("at"), reason(", but")),
    }
}

/// Whether a disaster would lose anything, for a protected mirror that forwards writes.
pub fn recovery_point(protection: &Protection) -> Option<String> {
    let is_protected = protection.state == ProtectionState::Protected;
    let seen = protection.forwarding.as_ref().filter(|_| is_protected)?;
    Some(if seen.zero_recovery_point && seen.is_partial() {
        format!(
            "the recovery point is zero for forwarded writes with acks=all; no direct write to \
             the source was seen, but that covers only the last {} s",
            seen.observed_ms / 1_000
        )
    } else if seen.zero_recovery_point {
        format!(
            "the recovery point is zero for acks=all: writes are forwarded, and none has gone to \
             the source directly in the last {} s",
            seen.observed_ms / 1_000
        )
    } else {
        let verdict = match seen.direct_writer_count {
            0 => "may not be zero",
            _ => "is not zero",
        };
        format!(
            "the recovery point {verdict}: records written to the source directly in the last {} \
             may be missing",
            span(protection.behind_ms.unwrap_or(0))
        )
    })
}

/// The state as a sentence.
pub fn state_line(mirror: &str, protection: &Protection) -> String {
    let verb = if protection.state == ProtectionState::FailedOver { "" } else { "is " };
    format!("Mirror {mirror} {verb}{}.", headline(protection).trim_end_matches('.'))
}

/// A sentence for each mirror.
pub fn lines(mirrors: &BTreeMap<String, Protection>) -> Vec<String> {
    mirrors.iter().map(|(mirror, protection)| state_line(mirror, protection)).collect()
}

/// The answer to "could we fail over now?".
pub fn verdict(readiness: &Readiness) -> String {
    let count = |severity| {
        readiness.findings.iter().filter(|finding| finding.severity == severity).count()
    };
    let blockers = count(Severity::Blocker);
    let warnings = count(Severity::Warning);
    if blockers > 0 {
        format!("Not ready to fail over: {}.", plural(blockers, "blocker"))
    } else if count(Severity::Unknown) > 0 {
        "No blocker was found, but not everything could be checked.".to_owned()
    } else if warnings > 0 {
        format!("Ready to fail over, with {}.", plural(warnings, "warning"))
    } else {
        "Ready to fail over.".to_owned()
    }
}

/// How old the findings are, if there ever was a comparison.
pub fn age_line(readiness: &Readiness) -> Option<String> {
    let time = utc(readiness.checked_ms?);
    let age = span(readiness.age_ms?);
    Some(format!("The last check against the source was {age} ago, at {time}."))
}

/// The findings that the preview of a stop shows. The preview's own report already covers the
/// copy, and also topics and settings while the source is alive.
pub fn preview_notes(readiness: &Readiness) -> Vec<String> {
    let is_old = readiness.source_error.is_some();
    let findings = readiness.findings.iter().filter(|finding| match finding.subject {
        _ if finding.severity == Severity::Ok => false,
        Subject::Copy | Subject::Standby => false,
        Subject::Topics | Subject::Settings => is_old,
        Subject::Writes
        | Subject::Groups
        | Subject::Logins
        | Subject::Acls
        | Subject::Quotas
        | Subject::Transactions => true,
    });
    let lines = findings.map(|finding| match finding.severity {
        Severity::Blocker => format!("Not ready: {finding}"),
        Severity::Unknown | Severity::Warning | Severity::Ok => format!("Warning: {finding}"),
    });
    age_line(readiness).filter(|_| is_old).into_iter().chain(lines).collect()
}

/// A duration, rounded up.
fn span(ms: i64) -> String {
    match ms.unsigned_abs().div_ceil(1_000).max(1) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}
