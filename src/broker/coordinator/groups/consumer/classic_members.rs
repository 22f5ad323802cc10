//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup in a consumer group that is being migrated.
//!
//! A classic member's generation is its member epoch. It is reconciled when it joins, learns its
//! partitions when it syncs, and is asked to rejoin whenever it can take another step. It is never
//! the leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use protocol::messages::consumer_protocol_assignment::TopicPartition;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::leave_group_response::MemberResponse;
use protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupResponse,
    LeaveGroupResponse, Message, SyncGroupRequest, SyncGroupResponse,
};

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, Profile, blank_profile};
use crate::groups::consumer_protocol::{PROTOCOL_TYPE, parse_subscription};
use crate::groups::group::ClassicMember;
use crate::groups::join::Join;
use crate::groups::modern::journal::PendingReply;
use crate::groups::modern::member::{MemberState, PartitionSet, by_topic, of_topic, sorted};
use crate::groups::modern::{Duty, GroupRefusal, records};
use crate::groups::refusals::{join_refusal, sync_refusal};
use crate::groups::{Context, Groups, membership};
use crate::machine::RequestId;
use crate::record_form;

impl From<GroupRefusal> for ErrorCode {
    fn from(refusal: GroupRefusal) -> ErrorCode {
        refusal.0
    }
}

/// The partitions of a topic that a classic member names, if the topic exists.
pub(super) fn partitions_of(cx: &Context<'_>, topic: &str, indexes: &[i32]) -> PartitionSet {
    cx.metadata.topic(topic).into_iter().flat_map(|(id, _)| of_topic(id, indexes)).collect()
}

pub(super) fn owned(
    cx: &Context<'_>,
    subscription: &ConsumerProtocolSubscription,
) -> PartitionSet {
    let topics = subscription.owned_partitions.iter();
    topics.flat_map(|owned| partitions_of(cx, &owned.topic, &owned.partitions)).collect()
}

pub(super) fn profile(member: &ClassicMember, sent: &ConsumerProtocolSubscription) -> Profile {
    let protocols = member.protocols.iter().cloned();
    let protocols = protocols.map(|(name, metadata)| ClassicProtocol { name, metadata });
    Profile {
        instance_id: member.instance_id.clone(),
        rack_id: sent.rack_id.clone().filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: sorted(sent.topics.clone()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
        ..blank_profile()
    }
}

/// The protocol that a classic member is assigned: the one it prefers.
fn protocol_of(member: &ConsumerMember) -> Option<&ClassicProtocol> {
    member.classic()?.supported_protocols.first()
}

/// A classic member's partitions, in the version of its subscription.
pub(super) fn assignment(cx: &Context<'_>, member: &ConsumerMember) -> Bytes {
    let topics = by_topic(member.progress.assigned.keys()).filter_map(|(id, partitions)| {
        Some(TopicPartition { topic: cx.metadata.topic_name(id)?, partitions })
    });
    let fields =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    let version =
        protocol_of(member).map_or(0, |protocol| record_form::split(&protocol.metadata).0);
    record_form::value(version.clamp(0, *ConsumerProtocolAssignment::VERSIONS.end()), &fields)
}

impl Groups {
    pub(in crate::groups) fn join_consumer_group(&mut self, cx: &mut Context<'_>, join: &Join) {
        let group_id = &join.request.group_id;
        let api_version = join.api_version;
        let Some(group) = self.consumer.get_mut(group_id) else { return };
        let is_unnamed = join.request.member_id.is_empty();
        let id =
            if is_unnamed { join.fresh_id.to_string() } else { join.request.member_id.clone() };
        let mut response = match group.on_classic_join(cx, join, &id) {
            Ok(response) => response,
            Err(code) => {
                let id = if code == ErrorCode::MemberIdRequired { id.as_str() } else { "" };
                return cx.reply(join.to, join_refusal(api_version, id, code));
            }
        };
        // A static member may have replaced the last one of the new protocol.
        self.downgrade_if_all_classic(cx, group_id);
        if let Some(classic) = self.classic.get(group_id) {
            response.protocol_name = classic.protocol.clone();
        }
        self.store(cx, group_id, Some((join.to, PendingReply::Join { api_version, response })));
    }

    pub(in crate::groups) fn sync_consumer_group(
        &mut self,
        cx: &mut Context<'_>,
        to: RequestId,
        request: &SyncGroupRequest,
    ) {
        let Some(group) = self.consumer.get_mut(&request.group_id) else { return };
        match group.on_classic_sync(cx, request) {
            Ok(response) => {
                self.store(cx, &request.group_id, Some((to, PendingReply::Sync(response))))
            }
            Err(code) => cx.reply(to, sync_refusal(code)),
        }
    }

    pub(in crate::groups) fn heartbeat_in_consumer_group(
        &mut self,
        cx: &mut Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let group = self.consumer.get_mut(&request.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        let result = group.on_classic_heartbeat(cx, request);
        self.store(cx, &request.group_id, None);
        result
    }

    /// An administrator may remove members of either protocol this way.
    pub(in crate::groups) fn leave_consumer_group(
        &mut self,
        cx: &mut Context<'_>,
        (to, group_id): (RequestId, &str),
        leaving: &[MemberIdentity],
        respond: impl FnOnce(Vec<MemberResponse>) -> LeaveGroupResponse,
    ) {
        let Some(group) = self.consumer.get_mut(group_id) else { return };
        let members = leaving.iter().map(|identity| {
            let code = group.on_classic_leave(cx, identity).err().unwrap_or(ErrorCode::None);
            membership::member_response(identity, code)
        });
        let response = respond(members.collect());
        group.on_subscriptions_changed();
        self.downgrade_if_all_classic(cx, group_id);
        self.store(cx, group_id, Some((to, PendingReply::Leave(response))));
    }
}

impl ConsumerGroup {
    /// The classic members need a protocol in common, for when the group becomes theirs again.
    fn supports(&self, protocol_type: &str, joining: &ClassicMember) -> bool {
        let mut common: BTreeSet<&String> =
            joining.protocols.iter().map(|(name, _)| name).collect();
        for classic in self.members().values().filter_map(ConsumerMember::classic) {
            let known = classic.supported_protocols.iter();
            common = known.filter_map(|protocol| common.take(&protocol.name)).collect();
        }
        protocol_type == PROTOCOL_TYPE && !common.is_empty()
    }

    fn on_classic_join(
        &mut self,
        cx: &mut Context<'_>,
        join: &Join,
        id: &str,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let instance_id = join.request.group_instance_id.as_deref();
        let joining = join.member(id.to_owned());
        let known = self.predecessor(id, instance_id);
        self.check_room(cx, known.is_none())?;
        let limits = &cx.config.consumer;
        let may_mix = limits.allows_upgrade
            || limits.allows_downgrade
            || known.is_some_and(|member| member.classic().is_some());
        if !may_mix || !self.supports(&join.request.protocol_type, &joining) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if join.needs_member_id() {
            return Err(ErrorCode::MemberIdRequired);
        }
        let subscription =
            joining.protocols.first().and_then(|(_, metadata)| parse_subscription(metadata));
        let subscription = subscription.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let profile = profile(&joining, &subscription);
        records::check_size(&profile)?;
        if instance_id.is_some() && !join.request.member_id.is_empty() {
            self.member(id, instance_id)?;
        } else if let Some(old_id) = self.static_member(instance_id).cloned() {
            self.replace_member(cx, &old_id, id);
        }
        let is_new = !self.members().contains_key(id);
        let is_outdated = self.update_member(cx, id, profile);
        if is_new {
            self.report_member(cx, id, "joined");
        }
        self.refresh(cx, is_outdated);
        let owned = owned(cx, &subscription);
        self.reconcile(cx, id, Some(&owned));
        self.touch(cx, id);
        self.set_duty(cx, id, Some(Duty::Sync));
        let member = &self.members()[id];
        Ok(JoinGroupResponse {
            generation_id: member.progress.epoch,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: protocol_of(member).map(|protocol| protocol.name.clone()),
            member_id: id.to_owned(),
            ..JoinGroupResponse::default()
        })
    }

    fn classic_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&ConsumerMember, ErrorCode> {
        let member = self.member(id, instance_id)?;
        if member.classic().is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        (member.progress.epoch == generation).then_some(member).ok_or(ErrorCode::IllegalGeneration)
    }

    fn require_rejoin(&mut self, cx: &mut Context<'_>, id: &str) -> ErrorCode {
        if self.duties.get(id) != Some(&Duty::Join) {
            self.set_duty(cx, id, Some(Duty::Join));
        }
        ErrorCode::RebalanceInProgress
    }

    fn on_classic_sync(
        &mut self,
        cx: &mut Context<'_>,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let id = &request.member_id;
        let instance_id = request.group_instance_id.as_deref();
        let member = self.classic_member(id, instance_id, request.generation_id)?;
        let name = protocol_of(member).map(|protocol| &protocol.name);
        if request.protocol_type.as_ref().is_some_and(|sent| sent != PROTOCOL_TYPE)
            || request.protocol_name.as_ref().is_some_and(|sent| Some(sent) != name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // A member that must revoke partitions learns which from this response.
        let progress = &member.progress;
        if progress.epoch != self.assignment_epoch && progress.state != MemberState::Unrevoked {
            return Err(self.require_rejoin(cx, id));
        }
        let assignment = assignment(cx, member);
        if self.duties.get(id) == Some(&Duty::Sync) {
            self.set_duty(cx, id, None);
        }
        self.touch(cx, id);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
            ..SyncGroupResponse::default()
        })
    }

    fn on_classic_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        let instance_id = request.group_instance_id.as_deref();
        self.classic_member(id, instance_id, request.generation_id)?;
        self.touch(cx, id);
        // A classic heartbeat carries no subscription.
        let has_member_changed = false;
        self.refresh(cx, has_member_changed);
        let ConsumerMember { progress, target, .. } = &self.members()[id];
        let mut awaited =
            target.iter().filter(|partition| !progress.assigned.contains_key(partition));
        let can_advance = match progress.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !awaited.any(|partition| self.is_held(partition)),
        };
        if can_advance || progress.epoch != self.assignment_epoch {
            return Err(self.require_rejoin(cx, id));
        }
        Ok(())
    }

    fn on_classic_leave(
        &mut self,
        cx: &mut Context<'_>,
        identity: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        let instance_id = identity.group_instance_id.as_deref();
        let by_instance =
            self.static_member(instance_id).filter(|_| identity.member_id.is_empty());
        let id = by_instance.unwrap_or(&identity.member_id).clone();
        self.member(&id, instance_id)?;
        self.detach_member(cx, &id);
        Ok(())
    }
}
