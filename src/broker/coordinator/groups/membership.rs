//! Heartbeat (versions 0 to 4), LeaveGroup (0 to 5) and session expiry: how members stay in a
//! group and leave it.

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::leave_group_response::MemberResponse;
use protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, LeaveGroupRequest, LeaveGroupResponse,
};

use super::group::{Group, GroupState, Waiting};
use super::{Context, GroupMachine, GroupResponse, LeaveReply, disruption};
use crate::machine::{Effects, RequestId};

/// The first version that can remove several members (KIP-345).
const MEMBERS_VERSION: i16 = 3;

impl GroupMachine {
    pub(super) fn on_heartbeat(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: &HeartbeatRequest,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        let result = if request.group_id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else {
            match groups.classic.get_mut(&request.group_id) {
                None => groups.heartbeat_in_consumer_group(&mut cx, request),
                Some(group) => group.on_heartbeat(&mut cx, request),
            }
        };
        let code = result.err().unwrap_or(ErrorCode::None);
        let response =
            HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() };
        cx.reply(to, GroupResponse::Heartbeat(response));
        cx.out
    }

    pub(super) fn on_leave(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: &LeaveGroupRequest,
        api_version: i16,
    ) -> Effects<Self> {
        let last_token = self.last_token;
        let (groups, mut cx) = self.split(now);
        let single =
            [MemberIdentity { member_id: request.member_id.clone(), ..MemberIdentity::default() }];
        let leaving: &[MemberIdentity] =
            if api_version < MEMBERS_VERSION { &single } else { &request.members };
        let respond = |members: Vec<MemberResponse>| {
            let mut response = LeaveGroupResponse::default();
            if request.group_id.is_empty() {
                response.error_code = ErrorCode::InvalidGroupId.code();
            } else if api_version < MEMBERS_VERSION {
                response.error_code = members.first().map_or(0, |member| member.error_code);
            } else {
                response.members = members;
            }
            response
        };
        if groups.consumer.contains_key(&request.group_id) {
            groups.leave_consumer_group(&mut cx, (to, &request.group_id), leaving, respond);
            return cx.out;
        }
        let members: Vec<MemberResponse> = match groups.classic.get_mut(&request.group_id) {
            _ if request.group_id.is_empty() => all(leaving, ErrorCode::InvalidGroupId),
            None => all(leaving, ErrorCode::UnknownMemberId),
            Some(group) => group.on_leave(&mut cx, leaving),
        };
        let response = respond(members);
        cx.reply_to_leave(LeaveReply { to, response }, last_token);
        groups.drop_if_pristine(&request.group_id);
        cx.out
    }
}

fn all(leaving: &[MemberIdentity], code: ErrorCode) -> Vec<MemberResponse> {
    leaving.iter().map(|identity| member_response(identity, code)).collect()
}

pub(super) fn member_response(identity: &MemberIdentity, code: ErrorCode) -> MemberResponse {
    MemberResponse {
        member_id: identity.member_id.clone(),
        group_instance_id: identity.group_instance_id.clone(),
        error_code: code.code(),
    }
}

impl Group {
    fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        self.check_generation(&request.member_id, instance_id, request.generation_id)?;
        disruption::end_empty_generation(cx, self);
        match self.state {
            GroupState::Empty => Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance { .. } => {
                self.touch(cx, &request.member_id);
                Err(ErrorCode::RebalanceInProgress)
            }
            // A member may heartbeat between its JoinGroup response and its SyncGroup.
            GroupState::CompletingRebalance { .. } | GroupState::Stable { .. } => {
                self.touch(cx, &request.member_id);
                Ok(())
            }
        }
    }

    fn on_leave(
        &mut self,
        cx: &mut Context<'_>,
        leaving: &[MemberIdentity],
    ) -> Vec<MemberResponse> {
        let mut changed = false;
        let responses = leaving
            .iter()
            .map(|identity| {
                let removed = self.remove_leaving(cx, identity);
                changed |= removed.is_ok();
                member_response(identity, removed.err().unwrap_or(ErrorCode::None))
            })
            .collect();
        if changed {
            self.rebalance_after_loss(cx);
        }
        responses
    }

    fn remove_leaving(
        &mut self,
        cx: &mut Context<'_>,
        identity: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        let instance_id = identity.group_instance_id.as_deref();
        // An administrator removes a static member by its instance id alone.
        let member_id = match instance_id {
            Some(instance_id) if identity.member_id.is_empty() => {
                self.static_members.get(instance_id).ok_or(ErrorCode::UnknownMemberId)?.clone()
            }
            Some(_) | None => identity.member_id.clone(),
        };
        if instance_id.is_none() && self.pending_members.remove(&member_id) {
            cx.cancel_timer(self.member_timer(&member_id));
            return Ok(());
        }
        self.check_member(&member_id, instance_id)?;
        self.report_member(cx, &member_id, "left", identity.reason.as_deref());
        self.remove_member(cx, &member_id, ErrorCode::UnknownMemberId);
        Ok(())
    }

    fn rebalance_after_loss(&mut self, cx: &mut Context<'_>) {
        if self.state != GroupState::Empty {
            self.rebalance(cx);
        }
    }

    /// Handles a session without a heartbeat. A member whose request is waiting here is alive.
    pub(super) fn on_member_timeout(&mut self, cx: &mut Context<'_>, member_id: &str) {
        if self.pending_members.remove(member_id) {
            return self.complete_join_if_all(cx);
        }
        let Some(member) = self.members.get(member_id) else {
            return;
        };
        if !member.is_new && member.waiting != Waiting::Nothing {
            return;
        }
        self.report_member(cx, member_id, "sent no heartbeat within its session timeout", None);
        self.remove_member(cx, member_id, ErrorCode::UnknownMemberId);
        self.rebalance_after_loss(cx);
    }
}
