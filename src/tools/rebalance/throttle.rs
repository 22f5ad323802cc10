//! Sets and removes the replication throttles of KIP-73, with the same settings as
//! `kafka-reassign-partitions`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use client::admin::Admin;
use client::admin::configs::{Change, Resource};
use client::admin::offsets::by_topic;
use client::admin::replicas::Reassignment;
use client::text::plural;

use crate::say;

const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Topics in one request: the response has all settings of each.
const TOPICS_PER_REQUEST: usize = 500;

/// The throttle of one run.
pub struct Throttle<'a> {
    admin: &'a Admin,
    /// Bytes per second; `None` sets no throttle.
    rate: Option<i64>,
    /// The brokers whose rates this run has set.
    brokers: BTreeSet<i32>,
}

#[derive(Default)]
struct ThrottledTopics {
    /// Those that list single replicas, as a reassignment does.
    listed: Vec<String>,
    /// One of those that throttle all replicas with `*`. An operator has then set the rates.
    permanent: Option<String>,
}

impl Throttle<'_> {
    /// Sets nothing yet.
    pub fn new(admin: &Admin, rate: Option<i64>) -> Throttle<'_> {
        Throttle { admin, rate, brokers: BTreeSet::new() }
    }

    /// Throttles these moves: any old replica may send, and the new ones receive.
    pub async fn apply(&mut self, moves: &[Reassignment]) -> Result<()> {
        let copying = || moves.iter().filter(|it| it.adding().next().is_some());
        let Some(rate) = self.rate.filter(|_| copying().next().is_some()) else { return Ok(()) };
        if self.brokers.is_empty()
            && let Some(topic) = self.throttled_topics().await?.permanent
        {
            bail!(
                "Topic {topic} already throttles all its replicas (a throttled.replicas setting \
                 is '*'). --throttle would overwrite the brokers' current throttle rates. Leave \
                 out --throttle, or use kafka-configs to delete the topic's \
                 leader.replication.throttled.replicas and \
                 follower.replication.throttled.replicas."
            );
        }
        for broker in self.admin.retry(|| self.admin.brokers()).await? {
            if self.brokers.insert(broker) {
                let rates = RATES.map(|key| (key, Some(rate.to_string())));
                let rates = [changes(Resource::broker(broker), rates)];
                self.admin.ensure_configs(&rates).await.context("cannot set the throttle")?;
            }
        }
        let topics = by_topic(copying().map(|it| (&it.partition, it))).map(|(topic, moves)| {
            let list = |brokers: fn(&Reassignment) -> Vec<i32>| {
                let entries = moves.iter().flat_map(|it| {
                    let index = it.partition.partition.0;
                    brokers(it).into_iter().map(move |broker| format!("{index}:{broker}"))
                });
                Some(entries.collect::<Vec<_>>().join(","))
            };
            let (senders, receivers) =
                (list(|it| it.from.clone()), list(|it| it.adding().collect()));
            changes(Resource::topic(topic), [(REPLICAS[0], senders), (REPLICAS[1], receivers)])
        });
        let topics: Vec<_> = topics.collect();
        self.admin.ensure_configs(&topics).await.context("cannot set the throttle")
    }

    /// Removes the throttles, also those that an interrupted run has left. Leaves them while
    /// reassignments are in progress, and leaves permanent ones alone.
    pub async fn remove(&self) -> Result<()> {
        if !self.admin.reassignments().await?.is_empty() {
            say("Other reassignments are in progress, so the throttles stay.\n");
            return Ok(());
        }
        let ThrottledTopics { listed, permanent } = self.throttled_topics().await?;
        if listed.is_empty() && self.brokers.is_empty() {
            return Ok(());
        }
        // The rates first: only the topics show a later run that there is something to remove.
        if permanent.is_none() {
            for broker in self.admin.retry(|| self.admin.brokers()).await? {
                let rates = [changes(Resource::broker(broker), RATES.map(|key| (key, None)))];
                self.admin.ensure_configs(&rates).await.context("cannot remove the throttle")?;
            }
        }
        for topics in listed.chunks(TOPICS_PER_REQUEST) {
            let cleared =
                |topic: &String| changes(Resource::topic(topic), REPLICAS.map(|key| (key, None)));
            let resources: Vec<_> = topics.iter().map(cleared).collect();
            self.admin.ensure_configs(&resources).await.context("cannot remove the throttle")?;
        }
        let brokers = if permanent.is_none() { "the running brokers and of " } else { "" };
        let topics = plural(listed.len(), "topic");
        say(&format!("Removed the throttles of {brokers}{topics}.\n"));
        Ok(())
    }

    async fn throttled_topics(&self) -> Result<ThrottledTopics> {
        let names: Vec<String> =
            self.admin.all_topics().await?.into_iter().map(|topic| topic.name).collect();
        let mut found = ThrottledTopics::default();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let topics = self.admin.topic_settings(names).await;
            for (topic, settings) in topics.context("cannot check for throttles")? {
                let lists = REPLICAS.map(|key| settings.get(key).and_then(|it| it.value.clone()));
                let any_has = |mark: char| lists.iter().flatten().any(|list| list.contains(mark));
                if any_has('*') {
                    found.permanent = Some(topic);
                } else if any_has(':') {
                    found.listed.push(topic);
                }
            }
        }
        Ok(found)
    }
}

/// The leader's and the follower's setting; `None` deletes one.
type Settings = [(&'static str, Option<String>); 2];

fn changes(resource: Resource, settings: Settings) -> (Resource, Vec<Change>) {
    (resource, settings.map(|(key, value)| (key.to_owned(), value)).into())
}
