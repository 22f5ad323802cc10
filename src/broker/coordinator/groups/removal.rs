//! Removes groups and committed offsets: at a client's request (DeleteGroups, versions 0 to 3, and
//! OffsetDelete, version 0), and when they expire. Decides what may be removed. The log gets the
//! tombstones first, and the memory follows once they are committed.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use super::mirrored::partition_id;
use super::offset_access::Retention;
use super::offset_store::{CommittedOffset, OffsetPlace, first_name_of, name_of};
use super::offsets::PendingCommit;
use super::{
    Context, GroupMachine, GroupResponse, GroupTimer, Groups, OffsetName, Pending, records,
};
use crate::machine::{CoordinatorRecord, Effects, RequestId, client_code};

/// The state that tombstones remove once they are committed.
#[derive(Debug, Default)]
pub(super) struct Removal {
    pub offsets: BTreeSet<OffsetName>,
    /// Each with its generation: a group that has had another one since stays.
    pub groups: BTreeMap<String, i32>,
}

/// The response that a removal owes, without its outcome.
#[derive(Debug)]
pub(super) enum RemovalReply {
    /// There is no request: the data expired.
    Nobody,
    DeleteGroup(RequestId),
    DeleteOffsets(RequestId, OffsetDeleteResponse),
    /// A mirror removes copies that its source has deleted.
    Copies(RequestId, PendingCommit),
    TopicsDeleted(RequestId),
    Removed(RequestId, BTreeSet<String>),
}

impl RemovalReply {
    pub(super) fn send(self, cx: &mut Context<'_>, code: ErrorCode) {
        match self {
            RemovalReply::Nobody => {}
            RemovalReply::DeleteGroup(to) => cx.reply(to, GroupResponse::DeleteGroup(code)),
            RemovalReply::DeleteOffsets(to, mut response) => {
                if code != ErrorCode::None {
                    response =
                        OffsetDeleteResponse { error_code: code.code(), ..Default::default() };
                }
                cx.reply(to, GroupResponse::DeleteOffsets(response));
            }
            RemovalReply::Copies(to, commit) => {
                cx.reply(to, GroupResponse::CommitOffsets(commit.into_response(code)));
            }
            RemovalReply::Removed(to, group_ids) => {
                let result = if code == ErrorCode::None { Ok(group_ids) } else { Err(code) };
                cx.reply(to, GroupResponse::Removed(result));
            }
            RemovalReply::TopicsDeleted(to) => cx.reply(to, GroupResponse::TopicsDeleted(code)),
        }
    }
}

impl Removal {
    pub(super) fn has_offsets_of(&self, group_id: &str) -> bool {
        self.offsets.range(first_name_of(group_id)..).next().is_some_and(|(id, ..)| id == group_id)
    }

    fn records(&self) -> Vec<CoordinatorRecord> {
        let offsets = self.offsets.iter().map(|(group_id, topic, partition)| {
            records::offset_tombstone(group_id, topic, *partition)
        });
        offsets.chain(self.groups.keys().map(|id| records::group_tombstone(id))).collect()
    }

    /// Removes what the log no longer has.
    fn apply(self, groups: &mut Groups, cx: &mut Context<'_>) {
        for (group_id, topic, partition) in self.offsets {
            cx.offsets.remove(&group_id, &(topic, partition));
        }
        for (group_id, generation) in self.groups {
            groups.aborted.remove(&group_id);
            groups.on_deleted(&group_id, generation, cx.now);
        }
    }
}

impl Context<'_> {
    /// Appends the tombstones, or responds at once if there is nothing to remove.
    pub(super) fn remove(&mut self, removal: Removal, reply: RemovalReply) {
        let records = removal.records();
        if records.is_empty() {
            return reply.send(self, ErrorCode::None);
        }
        self.append(records, Pending::Removal { removal, reply });
    }

    /// Like [`Context::remove`], and responds with the groups that are affected.
    fn remove_and_list(&mut self, removal: Removal, to: RequestId) {
        let of_offsets = removal.offsets.iter().map(|(group_id, ..)| group_id);
        let group_ids = of_offsets.chain(removal.groups.keys()).cloned().collect();
        self.remove(removal, RemovalReply::Removed(to, group_ids));
    }

    /// Offsets that wait for their transaction or their append, in the order of the log.
    pub(super) fn pending_offsets(&self) -> Vec<(OffsetName, &CommittedOffset)> {
        let offsets = self.pending.values().flat_map(|pending| match pending {
            Pending::Offsets { group_id, commit, .. } => commit.offsets(group_id).collect(),
            Pending::Assignment { .. }
            | Pending::EmptyGeneration { .. }
            | Pending::StaticMember { .. }
            | Pending::Journal { .. }
            | Pending::Marker { .. }
            | Pending::Removal { .. } => Vec::new(),
        });
        let transactional = self.offsets.transactional.iter();
        let named = transactional.map(|(group_id, (topic, partition), offset)| {
            ((group_id.clone(), topic.clone(), *partition), offset)
        });
        named.chain(offsets).collect()
    }

    fn pending_names(&self) -> BTreeSet<OffsetName> {
        self.pending_offsets().into_iter().map(|(name, _)| name).collect()
    }

    /// The partitions of one group among [`Context::pending_offsets`].
    pub(super) fn pending_places(&self, group: &str) -> BTreeSet<OffsetPlace> {
        let open = self.offsets.transactional.of(group).filter(|(_, can_commit)| *can_commit);
        let mut places: BTreeSet<_> = open.map(|(place, _)| place).collect();
        for pending in self.pending.values() {
            if let Pending::Offsets { group_id, commit, .. } = pending
                && group_id == group
            {
                places.extend(commit.places().cloned());
            }
        }
        places
    }

    /// Whether the offset's tombstone is being appended.
    pub(super) fn is_being_removed(&self, name: &OffsetName) -> bool {
        self.pending.values().any(|pending| {
            matches!(pending, Pending::Removal { removal, .. } if removal.offsets.contains(name))
        })
    }

    /// Whether the group has members or offsets, or is about to get offsets.
    pub(super) fn knows(
        &self,
        groups: &Groups,
        group_id: &str,
        pending: &BTreeSet<OffsetPlace>,
    ) -> bool {
        groups.contains(group_id) || self.offsets.has_group(group_id) || !pending.is_empty()
    }

    /// The offsets that nobody has needed for the retention time. The time counts from when the
    /// group lost its last member, or else from the commit.
    fn expired_offsets(
        &self,
        group_id: &str,
        Retention { emptied, subscriptions }: &Retention,
        retention_ms: i64,
        pending: &BTreeSet<OffsetName>,
    ) -> Vec<OffsetName> {
        let is_expired = |place: &OffsetPlace, committed: &CommittedOffset| {
            let unused_since = emptied.map_or(committed.commit_timestamp, |since| since.0);
            self.now.0.saturating_sub(unused_since) >= retention_ms
                && self.mirroring_allows_expiry(group_id, place, committed, retention_ms)
                && !subscriptions.contain(&place.0)
                && !pending.contains(&name_of(group_id, place))
        };
        let offsets = self.offsets.of(group_id);
        let expired = offsets.filter(|(place, offset)| is_expired(place, offset));
        expired.map(|(place, _)| name_of(group_id, place)).collect()
    }

    /// Retention never counts from before the stop of a mirror partition. Until the stop, an
    /// offset expires only if it is a copy that the source has lacked for the retention time.
    fn mirroring_allows_expiry(
        &self,
        group_id: &str,
        place: &OffsetPlace,
        committed: &CommittedOffset,
        retention_ms: i64,
    ) -> bool {
        let id = partition_id(committed.topic_id, place.1);
        let last_mirrored = self.mirrored.last_mirrored(id, self.now);
        if last_mirrored < self.now {
            return self.now.0.saturating_sub(last_mirrored.0) >= retention_ms;
        }
        let origin = committed.after_truncations(group_id, place.1, self.mirrored).origin;
        origin.missing_ms >= retention_ms.max(1)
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
        let reply = RemovalReply::DeleteGroup(to);
        let pending = cx.pending_places(group_id);
        if !cx.knows(groups, group_id, &pending) {
            reply.send(&mut cx, ErrorCode::GroupIdNotFound);
        } else if groups.has_members(group_id) {
            reply.send(&mut cx, ErrorCode::NonEmptyGroup);
        } else if let Some(group) = groups.share.get_mut(group_id)
            && let Some(request) = group.begin_deletion(&cx, |_| true)
        {
            groups.respond(&mut cx, group_id, to, Ok(GroupResponse::DeleteShareState(request)));
        } else {
            let mut removal = Removal::default();
            removal.groups.insert(group_id.to_owned(), groups.generation(group_id));
            let offsets = cx.offsets.of(group_id);
            removal.offsets.extend(offsets.map(|(place, _)| name_of(group_id, place)));
            // These are committed before the tombstones.
            removal.offsets.extend(pending.iter().map(|place| name_of(group_id, place)));
            groups.delete_modern(&mut cx, group_id);
            cx.remove(removal, reply);
        }
        cx.out
    }

    /// `at_source` has the results for the offsets that a mirror's source owns. They are final.
    pub(super) fn on_delete_offsets(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: OffsetDeleteRequest,
        at_source: &BTreeMap<OffsetPlace, ErrorCode>,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let group_id = &request.group_id;
        let pending = cx.pending_places(&request.group_id);
        let subscriptions = if cx.knows(groups, group_id, &pending) || !at_source.is_empty() {
            groups.subscriptions(group_id)
        } else {
            Err(ErrorCode::GroupIdNotFound)
        };
        let subscriptions = match subscriptions {
            Ok(subscriptions) => subscriptions,
            Err(code) => {
                let response = OffsetDeleteResponse::default();
                RemovalReply::DeleteOffsets(to, response).send(&mut cx, code);
                return cx.out;
            }
        };
        let mut places = BTreeSet::new();
        let find = cx.offsets.finder(group_id);
        let mut response = OffsetDeleteResponse::default();
        for topic in request.topics {
            let is_read = subscriptions.contain(&topic.name);
            let code = if is_read { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                let place = (topic.name.clone(), partition_index);
                let code = at_source.get(&place).copied().unwrap_or(code);
                partitions.push(OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: code.code(),
                });
                if code == ErrorCode::None && (find(&place).is_some() || pending.contains(&place))
                {
                    places.insert(place);
                }
            }
            response.topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
        }
        drop(find);
        let offsets = places.iter().map(|place| name_of(group_id, place)).collect();
        let removal = Removal { offsets, ..Removal::default() };
        cx.remove(removal, RemovalReply::DeleteOffsets(to, response));
        cx.out
    }

    /// Removes the offsets that have expired, and the groups that are left with nothing.
    pub(super) fn on_expiry_check(&mut self, now: TimestampMs) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        cx.set_timer(GroupTimer::Expiry, cx.config.offsets_retention_check_interval_ms);

        groups.aborted.clear();
        let retention_ms = cx.config.offsets_retention_ms;
        let removal = groups.expire(&mut cx, retention_ms, None);
        cx.remove(removal, RemovalReply::Nobody);
        cx.out
    }

    pub(super) fn on_expire_offsets(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        group_id: Option<&str>,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let removal = groups.expire(&mut cx, 0, group_id);
        cx.remove_and_list(removal, to);
        cx.out
    }

    pub(super) fn on_delete_all(&mut self, now: TimestampMs, to: RequestId) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        groups.aborted.clear();
        let mut removal = Removal { offsets: cx.pending_names(), ..Removal::default() };
        removal.offsets.extend(cx.offsets.iter().map(|(id, place, _)| name_of(id, place)));
        for group_id in groups.ids().cloned().collect::<Vec<_>>() {
            if let Some(group) = groups.classic.get_mut(&group_id) {
                groups.has_evicted |= !group.members.is_empty();
                group.evict_all(&mut cx);
            }
            groups.delete_modern(&mut cx, &group_id);
            let generation = groups.generation(&group_id);
            removal.groups.insert(group_id, generation);
        }
        cx.remove_and_list(removal, to);
        cx.out
    }
}

impl Groups {
    /// Decides what has expired, in one group or in all. Modern groups are deleted at once.
    fn expire(&mut self, cx: &mut Context<'_>, retention_ms: i64, only: Option<&str>) -> Removal {
        let pending = cx.pending_names();
        let mut removal = Removal::default();
        let ids: BTreeSet<&String> = self.ids().chain(cx.offsets.group_ids()).collect();
        for group_id in ids.into_iter().filter(|id| only.is_none_or(|only| only == *id)) {
            let Some(retention) = self.retention(group_id) else { continue };
            let expired = cx.expired_offsets(group_id, &retention, retention_ms, &pending);
            let keeps_none = expired.len() == cx.offsets.of(group_id).count()
                && pending
                    .range(first_name_of(group_id)..)
                    .next()
                    .is_none_or(|(id, ..)| id != group_id);
            let generation = self.generation(group_id);
            let is_stored = generation > 0
                || cx.offsets.has_group(group_id)
                || self.modern(group_id).is_some();
            if !self.has_members(group_id) && keeps_none && is_stored {
                removal.groups.insert(group_id.clone(), generation);
            }
            removal.offsets.extend(expired);
        }
        for group_id in removal.groups.keys() {
            self.delete_modern(cx, group_id);
        }
        removal
    }
}

/// The outcome of an append of tombstones.
pub(super) fn on_appended(
    groups: &mut Groups,
    cx: &mut Context<'_>,
    removal: Removal,
    reply: RemovalReply,
    result: Result<(), ErrorCode>,
) {
    if result.is_ok() {
        removal.apply(groups, cx);
    }
    reply.send(cx, result.err().map_or(ErrorCode::None, client_code));
}
