//! ConsumerGroupHeartbeat, versions 0 and 1: how members join a consumer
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
use super::member::{ConsumerMember, Profile, blank_profile};
use super::{ConsumerLimits, records};
use crate::groups::commands::ConsumerHeartbeat;
use crate::groups::modern::journal::PendingReply;
use crate::groups::modern::member::{
    JOIN_EPOCH, LEAVE_EPOCH, MemberProgress, PartitionSet, SAME_TIMEOUT, by_topic, of_topic,
    sorted,
};
use crate::groups::modern::records::check_size;
use crate::groups::modern::sessions::{HeartbeatSender, invalid_if};
use crate::groups::modern::topics::follows_a_mirror;
use crate::groups::modern::{GroupKind, GroupRefusal};
use crate::groups::{Context, GroupMachine, GroupResponse, Groups};
use crate::machine::{Effects, RequestId};

impl ConsumerHeartbeat {
    fn sender(&self) -> HeartbeatSender<'_> {
        let request = &self.request;
        HeartbeatSender {
            group_id: &request.group_id,
            id: &request.member_id,
            client_id: &self.client.id,
            instance_id: request.instance_id.as_deref(),
            rack_id: request.rack_id.as_deref(),
            epoch: request.member_epoch,
        }
    }

    /// Checks what does not depend on the group.
    fn validate(&self, limits: &ConsumerLimits) -> Result<(), GroupRefusal> {
        let request = &self.request;
        let is_join = request.member_epoch == JOIN_EPOCH;
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        self.sender().validate()?;
        invalid_if(
            is_join && request.rebalance_timeout_ms == SAME_TIMEOUT,
            "A member that joins must give its RebalanceTimeoutMs.",
        )?;
        invalid_if(
            is_join && request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty()),
            "A member that joins must give an empty list of TopicPartitions.",
        )?;
        invalid_if(
            is_join && !has_subscription,
            "A member that joins must give SubscribedTopicNames or SubscribedTopicRegex.",
        )?;
        match &request.server_assignor {
            Some(wish) if !limits.assignors.iter().any(|assignor| assignor.name() == wish) => {
                let names: Vec<_> =
                    limits.assignors.iter().map(|assignor| assignor.name()).collect();
                let names = names.join(", ");
                let message = format!(
                    "ServerAssignor {wish} is not supported. Supported assignors: {names}."
                );
                Err(GroupRefusal(ErrorCode::UnsupportedAssignor, message))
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
    fn profile(&self, known: Option<&ConsumerMember>) -> Profile {
        let request = self.request.clone();
        let old = known.map_or_else(blank_profile, |member| member.profile.clone());
        let names = request.subscribed_topic_names.map(sorted);
        let timeout =
            Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != SAME_TIMEOUT);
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
    fn owned(&self) -> Option<PartitionSet> {
        let topics = self.request.topic_partitions.as_ref()?;
        Some(topics.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect())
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

impl GroupRefusal {
    pub(in crate::groups) fn into_heartbeat_response(self) -> GroupResponse {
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
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupRefusal> {
        let request = &heartbeat.request;
        if request.member_epoch == JOIN_EPOCH && !self.consumer.contains_key(&request.group_id) {
            self.create_consumer_group(cx, &heartbeat)?;
        }
        let Some(group) = self.consumer.get_mut(&request.group_id) else {
            let names = request.subscribed_topic_names.as_deref().unwrap_or_default();
            let owned = heartbeat.owned().unwrap_or_default();
            let has_moved = follows_a_mirror(cx, &request.group_id, names, owned);
            return Err(self.refuse_unknown_group(
                cx,
                GroupKind::Consumer,
                heartbeat.sender(),
                has_moved,
            ));
        };
        if request.member_epoch >= JOIN_EPOCH {
            return group.on_heartbeat(cx, heartbeat);
        }
        let id = &request.member_id;
        group.leave(cx, heartbeat.sender())?;
        if request.member_epoch == LEAVE_EPOCH {
            self.downgrade_if_all_classic(cx, &request.group_id);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }
}

impl ConsumerGroup {
    /// The sender's profile, if the group has room for it and its records are small enough.
    pub(super) fn admit(
        &self,
        cx: &Context<'_>,
        heartbeat: &ConsumerHeartbeat,
    ) -> Result<Profile, GroupRefusal> {
        let request = &heartbeat.request;
        let known = self.predecessor(&request.member_id, request.instance_id.as_deref());
        let profile = heartbeat.profile(known);
        if known.is_none_or(|known| known.profile != profile) {
            check_size(&profile)?;
        }
        if let Some(matches) = &heartbeat.matches {
            records::check_matches(matches)?;
        }
        self.check_room(cx, request.member_epoch == JOIN_EPOCH && known.is_none())?;
        Ok(profile)
    }

    fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupRefusal> {
        let request = &heartbeat.request;
        let owned = heartbeat.owned();
        let id = request.member_id.as_str();
        let profile = self.admit(cx, &heartbeat)?;
        self.identify(cx, heartbeat.sender(), owned.as_ref())?;
        let is_full = heartbeat.is_full();
        let regex = profile.subscribed_topic_regex.as_ref();
        let matches = heartbeat.matches.filter(|matches| Some(&matches.regex) == regex);
        let mut is_outdated = self.update_member(cx, id, profile);
        is_outdated |= matches.is_some_and(|matches| self.resolve(cx, matches));
        self.refresh(cx, is_outdated);

        let before = self.members()[id].progress.clone();
        self.reconcile(cx, id, owned.as_ref());
        let needs_assignment = self.end_heartbeat(cx, id, request.member_epoch, &before);
        let progress = &self.members()[id].progress;
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.to_owned()),
            member_epoch: progress.epoch,
            heartbeat_interval_ms: self.timing(cx).heartbeat_interval_ms,
            assignment: (is_full || needs_assignment).then(|| assignment(progress)),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }
}

fn assignment(progress: &MemberProgress) -> Assignment {
    let topics = by_topic(progress.assigned.keys());
    let topics = topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
    Assignment { topic_partitions: topics.collect() }
}
