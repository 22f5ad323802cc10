//! Converts a classic group with its members into a consumer group when the first member of the
//! new protocol joins, and back when the last one has gone. Generations and epochs continue each
//! other.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::ConsumerProtocolAssignment;

use super::classic_members::{self, owned, partitions_of};
use super::group::ConsumerGroup;
use super::member::ConsumerMember;
use crate::groups::consumer_protocol::{PROTOCOL_TYPE, parse, parse_subscription};
use crate::groups::group::{ClassicMember, Group, GroupState, Waiting};
use crate::groups::modern::member::{MemberProgress, MemberState, PartitionSet};
use crate::groups::modern::records::{self, GroupRecordKey};
use crate::groups::modern::{GroupKind, GroupRefusal};
use crate::groups::{ConsumerHeartbeat, Context, Groups};
use crate::record_form::KEY_STRING_BYTES_MAX;

const MALFORMED: &str = "the embedded consumer protocol is malformed.";

impl Groups {
    /// Creates a consumer group, in place of the classic group with its id if there is one.
    /// Nothing changes unless the new group admits the member that joins.
    pub(super) fn create_consumer_group(
        &mut self,
        cx: &mut Context<'_>,
        join: &ConsumerHeartbeat,
    ) -> Result<(), GroupRefusal> {
        let group_id = join.request.group_id.as_str();
        if self.modern(group_id).is_some() {
            return Err(self.not_found(cx, GroupKind::Consumer, group_id));
        }
        let mut group = match self.classic.get(group_id) {
            Some(classic) if !classic.members.is_empty() => {
                upgraded(cx, classic).map_err(|reason| {
                    let step = format!("classic group {group_id} to consumer group");
                    let message = format!("Cannot upgrade {step} because {reason}");
                    GroupRefusal(ErrorCode::GroupIdNotFound, message)
                })?
            }
            Some(_) | None => ConsumerGroup::new(group_id),
        };
        group.admit(cx, join)?;
        if let Some(mut classic) = self.classic.remove(group_id) {
            let code = ErrorCode::RebalanceInProgress;
            classic.members.update_all(|member| member.fail_waiting(cx, code));
            cx.cancel_timer(classic.join_timer());
            cx.cancel_timer(classic.sync_timer());
            group.changed.insert(GroupRecordKey::Classic);
        }
        group.start_timers(cx);
        self.consumer.insert(group_id.to_owned(), group);
        Ok(())
    }

    pub(in crate::groups) fn downgrade_if_all_classic(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
    ) {
        let Some(group) = self.consumer.get_mut(group_id) else { return };
        let Some(mut classic) = downgraded(cx, group) else { return };
        for id in classic.members.keys() {
            group.set_duty(cx, id, None);
        }
        if !group.is_stable() {
            classic.prepare_rebalance(cx);
        }
        self.remove_modern(group_id);
        self.classic.insert(group_id.to_owned(), classic);
        self.outdate(group_id, GroupKind::Consumer, vec![GroupRecordKey::Classic]);
        self.append_now(cx, group_id);
    }
}

/// # Errors
/// Why the group cannot be converted, as the end of a sentence.
fn upgraded(cx: &Context<'_>, classic: &Group) -> Result<ConsumerGroup, &'static str> {
    if !cx.config.consumer.allows_upgrade {
        return Err("online upgrade is disabled.");
    }
    if classic.protocol_type.as_deref() != Some(PROTOCOL_TYPE) {
        return Err("the group does not use the consumer embedded protocol.");
    }
    if classic.members.len() > cx.config.consumer.group_size_max {
        return Err("the group size exceeds the consumer group maximum size.");
    }
    let mut group = ConsumerGroup::new(&classic.id);
    group.epoch = classic.generation.max(1);
    group.assignment_epoch = group.epoch;
    for (id, member) in classic.members.iter() {
        let ConsumerMember { profile, target, progress } = upgraded_member(cx, classic, member)?;
        group.set_profile(id, profile);
        group.set_target(id, target);
        group.set_progress(id, progress);
    }
    Ok(group)
}

fn upgraded_member(
    cx: &Context<'_>,
    classic: &Group,
    member: &ClassicMember,
) -> Result<ConsumerMember, &'static str> {
    let chosen = member.protocols.iter().find(|(name, _)| Some(name) == classic.protocol.as_ref());
    let metadata = chosen.or(member.protocols.first()).map(|(_, metadata)| metadata);
    let subscription = metadata.and_then(parse_subscription).ok_or(MALFORMED)?;
    let profile = classic_members::profile(member, &subscription);
    if member.id.len() > KEY_STRING_BYTES_MAX || records::check_size(&profile).is_err() {
        return Err("the metadata of a member is too large.");
    }
    // During a rebalance, a cooperative member has partitions that are not in its assignment.
    let owned = owned(cx, &subscription);
    let target = if member.assignment.is_empty() { owned.clone() } else { assigned(cx, member)? };
    let epoch = classic.generation;
    let is_revoking = !owned.is_subset(&target);
    let progress = MemberProgress {
        epoch,
        previous_epoch: epoch,
        state: if is_revoking { MemberState::Unrevoked } else { MemberState::Stable },
        assigned: target.iter().map(|partition| (*partition, epoch)).collect(),
        revoking: owned.difference(&target).map(|partition| (*partition, epoch)).collect(),
    };
    Ok(ConsumerMember { profile, target, progress })
}

fn assigned(cx: &Context<'_>, member: &ClassicMember) -> Result<PartitionSet, &'static str> {
    let assignment: ConsumerProtocolAssignment = parse(&member.assignment).ok_or(MALFORMED)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(
            "an unsupported custom assignor is in use. Please refer to the documentation \
                    or switch to a default assignor before re-attempting the upgrade.",
        );
    }
    let topics = assignment.assigned_partitions.iter();
    Ok(topics.flat_map(|owned| partitions_of(cx, &owned.topic, &owned.partitions)).collect())
}

/// The group as a stable classic one, if it has only classic members and may be converted.
fn downgraded(cx: &Context<'_>, group: &ConsumerGroup) -> Option<Group> {
    let members = group.members();
    if !cx.config.consumer.allows_downgrade
        || members.len() > cx.config.group_size_max
        || members.values().any(|member| member.classic().is_none())
    {
        return None;
    }
    let mut classic = Group::new(&group.id, cx.now);
    for (id, member) in members {
        let profile = member.profile.clone();
        let metadata = member.classic()?;
        let protocols = metadata.supported_protocols.iter();
        let member = ClassicMember {
            id: id.clone(),
            instance_id: profile.instance_id,
            client_id: profile.client_id,
            client_host: profile.client_host,
            rebalance_timeout_ms: profile.rebalance_timeout_ms,
            session_timeout_ms: metadata.session_timeout_ms,
            protocols: protocols
                .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()))
                .collect(),
            assignment: classic_members::assignment(cx, member),
            is_new: false,
            waiting: Waiting::Nothing,
        };
        classic.add_member(member, PROTOCOL_TYPE);
    }
    classic.protocol = Some(classic.select_protocol()?);
    // Not the group epoch: members that have their assignment can still commit before they rejoin.
    classic.generation = group.assignment_epoch;
    classic.state = GroupState::Stable { unsynced: BTreeSet::new() };
    Some(classic)
}
