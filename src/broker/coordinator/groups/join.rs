//! JoinGroup, versions 0 to 9: admits members to a group. `rebalance` decides when the others are
//! notified.
//!
//! From version 4 a member without an id first gets one (KIP-394), from 5 a member may be static
//! (KIP-345), from 7 the response has the protocol type (KIP-559), from 9 a returning static
//! leader can be asked to skip the assignment (KIP-814).

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::JoinGroupRequest;
use uuid::Uuid;

use super::group::{ClassicMember, Group, GroupState, Waiting};
use super::refusals::join_refusal;
use super::{ClientIdentity, Context, GroupMachine, GroupResponse, JoinReply, Pending, records};
use crate::machine::{Effects, RequestId, client_code};
use crate::record_form::KEY_STRING_BYTES_MAX;

/// The first version in which a client gets its member id before it joins.
const KNOWN_MEMBER_VERSION: i16 = 4;

/// The first version with SkipAssignment.
const SKIP_ASSIGNMENT_VERSION: i16 = 9;

/// A JoinGroup request with its context.
pub(super) struct Join {
    pub to: RequestId,
    pub request: JoinGroupRequest,
    pub api_version: i16,
    pub client: ClientIdentity,
    pub fresh_id: Uuid,
}

impl Join {
    fn refuse(&self, cx: &mut Context<'_>, code: ErrorCode) {
        cx.reply(self.to, join_refusal(self.api_version, &self.request.member_id, code));
    }

    fn protocols(&self) -> Vec<(String, Bytes)> {
        self.request.protocols.iter().map(|p| (p.name.clone(), p.metadata.clone())).collect()
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        // Version 0 has no rebalance timeout of its own.
        if self.request.rebalance_timeout_ms < 0 {
            self.request.session_timeout_ms
        } else {
            self.request.rebalance_timeout_ms
        }
    }

    pub(super) fn member(&self, id: String) -> ClassicMember {
        // A member outlives its request: a slice of that would keep the whole frame in memory.
        ClassicMember {
            id,
            instance_id: self.request.group_instance_id.clone(),
            client_id: self.client.id.clone(),
            client_host: self.client.host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms(),
            session_timeout_ms: self.request.session_timeout_ms,
            protocols: self
                .protocols()
                .into_iter()
                .map(|(name, metadata)| (name, Bytes::copy_from_slice(&metadata)))
                .collect(),
            assignment: Bytes::new(),
            is_new: true,
            waiting: Waiting::Join { to: self.to, api_version: self.api_version },
        }
    }

    /// Whether the sender must first get a member id, and then join again with it.
    pub(super) fn needs_member_id(&self) -> bool {
        self.request.member_id.is_empty()
            && self.request.group_instance_id.is_none()
            && self.api_version >= KNOWN_MEMBER_VERSION
    }

    fn new_id(&self) -> String {
        let front = self.request.group_instance_id.as_ref().unwrap_or(&self.client.id);
        format!("{front}-{}", self.fresh_id)
    }
}

impl GroupMachine {
    pub(super) fn on_join(&mut self, now: TimestampMs, join: Join) -> Effects<Self> {
        let group_id = join.request.group_id.clone();
        let (groups, mut cx) = self.split(now);
        if let Err(code) = check_bounds(&cx, &join.request) {
            join.refuse(&mut cx, code);
            return cx.out;
        }
        if groups.consumer.get(&group_id).is_some_and(|group| !group.is_empty()) {
            groups.join_consumer_group(&mut cx, &join);
            return cx.out;
        }
        let modern = groups.modern(&group_id);
        if groups.share.contains_key(&group_id) || modern.is_some_and(|group| group.has_members())
        {
            join.refuse(&mut cx, ErrorCode::InconsistentGroupProtocol);
            return cx.out;
        }
        let group_is_new =
            modern.is_some() || !(groups.contains(&group_id) || cx.offsets.has_group(&group_id));
        if join.request.member_id.is_empty() {
            groups.delete_modern(&mut cx, &group_id);
            groups.classic.entry(group_id.clone()).or_insert_with(|| Group::new(&group_id, now));
        }
        match groups.classic.get_mut(&group_id) {
            None => join.refuse(&mut cx, ErrorCode::UnknownMemberId),
            Some(group) => {
                group.on_join(&mut cx, join);
                if group_is_new && !group.is_pristine() {
                    // As in Kafka, a group's history starts with an empty record.
                    let empty = records::group(&Group::new(&group_id, now), &BTreeMap::new());
                    cx.append(vec![empty], Pending::EmptyGeneration { leave: None });
                }
            }
        }
        groups.drop_if_pristine(&group_id);
        cx.out
    }
}

fn check_bounds(cx: &Context<'_>, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
    if request.group_id.is_empty() || request.group_id.len() > KEY_STRING_BYTES_MAX {
        return Err(ErrorCode::InvalidGroupId);
    }
    let bounds = cx.config.session_timeout_min_ms..=cx.config.session_timeout_max_ms;
    if !bounds.contains(&request.session_timeout_ms) {
        return Err(ErrorCode::InvalidSessionTimeout);
    }
    Ok(())
}

impl Group {
    fn on_join(&mut self, cx: &mut Context<'_>, join: Join) {
        if !self.has_room(cx, &join.request.member_id) {
            let member_id = join.request.member_id.clone();
            if self.members.contains_key(&member_id) {
                self.remove_member(cx, &member_id, ErrorCode::UnknownMemberId);
            }
            return join.refuse(cx, ErrorCode::GroupMaxSizeReached);
        }
        if !self.supports(&join.request.protocol_type, &join.protocols()) {
            return join.refuse(cx, ErrorCode::InconsistentGroupProtocol);
        }
        if join.request.member_id.is_empty() {
            self.join_new(cx, join);
        } else {
            self.join_known(cx, join);
        }
    }

    fn has_room(&self, cx: &Context<'_>, member_id: &str) -> bool {
        let max = cx.config.group_size_max;
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance { .. } => {
                self.members.get(member_id).is_some_and(ClassicMember::is_joining)
                    || self.members.joining() < max
            }
            GroupState::CompletingRebalance { .. } | GroupState::Stable { .. } => {
                self.members.contains_key(member_id) || self.members.len() < max
            }
        }
    }

    fn join_new(&mut self, cx: &mut Context<'_>, join: Join) {
        let new_id = join.new_id();
        let instance_id = join.request.group_instance_id.as_ref();
        if let Some(old_id) = instance_id.and_then(|id| self.static_members.get(id)).cloned() {
            return self.rejoin_static(cx, &join, &old_id, new_id);
        }
        if join.needs_member_id() {
            self.pending_members.insert(new_id.clone());
            cx.set_timer(self.member_timer(&new_id), join.request.session_timeout_ms);
            let response = join_refusal(join.api_version, &new_id, ErrorCode::MemberIdRequired);
            return cx.reply(join.to, response);
        }
        self.add_and_rebalance(cx, &join, new_id);
    }

    fn join_known(&mut self, cx: &mut Context<'_>, join: Join) {
        let member_id = join.request.member_id.clone();
        if self.pending_members.contains(&member_id) {
            if join.request.group_instance_id.is_some() {
                // Only dynamic members get an id before they join.
                return join.refuse(cx, ErrorCode::UnknownMemberId);
            }
            return self.add_and_rebalance(cx, &join, member_id);
        }
        let instance_id = join.request.group_instance_id.as_deref();
        if let Err(code) = self.check_member(&member_id, instance_id) {
            return join.refuse(cx, code);
        }
        let unchanged =
            self.members.get(&member_id).is_some_and(|m| m.protocols == join.protocols());
        match self.state {
            GroupState::PreparingRebalance { .. } => {
                self.update_member(cx, &join, &member_id);
                self.rebalance(cx);
            }
            GroupState::CompletingRebalance { .. } if unchanged => {
                // The response was lost: send it again.
                let response = self.join_response(&member_id);
                cx.reply(join.to, GroupResponse::JoinGroup(response));
            }
            GroupState::Stable { .. } if unchanged && !self.is_leader(&member_id) => {
                let response = self.join_response(&member_id);
                cx.reply(join.to, GroupResponse::JoinGroup(response));
            }
            GroupState::CompletingRebalance { .. } | GroupState::Stable { .. } => {
                self.report_member(cx, &member_id, "rejoined", join.request.reason.as_deref());
                self.update_member(cx, &join, &member_id);
                self.rebalance(cx);
            }
            GroupState::Empty => join.refuse(cx, ErrorCode::UnknownMemberId),
        }
    }

    fn add_and_rebalance(&mut self, cx: &mut Context<'_>, join: &Join, member_id: String) {
        if let GroupState::PreparingRebalance { first: Some(first) } = &mut self.state {
            first.member_added = true;
        }
        // The member cannot heartbeat before it knows its id, but must still time out if it is
        // gone.
        cx.set_timer(self.member_timer(&member_id), cx.config.new_member_timeout_ms);
        self.add_member(join.member(member_id.clone()), &join.request.protocol_type);
        self.report_member(cx, &member_id, "joined", None);
        self.rebalance(cx);
    }

    fn update_member(&mut self, cx: &mut Context<'_>, join: &Join, member_id: &str) {
        let Some(mut old) = self.members.remove(member_id) else { return };

        // A client joins again only after it has given up on its previous request.
        old.fail_waiting(cx, ErrorCode::RebalanceInProgress);
        let ClassicMember { id, assignment, is_new, instance_id, .. } = old;
        self.members.insert(ClassicMember { assignment, is_new, instance_id, ..join.member(id) });
    }

    /// A static member returned under a new id; the old id is fenced.
    fn rejoin_static(&mut self, cx: &mut Context<'_>, join: &Join, old_id: &str, new_id: String) {
        let old_leader = self.leader.clone();
        let Some(old) = self.replace_static(cx, join, old_id, &new_id) else {
            return join.refuse(cx, ErrorCode::UnknownMemberId);
        };
        match self.state {
            GroupState::Stable { .. } if self.select_protocol() == self.protocol => {
                self.reply_to_static(cx, join, old, new_id, old_leader);
            }
            GroupState::Stable { .. } | GroupState::CompletingRebalance { .. } => {
                self.report_member(cx, &new_id, "returned as a static member", None);
                self.prepare_rebalance(cx);
            }
            GroupState::PreparingRebalance { .. } | GroupState::Empty => self.rebalance(cx),
        }
    }

    fn replace_static(
        &mut self,
        cx: &mut Context<'_>,
        join: &Join,
        old_id: &str,
        new_id: &str,
    ) -> Option<ClassicMember> {
        let mut old = self.members.remove(old_id)?;
        old.fail_waiting(cx, ErrorCode::FencedInstanceId);
        cx.cancel_timer(self.member_timer(old_id));
        let new = ClassicMember {
            assignment: old.assignment.clone(),
            is_new: false,
            ..join.member(new_id.to_owned())
        };
        self.rename_member(&old.id, new);
        self.touch(cx, new_id);
        Some(old)
    }

    /// Replaces a static member with itself under another id.
    fn rename_member(&mut self, old_id: &str, member: ClassicMember) {
        let new_id = member.id.clone();
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        if let Some(unsynced) = self.unsynced()
            && unsynced.remove(old_id)
        {
            unsynced.insert(new_id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), new_id);
        }

        self.members.remove(old_id);
        self.members.insert(member);
    }

    /// Only the id changed: responds without a rebalance, once the new id is durable.
    fn reply_to_static(
        &mut self,
        cx: &mut Context<'_>,
        join: &Join,
        old: ClassicMember,
        new_id: String,
        old_leader: Option<String>,
    ) {
        let mut response = self.join_response(&new_id);
        if join.api_version >= SKIP_ASSIGNMENT_VERSION {
            response.skip_assignment = self.is_leader(&new_id);
        } else {
            // An older client must not compute an assignment, so its old id is named as the
            // leader.
            response.members = Vec::new();
            response.leader = old_leader.unwrap_or_default();
        }

        self.members.update(&new_id, |member| member.waiting = Waiting::Nothing);
        let assignments =
            self.members.values().map(|m| (m.id.clone(), m.assignment.clone())).collect();
        let record = records::group(self, &assignments);
        let reply = JoinReply { to: join.to, api_version: join.api_version, response };
        let group_id = self.id.clone();
        let old = Box::new(old);
        cx.append(vec![record], Pending::StaticMember { group_id, old, new_id, reply });
    }
}

/// Responds to a static member once its new id is durable, or restores the old id.
pub(super) fn on_static_member_appended(
    group: Option<&mut Group>,
    cx: &mut Context<'_>,
    old: ClassicMember,
    new_id: &str,
    reply: JoinReply,
    result: Result<(), ErrorCode>,
) {
    let code = match result {
        Ok(()) => return cx.reply(reply.to, GroupResponse::JoinGroup(reply.response)),
        Err(code) => client_code(code),
    };
    if let Some(group) = group
        && group.members.contains_key(new_id)
    {
        cx.cancel_timer(group.member_timer(new_id));
        let old_id = old.id.clone();
        group.rename_member(new_id, old);
        group.touch(cx, &old_id);
    }
    cx.reply(reply.to, join_refusal(reply.api_version, "", code));
}
