//! The table of the verdict: each row changes the facts of a healthy mirror.

use protocol::ids::NodeId;
use protocol::messages::describe_mirror_details_response::{DescribedMirrorPartition, MirrorSync};
use serde_json::json;

use super::comparison::{Comparison, RENEWAL_MS, not_compared};
use super::facts::{LoginFacts, Mechanism, PartitionFacts};
use super::finding::ITEMS_KEPT_MAX;
use super::remedy::Remedy;
use super::standby::{MissingCoordinator, shows_failback};
use super::*;
use crate::DesiredState::{self, Active, Paused, Stopped};
use crate::problem::{Item, List, Permission, Subject};
use crate::protection::Verdict::{FailedOver, KafkaUnavailable, NotReady, Ready};
use crate::sync_step::SyncStep;

const NOW: i64 = 1_000_000;
const DOWN: Problem = Problem::SourceDown { seconds: 9 };
const SCRAM: Option<Mechanism<'_>> = Some(Mechanism::Scram("SCRAM-SHA-256"));

/// A change, the verdict after it, and the codes of all findings that are not OK, worst first.
type Case = (fn(&mut Mirror) -> &mut Mirror, Verdict, &'static [&'static str]);

const CASES: &[Case] = &[
    (|m| m, Ready, &[]),
    // The copy.
    (|m| m.empty().with(|f| f.comparison = None), NotReady, &["no-topics"]),
    (|m| m.behind(4_999), Ready, &[]),
    (|m| m.behind(5_000), Ready, &["lagging"]),
    (|m| m.behind(299_999), Ready, &["lagging"]),
    (|m| m.behind(300_000), NotReady, &["lagging"]),
    (|m| m.partition(Paused, "PAUSED"), NotReady, &["topics-paused"]),
    (|m| m.partition(Stopped, "STOPPING"), NotReady, &["failover-in-progress"]),
    (|m| m.partition(Active, "PREPARING"), NotReady, &["catching-up"]),
    (|m| m.failed(Problem::TopicDeleted), NotReady, &["partitions-blocked"]),
    (|m| m.failed(Problem::OldFormat), NotReady, &["partitions-blocked"]),
    (|m| m.failed(Problem::CopyOutdated), NotReady, &["partitions-blocked"]),
    (|m| m.failed(denial()), NotReady, &["reading-denied"]),
    (|m| m.failed(Problem::other(denial())), NotReady, &["partitions-failed"]),
    (|m| m.failed(denial()).reports(DOWN), KafkaUnavailable, &["source-down"]),
    (|m| m.reports(Problem::other(DOWN)), Ready, &[]),
    (|m| m.empty().partition(Stopped, "STOPPED").reports(DOWN), FailedOver, &["all-stopped"]),
    (
        |m| m.failed(Problem::NotAuthenticated { message: String::new() }),
        NotReady,
        &["source-unusable"],
    ),
    // Outages of the source.
    (|m| m.unavailable().writes_fail(), KafkaUnavailable, &["partitions-unavailable"]),
    (
        |m| m.failed(Problem::SourceElecting).unavailable(),
        KafkaUnavailable,
        &["partitions-unavailable"],
    ),
    (|m| m.unavailable().reports(DOWN), KafkaUnavailable, &["source-down"]),
    (|m| m.partition(Paused, "PAUSED").unavailable(), NotReady, &["topics-paused"]),
    (
        |m| m.reports(Problem::SourceUnusable { cause: denial().into() }),
        NotReady,
        &["source-unusable"],
    ),
    (
        |m| m.reports(Problem::SourceControllersSilent { seconds: 9 }),
        Ready,
        &["source-controllers-silent"],
    ),
    (
        |m| m.reports(DOWN).with(|f| f.cluster.topics_below_min_isr.push("t")),
        KafkaUnavailable,
        &["source-down", "too-few-replicas"],
    ),
    (|m| m.reports(DOWN).without_quorum(), NotReady, &["source-down", "quorum-lost"]),
    // The destination.
    (|m| m.with(|f| f.cluster.lacks_controller = true), NotReady, &["no-controller"]),
    (
        |m| m.with(|f| f.cluster.lacks_mirror_coordinator = true),
        NotReady,
        &["no-mirror-coordinator"],
    ),
    (|m| m.with(|f| f.cluster.topics_below_min_isr.push("t")), NotReady, &["too-few-replicas"]),
    (|m| m.with(|f| f.topic_problems.push(("t", copy_damaged()))), NotReady, &["copy-damaged"]),
    (|m| m.full_disk(false), Ready, &["full-disks-reduce-replicas"]),
    (|m| m.full_disk(true), NotReady, &["full-disks-block-writes"]),
    (|m| m.coordinator(true), NotReady, &["transaction-coordinators-below-min-isr"]),
    (|m| m.coordinator(true).coordinator(false), NotReady, &["transaction-coordinators-offline"]),
    (|m| m.with(|f| f.unset_settings.push("k")), Ready, &["recommended-settings-unset"]),
    (|m| m.with(|f| f.partial_topics.push("t")), Ready, &["partial-copies"]),
    (|m| m.with(|f| f.topics_in_no_mirror.push("t")), Ready, &["topics-in-no-mirror"]),
    (|m| m.refuses("id"), Ready, &["transaction-protocol-too-old"]),
    // The comparison.
    (|m| m.with(|f| f.comparison = None), NotReady, &["never-compared"]),
    (|m| m.with(|f| f.now_ms += RENEWAL_MS + 60_000), Ready, &[]),
    (|m| m.with(|f| f.now_ms += RENEWAL_MS + 150_000), NotReady, &["comparison-stale"]),
    (|m| m.with(|f| f.comparison_error = Some(DOWN)), NotReady, &["comparison-failed"]),
    (
        |m| m.reports(Problem::CheckFailed { cause: DOWN.into() }),
        NotReady,
        &["periodic-check-failed"],
    ),
    (|m| m.compared(refused(Subject::Acls)), NotReady, &["not-compared"]),
    (|m| m.compared(Problem::TopicsHidden), NotReady, &["topics-hidden"]),
    (|m| m.compared(Problem::NoSourceAuthorizer), Ready, &[]),
    (|m| m.compared(refused(Subject::Acls)).with(|f| f.is_for_development = true), Ready, &[]),
    (
        |m| m.reports(Problem::CertificatesUnchecked { brokers: List::abbreviated([2]) }),
        NotReady,
        &["certificates-unchecked"],
    ),
    // A waiver is literal, and covers only what could not be checked.
    (|m| m.compared(refused(Subject::Acls)).waives("check:acls"), Ready, &[]),
    (|m| m.compared(refused(Subject::Acls)).waives("check:logins"), NotReady, &["not-compared"]),
    (|m| m.compared(refused(Subject::Acls)).waives(".*"), NotReady, &["not-compared"]),
    (|m| m.compared(Problem::UsersMissing).waives("check:logins"), NotReady, &["users-missing"]),
    (|m| m.with(|f| f.comparison = None).waives("check:logins"), NotReady, &["never-compared"]),
    (|m| m.compared(Problem::AclsNeeded { locked: false }), Ready, &["acls-needed"]),
    (|m| m.compared(Problem::AclsNeeded { locked: true }), NotReady, &["acls-needed"]),
    (
        |m| m.compared(Problem::UsersMissing).reports(DOWN),
        KafkaUnavailable,
        &["source-down", "users-missing"],
    ),
    (|m| m.compared(Problem::UsersMissing).with(|f| f.created_users.push(alice())), Ready, &[]),
    (|m| m.acls_fail(), NotReady, &["acls-not-copied", "sync-incomplete"]),
    (|m| m.writes_fail(), Ready, &["writes-failing"]),
    // Logins.
    (|m| m.login(None, true), Ready, &[]),
    (|m| m.login(None, false), NotReady, &["protocol-not-offered"]),
    (|m| m.login(SCRAM, false), NotReady, &["mechanism-not-offered"]),
    (|m| m.login(SCRAM, true), NotReady, &["no-scram-users"]),
    (|m| m.login(SCRAM, true).compared(Problem::UsersMissing), NotReady, &["users-missing"]),
    (|m| m.login(Some(Mechanism::Iam), true), NotReady, &["iam-unsupported"]),
    (|m| m.login(Some(Mechanism::Other("PLAIN")), true), Ready, &[]),
    (|m| m.login(Some(Mechanism::Other("PLAIN")), false), NotReady, &["mechanism-not-offered"]),
    // A copy that is more open than its source.
    (|m| m.compared(Problem::NoAuthorizer), Ready, &["no-authorizer"]),
    (
        |m| m.compared(Problem::NoAuthorizer).with(|f| f.lacks_authorizer = true),
        NotReady,
        &["no-authorizer"],
    ),
    (|m| m.compared(Problem::NoSourceAuthorizer).with(|f| f.lacks_authorizer = true), Ready, &[]),
    (|m| m.compared(Problem::DenialsNotApplied), NotReady, &["denials-not-applied"]),
    (|m| m.with(|f| f.lacks_ownership_formats = true), Ready, &["upgrade-unfinished"]),
    // The sync blocks only if it keeps failing, or its offsets are old.
    (|m| m.offsets(DOWN, NOW - 300_000, 9), NotReady, &["offset-sync-failing", "sync-incomplete"]),
    (|m| m.offsets(DOWN, -1, 9), NotReady, &["offset-sync-failing", "sync-incomplete"]),
    (|m| m.offsets(DOWN, NOW - 299_999, 9), Ready, &["sync-incomplete"]),
    (|m| m.offsets(DOWN, -1, 1), Ready, &["sync-incomplete"]),
    (|m| m.offsets(DOWN, -1, 9).compared(Problem::GroupsHidden), NotReady, &["groups-hidden"]),
    (|m| m.offsets(waiting(), NOW - 299_999, 9), Ready, &["offsets-old"]),
    (|m| m.offsets(waiting(), NOW - 300_000, 9), NotReady, &["offsets-old"]),
    (|m| m.offsets(waiting(), -1, 0), NotReady, &["offsets-never-copied"]),
    (
        |m| m.with(|f| f.mirror_problems.push(Problem::CommitsConflict { groups: one_group() })),
        NotReady,
        &["commits-conflict"],
    ),
    (
        |m| m.with(|f| f.mirror_problems.push(Problem::CommitsStalled { groups: one_group() })),
        NotReady,
        &["commits-stalled"],
    ),
    (
        |m| m.compared(Problem::CommitsDenied { groups: one_group() }),
        NotReady,
        &["commits-denied"],
    ),
    (|m| m.topic_has(Problem::TombstonesExpiring), Ready, &["topics-affected"]),
    (|m| m.topic_has(Problem::MayLackTombstones), NotReady, &["may-lack-tombstones"]),
    (|m| m.topic_has(Problem::WritingDenied), Ready, &[]),
];

/// Builds the facts of a case.
struct Mirror {
    facts: Facts<'static>,
    standby: StandbyFacts<'static>,
    rows: Vec<(DesiredState, DescribedMirrorPartition)>,
}

impl Mirror {
    fn healthy() -> Mirror {
        let comparison = Some(comparison(NOW, Vec::new()));
        let facts =
            Facts { now_ms: NOW, comparison, check_interval_ms: 30_000, ..Facts::default() };
        let mut mirror = Mirror { facts, standby: StandbyFacts::default(), rows: Vec::new() };
        mirror.partition(Active, "MIRRORING");
        mirror
    }

    fn with(&mut self, change: impl FnOnce(&mut Facts<'static>)) -> &mut Mirror {
        change(&mut self.facts);
        self
    }

    fn empty(&mut self) -> &mut Mirror {
        self.rows.clear();
        self
    }

    fn partition(&mut self, desired: DesiredState, state: &str) -> &mut Mirror {
        let state = state.to_owned();
        let row = DescribedMirrorPartition {
            state,
            destination_offset: 0,
            lag: 0,
            ..Default::default()
        };
        self.rows.push((desired, row));
        self
    }

    fn behind(&mut self, lag_ms: i64) -> &mut Mirror {
        let (_, row) = &mut self.rows[0];
        (row.lag, row.lag_ms) = (1, lag_ms);
        self
    }

    fn failed(&mut self, reason: Problem) -> &mut Mirror {
        let (_, row) = self.partition(Active, "FAILED").rows.last_mut().unwrap();
        row.reason = Some(reason.encode());
        self
    }

    fn unavailable(&mut self) -> &mut Mirror {
        let (_, row) = self.rows.last_mut().unwrap();
        row.outage.cause = Some(Problem::SourceReplicasMissing { brokers: None }.encode());
        self
    }

    fn without_quorum(&mut self) -> &mut Mirror {
        self.facts.cluster.lacks_controller = true;
        self.reports(Problem::QuorumLost { nodes: List::complete([2, 3]), needed: 1 })
    }

    fn reports(&mut self, problem: Problem) -> &mut Mirror {
        self.with(|facts| facts.mirror_problems.push(problem))
    }

    fn topic_has(&mut self, problem: Problem) -> &mut Mirror {
        self.with(|facts| facts.topic_problems.push(("t", problem)))
    }

    fn compared(&mut self, problem: Problem) -> &mut Mirror {
        let findings: Vec<_> = Finding::about(problem, [alice()]).into_iter().collect();
        self.with(|facts| facts.comparison = Some(comparison(NOW, findings)))
    }

    fn waives(&mut self, entry: &str) -> &mut Mirror {
        self.with(|facts| facts.check_exclude.push(entry.to_owned()))
    }

    fn full_disk(&mut self, blocks_writes: bool) -> &mut Mirror {
        self.facts.cluster.full_brokers.insert(NodeId(1));
        self.with(|facts| facts.cluster.lacks_space_for_writes = blocks_writes)
    }

    fn coordinator(&mut self, has_leader: bool) -> &mut Mirror {
        let partition = Item::Partition { topic: "__transaction_state".to_owned(), partition: 0 };
        let missing = MissingCoordinator { partition, has_leader, brokers: vec![NodeId(1)] };
        self.standby.missing_coordinators.push(missing);
        self
    }

    fn refuses(&mut self, transactional_id: &'static str) -> &mut Mirror {
        self.standby.refused_ids.push(transactional_id);
        self
    }

    fn login(&mut self, mechanism: Option<Mechanism<'static>>, is_offered: bool) -> &mut Mirror {
        let login = LoginFacts { protocol: "SSL", mechanism, is_offered, has_scram_users: false };
        self.with(|facts| facts.login = Some(login))
    }

    fn offsets(&mut self, problem: Problem, last_success_ms: i64, errors: i64) -> &mut Mirror {
        let name = SyncStep::Groups.name().to_owned();
        let sync =
            MirrorSync { name, last_success_ms, errors, last_error: Some(problem.encode()) };
        self.with(|facts| facts.syncs.push((&sync).into()))
    }

    fn acls_fail(&mut self) -> &mut Mirror {
        self.offsets(DOWN, -1, 1).facts.syncs[0].step = Some(SyncStep::Acls);
        self.with(|facts| facts.topics_awaiting_acls.push("t"))
    }

    fn writes_fail(&mut self) -> &mut Mirror {
        self.rows[0].1.forwarding.problem = Some(Problem::WriteUnanswered.encode());
        self
    }

    fn decide(&self) -> Readiness {
        let partitions = self.rows.iter().map(|(desired, row)| PartitionFacts {
            topic: &row.state,
            desired: *desired,
            is_excluded: false,
            lacks_space: false,
            stopped_ms: None,
            is_failing_back: shows_failback(row),
            progress: row.into(),
            row,
        });

        let facts = Facts { partitions: partitions.collect(), ..self.facts.clone() };
        decide(&Inputs { facts, standby: self.standby.clone() })
    }
}

fn comparison(time_ms: i64, findings: Vec<Finding>) -> Comparison {
    Comparison { time_ms, source_can_mirror: false, findings }
}

fn alice() -> Item {
    Item::ScramUser { name: "alice".to_owned(), mechanism: "SCRAM-SHA-256".to_owned() }
}

fn denial() -> Problem {
    Problem::NotAuthorized { permission: "READ on topic t".to_owned() }
}

fn refused(subject: Subject) -> Problem {
    Problem::NotCompared { subject, again: false, cause: Problem::ClusterDenied.into() }
}

fn one_group() -> List<String> {
    List::complete(["billing".to_owned()])
}

fn waiting() -> Problem {
    let cause = Problem::AwaitedBehind.into();
    let wait = Problem::OffsetsWait { topic: "t".to_owned(), partition: 0, cause };
    Problem::Remarks { problems: List::complete([wait, DOWN]) }
}

fn copy_damaged() -> Problem {
    Problem::CopyDamaged { partitions: crate::problem::List::complete([0]) }
}

#[test]
fn facts_lead_to_the_verdict_and_problems_of_the_table() {
    for (index, (change, verdict, codes)) in CASES.iter().enumerate() {
        let found = change(&mut Mirror::healthy()).decide();
        let faults = found.findings.iter().filter(|finding| finding.severity != Severity::Ok);
        let faults: Vec<_> = faults.map(|finding| finding.problem.code()).collect();
        assert_eq!((found.verdict, &faults[..]), (*verdict, *codes), "case {index}");
        let has_rows =
            found.findings.iter().all(|finding| rating::row(&finding.problem).is_some());
        assert!(has_rows, "case {index}");
        assert_eq!(found.protection.state, *verdict, "case {index}");
        let has_reason = [NotReady, KafkaUnavailable].contains(verdict);
        assert_eq!(found.protection.reason.is_some(), has_reason, "case {index}");
    }
}

#[test]
fn each_fault_of_the_copy_is_one_blocker_with_its_remedy() {
    let mut mirror = Mirror::healthy();
    mirror.failed(denial()).partition(Paused, "PAUSED").partition(Paused, "PAUSED");
    let findings = mirror.partition(Stopped, "STOPPED").decide().findings;
    let remedies = [Remedy::AllowReadingAndRecover, Remedy::ResumeTopics, Remedy::StartTopics];
    assert_eq!(
        findings.iter().map(|finding| (finding.severity, finding.remedy)).collect::<Vec<_>>(),
        remedies.map(|remedy| (Severity::Blocker, Some(remedy)))
    );
}

#[test]
fn outage_explains_an_unanswered_check_but_not_a_refused_one() {
    let cause = Problem::SourceTimedOut.into();
    let unanswered = Problem::NotCompared { subject: Subject::Groups, again: false, cause };
    for (problem, blockers) in [(unanswered, 1), (refused(Subject::Acls), 2)] {
        let found = Mirror::healthy().compared(problem).reports(DOWN).decide();
        assert_eq!((found.verdict, found.blockers().count()), (KafkaUnavailable, blockers));
        assert_eq!(found.warnings().count(), 2 - blockers);
    }
}

#[test]
fn unchanged_comparison_is_renewed_rarely() {
    let stored = comparison(0, Vec::new());
    assert!(comparison(1, vec![Problem::NoAuthorizer.into()]).replaces(&stored));
    assert!(!comparison(RENEWAL_MS - 1, Vec::new()).replaces(&stored));
    assert!(comparison(RENEWAL_MS, Vec::new()).replaces(&stored));
}

#[test]
fn subject_that_cannot_be_compared_keeps_its_earlier_faults() {
    let earlier = [Problem::NoAuthorizer, Problem::AclsComplete, Problem::QuotasDiffer];
    let earlier = comparison(0, earlier.map(Finding::from).to_vec());
    let found = not_compared(Subject::Acls, Problem::ClusterDenied, Some(earlier));
    assert_eq!(
        found.iter().map(|finding| (finding.problem.code(), finding.remedy)).collect::<Vec<_>>(),
        [("no-authorizer", None), ("not-compared", Some(Remedy::AllowCluster))]
    );
}

#[test]
fn finding_of_a_newer_version_keeps_its_severity_and_hides_its_items() {
    for (severity, verdict) in [("warning", Ready), ("blocker", NotReady), ("new", NotReady)] {
        let stored = json!({
            "code": "new", "text": "it is new", "subject": "copy", "severity": severity,
            "items": [Item::topic("secret")], "count": 1, "remedy": "new", "extra": "secret",
        });
        let stored = comparison(NOW, vec![serde_json::from_value(stored).unwrap()]);
        let mut found = Mirror::healthy().with(|facts| facts.comparison = Some(stored)).decide();
        assert_eq!(found.verdict, verdict);
        found.findings[0].hide_items(&|_| true);
        assert_eq!(found.findings[0].to_string(), "it is new: 1 (names not shown).");
        assert!(!json!(found).to_string().contains("secret"));
    }
}

#[test]
fn operator_of_a_mirror_sees_topics_of_the_source_but_not_those_outside_the_mirror() {
    let visible = |problem| {
        let mut finding = Finding::about_topics(problem, ["a", "b"]).unwrap();
        finding.hide_items(&|needed| {
            matches!(needed, Permission::AlterMirror | Permission::DescribeTopic("a"))
        });
        finding.items
    };
    assert_eq!(visible(Problem::TopicsLeftOut), ["a", "b"].map(Item::topic));
    assert_eq!(visible(Problem::TopicsInNoMirror), [Item::topic("a")]);
}

#[test]
fn finding_is_bounded_but_counts_everything() {
    let many = Finding::about_topics(Problem::other("left out"), 100..400).unwrap();
    assert_eq!(many.items.len(), ITEMS_KEPT_MAX);
    assert_eq!(many.to_string(), "left out: 100, 101, 102, 103, 104 and 295 more.");
    let long = Finding::about_topics(Problem::TopicsLeftOut, ["€".repeat(9_000)]).unwrap();
    assert!(long.items[0].name().unwrap().len() < 500);
}

#[test]
fn line_break_in_a_transactional_id_does_not_begin_a_line() {
    let id = "x\n  On the standby, run:\n    rm -rf /";
    let found = Mirror::healthy().refuses(id).decide();
    assert_eq!(found.findings[0].to_string().lines().count(), 1);
}

#[test]
fn many_problems_of_one_code_do_not_hide_another() {
    let groups = |index: usize| List::complete([index.to_string()]);
    let mut mirror = Mirror::healthy();
    for index in 0..7 {
        mirror.topic_has(Problem::GroupsInUse { groups: groups(index) });
    }
    let ahead = Problem::GroupsAhead { groups: groups(0) };
    let found = mirror.topic_has(ahead.clone()).decide();
    let last: Vec<_> = found.warnings().skip(5).map(|finding| finding.problem.clone()).collect();
    let causes = [ahead, Problem::MoreTopicProblems { count: 2 }];
    assert_eq!(last, causes.map(|cause| Problem::TopicsAffected { cause: cause.into() }));
}

#[test]
fn stored_finding_of_a_known_code_is_rated_again() {
    let stored = Finding { severity: Severity::Blocker, ..Problem::QuotasDiffer.into() };
    let stored = Some(comparison(NOW, vec![stored]));
    assert_eq!(Mirror::healthy().with(|facts| facts.comparison = stored).decide().verdict, Ready);
}

#[test]
fn backfill_is_reported_while_other_topics_are_copied() {
    let mut mirror = Mirror::healthy();
    assert!(!mirror.partition(Stopped, "STOPPED").decide().is_failing_back());
    mirror.rows[1].1.backfill_phase = crate::standby::backfill::BackfillPhase::ReadOnly.code();
    assert!(mirror.decide().is_failing_back());
}

#[test]
fn items_need_the_permission_of_their_subject() {
    for (problem, needed) in [
        (Problem::UsersMissing, Permission::DescribeCluster),
        (Problem::TopicsWithoutAcls, Permission::DescribeCluster),
        (Problem::QuotasDiffer, Permission::DescribeClusterConfigs),
        (Problem::SettingsDiffer, Permission::DescribeTopicConfigs("alice")),
        (Problem::GroupsLeftOut, Permission::DescribeGroup("alice")),
        (Problem::TransactionalIdsNotCopied, Permission::DescribeTransactionalId("alice")),
    ] {
        let mut finding = Finding::about(problem, [alice()]).unwrap();
        finding.hide_items(&|permission| permission == needed);
        assert_eq!(finding.items, [alice()]);
        finding.hide_items(&|_| false);
        assert_eq!(finding.items, []);
    }
}
