//! A group and its members in memory, with simple queries on them. The protocol is in the file for
//! each request.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

use super::members::Members;
use super::refusals::{join_refusal, sync_refusal};
use super::{Context, GroupTimer};
use crate::events;
use crate::machine::RequestId;

/// The state of a group in the classic protocol. Kafka's Dead is a group that does not exist.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum GroupState {
    /// No members; perhaps offsets.
    Empty,
    /// Members are joining.
    PreparingRebalance {
        /// Set while a group that was empty waits for more members.
        first: Option<FirstRebalance>,
    },
    /// Members have joined and wait for the leader's assignment.
    CompletingRebalance {
        /// Members that have not requested their assignment.
        unsynced: BTreeSet<String>,
        /// Whether the leader's assignment is being appended.
        assigning: bool,
    },
    /// Every member can get its assignment.
    Stable {
        /// Members that have not requested their assignment.
        unsynced: BTreeSet<String>,
    },
}

/// The first rebalance is delayed for more members to join, and extended when they do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct FirstRebalance {
    /// How much longer it may be delayed, in milliseconds.
    pub remaining_ms: i32,
    /// Whether a member joined since the last extension.
    pub member_added: bool,
}

/// The response that a member is waiting for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Waiting {
    Nothing,
    Join { to: RequestId, api_version: i16 },
    Sync { to: RequestId },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClassicMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Protocols in the member's order of preference, with its metadata for each.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// Has not received its first response, so it cannot heartbeat yet.
    pub is_new: bool,
    pub waiting: Waiting,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Group {
    pub id: String,
    pub protocol_type: Option<String>,
    pub generation: i32,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    pub members: Members,
    /// Member ids of static members, by instance id.
    pub static_members: BTreeMap<String, String>,
    /// Ids that were given to new members who have not joined with them yet.
    pub pending_members: BTreeSet<String>,
    pub state: GroupState,
    pub state_since: TimestampMs,
}

impl ClassicMember {
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|(name, _)| name == protocol)
            .map(|(_, metadata)| metadata.clone())
            .unwrap_or_default()
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.waiting, Waiting::Join { .. })
    }

    /// Completes the member's waiting request with an error.
    pub(super) fn fail_waiting(&mut self, cx: &mut Context<'_>, code: ErrorCode) {
        match std::mem::replace(&mut self.waiting, Waiting::Nothing) {
            Waiting::Nothing => {}
            Waiting::Join { to, api_version } => {
                cx.reply(to, join_refusal(api_version, &self.id, code));
            }
            Waiting::Sync { to } => cx.reply(to, sync_refusal(code)),
        }
    }
}

impl Group {
    pub(super) fn new(id: &str, now: TimestampMs) -> Group {
        Group {
            id: id.to_owned(),
            protocol_type: None,
            generation: 0,
            protocol: None,
            leader: None,
            members: Members::default(),
            static_members: BTreeMap::new(),
            pending_members: BTreeSet::new(),
            state: GroupState::Empty,
            state_since: now,
        }
    }

    /// Whether the group can be removed: nothing about it is stored or expected.
    pub(super) fn is_pristine(&self) -> bool {
        self.state == GroupState::Empty
            && self.generation == 0
            && self.members.is_empty()
            && self.pending_members.is_empty()
    }

    /// Kafka's name of the state.
    pub(super) fn state_name(&self) -> &'static str {
        match self.state {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance { .. } => "PreparingRebalance",
            GroupState::CompletingRebalance { .. } => "CompletingRebalance",
            GroupState::Stable { .. } => "Stable",
        }
    }

    pub(super) fn go(&mut self, state: GroupState, now: TimestampMs) {
        self.state = state;
        self.state_since = now;
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    pub(super) fn member_timer(&self, member_id: &str) -> GroupTimer {
        GroupTimer::Member { group_id: self.id.clone(), member_id: member_id.to_owned() }
    }

    pub(super) fn join_timer(&self) -> GroupTimer {
        GroupTimer::Join { group_id: self.id.clone() }
    }

    pub(super) fn sync_timer(&self) -> GroupTimer {
        GroupTimer::Sync { group_id: self.id.clone() }
    }

    /// Reports that a member's `action` is the cause of a rebalance.
    pub(super) fn report_member(
        &self,
        cx: &mut Context<'_>,
        member_id: &str,
        action: &str,
        reason: Option<&str>,
    ) {
        if let Some(member) = self.members.get(member_id) {
            cx.report_cause(&self.id, || events::with_reason(&member.client_id, action, reason));
        }
    }

    /// Restarts a member's session timeout.
    pub(super) fn touch(&self, cx: &mut Context<'_>, member_id: &str) {
        if let Some(member) = self.members.get(member_id) {
            cx.set_timer(self.member_timer(member_id), member.session_timeout_ms);
        }
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// Whether a member with these protocols can be in the group.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.members.all_support(name))
    }

    /// The protocol that every member supports and most prefer; ties are broken by name.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let choice = member.protocols.iter().find(|(name, _)| self.members.all_support(name));
            if let Some((name, _)) = choice {
                *votes.entry(name).or_default() += 1;
            }
        }

        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.to_owned())
    }

    /// Whether the request comes from a member of the group.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID when a newer member has the instance id.
    pub(super) fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(known) if known != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// As [`Group::check_member`], and ILLEGAL_GENERATION for another generation.
    pub(super) fn check_generation(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        self.check_member(member_id, instance_id)?;
        if generation == self.generation { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    pub(super) fn add_member(&mut self, member: ClassicMember, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), member.id.clone());
        }
        self.pending_members.remove(&member.id);
        self.members.insert(member);
    }

    /// Removes a member and completes its waiting request; the caller rebalances.
    pub(super) fn remove_member(
        &mut self,
        cx: &mut Context<'_>,
        member_id: &str,
        code: ErrorCode,
    ) {
        let Some(mut member) = self.members.remove(member_id) else {
            return;
        };
        member.fail_waiting(cx, code);
        cx.cancel_timer(self.member_timer(member_id));
        if let Some(instance_id) = &member.instance_id
            && self.static_members.get(instance_id).is_some_and(|id| id == member_id)
        {
            self.static_members.remove(instance_id);
        }
        if let Some(unsynced) = self.unsynced() {
            unsynced.remove(member_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Notes that a member requested its assignment; the last one cancels the sync timeout.
    pub(super) fn mark_synced(&mut self, cx: &mut Context<'_>, member_id: &str) {
        if self.unsynced().is_some_and(|rest| rest.remove(member_id) && rest.is_empty()) {
            cx.cancel_timer(self.sync_timer());
        }
    }

    /// The members that have yet to sync. There are none before the joins are complete.
    pub(super) fn unsynced(&mut self) -> Option<&mut BTreeSet<String>> {
        match &mut self.state {
            GroupState::CompletingRebalance { unsynced, .. } | GroupState::Stable { unsynced } => {
                Some(unsynced)
            }
            GroupState::Empty | GroupState::PreparingRebalance { .. } => None,
        }
    }
}
