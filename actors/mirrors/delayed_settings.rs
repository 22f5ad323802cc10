//! Holds back the source's settings that keep less, for the mirror's deletion delay.
//!
//! A change between `delete` and `compact` keeps less in one way and more in another, so the topic
//! has neither policy while it waits. That is stored like any setting, and outlasts a failover.

use std::collections::BTreeMap;

use client::admin::configs::SET;
use mirror::deletion::{CLEANUP_POLICY, keeps_less, policy_while_waiting};
use mirror::problem::{Item, List, Problem};
use protocol::ids::TimestampMs;
use protocol::messages::incremental_alter_configs_request::AlterableConfig;
use raft::{ExplicitSettings, TopicImage};

/// The changes of one topic's settings that are waiting.
#[derive(Debug, Clone, Default)]
pub struct DelayedSettings {
    /// The new value of each key, and when it was first seen.
    waiting: BTreeMap<String, (String, TimestampMs)>,
    /// The topic's policy from before it was left with none. The source may return to it without
    /// a wait.
    suspended_policy: Option<String>,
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
    /// Whether a drain is about to stop the topic. Its applications depend on the source's policy,
    /// so that waits no longer.
    pub(in crate::mirrors) is_drained: bool,
}

impl DelayedSettings {
    /// Removes from `changes` what has to wait, or replaces it with the part that need not.
    /// Forgets values that the source no longer has.
    pub(in crate::mirrors) fn hold_back(
        &mut self,
        topic: &TopicImage,
        changes: &mut Vec<AlterableConfig>,
        delay: &Delay<'_>,
    ) {
        let mut earlier = std::mem::take(&mut self.waiting);
        if std::mem::replace(&mut self.stopped_at, last_stop(topic)) != self.stopped_at {
            earlier.clear();
            self.suspended_policy = None;
        }
        if changes.iter().all(|change| change.name != CLEANUP_POLICY) {
            self.suspended_policy = None;
        }

        changes.retain_mut(|AlterableConfig { name, config_operation, value }| {
            let new = value.as_ref().or(delay.defaults.get(name));
            let Some(ours) = delay.ours.get(name) else { return true };
            let Some(new) = new else { return true };
            let is_policy = name == CLEANUP_POLICY;
            let suspended = self.suspended_policy.as_ref();
            let old = suspended.filter(|_| is_policy && ours.is_empty()).unwrap_or(ours);
            if !keeps_less(name, old, new) {
                return true;
            }

            let seen = earlier.get(name).filter(|(value, _)| value == new);
            let mut seen_at = seen.map_or(delay.now, |(_, seen_at)| *seen_at);
            if is_policy && delay.is_drained && delay.is_mirroring {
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
            self.suspended_policy = Some(old.clone());
            let is_change = shared != *ours;
            (*config_operation, *value) = (SET, Some(shared));
            is_change
        });
    }

    /// Reports the changes that are not in force, if there are any.
    pub fn describe(
        &self,
        topic: &TopicImage,
        ours: &ExplicitSettings,
        due_time: impl Fn(TimestampMs) -> String,
    ) -> Option<Problem> {
        let waiting = self.waiting.iter().filter(|(key, (new, _))| ours.get(*key) != Some(new));
        let is_dropped = last_stop(topic) != self.stopped_at;
        let settings = waiting.map(|(key, (value, seen_at))| {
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

    /// Whether nothing is waiting.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

fn last_stop(topic: &TopicImage) -> Option<TimestampMs> {
    topic.partitions.values().map(|partition| partition.history.stopped_at).max()
}
