//! Follows the leaders of a topic through failures, without waiting for requests to time out.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use protocol::messages::MetadataResponse;

use super::{CALL_TIMEOUT, Topic};
use crate::admin::topics::metadata_request;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Above the lanes of the partitions, so that no write or long poll is in the way.
const METADATA_LANE: u16 = u16::MAX;

impl Topic {
    /// Polls each broker separately and for ever. Any of them may be silent or stale, so the
    /// highest leader epoch wins.
    pub async fn track_leaders(self) {
        let brokers = self.admin.client().view().brokers.into_keys();
        let mut polls: FuturesUnordered<_> = brokers.map(|broker| self.poll(broker)).collect();
        let mut epochs: BTreeMap<i32, i32> = BTreeMap::new();
        while let Some((broker, response)) = polls.next().await {
            polls.push(self.poll(broker));
            let topics = response.map(|response| response.topics).unwrap_or_default();
            for partition in topics.into_iter().flat_map(|topic| topic.partitions) {
                let index = partition.partition_index;
                let leader = partition.leader_id;
                let epoch = epochs.entry(index).or_default();
                if leader >= 0 && partition.leader_epoch >= *epoch {
                    *epoch = partition.leader_epoch;
                    self.leaders.send_if_modified(|all| all.insert(index, leader) != Some(leader));
                }
            }
        }
    }

    /// Abandons a request once another broker is known to lead the partition.
    pub async fn unless_leader_moves<T>(
        &self,
        partition: i32,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let mut leaders = self.leaders.subscribe();
        let before = leaders.borrow().get(&partition).copied();
        tokio::select! {
            biased;
            response = Box::pin(request) => Some(response),
            _ = leaders.wait_for(|leaders| leaders.get(&partition).copied() != before) => None,
        }
    }

    async fn poll(&self, broker: i32) -> (i32, Option<MetadataResponse>) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let request = metadata_request(Some(&[self.name.to_string()]));
        let response =
            self.admin.client().call_on(broker, METADATA_LANE, request, CALL_TIMEOUT).await;
        (broker, response.ok().and_then(|response| response.try_into().ok()))
    }
}
