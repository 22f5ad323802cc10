//! The faults that a test can cause in a running group. Members notice them only through the
//! ordinary protocols, so they work with every client.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::ConsumerProtocolAssignment;

use super::consumer_protocol::{PROTOCOL_TYPE, parse_subscription};
use super::group::{Group, GroupState};
use super::modern::{GroupRefusal, ModernState};
use super::observers::Revocation;
use super::{Context, Disruption, GroupCommand, GroupKind, GroupMachine, GroupResponse, Groups};
use crate::machine::{Effects, Machine, RequestId};
use crate::record_form;

/// The assignor of Kafka Streams in the classic protocol. It repeats a member's partitions in its
/// own data, and the application fails if a coordinator has changed them.
pub const STREAMS_ASSIGNOR: &str = "stream";

/// A cooperative member needs more than one empty assignment only if it has missed the others.
const EMPTY_GENERATIONS_MAX: usize = 5;

pub(super) fn disrupt(
    machine: &mut GroupMachine,
    now: TimestampMs,
    to: RequestId,
    group_id: &str,
    disruption: Disruption,
) -> Effects<GroupMachine> {
    let (groups, mut cx) = machine.split(now);
    match disruption {
        Disruption::Rebalance => {
            if let Err(GroupRefusal(code, why)) = revoke_all(groups, &mut cx, to, group_id) {
                cx.reply(to, GroupResponse::Refused(code, why));
            }
            cx.out
        }
        Disruption::Expire(only) => {
            let removed = expire(groups, &mut cx, group_id, only.as_deref());
            cx.reply(to, GroupResponse::Disrupted(removed));
            cx.out
        }
        Disruption::Rewind(request) => {
            expire(groups, &mut cx, group_id, None);
            cx.observers.rewound.insert(group_id.to_owned());
            let mut effects = cx.out;
            let commit = GroupCommand::CommitOffsets { request, api_version: i16::MAX };
            effects.extend(machine.handle(now, to, commit));
            effects
        }
    }
}

/// Returns the client ids of the members that it has removed.
fn expire(
    groups: &mut Groups,
    cx: &mut Context<'_>,
    group_id: &str,
    only: Option<&str>,
) -> Vec<String> {
    let mut members: Vec<(String, String)> = match groups.classic.get(group_id) {
        Some(group) => group
            .members
            .values()
            .map(|member| (member.id.clone(), member.client_id.clone()))
            .collect(),
        None => groups.modern(group_id).map(|group| group.client_ids()).unwrap_or_default(),
    };
    members.retain(|(id, _)| only.is_none_or(|only| only == id));
    let clients: Vec<_> = members.into_iter().map(|(_, client_id)| client_id).collect();
    if clients.is_empty() {
        return clients;
    }
    cx.report_cause(group_id, || format!("a fault removed {}", clients.join(", ")));
    match (groups.classic.get_mut(group_id), only) {
        (Some(group), None) => group.evict_all(cx),
        (Some(group), Some(member_id)) => {
            group.remove_member(cx, member_id, ErrorCode::UnknownMemberId);
            group.rebalance(cx);
        }
        (None, Some(member_id)) => groups.expel(cx, group_id, member_id),
        (None, None) => {
            if let Some(group) = groups.modern_mut(group_id) {
                _ = group.expel_all(cx);
            }
            groups.store(cx, group_id, None);
        }
    }
    clients
}

fn revoke_all(
    groups: &mut Groups,
    cx: &mut Context<'_>,
    to: RequestId,
    group_id: &str,
) -> Result<(), GroupRefusal> {
    let (is_stable, can_revoke) = match (groups.classic.get(group_id), groups.modern(group_id)) {
        (Some(group), _) => (
            matches!(group.state, GroupState::Stable { .. }),
            group.protocol_type.as_deref() == Some(PROTOCOL_TYPE)
                && group.protocol.as_deref() != Some(STREAMS_ASSIGNOR),
        ),
        (None, Some(group)) => {
            (group.state() == ModernState::Stable, group.kind() != GroupKind::Share)
        }
        (None, None) => (false, true),
    };
    if !is_stable || cx.observers.revocations.contains_key(group_id) {
        return Err(GroupRefusal(ErrorCode::RebalanceInProgress, "it is not stable".to_owned()));
    }
    if !can_revoke {
        let why = "members of its type cannot be made to revoke partitions".to_owned();
        return Err(GroupRefusal(ErrorCode::InconsistentGroupProtocol, why));
    }
    let revocation = Revocation { to, empty_generations: Vec::new() };
    cx.observers.revocations.insert(group_id.to_owned(), revocation);
    cx.report_cause(group_id, || "a fault revokes all partitions".to_owned());
    if let Some(group) = groups.classic.get_mut(group_id) {
        group.prepare_rebalance(cx);
    } else if let Some(group) = groups.modern_mut(group_id) {
        group.revoke_all();
        groups.store(cx, group_id, None);
    }
    Ok(())
}

/// Empties the assignments of a classic group in a [`Disruption::Rebalance`], if a member has
/// rejoined with its partitions. Such a member is cooperative (KIP-429): it revokes only what its
/// new assignment lacks.
pub(super) fn withhold_partitions(
    cx: &mut Context<'_>,
    group: &Group,
    assignments: &mut BTreeMap<String, Bytes>,
) {
    let Some(revocation) = cx.observers.revocations.get_mut(&group.id) else { return };
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let members = group.members.values();
    let subscriptions =
        members.filter_map(|member| parse_subscription(&member.metadata(protocol)));
    let mut owned = subscriptions.flat_map(|subscription| subscription.owned_partitions);
    if owned.all(|topic| topic.partitions.is_empty()) {
        return;
    }
    if revocation.empty_generations.len() == EMPTY_GENERATIONS_MAX {
        let to = revocation.to;
        let why = "a member does not give up its partitions".to_owned();
        cx.observers.revocations.remove(&group.id);
        return cx.reply(to, GroupResponse::Refused(ErrorCode::IllegalGeneration, why));
    }
    revocation.empty_generations.push(group.generation);
    let nothing = ConsumerProtocolAssignment { assigned_partitions: Vec::new(), user_data: None };
    for assignment in assignments.values_mut() {
        *assignment = record_form::value(0, &nothing);
    }
}

/// Ends a generation with empty assignments. Members that have revoked partitions do that
/// themselves, by rejoining, but the group must not depend on them.
pub(super) fn end_empty_generation(cx: &mut Context<'_>, group: &mut Group) {
    let revocation = cx.observers.revocations.get(&group.id);
    let is_empty = revocation
        .is_some_and(|revocation| revocation.empty_generations.contains(&group.generation));
    if is_empty && matches!(group.state, GroupState::Stable { .. }) {
        cx.report_cause(&group.id, || "its members have revoked their partitions".to_owned());
        group.prepare_rebalance(cx);
    }
}
