//! The membership of share groups (KIP-932): ShareGroupHeartbeat and ShareGroupDescribe.
//!
//! Members share partitions, so none has to revoke any: each gets its target at once. A partition
//! is assigned only after a share coordinator has initialized its state.

mod assignor;
mod offsets;
mod records;
mod state;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::ids::TimestampMs;
use protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    ShareGroupMemberMetadataValue as Profile, share_group_describe_response as described,
};
use uuid::Uuid;

use super::modern::member::{JOIN_EPOCH, MemberPartition, PartitionSet, by_topic, sorted};
use super::modern::records::{EncodedValue, GroupRecordKey, check_size};
use super::modern::sessions::{HeartbeatSender, invalid_if};
use super::modern::topics::{TopicsByName, existing, follows_a_mirror, hash};
use super::modern::{GroupKind, GroupRefusal, MemberOf, ModernGroup, ModernState, Protocol};
use super::{
    ClientIdentity, Context, GroupDescription, GroupMachine, GroupResponse, Groups, ShareCommand,
};
use crate::machine::{Effects, RequestId, UnreadableRecord};
use state::TopicState;

pub(super) type ShareGroup = ModernGroup<Share>;

#[derive(Debug, Default)]
pub(super) struct Share {
    /// The topics in which the share coordinators may have state for this group.
    topics: BTreeMap<Uuid, TopicState>,
    /// Whether every subscribed partition was initialized when the topics were last checked.
    is_initialized: bool,
}

impl Protocol for Share {
    const KIND: GroupKind = GroupKind::Share;
    type Profile = Profile;
    type Item = MemberPartition;

    fn groups(all: &mut Groups) -> &mut BTreeMap<String, ShareGroup> {
        &mut all.share
    }

    fn client_id(profile: &Profile) -> &str {
        &profile.client_id
    }

    fn name_of(cx: &Context<'_>, (topic_id, index): &MemberPartition) -> (String, i32) {
        (cx.metadata.topic_name(*topic_id).unwrap_or_default(), *index)
    }

    fn is_exclusive(_: &MemberPartition) -> bool {
        false
    }

    fn state_override(&self) -> Option<ModernState> {
        Some(ModernState::Stable)
    }

    fn on_member_removed(group: &mut ShareGroup) {
        group.hashed_version = None;
        if group.is_empty() {
            group.on_assigned(TimestampMs(0));
        }
    }

    fn encode(group: &ShareGroup, key: &GroupRecordKey) -> Option<Bytes> {
        records::encode(group, key)
    }

    fn replay(
        group: &mut ShareGroup,
        key: GroupRecordKey,
        value: EncodedValue<'_>,
    ) -> Result<(), UnreadableRecord> {
        records::replay(group, key, value)
    }
}

impl GroupMachine {
    pub(super) fn describe_share_group(&mut self, now: TimestampMs, id: &str) -> GroupDescription {
        let (groups, cx) = self.split(now);
        let Some(group) = groups.share.get(id) else {
            let GroupRefusal(code, message) = groups.not_found(&cx, GroupKind::Share, id);
            return GroupDescription::Refused(code, message);
        };
        GroupDescription::Share(group.describe(&cx))
    }

    pub(super) fn on_share(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        group_id: &str,
        command: ShareCommand,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        if matches!(command, ShareCommand::AlterOffsets(_) | ShareCommand::CopyOffsets(_)) {
            groups.create_share_group(&cx, group_id);
        }
        let result = match (command, groups.share.get_mut(group_id)) {
            (ShareCommand::Heartbeat(request, client), _) => {
                groups.share_heartbeat(&mut cx, &request, client)
            }
            (_, None) => Err(groups.not_found(&cx, GroupKind::Share, group_id)),
            (ShareCommand::ListPartitions, Some(group)) => {
                cx.reply(to, group.partitions());
                return cx.out;
            }
            (ShareCommand::AlterOffsets(request), Some(group)) => {
                group.alter_offsets(&cx, request)
            }
            (ShareCommand::CopyOffsets(request), Some(group)) => group.copy_offsets(&cx, request),
            (ShareCommand::DeleteOffsets(topics), Some(group)) => {
                group.delete_offsets(&cx, &topics)
            }
            (ShareCommand::Initialized(request, confirmed), Some(group)) => {
                group.on_initialized(&request, &confirmed);
                Ok(GroupResponse::ShareStateRecorded)
            }
            (ShareCommand::Deleted(topics), Some(group)) => {
                let topics: BTreeSet<_> = topics.into_iter().collect();
                group.forget(|id, topic| topic.is_deleting && topics.contains(&id));
                Ok(GroupResponse::ShareStateRecorded)
            }
        };
        groups.respond(&mut cx, group_id, to, result);
        cx.out
    }
}

impl Groups {
    /// Creates a share group, unless the id is in use. No other kind of group can be converted
    /// into a share group.
    fn create_share_group(&mut self, cx: &Context<'_>, id: &str) {
        if !self.contains(id) && !cx.offsets.has_group(id) {
            self.insert(ShareGroup::new(id));
        }
    }

    fn share_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        request: &ShareGroupHeartbeatRequest,
        client: ClientIdentity,
    ) -> Result<GroupResponse, GroupRefusal> {
        let group_id = &request.group_id;
        let id = &request.member_id;
        let epoch = request.member_epoch;
        let client_id = &client.id.clone();
        let rack_id = request.rack_id.as_deref();
        let sender =
            HeartbeatSender { group_id, id, client_id, instance_id: None, rack_id, epoch };
        let names = request.subscribed_topic_names.as_deref();
        let lacks_topics = epoch == JOIN_EPOCH && names.is_none_or(<[String]>::is_empty);
        sender.validate()?;
        invalid_if(lacks_topics, "A member that joins must give SubscribedTopicNames.")?;
        let member = self.share.get(group_id).and_then(|group| group.members().get(id));
        let profile = updated_profile(member.map(|member| &member.profile), request, client)?;
        if epoch == JOIN_EPOCH {
            self.create_share_group(cx, group_id);
        }
        let Some(group) = self.share.get_mut(group_id) else {
            let has_moved =
                follows_a_mirror(cx, group_id, names.unwrap_or_default(), PartitionSet::new());
            return Err(self.refuse_unknown_group(cx, GroupKind::Share, sender, has_moved));
        };
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: epoch,
            ..Default::default()
        };
        if epoch < JOIN_EPOCH {
            group.leave(cx, sender)?;
            return Ok(GroupResponse::ShareHeartbeat(response, None));
        }
        let needs_assignment = group.on_heartbeat(cx, sender, profile)?;
        let progress = &group.members()[id].progress;
        response.member_epoch = progress.epoch;
        response.heartbeat_interval_ms = group.timing(cx).heartbeat_interval_ms;
        // A client repeats its subscription after any error, so send it the assignment again.
        response.assignment = (needs_assignment || names.is_some()).then(|| {
            let topics = by_topic(progress.assigned.keys());
            let topics =
                topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
            Assignment { topic_partitions: topics.collect() }
        });
        Ok(GroupResponse::ShareHeartbeat(response, group.initialize_missing(cx)))
    }
}

/// The sender's profile: fields that the request leaves out stay as they were.
fn updated_profile(
    known: Option<&Profile>,
    request: &ShareGroupHeartbeatRequest,
    client: ClientIdentity,
) -> Result<Profile, GroupRefusal> {
    let known_topics = known.map(|profile| &profile.subscribed_topic_names);
    let topics = request.subscribed_topic_names.as_ref().or(known_topics);
    let profile = Profile {
        rack_id: request.rack_id.clone().or_else(|| known?.rack_id.clone()),
        client_id: client.id,
        client_host: client.host,
        subscribed_topic_names: sorted(topics.cloned().unwrap_or_default()),
    };
    if known != Some(&profile) {
        check_size(&profile)?;
    }
    Ok(profile)
}

impl ShareGroup {
    /// Returns whether the member must be sent its assignment.
    fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        sender: HeartbeatSender<'_>,
        profile: Profile,
    ) -> Result<bool, GroupRefusal> {
        let id = sender.id;
        // No member owns a partition exclusively, so none revokes one or waits for one.
        let owned = PartitionSet::new();
        let is_held = |_: &MemberPartition| false;
        self.identify(cx, sender, Some(&owned))?;
        let known = self.members().get(id).map(|member| &member.profile.subscribed_topic_names);
        self.check_room(cx, known.is_none())?;
        let subscription_changed = known != Some(&profile.subscribed_topic_names);
        self.set_profile(id, profile);
        self.refresh(cx, subscription_changed);

        let member = &self.members()[id];
        let before = member.progress.clone();
        let mut target = member.target.clone();
        if self.epoch != self.assignment_epoch {
            // The target is outdated, and may have topics that the member no longer subscribes to.
            target.retain(|(topic_id, _)| {
                let topic = self.protocol.topics.get(topic_id);
                topic.is_some_and(|topic| subscribes(member, &topic.name))
            });
        }
        if let Some(next) = before.advance(self.assignment_epoch, &target, Some(&owned), is_held) {
            self.step(cx, id, next);
        }
        Ok(self.end_heartbeat(cx, id, sender.epoch, &before))
    }

    /// The existing topics that any member subscribes to.
    fn topics(&self, cx: &Context<'_>) -> TopicsByName<'_> {
        let mut names = BTreeSet::new();
        names.extend(
            self.members().values().flat_map(|member| &member.profile.subscribed_topic_names),
        );
        existing(cx, names)
    }

    /// Raises the group epoch if `is_outdated` is set or the partitions have changed. Then
    /// computes the target assignment if that is due.
    fn refresh(&mut self, cx: &mut Context<'_>, mut is_outdated: bool) {
        if self.must_check_topics(cx) || is_outdated {
            let topics = self.topics(cx);
            let mut ready = PartitionSet::new();
            ready.extend(topics.values().flat_map(|(id, _)| self.initialized(*id)));
            let mut assigned = PartitionSet::new();
            assigned.extend(self.members().values().flat_map(|member| &member.target));
            is_outdated |= self.epoch == self.assignment_epoch && ready != assigned;
            is_outdated |= self.set_hash(hash(&topics));
            self.protocol.is_initialized = false;
        }
        if is_outdated {
            self.on_outdated(cx);
        }
        if self.is_assignment_due(cx) {
            self.assign(cx);
        }
    }

    /// Computes the target assignment. Topics with the same subscribers form a pool, whose
    /// partitions are balanced together.
    fn assign(&mut self, cx: &Context<'_>) {
        let ids: Vec<_> = self.members().keys().cloned().collect();
        let members: Vec<_> = self.members().values().collect();
        // The key of a pool is the indexes of its subscribers in `members`.
        let mut pools: BTreeMap<Vec<usize>, Vec<MemberPartition>> = BTreeMap::new();
        for (name, (id, _)) in self.topics(cx) {
            let subscribers = (0..members.len()).filter(|index| subscribes(members[*index], name));
            pools.entry(subscribers.collect()).or_default().extend(self.initialized(id));
        }
        let mut targets = vec![PartitionSet::new(); members.len()];
        for (subscribers, partitions) in pools {
            let previous: Vec<_> =
                subscribers.iter().map(|index| &members[*index].target).collect();
            let assignments = assignor::assign(&partitions, &previous);
            for (index, assigned) in subscribers.iter().zip(assignments) {
                targets[*index].extend(assigned);
            }
        }
        for (id, target) in ids.iter().zip(targets) {
            self.set_target(id, target);
        }
        self.on_assigned(cx.now);
    }

    fn describe(&self, cx: &Context<'_>) -> described::DescribedGroup {
        let members = self.members().iter().map(|(id, member)| {
            let topics = by_topic(member.progress.assigned.keys());
            let topics = topics.filter_map(|(topic_id, partitions)| {
                let topic_name = cx.metadata.topic_name(topic_id)?;
                Some(described::TopicPartitions { topic_id, topic_name, partitions })
            });
            let Profile { rack_id, client_id, client_host, subscribed_topic_names } =
                member.profile.clone();
            described::Member {
                member_id: id.clone(),
                rack_id,
                member_epoch: member.progress.epoch,
                client_id,
                client_host,
                subscribed_topic_names,
                assignment: described::Assignment { topic_partitions: topics.collect() },
            }
        });
        described::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().name().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: assignor::NAME.to_owned(),
            members: members.collect(),
            ..Default::default()
        }
    }
}

fn subscribes(member: &MemberOf<Share>, topic: &String) -> bool {
    member.profile.subscribed_topic_names.binary_search(topic).is_ok()
}
