//! Passes each request, and the result of each append, to the code for its kind.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

use super::join::{self, Join};
use super::offsets::{self, CommitSender};
use super::{GroupCommand, GroupMachine, GroupResponse, Pending, disruption, removal};
use crate::machine::{CoordinatorEffect, EffectToken, Effects, RequestId};

impl GroupMachine {
    /// Handles a request without a mirror's source.
    pub(super) fn handle_here(
        &mut self,
        now: TimestampMs,
        request: RequestId,
        command: GroupCommand,
    ) -> Effects<Self> {
        let reply = |response| vec![CoordinatorEffect::Reply { to: request, response }];

        match command {
            GroupCommand::JoinGroup { request: body, api_version, client, fresh_id } => {
                let join = Join { to: request, request: body, api_version, client, fresh_id };
                self.on_join(now, join)
            }
            GroupCommand::SyncGroup(body) => self.on_sync(now, request, body),
            GroupCommand::Heartbeat(body) => self.on_heartbeat(now, request, &body),
            GroupCommand::LeaveGroup { request: body, api_version } => {
                self.on_leave(now, request, &body, api_version)
            }
            GroupCommand::ConsumerHeartbeat(body) => {
                self.on_consumer_heartbeat(now, request, *body)
            }
            GroupCommand::Share(id, command) => self.on_share(now, request, &id, command),
            GroupCommand::StreamsHeartbeat(body) => self.on_streams_heartbeat(now, request, *body),
            GroupCommand::CommitOffsets { request: body, api_version } => {
                self.on_commit(now, request, body, api_version, CommitSender::Client)
            }
            GroupCommand::CopyOffsets(body) => {
                self.on_commit(now, request, body, i16::MAX, CommitSender::Mirror)
            }
            GroupCommand::CommitInTransaction { request: body, producer } => {
                self.on_commit(now, request, body, i16::MAX, CommitSender::Transaction(producer))
            }
            GroupCommand::EndTransaction { marker, guard } => {
                self.on_end_transaction(now, request, marker, guard)
            }
            GroupCommand::FetchOffsets(body) => {
                reply(GroupResponse::FetchOffsets(self.fetch(&body, false)))
            }
            GroupCommand::FetchStableOffsets(body) => {
                reply(GroupResponse::FetchOffsets(self.fetch(&body, true)))
            }
            GroupCommand::FetchMany { groups, requires_stable } => {
                let groups =
                    groups.into_iter().map(|group| self.fetch_at_once(group, requires_stable));
                reply(GroupResponse::FetchMany(groups.collect()))
            }
            GroupCommand::ListGroups(body) => reply(GroupResponse::ListGroups(self.list(&body))),
            GroupCommand::Describe(api, ids) => {
                let groups = ids.into_iter().map(|id| self.describe(now, api, id));
                reply(GroupResponse::Descriptions(groups.collect()))
            }
            GroupCommand::DeleteGroup { group_id } => {
                self.on_delete_group(now, request, &group_id)
            }
            GroupCommand::DeleteOffsets(body) => {
                self.on_delete_offsets(now, request, body, &BTreeMap::new())
            }
            GroupCommand::ExpireOffsets { group_id } => {
                self.on_expire_offsets(now, request, group_id.as_deref())
            }
            GroupCommand::DeleteAll => self.on_delete_all(now, request),
            GroupCommand::Disrupt(id, what) => disruption::disrupt(self, now, request, &id, what),
            GroupCommand::TopicsDeleted { topics, until } => {
                self.on_topics_deleted(now, request, &topics, until)
            }
        }
    }

    pub(super) fn complete(
        &mut self,
        now: TimestampMs,
        token: EffectToken,
        pending: Pending,
        result: Result<(), ErrorCode>,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        match pending {
            Pending::Assignment { group_id, generation, assignments } => {
                if let Some(group) = groups.classic.get_mut(&group_id) {
                    group.on_assignment_appended(&mut cx, generation, assignments, result);
                }
            }
            Pending::EmptyGeneration { leave } => {
                if let Some(reply) = leave {
                    reply.after(result, &mut cx);
                }
            }
            Pending::StaticMember { group_id, old, new_id, reply } => {
                let group = groups.classic.get_mut(&group_id);
                join::on_static_member_appended(group, &mut cx, *old, &new_id, reply, result);
            }
            Pending::Journal { group_id } => {
                groups.on_journal_appended(&mut cx, &group_id, token, result)
            }
            Pending::Offsets { group_id, to, commit } => {
                offsets::on_appended(&mut cx, &group_id, to, commit, result);
            }
            Pending::Marker { to, producer_id, end } => {
                offsets::on_marker_appended(groups, &mut cx, to, producer_id, end, result);
            }
            Pending::Removal { removal, reply } => {
                removal::on_appended(groups, &mut cx, removal, reply, result);
            }
        }
        cx.out
    }
}
