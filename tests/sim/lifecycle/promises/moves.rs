//! After a planned move in either direction, clients find what they left: records, log starts,
//! keys, settings, permissions and offsets. Nothing remains that holds back compaction for ever.

use std::collections::BTreeSet;

use mirror::MirroringState::Mirroring;
use mirror::deletion::{CLEANUP_POLICY, keeps_less, policy_while_waiting};
use standby::backfill::BackfillCluster;
use standby::backfill::differences::ChangeSubject;

use super::{Promise, Violation};
use crate::lifecycle::command_line::CommandLine;
use crate::lifecycle::ledger::{Event, Ledger};
use crate::lifecycle::names::{Cluster, Feature, Group, Partition, Topic, User};
use crate::lifecycle::observation::{Observation, Outcome, PartitionView, RecordId};
use crate::lifecycle::steps::HistoryStep;

/// The rule that a difference breaks, and its details.
type Difference = (&'static str, String);

#[derive(Default)]
pub struct Moves {
    /// If the last step was `compact`: where, and the tombstones that it should have removed.
    overdue: Option<(Cluster, BTreeSet<RecordId>)>,
    /// If the last steps were attempts at one command that have not succeeded: what came before.
    unfinished: Option<(CommandLine, Observation)>,
    /// The records that B has had or passed, unless a failback has only just brought them.
    known_to_standby: BTreeSet<RecordId>,
    /// The records that applications have written on B since their topic's last failover.
    written_on_standby: BTreeSet<RecordId>,
    /// The ACLs that an operator has changed on each cluster.
    changed_acls: BTreeSet<(Cluster, User, Topic)>,
    /// The topics that have been writable on each cluster before the current step.
    were_writable: BTreeSet<(Cluster, Topic)>,
    /// Whether a failback was told to delete keys that only A has.
    has_deleted_keys: bool,
}

/// One partition that a command has moved.
#[derive(Clone, Copy)]
struct Move<'a> {
    command: &'a CommandLine,
    partition: Partition,
    from: Cluster,
    to: Cluster,
    left: &'a PartitionView,
    /// The same afterwards, if it is a copy itself, which goes on copying during the move.
    left_later: Option<&'a PartitionView>,
    found: &'a PartitionView,
    before: &'a Observation,
    ledger: &'a Ledger,
    earlier: &'a Moves,
}

impl Promise for Moves {
    fn after_step(&mut self, event: &Event<'_>, ledger: &Ledger) -> Vec<Violation> {
        let command = event.command().map(|(_, command, _)| command);
        let unfinished = if only_delays(event.step) {
            None
        } else {
            self.unfinished.take().filter(|(earlier, _)| Some(earlier) == command)
        };
        let before = unfinished.as_ref().map_or(event.before, |(_, before)| before);
        let whole = Event { before, ..*event };
        let moves = moves(&whole, ledger, self);
        let mut violations: Vec<_> = moves.iter().flat_map(Move::check).collect();
        if command.is_none_or(|command| !command.does(&["failback"])) {
            for (_, view) in event.after.on(Cluster::B) {
                self.known_to_standby.extend(view.log.held());
                // A record can be copied and compacted away between two observations.
                let newest = view.log.held().max().filter(|_| view.is_copy());
                let older = newest.into_iter().flat_map(|id| ledger.predecessors_in_log(id));
                self.known_to_standby.extend(older);
            }
            if unfinished.is_none() {
                self.forget_what_standby_lacks(event);
            }
        }
        if let Some((_, command, result)) = event.command()
            && !result.has_succeeded()
        {
            self.unfinished = Some((command.clone(), before.clone()));
        }

        self.note_writes(event, ledger);
        self.note_ownership(event);
        self.has_deleted_keys |= deletes_keys(event);
        violations.extend(check_placeholders(event));
        violations.extend(self.check_compaction(event, ledger));
        violations
    }
}

impl Moves {
    /// A failover lacks what B's disk has lost, and what lies outside the log of a copy. B cannot
    /// have deleted those records for its clients, even if it has had them before.
    fn forget_what_standby_lacks(&mut self, event: &Event<'_>) {
        if event.step.damaged_cluster() == Some(Cluster::B) {
            let lost = &event.before.held(Cluster::B) - &event.after.held(Cluster::B);
            self.known_to_standby.retain(|id| !lost.contains(id));
        }
        for (partition, copy) in event.after.on(Cluster::B).filter(|(_, view)| view.is_copy()) {
            let Some(original) = event.after.get(Cluster::A, partition) else { continue };
            for (offset, record) in &original.log.records {
                if !(copy.log.start..copy.log.end).contains(offset) {
                    self.known_to_standby.remove(&record.id);
                }
            }
        }
    }

    fn note_ownership(&mut self, event: &Event<'_>) {
        if let HistoryStep::Grant(cluster, user, topic)
        | HistoryStep::Deny(cluster, user, topic)
        | HistoryStep::Revoke(cluster, user, topic) = *event.step
        {
            self.changed_acls.insert((cluster, user, topic));
        }
        self.were_writable.retain(|(cluster, topic)| {
            event.after.on(*cluster).any(|(partition, _)| partition.topic() == *topic)
        });
        if self.unfinished.is_none() {
            let writable = event.after.all().filter(|(.., view)| view.is_writable());
            self.were_writable.extend(writable.map(|(cluster, one, _)| (cluster, one.topic())));
        }
    }

    fn note_writes(&mut self, event: &Event<'_>, ledger: &Ledger) {
        let has_failed_over = |view: &Observation, partition| {
            view.get(Cluster::B, partition).is_some_and(PartitionView::is_writable)
        };
        if let Outcome::Wrote { sent, .. } = event.outcome
            && event.step.cluster() == Some(Cluster::B)
        {
            let own = sent.iter().filter(|record| has_failed_over(event.before, record.partition));
            self.written_on_standby.extend(own.map(|record| record.id));
        }
        if self.unfinished.is_none() {
            self.written_on_standby
                .retain(|id| has_failed_over(event.after, ledger.records[id].partition));
        }
    }

    /// Two `compact` steps in a row remove the tombstones of a topic that awaits no failback.
    fn check_compaction(&mut self, event: &Event<'_>, ledger: &Ledger) -> Option<Violation> {
        let overdue = self.overdue.take();
        let HistoryStep::Compact(cluster) = *event.step else { return None };
        let before = event.before.get(cluster, Partition::Table)?;
        let after = event.after.get(cluster, Partition::Table)?;
        let copy = event.after.get(cluster.source(), Partition::Table)?;
        // A failback's own tombstones have the present time. As in Kafka, their segment stays open
        // until the applications' timestamps have passed them.
        let awaits_timestamps = self.has_deleted_keys && ledger.setup.has(Feature::OldTimestamps);
        let compacts = after.is_writable()
            && !awaits_timestamps
            && after.policy_has("compact")
            && after.log.stable_end == after.log.end
            && after.log.end > before.log.end
            && !ledger.setup.has(Feature::LazyCleaners)
            && !ledger.has_skewed_clock;
        if !compacts || cluster == Cluster::C || !copy.is(Mirroring) || copy.lag != Some(0) {
            return None;
        }

        let tombstones = |view: &PartitionView| -> BTreeSet<_> {
            let records = view.log.records.values();
            records.filter(|record| record.is_tombstone).map(|record| record.id).collect()
        };
        self.overdue = Some((cluster, tombstones(before)));
        let (_, overdue) = overdue.filter(|(earlier, _)| *earlier == cluster)?;
        let kept = tombstones(after).intersection(&overdue).count();
        let details = format!("{cluster} keeps {kept} expired tombstones, and has a running copy");
        (kept > 0).then(|| Violation::new("moves/tombstones-kept", details))
    }
}

/// Whether the step is a failback that writes tombstones of its own, for keys that only A has.
fn deletes_keys(event: &Event<'_>) -> bool {
    let Some((cluster, command, result)) = event.command() else { return false };
    let table = |cluster| event.before.get(cluster, Partition::Table);
    let Some((ours, theirs)) = table(cluster).zip(table(cluster.source())) else { return false };
    let is_unknown = |key: &u64| ours.log.records.values().all(|record| record.key != *key);
    command.choice(ChangeSubject::Keys) == Some(BackfillCluster::Standby)
        && !result.was_refused_in_plan()
        && theirs.log.table().keys().any(is_unknown)
}

/// No history sets an empty policy, so it is a placeholder, and must not travel back.
fn check_placeholders(event: &Event<'_>) -> Option<Violation> {
    let (cluster, partition, _) = event.after.all().find(|(cluster, partition, after)| {
        let had_policy = event
            .before
            .get(*cluster, *partition)
            .is_some_and(|before| before.topic_id == after.topic_id && !before.lacks_policy());
        let original = event.after.get(cluster.source(), *partition);
        *cluster != Cluster::C
            && event.step.damaged_cluster().is_none()
            && had_policy
            && after.is_copy()
            && after.lacks_policy()
            && original.is_some_and(|original| original.is_writable() && original.lacks_policy())
    })?;
    let details = format!("{partition} on {cluster} has lost its cleanup.policy");
    Some(Violation::new("moves/placeholder-copied", details))
}

/// Whether a step changes nothing that a move has to take along.
fn only_delays(step: &HistoryStep) -> bool {
    use HistoryStep::{Check, Cut, Delay, Mend, Outage, Reconnect, Restart, Wait};
    matches!(
        step,
        Check | Cut(_) | Delay(..) | Mend | Outage(_) | Reconnect | Restart(_) | Wait(_)
    )
}

fn moves<'a>(event: &Event<'a>, ledger: &'a Ledger, earlier: &'a Moves) -> Vec<Move<'a>> {
    let Some((cluster, command, result)) = event.command() else { return Vec::new() };
    let is_failback = command.does(&["failback"]);
    if !result.has_succeeded() || !(is_failback || command.drains()) {
        return Vec::new();
    }
    let (from, to) =
        if is_failback { (cluster, cluster.source()) } else { (cluster.source(), cluster) };
    let moved = |(partition, before): (Partition, &PartitionView)| {
        let after = event.after.get(cluster, partition)?;
        let has_moved = if is_failback {
            before.is_writable() && after.is_copy()
        } else {
            before.is_copy() && after.is_writable()
        };
        let left = event.before.get(from, partition).filter(|_| has_moved)?;
        let found = event.after.get(to, partition)?;
        Some(Move {
            command,
            partition,
            from,
            to,
            left,
            left_later: event.after.get(from, partition).filter(|_| left.is_copy()),
            found,
            before: event.before,
            ledger,
            earlier,
        })
    };
    event.before.on(cluster).filter_map(moved).collect()
}

impl Move<'_> {
    fn check(&self) -> Vec<Violation> {
        let Move { partition, from, to, .. } = self;
        let direction = if self.is_failback() { "failback" } else { "drain" };
        let mut differences = self.compare();
        if let Some(later) = self.left_later {
            let remaining = Move { left: later, left_later: Some(self.left), ..*self }.compare();
            differences.retain(|(rule, _)| remaining.iter().any(|(other, _)| other == rule));
        }

        let violation = |(rule, details)| {
            let details = format!("{partition} has moved from {from} to {to}, but {details}");
            Violation::new(format!("moves/{rule}-after-{direction}"), details)
        };
        differences.into_iter().map(violation).collect()
    }

    fn compare(&self) -> Vec<Difference> {
        let mut differences = vec![self.compare_records(), self.compare_settings()];
        differences.push(self.compare_keys());
        differences.push(self.compare_readers());
        differences.extend(Group::ALL.iter().map(|group| self.compare_offsets(*group)));
        differences.into_iter().flatten().collect()
    }

    /// Whether the operator has told a failback to leave Kafka as it is in this subject.
    fn keeps_kafka(&self, subject: ChangeSubject) -> bool {
        self.command.choice(subject) == Some(BackfillCluster::Source)
    }

    fn keeps_deletions(&self) -> bool {
        self.command.has("--deletions") && self.command.has("keep")
    }

    /// Whether a drain was told to keep the copy's value, and the source's waits for the delay.
    fn keeps_setting(&self, key: &str, left: &str, found: &str) -> bool {
        let Some(copy) = self.before.get(self.to, self.partition) else { return false };
        let had = &copy.settings[key];
        let has_stayed =
            found == had || (key == CLEANUP_POLICY && found == policy_while_waiting(had, left));
        let delay = self.before.setting(self.to, "mirror.deletion.delay.ms");
        let is_delayed = delay.parse().is_ok_and(|delay: i64| delay > 0);
        self.keeps_deletions() && is_delayed && keeps_less(key, found, left) && has_stayed
    }

    fn is_failback(&self) -> bool {
        self.command.does(&["failback"])
    }

    /// A failback deletes nothing on Kafka, so the records stay that the failover did not have.
    fn was_left_behind(&self, id: RecordId) -> bool {
        self.is_failback() && !self.earlier.known_to_standby.contains(&id)
    }

    fn compare_records(&self) -> Option<Difference> {
        let Move { ledger, .. } = self;
        let left = self.left.log.readable_ids();
        let found = self.found.log.readable_ids();
        let may_differ = |id: &RecordId| {
            ledger.is_compactable(*id)
                || [&ledger.expired, &ledger.exported, &ledger.left_out, &ledger.given_up]
                    .iter()
                    .any(|ids| ids.contains(id))
        };

        let mut missing = left.difference(&found);
        if let Some(id) = missing.find(|id| !may_differ(id) && !ledger.deleted.contains(id)) {
            return Some(("record-missing", format!("record {id} is missing")));
        }
        let is_kept = |id: &RecordId| {
            self.was_left_behind(*id)
                || (ledger.deleted.contains(id) && self.keeps_kafka(ChangeSubject::Records))
        };
        let id = found.difference(&left).find(|id| !may_differ(id) && !is_kept(id))?;
        let rule =
            if ledger.deleted.contains(id) { "deleted-record-back" } else { "record-added" };
        Some((rule, format!("it has record {id}")))
    }

    fn compare_keys(&self) -> Option<Difference> {
        if self.partition != Partition::Table {
            return None;
        }
        let Move { ledger, left, found, .. } = self;
        let table = left.log.table();
        let is_kept = |key: &u64| {
            let mut records = ledger.records.values().rev();
            let newest = records.find(|record| {
                record.partition == Partition::Table
                    && record.key == *key
                    && ledger.acknowledged.contains(&record.id)
            });
            // The backfill copies what was written on the standby, whatever the operator chooses.
            let is_copied =
                newest.is_some_and(|record| self.earlier.written_on_standby.contains(&record.id));
            let is_overtaken = newest.is_some_and(|record| self.was_left_behind(record.id));
            !is_copied && (is_overtaken || self.keeps_kafka(ChangeSubject::Keys))
        };
        let later = self.left_later.unwrap_or(left).log.table();
        let mut keys = ledger.differing_keys(&left.log, &found.log).into_iter();
        let key = keys.find(|key| !is_kept(key) && table.get(key) == later.get(key))?;
        let is_live = table.contains_key(&key);
        Some((
            if is_live { "key-differs" } else { "deleted-key-back" },
            format!("key {key} differs"),
        ))
    }

    fn compare_settings(&self) -> Option<Difference> {
        if self.keeps_kafka(ChangeSubject::Settings) {
            return None;
        }
        let mut settings = self.left.settings.iter().zip(self.found.settings.values());
        // The topic gets its policy back if a failover has left it with a placeholder.
        let is_placeholder = |key: &str| key == CLEANUP_POLICY && self.left.lacks_policy();
        let ((key, left), found) = settings.find(|((key, left), found)| {
            left != found && !is_placeholder(key) && !self.keeps_setting(key, left, found)
        })?;
        let rule = if key == CLEANUP_POLICY { "policy-differs" } else { "setting-differs" };
        Some((rule, format!("{key} is {found} instead of {left}")))
    }

    fn compare_readers(&self) -> Option<Difference> {
        let mirror = if self.is_failback() { self.from } else { self.to };
        let Move { left, found, ledger, .. } = self;
        let checks_acls = [self.from, self.to].iter().all(|one| ledger.setup.has_authorizer(*one));
        // A drain asks before it moves without having copied the ACLs.
        let is_uncopied = !ledger.faults.can_copy(mirror) || ledger.has_lossy_source(mirror);
        let accepts = self.command.accepts_differences();
        let is_kept = self.keeps_kafka(ChangeSubject::Acls) || (accepts && is_uncopied);
        let topic = self.partition.topic();
        let returns = self.earlier.were_writable.contains(&(self.to, topic));
        // A drain back also compares what the mirror in the other direction has copied.
        let was_copied = returns
            && self.from.source() == self.to
            && self.before.copies_acls(self.from)
            && !ledger.damaged.contains(&self.to);
        let is_compared = self.before.copies_acls(mirror) || (was_copied && !accepts);
        if !checks_acls || !is_compared || is_kept {
            return None;
        }

        // ACLs that an operator has set at a drain's end are that cluster's own. If the topic
        // returns there, that needs the operator's choice.
        let may_be_own = !self.is_failback() && (!returns || accepts);
        let is_own = |user: User| {
            let changed = &self.earlier.changed_acls;
            [user, User::Everybody].iter().any(|user| changed.contains(&(self.to, *user, topic)))
        };
        let mut users = left.readers.symmetric_difference(&found.readers);
        // `--acls merge` keeps the ACLs that only Kafka has. The failback lists them and asks for
        // that option if Kafka has lost data, and otherwise must not accept a new reader.
        let merges = self.is_failback() && self.command.has("merge");
        let may_differ = |user: &User| {
            may_be_own
                || (merges && (ledger.has_lossy_source(mirror) || !found.readers.contains(user)))
        };
        let user = users.find(|user| !(may_differ(user) && is_own(**user)))?;
        let rule = if found.readers.contains(user) { "reader-added" } else { "reader-missing" };
        Some((rule, format!("the permission of {user} differs")))
    }

    /// The offsets may be others, so it compares the records that the group has yet to read.
    fn compare_offsets(&self, group: Group) -> Option<Difference> {
        let Move { left, found, ledger, .. } = *self;
        let mirror = if self.is_failback() { self.from } else { self.to };
        let is_moved = ledger.last_commit.get(&(group, self.partition)) == Some(&Some(self.from))
            && !self.before.excludes_group(mirror, group)
            && !ledger.moved_groups.contains(&(mirror, group))
            && !self.command.prefers_kafkas_offsets();
        // A failback takes a group back to the records that a late start had let it skip.
        let is_held_back =
            self.is_failback() && found.log.held().any(|id| ledger.left_out.contains(&id));
        if !is_moved || is_held_back {
            return None;
        }

        let shared = &left.log.readable_ids() & &found.log.readable_ids();
        let unread = |view: &PartitionView| -> Option<Vec<RecordId>> {
            let position = view.position(group)?;
            let records = view.log.readable().filter(|(offset, _)| *offset >= position);
            Some(records.map(|(_, record)| record.id).filter(|id| shared.contains(id)).collect())
        };
        let is_kept = self.keeps_deletions() || self.keeps_kafka(ChangeSubject::Groups);
        let rule = match (unread(left), unread(found)) {
            (None, Some(_)) if is_kept => return None,
            (None, Some(_)) => "deleted-group-back",
            (Some(_), None) => "offset-missing",
            (left, found) if left != found => "offset-differs",
            _ => return None,
        };
        let offsets = [found, left].map(|view| view.position(group));
        Some((rule, format!("{group} is at {:?}, and was at {:?}", offsets[0], offsets[1])))
    }
}
