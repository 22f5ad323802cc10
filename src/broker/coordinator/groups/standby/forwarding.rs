//! The offsets that a mirror's source owns, because the mirror forwards writes to it.
//!
//! A group's requests for such offsets wait in one queue, and one call to the source is in flight
//! at a time. A change is checked here, made at the source, stored here, and only then answered.
//! So both clusters see the changes in the same order, and a partition's new owner sees the last
//! commit of the previous one. Neighbours in the queue that are of one kind share a call.

mod changes;
pub(super) mod copies;
mod late_commits;
mod reads;
mod versions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{TimestampMs, TopicId, TopicIdPartition};

use super::requests::serve;
use super::seals::names_sealed_topic;
use crate::groups::mirrored::partition_id;
use crate::groups::offset_store::OffsetPlace;
use crate::groups::offsets::PendingCommit;
use crate::groups::{
    Context, FetchedOffsets, GroupCommand, GroupMachine, GroupResponse, GroupTimer, Pending,
};
use crate::machine::{CoordinatorEffect, EffectToken, Effects, RequestId};
use crate::partition_for;
use crate::standby::offset_call::{OffsetCall, OffsetFailure, OffsetResult, OffsetStep};
use late_commits::LateCommits;
use versions::Versions;

/// How often the offsets of a group with members are compared with the source's.
const REPAIR_INTERVAL_MS: i32 = 10_000;

/// For how many of those intervals an idle group and an unanswered commit are remembered.
const INTERVALS_REMEMBERED: u32 = 12;

/// No further request joins a call that has this many partitions. Kafka stores a commit as one
/// batch, whose size is limited.
const MERGED_PARTITIONS_MAX: usize = 200;

/// A coordinator's state of forwarding. None of it is stored.
#[derive(Debug, Default)]
pub struct GroupsStandby {
    groups: BTreeMap<String, ForwardedGroup>,
    calls: BTreeMap<EffectToken, Call>,
    versions: Versions,
    /// The appends whose loss in a power cut would look as if the source had lost commits.
    synced_appends: BTreeSet<EffectToken>,
}

/// Time to compare a group's offsets with those of the mirror's source that owns them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RepairTimer {
    pub(in crate::groups) group_id: String,
}

#[derive(Debug, Default)]
struct ForwardedGroup {
    /// The shard's limit on requests bounds this queue.
    waiting: VecDeque<(RequestId, GroupCommand)>,
    has_call: bool,
    is_repair_due: bool,
    /// The intervals since the last request.
    idle_intervals: u32,
    late_commits: LateCommits,
}

/// A step at the source, with the requests that wait for it.
#[derive(Debug)]
struct Call {
    group_id: String,
    step: OffsetStep,
    requests: Vec<(RequestId, GroupCommand)>,
    /// For each request that commits, what is stored once the source has accepted it.
    commits: Vec<PendingCommit>,
}

/// The partitions of a request whose offsets the source owns.
type OwnedPartitions = BTreeMap<TopicIdPartition, OffsetPlace>;

/// The group of a command that must not overtake a call. That includes the commit of a
/// transaction, although its handler sends it to the source. A fetch of all offsets comes from a
/// tool or a mirror, and shows the copy.
fn queued_group(command: &GroupCommand) -> Option<&str> {
    use GroupCommand as C;
    if let C::CommitOffsets { request, .. } | C::CommitInTransaction { request, .. } = command {
        Some(&request.group_id)
    } else if let C::FetchOffsets(request) | C::FetchStableOffsets(request) = command {
        request.topics.is_some().then_some(request.group_id.as_str())
    } else if let C::DeleteOffsets(request) = command {
        Some(&request.group_id)
    } else if let C::DeleteGroup { group_id } = command {
        Some(group_id)
    } else {
        None
    }
}

/// Begins to track changes and groups, once the coordinator has loaded.
pub fn on_loaded(machine: &mut GroupMachine) -> Effects<GroupMachine> {
    machine.standby.versions = Versions::since(machine.mirrored.next_version());
    machine.track_running_groups()
}

/// Forgets old changes, and looks for groups to track.
pub fn on_expiry_check(machine: &mut GroupMachine, now: TimestampMs) -> Effects<GroupMachine> {
    machine.standby.versions.sweep(now, machine.mirrored.next_version());
    // Forwarding may have been turned on under a group whose topics are quiet.
    machine.track_running_groups()
}

/// The group in whose queue a request has to wait, if the source is involved.
pub(super) fn queue_of(machine: &GroupMachine, command: &GroupCommand) -> Option<String> {
    let is_forwarded = |id: &&str| {
        machine.standby.groups.contains_key(*id) || machine.mirrored.forwards_group(id)
    };
    queued_group(command).filter(is_forwarded).map(str::to_owned)
}

/// Handles a request behind the earlier ones of its group.
pub(super) fn enqueue(
    machine: &mut GroupMachine,
    now: TimestampMs,
    group_id: &str,
    to: RequestId,
    command: GroupCommand,
) -> Effects<GroupMachine> {
    let mut out = machine.track(group_id);
    let group = machine.forwarded_group(group_id);
    group.idle_intervals = 0;
    group.waiting.push_back((to, command));
    out.extend(machine.advance(now, group_id));
    out
}

/// Compares a group's offsets with the source's, as soon as it has no other call.
pub fn on_timer(
    machine: &mut GroupMachine,
    now: TimestampMs,
    timer: &RepairTimer,
) -> Effects<GroupMachine> {
    let group_id = &timer.group_id;
    let Some(group) = machine.standby.groups.get_mut(group_id) else { return Vec::new() };
    group.is_repair_due = true;
    group.idle_intervals = group.idle_intervals.saturating_add(1);
    group.late_commits.on_interval();
    let timer = repair_timer(group_id);
    let mut out = vec![CoordinatorEffect::SetTimer { timer, after_ms: REPAIR_INTERVAL_MS }];
    out.extend(machine.advance(now, group_id));
    out
}

/// Notes that the result of an append is about to be applied. Returns the groups whose queues have
/// waited for it.
pub(in crate::groups) fn on_append_ended(
    machine: &mut GroupMachine,
    token: EffectToken,
    pending: &Pending,
) -> Vec<String> {
    machine.standby.synced_appends.remove(&token);
    if let Pending::Marker { producer_id, end: TransactionEnd::Commit, .. } = pending {
        machine.note_committed_transaction(*producer_id);
    }
    machine.groups_awaiting(pending)
}

/// Serves the queues of these groups again.
pub fn resume(
    machine: &mut GroupMachine,
    now: TimestampMs,
    group_ids: &[String],
) -> Effects<GroupMachine> {
    group_ids.iter().flat_map(|group_id| machine.advance(now, group_id)).collect()
}

/// Completes the requests that have waited for a call, and serves the rest of their queue.
pub fn on_result(
    machine: &mut GroupMachine,
    now: TimestampMs,
    token: EffectToken,
    result: &OffsetResult,
) -> Effects<GroupMachine> {
    let Some(call) = machine.standby.calls.remove(&token) else { return Vec::new() };
    machine.end_call(now, call, result)
}

impl GroupMachine {
    fn forwarded_group(&mut self, group_id: &str) -> &mut ForwardedGroup {
        self.standby.groups.get_mut(group_id).expect("only an idle group is forgotten")
    }

    /// Begins to track a group. The first delay spreads the groups' repairs over the interval.
    fn track(&mut self, group_id: &str) -> Effects<Self> {
        if self.standby.groups.contains_key(group_id) {
            return Vec::new();
        }
        self.standby.groups.insert(group_id.to_owned(), ForwardedGroup::default());
        let after_ms = partition_for(group_id, REPAIR_INTERVAL_MS / 100).0 * 100;
        vec![CoordinatorEffect::SetTimer { timer: repair_timer(group_id), after_ms }]
    }

    /// Tracks the groups whose members may never send a request, because their topics are quiet.
    fn track_running_groups(&mut self) -> Effects<Self> {
        let running = self.groups.ids().filter(|id| self.is_running_forwarded(id));
        running.cloned().collect::<Vec<_>>().iter().flat_map(|id| self.track(id)).collect()
    }

    fn is_running_forwarded(&self, group_id: &str) -> bool {
        self.groups.has_members(group_id) && self.mirrored.forwards_group(group_id)
    }

    /// The tracked groups that an append holds up.
    fn groups_awaiting(&self, pending: &Pending) -> Vec<String> {
        if let Pending::Offsets { group_id, .. } = pending {
            self.standby
                .groups
                .contains_key(group_id)
                .then(|| group_id.clone())
                .into_iter()
                .collect()
        } else if let Pending::Removal { removal, .. } = pending {
            self.standby.groups.keys().filter(|id| removal.has_offsets_of(id)).cloned().collect()
        } else {
            Vec::new()
        }
    }

    /// Whether an append is about to change the group's offsets.
    fn is_storing(&self, id: &str) -> bool {
        self.pending.values().any(|pending| {
            matches!(pending, Pending::Offsets { group_id, commit, .. }
                if commit.producer_id.is_none() && group_id == id)
                || matches!(pending, Pending::Removal { removal, .. }
                    if removal.has_offsets_of(id))
        })
    }

    /// Serves a group's queue until something has to be waited for.
    fn advance(&mut self, now: TimestampMs, group_id: &str) -> Effects<Self> {
        let mut out = Vec::new();
        if self.forwarded_group(group_id).has_call || self.is_storing(group_id) {
            return out;
        }

        self.standby.versions.end_changes(group_id, self.mirrored.next_version());
        let is_repair_due = std::mem::take(&mut self.forwarded_group(group_id).is_repair_due);
        let repair = is_repair_due.then(|| self.begin_repair(now, group_id)).flatten();

        if let Some(call) = repair.or_else(|| self.next_call(now, group_id, &mut out)) {
            self.last_token += 1;
            let token = EffectToken(self.last_token);
            let step = call.step.clone();
            self.standby.versions.begin_changes(group_id, &step);
            self.standby.calls.insert(token, call);
            self.forwarded_group(group_id).has_call = true;
            let call = OffsetCall { group_id: group_id.to_owned(), step };
            out.push(CoordinatorEffect::Call { call, token });
        } else if !self.is_worth_tracking(group_id) {
            self.standby.groups.remove(group_id);
            out.push(CoordinatorEffect::CancelTimer { timer: repair_timer(group_id) });
        }
        out
    }

    /// Clients can invent group ids, so a group without offsets or members is forgotten at once.
    fn is_worth_tracking(&self, group_id: &str) -> bool {
        let group = &self.standby.groups[group_id];
        let is_recent = group.idle_intervals < INTERVALS_REMEMBERED;
        let has_state = self.offsets.has_group(group_id) || !group.late_commits.is_empty();
        self.mirrored.forwards_group(group_id)
            && (self.groups.has_members(group_id) || (is_recent && has_state))
    }

    /// Handles waiting requests here, until one of them needs the source.
    fn next_call(
        &mut self,
        now: TimestampMs,
        group_id: &str,
        out: &mut Effects<Self>,
    ) -> Option<Call> {
        loop {
            let (to, command) = self.forwarded_group(group_id).waiting.pop_front()?;
            let Some(step) = self.empty_step(group_id, &command) else {
                out.extend(serve(self, now, to, command));
                continue;
            };

            let mut call = Call::new(group_id, step);
            let mut next = Some((to, command));
            while let Some((to, command)) = next {
                out.extend(self.join_call(now, &mut call, to, command));
                next = self.take_next_for(&call);
            }
            if !call.requests.is_empty() {
                return Some(call);
            }
        }
    }

    /// The kind of step that a command needs, without its partitions.
    fn empty_step(&self, group_id: &str, command: &GroupCommand) -> Option<OffsetStep> {
        if matches!(command, GroupCommand::DeleteGroup { .. }) {
            return self.is_deleted_at_source(group_id).then_some(OffsetStep::DeleteGroup);
        }
        if names_sealed_topic(self, command) || self.owned_partitions(group_id, command).is_empty()
        {
            return None;
        }
        Some(if matches!(command, GroupCommand::CommitOffsets { .. }) {
            OffsetStep::Commit(BTreeMap::new())
        } else if matches!(command, GroupCommand::DeleteOffsets(_)) {
            OffsetStep::Delete(BTreeSet::new())
        } else {
            let requires_stable = matches!(command, GroupCommand::FetchStableOffsets(_));
            OffsetStep::Read { local: BTreeMap::new(), requires_stable }
        })
    }

    /// Takes the next waiting request, if it can share the call.
    fn take_next_for(&mut self, call: &Call) -> Option<(RequestId, GroupCommand)> {
        let (_, first) = call.requests.first()?;
        let (_, next) = self.standby.groups[&call.group_id].waiting.front()?;
        let fits = matches!(call.step, OffsetStep::Commit(_) | OffsetStep::Read { .. })
            && std::mem::discriminant(first) == std::mem::discriminant(next)
            && call.step.partitions().len() < MERGED_PARTITIONS_MAX
            && self.empty_step(&call.group_id, next).is_some();
        fits.then(|| self.forwarded_group(&call.group_id).waiting.pop_front()).flatten()
    }

    /// Adds a request to a call, unless it is a commit that this coordinator refuses.
    fn join_call(
        &mut self,
        now: TimestampMs,
        call: &mut Call,
        to: RequestId,
        command: GroupCommand,
    ) -> Effects<Self> {
        let owned = self.owned_partitions(&call.group_id, &command);
        match &mut call.step {
            OffsetStep::Commit(_) => return self.join_commit(now, call, (to, command), &owned),
            OffsetStep::Delete(partitions) => partitions.extend(owned.into_keys()),
            OffsetStep::Read { local, requires_stable } => {
                local.extend(self.local_positions(now, &call.group_id, owned, *requires_stable));
            }
            OffsetStep::DeleteGroup | OffsetStep::Repair(_) => {}
        }
        call.requests.push((to, command));
        Vec::new()
    }

    /// The existing partitions that a command would commit, fetch or delete at the source.
    fn owned_partitions(&self, group_id: &str, command: &GroupCommand) -> OwnedPartitions {
        let mut owned = OwnedPartitions::new();
        if let GroupCommand::CommitOffsets { request, .. } = command {
            for topic in &request.topics {
                let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
                self.add_if_owned(&mut owned, group_id, &topic.name, indexes);
            }
        } else if let GroupCommand::FetchOffsets(request)
        | GroupCommand::FetchStableOffsets(request) = command
        {
            for topic in request.topics.iter().flatten() {
                let indexes = topic.partition_indexes.iter().copied();
                self.add_if_owned(&mut owned, group_id, &topic.name, indexes);
            }
        } else if let GroupCommand::DeleteOffsets(request) = command
            && let Ok(subscriptions) = self.groups.subscriptions(group_id)
        {
            for topic in request.topics.iter().filter(|topic| !subscriptions.contain(&topic.name))
            {
                let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
                self.add_if_owned(&mut owned, group_id, &topic.name, indexes);
            }
        }
        owned
    }

    /// Adds those partitions of a topic that exist, if the source owns the group's offsets in it.
    fn add_if_owned(
        &self,
        owned: &mut OwnedPartitions,
        group_id: &str,
        name: &str,
        indexes: impl Iterator<Item = i32>,
    ) {
        if let Some((topic_id, count)) = self.metadata.topic(name)
            && self.mirrored.source_owns(group_id, TopicId(topic_id))
        {
            for index in indexes.filter(|index| (0..count).contains(index)) {
                owned.insert(partition_id(topic_id, index), (name.to_owned(), index));
            }
        }
    }

    fn end_call(&mut self, now: TimestampMs, call: Call, result: &OffsetResult) -> Effects<Self> {
        let group_id = call.group_id.clone();
        let mut out = Vec::new();
        let has_same_owner = call
            .step
            .partitions()
            .iter()
            .all(|id| self.mirrored.source_owns(&group_id, id.topic_id));

        // A group that the source lacks is still deleted here.
        let is_deleted_here = *result == Err(OffsetFailure::Refused(ErrorCode::GroupIdNotFound))
            && self.offsets.has_group(&group_id);
        if matches!(result, Err(OffsetFailure::Unreachable | OffsetFailure::Refused(_)))
            && !is_deleted_here
        {
            self.standby.versions.cancel_changes(&group_id);
        }

        let group = self.forwarded_group(&group_id);
        group.has_call = false;
        let is_silent =
            matches!(result, Err(OffsetFailure::Unreachable | OffsetFailure::Unanswered));
        if is_silent && !has_same_owner {
            // A failover has come first, so the requests can now be served here.
            for request in call.requests.into_iter().rev() {
                group.waiting.push_front(request);
            }
        } else {
            let fails_queue = is_silent && !call.requests.is_empty();
            out = self.finish(now, call, result);
            // If each request had its own timeout, its client would give up before its turn.
            while fails_queue && let Some(call) = self.next_call(now, &group_id, &mut out) {
                out.extend(self.finish(now, call, &Err(OffsetFailure::Unreachable)));
            }
        }

        out.extend(self.advance(now, &group_id));
        out
    }

    fn finish(&mut self, now: TimestampMs, call: Call, result: &OffsetResult) -> Effects<Self> {
        match call.step {
            OffsetStep::Commit(_) => self.finish_commits(now, call, result),
            OffsetStep::Delete(_) | OffsetStep::DeleteGroup => {
                self.finish_deletion(now, call, result)
            }
            OffsetStep::Read { .. } | OffsetStep::Repair(_) => self.finish_read(&call, result),
        }
    }
}

impl Call {
    fn new(group_id: &str, step: OffsetStep) -> Call {
        Call { group_id: group_id.to_owned(), step, requests: Vec::new(), commits: Vec::new() }
    }
}

impl GroupsStandby {
    /// Whether an append has to be synced to the leader's disk.
    pub fn needs_sync(&self, token: EffectToken) -> bool {
        self.synced_appends.contains(&token)
    }

    /// Has the appends among these effects synced.
    fn sync_appends(&mut self, effects: &Effects<GroupMachine>) {
        for effect in effects {
            if let CoordinatorEffect::Append { token, .. } = effect {
                self.synced_appends.insert(*token);
            }
        }
    }

    /// Whether any offset of the group has had a forwarded change recently.
    pub(super) fn has_versions(&self, group_id: &str) -> bool {
        self.versions.has_group(group_id)
    }

    /// Gives each fetched offset of a mirrored partition the version of its last forwarded change.
    pub(super) fn add_versions(&self, fetched: &mut FetchedOffsets) {
        let FetchedOffsets { offsets, mirrored } = fetched;
        for topic in &mut offsets.topics {
            for partition in &mut topic.partitions {
                let id = partition_id(topic.topic_id, partition.partition_index);
                if partition.committed_offset >= 0 && mirrored.contains(&id) {
                    partition.local_version = self.versions.of(&offsets.group_id, id);
                }
            }
        }
    }

    /// Refuses every request that waits, in a queue or for a call.
    pub(in crate::groups) fn refuse_all(self, cx: &mut Context<'_>, code: ErrorCode) {
        let called = self.calls.into_values().flat_map(|call| call.requests);
        let queued = self.groups.into_values().flat_map(|group| group.waiting);
        for (to, _) in called.chain(queued) {
            cx.reply(to, GroupResponse::Failed(code));
        }
    }
}

fn repair_timer(group_id: &str) -> GroupTimer {
    GroupTimer::Standby(RepairTimer { group_id: group_id.to_owned() })
}
