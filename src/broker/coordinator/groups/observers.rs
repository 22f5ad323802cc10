//! Reports the causes and results of rebalances: to the journal, and to a test that waits for a
//! rebalance that it has caused.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::ConsumerProtocolAssignment;

use super::consumer_protocol::{PROTOCOL_TYPE, parse};
use super::group::{ClassicMember, Group};
use super::{Context, GroupResponse};
use crate::events::{CoordinatorEvent, Events, MemberAssignment};
use crate::machine::RequestId;

/// Of one classic member, whose assignment no broker checks.
const REPORTED_PARTITIONS_MAX: usize = 1000;

/// The observers of rebalances. Not stored, so a new coordinator starts without any.
#[derive(Debug, Default)]
pub(super) struct Observers {
    pub events: Events,
    /// By group id.
    pub revocations: BTreeMap<String, Revocation>,
    /// The groups that have had no members since a test has lowered their offsets.
    pub rewound: BTreeSet<String>,
}

/// A [`Disruption::Rebalance`](super::Disruption::Rebalance) in progress.
#[derive(Debug)]
pub(super) struct Revocation {
    pub to: RequestId,
    /// The generations of a classic group in which no member got a partition.
    pub empty_generations: Vec<i32>,
}

impl Context<'_> {
    /// Whether anybody wants to know the result of this group's rebalance.
    pub(super) fn is_observed(&self, group_id: &str) -> bool {
        self.observers.events.is_enabled() || self.observers.revocations.contains_key(group_id)
    }

    /// Reports why a group rebalances. Only the first cause counts for each request or timer, so
    /// general code can give a cause in case its caller has not given a more exact one.
    pub(super) fn report_cause(&mut self, group_id: &str, cause: impl FnOnce() -> String) {
        if !self.has_reported_cause {
            self.has_reported_cause = true;
            self.observers.events.add(|| CoordinatorEvent::RebalanceCause {
                group_id: group_id.to_owned(),
                cause: cause(),
            });
        }
    }

    /// Reports that a group is stable or empty.
    pub(super) fn report_result(
        &mut self,
        group_id: &str,
        generation: i32,
        members: Vec<MemberAssignment>,
    ) {
        if !members.is_empty() {
            self.observers.rewound.remove(group_id);
        }
        let revocations = &mut self.observers.revocations;
        let is_over = |waiting: &Revocation| !waiting.empty_generations.contains(&generation);
        if revocations.get(group_id).is_some_and(is_over)
            && let Some(Revocation { to, .. }) = revocations.remove(group_id)
        {
            let response = if members.is_empty() {
                let why = "all its members have left instead of rejoining";
                GroupResponse::Refused(ErrorCode::UnknownMemberId, why.to_owned())
            } else {
                GroupResponse::Disrupted(
                    members.iter().map(|member| member.client_id.clone()).collect(),
                )
            };
            self.reply(to, response);
        }
        self.observers.events.add(|| CoordinatorEvent::RebalanceResult {
            group_id: group_id.to_owned(),
            generation,
            members,
        });
    }
}

/// Reports that a classic group is stable or empty.
pub(super) fn report_generation(cx: &mut Context<'_>, group: &Group) {
    if !cx.is_observed(&group.id) {
        return;
    }
    let members = group.members.values().map(|member| assignment_of(cx, group, member)).collect();
    cx.report_result(&group.id, group.generation, members);
}

fn assignment_of(cx: &Context<'_>, group: &Group, member: &ClassicMember) -> MemberAssignment {
    let has_consumers = group.protocol_type.as_deref() == Some(PROTOCOL_TYPE);
    let assignment = parse::<ConsumerProtocolAssignment>(&member.assignment);
    let topics = assignment.filter(|_| has_consumers).unwrap_or_default().assigned_partitions;
    // The name of an unknown topic can have any length.
    let known = topics.iter().filter(|topic| cx.metadata.topic(&topic.topic).is_some());
    let items =
        known.flat_map(|owned| owned.partitions.iter().map(|index| (owned.topic.clone(), *index)));
    let mut items: Vec<_> = items.take(REPORTED_PARTITIONS_MAX).collect();
    items.sort();
    MemberAssignment { client_id: member.client_id.clone(), items }
}
