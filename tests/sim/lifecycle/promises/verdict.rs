//! The verdict is true both ways. At READY, the copy catches up and a drain succeeds. With a
//! healthy source and nothing left to decide, the mirror becomes READY and claims no loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState::{Failed, Mirroring, Paused, Pausing, Stopped};
use mirror::problem::Problem;
use tokio::time::Instant;

use super::{Pairing, Promise, Rest, Violation, is_ready, pairings};
use crate::lifecycle::command_line::CommandLine;
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::{
    CommandResult, Observation, Outcome, PartitionView, codes_in,
};
use crate::lifecycle::steps::HistoryStep;

/// The problems that say that the source has lost something.
const LOSSES: [&str; 6] = [
    "diverged",
    "groups-ahead",
    "keys-lost-at-source",
    "source-lost-tail",
    "source-lost-topics",
    "topics-deleted",
];

/// A verdict reports a commit that the source has refused for 30 seconds. This has a margin for
/// one that was still on its way when its client gave up.
const CONFLICT_REPORTED_FOR: Duration = Duration::from_secs(35);

#[derive(Default)]
pub struct TrueVerdict {
    /// The mirrors that were READY in the last step.
    ready: BTreeSet<Cluster>,
    /// The clusters on which a group's offset may have been lowered.
    rewound: BTreeSet<Cluster>,
    /// When each cluster last forwarded a commit of a group that also runs at its source.
    conflicts: BTreeMap<Cluster, Instant>,
}

impl Promise for TrueVerdict {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        if let HistoryStep::Reset(cluster, ..) | HistoryStep::DeleteGroup(cluster, _) = *event.step
        {
            self.rewound.extend([cluster, cluster.source()]);
        }
        self.note_conflict(event, ledger);
        let was_ready = std::mem::take(&mut self.ready);
        let mut violations = Vec::new();
        if let Outcome::Checked(reports) = event.outcome {
            self.ready.extend(reports.keys().filter(|cluster| is_ready(reports, **cluster)));
            for (&cluster, report) in reports {
                violations.extend(self.check_claims(cluster, &report.codes, ledger));
            }
        }
        if let Some((cluster, _, result)) = event.command() {
            violations.extend(self.check_claims(cluster, &codes_in(&result.json), ledger));
        }

        if let Some((cluster, command, result)) = event.command()
            && matches!(event.step, HistoryStep::Run(..))
            && was_ready.contains(&cluster)
            && can_drain(cluster, command, event.before, ledger)
            && !result.has_succeeded()
            && !meets_revived_member(cluster, result, ledger)
        {
            let may_ask = !command.has("--deletions") && has_deletions(cluster, event.before);
            let may_keep = !command.accepts_differences()
                && has_leftovers(cluster, result, event.before, ledger);
            if (may_ask && result.asks_about_deletions()) || (may_keep && result.asks_to_keep()) {
                // The question has changed nothing, so a drain with an answer must succeed.
                self.ready.insert(cluster);
            } else {
                let details = format!("`{command}` has failed at READY: {}", result.messages);
                violations.push(Violation::new("verdict/drain-fails-at-ready", details));
            }
        }
        violations
    }

    fn at_rest(&self, rest: &Rest<'_>, ledger: &Ledger) -> Vec<Violation> {
        let mut violations = Vec::new();
        for Pairing { cluster, partition, copy, original } in pairings(rest.view) {
            let is_behind = copy.is(Mirroring) && copy.log.end < original.log.stable_end;
            let details = || format!("{partition} on {cluster} stays at {}", copy.log.end);
            if is_behind && copy.lag == Some(0) && ledger.faults.reaches_source(cluster) {
                violations.push(Violation::new("verdict/no-lag-while-behind", details()));
            } else if is_behind && rest.is_ready(cluster) && ledger.faults.can_copy(cluster) {
                let waits = original.log.stable_end < original.log.end || ledger.faults.is_slow();
                violations.extend(
                    (!waits).then(|| Violation::new("verdict/ready-while-stuck", details())),
                );
            }
        }

        for (&cluster, report) in rest.reports {
            violations.extend(check_topics(cluster, rest, ledger));
            let is_decided = (rest.is_decided && cluster == Cluster::B)
                || has_nothing_to_decide(cluster, rest.view, ledger);
            if is_decided && ledger.faults.is_healthy(cluster) && !rest.is_ready(cluster) {
                let readiness = &report.readiness;
                let awaits_source = |problem: &Problem| {
                    cluster == Cluster::C && awaits_repair_on_b(problem, rest, ledger)
                };
                let blocker = readiness.blockers().find(|found| {
                    !self.is_due(cluster, &found.problem) && !awaits_source(&found.problem)
                });
                if blocker.is_none() && readiness.blockers().next().is_some() {
                    continue;
                }
                let cause = blocker.map_or(readiness.verdict.name(), |found| found.problem.code());
                let details = format!("the mirror on {cluster} stays {readiness:?}");
                let details = blocker.map_or(details, |found| format!("on {cluster}: {found}"));
                violations.push(Violation::new(format!("verdict/not-ready:{cause}"), details));
            }
        }
        violations
    }
}

impl TrueVerdict {
    fn note_conflict(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let Some((cluster, consumption)) = event.consumption() else { return };
        let keeper = event.keeper_of(cluster, consumption);
        // A damaged disk can bring back a member that has left.
        let may_have_member = ledger.members.iter().any(|(other, _)| *other == keeper)
            || ledger.damaged.contains(&keeper);
        if keeper != cluster
            && consumption.group == Group::Billing
            && consumption.answer.is_retriable()
            && may_have_member
        {
            self.conflicts.insert(cluster, Instant::now());
        }
    }

    /// Whether the blocker is about a group that the history has just run on both clusters. That
    /// is for the operator to decide.
    fn is_due(&self, cluster: Cluster, problem: &Problem) -> bool {
        let conflict = self.conflicts.get(&cluster);
        matches!(problem, Problem::CommitsConflict { .. })
            && conflict.is_some_and(|time| time.elapsed() < CONFLICT_REPORTED_FOR)
    }

    fn check_claims(
        &self,
        cluster: Cluster,
        codes: &BTreeSet<String>,
        ledger: &Ledger,
    ) -> Option<Violation> {
        let may_be_ahead = self.rewound.contains(&cluster.source())
            || ledger.damaged.contains(&cluster.source())
            || ledger.has_committed.contains(&cluster);
        let claim = LOSSES.into_iter().find(|code| {
            codes.contains(*code)
                && !ledger.may_diverge(cluster)
                && (*code != "groups-ahead" || !may_be_ahead)
        })?;
        let details = format!("{cluster} reports {claim}, but its source has lost nothing");
        Some(Violation::new(format!("verdict/false-loss:{claim}"), details))
    }
}

/// A chain's end cannot repair its keys before B has, and B repairs them only while it copies.
fn awaits_repair_on_b(problem: &Problem, rest: &Rest<'_>, ledger: &Ledger) -> bool {
    let is_unrepaired = rest
        .reports
        .get(&Cluster::B)
        .is_some_and(|report| report.codes.contains("may-lack-tombstones"));
    let is_cut_off = !ledger.faults.can_copy(Cluster::B);
    let table = rest.view.get(Cluster::B, Partition::Table);
    let is_halted = table.is_some_and(|copy| copy.is(Failed) || copy.is(Paused));
    match problem.code() {
        "may-lack-tombstones" => is_cut_off || (is_halted && is_unrepaired),
        "key-repair-failed" => (is_cut_off || is_halted) && is_unrepaired,
        _ => false,
    }
}

/// READY must not leave out a topic that the mirror's patterns select.
fn check_topics(cluster: Cluster, rest: &Rest<'_>, ledger: &Ledger) -> Option<Violation> {
    let (missing, _) = rest.view.on(cluster.source()).find(|(partition, original)| {
        // An operator who deletes a copy has chosen to do without it. And a start leaves out the
        // source's own copy of a deleted topic.
        let was_deleted = |cluster| ledger.deleted_topics.contains(&(cluster, partition.topic()));
        let is_dropped = was_deleted(cluster)
            || (original.is_copy() && original.has_loss && was_deleted(cluster.source().source()));
        rest.view.selects_topic(cluster, *partition)
            && rest.view.get(cluster, *partition).is_none()
            && !is_dropped
    })?;
    let details = format!("{cluster} is READY without {missing}");
    (rest.is_ready(cluster) && ledger.faults.reaches_source(cluster))
        .then(|| Violation::new("verdict/ready-without-topic", details))
}

/// Whether the command drains all topics, and no application is in its way.
fn can_drain(
    cluster: Cluster,
    command: &CommandLine,
    view: &Observation,
    ledger: &Ledger,
) -> bool {
    let source = cluster.source();
    command.drains()
        && Partition::ALL.iter().all(|partition| command.selects(partition.topic()))
        && ledger.faults.is_healthy(cluster)
        && ledger.members.is_empty()
        && view.on(source).all(|(_, view)| view.log.stable_end == view.log.end)
}

/// A damaged disk can undo a member's leaving. The source then reports that member until its
/// session expires, and a drain cannot distinguish it from a running application.
fn meets_revived_member(cluster: Cluster, result: &CommandResult, ledger: &Ledger) -> bool {
    let printed = format!("{}{}", result.messages, result.json);
    ledger.revived_members.iter().any(|(other, _)| *other == cluster.source())
        && printed.contains("groups with members")
}

/// Whether a topic can find what no drain changes: ACLs that an operator has set where it returns,
/// a policy that its source lacks, which even a new copy then lacks, or that only the source has
/// deleted it.
fn has_leftovers(
    cluster: Cluster,
    result: &CommandResult,
    view: &Observation,
    ledger: &Ledger,
) -> bool {
    let may_name_unstarted =
        result.json.is_null() || codes_in(&result.json).contains("topics-not-started");
    let copies_acls = view.copies_acls(cluster) || view.copies_acls(cluster.source());
    view.on(cluster).any(|(partition, own)| {
        let original = view.get(cluster.source(), partition);
        // The verdict only warns of a topic that has failed over and is not mirrored back.
        let stays_away = own.is_writable() && original.is_some_and(|other| other.is(Stopped));
        // It also only warns of a deleted copy, even if an unrelated topic has taken its name.
        let is_replaced = ledger.deleted_topics.contains(&(cluster, partition.topic()))
            && own.state.is_none()
            && !view.excludes_topic(cluster, partition)
            && original.is_some_and(|other| other.topic_id != own.topic_id);
        let returns = ledger.was_writable.contains(&(cluster, partition));
        let was_deleted = ledger.deleted_topics.contains(&(cluster.source(), partition.topic()));
        (returns && copies_acls && !ledger.has_own_acls.is_empty())
            || (returns && was_deleted && original.is_none())
            || original.is_some_and(PartitionView::lacks_policy)
            || ((stays_away || is_replaced) && may_name_unstarted)
    })
}

/// Whether a copy has a topic, an offset or a setting that its source no longer has.
fn has_deletions(cluster: Cluster, view: &Observation) -> bool {
    view.on(cluster).filter(|(_, copy)| copy.is_copy()).any(|(partition, copy)| {
        view.get(cluster.source(), partition).is_none_or(|original| {
            let is_deleted = |group: &Group| {
                copy.position(*group).is_some() && original.position(*group).is_none()
            };
            copy.settings != original.settings || Group::ALL.iter().any(is_deleted)
        })
    })
}

/// Whether the cluster has a running copy of every topic that it should have, and the history has
/// given it no cause to ask its operator.
fn has_nothing_to_decide(cluster: Cluster, view: &Observation, ledger: &Ledger) -> bool {
    let source = cluster.source();
    let is_copied = |partition: &Partition| {
        let was_deleted =
            ledger.deleted_topics.iter().any(|(_, topic)| *topic == partition.topic());
        match (view.get(source, *partition), view.get(cluster, *partition)) {
            (_, Some(own)) if own.is_writable() => view.excludes_topic(cluster, *partition),
            (Some(original), Some(copy)) => {
                let has_own_history = ledger.was_writable.contains(&(cluster, *partition));
                let is_paused = copy.is(Paused) || copy.is(Pausing);
                !is_paused && !has_own_history && !was_deleted && original.readers == copy.readers
            }
            (Some(_), None) => view.excludes_topic(cluster, *partition),
            (None, copy) => copy.is_none(),
        }
    };
    let has_other_acls = ledger.setup.has_authorizer(source)
        != ledger.setup.has_authorizer(cluster)
        || (!ledger.has_own_acls.is_empty() && !view.copies_acls(cluster))
        || ledger.has_own_acls.contains(&cluster);
    // Only B's own source is sure to change nothing but what the history shows.
    let source_is_intact = !ledger.damaged.contains(&source)
        && (cluster == Cluster::B || !ledger.has_lossy_source(cluster));
    view.on(cluster).any(|(_, view)| view.is_copy())
        && Partition::ALL.iter().all(is_copied)
        && source_is_intact
        && !has_other_acls
        && !ledger.moved_groups.iter().any(|(other, _)| *other == cluster)
}
