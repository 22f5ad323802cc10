//! Builds a fetcher's next request, and starts the task that sends it.

use std::time::Duration;

use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchRequest;
use tokio::time::Instant;

use super::lost_request::LostRequest;
use super::{MirrorFetcherMsg, MirrorFetcherState, Stage, request, standby};
use crate::replicas::fetch_session::FetchLimits;
use crate::runtime::tasks::AbortOnDrop;

/// Maximum wait at the source while partitions are coming and going, in milliseconds.
const SHORT_WAIT_MS: i32 = 50;

impl MirrorFetcherState {
    /// Sends a request if none is in flight, or abandons one in a long wait, so that the next
    /// request has the changes.
    pub(super) fn wake(&mut self) {
        match self.stage {
            Stage::Idle => self.send_request(),
            Stage::Fetching { short: false, .. } => {
                // The old connection stays busy until that wait ends, and its session is lost.
                self.link.second_lane = !self.link.second_lane;
                self.restart_session();
                self.send_request();
            }
            Stage::Fetching { short: true, .. }
            | Stage::Holding(_)
            | Stage::BackingOff
            | Stage::Throttled { .. } => {}
        }
    }

    pub(super) fn send_request(&mut self) {
        if self.session.is_idle() {
            self.stage = Stage::Idle;
            self.parallel.close();
            return self.release_memory();
        }
        let Some(allowance) = self.allowance() else {
            return self.release_memory();
        };
        self.reload_config();
        if std::mem::take(&mut self.needs_new_session) {
            self.restart_session();
        }
        let (mut limits, parts) = self.split(allowance);
        if self.link.was_interrupted {
            // The records would be discarded if the logs have to be compared first.
            limits.response_max_bytes = 1;
            limits.wait_max_ms = 0;
        } else if Instant::now() < self.pacing.short_until {
            limits.wait_max_ms = limits.wait_max_ms.min(SHORT_WAIT_MS);
        }
        // A source that has more records does not wait.
        let short = self.sizing.is_behind() || limits.wait_max_ms <= SHORT_WAIT_MS;
        self.number += 1;
        self.link.sent_at = self.host.clock.now();
        let number = self.number;
        let wait = Duration::from_millis(u64::try_from(limits.wait_max_ms).unwrap_or(0));
        let request = self.next_request(limits);
        if !self.link.was_interrupted {
            self.link.lost_request = LostRequest::of(&request, number);
        }
        let is_watched = standby::idle_watch::watches_fetch(self);
        let fetch = request::Fetch {
            client: self.client.clone(),
            broker: self.id.broker,
            lane: self.lane(self.link.second_lane),
            client_id: self.client_id.clone(),
            request,
            parts,
            lost: self.link.lost_request.filter(|_| self.link.was_interrupted),
            is_long_poll: !short,
            is_leader_only: self.link.was_redirected,
            unchecked: self.unchecked_positions(),
            timeout: wait + self.config.fetch.request_timeout,
            watched_wait: is_watched.then_some(wait),
            probe: self.sizing.is_probe_due(Instant::now()),
        };
        let task = self.tasks.spawn(async move {
            let outcome = Box::pin(fetch.run()).await;
            MirrorFetcherMsg::Responded { number, outcome }
        });
        self.stage = Stage::Fetching { short, _task: AbortOnDrop::new(task) };
    }

    /// The session's next request, with the topic ids that the source knows.
    fn next_request(&mut self, limits: FetchLimits) -> FetchRequest {
        let mut request = self.session.next_request(limits);
        self.stalls.limit(&mut request);
        let fetched = request.topics.iter_mut().map(|topic| &mut topic.topic_id);
        let forgotten = request.forgotten_topics_data.iter_mut().map(|topic| &mut topic.topic_id);
        for id in fetched.chain(forgotten) {
            let topic_id = TopicId(*id);
            let first = TopicIdPartition { topic_id, partition: PartitionIndex(0) };
            let last = TopicIdPartition { topic_id, partition: PartitionIndex(i32::MAX) };
            if let Some((_, assigned)) = self.partitions.range(first..=last).next() {
                *id = assigned.partition.source_id.0;
            }
        }
        request
    }

    /// The number of the connection to use. Requests other than fetches use lane 0. Each fetcher
    /// index has four lanes: two for its ordinary fetcher, and two for its throttled one.
    pub(super) fn lane(&self, is_second: bool) -> u16 {
        let within = 2 * u16::from(self.id.throttled) + u16::from(is_second);
        1 + 4 * u16::from(self.id.index) + within
    }
}
