//! How the application uses Kafka, as its requests have shown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chaos_api::{PartitionEntry, RequestEntry};
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;

use super::readers::Readers;
use super::requests::{error_name, is_api, is_commit, is_write};
use crate::plan::TestPlan;

#[derive(Debug, Default)]
pub struct Habits {
    pub groups: BTreeSet<String>,
    pub readers: Readers,
    /// Any further group belongs to one of the user's other commands.
    pub has_all_groups: bool,
    /// How many members of groups one instance has; 0 until that is known.
    pub members_per_instance: usize,
    /// The group that has last sent a commit for the input. A share group sends none.
    pub input_group: Option<String>,
    /// The one that it has used last.
    pub transactional_id: Option<String>,
    pub commits_in_transactions: bool,
    pub has_producer_id: bool,
    /// 0 or 1, if a write of results has not asked for all replicas.
    pub weak_acks: Option<i16>,
    /// The names of its client libraries, by client id.
    pub software: BTreeMap<String, String>,
    /// The topics that it has written to, and those that it has created, besides the plan's.
    pub written_topics: BTreeSet<String>,
    pub created_topics: BTreeSet<String>,
    /// The `written_topics` that the application also writes to without faults.
    pub usual_topics: BTreeSet<String>,
    /// The topics outside the plan that it has asked for before they existed.
    pub awaited_topics: BTreeSet<String>,
    /// The shortest `max.poll.interval.ms` of its consumers.
    pub poll_interval: Option<Duration>,
    /// From the input of the round without faults until its first commit; `None` if none came.
    pub commit_delay_ms: Option<f64>,
    /// The longest pause between that round's results, or else the delay of its commit.
    pub pause_ms: f64,
    /// Without faults, it has also committed the last of its records.
    pub commits_everything: bool,
}

impl Habits {
    /// Whether what names this group, or none, comes from the application.
    pub fn owns(&self, group: Option<&String>) -> bool {
        !self.has_all_groups || group.is_none_or(|group| self.groups.contains(group))
    }

    pub(super) fn learn_from(&mut self, request: &RequestEntry, plan: &TestPlan) {
        let topics = || request.partitions.iter().map(|entry| &entry.topic);
        let unplanned = || topics().filter(|topic| plan.topics().all(|name| name != *topic));
        self.groups.extend(request.group.clone());
        self.readers.learn_from(request);
        if let Some(name) = &request.software {
            self.software.entry(request.client_id.clone()).or_insert_with(|| name.clone());
        }
        if is_commit(request) && topics().any(|topic| plan.is_input(topic)) {
            self.input_group.clone_from(&request.group);
        }
        if is_write(request) && unplanned().count() < topics().count() {
            self.weak_acks = self.weak_acks.or(request.acks.filter(|acks| *acks >= 0));
        }
        let timeout_ms = request.rebalance_timeout_ms.and_then(|millis| millis.try_into().ok());
        let intervals = timeout_ms.map(Duration::from_millis).into_iter();
        self.poll_interval = intervals.chain(self.poll_interval).min();
        if is_api(request, ApiKey::Metadata) {
            let unknown_topic = error_name(ErrorCode::UnknownTopicOrPartition);
            let is_unknown = |entry: &&PartitionEntry| {
                entry.error.as_deref() == Some(unknown_topic)
                    && plan.topics().all(|name| name != entry.topic)
            };
            let unknown = request.partitions.iter().filter(is_unknown);
            self.awaited_topics.extend(unknown.map(|entry| entry.topic.clone()));
        } else if is_write(request) {
            self.written_topics.extend(unplanned().cloned());
        } else if is_api(request, ApiKey::CreateTopics) {
            self.created_topics.extend(unplanned().cloned());
        } else if is_api(request, ApiKey::EndTxn) {
            self.transactional_id.clone_from(&request.transactional_id);
        }
        self.has_producer_id |= is_api(request, ApiKey::InitProducerId);
        self.commits_in_transactions |= is_api(request, ApiKey::TxnOffsetCommit);
    }
}
