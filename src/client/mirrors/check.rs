//! The state of a mirror, and whether applications could fail over. The brokers decide both; this
//! file requests them and puts them into words.

use std::collections::BTreeMap;
use std::time::Duration;

pub use mirror::protection::{Cause, Protection, ProtectionState};
pub use mirror::readiness::{Finding, Readiness, Severity, Subject};
use protocol::messages::{
    CheckMirrorRequest, DescribeMirrorDetailsRequest, DescribeMirrorDetailsResponse,
};

use super::admin::{Description, MirrorAdmin};
use super::dialect::only_heliograph;
use super::timestamp::utc;
use crate::error::check_mirror;
use crate::text::plural;
use crate::{Error, Result};

/// How long a check usually waits for the source.
pub const TIMEOUT: Duration = Duration::from_secs(10);

impl Description {
    /// The state of each mirror that has rows.
    pub fn protection(&self) -> BTreeMap<String, Protection> {
        let firsts = self.rows.chunk_by(|a, b| a.mirror == b.mirror).map(|rows| &rows[0]);
        firsts.filter_map(|row| Some((row.mirror.clone(), row.protection.clone()?))).collect()
    }
}

impl MirrorAdmin {
    /// The state of one mirror, or of all. Other implementations of KIP-1279 report none.
    pub async fn protection(&self, mirror: Option<&str>) -> Result<BTreeMap<String, Protection>> {
        let mirror_names = mirror.into_iter().map(str::to_owned).collect();
        let request = DescribeMirrorDetailsRequest {
            mirror_names,
            only_protection: true,
            ..Default::default()
        };
        let mut states = BTreeMap::new();
        let response: DescribeMirrorDetailsResponse = self.send(request.into()).await?;
        for described in response.mirrors {
            let name = described.mirror_name;
            check_mirror(&format!("mirror '{name}'"), described.error_code, None)?;
            if let Some(protection) = described.protection.and_then(Protection::from_wire) {
                states.insert(name, protection);
            }
        }
        Ok(states)
    }

    /// Has a broker compare this cluster with the source. Without a response of the source within
    /// `timeout`, or if that is zero, the findings are those of the last comparison.
    pub async fn check(&self, mirror: &str, timeout: Duration) -> Result<Readiness> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let request = CheckMirrorRequest { mirror_name: mirror.to_owned(), timeout_ms };
        match self.send(request.into()).await {
            Ok(response) => Readiness::from_wire(response).ok_or_else(|| {
                Error::Malformed("the result of the check needs a newer tool".to_owned())
            }),
            Err(Error::MirrorRefused { code, .. }) => {
                let subject = format!("mirror '{mirror}'");
                Err(Error::MirrorRefused { subject, code, message: None })
            }
            Err(error) => Err(only_heliograph(error, "check a mirror")),
        }
    }
}

/// The state as a phrase.
pub fn headline(protection: &Protection) -> String {
    if let Some(recovery_point) = recovery_point(protection) {
        return format!("protected; {recovery_point}");
    }
    let time = |word| protection.since_ms.map(|at| format!(" {word} {}", utc(at)));
    let reason = |joint| protection.reason.as_ref().map(|reason| format!("{joint} {reason}"));
    let (state, details) = match protection.state {
        ProtectionState::Protected if protection.lag == Some(0) => {
            ("protected: no record is known to be missing", [None, None])
        }
        ProtectionState::Protected => {
            let age = |ms| format!(": records of the last {} may be missing", span(ms));
            ("protected", [protection.behind_ms.map(age), None])
        }
        ProtectionState::NotProtected => ("not protected", [time("since"), reason(":")]),
        ProtectionState::FailedOver => ("failed over", [time("at"), reason(", but")]),
    };
    format!("{state}{}", String::from_iter(details.into_iter().flatten()))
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
    let count = |severity| readiness.findings.iter().filter(|it| it.severity == severity).count();
    match [Severity::Blocker, Severity::Unknown, Severity::Warning].map(count) {
        [0, 0, 0] => "Ready to fail over.".to_owned(),
        [0, 0, warnings] => format!("Ready to fail over, with {}.", plural(warnings, "warning")),
        [0, ..] => "No blocker was found, but not everything could be checked.".to_owned(),
        [blockers, ..] => format!("Not ready to fail over: {}.", plural(blockers, "blocker")),
    }
}

/// How old the findings are, if there ever was a comparison.
pub fn age_line(readiness: &Readiness) -> Option<String> {
    let (time, age) = (utc(readiness.checked_ms?), span(readiness.age_ms?));
    Some(format!("The last check against the source was {age} ago, at {time}."))
}

/// What the preview of a stop says about a check. It has its own words for the copy and, while
/// the source is alive, for topics and settings.
pub fn preview_notes(readiness: &Readiness) -> Vec<String> {
    let is_old = readiness.source_error.is_some();
    let findings = readiness.findings.iter().filter(|it| match it.subject {
        _ if it.severity == Severity::Ok => false,
        Subject::Copy | Subject::Standby => false,
        Subject::Topics | Subject::Settings => is_old,
        Subject::Writes
        | Subject::Groups
        | Subject::Logins
        | Subject::Acls
        | Subject::Quotas
        | Subject::Transactions => true,
    });
    let lines = findings.map(|it| match it.severity {
        Severity::Blocker => format!("Not ready: {it}"),
        Severity::Unknown | Severity::Warning | Severity::Ok => format!("Warning: {it}"),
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
