//! ConsumerGroupHeartbeat, versions 0 and 1, and member timeouts: how members join a consumer
//! group, stay in it and leave it.
//!
//! From version 1 on a member chooses its id (KIP-1082), and may subscribe by regular expression.
//!
//! As in Kafka, a heartbeat with all fields can be repeated and gets the same response. Clients
//! send one after every error. One that leaves fields out looks like the next regular heartbeat.

use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;
use protocol::messages::ConsumerGroupHeartbeatResponse;
use protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};

use super::group::ConsumerGroup;
use super::journal::PendingReply;
use super::member::{
    AWAY_EPOCH, Member, Partitions, Profile, Progress, by_topic, of_topic, sorted,
};
use super::{ConsumerLimits, Refusal, records};
use crate::groups::commands::ConsumerHeartbeat;
use crate::groups::mirrored::partition_id;
use crate::groups::{Context, GroupMachine, GroupResponse, Groups};
use crate::machine::{Effects, RequestId};

/// The epoch with which a member joins.
const JOIN_EPOCH: i32 = 0;

/// The epoch with which a member leaves.
const LEAVE_EPOCH: i32 = -1;

/// The rebalance timeout in a request that does not change it.
const SAME_TIMEOUT: i32 = -1;

impl ConsumerHeartbeat {
    /// Checks what does not depend on the group.
    fn validate(&self, limits: &ConsumerLimits) -> Result<(), Refusal> {
        let request = &self.request;
        let is_blank = |text: &String| text.trim().is_empty();
        let (epoch, is_join) = (request.member_epoch, request.member_epoch == JOIN_EPOCH);
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let faults = [
            (is_blank(&request.member_id), "MemberId can't be empty."),
            (is_blank(&request.group_id), "GroupId can't be empty."),
            (request.instance_id.as_ref().is_some_and(is_blank), "InstanceId can't be empty."),
            (request.rack_id.as_ref().is_some_and(is_blank), "RackId can't be empty."),
            (epoch < AWAY_EPOCH, "MemberEpoch is invalid."),
            (epoch == AWAY_EPOCH && request.instance_id.is_none(), "InstanceId can't be null."),
            (
                is_join && request.rebalance_timeout_ms == SAME_TIMEOUT,
                "A member that joins must give its RebalanceTimeoutMs.",
            ),
            (
                is_join && request.topic_partitions.as_ref().is_none_or(|it| !it.is_empty()),
                "A member that joins must give an empty list of TopicPartitions.",
            ),
            (
                is_join && !has_subscription,
                "A member that joins must give SubscribedTopicNames or SubscribedTopicRegex.",
            ),
        ];
        if let Some((_, message)) = faults.into_iter().find(|(applies, _)| *applies) {
            return Err(Refusal(ErrorCode::InvalidRequest, message.to_owned()));
        }
        let names = || limits.assignors.iter().map(|assignor| assignor.name());
        match &request.server_assignor {
            Some(wish) if !names().any(|name| name == wish) => {
                let names = names().collect::<Vec<_>>().join(", ");
                let message = format!(
                    "ServerAssignor {wish} is not supported. Supported assignors: {names}."
                );
                Err(Refusal(ErrorCode::UnsupportedAssignor, message))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The sender's regular expression, if its topics must be looked up first.
    fn unresolved(&self, cx: &Context<'_>, group: Option<&ConsumerGroup>) -> Option<String> {
        let request = &self.request;
        if self.matches.is_some() || request.member_epoch < JOIN_EPOCH {
            return None;
        }
        let regex = request.subscribed_topic_regex.as_ref().or_else(|| {
            let member = group?.predecessor(&request.member_id, request.instance_id.as_deref())?;
            member.profile.subscribed_topic_regex.as_ref()
        })?;
        let is_due = !regex.is_empty() && group.is_none_or(|group| group.must_resolve(cx, regex));
        is_due.then(|| regex.clone())
    }

    /// The sender's profile: fields that the request leaves out stay as they were.
    fn profile(&self, known: Option<&Member>) -> Profile {
        let request = self.request.clone();
        let old = known.map_or_else(|| Member::default().profile, |it| it.profile.clone());
        let names = request.subscribed_topic_names.map(sorted);
        let timeout = Some(request.rebalance_timeout_ms).filter(|it| *it != SAME_TIMEOUT);
        Profile {
            instance_id: request.instance_id.or(old.instance_id),
            rack_id: request.rack_id.or(old.rack_id),
            client_id: self.client.id.clone(),
            client_host: self.client.host.clone(),
            subscribed_topic_names: names.unwrap_or(old.subscribed_topic_names),
            subscribed_topic_regex: request.subscribed_topic_regex.or(old.subscribed_topic_regex),
            rebalance_timeout_ms: timeout.unwrap_or(old.rebalance_timeout_ms),
            server_assignor: request.server_assignor.or(old.server_assignor),
            classic_member_metadata: None,
        }
    }

    /// The partitions that the sender reports as its own.
    fn owned(&self) -> Option<Partitions> {
        let topics = self.request.topic_partitions.as_ref()?;
        Some(topics.iter().flat_map(|it| of_topic(it.topic_id, &it.partitions)).collect())
    }

    /// Whether the sender may have joined at a mirror's source: it owns or subscribes to a
    /// partition that has been mirrored, or its group has an offset in one.
    fn follows_a_mirror(&self, cx: &Context<'_>) -> bool {
        let offsets = cx.offsets.of(&self.request.group_id);
        let committed = offsets.map(|((_, index), offset)| (offset.topic_id, *index));
        let names = self.request.subscribed_topic_names.iter().flatten();
        let subscribed = names.filter_map(|name| Some((cx.metadata.topic(name)?.0, 0)));
        committed.chain(subscribed).chain(self.owned().unwrap_or_default()).any(
            |(topic_id, index)| {
                cx.mirrored.last_mirrored(partition_id(topic_id, index), cx.now)
                    != TimestampMs::NONE
            },
        )
    }

    /// A client sends every field when it joins, and after any error.
    fn is_full(&self) -> bool {
        let request = &self.request;
        request.rebalance_timeout_ms != SAME_TIMEOUT
            && request.topic_partitions.is_some()
            && (request.subscribed_topic_names.is_some()
                || request.subscribed_topic_regex.is_some())
    }
}

impl Refusal {
    pub(super) fn into_heartbeat_response(self) -> GroupResponse {
        GroupResponse::ConsumerHeartbeat(ConsumerGroupHeartbeatResponse {
            error_code: self.0.code(),
            error_message: Some(self.1),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }
}

impl GroupMachine {
    pub(in crate::groups) fn on_consumer_heartbeat(
        &mut self,
        now: TimestampMs,
        to: RequestId,
        mut heartbeat: ConsumerHeartbeat,
    ) -> Effects<Self> {
        let (groups, mut cx) = self.split(now);
        if let Some(id) = heartbeat.fresh_id
            && heartbeat.request.member_id.is_empty()
            && heartbeat.request.member_epoch == JOIN_EPOCH
        {
            heartbeat.request.member_id = id.to_string();
        }
        let group_id = heartbeat.request.group_id.clone();
        if let Err(refusal) = heartbeat.validate(&cx.config.consumer) {
            cx.reply(to, refusal.into_heartbeat_response());
        } else if let Some(regex) = heartbeat.unresolved(&cx, groups.consumer.get(&group_id)) {
            cx.reply(to, GroupResponse::ResolveRegex(regex));
        } else {
            match groups.heartbeat(&mut cx, heartbeat) {
                Ok(done) => {
                    groups.store(&mut cx, &group_id, Some((to, PendingReply::Heartbeat(done))))
                }
                Err(refusal) => {
                    cx.reply(to, refusal.into_heartbeat_response());
                    groups.store(&mut cx, &group_id, None);
                }
            }
        }
        cx.out
    }
}

impl Groups {
    fn heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
        let request = &heartbeat.request;
        if request.member_epoch == JOIN_EPOCH && !self.consumer.contains_key(&request.group_id) {
            self.create_consumer_group(cx, &heartbeat)?;
        }
        let Some(group) = self.consumer.get_mut(&request.group_id) else {
            // Clients give up on GROUP_ID_NOT_FOUND, but rejoin after this.
            if self.has_evicted
                || (request.member_epoch > JOIN_EPOCH && heartbeat.follows_a_mirror(cx))
            {
                let (id, group_id) = (&request.member_id, &request.group_id);
                let message = format!("Member {id} must join group {group_id} in this cluster.");
                return Err(Refusal(ErrorCode::UnknownMemberId, message));
            }
            return Err(self.not_a_consumer_group(cx, &request.group_id));
        };
        if request.member_epoch >= JOIN_EPOCH {
            return group.on_heartbeat(cx, heartbeat);
        }
        let id = &request.member_id;
        let member = group.member(id, request.instance_id.as_deref())?;
        if request.member_epoch == LEAVE_EPOCH {
            group.remove_member(cx, id);
            self.downgrade_if_all_classic(cx, &request.group_id);
        } else {
            // Its partitions wait for it until its session ends.
            group.set_progress(id, member.progress.inherited(AWAY_EPOCH));
            group.set_duty(cx, id, None);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    pub(super) fn not_a_consumer_group(&self, cx: &Context<'_>, group_id: &str) -> Refusal {
        let exists = self.contains(group_id) || cx.offsets.has_group(group_id);
        let fault = if exists { "is not a consumer group" } else { "not found" };
        Refusal(ErrorCode::GroupIdNotFound, format!("Group {group_id} {fault}."))
    }

    /// Removes a member of a consumer group whose session has ended.
    pub(in crate::groups) fn expel(&mut self, cx: &mut Context<'_>, group_id: &str, id: &str) {
        if let Some(group) = self.consumer.get_mut(group_id)
            && group.members().contains_key(id)
        {
            group.remove_member(cx, id);
            self.downgrade_if_all_classic(cx, group_id);
            self.store(cx, group_id, None);
        }
    }

    pub(in crate::groups) fn on_rebalance_timeout(
        &mut self,
        cx: &mut Context<'_>,
        group_id: &str,
        id: &str,
    ) {
        if self.consumer.get(group_id).is_some_and(|group| group.duties.contains_key(id)) {
            self.expel(cx, group_id, id);
        }
    }
}

impl ConsumerGroup {
    /// The member that a request continues: for a static member, the one with its instance id.
    pub(super) fn predecessor(&self, id: &str, instance_id: Option<&str>) -> Option<&Member> {
        self.members().get(self.static_member(instance_id).map_or(id, String::as_str))
    }

    pub(super) fn check_room(&self, cx: &Context<'_>, is_new: bool) -> Result<(), Refusal> {
        let max = cx.config.consumer.group_size_max;
        if is_new && self.members().len() >= max {
            let message =
                format!("The consumer group has reached its maximum capacity of {max} members.");
            return Err(Refusal(ErrorCode::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// The sender's profile, if the group has room for it and its records are small enough.
    pub(super) fn admit(
        &self,
        cx: &Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<Profile, Refusal> {
        let request = &heartbeat.request;
        let known = self.predecessor(&request.member_id, request.instance_id.as_deref());
        let profile = heartbeat.profile(known);
        if known.is_none_or(|known| known.profile != profile) {
            records::check_size(&profile)?;
        }
        heartbeat.matches.iter().try_for_each(records::check_matches)?;
        self.check_room(cx, request.member_epoch == JOIN_EPOCH && known.is_none())?;
        Ok(profile)
    }

    fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
        let (request, owned) = (&heartbeat.request, heartbeat.owned());
        let (id, instance_id) = (request.member_id.as_str(), request.instance_id.as_deref());
        let profile = self.admit(cx, &heartbeat)?;
        if request.member_epoch == JOIN_EPOCH {
            self.take_over(cx, id, instance_id)?;
        } else {
            let member = self.member(id, instance_id)?;
            check_epoch(&member.progress, request.member_epoch, owned.as_ref())?;
        }
        let is_full = heartbeat.is_full();
        let regex = profile.subscribed_topic_regex.as_ref();
        let matches = heartbeat.matches.filter(|matches| Some(&matches.regex) == regex);
        let mut is_outdated = self.update_member(cx, id, profile);
        is_outdated |= matches.is_some_and(|matches| self.resolve(cx, matches));
        self.refresh(cx, is_outdated);

        let before = self.members()[id].progress.clone();
        self.reconcile(cx, id, owned.as_ref());
        let mut progress = self.members()[id].progress.clone();
        if request.member_epoch != JOIN_EPOCH && progress.epoch != before.epoch {
            // The member may miss several responses in a row.
            progress.previous_epoch = request.member_epoch;
            self.set_progress(id, progress.clone());
        }
        self.touch(cx, id);
        let is_news = request.member_epoch != before.epoch
            || !before.assigned.keys().eq(progress.assigned.keys());
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.to_owned()),
            member_epoch: progress.epoch,
            heartbeat_interval_ms: cx.metadata.timing(&self.id).heartbeat_interval_ms,
            assignment: (is_full || is_news).then(|| assignment(&progress)),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// A static member that joins takes the place of the one that left with its instance id.
    fn take_over(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(old_id) = self.static_member(instance_id).cloned() else { return Ok(()) };
        let old = &self.members()[&old_id];
        // A classic member does not announce that it leaves.
        if old.progress.epoch == AWAY_EPOCH || old.classic().is_some() {
            self.replace_member(cx, &old_id, id);
        } else if old_id != id {
            let message = format!("Member {old_id} has this instance id, and has not left.");
            return Err(Refusal(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(())
    }
}

/// A member that missed the response with its new epoch may continue, if it has no partition that
/// could be another's by now.
fn check_epoch(known: &Progress, epoch: i32, owned: Option<&Partitions>) -> Result<(), Refusal> {
    let is_held = |partition| known.assignment_epoch(partition).is_some();
    let has_missed_response = epoch == known.previous_epoch
        && owned.is_some_and(|partitions| partitions.iter().all(is_held));
    if epoch == known.epoch || has_missed_response {
        return Ok(());
    }
    let message = format!(
        "The member's epoch is {}, not {epoch}. It must give up its partitions and rejoin.",
        known.epoch
    );
    Err(Refusal(ErrorCode::FencedMemberEpoch, message))
}

fn assignment(progress: &Progress) -> Assignment {
    let topics = by_topic(progress.assigned.keys());
    let topics = topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
    Assignment { topic_partitions: topics.collect() }
}
