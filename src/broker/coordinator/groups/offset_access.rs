//! How a group's membership affects its offsets: who may commit, and which offsets are in use. The
//! code for offsets learns about members only from here.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use uuid::Uuid;

use super::commands::Committer;
use super::consumer::ConsumerGroup;
use super::consumer_protocol::{PROTOCOL_TYPE, parse_subscription};
use super::group::{Group, GroupState};
use super::{Context, Groups};
use crate::record_form::KEY_STRING_BYTES_MAX;

/// The first version of OffsetCommit in which a missing group is GROUP_ID_NOT_FOUND (KIP-848).
const GROUP_NOT_FOUND_VERSION: i16 = 9;

/// The topics that a group's members read.
pub(super) enum Subscriptions {
    Topics(BTreeSet<String>),
    /// A member's metadata is not readable, so it may read any topic.
    Unknown,
}

impl Subscriptions {
    fn of(groups: &Groups, id: &str) -> Subscriptions {
        let topics = groups.consumer.get(id).map(ConsumerGroup::subscribed_topics);
        let topics = topics.or_else(|| Some(groups.streams.get(id)?.subscribed_topics()));
        Subscriptions::Topics(topics.into_iter().flatten().cloned().collect())
    }

    pub(super) fn contain(&self, topic: &str) -> bool {
        match self {
            Subscriptions::Topics(topics) => topics.contains(topic),
            Subscriptions::Unknown => true,
        }
    }
}

/// Which offsets of a group can expire.
pub(super) struct Retention {
    /// When the group lost its last member; without it, each offset counts from its commit.
    pub emptied: Option<TimestampMs>,
    /// The offsets of these topics stay.
    pub subscriptions: Subscriptions,
}

impl Groups {
    /// Whether the sender may commit offsets for these partitions, each with its topic's id. An
    /// accepted commit of a classic member counts as a heartbeat.
    pub(super) fn check_commit(
        &self,
        cx: &mut Context<'_>,
        committer: &Committer<'_>,
        partitions: impl Iterator<Item = (Uuid, i32)>,
    ) -> Result<(), ErrorCode> {
        if committer.group_id.len() > KEY_STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        // Kafka's Java client commits without an epoch once it has lost its partitions. An empty
        // group accepts that like a tool's commit, which would undo a test's redelivery.
        let is_former_member = committer.generation < 0 && !committer.member_id.is_empty();
        if is_former_member && cx.observers.rewound.contains(committer.group_id) {
            return Err(ErrorCode::UnknownMemberId);
        }
        if let Some(group) = self.consumer.get(committer.group_id) {
            return group.check_commit(committer, partitions);
        }
        if let Some(group) = self.streams.get(committer.group_id) {
            return group.check_commit(committer, group.tasks_of(cx, partitions));
        }
        self.check_has_offsets(committer.group_id)?;
        match self.classic.get(committer.group_id) {
            Some(group) => {
                group.check_commit(committer)?;
                if committer.generation >= 0 && !committer.is_transactional {
                    group.touch(cx, committer.member_id);
                }
                Ok(())
            }
            // A consumer that assigns its own partitions needs no group.
            None if committer.generation < 0 => Ok(()),
            None if cx.knows(self, committer.group_id, &cx.pending_places(committer.group_id)) => {
                Err(ErrorCode::UnknownMemberId)
            }
            None if self.has_evicted || self.aborted.contains(committer.group_id) => {
                Err(ErrorCode::UnknownMemberId)
            }
            None if committer.api_version >= GROUP_NOT_FOUND_VERSION => {
                Err(ErrorCode::GroupIdNotFound)
            }
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// A share group has no committed offsets, and never expires.
    fn check_has_offsets(&self, group_id: &str) -> Result<(), ErrorCode> {
        if self.share.contains_key(group_id) { Err(ErrorCode::GroupIdNotFound) } else { Ok(()) }
    }

    /// Whether the sender may fetch the group's offsets. Classic groups allow everybody.
    pub(super) fn check_fetch(&self, request: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        if let Some(group) = self.streams.get(&request.group_id) {
            return group.check_fetch(request.member_id.as_deref(), request.member_epoch);
        }
        let Some(group) = self.consumer.get(&request.group_id) else { return Ok(()) };
        group.check_fetch(request.member_id.as_deref(), request.member_epoch)
    }

    /// The topics whose offsets may not be deleted.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if the group has members that are not consumers.
    pub(super) fn subscriptions(&self, group_id: &str) -> Result<Subscriptions, ErrorCode> {
        self.check_has_offsets(group_id)?;
        match self.classic.get(group_id) {
            Some(group) if group.state != GroupState::Empty && !group.has_consumers() => {
                Err(ErrorCode::NonEmptyGroup)
            }
            Some(group) => Ok(group.subscriptions()),
            None => Ok(Subscriptions::of(self, group_id)),
        }
    }

    /// `None` while no offset of the group can expire.
    pub(super) fn retention(&self, group_id: &str) -> Option<Retention> {
        self.check_has_offsets(group_id).ok()?;
        let group = self.classic.get(group_id).filter(|group| group.protocol_type.is_some());
        let Some(group) = group else {
            let subscriptions = Subscriptions::of(self, group_id);
            return Some(Retention { emptied: None, subscriptions });
        };
        let emptied = match group.state {
            GroupState::Empty => Some(group.state_since),
            GroupState::Stable { .. } if group.has_consumers() => None,
            GroupState::Stable { .. }
            | GroupState::PreparingRebalance { .. }
            | GroupState::CompletingRebalance { .. } => return None,
        };
        Some(Retention { emptied, subscriptions: group.subscriptions() })
    }
}

impl Group {
    fn check_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let &Committer { member_id, instance_id, generation, is_transactional, .. } = committer;
        if generation < 0 && self.state == GroupState::Empty {
            return Ok(());
        }
        if generation < 0 && member_id.is_empty() && instance_id.is_none() {
            // While a group has members, only they may commit. Older producers name no member.
            return if is_transactional { Ok(()) } else { Err(ErrorCode::UnknownMemberId) };
        }
        self.check_generation(member_id, instance_id, generation)?;
        // The new assignment is unknown, so the partition may belong to another member now.
        if !is_transactional && matches!(self.state, GroupState::CompletingRebalance { .. }) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(PROTOCOL_TYPE)
    }

    fn subscriptions(&self) -> Subscriptions {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            match parse_subscription(&member.metadata(protocol)) {
                Some(subscription) => topics.extend(subscription.topics),
                None => return Subscriptions::Unknown,
            }
        }
        Subscriptions::Topics(topics)
    }
}
