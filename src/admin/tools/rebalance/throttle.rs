//! Sets and removes the replication throttles of KIP-73, with the same settings as
//! `kafka-reassign-partitions`.
//!
//! A throttle has two parts: each broker has a rate, and each topic lists the replicas to which
//! that rate applies. Both are set once for leaders, which send, and once for followers.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use client::admin::Admin;
use client::admin::configs::{SettingChange, SettingsResource};
use client::admin::offsets::by_topic;
use client::admin::replicas::Reassignment;
use client::text::plural;

use crate::say;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Topics in one request: the response has all settings of each.
const TOPICS_PER_REQUEST: usize = 500;

/// The throttle of one rebalance.
pub struct RebalanceThrottle<'a> {
    admin: &'a Admin,
    /// `None` sets no throttle.
    bytes_per_second: Option<i64>,
    /// The brokers whose rates this rebalance has set.
    throttled_brokers: BTreeSet<i32>,
}

/// The topics of the cluster that have throttled replicas.
#[derive(Default)]
struct ThrottledTopics {
    /// The topics that list single replicas, as a reassignment does.
    temporary: Vec<String>,
    /// Any topic that throttles all its replicas with `*`. If there is one, an operator has set
    /// the brokers' rates, and they must not be changed.
    permanent: Option<String>,
}

impl RebalanceThrottle<'_> {
    /// Changes nothing in the cluster until [`Self::apply`] is called.
    pub fn new(admin: &Admin, bytes_per_second: Option<i64>) -> RebalanceThrottle<'_> {
        RebalanceThrottle { admin, bytes_per_second, throttled_brokers: BTreeSet::new() }
    }

    /// Throttles the reassignments that add a replica. The others copy no records.
    pub async fn apply(&mut self, reassignments: &[Reassignment]) -> Result<()> {
        let Some(bytes_per_second) = self.bytes_per_second else { return Ok(()) };
        let copying = reassignments
            .iter()
            .filter(|reassignment| reassignment.adding().next().is_some())
            .map(|reassignment| (&reassignment.partition, reassignment));
        let topic_changes: Vec<_> = by_topic(copying)
            .map(|(topic, reassignments)| {
                (SettingsResource::topic(topic), set_replicas(&reassignments))
            })
            .collect();
        if topic_changes.is_empty() {
            return Ok(());
        }
        if self.throttled_brokers.is_empty() {
            self.ensure_no_permanent_throttle().await?;
        }
        for broker in self.admin.retry(|| self.admin.brokers()).await? {
            if self.throttled_brokers.insert(broker) {
                let changes = [(SettingsResource::broker(broker), set_rates(bytes_per_second))];
                self.admin.ensure_configs(&changes).await.context("cannot set the throttle")?;
            }
        }
        self.admin.ensure_configs(&topic_changes).await.context("cannot set the throttle")
    }

    /// Removes the temporary throttles, including those that an interrupted rebalance has left.
    /// Does nothing while reassignments are in progress, because they may need their throttles.
    pub async fn remove(&self) -> Result<()> {
        if !self.admin.reassignments().await?.is_empty() {
            say("Other reassignments are in progress, so the throttles stay.\n");
            return Ok(());
        }
        let ThrottledTopics { temporary, permanent } = self.throttled_topics().await?;
        if temporary.is_empty() && self.throttled_brokers.is_empty() {
            return Ok(());
        }
        // Delete the rates first. If the tool is interrupted, the next rebalance finds the
        // remaining throttles only through the topics' settings.
        if permanent.is_none() {
            for broker in self.admin.retry(|| self.admin.brokers()).await? {
                let changes =
                    [(SettingsResource::broker(broker), delete(&[LEADER_RATE, FOLLOWER_RATE]))];
                self.admin.ensure_configs(&changes).await.context("cannot remove the throttle")?;
            }
        }
        let deletions = delete(&[LEADER_REPLICAS, FOLLOWER_REPLICAS]);
        for topics in temporary.chunks(TOPICS_PER_REQUEST) {
            let changes: Vec<_> = topics
                .iter()
                .map(|topic| (SettingsResource::topic(topic), deletions.clone()))
                .collect();
            self.admin.ensure_configs(&changes).await.context("cannot remove the throttle")?;
        }
        let brokers = if permanent.is_none() { "the running brokers and of " } else { "" };
        let topics = plural(temporary.len(), "topic");
        say(&format!("Removed the throttles of {brokers}{topics}.\n"));
        Ok(())
    }

    async fn ensure_no_permanent_throttle(&self) -> Result<()> {
        if let Some(topic) = self.throttled_topics().await?.permanent {
            bail!(
                "Topic {topic} already throttles all its replicas (a throttled.replicas setting \
                 is '*'). --throttle would overwrite the brokers' current throttle rates. Leave \
                 out --throttle, or use kafka-configs to delete the topic's \
                 leader.replication.throttled.replicas and \
                 follower.replication.throttled.replicas."
            );
        }
        Ok(())
    }

    async fn throttled_topics(&self) -> Result<ThrottledTopics> {
        let names: Vec<String> =
            self.admin.all_topics().await?.into_iter().map(|topic| topic.name).collect();
        let mut found = ThrottledTopics::default();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let topics = self.admin.topic_settings(names).await;
            for (topic, settings) in topics.context("cannot check for throttles")? {
                // Each list is empty, or `*`, or has entries of the form `PARTITION:BROKER`.
                let replica_lists: Vec<&str> = [LEADER_REPLICAS, FOLLOWER_REPLICAS]
                    .into_iter()
                    .filter_map(|key| settings.get(key)?.value.as_deref())
                    .collect();
                if replica_lists.iter().any(|list| list.contains('*')) {
                    found.permanent = Some(topic);
                } else if replica_lists.iter().any(|list| list.contains(':')) {
                    found.temporary.push(topic);
                }
            }
        }
        Ok(found)
    }
}

/// The changes that limit what a broker sends and receives for throttled replicas.
fn set_rates(bytes_per_second: i64) -> Vec<SettingChange> {
    let rate = bytes_per_second.to_string();
    vec![set(LEADER_RATE, &rate), set(FOLLOWER_RATE, &rate)]
}

/// The changes that throttle the reassignments of one topic. Every old replica counts as a leader,
/// because the leadership can move while the new replicas are copying.
fn set_replicas(reassignments: &[&Reassignment]) -> Vec<SettingChange> {
    let mut leaders = Vec::new();
    let mut followers = Vec::new();
    for reassignment in reassignments {
        let partition = reassignment.partition.partition.0;
        leaders.extend(reassignment.from.iter().map(|broker| format!("{partition}:{broker}")));
        followers.extend(reassignment.adding().map(|broker| format!("{partition}:{broker}")));
    }
    vec![set(LEADER_REPLICAS, &leaders.join(",")), set(FOLLOWER_REPLICAS, &followers.join(","))]
}

fn set(key: &str, value: &str) -> SettingChange {
    (key.to_owned(), Some(value.to_owned()))
}

fn delete(keys: &[&str]) -> Vec<SettingChange> {
    keys.iter().map(|&key| (key.to_owned(), None)).collect()
}
