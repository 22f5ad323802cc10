//! The kinds of modern group, and the operations that are common to all of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::error_code::ErrorCode;

use super::member::JOIN_EPOCH;
use super::records::GroupRecordKey;
use super::sessions::HeartbeatSender;
use super::{GroupRefusal, ModernGroup, ModernState, Protocol};
use crate::groups::{Context, Groups};

/// The types of group in which the coordinator assigns the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupKind {
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

impl GroupKind {
    /// The name that ListGroups reports, both as the group type and as the protocol type.
    pub(in crate::groups) fn name(self) -> &'static str {
        match self {
            GroupKind::Consumer => "consumer",
            GroupKind::Share => "share",
            GroupKind::Streams => "streams",
        }
    }
}

/// A [`ModernGroup`] of any kind.
pub(in crate::groups) trait AnyGroup {
    fn kind(&self) -> GroupKind;
    fn state(&self) -> ModernState;
    fn has_members(&self) -> bool;
    /// Whether a member's rebalance timeout is running.
    fn has_rebalance_timer(&self, member_id: &str) -> bool;
    /// The id and the client id of each member.
    fn client_ids(&self) -> Vec<(String, String)>;
    /// Makes the members revoke everything, before they get a new assignment.
    fn revoke_all(&mut self);
    /// Removes a member. Returns whether the group had that member.
    fn expel(&mut self, cx: &mut Context<'_>, member_id: &str) -> bool;
    /// Removes all members. Returns whether the group had any.
    fn expel_all(&mut self, cx: &mut Context<'_>) -> bool;
    fn on_loaded(&mut self, cx: &mut Context<'_>);
    /// Takes the keys of the records that are out of date in the log.
    fn take_changed(&mut self) -> BTreeSet<GroupRecordKey>;
    /// The keys of all records that the log may have.
    fn keys(&self) -> Vec<GroupRecordKey>;
    /// The current value of a record, or `None` for a tombstone.
    fn value(&self, key: &GroupRecordKey) -> Option<Bytes>;
}

impl<P: Protocol> AnyGroup for ModernGroup<P> {
    fn kind(&self) -> GroupKind {
        P::KIND
    }

    fn state(&self) -> ModernState {
        ModernGroup::state(self)
    }

    fn has_members(&self) -> bool {
        !self.is_empty()
    }

    fn has_rebalance_timer(&self, member_id: &str) -> bool {
        self.duties.contains_key(member_id)
    }

    fn client_ids(&self) -> Vec<(String, String)> {
        let members = self.members.iter();
        members
            .map(|(id, member)| (id.clone(), P::client_id(&member.profile).to_owned()))
            .collect()
    }

    fn revoke_all(&mut self) {
        self.assign_nothing();
    }

    fn expel(&mut self, cx: &mut Context<'_>, member_id: &str) -> bool {
        let is_member = self.members.contains_key(member_id);
        if is_member {
            let action = if self.has_rebalance_timer(member_id) {
                "timed out in the middle of a rebalance"
            } else {
                "sent no heartbeat within its session timeout"
            };
            self.report_member(cx, member_id, action);
            self.remove_member(cx, member_id);
        }
        is_member
    }

    fn expel_all(&mut self, cx: &mut Context<'_>) -> bool {
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in &ids {
            self.remove_member(cx, id);
        }
        !ids.is_empty()
    }

    fn on_loaded(&mut self, cx: &mut Context<'_>) {
        self.changed.clear();
        self.start_timers(cx);
    }

    fn take_changed(&mut self) -> BTreeSet<GroupRecordKey> {
        std::mem::take(&mut self.changed)
    }

    fn keys(&self) -> Vec<GroupRecordKey> {
        let mut keys = self.protocol.keys();
        keys.extend(self.members.keys().flat_map(|id| GroupRecordKey::of_member(id)));
        keys.extend(
            self.changed
                .iter()
                .cloned()
                .chain([GroupRecordKey::Epoch, GroupRecordKey::AssignmentEpoch]),
        );
        keys
    }

    fn value(&self, key: &GroupRecordKey) -> Option<Bytes> {
        self.encode(key)
    }
}

impl Groups {
    /// The consumer group, share group or streams group with this id.
    pub(in crate::groups) fn modern(&self, id: &str) -> Option<&dyn AnyGroup> {
        let consumer = self.consumer.get(id).map(|group| group as &dyn AnyGroup);
        consumer.or_else(|| Some(self.share.get(id)?)).or_else(|| Some(self.streams.get(id)?))
    }

    /// The groups of all modern kinds, with their ids.
    pub(in crate::groups) fn all_modern(&self) -> impl Iterator<Item = (&String, &dyn AnyGroup)> {
        let consumer = self.consumer.iter().map(|(id, group)| (id, group as &dyn AnyGroup));
        let share = self.share.iter().map(|(id, group)| (id, group as &dyn AnyGroup));
        let streams = self.streams.iter().map(|(id, group)| (id, group as &dyn AnyGroup));
        consumer.chain(share).chain(streams)
    }

    pub(in crate::groups) fn modern_mut(&mut self, id: &str) -> Option<&mut dyn AnyGroup> {
        Some(match self.modern(id)?.kind() {
            GroupKind::Consumer => self.consumer.get_mut(id)?,
            GroupKind::Share => self.share.get_mut(id)?,
            GroupKind::Streams => self.streams.get_mut(id)?,
        })
    }

    /// The refusal of a request for a group that is missing, or of another kind.
    pub(in crate::groups) fn not_found(
        &self,
        cx: &Context<'_>,
        kind: GroupKind,
        group_id: &str,
    ) -> GroupRefusal {
        let message = if self.contains(group_id) || cx.offsets.has_group(group_id) {
            format!("Group {group_id} is not a {} group.", kind.name())
        } else {
            format!("Group {group_id} not found.")
        };
        GroupRefusal(ErrorCode::GroupIdNotFound, message)
    }

    /// Refuses a heartbeat for a group that does not exist.
    ///
    /// Clients give up on GROUP_ID_NOT_FOUND. So a member gets UNKNOWN_MEMBER_ID, which makes it
    /// rejoin, if it `has_moved` to this cluster from a mirror's source, or if its group may have
    /// been deleted while it was a member.
    pub(in crate::groups) fn refuse_unknown_group(
        &self,
        cx: &Context<'_>,
        kind: GroupKind,
        HeartbeatSender { group_id, id, epoch, .. }: HeartbeatSender<'_>,
        has_moved: bool,
    ) -> GroupRefusal {
        let may_be_evicted = epoch != JOIN_EPOCH && self.has_evicted;
        let was_member_at_source = epoch > JOIN_EPOCH && has_moved;
        if may_be_evicted || was_member_at_source {
            let message = format!("Member {id} must join group {group_id} in this cluster.");
            return GroupRefusal(ErrorCode::UnknownMemberId, message);
        }
        self.not_found(cx, kind, group_id)
    }

    /// Removes a member whose session has ended.
    pub(in crate::groups) fn expel(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        member_id: &str,
    ) {
        if self.modern_mut(group_id).is_some_and(|group| group.expel(cx, member_id)) {
            self.downgrade_if_all_classic(cx, group_id);
            self.store(cx, group_id, None);
        }
    }

    pub(in crate::groups) fn on_rebalance_timeout(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        member_id: &str,
    ) {
        if self.modern(group_id).is_some_and(|group| group.has_rebalance_timer(member_id)) {
            self.expel(cx, group_id, member_id);
        }
    }
}
