//! No group skips a record that it could have read. No commit that a group's owner has
//! acknowledged is overwritten by the other cluster. A member gets only partitions in which it can
//! commit, and offsets wait for nothing but records and open transactions.

mod outputs;

use std::collections::{BTreeMap, BTreeSet};

use mirror::MirroringState::{Mirroring, Paused};
use protocol::error_code::ErrorCode;

use self::outputs::Outputs;
use super::{Pairing, Promise, Rest, Violation, is_ready, pairings};
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Group, Partition};
use crate::lifecycle::observation::{Consumption, Observation, Outcome, RecordId};
use crate::lifecycle::steps::HistoryStep;

/// `offsets.retention.minutes`, less a margin.
const OFFSETS_RETENTION_MS: i64 = 6 * 24 * 3_600_000;

#[derive(Default)]
pub struct Positions {
    /// The records that each group is done with, on whichever cluster.
    finished: BTreeMap<Group, BTreeSet<RecordId>>,
    /// The commits that must stay until their groups commit again, or are handed over.
    claims: BTreeMap<(Cluster, Group, Partition), Claim>,
    /// The clusters whose source is sure to say which groups it has.
    answered: BTreeSet<Cluster>,
    outputs: Outputs,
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
        let mut violations = Vec::new();
        if let Some((cluster, consumption)) = event.consumption() {
            self.note(event, cluster, consumption);
            violations.extend(check_member(event.before, cluster, consumption));
        }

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
                if found != Some(expected.max(copy.log.start)) {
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
    fn note(&mut self, event: &Event<'_>, cluster: Cluster, consumption: &Consumption) {
        let Consumption { group, partition, offset, answer, .. } = *consumption;
        self.finished.entry(group).or_default().extend(&consumption.finished);
        let keeper = event.keeper_of(cluster, consumption);
        if answer != ErrorCode::None {
            // A commit that has timed out may still take effect.
            if answer.is_retriable() && answer != ErrorCode::CoordinatorLoadInProgress
                || keeper != cluster
            {
                self.claims.remove(&(keeper, group, partition));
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
        use HistoryStep::{Configure, Consume, Join, Leave, Reset, Wait, Write};

        let is_calm = |cluster: &Cluster| {
            ledger.faults.is_healthy(*cluster) && ledger.faults.quirks.is_empty()
        };
        if let Outcome::Checked(reports) = event.outcome {
            self.answered = reports.keys().copied().filter(is_calm).collect();
            self.answered.retain(|cluster| is_ready(reports, *cluster));
        } else if let Some((cluster, command, result)) = event.command() {
            if result.has_succeeded() && command.does(&["--start"]) && command.has("--wait") {
                self.answered.extend([cluster].into_iter().filter(is_calm));
            } else if !command.has("--groups") {
                self.answered.clear();
            }
        } else if !matches!(
            event.step,
            Configure(..) | Consume(..) | Join(..) | Leave(_) | Reset(..) | Wait(_) | Write(..)
        ) {
            self.answered.clear();
        }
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

            // These settings make a copy share the group, or lose what its source loses.
            let is_excluded = event.after.excludes_group(cluster, group);
            let follows_source = (event.after.forwards(cluster) && !is_excluded)
                || event.after.setting(cluster, "mirror.follow.truncation") == "true";
            let is_of_copy =
                matches!(claim.circumstance, Circumstance::Excluded | Circumstance::Local);
            if is_of_copy && follows_source && after.is_copy() {
                return false;
            }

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
                return position.is_some_and(|position| position < claim.offset);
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
}

fn check_member(
    view: &Observation,
    cluster: Cluster,
    consumption: &Consumption,
) -> Option<Violation> {
    let Consumption { group, partition, answer, was_assigned, .. } = *consumption;
    // A forwarded commit waits for the source, and a stop or a failback takes a moment.
    let mut partitions = partition.topic().partitions();
    let is_copy = partitions.all(|one| view.get(cluster, one).is_some_and(|one| one.is_copy()));
    let may_wait = view.forwards(cluster) || !is_copy;
    let kind = match answer {
        ErrorCode::GroupAuthorizationFailed => "positions/member-cannot-commit",
        ErrorCode::CoordinatorLoadInProgress if !may_wait => "positions/member-stalls-in-commit",
        _ => return None,
    };
    let details = format!("{group} has got {partition} on {cluster}, and its commit {answer:?}");
    was_assigned.then(|| Violation::new(kind, details))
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
