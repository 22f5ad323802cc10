//! When the epoch of a consumer group rises, and how it gets the target assignment for it.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::assignor::{Assignor, Subscriber};
use super::group::{ConsumerGroup, Resolution};
use super::member::{ConsumerMember, Profile, regex_of};
use crate::groups::modern::records::GroupRecordKey;
use crate::groups::modern::topics::{TopicsByName, existing, hash};
use crate::groups::{Context, RegexMatches};

impl ConsumerGroup {
    pub(super) fn on_subscriptions_changed(&mut self) {
        self.hashed_version = None;
        let used: BTreeSet<&str> =
            self.members().values().filter_map(|member| regex_of(&member.profile)).collect();
        let unused = self.protocol.regexes.keys().filter(|regex| !used.contains(regex.as_str()));
        for regex in unused.cloned().collect::<Vec<_>>() {
            self.protocol.regexes.remove(&regex);
            self.changed.insert(GroupRecordKey::Regex(regex));
        }
    }

    /// Stores what a member reports about itself, and adds it if it is new. Returns whether the
    /// target assignment depends on the change.
    pub(super) fn update_member(&mut self, cx: &Context<'_>, id: &str, profile: Profile) -> bool {
        let known = self.members().get(id).map(|member| &member.profile);
        if known == Some(&profile) {
            return false;
        }
        let before: BTreeSet<&String> =
            known.iter().flat_map(|member| self.topics_of(member)).collect();
        let has_other_topics = before != self.topics_of(&profile).collect();
        let assignor = self.assignor(cx);
        self.set_profile(id, profile);
        self.on_subscriptions_changed();
        has_other_topics || assignor != self.assignor(cx)
    }

    /// Whether the topics or the permissions to them may have changed since `regex` was resolved.
    pub(super) fn must_resolve(&self, cx: &Context<'_>, regex: &str) -> bool {
        let interval = 0..i64::from(cx.config.consumer.regex_refresh_interval_ms);
        let current = cx.metadata.names_version()..=cx.metadata.version();
        self.protocol.regexes.get(regex).is_none_or(|resolution| {
            !current.contains(&resolution.version)
                || !interval.contains(&cx.now.0.saturating_sub(resolution.timestamp.0))
        })
    }

    /// Returns whether other topics match than before.
    pub(super) fn resolve(&mut self, cx: &Context<'_>, matches: RegexMatches) -> bool {
        let RegexMatches { regex, version, topics } = matches;
        let known = self.protocol.regexes.get(&regex);
        // Another member's lookup may have overtaken this one.
        if known.is_some_and(|resolution| {
            resolution.version > version && resolution.version <= cx.metadata.version()
        }) {
            return false;
        }
        let differs = known.map_or(!topics.is_empty(), |known| known.topics != topics);
        if differs || known.is_none() {
            self.changed.insert(GroupRecordKey::Regex(regex.clone()));
            self.hashed_version = None;
        }
        self.protocol.regexes.insert(regex, Resolution { topics, version, timestamp: cx.now });
        differs
    }

    /// Raises the epoch if a member or the topics have changed, and computes the target if it is
    /// due.
    pub(super) fn refresh(&mut self, cx: &mut Context<'_>, has_member_changed: bool) {
        let have_topics_changed =
            self.must_check_topics(cx) && self.set_hash(hash(&self.topics(cx)));
        if has_member_changed || have_topics_changed {
            self.on_outdated(cx);
        }
        if self.is_assignment_due(cx) {
            self.assign(cx);
        }
    }

    fn topics(&self, cx: &Context<'_>) -> TopicsByName<'_> {
        existing(cx, self.subscribed_topics())
    }

    /// The assignor that most members prefer, or the default.
    pub(super) fn assignor(&self, cx: &Context<'_>) -> Assignor {
        let votes = |assignor: &Assignor| {
            let preferences =
                self.members().values().map(|member| member.profile.server_assignor.as_deref());
            preferences.filter(|name| *name == Some(assignor.name())).count()
        };
        // Of several with the most votes, `max_by_key` takes the last.
        let assignors = cx.config.consumer.assignors.iter().copied().rev();
        assignors.max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    fn assign(&mut self, cx: &Context<'_>) {
        let topics = self.topics(cx);
        let (ids, sizes): (Vec<Uuid>, Vec<i32>) = topics.values().copied().unzip();
        let by_name: BTreeMap<&String, usize> = topics.keys().copied().zip(0..).collect();
        let by_id: BTreeMap<Uuid, usize> = ids.iter().copied().zip(0..).collect();
        let subscriber = |member: &ConsumerMember| {
            let names = self.topics_of(&member.profile);
            let topics: BTreeSet<usize> =
                names.filter_map(|name| by_name.get(name).copied()).collect();
            let target = member.target.iter();
            let previous = target.filter_map(|(id, index)| Some((*by_id.get(id)?, *index)));
            Subscriber { topics: topics.into_iter().collect(), previous: previous.collect() }
        };
        // Static members keep their order, and so their ranges, when they return under new ids.
        let mut members: Vec<(&String, &ConsumerMember)> = self.members().iter().collect();
        members.sort_by_key(|&(_, member)| {
            (member.profile.instance_id.is_none(), &member.profile.instance_id)
        });
        let (member_ids, subscribers): (Vec<String>, Vec<Subscriber>) =
            members.into_iter().map(|(id, member)| (id.clone(), subscriber(member))).unzip();
        // The topics may have changed since they were hashed.
        self.metadata_hash = hash(&topics);
        let shares = self.assignor(cx).assign(&sizes, &subscribers);
        for (id, share) in member_ids.iter().zip(shares) {
            let target = share.into_iter().map(|(topic, index)| (ids[topic], index));
            self.set_target(id, target.collect());
        }
        self.on_assigned(cx.now);
    }
}
