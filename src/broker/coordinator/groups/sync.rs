//! SyncGroup, versions 0 to 5: persists the leader's assignment and delivers it to the members.
//! From version 3 members may be static (KIP-345); from 5 the protocol's type and name are checked
//! (KIP-559).

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::group::{Group, GroupState, Waiting};
use super::refusals::sync_refusal;
use super::{Context, GroupMachine, GroupResponse, Pending, disruption, observers, records};
use crate::machine::{Effects, RequestId, client_code};

impl GroupMachine {
    pub(super) fn on_sync(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        request: SyncGroupRequest,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        if request.group_id.is_empty() {
            cx.reply(to, sync_refusal(ErrorCode::InvalidGroupId));
            return cx.out;
        }
        if groups.consumer.contains_key(&request.group_id) {
            groups.sync_consumer_group(&mut cx, to, &request);
            return cx.out;
        }
        match groups.classic.get_mut(&request.group_id) {
            None => cx.reply(to, sync_refusal(ErrorCode::UnknownMemberId)),
            Some(group) => match group.check_sync(&request) {
                Err(code) => cx.reply(to, sync_refusal(code)),
                Ok(()) => group.on_sync(&mut cx, to, request),
            },
        }
        cx.out
    }
}

impl Group {
    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        self.check_generation(&request.member_id, instance_id, request.generation_id)?;
        if differs(request.protocol_type.as_deref(), self.protocol_type.as_deref())
            || differs(request.protocol_name.as_deref(), self.protocol.as_deref())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn on_sync(&mut self, cx: &mut Context<'_>, to: RequestId, request: SyncGroupRequest) {
        match self.state {
            GroupState::Empty => cx.reply(to, sync_refusal(ErrorCode::UnknownMemberId)),
            GroupState::PreparingRebalance { .. } => {
                cx.reply(to, sync_refusal(ErrorCode::RebalanceInProgress));
            }
            GroupState::CompletingRebalance { assigning, .. } => {
                self.mark_synced(cx, &request.member_id);
                self.members.update(&request.member_id, |member| {
                    member.fail_waiting(cx, ErrorCode::RebalanceInProgress);
                    member.waiting = Waiting::Sync { to };
                });

                if self.is_leader(&request.member_id) && !assigning {
                    self.append_assignment(cx, request);
                }
            }
            GroupState::Stable { .. } => {
                self.mark_synced(cx, &request.member_id);
                let response = self.sync_response(&request.member_id);
                cx.reply(to, GroupResponse::SyncGroup(response));
                self.touch(cx, &request.member_id);
            }
        }
    }

    fn append_assignment(&mut self, cx: &mut Context<'_>, request: SyncGroupRequest) {
        let mut assignments: BTreeMap<String, Bytes> =
            self.members.keys().map(|id| (id.clone(), Bytes::new())).collect();
        for given in request.assignments {
            if let Some(assignment) = assignments.get_mut(&given.member_id) {
                // Copied: a slice would keep the whole request in memory.
                *assignment = Bytes::copy_from_slice(&given.assignment);
            }
        }
        disruption::withhold_partitions(cx, self, &mut assignments);
        if let GroupState::CompletingRebalance { assigning, .. } = &mut self.state {
            *assigning = true;
        }
        let record = records::group(self, &assignments);
        let group_id = self.id.clone();
        let generation = self.generation;
        cx.append(vec![record], Pending::Assignment { group_id, generation, assignments });
    }

    /// Sends the assignments once they are durable, or rebalances again if that failed. Ignored if
    /// a later generation has started.
    pub(super) fn on_assignment_appended(
        &mut self,
        cx: &mut Context<'_>,
        generation: i32,
        assignments: BTreeMap<String, Bytes>,
        result: Result<(), ErrorCode>,
    ) {
        let GroupState::CompletingRebalance { unsynced, .. } = &self.state else {
            return;
        };
        if generation != self.generation {
            return;
        }
        if let Err(code) = result {
            self.refuse_syncs(cx, client_code(code));
            return self.prepare_rebalance(cx);
        }

        let unsynced = unsynced.clone();
        self.go(GroupState::Stable { unsynced }, cx.now);
        for (member_id, assignment) in assignments {
            self.members.update(&member_id, |member| member.assignment = assignment);
        }

        let mut waiting = Vec::new();
        self.members.update_all(|member| {
            if let Waiting::Sync { to } = member.waiting {
                member.waiting = Waiting::Nothing;
                waiting.push((member.id.clone(), to));
            }
        });
        for (id, to) in waiting {
            cx.reply(to, GroupResponse::SyncGroup(self.sync_response(&id)));
            self.touch(cx, &id);
        }

        observers::report_generation(cx, self);
    }

    fn sync_response(&self, member_id: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self
                .members
                .get(member_id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
            ..SyncGroupResponse::default()
        }
    }
}

/// Whether both values are given, and are not the same.
fn differs(sent: Option<&str>, known: Option<&str>) -> bool {
    sent.is_some() && known.is_some() && sent != known
}
