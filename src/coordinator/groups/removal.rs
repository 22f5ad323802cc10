//! Removes groups and committed offsets: at a client's request (DeleteGroups, versions 0 to 3, and
//! OffsetDelete, version 0), and when they expire. Owns what may go. The log gets the tombstones
//! first, and the memory follows once they are committed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use protocol::messages::{
    ConsumerProtocolSubscription, Message, OffsetDeleteRequest, OffsetDeleteResponse,
};
use protocol::reader::Reader;

use super::group::{CommittedOffset, Group, GroupState, Member};
use super::mirrored::partition_id;
use super::{Context, GroupMachine, GroupResponse, GroupTimer, OffsetName, Pending, records};
use crate::machine::{CoordinatorRecord, Effects, RequestId, client_code};
use crate::record_form;

/// The protocol type of consumers. Only their members say which topics they read.
const CONSUMER: &str = "consumer";

/// What tombstones remove once they are committed.
#[derive(Debug, Default)]
pub(super) struct Removal {
    pub offsets: BTreeSet<OffsetName>,
    /// Each with its generation: a group that has had another one since stays.
    pub groups: BTreeMap<String, i32>,
}

/// The response that a removal owes, without its outcome.
#[derive(Debug)]
pub(super) enum RemovalAnswer {
    /// Nobody asked: it expired.
    Nobody,
    DeleteGroup(RequestId),
    DeleteOffsets(RequestId, OffsetDeleteResponse),
    TopicsDeleted(RequestId),
}

impl RemovalAnswer {
    pub(super) fn send(self, cx: &mut Context<'_>, code: ErrorCode) {
        match self {
            RemovalAnswer::Nobody => {}
            RemovalAnswer::DeleteGroup(to) => cx.reply(to, GroupResponse::DeleteGroup(code)),
            RemovalAnswer::DeleteOffsets(to, mut response) => {
                if code != ErrorCode::None {
                    response =
                        OffsetDeleteResponse { error_code: code.code(), ..Default::default() };
                }
                cx.reply(to, GroupResponse::DeleteOffsets(response));
            }
            RemovalAnswer::TopicsDeleted(to) => cx.reply(to, GroupResponse::TopicsDeleted(code)),
        }
    }
}

impl Removal {
    /// Adds a group with everything in it, and the offsets that will be committed before the
    /// tombstones.
    fn add_group(&mut self, group: &Group, pending: &BTreeSet<OffsetName>) {
        self.groups.insert(group.id.clone(), group.generation);
        self.offsets.extend(group.offsets.keys().map(|place| name_of(group, place)));
        self.offsets.extend(pending.iter().filter(|(id, ..)| *id == group.id).cloned());
    }

    fn records(&self) -> Vec<CoordinatorRecord> {
        let offsets = self.offsets.iter().map(|(group_id, topic, partition)| {
            records::offset_tombstone(group_id, topic, *partition)
        });
        offsets.chain(self.groups.keys().map(|id| records::group_tombstone(id))).collect()
    }

    /// Removes what the log no longer has.
    pub(super) fn apply(self, groups: &mut BTreeMap<String, Group>, now: TimestampMs) {
        let mut touched: BTreeSet<String> = self.groups.keys().cloned().collect();
        for (group_id, topic, partition) in self.offsets {
            if let Some(group) = groups.get_mut(&group_id) {
                group.offsets.remove(&(topic, partition));
            }
            touched.insert(group_id);
        }
        for (group_id, generation) in self.groups {
            if let Some(group) = groups.get_mut(&group_id)
                && group.state == GroupState::Empty
                && group.generation == generation
            {
                // What was committed or promised since remains.
                let offsets = std::mem::take(&mut group.offsets);
                let pending_members = std::mem::take(&mut group.pending_members);
                *group = Group { offsets, pending_members, ..Group::new(&group_id, now) };
            }
        }
        for group_id in touched {
            if groups.get(&group_id).is_some_and(Group::is_pristine) {
                groups.remove(&group_id);
            }
        }
    }
}

fn name_of(group: &Group, (topic, partition): &(String, i32)) -> OffsetName {
    (group.id.clone(), topic.clone(), *partition)
}

impl Context<'_> {
    /// Appends the tombstones, or answers at once if there is nothing to remove.
    pub(super) fn remove(&mut self, removal: Removal, answer: RemovalAnswer) {
        let records = removal.records();
        if records.is_empty() {
            return answer.send(self, ErrorCode::None);
        }
        self.append(records, Pending::Removal { removal, answer });
    }

    /// Offsets whose append is pending, in the order of the appends.
    pub(super) fn pending_offsets(&self) -> Vec<(OffsetName, &CommittedOffset)> {
        let offsets = self.pending.values().flat_map(|pending| match pending {
            Pending::Offsets { group_id, commit, .. } => commit.offsets(group_id).collect(),
            Pending::Assignment { .. }
            | Pending::EmptyGeneration { .. }
            | Pending::StaticMember { .. }
            | Pending::Removal { .. } => Vec::new(),
        });
        offsets.collect()
    }

    fn pending_names(&self) -> BTreeSet<OffsetName> {
        self.pending_offsets().into_iter().map(|(name, _)| name).collect()
    }
}

impl GroupMachine {
    pub(super) fn on_delete_group(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        group_id: &str,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let answer = RemovalAnswer::DeleteGroup(to);
        match groups.get(group_id) {
            None => answer.send(&mut cx, ErrorCode::GroupIdNotFound),
            Some(group) if group.state != GroupState::Empty => {
                answer.send(&mut cx, ErrorCode::NonEmptyGroup);
            }
            Some(group) => {
                let mut removal = Removal::default();
                removal.add_group(group, &cx.pending_names());
                cx.remove(removal, answer);
            }
        }
        cx.out
    }

    pub(super) fn on_delete_offsets(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: OffsetDeleteRequest,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let refused = match groups.get(&request.group_id) {
            None => Some(ErrorCode::GroupIdNotFound),
            Some(group) if group.state != GroupState::Empty && !group.has_consumers() => {
                Some(ErrorCode::NonEmptyGroup)
            }
            Some(_) => None,
        };
        if let Some(code) = refused {
            let response = OffsetDeleteResponse::default();
            RemovalAnswer::DeleteOffsets(to, response).send(&mut cx, code);
            return cx.out;
        }
        let group = &groups[&request.group_id];
        let (pending, subscriptions) = (cx.pending_names(), group.subscriptions());
        let mut removal = Removal::default();
        let mut response = OffsetDeleteResponse::default();
        for topic in request.topics {
            let is_read = subscriptions.contain(&topic.name);
            let code = if is_read { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: code.code(),
                });
                let place = (topic.name.clone(), partition_index);
                let name = name_of(group, &place);
                if !is_read && (group.offsets.contains_key(&place) || pending.contains(&name)) {
                    removal.offsets.insert(name);
                }
            }
            response.topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
        }
        cx.remove(removal, RemovalAnswer::DeleteOffsets(to, response));
        cx.out
    }

    /// Removes the offsets that have expired, and the groups that are left with nothing.
    pub(super) fn on_expiry_check(&mut self, now: TimestampMs) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        cx.set_timer(GroupTimer::Expiry, cx.config.offsets_retention_check_interval_ms);
        let pending = cx.pending_names();
        let mut removal = Removal::default();
        for group in groups.values() {
            let expired = group.expired_offsets(&cx, &pending);
            let keeps_none = expired.len() == group.offsets.len()
                && !pending.iter().any(|(group_id, ..)| *group_id == group.id);
            let is_stored = group.generation > 0 || !group.offsets.is_empty();
            if group.state == GroupState::Empty && keeps_none && is_stored {
                removal.groups.insert(group.id.clone(), group.generation);
            }
            removal.offsets.extend(expired);
        }
        cx.remove(removal, RemovalAnswer::Nobody);
        cx.out
    }
}

/// The topics that a group's members read.
enum Subscriptions {
    Topics(BTreeSet<String>),
    /// A member's metadata is not readable, so it may read any topic.
    Unknown,
}

impl Subscriptions {
    fn contain(&self, topic: &str) -> bool {
        match self {
            Subscriptions::Topics(topics) => topics.contains(topic),
            Subscriptions::Unknown => true,
        }
    }
}

impl Group {
    fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    fn subscriptions(&self) -> Subscriptions {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            match member.subscribed_topics(protocol) {
                Some(read) => topics.extend(read),
                None => return Subscriptions::Unknown,
            }
        }
        Subscriptions::Topics(topics)
    }

    /// The offsets that nobody has needed for the retention time. Those of a group that has lost
    /// its members count from that moment, all others from their commit, but none from before the
    /// stop of a mirror partition.
    fn expired_offsets(
        &self,
        cx: &Context<'_>,
        pending: &BTreeSet<OffsetName>,
    ) -> Vec<OffsetName> {
        let (emptied, subscriptions) = match (&self.protocol_type, &self.state) {
            (None, _) => (None, Subscriptions::Topics(BTreeSet::new())),
            (Some(_), GroupState::Empty) => (Some(self.state_since), self.subscriptions()),
            (Some(_), GroupState::Stable { .. }) if self.has_consumers() => {
                (None, self.subscriptions())
            }
            (Some(_), _) => return Vec::new(),
        };
        let is_expired = |place: &(String, i32), committed: &CommittedOffset| {
            let unused_since = emptied.map_or(committed.commit_timestamp, |since| since.0);
            let id = partition_id(committed.topic_id, place.1);
            let unused_since = unused_since.max(cx.mirrored.last_mirrored(id, cx.now).0);
            cx.now.0.saturating_sub(unused_since) >= cx.config.offsets_retention_ms
                && !subscriptions.contain(&place.0)
                && !pending.contains(&name_of(self, place))
        };
        let expired = self.offsets.iter().filter(|(place, offset)| is_expired(place, offset));
        expired.map(|(place, _)| name_of(self, place)).collect()
    }
}

impl Member {
    /// The topics it reads; `None` if its metadata does not say.
    fn subscribed_topics(&self, protocol: &str) -> Option<Vec<String>> {
        let (version, fields) = record_form::split(&self.metadata(protocol));
        let newest = *ConsumerProtocolSubscription::VERSIONS.end();
        // Newer versions only add fields.
        let version = Some(version.min(newest)).filter(|version| *version >= 0)?;
        let subscription = ConsumerProtocolSubscription::decode(&mut Reader::new(fields), version);
        subscription.ok().map(|subscription| subscription.topics)
    }
}

/// The outcome of an append of tombstones.
pub(super) fn on_appended(
    groups: &mut BTreeMap<String, Group>,
    cx: &mut Context<'_>,
    removal: Removal,
    answer: RemovalAnswer,
    result: Result<(), ErrorCode>,
) {
    if result.is_ok() {
        removal.apply(groups, cx.now);
    }
    answer.send(cx, result.err().map_or(ErrorCode::None, client_code));
}
