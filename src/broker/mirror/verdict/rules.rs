//! The rules that turn facts into problems. `rating` says which of those are blockers.

use std::collections::{BTreeMap, BTreeSet};

use super::copy::{CopyPhase, CopyState};
use super::facts::{ClusterFacts, Facts, LoginFacts, Mechanism, SyncFacts};
use super::finding::Finding;
use super::rating::{self, BEHIND_MAX_SECONDS, Severity};
use super::remedy::Remedy;
use crate::problem::{Item, List, Problem, Subject};
use crate::states::MirroringState;
use crate::sync_step::SyncStep;

/// A check lists at most this many problems of topics for each code. A description lists all.
const TOPIC_PROBLEMS_MAX: usize = 5;

/// A sync may fail this often while coordinators are loading.
const SYNC_ERRORS_MAX: i64 = 5;

/// All findings, not yet sorted by their severity. Among equal ones, the faults that are seen now
/// come before those that the last comparison has found, so `observed` precedes `compared`.
pub(super) fn findings(
    facts: &Facts<'_>,
    copy: &CopyState,
    observed: Vec<Finding>,
    compared: Vec<Finding>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(facts.login.and_then(|facts| login(facts, &compared)).map(Finding::from));
    let unset = facts.unset_settings.iter().map(|key| Item::SettingKey { key: (*key).to_owned() });
    findings.extend(Finding::about(Problem::RecommendedSettingsUnset, unset));
    findings.extend(Finding::about_topics(Problem::PartialCopies, &facts.partial_topics));
    findings.extend(Finding::about_topics(Problem::TopicsInNoMirror, &facts.topics_in_no_mirror));
    findings.extend(Finding::about_topics(Problem::TopicNamesReserved, &facts.reserved_topics));
    findings.extend(certificates(facts).into_iter().flatten());
    findings.extend(unchecked_certificates(facts).cloned().map(Finding::from));
    findings.extend(open_listeners(facts).cloned().map(Finding::from));
    findings.extend(lost_quorum(facts).cloned().map(Finding::from));
    findings.extend(facts.lacks_ownership_formats.then(|| Problem::UpgradeUnfinished.into()));

    findings.extend(full_disks(&facts.cluster));
    findings.extend(damage(facts));
    findings.extend(deleted_keys(facts));
    findings.extend(super::stopped::findings(facts));

    let is_running = matches!(copy.phase, CopyPhase::Copying | CopyPhase::Interrupted);
    if is_running && super::loss::disaster(facts).is_none() {
        findings.extend(waiting_offsets(facts).map(Finding::from));
        findings.extend(clashing_groups(facts).cloned().map(Finding::from));
        findings.extend(silent_controllers(facts).cloned().map(Finding::from));
        findings.extend(obstacles_to_failover(facts));
    }
    findings.extend(observed);
    if copy.phase == CopyPhase::Copying {
        findings.extend(while_copying(facts, &compared));
    }

    findings.extend(copy.findings.iter().cloned());
    findings.extend(super::loss::findings(facts));
    let in_use = facts
        .mirror_problems
        .iter()
        .find(|problem| matches!(problem, Problem::SourceTopicsInUse { .. }));
    findings.extend(in_use.cloned().map(Finding::from));

    if facts.comparison.is_none() && !facts.partitions.is_empty() {
        findings.push(Problem::NeverCompared.into());
    }
    findings.extend(compared);

    if facts.is_for_development {
        findings.retain(|finding| !is_about_access_after_failover(finding));
    }
    findings
}

/// Whether a finding only says how the source's users would be treated on the destination.
fn is_about_access_after_failover(finding: &Finding) -> bool {
    let matters_now = matches!(
        finding.problem,
        Problem::OpenListeners { .. }
            | Problem::NeverCompared
            | Problem::CertificatesExpired
            | Problem::CertificatesExpiring
            | Problem::SourceCertificatesExpiring
    );
    let is_about_access = matches!(finding.problem, Problem::UsersNotListable { .. })
        || matches!(finding.subject, Subject::Logins | Subject::Acls | Subject::Quotas);
    is_about_access && !matters_now
}

/// While the copy is interrupted, most of these findings would only repeat the reason.
fn while_copying(facts: &Facts<'_>, compared: &[Finding]) -> Vec<Finding> {
    let mut findings = topic_problems(facts);
    findings.extend(sync_problems(facts, compared));
    if is_offset_sync_failing(facts) && !has_blocker(compared, Subject::Groups) {
        findings.push(Problem::OffsetSyncFailing.into());
    }
    findings.extend(closed_topics(facts, compared));

    let comparison = facts.comparison.as_ref();
    if comparison.is_some_and(|last| last.is_stale(facts.check_interval_ms, facts.now_ms)) {
        findings.push(Problem::ComparisonStale.into());
    }
    if facts.comparison_error.is_some() {
        findings.push(Problem::ComparisonFailed.into());
    }

    let mut reported = facts.mirror_problems.iter();
    let failure = reported.find(|problem| matches!(problem, Problem::CheckFailed { .. }));
    findings.extend(failure.cloned().map(Finding::from));
    findings
}

pub(super) fn lost_quorum<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    facts.mirror_problems.iter().find(|problem| matches!(problem, Problem::QuorumLost { .. }))
}

fn unchecked_certificates<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    let mut problems = facts.mirror_problems.iter();
    problems.find(|problem| matches!(problem, Problem::CertificatesUnchecked { .. }))
}

fn open_listeners<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    facts.mirror_problems.iter().find(|problem| matches!(problem, Problem::OpenListeners { .. }))
}

fn clashing_groups<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    facts.mirror_problems.iter().find(|problem| matches!(problem, Problem::GroupsClash { .. }))
}

fn silent_controllers<'a>(facts: &'a Facts<'_>) -> Option<&'a Problem> {
    facts
        .mirror_problems
        .iter()
        .find(|problem| matches!(problem, Problem::SourceControllersSilent { .. }))
}

/// These matter most while the source is down. A lost quorum explains them all.
fn obstacles_to_failover(facts: &Facts<'_>) -> Vec<Finding> {
    let cluster = &facts.cluster;
    let mut findings = Vec::new();
    if facts.partitions.is_empty() || lost_quorum(facts).is_some() {
        return findings;
    }
    if cluster.lacks_controller {
        findings.push(Problem::NoController.into());
    } else if cluster.lacks_mirror_coordinator {
        findings.push(Problem::NoMirrorCoordinator.into());
    }
    findings.extend(Finding::about_topics(Problem::TooFewReplicas, &cluster.topics_below_min_isr));
    findings
}

/// The findings of the comparison, without the users who have been created since.
pub(super) fn still_valid(facts: &Facts<'_>) -> Vec<Finding> {
    let mut findings =
        facts.comparison.as_ref().map_or(Vec::new(), |comparison| comparison.findings.clone());
    findings.retain_mut(|finding| {
        // Another version may have stored it, with another rating.
        if let Some(rating) = rating::row(&finding.problem) {
            (finding.subject, finding.severity, finding.remedy) = rating;
        }

        if finding.problem == Problem::NoAuthorizer && facts.lacks_authorizer {
            finding.severity = Severity::Blocker;
        }
        if finding.problem == Problem::RevocationsWaiting {
            return super::loss::disaster(facts).is_some();
        }
        if finding.problem != Problem::UsersMissing {
            return true;
        }

        let created = finding.items.extract_if(.., |user| facts.created_users.contains(user));
        finding.count = finding.count.saturating_sub(created.count());
        finding.count > 0
    });
    findings
}

fn has_blocker(findings: &[Finding], subject: Subject) -> bool {
    findings.iter().any(|found| found.subject == subject && found.severity == Severity::Blocker)
}

fn login(facts: LoginFacts<'_>, compared: &[Finding]) -> Option<Problem> {
    let protocol = facts.protocol.to_owned();
    match facts.mechanism {
        None => (!facts.is_offered).then_some(Problem::ProtocolNotOffered { protocol }),
        Some(Mechanism::Iam) => Some(Problem::IamUnsupported { protocol }),
        Some(Mechanism::Scram(name) | Mechanism::Other(name)) if !facts.is_offered => {
            Some(Problem::MechanismNotOffered { protocol, mechanism: name.to_owned() })
        }
        Some(Mechanism::Other(name)) => {
            Some(Problem::UsersNotListable { mechanism: name.to_owned() })
        }
        Some(Mechanism::Scram(_)) => {
            let is_reported =
                compared.iter().any(|finding| finding.problem == Problem::UsersMissing);
            (!facts.has_scram_users && !is_reported).then_some(Problem::NoScramUsers)
        }
    }
}

fn certificates(facts: &Facts<'_>) -> [Option<Finding>; 2] {
    const DAY_MS: i64 = 86_400_000;
    let mut expired = Vec::new();
    let mut expiring = Vec::new();
    for certificate in &facts.certificates {
        let broker = certificate.broker_id;
        let store = certificate.store.clone();
        let remaining_ms = certificate.expiry_ms.saturating_sub(facts.now_ms);
        if remaining_ms >= 0 {
            let days = remaining_ms / DAY_MS + 1;
            expiring.push(Item::ExpiringStore { broker, store, days });
        } else if certificate.is_needed {
            expired.push(Item::ExpiredStore { broker, store });
        } else {
            expiring.push(Item::ExpiredStore { broker, store });
        }
    }
    [
        Finding::about(Problem::CertificatesExpired, expired),
        Finding::about(Problem::CertificatesExpiring, expiring),
    ]
}

fn full_disks(cluster: &ClusterFacts<'_>) -> Option<Finding> {
    let brokers = List::abbreviated(cluster.full_brokers.iter().map(|id| id.0)).non_empty()?;
    Some(Finding::from(if cluster.lacks_space_for_writes {
        Problem::FullDisksBlockWrites { brokers }
    } else {
        Problem::FullDisksReduceReplicas { brokers }
    }))
}

/// A finding for each topic with damage that has not been repaired.
fn damage(facts: &Facts<'_>) -> Vec<Finding> {
    let problems = facts.topic_problems.iter();
    let damaged = problems.filter(|(_, problem)| matches!(problem, Problem::CopyDamaged { .. }));
    damaged
        .filter_map(|(topic, problem)| Finding::about_topics(problem.clone(), [topic]))
        .collect()
}

/// The topics that may keep deleted keys, and one obstacle of each kind to their repair. A topic
/// that has failed over is not repaired, and only has a warning.
fn deleted_keys(facts: &Facts<'_>) -> Vec<Finding> {
    let problems = facts.topic_problems.iter();
    let suspected = problems.filter(|(_, problem)| matches!(problem, Problem::MayLackTombstones));
    let suspected: BTreeSet<&str> = suspected.map(|(topic, _)| *topic).collect();
    let mut stopped = BTreeSet::new();
    let mut obstacles: BTreeMap<String, (Problem, BTreeSet<&str>)> = BTreeMap::new();

    for partition in facts.partitions.iter().filter(|found| suspected.contains(found.topic)) {
        if partition.is_in_state(MirroringState::Stopped) {
            stopped.insert(partition.topic);
        }
        let reason = partition.row.reason.as_ref().map(Problem::decode);
        if let Some(obstacle) = reason.filter(Problem::is_obstacle_to_key_repair) {
            let kind = obstacles.entry(obstacle.code().to_owned());
            kind.or_insert((obstacle, BTreeSet::new())).1.insert(partition.topic);
        }
    }

    let running: BTreeSet<&str> = suspected.difference(&stopped).copied().collect();
    let warning = Problem::TopicsAffected { cause: Problem::MayLackTombstones.into() };
    let all = obstacles.into_values().chain([(Problem::MayLackTombstones, running)]);
    all.chain([(warning, stopped)])
        .filter_map(|(problem, topics)| Finding::about_topics(problem, topics))
        .collect()
}

/// A step of the sync with its problem, if its last run has failed or left something out.
fn troubled_sync<'a>(facts: &'a Facts<'_>, step: SyncStep) -> Option<(&'a SyncFacts, Problem)> {
    let sync = facts.syncs.iter().find(|sync| sync.step == Some(step))?;
    Some((sync, sync.problem.clone()?))
}

fn seconds_since_success(sync: &SyncFacts, now_ms: i64) -> Option<i64> {
    sync.last_success_ms.map(|success_ms| (now_ms - success_ms) / 1_000)
}

fn waiting_offsets(facts: &Facts<'_>) -> Option<Problem> {
    let (sync, problem) = troubled_sync(facts, SyncStep::Groups)?;
    let cause = problem.is_waiting_for_records().then(|| Box::new(problem))?;
    Some(match seconds_since_success(sync, facts.now_ms) {
        Some(seconds) => Problem::OffsetsOld { seconds, cause },
        None => Problem::OffsetsNeverCopied { cause },
    })
}

/// Whether the sync of group offsets has been failing for as long as a copy may lag.
fn is_offset_sync_failing(facts: &Facts<'_>) -> bool {
    troubled_sync(facts, SyncStep::Groups).is_some_and(|(sync, problem)| {
        !problem.is_waiting_for_records()
            && sync.errors > SYNC_ERRORS_MAX
            && seconds_since_success(sync, facts.now_ms)
                .is_none_or(|seconds| seconds >= BEHIND_MAX_SECONDS)
    })
}

fn closed_topics(facts: &Facts<'_>, compared: &[Finding]) -> Option<Finding> {
    troubled_sync(facts, SyncStep::Acls)?;
    let denied = compared.iter().any(|finding| finding.remedy == Some(Remedy::AllowCluster));
    Finding::about_topics(Problem::AclsNotCopied { denied }, &facts.topics_awaiting_acls)
}

fn topic_problems(facts: &Facts<'_>) -> Vec<Finding> {
    let mut affected: BTreeMap<&Problem, Vec<&str>> = BTreeMap::new();
    for (topic, problem) in &facts.topic_problems {
        if super::loss::explains(facts, topic) {
            continue;
        }
        // These have findings of their own.
        if !matches!(
            problem,
            Problem::SettingsNotCopied { .. }
                | Problem::WritingDenied
                | Problem::PolicyUnsettled { .. }
                | Problem::CopyDamaged { .. }
                | Problem::MayLackTombstones
        ) {
            affected.entry(problem).or_default().push(topic);
        }
    }
    let affected: Vec<_> = affected.into_iter().collect();
    let mut findings = Vec::new();
    let mut omitted = Vec::new();
    for same_code in affected.chunk_by(|(a, _), (b, _)| a.code() == b.code()) {
        for (cause, topics) in same_code.iter().take(TOPIC_PROBLEMS_MAX) {
            let cause = Box::new((*cause).clone());
            findings.extend(Finding::about_topics(Problem::TopicsAffected { cause }, topics));
        }
        omitted.extend(same_code.iter().skip(TOPIC_PROBLEMS_MAX).map(|(_, topics)| topics));
    }
    let cause = Problem::MoreTopicProblems { count: omitted.len() }.into();
    let topics = omitted.into_iter().flatten();
    findings.extend(Finding::about_topics(Problem::TopicsAffected { cause }, topics));
    findings
}

/// The problems of the periodic sync, unless other findings explain them.
fn sync_problems(facts: &Facts<'_>, compared: &[Finding]) -> Vec<Finding> {
    let is_explained = |sync: &SyncFacts| {
        [(SyncStep::Topics, Subject::Topics), (SyncStep::Groups, Subject::Groups)]
            .into_iter()
            .any(|(step, subject)| sync.step == Some(step) && has_blocker(compared, subject))
    };
    let problems = facts.syncs.iter().filter(|sync| !is_explained(sync)).filter_map(|sync| {
        let cause = Box::new(sync.problem.clone()?);
        let step = sync.name.clone();
        let has_own_finding = cause.is_waiting_for_records() || *cause == Problem::SyncSuspended;
        (!has_own_finding).then_some(Problem::SyncIncomplete { step, cause })
    });
    problems.map(Finding::from).collect()
}
