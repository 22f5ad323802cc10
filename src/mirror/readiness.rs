//! Whether applications could fail over now: the findings of a check, and its verdict.

use std::collections::BTreeSet;
use std::fmt;

use protocol::messages::describe_mirror_details_response::MirrorSync;
use serde::{Deserialize, Serialize};

use crate::protection::{Cause, Protection, ProtectionState};
use crate::watermarks::OFFSETS_WAIT;

/// Names that a finding keeps; the rest are only counted.
const NAMES_KEPT_MAX: usize = 100;

/// Names in a sentence.
const NAMES_SHOWN_MAX: usize = 5;

/// A source chooses the names and the error messages, and the controller stores them.
const TEXT_BYTES_MAX: usize = 400;

/// A copy that is this far behind gets a warning.
const BEHIND_WARNING_MS: i64 = 5_000;

/// One that is this far behind is not ready. The sample alert rules have the same limit.
const BEHIND_MAX_MS: i64 = 300_000;

/// A sync may fail this often while coordinators are loading.
const SYNC_ERRORS_MAX: i64 = 5;

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Copy,
    /// Writes that the mirror forwards, and those that bypass it.
    Writes,
    Topics,
    Groups,
    Settings,
    Logins,
    Acls,
    Quotas,
    Transactions,
    /// The settings that are recommended for a standby.
    Standby,
}

impl Subject {
    /// Its heading in a list.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Subject::Copy => "Copy",
            Subject::Writes => "Writes",
            Subject::Topics => "Topics",
            Subject::Groups => "Groups",
            Subject::Settings => "Settings",
            Subject::Logins => "Logins",
            Subject::Acls => "ACLs",
            Subject::Quotas => "Quotas",
            Subject::Transactions => "Transactions",
            Subject::Standby => "Standby",
        }
    }

    /// A finding without names or advice.
    #[must_use]
    pub fn finding(self, severity: Severity, text: impl Into<String>) -> Finding {
        let text = bounded(text.into());
        Finding { subject: self, severity, text, names: Vec::new(), count: 0, advice: None }
    }
}

/// How much a finding matters, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Applications would lose data, or not work here.
    Blocker,
    /// The source did not show it.
    Unknown,
    /// A difference that may be intended.
    Warning,
    Ok,
}

/// One line of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub subject: Subject,
    pub severity: Severity,
    pub text: String,
    /// The first of the things that it concerns, if the caller may see them.
    pub names: Vec<String>,
    /// How many there are.
    pub count: usize,
    /// A sentence that says what to do.
    pub advice: Option<String>,
}

impl Finding {
    #[must_use]
    pub fn advise(self, advice: impl Into<String>) -> Finding {
        Finding { advice: Some(advice.into()), ..self }
    }

    /// The finding about these things; `None` if there are none.
    #[must_use]
    pub fn about(self, names: impl IntoIterator<Item = impl Into<String>>) -> Option<Finding> {
        let all = BTreeSet::from_iter(names.into_iter().map(|name| bounded(name.into())));
        let count = all.len();
        let names = all.into_iter().take(NAMES_KEPT_MAX).collect();
        (count > 0).then_some(Finding { names, count, ..self })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.trim_end_matches('.'))?;
        match (self.count, self.names.len()) {
            (0, _) => f.write_str(".")?,
            (count, 0) => write!(f, ": {count} (names not shown).")?,
            (count, _) => write!(f, ": {}.", abbreviated(&self.names, count))?,
        }
        self.advice.iter().try_for_each(|advice| write!(f, " {advice}"))
    }
}

fn bounded(text: String) -> String {
    match text.floor_char_boundary(TEXT_BYTES_MAX) {
        end if end < text.len() => format!("{}…", &text[..end]),
        _ => text,
    }
}

/// The first of `count` names.
pub(crate) fn abbreviated(names: &[impl AsRef<str>], count: usize) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_SHOWN_MAX).map(AsRef::as_ref));
    match count.saturating_sub(shown.len()) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The part of a check that needs the source. The controller keeps the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub time_ms: i64,
    pub source_can_mirror: bool,
    pub findings: Vec<Finding>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// Whether no finding is a blocker.
    #[serde(rename = "ready")]
    pub is_ready: bool,
    pub protection: Protection,
    /// When the clusters were compared, if ever.
    pub checked_ms: Option<i64>,
    /// How long ago that was, by the broker's clock.
    pub age_ms: Option<i64>,
    /// Why they could not be compared again just now.
    pub source_error: Option<String>,
    /// Whether the source could mirror the topics back, as Apache Kafka cannot.
    pub source_can_mirror: Option<bool>,
    /// Worst first.
    pub findings: Vec<Finding>,
}

impl Readiness {
    /// Combines the state now, the findings that need no source, and the latest comparison.
    #[must_use]
    pub fn new(
        protection: Protection,
        mut findings: Vec<Finding>,
        comparison: Option<Comparison>,
        source_error: Option<String>,
        now_ms: i64,
    ) -> Readiness {
        let checked_ms = comparison.as_ref().map(|it| it.time_ms);
        let source_can_mirror = comparison.as_ref().map(|it| it.source_can_mirror);
        findings.push(of_copy(&protection));
        findings.extend(of_direct_writers(&protection));
        if comparison.is_none() {
            let text = "users, ACLs and quotas have never been compared with the source's";
            findings.push(Subject::Logins.finding(Severity::Blocker, text));
        }
        findings.extend(comparison.into_iter().flat_map(|it| it.findings));
        let faulty = findings.iter().filter(|it| it.severity != Severity::Ok);
        let faulty = BTreeSet::from_iter(faulty.map(|it| it.subject));
        findings.retain(|it| it.severity != Severity::Ok || !faulty.contains(&it.subject));
        findings.sort_by_key(|it| (it.severity, it.subject));
        let is_ready = findings.iter().all(|it| it.severity != Severity::Blocker);
        let age_ms = checked_ms.map(|at| (now_ms - at).max(0));
        Readiness {
            is_ready,
            protection,
            checked_ms,
            age_ms,
            source_error,
            source_can_mirror,
            findings,
        }
    }
}

/// A blocker if the sync of group offsets has been failing for as long as a copy may lag.
#[must_use]
pub fn of_offset_sync(sync: &MirrorSync, now_ms: i64) -> Option<Finding> {
    let is_stale = sync.last_success_ms < 0 || now_ms - sync.last_success_ms >= BEHIND_MAX_MS;
    let error = sync.last_error.as_ref().filter(|error| !error.starts_with(OFFSETS_WAIT));
    let is_failing = error.is_some() && sync.errors > SYNC_ERRORS_MAX;
    let text = "the copy of offsets keeps failing, so groups would resume in the wrong place";
    (is_stale && is_failing).then(|| Subject::Groups.finding(Severity::Blocker, text))
}

/// If offsets wait for records: their age, and the partition that holds them back.
#[must_use]
pub fn of_waiting_offsets(sync: &MirrorSync, now_ms: i64) -> Option<Finding> {
    let remarks =
        sync.last_error.as_deref().filter(|remarks| remarks.starts_with(OFFSETS_WAIT))?;
    let age_ms = (sync.last_success_ms >= 0).then(|| now_ms - sync.last_success_ms);
    let age = match age_ms {
        Some(age_ms) => format!("the offsets here are {} s old", age_ms / 1_000),
        None => "no copy of the offsets is on record".to_owned(),
    };
    let is_stale = age_ms.is_none_or(|age_ms| age_ms >= BEHIND_MAX_MS);
    let severity = if is_stale { Severity::Blocker } else { Severity::Warning };
    let finding = Subject::Groups.finding(severity, format!("{age}: {remarks}"));
    Some(finding.advise("After a failover, groups would repeat their work."))
}

/// A warning if producers bypass a mirror that forwards writes.
#[must_use]
pub fn of_direct_writers(protection: &Protection) -> Option<Finding> {
    let seen = protection.forwarding.as_ref().filter(|it| it.direct_writer_count > 0)?;
    let records = match seen.direct_records {
        1 => "1 record was".to_owned(),
        records => format!("{records} records were"),
    };
    let text = format!("{records} written to the source directly");
    let finding = Subject::Writes.finding(Severity::Warning, text).advise(
        "A disaster can lose the newest records of such producers: give them this cluster's \
         address.",
    );
    let names = seen.direct_writers.iter().map(ToString::to_string).collect();
    Some(Finding { names, count: seen.direct_writer_count, ..finding })
}

fn of_copy(protection: &Protection) -> Finding {
    let (severity, text) = match (protection.state, protection.lag.unwrap_or(0)) {
        (ProtectionState::FailedOver, _) => {
            (Severity::Blocker, "all topics are stopped, so nothing is copied".to_owned())
        }
        (ProtectionState::NotProtected, _) => {
            (Severity::Blocker, protection.reason.clone().unwrap_or_default())
        }
        (ProtectionState::Protected, 0) => (Severity::Ok, "all partitions have caught up".into()),
        (ProtectionState::Protected, lag) => {
            let behind_ms = protection.behind_ms.unwrap_or(0);
            let severity = match behind_ms {
                ..BEHIND_WARNING_MS => Severity::Ok,
                BEHIND_WARNING_MS..BEHIND_MAX_MS => Severity::Warning,
                BEHIND_MAX_MS.. => Severity::Blocker,
            };
            (severity, format!("the lag is {lag}, or up to {} s", behind_ms / 1_000 + 1))
        }
    };
    let finding = Subject::Copy.finding(severity, text);
    if protection.cause != Some(Cause::PartlyStopped) {
        return finding;
    }
    finding.advise("Start them again or, if they have moved here, set mirror.topics.exclude.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blockers_a_long_lag_or_no_comparison_make_a_mirror_not_ready() {
        let is_ready = |behind_ms, severity: Option<Severity>| {
            let protection = Protection {
                state: ProtectionState::Protected,
                cause: None,
                reason: None,
                since_ms: None,
                behind_ms: Some(behind_ms),
                lag: Some(1),
                topics: 1,
                forwarding: None,
            };
            let findings = severity.map(|severity| vec![Subject::Acls.finding(severity, "")]);
            let comparison = findings.map(|findings| Comparison {
                time_ms: 0,
                source_can_mirror: false,
                findings,
            });
            Readiness::new(protection, Vec::new(), comparison, None, 0).is_ready
        };
        assert!(is_ready(BEHIND_WARNING_MS, Some(Severity::Unknown)));
        assert!(!is_ready(BEHIND_MAX_MS, Some(Severity::Ok)));
        assert!(!is_ready(0, Some(Severity::Blocker)));
        assert!(!is_ready(0, None));
    }

    #[test]
    fn offset_sync_blocks_only_if_it_keeps_failing() {
        let blocks = |(last_success_ms, errors)| {
            let last_error = Some("no coordinator".to_owned());
            let sync = MirrorSync { last_success_ms, errors, last_error, ..Default::default() };
            of_offset_sync(&sync, BEHIND_MAX_MS).is_some()
        };
        assert_eq!([(0, 9), (-1, 9), (1, 9), (-1, 1)].map(blocks), [true, true, false, false]);
    }

    #[test]
    fn finding_is_bounded_but_counts_everything() {
        let finding = || Subject::Topics.finding(Severity::Warning, "left out");
        let many = finding().about((100..400).map(|n| n.to_string())).unwrap();
        assert_eq!(many.names.len(), NAMES_KEPT_MAX);
        assert_eq!(many.to_string(), "left out: 100, 101, 102, 103, 104 and 295 more.");
        assert!(finding().about(["€".repeat(9_000)]).unwrap().names[0].len() < 500);
    }
}
