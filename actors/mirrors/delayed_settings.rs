//! Holds back the source's settings that keep less, for the mirror's deletion delay.
//!
//! A change between `delete` and `compact` keeps less in one way and more in another, so the topic
//! has neither policy while it waits. That is stored like any setting, and outlasts a failover. So
//! does the [`PolicyChange`] that explains it.

use std::collections::BTreeMap;

use client::admin::configs::SET;
use mirror::deletion::{CLEANUP_POLICY, PolicyChange, keeps_less, policy_while_waiting};
use mirror::problem::{Item, List, Problem};
use protocol::ids::TimestampMs;
use protocol::messages::incremental_alter_configs_request::AlterableConfig;
use raft::{ExplicitSettings, TopicImage};

/// The changes of one topic's settings that are waiting.
#[derive(Debug, Clone, Default)]
pub struct DelayedSettings {
    /// The new value of each key, and when it was first seen.
    waiting: BTreeMap<String, (String, TimestampMs)>,
    /// What has left the topic without a policy. The controller may not have stored that.
    policy_change: Option<PolicyChange>,
    /// The topic's last stop at that time. A later one drops them.
    stopped_at: Option<TimestampMs>,
}

/// The inputs that decide whether a change waits.
pub(in crate::mirrors) struct Delay<'a> {
    /// The values in force for the topic.
    pub(in crate::mirrors) ours: &'a ExplicitSettings,
    /// The values of keys that are unset.
    pub(in crate::mirrors) defaults: &'a ExplicitSettings,
    pub(in crate::mirrors) delay_ms: i64,
    /// Monotonic time.
    pub(in crate::mirrors) now: TimestampMs,
    /// Whether all partitions are MIRRORING.
    pub(in crate::mirrors) is_mirroring: bool,
    /// Whether the operator of a drain has chosen to apply this key and value.
    pub(in crate::mirrors) is_waived: &'a dyn Fn(&str, &str) -> bool,
    /// What has left the topic without a policy, if that is stored.
    pub(in crate::mirrors) policy_change: Option<&'a PolicyChange>,
}

impl DelayedSettings {
    /// Removes from `changes` what has to wait, or replaces it with the part that need not.
    /// Forgets values that the source no longer has. Returns the change of the policy to store.
    pub(in crate::mirrors) fn hold_back(
        &mut self,
        topic: &TopicImage,
        changes: &mut Vec<AlterableConfig>,
        delay: &Delay<'_>,
    ) -> Option<PolicyChange> {
        let mut earlier = std::mem::take(&mut self.waiting);
        if self.stopped_at.replace(topic.last_stop_time()) != self.stopped_at {
            earlier.clear();
            self.policy_change = None;
        }

        let known = self.policy_change.take().or_else(|| delay.policy_change.cloned());
        changes.retain_mut(|AlterableConfig { name, config_operation, value }| {
            let new = value.as_ref().or(delay.defaults.get(name));
            let Some(ours) = delay.ours.get(name) else { return true };
            let Some(new) = new else { return true };
            let is_policy = name == CLEANUP_POLICY;
            let stored = known.as_ref().filter(|_| is_policy && ours.is_empty());
            if let Some(stored) = stored {
                // It is needed until the controller has given the topic a policy.
                self.policy_change = Some(stored.clone());
            }
            let old = stored.map_or(ours, |stored| &stored.former);
            if !keeps_less(name, old, new) {
                return true;
            }

            let seen = earlier.get(name).filter(|(value, _)| value == new);
            let mut seen_at = seen.map_or(delay.now, |(_, seen_at)| *seen_at);
            if (delay.is_waived)(name, new) && delay.is_mirroring {
                // It stays due, so that a sync whose image lacks the change does not undo it.
                seen_at = TimestampMs(delay.now.0.saturating_sub(delay.delay_ms));
            }
            // Keep even a due change: if the controller refuses it, it must not wait again.
            self.waiting.insert(name.clone(), (new.clone(), seen_at));
            let is_due = delay.is_mirroring && delay.now.0 - seen_at.0 >= delay.delay_ms;
            if is_due || !is_policy {
                return is_due;
            }

            let shared = policy_while_waiting(old, new);
            if shared.is_empty() {
                self.policy_change =
                    Some(PolicyChange { former: old.clone(), wanted: new.clone() });
            }
            let is_change = shared != *ours;
            (*config_operation, *value) = (SET, Some(shared));
            is_change
        });
        self.policy_change.clone()
    }

    /// The changes that wait and are not in force, as `key=value`.
    pub(in crate::mirrors) fn pending(
        &self,
        topic: &TopicImage,
        ours: &ExplicitSettings,
    ) -> Vec<String> {
        let waiting = self.not_in_force(ours).filter(|_| !self.is_dropped(topic));
        waiting.map(|(key, (value, _))| format!("{key}={value}")).collect()
    }

    /// Reports the changes that are not in force, if there are any.
    pub fn describe(
        &self,
        topic: &TopicImage,
        ours: &ExplicitSettings,
        due_time: impl Fn(TimestampMs) -> String,
    ) -> Option<Problem> {
        let is_dropped = self.is_dropped(topic);
        let settings = self.not_in_force(ours).map(|(key, (value, seen_at))| {
            let key = key.clone();
            let value = value.clone();
            if is_dropped {
                Item::Setting { key, value }
            } else {
                Item::DelayedSetting { key, value, until: due_time(*seen_at) }
            }
        });
        let settings = List::complete(settings).non_empty()?;
        Some(if is_dropped {
            Problem::DelayedSettingsDropped { settings }
        } else {
            Problem::SettingsDelayed { settings }
        })
    }

    /// Whether a change of this key is waiting.
    pub(in crate::mirrors) fn contains(&self, key: &str) -> bool {
        self.waiting.contains_key(key)
    }

    /// Whether nothing is waiting.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn not_in_force<'a>(
        &'a self,
        ours: &'a ExplicitSettings,
    ) -> impl Iterator<Item = (&'a String, &'a (String, TimestampMs))> {
        self.waiting.iter().filter(|(key, (new, _))| ours.get(*key) != Some(new))
    }

    fn is_dropped(&self, topic: &TopicImage) -> bool {
        self.stopped_at != Some(topic.last_stop_time())
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicId;
    use raft::{MetadataImage, MetadataRecord, TopicRecord};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn former_policy_returns_at_once_even_if_the_controller_has_stored_nothing() {
        let mut image = MetadataImage::default();
        let record = TopicRecord { name: "t".into(), topic_id: TopicId(Uuid::from_u128(1)) };
        image.replay(&MetadataRecord::Topic(record)).unwrap();
        let topic = image.topics.by_name("t").unwrap();
        let mut delayed = DelayedSettings::default();
        let mut next_policy = |ours: &str, theirs: &str| {
            let name = CLEANUP_POLICY.to_owned();
            let delay = Delay {
                ours: &[(name.clone(), ours.to_owned())].into(),
                defaults: &ExplicitSettings::new(),
                delay_ms: 1_000,
                now: TimestampMs(0),
                is_mirroring: true,
                is_waived: &|_, _| false,
                policy_change: None,
            };
            let value = Some(theirs.to_owned());
            let mut changes = vec![AlterableConfig { name, config_operation: SET, value }];
            delayed.hold_back(topic, &mut changes, &delay);
            changes.pop().and_then(|change| change.value)
        };

        assert_eq!(next_policy("compact", "delete").as_deref(), Some(""));
        assert_eq!(next_policy("", "delete"), None);
        assert_eq!(next_policy("", "compact").as_deref(), Some("compact"));
    }
}
