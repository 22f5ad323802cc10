//! No group skips a record that it could have read. No commit that a group's owner has
//! acknowledged is overwritten by the other cluster. A member gets only partitions in which it can
//! commit, and offsets wait for nothing but records and open transactions.

mod doubtful_resets;
mod outputs;
mod trials;

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState::{Mirroring, Paused, Stopping, Unknown};
use protocol::error_code::ErrorCode;

use self::doubtful_resets::DoubtfulResets;
use self::outputs::Outputs;
use self::trials::Trials;
use super::{Pairing, Promise, Rest, Violation, is_ready, pairings};
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::{Consumption, Observation, Outcome, PartitionView, RecordId};
use crate::lifecycle::steps::HistoryStep;

/// `offsets.retention.minutes`, less a margin.
const OFFSETS_RETENTION_MS: i64 = 6 * 24 * 3_600_000;

#[derive(Default)]
pub struct Positions {
    /// The records that each group is done with, on whichever cluster.
    finished: BTreeMap<Group, BTreeSet<RecordId>>,
    /// The commits that must stay until their groups commit again, or are handed over.
    claims: BTreeMap<(Cluster, Group, Partition), Claim>,
    /// The forwarded commits that have timed out, and can still reach their source.
    in_doubt: BTreeSet<(Cluster, Group, Partition, i64)>,
    /// The clusters whose source is sure to say which groups it has.
    answered: BTreeSet<Cluster>,
    /// Whether a failback has begun, and has been neither completed nor cancelled.
    is_failing_back: bool,
    doubtful_resets: DoubtfulResets,
    outputs: Outputs,
    trials: Trials,
}

struct Claim {
    offset: i64,
    time: i64,
    /// Names the violation if the commit is overwritten.
    circumstance: Circumstance,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Circumstance {
    /// The topic is writable.
    Stopped,
    /// The topic is a copy, and the operator has excluded the group from the mirror.
    Excluded,
    /// The topic is a copy, and its cluster has accepted the commit all the same.
    Local,
    /// The topic or the group was returned without consent, although the source was behind.
    StartedAgain,
}

impl Promise for Positions {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        self.release_claims(event);
        self.excuse_own_loss(event, ledger);
        self.trials.update(event);
        self.doubtful_resets.update(event, ledger);
        let mut violations = Vec::new();
        if let Some((cluster, consumption)) = event.consumption() {
            self.note(event, ledger, cluster, consumption);
            violations.extend(self.check_member(event, cluster, consumption));
        }

        self.release_followed_claims(event, ledger);
        self.note_failback(event);
        self.note_answers(event, ledger);
        violations.extend(self.check_claims(event.after));
        violations.extend(self.check_skips(event.after, ledger));
        violations.extend(self.outputs.check(event, ledger));
        violations
    }

    fn at_rest(&self, rest: &Rest<'_>, ledger: &Ledger) -> Vec<Violation> {
        let mut violations = Vec::new();
        for Pairing { cluster, partition, copy, original } in pairings(rest.view) {
            if !copy.is(Mirroring) || !has_all_records(cluster, rest.view, ledger) {
                continue;
            }
            for &group in Group::ALL {
                let is_copied = ledger.last_commit.get(&(group, partition))
                    == Some(&Some(cluster.source()))
                    && !rest.view.excludes_group(cluster, group)
                    && !ledger.moved_groups.contains(&(cluster, group))
                    && !ledger.members.iter().any(|(other, _)| *other == cluster);
                let Some(expected) = original.position(group).filter(|_| is_copied) else {
                    continue;
                };
                let found = copy.position(group).map(|offset| offset.max(original.log.start));
                let is_kept = cluster == Cluster::B
                    && found > Some(expected)
                    && self.doubtful_resets.contains(group, partition, expected);
                if found != Some(expected.max(copy.log.start)) && !is_kept {
                    let details = format!(
                        "{group} is at {found:?} in {partition} on {cluster}, not at {expected}"
                    );
                    violations.push(Violation::new("positions/not-copied", details));
                }
            }
        }
        violations
    }
}

impl Positions {
    fn note(
        &mut self,
        event: &Event<'_>,
        ledger: &Ledger,
        cluster: Cluster,
        consumption: &Consumption,
    ) {
        let Consumption { group, partition, offset, answer, .. } = *consumption;
        if !self.trials.has_taken(event.step) {
            self.finished.entry(group).or_default().extend(&consumption.finished);
        }
        let keeper = event.keeper_of(cluster, consumption);
        if ledger.forwards_unnoticed_loss(event, cluster, consumption)
            && let Some(original) = event.after.get(keeper, partition)
        {
            let passed = original.log.records.range(..offset).map(|(_, record)| record.id);
            self.finished.entry(group).or_default().extend(passed);
        }
        if answer != ErrorCode::None {
            // A commit that has timed out may still take effect.
            if answer.is_retriable() && answer != ErrorCode::CoordinatorLoadInProgress
                || keeper != cluster
            {
                self.claims.remove(&(keeper, group, partition));
            }
            if keeper != cluster && answer.is_retriable() {
                self.in_doubt.insert((keeper, group, partition, offset));
            }
            return;
        }

        // The source now runs the group, which a start has taken back.
        self.claims.retain(|key, claim| {
            let is_superseded = (key.0.source(), key.1, key.2) == (keeper, group, partition);
            !(is_superseded && claim.circumstance == Circumstance::StartedAgain)
        });
        let Some(view) = event.before.get(keeper, partition) else { return };
        let circumstance = if view.is_writable() {
            Circumstance::Stopped
        } else if event.before.excludes_group(keeper, group) {
            Circumstance::Excluded
        } else {
            Circumstance::Local
        };
        // A cluster becomes a group's own only once the source has said that it lacks the group.
        let is_provisional = circumstance == Circumstance::Local
            && !self.answered.contains(&keeper)
            && !self.claims.contains_key(&(keeper, group, partition));
        if is_provisional {
            return;
        }
        let time = event.before.clusters[&keeper].now;
        self.claims.insert((keeper, group, partition), Claim { offset, time, circumstance });
    }

    /// A source is sure to answer from a calm check or start on, until anything disturbs it.
    fn note_answers(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let is_calm = |cluster: &Cluster| {
            ledger.faults.is_healthy(*cluster) && ledger.faults.quirks.is_empty()
        };
        if let Outcome::Checked(reports) = event.outcome {
            let ready = reports.keys().copied().filter(|cluster| is_ready(reports, *cluster));
            self.answered.extend(ready.filter(is_calm));
        } else if let Some((cluster, command, result)) = event.command() {
            if result.has_succeeded() && command.does(&["--start"]) && command.has("--wait") {
                self.answered.extend([cluster].into_iter().filter(is_calm));
            } else if !command.has("--groups") && !command.only_reads() {
                self.answered.remove(&cluster);
            }
        } else if is_disturbance(event.step) {
            self.answered.clear();
        }
    }

    fn note_failback(&mut self, event: &Event<'_>) {
        let Some((Cluster::B, command, result)) = event.command() else { return };
        if command.does(&["failback"]) && !result.is_refusal() {
            self.is_failing_back = !result.has_succeeded() || command.has("--until");
        } else if command.does(&["failover"]) && result.has_succeeded() {
            self.is_failing_back = false;
        }
    }

    /// Forgets the commits in a copy that a setting has made it give up for its source's state.
    fn release_followed_claims(&mut self, event: &Event<'_>, ledger: &Ledger) {
        self.claims.retain(|&(cluster, group, partition), claim| {
            let is_of_copy =
                matches!(claim.circumstance, Circumstance::Excluded | Circumstance::Local);
            let is_copy = event.after.get(cluster, partition).is_some_and(PartitionView::is_copy);
            let is_released = is_truncated(event, ledger, cluster, partition, claim.offset)
                || is_replaced_by_forwarding(event, cluster, group, partition);
            !(is_of_copy && is_copy && is_released)
        });
    }

    /// Forgets the commits that their cluster has lost, or that an operator has handed over.
    fn release_claims(&mut self, event: &Event<'_>) {
        self.claims.retain(|&(cluster, group, partition), claim| {
            let views =
                event.before.get(cluster, partition).zip(event.after.get(cluster, partition));
            let Some((before, after)) = views else { return false };
            let has_consent = event.command().is_some_and(|(target, command, result)| {
                let moves_groups = command.does(&["failback", "restore"]) && cluster != Cluster::C;
                (command.selects(partition.topic()) || command.moves("--start", group))
                    && !result.is_refusal()
                    && (moves_groups || (command.discards() && target == cluster))
            });
            let is_deleted = matches!(*event.step, HistoryStep::DeleteGroup(target, deleted)
                if deleted == group && (target == cluster || event.before.forwards(target)));
            let is_lost = event.step.damaged_cluster() == Some(cluster)
                || event.after.clusters[&cluster].now - claim.time > OFFSETS_RETENTION_MS;
            if has_consent || is_deleted || is_lost || before.topic_id != after.topic_id {
                return false;
            }

            let is_excluded = event.after.excludes_group(cluster, group);
            let is_moved_back = event.command().is_some_and(|(target, command, result)| {
                target == cluster && command.moves("--start", group) && result.has_succeeded()
            });
            let is_returned = claim.circumstance == Circumstance::Stopped
                || (before.is_writable() && !is_excluded)
                || is_moved_back;
            if is_returned && after.is_copy() {
                claim.circumstance = Circumstance::StartedAgain;
                let source = event.before.get(cluster.source(), partition);
                let position = source.and_then(|source| source.position(group));
                // A return without consent must not cost the only progress that a group has.
                return position.map_or(is_moved_back, |position| position < claim.offset);
            }
            true
        });
    }

    /// If a cluster loses its tail but not a group's offset, that group skips the records that
    /// applications write there next. Kafka does the same without any mirror.
    fn excuse_own_loss(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let Outcome::Wrote { sent, .. } = event.outcome else { return };
        for (cluster, _, view) in event.after.all().filter(|(.., view)| view.is_writable()) {
            if !ledger.damaged.contains(&cluster) {
                continue;
            }
            for (group, offset) in &view.offsets {
                let passed = view.log.records.range(..offset).map(|(_, record)| record.id);
                let new = passed.filter(|id| sent.iter().any(|record| record.id == *id));
                self.finished.entry(*group).or_default().extend(new);
            }
        }
    }

    fn check_claims(&mut self, view: &Observation) -> Vec<Violation> {
        let mut violations = Vec::new();
        self.claims.retain(|&(cluster, group, partition), claim| {
            let Some(view) = view.get(cluster, partition) else { return false };
            let found = view.position(group);
            if found == Some(claim.offset.max(view.log.start)) {
                return true;
            }
            if let Some(&stored) = view.offsets.get(&group)
                && self.in_doubt.remove(&(cluster, group, partition, stored))
            {
                return false;
            }
            let kind = match claim.circumstance {
                Circumstance::Stopped => "positions/overwritten-after-stop",
                Circumstance::Excluded => "positions/overwritten-after-exclusion",
                Circumstance::Local => "positions/overwritten-by-namesake",
                Circumstance::StartedAgain => "positions/overwritten-by-start",
            };
            let offset = claim.offset;
            let details = format!(
                "{group} has committed {offset} in {partition} on {cluster}, and is at {found:?}"
            );
            violations.push(Violation::new(kind, details));
            false
        });
        violations
    }

    fn check_skips(&self, view: &Observation, ledger: &Ledger) -> Option<Violation> {
        let mut writable = view.all().filter(|(.., view)| view.is_writable());
        writable.find_map(|(cluster, partition, view)| {
            view.offsets.iter().find_map(|(group, offset)| {
                let is_owed = |id: RecordId| {
                    !self.finished.get(group).is_some_and(|finished| finished.contains(&id))
                        && !ledger.is_released(id)
                        && !ledger.is_compactable(id)
                        && !ledger.left_out.contains(&id)
                };
                let mut passed = view.log.readable().take_while(|(at, _)| at < offset);
                let (skipped, _) = passed.find(|(_, record)| is_owed(record.id))?;
                let details = format!(
                    "{group} is at {offset} in {partition} on {cluster}, past unread {skipped}"
                );
                Some(Violation::new("positions/skipped", details))
            })
        })
    }

    fn check_member(
        &self,
        event: &Event<'_>,
        cluster: Cluster,
        consumption: &Consumption,
    ) -> Option<Violation> {
        let Consumption { group, partition, answer, was_assigned, .. } = *consumption;
        let Event { before, after, .. } = *event;
        // A forwarded commit waits for the source, and a stop, start or failback takes a moment.
        let is_moving = |one: Partition| {
            let Some(view) = before.get(cluster, one) else { return false };
            let is_starting = after.get(cluster, one).is_some_and(|view| !view.is_writable());
            view.is(Stopping)
                || view.is(Unknown)
                || (view.is_writable() && (is_starting || self.is_failing_back))
        };
        let forwards =
            before.forwards(cluster) && before.on(cluster).any(|(_, view)| view.is_copy());
        let may_wait = forwards || partition.topic().partitions().any(is_moving);
        let kind = match answer {
            ErrorCode::GroupAuthorizationFailed => "positions/member-cannot-commit",
            ErrorCode::CoordinatorLoadInProgress if !may_wait => {
                "positions/member-stalls-in-commit"
            }
            _ => return None,
        };
        let details =
            format!("{group} has got {partition} on {cluster}, and its commit {answer:?}");
        was_assigned.then(|| Violation::new(kind, details))
    }
}

/// Whether a step can keep a source's answers from a mirror for a while.
fn is_disturbance(step: &HistoryStep) -> bool {
    use HistoryStep::{
        Behave, Cut, Delay, DeleteTopic, Elect, Kill, Nemesis, Outage, Reassign, ReplaceDisk,
        Restart, SlowLink, StopNode,
    };

    let hinders_link = matches!(step, Behave(_) | Cut(_) | Delay(..) | Outage(_) | SlowLink(..));
    let stops_parts =
        matches!(step, Elect(..) | Kill(..) | Nemesis(_) | Restart(_) | StopNode(..));
    let removes_logs = matches!(step, DeleteTopic(..) | Reassign(_) | ReplaceDisk(..));
    hinders_link || stops_parts || removes_logs || step.damaged_cluster().is_some()
}

/// Whether a copy follows truncations, and its source has lost some of its log below `offset`.
fn is_truncated(
    event: &Event<'_>,
    ledger: &Ledger,
    cluster: Cluster,
    partition: Partition,
    offset: i64,
) -> bool {
    let follows = [event.before, event.after]
        .iter()
        .any(|view| view.setting(cluster, "mirror.follow.truncation") == "true");
    let Some(copy) = event.before.get(cluster, partition) else { return false };
    let Some(original) = event.after.get(cluster.source(), partition) else { return false };
    let below = |view: &PartitionView| -> Vec<_> {
        let records = view.log.records.range(..offset);
        records.map(|(at, record)| (*at, record.id)).collect()
    };
    let is_lost = original.log.end < offset || below(copy) != below(original);
    follows && ledger.may_diverge(cluster) && is_lost
}

/// Whether a cluster forwards a group's commits, and the source has got a new one.
fn is_replaced_by_forwarding(
    event: &Event<'_>,
    cluster: Cluster,
    group: Group,
    partition: Partition,
) -> bool {
    let at_source = |view: &Observation| {
        view.get(cluster.source(), partition).and_then(|view| view.offsets.get(&group).copied())
    };
    let is_sent = event.consumption().is_some_and(|(target, sent)| {
        (target, sent.group, sent.partition) == (cluster, group, partition)
    });
    let forwards = event.after.forwards(cluster) && !event.after.excludes_group(cluster, group);
    forwards && (is_sent || at_source(event.before) != at_source(event.after))
}

/// Whether the cluster has a complete copy of every partition that its mirror selects.
fn has_all_records(cluster: Cluster, view: &Observation, ledger: &Ledger) -> bool {
    let source = cluster.source();
    let is_complete = view.on(source).all(|(partition, original)| {
        let Some(copy) = view.get(cluster, partition) else {
            return !view.selects_topic(cluster, partition);
        };
        let has_moved = copy.is_writable() && view.excludes_topic(cluster, partition);
        let has_all =
            copy.log.end == original.log.end && original.log.stable_end == original.log.end;
        has_moved || (has_all && (copy.is(Mirroring) || copy.is(Paused)))
    });
    is_complete && ledger.faults.is_healthy(cluster) && !ledger.has_lossy_source(cluster)
}
