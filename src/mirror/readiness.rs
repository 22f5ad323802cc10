//! Whether applications could fail over now: the findings of a check, and its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use protocol::ids::NodeId;
use protocol::messages::describe_mirror_details_response::MirrorSync;
use serde::{Deserialize, Serialize};

use crate::protection::{Cause, PartitionFacts, Protection};
use crate::remedy::Remedy;
use crate::watermarks::OFFSETS_WAIT;

/// How many names a finding keeps. The rest are only counted.
const NAMES_KEPT_MAX: usize = 100;

/// How many names a sentence lists.
const NAMES_SHOWN_MAX: usize = 5;

/// Names and messages are truncated to this size, because they come from the source and end up
/// in the controller's log.
const TEXT_BYTES_MAX: usize = 400;

/// A copy that is this far behind gets a warning.
const BEHIND_WARNING_MS: i64 = 5_000;

/// A copy that is this far behind is not ready. The sample alert rules have the same limit.
const BEHIND_MAX_MS: i64 = 300_000;

/// A sync may fail this often while coordinators are loading.
const SYNC_ERRORS_MAX: i64 = 5;

/// A comparison whose findings have not changed is stored again only after this long.
const COMPARISON_RENEWAL_MS: i64 = 300_000;

/// A comparison is stale once this many checks in a row have failed to renew it.
const MISSED_CHECKS_MAX: i64 = 4;

/// Begins the reason of a partition that has failed with [`crate::SourceError::NotAuthorized`].
const LACKS_RIGHT: &str = "the mirror's user lacks ";

/// The one answer to "could we fail over now?", which every view shows. It never prevents a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The copy is current, and the last check is recent and has found no blocker.
    Ready,
    /// Something blocks a failover.
    NotReady,
    /// All topics are stopped, and so writable here.
    FailedOver,
    /// A push-back has begun or finished, and the topics have not been started again.
    FailingBack,
}

impl Verdict {
    /// Its name in metrics and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Verdict::Ready => "ready",
            Verdict::NotReady => "not-ready",
            Verdict::FailedOver => "failed-over",
            Verdict::FailingBack => "failing-back",
        }
    }

    /// Whether all topics are stopped.
    #[must_use]
    pub const fn is_stopped(self) -> bool {
        matches!(self, Verdict::FailedOver | Verdict::FailingBack)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Ready => "READY",
            Verdict::NotReady => "NOT READY",
            Verdict::FailedOver => "FAILED OVER",
            Verdict::FailingBack => "FAILING BACK",
        })
    }
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Copy,
    /// The free space of this cluster's brokers.
    Disks,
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
            Subject::Disks => "Disks",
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
        Finding {
            subject: self,
            severity,
            text: truncated(text.into()),
            names: Vec::new(),
            count: 0,
            advice: None,
            remedy: None,
            remedy_argument: None,
        }
    }
}

/// How much a finding matters, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Applications would lose data, or not work here.
    Blocker,
    /// The comparison was not possible, because the source did not provide the information.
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
    /// The first few of the affected topics, groups or users, if the caller may see them.
    pub names: Vec<String>,
    /// How many are affected, including those that `names` leaves out.
    pub count: usize,
    /// A sentence that says what to do.
    pub advice: Option<String>,
    pub remedy: Option<Remedy>,
    /// The value of [`Remedy::argument`]. A broker adds it to a response if the caller may see it.
    #[serde(rename = "remedyArgument")]
    pub remedy_argument: Option<String>,
}

impl Finding {
    #[must_use]
    pub fn with_remedy(self, remedy: Remedy) -> Finding {
        Finding { remedy: Some(remedy), ..self }
    }

    #[must_use]
    pub fn advise(self, advice: impl Into<String>) -> Finding {
        Finding { advice: Some(advice.into()), ..self }
    }

    /// Whether it names transaction coordinators that a stop would wait for.
    #[must_use]
    pub fn is_missing_coordinator(&self) -> bool {
        matches!(self.remedy, Some(Remedy::ElectCoordinators | Remedy::LowerCoordinatorMinIsr))
    }

    /// Adds the affected topics, groups or users. Returns `None` if nothing is affected.
    #[must_use]
    pub fn about(self, names: impl IntoIterator<Item = impl Into<String>>) -> Option<Finding> {
        let all: BTreeSet<_> = names.into_iter().map(|name| truncated(name.into())).collect();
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

fn truncated(text: String) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    if end < text.len() { format!("{}…", &text[..end]) } else { text }
}

/// Lists the first few names, and says how many of the total `count` are left out.
pub(crate) fn abbreviated(names: &[impl AsRef<str>], count: usize) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN_MAX).map(AsRef::as_ref).collect();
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

impl Comparison {
    /// Whether the controller must store this comparison. Most checks find nothing new, and write
    /// no record.
    #[must_use]
    pub fn replaces(&self, stored: &Comparison) -> bool {
        self.findings != stored.findings || self.time_ms - stored.time_ms >= COMPARISON_RENEWAL_MS
    }

    /// A blocker if checks, which are due every `interval_ms`, have stopped renewing it.
    #[must_use]
    pub fn staleness(&self, interval_ms: i64, now_ms: i64) -> Option<Finding> {
        let overdue_ms = now_ms - self.time_ms - COMPARISON_RENEWAL_MS;
        let text = "the last check against the source is too old to rely on";
        (overdue_ms > interval_ms.saturating_mul(MISSED_CHECKS_MAX))
            .then(|| Subject::Copy.finding(Severity::Blocker, text))
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// The same as the state in `protection`.
    pub verdict: Verdict,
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
    /// Decides the verdict, from the state of the copy, the findings that need no source, and the
    /// latest comparison.
    #[must_use]
    pub fn new(
        mut protection: Protection,
        mut findings: Vec<Finding>,
        comparison: Option<Comparison>,
        source_error: Option<String>,
        now_ms: i64,
    ) -> Readiness {
        let checked_ms = comparison.as_ref().map(|comparison| comparison.time_ms);
        let source_can_mirror = comparison.as_ref().map(|comparison| comparison.source_can_mirror);
        let has_copy_blocker = findings.iter().any(|finding| {
            finding.subject == Subject::Copy && finding.severity == Severity::Blocker
        });
        // The findings of `of_partitions` say the same as the reason, with remedies.
        if protection.is_copying() || !has_copy_blocker {
            findings.push(of_copy(&protection));
        }
        findings.extend(of_direct_writers(&protection));
        if comparison.is_none() && protection.cause != Some(Cause::NoTopics) {
            let text = "users, ACLs and quotas have never been compared with the source's";
            findings.push(Subject::Logins.finding(Severity::Blocker, text));
        }
        findings.extend(comparison.into_iter().flat_map(|comparison| comparison.findings));
        // A subject that has a fault must not also be listed as OK.
        let faulty = findings.iter().filter(|finding| finding.severity != Severity::Ok);
        let faulty: BTreeSet<_> = faulty.map(|finding| finding.subject).collect();
        findings.retain(|finding| {
            finding.severity != Severity::Ok || !faulty.contains(&finding.subject)
        });
        findings.sort_by_key(|finding| (finding.severity, finding.subject));
        let blocker = findings.iter().find(|finding| finding.severity == Severity::Blocker);
        if let (Verdict::Ready, Some(blocker)) = (protection.state, blocker) {
            protection.state = Verdict::NotReady;
            // The names stay out of it, because not every caller may see them.
            protection.reason = Some(blocker.text.clone());
        }
        let age_ms = checked_ms.map(|checked_ms| (now_ms - checked_ms).max(0));
        Readiness {
            verdict: protection.state,
            protection,
            checked_ms,
            age_ms,
            source_error,
            source_can_mirror,
            findings,
        }
    }
}

/// One blocker for each reason why partitions are not being copied, with their topics.
/// `source_problem` says why the source cannot be used, if it cannot.
#[must_use]
pub fn of_partitions(
    partitions: &[PartitionFacts<'_>],
    source_problem: Option<&str>,
) -> Vec<Finding> {
    if partitions.iter().all(PartitionFacts::is_writable) {
        return Vec::new();
    }
    let mut topics: BTreeMap<(Cause, bool), BTreeSet<&str>> = BTreeMap::new();
    for partition in partitions {
        let Some(cause) = partition.cause(source_problem.is_some()) else { continue };
        let reason = partition.row.reason.as_deref().unwrap_or_default();
        let lacks_right = cause == Cause::Failed && reason.contains(LACKS_RIGHT);
        topics.entry((cause, lacks_right)).or_default().insert(partition.topic);
    }
    let findings = topics.into_iter().filter_map(|((cause, lacks_right), topics)| {
        match source_problem.filter(|_| cause == Cause::SourceDown) {
            Some(problem) => Some(Subject::Copy.finding(Severity::Blocker, problem)),
            None if lacks_right => Subject::Copy
                .finding(Severity::Blocker, "the mirror's user may not read topics at the source")
                .with_remedy(Remedy::AllowReadingAndRecover)
                .about(topics),
            None => of_cause(cause).about(topics),
        }
    });
    findings.collect()
}

fn of_cause(cause: Cause) -> Finding {
    let finding = Subject::Copy.finding(Severity::Blocker, cause.phrase());
    match cause {
        Cause::Failed => finding
            .advise("To see why, run kafka-mirrors --describe.")
            .with_remedy(Remedy::RecoverTopics),
        Cause::Paused => finding
            .advise(
                "If your applications no longer use the source, fail over instead of \
             resuming the mirror.",
            )
            .with_remedy(Remedy::ResumeTopics),
        Cause::PartlyStopped => finding
            .advise(
                "Mirror the topics again. If you have moved their applications to the standby \
                 for good, add the topics to mirror.topics.exclude instead.",
            )
            .with_remedy(Remedy::StartTopics),
        Cause::NoTopics
        | Cause::Stopping
        | Cause::SourceDown
        | Cause::Offline
        | Cause::DiskFull
        | Cause::SourceSilent
        | Cause::CatchingUp
        | Cause::SourceInUse
        | Cause::PushedBack => finding,
    }
}

/// Says that the disks of these brokers are full.
#[must_use]
pub fn full_disks_phrase(brokers: &BTreeSet<NodeId>) -> String {
    let ids = Vec::from_iter(brokers.iter().map(ToString::to_string));
    match &ids[..] {
        [only] => format!("the disk of broker {only} is full"),
        _ => format!("the disks of brokers {} are full", abbreviated(&ids, ids.len())),
    }
}

/// A blocker if full disks keep applications from writing, and a warning while enough other
/// brokers have space.
#[must_use]
pub fn of_full_disks(brokers: &BTreeSet<NodeId>, refuses_writes: bool) -> Option<Finding> {
    if brokers.is_empty() {
        return None;
    }
    let (severity, effect) = match refuses_writes {
        true => (Severity::Blocker, "applications can read from the standby, but not write to it"),
        false => (Severity::Warning, "the standby keeps fewer copies of new records"),
    };
    let text = format!("{}, so {effect}", full_disks_phrase(brokers));
    Some(Subject::Disks.finding(severity, text).advise(
        "Add disk space, or delete data as 'heliograph guide maintenance' describes. No restart \
         is needed.",
    ))
}

/// A blocker if the sync of group offsets has been failing for as long as a copy may lag.
#[must_use]
pub fn of_offset_sync(sync: &MirrorSync, now_ms: i64) -> Option<Finding> {
    let is_stale = sync.last_success_ms < 0 || now_ms - sync.last_success_ms >= BEHIND_MAX_MS;
    let error = sync.last_error.as_ref().filter(|error| !error.starts_with(OFFSETS_WAIT));
    let is_failing = error.is_some() && sync.errors > SYNC_ERRORS_MAX;
    let text =
        "copying the offsets of groups keeps failing, so groups would resume in the wrong place";
    (is_stale && is_failing).then(|| Subject::Groups.finding(Severity::Blocker, text))
}

/// If offsets are waiting for records, reports their age and the partition that holds them back.
#[must_use]
pub fn of_waiting_offsets(sync: &MirrorSync, now_ms: i64) -> Option<Finding> {
    let remarks =
        sync.last_error.as_deref().filter(|remarks| remarks.starts_with(OFFSETS_WAIT))?;
    let age_ms = (sync.last_success_ms >= 0).then(|| now_ms - sync.last_success_ms);
    let age = match age_ms {
        Some(age_ms) => format!("the offsets on the standby are {} s old", age_ms / 1_000),
        None => "the offsets of groups are not known to have been copied".to_owned(),
    };
    let is_stale = age_ms.is_none_or(|age_ms| age_ms >= BEHIND_MAX_MS);
    let severity = if is_stale { Severity::Blocker } else { Severity::Warning };
    let finding = Subject::Groups.finding(severity, format!("{age}: {remarks}"));
    Some(finding.advise("After a failover, groups would process some records a second time."))
}

/// A warning if producers bypass a mirror that forwards writes.
#[must_use]
pub fn of_direct_writers(protection: &Protection) -> Option<Finding> {
    let forwarding =
        protection.forwarding.as_ref().filter(|forwarding| forwarding.direct_writer_count > 0)?;
    let records = match forwarding.direct_records {
        1 => "1 record was".to_owned(),
        records => format!("{records} records were"),
    };
    let text = format!("{records} written to the source directly");
    let finding = Subject::Writes.finding(Severity::Warning, text).advise(
        "If the source is lost, records that are not mirrored yet are lost too. Set \
         bootstrap.servers of the producers to the standby's address.",
    );
    let names = forwarding.direct_writers.iter().map(ToString::to_string).collect();
    Some(Finding { names, count: forwarding.direct_writer_count, ..finding })
}

/// The finding on the mirror's state and lag.
fn of_copy(protection: &Protection) -> Finding {
    let (severity, text) = match (protection.state, protection.lag.unwrap_or(0)) {
        (Verdict::FailedOver | Verdict::FailingBack, _) => {
            (Severity::Blocker, "all topics are stopped, so nothing is copied".to_owned())
        }
        (Verdict::NotReady, _) => {
            (Severity::Blocker, protection.reason.clone().unwrap_or_default())
        }
        (Verdict::Ready, 0) => (Severity::Ok, "all partitions have caught up".into()),
        (Verdict::Ready, lag) => {
            let behind_ms = protection.behind_ms.unwrap_or(0);
            let severity = match behind_ms {
                ..BEHIND_WARNING_MS => Severity::Ok,
                BEHIND_WARNING_MS..BEHIND_MAX_MS => Severity::Warning,
                BEHIND_MAX_MS.. => Severity::Blocker,
            };
            (
                severity,
                format!(
                    "the lag is {lag}, so the standby is up to {} s behind",
                    behind_ms / 1_000 + 1
                ),
            )
        }
    };
    Subject::Copy.finding(severity, text)
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;

    use super::*;
    use crate::protection::{Timeline, assess};
    use crate::{DesiredState, SourceError};

    fn comparison(time_ms: i64, findings: Vec<Finding>) -> Comparison {
        Comparison { time_ms, source_can_mirror: false, findings }
    }

    /// The verdict and the remedies of the blockers, for one topic in each of these states.
    fn judge(
        states: &[(DesiredState, &str)],
        source_problem: Option<&str>,
    ) -> (Verdict, Vec<Option<Remedy>>) {
        let refusal = SourceError::NotAuthorized { right: "READ on topic t".to_owned() };
        let rows = Vec::from_iter(states.iter().map(|(_, state)| DescribedMirrorPartition {
            state: (*state).to_owned(),
            reason: Some(refusal.to_string()),
            destination_offset: 0,
            lag: 0,
            ..DescribedMirrorPartition::default()
        }));
        let partitions =
            Vec::from_iter(states.iter().zip(&rows).map(|(&(desired, topic), row)| {
                PartitionFacts {
                    topic,
                    desired,
                    is_excluded: false,
                    lacks_space: false,
                    stopped_ms: None,
                    row,
                }
            }));
        let protection = assess(&partitions, source_problem, Timeline::default(), 0);
        let findings = of_partitions(&partitions, source_problem);
        let compared = Some(comparison(0, Vec::new()));
        let readiness = Readiness::new(protection, findings, compared, None, 0);
        let blockers = readiness.findings.iter().filter(|it| it.severity == Severity::Blocker);
        (readiness.verdict, blockers.map(|finding| finding.remedy).collect())
    }

    #[test]
    fn each_fault_of_the_copy_is_one_blocker_with_its_remedy() {
        let good = (DesiredState::Active, "MIRRORING");
        let failed = (DesiredState::Active, "FAILED");
        let paused = (DesiredState::Paused, "PAUSED");
        let stopped = (DesiredState::Stopped, "STOPPED");
        assert_eq!(judge(&[good], None), (Verdict::Ready, vec![]));
        assert_eq!(judge(&[], None), (Verdict::NotReady, vec![None]));
        assert_eq!(judge(&[good, failed], Some("down")), (Verdict::NotReady, vec![None]));
        assert_eq!(judge(&[stopped], Some("down")), (Verdict::FailedOver, vec![None]));
        let remedies = [Remedy::AllowReadingAndRecover, Remedy::ResumeTopics, Remedy::StartTopics];
        assert_eq!(
            judge(&[good, failed, paused, paused, stopped], None),
            (Verdict::NotReady, remedies.map(Some).to_vec())
        );
    }

    #[test]
    fn unchanged_comparison_is_renewed_rarely_but_before_it_is_stale() {
        let stored = comparison(0, Vec::new());
        let blocker = Subject::Acls.finding(Severity::Blocker, "");
        assert!(comparison(1, vec![blocker]).replaces(&stored));
        assert!(!comparison(COMPARISON_RENEWAL_MS - 1, Vec::new()).replaces(&stored));
        assert!(comparison(COMPARISON_RENEWAL_MS, Vec::new()).replaces(&stored));
        assert!(stored.staleness(30_000, COMPARISON_RENEWAL_MS + 60_000).is_none());
        assert!(stored.staleness(30_000, COMPARISON_RENEWAL_MS + 150_000).is_some());
    }

    #[test]
    fn only_blockers_a_long_lag_or_no_comparison_make_a_mirror_not_ready() {
        let is_ready = |behind_ms, severity: Option<Severity>| {
            let protection = Protection {
                state: Verdict::Ready,
                cause: None,
                reason: None,
                since_ms: None,
                behind_ms: Some(behind_ms),
                lag: Some(1),
                topics: 1,
                forwarding: None,
                automatic_failover: None,
            };
            let findings = severity.map(|severity| vec![Subject::Acls.finding(severity, "")]);
            let comparison = findings.map(|findings| Comparison {
                time_ms: 0,
                source_can_mirror: false,
                findings,
            });
            let readiness = Readiness::new(protection, Vec::new(), comparison, None, 0);
            assert_eq!(readiness.verdict, readiness.protection.state);
            readiness.verdict == Verdict::Ready
        };
        assert!(is_ready(BEHIND_WARNING_MS, Some(Severity::Unknown)));
        assert!(!is_ready(BEHIND_MAX_MS, Some(Severity::Ok)));
        assert!(!is_ready(0, Some(Severity::Blocker)));
        assert!(!is_ready(0, None));
    }

    #[test]
    fn offset_sync_blocks_only_if_it_keeps_failing() {
        let blocks = |last_success_ms, errors| {
            let last_error = Some("no coordinator".to_owned());
            let sync = MirrorSync { last_success_ms, errors, last_error, ..Default::default() };
            of_offset_sync(&sync, BEHIND_MAX_MS).is_some()
        };
        assert!(blocks(0, 9), "the last success is old");
        assert!(blocks(-1, 9), "it has never succeeded");
        assert!(!blocks(1, 9), "the last success is recent enough");
        assert!(!blocks(-1, 1), "it has failed only once");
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
