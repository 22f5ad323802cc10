//! What several promises need to know of a history so far: which records were written, who has
//! deleted or given up which, and what is broken. It follows from the steps and the observations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::MirroringState;
use mirror::protection::Verdict;
use protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::command_line::CommandLine;
use super::names::{Cluster, Group, Partition, Topic};
use super::observation::{
    CommandResult, Consumption, Log, Observation, Outcome, RecordId, SentRecord,
};
use super::quirks::Quirk;
use super::steps::{HistoryStep, Setup};

type Ids = BTreeSet<RecordId>;

/// `group.consumer.session.timeout.ms`, and some time for a coordinator to load its groups.
const REVIVED_SESSION: Duration = Duration::from_secs(45 + 15);

/// How long an undisturbed mirror may take to notice that its source has lost records.
const TIME_TO_NOTICE: Duration = Duration::from_secs(30);

/// One step of a history.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    pub step: &'a HistoryStep,
    /// Whether the manual or a message has told the operator to take this step.
    pub is_advised: bool,
    pub outcome: &'a Outcome,
    pub before: &'a Observation,
    pub after: &'a Observation,
}

impl<'a> Event<'a> {
    pub fn command(&self) -> Option<(Cluster, &'a CommandLine, &'a CommandResult)> {
        let Outcome::Ran(result) = self.outcome else { return None };
        self.step.command().map(|(cluster, command)| (cluster, command, result))
    }

    pub fn consumption(&self) -> Option<(Cluster, &'a Consumption)> {
        let Outcome::Consumed(consumption) = self.outcome else { return None };
        Some((self.step.cluster()?, consumption))
    }

    pub fn is_done(&self) -> bool {
        matches!(self.outcome, Outcome::Done)
    }

    /// The cluster that has the last word on a commit that was sent to `cluster`.
    pub fn keeper_of(&self, cluster: Cluster, consumption: &Consumption) -> Cluster {
        let Consumption { group, partition, offset, answer, .. } = *consumption;
        // The offsets in a topic that the source has lost stay on the standby.
        let forwards = |view: &Observation| {
            view.get(cluster, partition).is_some_and(|copy| copy.is_copy() && !copy.has_loss)
                && view.forwards(cluster)
                && !view.excludes_group(cluster, group)
        };
        let is_forwarded = if forwards(self.before) == forwards(self.after) {
            forwards(self.before)
        } else {
            // The commit has met a change of the owner, so either cluster may have taken it.
            let original = self.after.get(cluster.source(), partition);
            answer != ErrorCode::None
                || original.is_some_and(|view| view.offsets.get(&group) == Some(&offset))
        };
        if is_forwarded { cluster.source() } else { cluster }
    }
}

#[derive(Default)]
pub struct Ledger {
    pub setup: Setup,
    pub records: BTreeMap<RecordId, SentRecord>,
    pub acknowledged: Ids,
    /// An operator has deleted these on a cluster where their topic was writable.
    pub deleted: Ids,
    /// These have outlived the retention of a cluster where their topic was writable.
    pub expired: Ids,
    /// A damaged disk has taken these before another cluster had them.
    pub destroyed: Ids,
    /// Only one cluster had these when the operator allowed it to discard them.
    pub given_up: Ids,
    pub exported: Ids,
    /// These are older than the position from which the operator has asked to copy.
    pub left_out: Ids,
    pub ever_held: BTreeMap<Cluster, Ids>,
    /// The records that a `read_committed` consumer could have got on some cluster.
    ever_readable: Ids,
    /// The clusters whose source may have lost or dropped records since their last equal copy.
    lossy_sources: BTreeSet<Cluster>,
    /// The clusters that have had a writable topic since then.
    writers: BTreeSet<Cluster>,
    /// The clusters whose disks were damaged.
    pub damaged: BTreeSet<Cluster>,
    /// The partitions that have been writable on a cluster.
    pub was_writable: BTreeSet<(Cluster, Partition)>,
    /// The topics that were ever deleted on a cluster.
    pub deleted_topics: BTreeSet<(Cluster, Topic)>,
    /// Where a group's offset was last committed or deleted; `None` if that is unknown.
    pub last_commit: BTreeMap<(Group, Partition), Option<Cluster>>,
    /// The groups that were moved to a cluster, or have committed there in a copy or excluded.
    pub moved_groups: BTreeSet<(Cluster, Group)>,
    /// The clusters that have acknowledged a commit.
    pub has_committed: BTreeSet<Cluster>,
    /// The topics that members of `billing` may have subscribed to.
    pub members: BTreeSet<(Cluster, Topic)>,
    /// The topics that any member of `billing` has ever subscribed to.
    ever_joined: BTreeSet<(Cluster, Topic)>,
    /// Those of them whose member may be back until its session ends, because a damaged disk has
    /// lost its leaving.
    pub revived_members: BTreeSet<(Cluster, Topic)>,
    /// When those sessions have ended at the latest.
    revived_until: Option<Instant>,
    previous_step_end: Option<Instant>,
    /// When the running copies have noticed every loss at the latest.
    noticed_at: Option<Instant>,
    /// Whether the last step began after that.
    has_had_time_to_notice: bool,
    /// The clusters on which an operator has changed ACLs.
    pub has_own_acls: BTreeSet<Cluster>,
    pub has_skewed_clock: bool,
    /// Whether the source has ever refused the mirror a permission.
    pub was_denied: bool,
    pub faults: Faults,
}

/// What is broken at the moment.
#[derive(Default)]
pub struct Faults {
    cuts: BTreeSet<Cluster>,
    outages: BTreeSet<Cluster>,
    pub quirks: BTreeSet<Quirk>,
    /// Clusters with a stopped node or a slow link.
    degraded: BTreeSet<Cluster>,
    /// Whether responses to a mirror may still be delayed.
    has_delays: bool,
}

impl Faults {
    /// Whether the network lets the cluster's mirror and the tools reach its source.
    pub fn reaches_source(&self, cluster: Cluster) -> bool {
        !self.cuts.contains(&cluster) && !self.outages.contains(&cluster.source())
    }

    /// Whether nothing keeps the cluster's mirror from copying.
    pub fn can_copy(&self, cluster: Cluster) -> bool {
        let is_hindered = cluster == Cluster::B && self.quirks.iter().any(|one| one.is_obstacle());
        self.reaches_source(cluster) && !is_hindered
    }

    /// Whether, besides, nothing slows the mirror or its operator down.
    pub fn is_healthy(&self, cluster: Cluster) -> bool {
        self.can_copy(cluster)
            && self.degraded.is_empty()
            && self.outages.is_empty()
            && !self.is_slow()
    }

    pub fn is_slow(&self) -> bool {
        self.quirks.iter().any(|quirk| quirk.is_slow())
    }

    fn update(&mut self, step: &HistoryStep) {
        match *step {
            HistoryStep::Cut(cluster) => _ = self.cuts.insert(cluster),
            HistoryStep::Outage(cluster) => _ = self.outages.insert(cluster),
            HistoryStep::Behave(quirk) => _ = self.quirks.insert(quirk),
            HistoryStep::StopNode(cluster, _) | HistoryStep::SlowLink(cluster, ..) => {
                self.degraded.insert(cluster);
            }
            HistoryStep::Delay(..) => self.has_delays = true,
            HistoryStep::Reconnect => {
                self.cuts.clear();
                self.outages.clear();
            }
            HistoryStep::Mend => *self = Faults::default(),
            _ => {}
        }
    }
}

impl Ledger {
    pub fn new(setup: &Setup) -> Ledger {
        Ledger { setup: setup.clone(), ..Ledger::default() }
    }

    /// Whether compaction may remove a record.
    pub fn is_compactable(&self, id: RecordId) -> bool {
        self.records[&id].is_tombstone
            || self.successors(id).any(|next| self.ever_readable.contains(&next.id))
    }

    /// The records of the same key that were sent later.
    pub fn successors(&self, id: RecordId) -> impl Iterator<Item = &SentRecord> {
        let SentRecord { partition, key, .. } = self.records[&id];
        let later = self.records.range(id + 1..).map(|(_, record)| record);
        later.filter(move |record| record.partition == partition && record.key == key)
    }

    /// The records that were sent to the same partition earlier.
    pub fn predecessors_in_log(&self, id: RecordId) -> impl Iterator<Item = RecordId> {
        let partition = self.records[&id].partition;
        let earlier = self.records.range(..id).map(|(_, record)| record);
        earlier.filter(move |record| record.partition == partition).map(|record| record.id)
    }

    /// Whether a record's owner no longer wants it, or the operator has it in a file.
    pub fn is_released(&self, id: RecordId) -> bool {
        [&self.deleted, &self.expired, &self.exported].iter().any(|ids| ids.contains(&id))
    }

    /// The keys whose values differ between two logs, unless such a value may be missing.
    pub fn differing_keys(&self, one: &Log, other: &Log) -> Vec<u64> {
        let tables = [one.table(), other.table()];
        let may_be_missing = |id: &RecordId| {
            self.is_released(*id) || self.left_out.contains(id) || self.given_up.contains(id)
        };
        let differs = |key: &u64| {
            let values = [tables[0].get(key), tables[1].get(key)];
            values[0] != values[1] && !values.into_iter().flatten().any(may_be_missing)
        };
        let keys: BTreeSet<_> = tables.iter().flat_map(|table| table.keys().copied()).collect();
        keys.into_iter().filter(differs).collect()
    }

    /// Whether the cluster may have records that its source lacks, other than deleted ones.
    pub fn may_diverge(&self, cluster: Cluster) -> bool {
        self.has_lossy_source(cluster) || self.writers.contains(&cluster)
    }

    pub fn has_lossy_source(&self, cluster: Cluster) -> bool {
        self.lossy_sources.contains(&cluster)
    }

    /// Whether a commit was forwarded for records that the source has lost, before their copy
    /// could notice that. The group is then like one of the source's own, whose offset survives.
    pub fn forwards_unnoticed_loss(
        &self,
        event: &Event<'_>,
        cluster: Cluster,
        consumption: &Consumption,
    ) -> bool {
        let partition = consumption.partition;
        let view = |cluster| event.before.get(cluster, partition);
        let Some((copy, original)) = view(cluster).zip(view(cluster.source())) else {
            return false;
        };
        // B also loses records when it is truncated.
        let is_damaged = self.damaged.contains(&cluster.source())
            || (cluster == Cluster::C && self.has_lossy_source(cluster));
        // A topic that a start has adopted keeps its own id.
        let is_same_topic = copy.topic_id == original.topic_id
            || self.was_writable.contains(&(cluster, partition));
        let lost_from = copy.log.first_conflict(&original.log).unwrap_or(original.log.end);

        let is_halted = [event.before, event.after].iter().all(|observation| {
            let view = observation.get(cluster, partition);
            view.is_some_and(|view| {
                view.is(MirroringState::Paused) || view.is(MirroringState::Failed)
            })
        });
        let is_hidden = if is_halted {
            original.log.seems_to_continue(&copy.log)
        } else {
            !self.has_had_time_to_notice
        };
        event.keeper_of(cluster, consumption) != cluster
            && is_damaged
            && is_same_topic
            && lost_from < consumption.offset
            && is_hidden
    }

    /// Any step but an application's or a wait may cause a loss, or interrupt the fetchers.
    fn note_disturbances(&mut self, step: &HistoryStep) {
        use HistoryStep::{Consume, Wait, Write};

        let is_quiet = matches!(step, Write(..) | Consume(..) | Wait(..))
            && !self.faults.has_delays
            && Cluster::ALL.iter().all(|cluster| self.faults.is_healthy(*cluster));
        self.has_had_time_to_notice = is_quiet && self.previous_step_end > self.noticed_at;
        if !is_quiet {
            self.noticed_at = Some(Instant::now() + TIME_TO_NOTICE);
        }
    }

    fn note_loss(&mut self, cluster: Cluster) {
        self.lossy_sources.extend(Cluster::ALL.iter().filter(|copy| copy.source() == cluster));
    }

    /// Once a READY mirror has exactly its source's logs, earlier losses excuse nothing.
    fn note_equal_copies(&mut self, event: &Event<'_>) {
        let Outcome::Checked(reports) = event.outcome else { return };
        for (&cluster, report) in reports {
            let is_equal = event.after.on(cluster).all(|(partition, copy)| {
                let original = event.after.get(cluster.source(), partition);
                copy.is(MirroringState::Mirroring)
                    && original.is_some_and(|original| {
                        original.log.end == copy.log.end
                            && original.log.records == copy.log.records
                    })
            });
            let was_halted =
                event.before.on(cluster).any(|(_, copy)| !copy.is(MirroringState::Mirroring));
            let is_ready = report.readiness.verdict == Verdict::Ready;
            // B may have yet to carry out a truncation, which C then sees as a loss.
            let is_source_settled = cluster != Cluster::C || !self.may_diverge(Cluster::B);
            if is_equal
                && is_ready
                && is_source_settled
                && !was_halted
                && self.faults.can_copy(cluster)
            {
                self.lossy_sources.remove(&cluster);
                self.writers.remove(&cluster);
            }
        }
    }

    pub fn update(&mut self, event: &Event<'_>) {
        self.note_disturbances(event.step);
        self.note_sessions(event.step);
        if event.is_done() {
            self.faults.update(event.step);
            self.note_deletions(event);
            self.note_damage(event);
            self.was_denied |= *event.step == HistoryStep::Behave(Quirk::HidesTopics);
            self.has_skewed_clock |= matches!(event.step, HistoryStep::Skew(..));
            if let HistoryStep::Grant(cluster, ..)
            | HistoryStep::Deny(cluster, ..)
            | HistoryStep::Revoke(cluster, ..) = event.step
            {
                self.has_own_acls.insert(*cluster);
            }
        }
        if let Outcome::Wrote { sent, acknowledged } = event.outcome {
            self.records.extend(sent.iter().map(|record| (record.id, *record)));
            self.acknowledged.extend(acknowledged);
        }
        self.note_groups(event);
        self.note_group_moves(event);
        self.note_consent(event);
        self.note_expiry(event.before);
        self.note_expiry(event.after);
        for (cluster, partition, view) in event.after.all() {
            self.ever_held.entry(cluster).or_default().extend(view.log.held());
            if view.is_writable() {
                self.was_writable.insert((cluster, partition));
                self.writers.insert(cluster);
            }
            self.ever_readable.extend(view.log.readable_ids());
        }
        self.note_equal_copies(event);
    }

    /// Forgets the revived members whose sessions had ended before this step began. A coordinator
    /// that loads a group begins its sessions again.
    fn note_sessions(&mut self, step: &HistoryStep) {
        use HistoryStep::{
            Disturb, Elect, Kill, Meanwhile, Nemesis, Reassign, ReplaceDisk, Restart, StopNode,
        };

        let now = Instant::now();
        if self.previous_step_end.replace(now) > self.revived_until {
            self.revived_members.clear();
        }

        let stops_nodes = matches!(step, Kill(..) | Restart(..) | StopNode(..) | ReplaceDisk(..));
        let moves_leaders = matches!(step, Elect(..) | Reassign(..));
        let may_do_either = matches!(step, Disturb(..) | Meanwhile(..) | Nemesis(..));
        let was_down = !self.faults.degraded.is_empty() || !self.faults.outages.is_empty();
        let is_damage = step.damaged_cluster().is_some();
        if stops_nodes || moves_leaders || may_do_either || was_down || is_damage {
            self.revived_until = Some(now + REVIVED_SESSION);
        }
    }

    fn note_deletions(&mut self, event: &Event<'_>) {
        match *event.step {
            HistoryStep::DeleteRecords(cluster, partition, _) => {
                let is_forwarded = event.before.forwards(cluster)
                    && event.before.get(cluster, partition).is_some_and(|view| view.is_copy());
                let cluster = if is_forwarded { cluster.source() } else { cluster };
                let Some(view) = event.before.get(cluster, partition) else { return };
                let start = event.after.get(cluster, partition).map_or(0, |view| view.log.start);
                // That includes records that only a copy still has at those offsets.
                let copy =
                    event.before.get(cluster.source(), partition).filter(|view| view.is_copy());
                let logs = [view].into_iter().chain(copy).map(|view| &view.log);
                let below =
                    logs.flat_map(|log| log.records.range(..start)).map(|(_, record)| record.id);
                let deleted = self.with_predecessors(&below.collect());
                self.deleted.extend(deleted);
            }
            HistoryStep::DeleteTopic(cluster, topic) => {
                let held = self.ever_held.get(&cluster).cloned().unwrap_or_default();
                let ids =
                    held.into_iter().filter(|id| self.records[id].partition.topic() == topic);
                let was_writable = topic.partitions().any(|partition| {
                    event.before.get(cluster, partition).is_some_and(|view| view.is_writable())
                });
                if was_writable {
                    self.deleted.extend(ids);
                } else {
                    let elsewhere = event.before.held(cluster.source());
                    self.given_up.extend(ids.filter(|id| !elsewhere.contains(id)));
                }
                self.deleted_topics.insert((cluster, topic));
                self.note_loss(cluster);
            }
            _ => {}
        }
    }

    /// Adds the older records of the same keys, which compaction may have removed already.
    fn with_predecessors(&self, ids: &Ids) -> Ids {
        let is_replaced = |id: &RecordId| self.successors(*id).any(|next| ids.contains(&next.id));
        self.records.keys().copied().filter(|id| ids.contains(id) || is_replaced(id)).collect()
    }

    fn note_damage(&mut self, event: &Event<'_>) {
        let Some(cluster) = event.step.damaged_cluster() else { return };
        let mut lost = event.before.held(cluster);
        for survivor in [Cluster::A, Cluster::B] {
            let is_own = survivor == cluster;
            let kept =
                if is_own { event.after.held(cluster) } else { event.before.held(survivor) };
            lost.retain(|id| !kept.contains(id));
        }
        self.destroyed.extend(lost);

        // A transaction that has lost its marker can be aborted, unless a copy has that marker.
        let readable = |view: &Observation, cluster| -> Ids {
            view.on(cluster).flat_map(|(_, view)| view.log.readable_ids()).collect()
        };
        let left = &readable(event.after, Cluster::A) | &readable(event.after, Cluster::B);
        let reopened = &readable(event.before, cluster) & &event.after.held(cluster);
        self.destroyed.extend(&reopened - &left);

        let joined = self.ever_joined.iter().filter(|(other, _)| *other == cluster);
        self.revived_members.extend(joined);
        self.damaged.insert(cluster);
        self.note_loss(cluster);
        self.last_commit.values_mut().for_each(|cluster| *cluster = None);
    }

    fn note_groups(&mut self, event: &Event<'_>) {
        self.ever_joined.extend(&self.members);
        if let HistoryStep::Consume(cluster, Group::Billing, partition, _) = *event.step {
            self.ever_joined.insert((cluster, partition.topic()));
        }
        match *event.step {
            HistoryStep::Join(cluster, topic) => _ = self.members.insert((cluster, topic)),
            HistoryStep::Trial(cluster, partition) => {
                self.members.insert((cluster, partition.topic()));
            }
            HistoryStep::Consume(cluster, Group::Billing, partition, _)
                if self.members.iter().any(|(other, _)| *other == cluster) =>
            {
                self.members.insert((cluster, partition.topic()));
            }
            HistoryStep::Leave(cluster) => self.members.retain(|(other, _)| *other != cluster),
            HistoryStep::DeleteGroup(cluster, group) if event.is_done() => {
                for (partition, view) in event.before.on(cluster) {
                    let is_owner = view.is_writable() && view.offsets.contains_key(&group);
                    self.last_commit.insert((group, partition), is_owner.then_some(cluster));
                }
            }
            _ => {}
        }

        let Some((cluster, consumption)) = event.consumption() else { return };
        let Consumption { group, partition, answer, .. } = *consumption;
        let keeper = event.keeper_of(cluster, consumption);
        if answer == ErrorCode::None {
            let is_valid = !self.forwards_unnoticed_loss(event, cluster, consumption)
                && !self.repeats_outdated_offset(event, keeper, consumption);
            self.last_commit.insert((group, partition), is_valid.then_some(keeper));
            self.has_committed.insert(cluster);
            // No commit in a copy moves a group to a cluster that forwards.
            let is_copy = event.before.get(keeper, partition).is_some_and(|view| {
                !(view.is_writable() || (view.is_copy() && event.before.forwards(keeper)))
            });
            if is_copy || event.before.excludes_group(keeper, group) {
                self.moved_groups.insert((keeper, group));
            }
        } else if answer.is_retriable() {
            self.last_commit.insert((group, partition), None);
        }
    }

    /// Whether a commit only repeats a writable partition's offset, while the group has gone on
    /// at another cluster. That is no work, so a move may keep the other cluster's offset.
    fn repeats_outdated_offset(
        &self,
        event: &Event<'_>,
        keeper: Cluster,
        consumption: &Consumption,
    ) -> bool {
        let Consumption { group, partition, offset, .. } = *consumption;
        let Some(&Some(last)) = self.last_commit.get(&(group, partition)) else { return false };
        let position_on = |cluster| {
            let view = event.before.get(cluster, partition)?;
            view.position(group).filter(|_| view.is_writable())
        };
        position_on(keeper) == Some(offset) && position_on(last) > Some(offset)
    }

    fn note_group_moves(&mut self, event: &Event<'_>) {
        let Some((cluster, command, result)) = event.command() else { return };
        let is_full_failback = command.does(&["failback"])
            && event.before.on(cluster).all(|(_, view)| view.is_writable())
            && event.after.on(cluster).all(|(_, view)| view.is_copy());
        // `kafka-mirrors` has no exit code for a refusal. Only a fault leaves a failure in doubt.
        let is_refused = matches!(event.step, HistoryStep::Run(..))
            && result.exit_code.is_some()
            && !result.has_succeeded()
            && self.faults.degraded.is_empty();

        for &group in Group::ALL {
            let has_progress = event.before.on(cluster).any(|(partition, view)| {
                let original = event.before.get(cluster.source(), partition);
                self.last_commit.get(&(group, partition)) == Some(&Some(cluster))
                    && view.position(group) > original.and_then(|other| other.position(group))
            });
            let is_taken_along =
                is_full_failback && has_progress && !event.before.excludes_group(cluster, group);
            if command.moves("--stop", group) && !is_refused {
                self.moved_groups.insert((cluster, group));
            } else if result.has_succeeded() && (command.moves("--start", group) || is_taken_along)
            {
                self.moved_groups.remove(&(cluster, group));
            }
        }
    }

    fn note_consent(&mut self, event: &Event<'_>) {
        for &cluster in self.setup.clusters() {
            if event.before.setting(cluster, "mirror.follow.truncation") == "true" {
                self.give_up_what_source_lacks(event, cluster);
            }
        }
        self.exported.extend(&event.after.exported);
        let Some((cluster, command, result)) = event.command() else { return };
        if result.is_refusal() {
            return;
        }
        if command.discards() && !command.has("--export") {
            self.give_up(event.before, cluster, |topic| command.selects(topic));
        }
        // Each of these can truncate or replace the cluster's logs.
        if command.does(&["--start", "create", "failback", "restore", "drop"])
            && self.may_diverge(cluster)
        {
            self.note_loss(cluster);
        }
        if (command.does(&["--start"]) && command.has("--from")) || command.has("--since") {
            let is_new = |record: &&SentRecord| {
                command.selects(record.partition.topic())
                    && event.before.get(cluster, record.partition).is_none()
            };
            self.left_out.extend(self.records.values().filter(is_new).map(|record| record.id));
        }
    }

    fn give_up(&mut self, view: &Observation, cluster: Cluster, selects: impl Fn(Topic) -> bool) {
        let elsewhere = view.held(cluster.source());
        let own = view.held(cluster).into_iter().filter(|id| !elsewhere.contains(id));
        self.given_up.extend(own.filter(|id| selects(self.records[id].partition.topic())));
    }

    /// A cluster that follows truncations can drop records within the step that loses them.
    fn give_up_what_source_lacks(&mut self, event: &Event<'_>, cluster: Cluster) {
        let elsewhere = event.after.held(cluster.source());
        let copies = event.before.on(cluster).filter(|(partition, before)| {
            before.is_copy()
                || event.after.get(cluster, *partition).is_some_and(|view| view.is_copy())
        });
        let held = copies.flat_map(|(_, view)| view.log.held());
        self.given_up.extend(held.filter(|id| !elsewhere.contains(id)));
        if self.has_lossy_source(cluster) {
            self.note_loss(cluster);
        }
    }

    fn note_expiry(&mut self, observation: &Observation) {
        for (cluster, partition, view) in observation.all() {
            let retention: i64 = view.settings["retention.ms"].parse().unwrap();
            if view.is_copy() || !view.policy_has("delete") || retention < 0 {
                continue;
            }
            let limit = observation.clusters[&cluster].now - retention;
            let records = self.records.values().filter(|record| record.partition == partition);
            let expired = records.filter(|record| record.timestamp < limit);
            self.expired.extend(expired.map(|record| record.id));
        }
    }
}
