//! The features that only consumer groups have: regular expressions, and classic members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::ids::TimestampMs;

use super::member::{ConsumerMember, Profile, regex_of};
use super::records;
use crate::groups::modern::member::{MemberPartition, PartitionSet, by_topic, of_topic};
use crate::groups::modern::records::{EncodedValue, GroupRecordKey};
use crate::groups::modern::{GroupKind, ModernGroup, Protocol};
use crate::groups::{Context, Groups};
use crate::machine::UnreadableRecord;

pub(in crate::groups) type ConsumerGroup = ModernGroup<Consumer>;

#[derive(Debug, Default)]
pub(in crate::groups) struct Consumer {
    pub(super) regexes: BTreeMap<String, Resolution>,
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resolution {
    pub topics: BTreeSet<String>,
    /// The version of the metadata in which they were looked up.
    pub version: i64,
    pub timestamp: TimestampMs,
}

impl Protocol for Consumer {
    const KIND: GroupKind = GroupKind::Consumer;
    type Profile = Profile;
    type Item = MemberPartition;

    fn groups(all: &mut Groups) -> &mut BTreeMap<String, ConsumerGroup> {
        &mut all.consumer
    }

    fn client_id(profile: &Profile) -> &str {
        &profile.client_id
    }

    fn name_of(cx: &Context<'_>, (topic_id, index): &MemberPartition) -> (String, i32) {
        (cx.metadata.topic_name(*topic_id).unwrap_or_default(), *index)
    }

    fn is_exclusive(_: &MemberPartition) -> bool {
        true
    }

    fn instance_id(profile: &Profile) -> Option<&String> {
        profile.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(profile: &Profile) -> i32 {
        profile.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(profile: &Profile) -> Option<i32> {
        Some(profile.classic_member_metadata.as_ref()?.session_timeout_ms)
    }

    fn on_member_removed(group: &mut ConsumerGroup) {
        group.on_subscriptions_changed();
    }

    fn keys(&self) -> Vec<GroupRecordKey> {
        self.regexes.keys().cloned().map(GroupRecordKey::Regex).collect()
    }

    fn encode(group: &ConsumerGroup, key: &GroupRecordKey) -> Option<Bytes> {
        records::encode(group, key)
    }

    fn replay(
        group: &mut ConsumerGroup,
        key: GroupRecordKey,
        value: EncodedValue<'_>,
    ) -> Result<(), UnreadableRecord> {
        records::replay(group, key, value)
    }

    fn replay_tombstone(&mut self, key: &GroupRecordKey) {
        if let GroupRecordKey::Regex(regex) = key {
            self.regexes.remove(regex);
        }
    }
}

impl ConsumerGroup {
    /// The names that a member subscribes to, directly or by its regular expression.
    pub(super) fn topics_of<'a>(
        &'a self,
        profile: &'a Profile,
    ) -> impl Iterator<Item = &'a String> {
        let resolution = regex_of(profile).and_then(|regex| self.protocol.regexes.get(regex));
        profile
            .subscribed_topic_names
            .iter()
            .chain(resolution.into_iter().flat_map(|resolution| &resolution.topics))
    }

    pub(in crate::groups) fn subscribed_topics(&self) -> BTreeSet<&String> {
        let named =
            self.members().values().flat_map(|member| &member.profile.subscribed_topic_names);
        let mut topics = BTreeSet::new();
        topics.extend(
            named.chain(self.protocol.regexes.values().flat_map(|resolution| &resolution.topics)),
        );
        topics
    }

    /// Moves a member towards its target. `owned` has the partitions that it reports, if it
    /// reports any.
    pub(super) fn reconcile(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        owned: Option<&PartitionSet>,
    ) {
        let member = &self.members()[id];
        if member.progress.has_reached(self.assignment_epoch)
            && self.epoch == self.assignment_epoch
        {
            return;
        }
        let target = self.usable_target(cx, member);
        let is_held = |partition: &_| self.is_held(partition);
        let Some(next) = member.progress.advance(self.assignment_epoch, &target, owned, is_held)
        else {
            return;
        };
        self.step(cx, id, next);
    }

    /// A target that is out of date may have topics that the member no longer subscribes to.
    fn usable_target(&self, cx: &Context<'_>, member: &ConsumerMember) -> PartitionSet {
        if self.epoch == self.assignment_epoch {
            return member.target.clone();
        }
        let subscribed: BTreeSet<&String> = self.topics_of(&member.profile).collect();
        let mut usable = PartitionSet::new();
        for (topic_id, indexes) in by_topic(&member.target) {
            if cx.metadata.topic_name(topic_id).is_none_or(|name| subscribed.contains(&name)) {
                usable.extend(of_topic(topic_id, &indexes));
            }
        }
        usable
    }
}
