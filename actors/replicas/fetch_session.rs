//! The client side of a fetch session (KIP-227), shared by replica fetchers and mirror fetchers:
//! which partitions to fetch, and from which offset. Pure: it sends nothing and keeps no clock.
//!
//! The cost of a request depends on its changed partitions, not on the size of the session.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{LeaderEpoch, Offset, TopicIdPartition, TopicName};
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

/// Where one partition's next fetch begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPosition {
    /// The topic's name, for versions without topic ids.
    pub topic: TopicName,
    /// The leader epoch to fetch in; −1 disables the check.
    pub leader_epoch: LeaderEpoch,
    /// The offset to fetch from: this log's end.
    pub offset: Offset,
    /// Epoch of this log's last batch, −1 when empty (KIP-595).
    pub last_fetched_epoch: LeaderEpoch,
    /// This log's first offset, reported to leaders in the same cluster.
    pub log_start: Offset,
    /// The first offset of this log's newest epoch, if its last records are still to be compared;
    /// else −1.
    pub compare_from: Offset,
    /// For a follower of a mirror topic, the newest epoch in its log, or 0 if that is empty; else
    /// −1. KIP-1279 checks copied batches against this epoch. Nothing here has to, because a
    /// leader's own epoch is never below that of a batch it has copied.
    pub mirror_leader_epoch: LeaderEpoch,
}

/// Limits of a fetch request.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// How long the broker may wait for `min_bytes`, in milliseconds.
    pub wait_max_ms: i32,
    /// Minimum bytes for which the broker responds early.
    pub min_bytes: i32,
    /// Maximum bytes per response, unless a single batch is larger.
    pub response_max_bytes: i32,
    /// Maximum bytes per partition, unless a single batch is larger.
    pub partition_max_bytes: i32,
}

impl From<&config::FetchConfig> for FetchLimits {
    fn from(config: &config::FetchConfig) -> FetchLimits {
        FetchLimits {
            wait_max_ms: config.wait_max_ms,
            min_bytes: config.min_bytes,
            response_max_bytes: config.response_max_bytes,
            partition_max_bytes: config.max_bytes,
        }
    }
}

/// One session with one broker.
#[derive(Debug, Default)]
pub struct FetchSession {
    session_id: i32,
    /// 0 opens a session; incremental requests count from 1.
    epoch: i32,
    positions: BTreeMap<TopicIdPartition, FetchPosition>,
    /// Each partition as last sent to the broker.
    sent: BTreeMap<TopicIdPartition, FetchPosition>,
    /// Partitions paused after an error; requests leave them out.
    held: BTreeSet<TopicIdPartition>,
    /// Partitions whose state at the broker may be out of date.
    changed: BTreeSet<TopicIdPartition>,
    /// The last partition that a response had records of.
    served: Option<TopicIdPartition>,
    /// Partitions whose records are fetched outside the session.
    elsewhere: BTreeSet<TopicIdPartition>,
    /// Partitions whose size limit at the broker is out of date.
    resized: BTreeSet<TopicIdPartition>,
}

impl FetchSession {
    /// Adds a partition or moves it to another position.
    pub fn set(&mut self, id: TopicIdPartition, position: FetchPosition) {
        self.positions.insert(id, position);
        self.changed.insert(id);
    }

    /// Removes a partition.
    pub fn remove(&mut self, id: TopicIdPartition) {
        self.positions.remove(&id);
        self.held.remove(&id);
        self.changed.insert(id);
    }

    /// Pauses a partition.
    pub fn hold(&mut self, id: TopicIdPartition) {
        if self.held.insert(id) {
            self.changed.insert(id);
        }
    }

    /// Resumes a paused partition.
    pub fn release(&mut self, id: TopicIdPartition) {
        if self.held.remove(&id) {
            self.changed.insert(id);
        }
    }

    /// Notes that a response had records of a partition. A broker lets partitions take turns only
    /// within a session, so a request without one begins after this partition.
    pub fn mark_served(&mut self, id: TopicIdPartition) {
        self.served = Some(id);
    }

    /// Requests only the offsets and errors of these partitions, and the records of all others. A
    /// broker still sends the first batch that it finds.
    pub fn fetch_elsewhere(&mut self, ids: BTreeSet<TopicIdPartition>) {
        self.resized.extend(self.elsewhere.symmetric_difference(&ids));
        self.changed.extend(&self.resized);
        self.elsewhere = ids;
    }

    /// Repeats a partition in the next request, because its size limit has changed.
    pub fn resize(&mut self, id: TopicIdPartition) {
        self.resized.insert(id);
        self.changed.insert(id);
    }

    /// The position of a partition.
    pub fn position(&self, id: TopicIdPartition) -> Option<&FetchPosition> {
        self.positions.get(&id)
    }

    /// Whether the broker has a partition in its session. If so, it does not repeat what it has
    /// reported before.
    pub fn has_sent(&self, id: TopicIdPartition) -> bool {
        self.sent.contains_key(&id)
    }

    /// Whether a partition was in the last request and stays in the next.
    pub fn is_fetching(&self, id: TopicIdPartition) -> bool {
        self.has_sent(id) && self.is_wanted(id)
    }

    /// Whether the next request fetches a partition.
    pub fn is_wanted(&self, id: TopicIdPartition) -> bool {
        self.positions.contains_key(&id) && !self.held.contains(&id)
    }

    /// Whether there is nothing to fetch.
    pub fn is_idle(&self) -> bool {
        self.positions.keys().all(|id| self.held.contains(id))
    }

    /// Whether the broker's session has partitions that are no longer fetched.
    pub fn must_forget(&self) -> bool {
        self.changed.iter().any(|id| self.sent.contains_key(id) && !self.is_wanted(*id))
    }

    /// Whether the session holds no partition at all.
    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Starts over: the next request is a full one, which closes the old session at the broker and
    /// opens another.
    pub fn restart(&mut self) {
        self.epoch = 0;
        self.sent.clear();
    }

    /// The next request. Its content counts as sent, so every request must be followed by
    /// [`FetchSession::on_response`] or [`FetchSession::restart`].
    pub fn next_request(&mut self, limits: FetchLimits) -> FetchRequest {
        if self.epoch == 0 {
            self.sent.clear();
            self.changed = self.positions.keys().copied().collect();
        }
        let mut added = Vec::new();
        let mut forgotten = Vec::new();
        let resized = std::mem::take(&mut self.resized);
        for id in std::mem::take(&mut self.changed) {
            match self.positions.get(&id).filter(|_| !self.held.contains(&id)) {
                Some(position)
                    if self.sent.get(&id) != Some(position) || resized.contains(&id) =>
                {
                    self.sent.insert(id, position.clone());
                    added.push((id, position.clone()));
                }
                Some(_) => {}
                None => {
                    let known = self.sent.remove(&id);
                    forgotten.extend(known.map(|position| (id, position.topic)));
                }
            }
        }
        if self.session_id == 0 {
            let had_turn = added.partition_point(|(id, _)| Some(*id) <= self.served);
            added.rotate_left(had_turn);
        }
        FetchRequest {
            max_wait_ms: limits.wait_max_ms,
            min_bytes: limits.min_bytes,
            max_bytes: limits.response_max_bytes,
            session_id: self.session_id,
            session_epoch: self.epoch,
            topics: group(&added, limits, &self.elsewhere),
            forgotten_topics_data: group_forgotten(&forgotten),
            ..FetchRequest::default()
        }
    }

    /// Continues with the session that the broker opened or confirmed.
    pub fn on_response(&mut self, session_id: i32) {
        self.session_id = session_id;
        if session_id == 0 {
            // The broker's session cache is full: send full requests, each without a session.
            self.restart();
            return;
        }
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
    }
}

fn group(
    added: &[(TopicIdPartition, FetchPosition)],
    limits: FetchLimits,
    elsewhere: &BTreeSet<TopicIdPartition>,
) -> Vec<FetchTopic> {
    let fetch_partition = |(id, position): &(TopicIdPartition, FetchPosition)| FetchPartition {
        partition: id.partition.0,
        current_leader_epoch: position.leader_epoch.0,
        fetch_offset: position.offset.0,
        last_fetched_epoch: position.last_fetched_epoch.0,
        log_start_offset: position.log_start.0,
        compare_from: position.compare_from.0,
        mirror_leader_epoch: position.mirror_leader_epoch.0,
        partition_max_bytes: if elsewhere.contains(id) { 1 } else { limits.partition_max_bytes },
        ..FetchPartition::default()
    };
    let topics = added.chunk_by(|left, right| left.0.topic_id == right.0.topic_id);
    let topics = topics.map(|same| FetchTopic {
        topic: same[0].1.topic.to_string(),
        topic_id: same[0].0.topic_id.0,
        partitions: same.iter().map(fetch_partition).collect(),
    });
    topics.collect()
}

fn group_forgotten(forgotten: &[(TopicIdPartition, TopicName)]) -> Vec<ForgottenTopic> {
    let topics = forgotten.chunk_by(|left, right| left.0.topic_id == right.0.topic_id);
    let topics = topics.map(|same| ForgottenTopic {
        topic: same[0].1.to_string(),
        topic_id: same[0].0.topic_id.0,
        partitions: same.iter().map(|(id, _)| id.partition.0).collect(),
    });
    topics.collect()
}

#[cfg(test)]
mod tests;
