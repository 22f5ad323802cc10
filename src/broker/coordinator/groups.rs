//! The group coordinator of one partition of `__consumer_offsets`: the groups of all types, and
//! committed offsets. The shard's state is here; each request has its own file.

mod cluster_metadata;
mod commands;
mod consumer;
mod consumer_protocol;
mod dispatch;
mod disruption;
mod group;
mod group_filter;
mod join;
mod listing;
mod members;
mod membership;
mod mirrored;
mod modern;
mod observers;
mod offset_access;
pub mod offset_fetch;
mod offset_store;
mod offsets;
mod rebalance;
mod records;
mod refusals;
mod removal;
mod share;
pub mod standby;
mod streams;
mod sync;
mod topics_deleted;
mod transactional_offsets;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::control::TransactionEnd;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerId, TimestampMs};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::{JoinGroupResponse, LeaveGroupResponse};

use crate::events::Events;
use crate::machine::{
    CoordinatorEffect, CoordinatorRecord, EffectToken, Effects, Machine, RequestId,
    UnreadableRecord,
};
use crate::standby::offset_call::{OffsetCall, OffsetResult};
pub use cluster_metadata::{ClusterMetadata, GroupTiming, StreamsSettings};
pub use commands::{
    ClientIdentity, ConsumerHeartbeat, DescribeApi, Disruption, FetchedOffsets, GroupCommand,
    GroupDescription, GroupResponse, RegexMatches, ShareCommand, StreamsHeartbeat,
};
pub use consumer::{Assignor, ConsumerLimits};
use consumer::{Consumer, ConsumerGroup};
pub use consumer_protocol::{topics_of_join, topics_of_subscription};
pub use disruption::STREAMS_ASSIGNOR;
use group::{ClassicMember, Group, GroupState};
pub use group_filter::GroupFilter;
pub use mirrored::MirroredPartitions;
pub use modern::GroupKind;
use modern::journal::Journal;
use observers::Observers;
use offset_store::OffsetStore;
use offsets::PendingCommit;
pub use records::GroupRecord;
use refusals::join_refusal;
use removal::{Removal, RemovalReply};
use share::{Share, ShareGroup};
use streams::{Streams, StreamsGroup};

/// The limits of a group coordinator, each with the name of its Kafka setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLimits {
    /// `group.min.session.timeout.ms`
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`
    pub group_size_max: usize,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: i32,
    /// How long a new member may wait for its first response. Only after that can it heartbeat.
    pub new_member_timeout_ms: i32,
    /// The limits of consumer groups.
    pub consumer: ConsumerLimits,
    /// `group.share.max.size`
    pub share_group_size_max: usize,
    /// `group.streams.max.size`
    pub streams_group_size_max: usize,
}

impl Default for GroupLimits {
    fn default() -> GroupLimits {
        GroupLimits {
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            group_size_max: usize::MAX,
            offset_metadata_bytes_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 10 * 60 * 1_000,
            new_member_timeout_ms: 300_000,
            consumer: ConsumerLimits::default(),
            share_group_size_max: 200,
            streams_group_size_max: usize::MAX,
        }
    }
}

/// The timers of a group coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupTimer {
    /// A member did not heartbeat.
    Member { group_id: String, member_id: String },
    /// Members did not rejoin in time, or the first rebalance has waited long enough.
    Join { group_id: String },
    /// Members did not sync in time.
    Sync { group_id: String },
    /// A member of a modern group did not revoke its partitions, rejoin or sync in time.
    Rebalance { group_id: String, member_id: String },
    /// Time to repeat a modern group's failed append.
    Retry { group_id: String },
    /// The timer of a group whose offsets the source of a standby owns.
    Standby(standby::RepairTimer),
    /// Time to check for expired offsets.
    Expiry,
}

/// Identifies a committed offset: group, topic, partition.
type OffsetName = (String, String, i32);

/// An append in progress, and what to do when it completes.
#[derive(Debug)]
enum Pending {
    /// The assignments of a generation.
    Assignment { group_id: String, generation: i32, assignments: BTreeMap<String, Bytes> },
    /// A generation without members. The last member's LeaveGroup completes after it: otherwise
    /// the group could come back with that member.
    EmptyGeneration { leave: Option<LeaveReply> },
    /// A static member returned under a new id, and nothing else changed.
    StaticMember { group_id: String, old: Box<ClassicMember>, new_id: String, reply: JoinReply },
    /// The changes of a modern group.
    Journal { group_id: String },
    /// Committed offsets.
    Offsets { group_id: String, to: RequestId, commit: PendingCommit },
    /// The end of a transaction.
    Marker { to: RequestId, producer_id: ProducerId, end: TransactionEnd },
    /// Tombstones of offsets and groups.
    Removal { removal: Removal, reply: RemovalReply },
}

/// A JoinGroup reply that waits for an append.
#[derive(Debug)]
struct JoinReply {
    to: RequestId,
    api_version: i16,
    response: JoinGroupResponse,
}

/// A LeaveGroup reply that waits for an append.
#[derive(Debug)]
struct LeaveReply {
    to: RequestId,
    response: LeaveGroupResponse,
}

impl LeaveReply {
    fn after(self, result: Result<(), ErrorCode>, cx: &mut Context<'_>) {
        let mut response = self.response;
        if let Err(code) = result {
            response.error_code = code.code();
        }
        cx.reply(self.to, GroupResponse::LeaveGroup(response));
    }
}

/// The machine behind one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupMachine {
    config: GroupLimits,
    mirrored: Box<dyn MirroredPartitions>,
    metadata: Box<dyn ClusterMetadata>,
    groups: Groups,
    offsets: OffsetStore,
    standby: standby::GroupsStandby,
    observers: Observers,
    pending: BTreeMap<EffectToken, Pending>,
    last_token: u64,
}

/// The groups that have or had members. No id is in use for two kinds.
#[derive(Debug, Default)]
struct Groups {
    classic: BTreeMap<String, Group>,
    consumer: BTreeMap<String, ConsumerGroup>,
    share: BTreeMap<String, ShareGroup>,
    streams: BTreeMap<String, StreamsGroup>,
    /// Only for groups whose records are out of date.
    journals: BTreeMap<String, Journal>,
    /// Whether a group was deleted with its members, which may still heartbeat or commit.
    has_evicted: bool,
    /// The groups whose offsets a transaction has aborted since the last check for expiry. Until
    /// then, Kafka keeps such a group even if it has nothing else.
    aborted: BTreeSet<String>,
}

impl Groups {
    fn contains(&self, group_id: &str) -> bool {
        self.classic.contains_key(group_id) || self.modern(group_id).is_some()
    }

    fn ids(&self) -> impl Iterator<Item = &String> {
        let modern = self.consumer.keys().chain(self.share.keys()).chain(self.streams.keys());
        self.classic.keys().chain(modern)
    }

    fn has_members(&self, group_id: &str) -> bool {
        self.classic.get(group_id).is_some_and(|group| group.state != GroupState::Empty)
            || self.modern(group_id).is_some_and(|group| group.has_members())
    }

    fn generation(&self, group_id: &str) -> i32 {
        self.classic.get(group_id).map_or(0, |group| group.generation)
    }

    /// Removes a group that never had members.
    fn drop_if_pristine(&mut self, group_id: &str) {
        if self.classic.get(group_id).is_some_and(Group::is_pristine) {
            self.classic.remove(group_id);
        }
    }

    /// Removes a group whose tombstone is committed, unless it has had another generation since.
    fn on_deleted(&mut self, group_id: &str, generation: i32, now: TimestampMs) {
        if let Some(group) = self.classic.get_mut(group_id)
            && group.state == GroupState::Empty
            && group.generation == generation
        {
            // Member ids that were promised since remain.
            let pending_members = std::mem::take(&mut group.pending_members);
            *group = Group { pending_members, ..Group::new(group_id, now) };
        }
        self.drop_if_pristine(group_id);
    }
}

/// The parts of its shard that a group needs to handle one event.
struct Context<'a> {
    now: TimestampMs,
    config: &'a GroupLimits,
    mirrored: &'a dyn MirroredPartitions,
    metadata: &'a dyn ClusterMetadata,
    offsets: &'a mut OffsetStore,
    pending: &'a mut BTreeMap<EffectToken, Pending>,
    last_token: &'a mut u64,
    observers: &'a mut Observers,
    has_reported_cause: bool,
    out: Effects<GroupMachine>,
}

impl Context<'_> {
    /// Whether a pause that began at `since` still lasts. It ends if the clock is set back.
    fn is_within(&self, since: TimestampMs, pause_ms: i32) -> bool {
        (0..i64::from(pause_ms)).contains(&self.now.0.saturating_sub(since.0))
    }

    fn append(&mut self, records: Vec<CoordinatorRecord>, pending: Pending) -> EffectToken {
        let token = self.begin_append(pending);
        self.out.push(CoordinatorEffect::Append { records, token });
        token
    }

    fn begin_append(&mut self, pending: Pending) -> EffectToken {
        *self.last_token += 1;
        let token = EffectToken(*self.last_token);
        self.pending.insert(token, pending);
        token
    }

    /// Responds to a LeaveGroup. If it emptied the group, waits until that generation is appended.
    fn reply_to_leave(&mut self, reply: LeaveReply, last_token_before: u64) {
        let newest = EffectToken(*self.last_token);
        match self.pending.get_mut(&newest) {
            Some(Pending::EmptyGeneration { leave }) if newest.0 > last_token_before => {
                *leave = Some(reply);
            }
            Some(_) | None => reply.after(Ok(()), self),
        }
    }

    fn reply(&mut self, to: RequestId, response: GroupResponse) {
        self.out.push(CoordinatorEffect::Reply { to, response });
    }

    fn set_timer(&mut self, timer: GroupTimer, after_ms: i32) {
        self.out.push(CoordinatorEffect::SetTimer { timer, after_ms: after_ms.max(0) });
    }

    fn cancel_timer(&mut self, timer: GroupTimer) {
        self.out.push(CoordinatorEffect::CancelTimer { timer });
    }
}

impl GroupMachine {
    /// An empty machine.
    #[must_use]
    pub fn new(
        config: GroupLimits,
        mirrored: Box<dyn MirroredPartitions>,
        metadata: Box<dyn ClusterMetadata>,
    ) -> GroupMachine {
        GroupMachine {
            config,
            mirrored,
            metadata,
            groups: Groups::default(),
            offsets: OffsetStore::default(),
            standby: standby::GroupsStandby::default(),
            observers: Observers::default(),
            pending: BTreeMap::new(),
            last_token: 0,
        }
    }

    /// Splits the shard's state, so that a group and the rest can change together.
    fn split(&mut self, now: TimestampMs) -> (&mut Groups, Context<'_>) {
        let cx = Context {
            now,
            config: &self.config,
            mirrored: &*self.mirrored,
            metadata: &*self.metadata,
            offsets: &mut self.offsets,
            pending: &mut self.pending,
            last_token: &mut self.last_token,
            observers: &mut self.observers,
            has_reported_cause: false,
            out: Vec::new(),
        };
        (&mut self.groups, cx)
    }

    /// The offsets of a group, unless a standby has a say in fetching them.
    fn fetch_at_once(
        &self,
        group: OffsetFetchRequestGroup,
        requires_stable: bool,
    ) -> Option<FetchedOffsets> {
        let alone = GroupCommand::FetchOffsets(group);
        if let GroupCommand::FetchOffsets(group) = &alone
            && !standby::is_involved(self, &alone)
        {
            return Some(self.fetch(group, requires_stable));
        }
        None
    }

    /// The committed offsets of a group: topic, partition, offset. For tests and diagnosis.
    #[must_use]
    pub fn committed(&self, group_id: &str) -> Vec<(String, i32, i64)> {
        let offsets = self.offsets.of(group_id);
        offsets.map(|((topic, index), offset)| (topic.clone(), *index, offset.offset)).collect()
    }
}

impl Machine for GroupMachine {
    type Command = GroupCommand;
    type Response = GroupResponse;
    type Timer = GroupTimer;
    type Call = OffsetCall;
    type CallResult = OffsetResult;

    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), UnreadableRecord> {
        if self.groups.replay::<Consumer>(key, value)?
            || self.groups.replay::<Share>(key, value)?
            || self.groups.replay::<Streams>(key, value)?
        {
            return Ok(());
        }
        records::replay(&mut self.groups, &mut self.offsets, key, value)
    }

    fn replay_in_transaction(
        &mut self,
        producer_id: ProducerId,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), UnreadableRecord> {
        records::replay_in_transaction(&mut self.offsets, producer_id, key, value)
    }

    fn replay_marker(&mut self, producer_id: ProducerId, end: TransactionEnd) {
        offsets::apply_marker(&mut self.groups, &mut self.offsets, producer_id, end);
    }

    fn on_loaded(&mut self, now: TimestampMs) -> Effects<Self> {
        let timers = standby::on_loaded(self);
        let (groups, mut cx) = self.split(now);
        cx.set_timer(GroupTimer::Expiry, cx.config.offsets_retention_check_interval_ms);
        for group in groups.classic.values() {
            for member in group.members.values() {
                cx.set_timer(group.member_timer(&member.id), member.session_timeout_ms);
            }
        }
        groups.start_modern(&mut cx);
        cx.out.extend(timers);
        cx.out
    }

    fn handle(
        &mut self,
        now: TimestampMs,
        request: RequestId,
        command: GroupCommand,
    ) -> Effects<Self> {
        if standby::is_involved(self, &command) {
            standby::handle(self, now, request, command)
        } else {
            self.handle_here(now, request, command)
        }
    }

    fn needs_sync(&self, token: EffectToken) -> bool {
        self.standby.needs_sync(token)
    }

    fn on_appended(
        &mut self,
        now: TimestampMs,
        token: EffectToken,
        result: Result<(), ErrorCode>,
    ) -> Effects<Self> {
        let Some(pending) = self.pending.remove(&token) else { return Vec::new() };
        let waiting_groups = standby::on_append_ended(self, token, &pending);
        let mut out = self.complete(now, token, pending, result);
        out.extend(standby::resume(self, now, &waiting_groups));
        out
    }

    fn on_call_ended(
        &mut self,
        now: TimestampMs,
        token: EffectToken,
        result: OffsetResult,
    ) -> Effects<Self> {
        standby::on_result(self, now, token, &result)
    }

    fn events(&mut self) -> Option<&mut Events> {
        Some(&mut self.observers.events)
    }

    fn on_timer(&mut self, now: TimestampMs, timer: GroupTimer) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let group_id = match timer {
            GroupTimer::Member { group_id, member_id } => {
                if let Some(group) = groups.classic.get_mut(&group_id) {
                    group.on_member_timeout(&mut cx, &member_id);
                } else {
                    groups.expel(&mut cx, &group_id, &member_id);
                }
                group_id
            }
            GroupTimer::Rebalance { group_id, member_id } => {
                groups.on_rebalance_timeout(&mut cx, &group_id, &member_id);
                group_id
            }
            GroupTimer::Retry { group_id } => {
                groups.on_retry_timeout(&mut cx, &group_id);
                group_id
            }
            GroupTimer::Join { group_id } => {
                if let Some(group) = groups.classic.get_mut(&group_id) {
                    group.on_join_timeout(&mut cx);
                }
                group_id
            }
            GroupTimer::Sync { group_id } => {
                if let Some(group) = groups.classic.get_mut(&group_id) {
                    group.on_sync_timeout(&mut cx);
                }
                group_id
            }
            GroupTimer::Standby(timer) => return standby::on_timer(self, now, &timer),
            GroupTimer::Expiry => {
                let timers = standby::on_expiry_check(self, now);
                let mut out = self.on_expiry_check(now);
                out.extend(timers);
                return out;
            }
        };

        groups.drop_if_pristine(&group_id);
        cx.out
    }

    fn on_resigned(&mut self) -> Effects<Self> {
        let pending = std::mem::take(&mut self.pending);
        let standby = std::mem::take(&mut self.standby);
        let revocations = std::mem::take(&mut self.observers.revocations);
        let (groups, mut cx) = self.split(TimestampMs(0));
        let code = ErrorCode::NotCoordinator;
        for revocation in revocations.into_values() {
            let why = "its coordinator has moved in the middle of the rebalance".to_owned();
            cx.reply(revocation.to, GroupResponse::Refused(code, why));
        }
        standby.refuse_all(&mut cx, code);
        for group in groups.classic.values_mut() {
            group.members.update_all(|member| member.fail_waiting(&mut cx, code));
        }
        for journal in groups.journals.values_mut() {
            journal.refuse_all(&mut cx, code);
        }
        for pending in pending.into_values() {
            match pending {
                Pending::Assignment { .. }
                | Pending::Journal { .. }
                | Pending::EmptyGeneration { leave: None } => {}
                Pending::EmptyGeneration { leave: Some(reply) } => {
                    reply.after(Err(code), &mut cx);
                }
                Pending::StaticMember { reply, .. } => {
                    let response = join_refusal(reply.api_version, "", code);
                    cx.reply(reply.to, response);
                }
                Pending::Offsets { to, commit, .. } => {
                    let response = GroupResponse::CommitOffsets(commit.into_response(code));
                    cx.reply(to, response);
                }
                Pending::Marker { to, .. } => cx.reply(to, GroupResponse::EndTransaction(code)),
                Pending::Removal { reply, .. } => reply.send(&mut cx, code),
            }
        }
        cx.out
    }
}

#[cfg(test)]
mod tests {
    mod missing_offsets;
    mod outdated_copies;
    mod properties;
    mod scripted;
    mod shard;
    mod share;
    mod standby;
    mod streams;
}
