//! Builds a fetcher's next request from what it has chosen to fetch.

use std::time::Duration;

use protocol::ids::{PartitionIndex, TopicId, TopicIdPartition};
use protocol::messages::FetchRequest;
use tokio::time::Instant;

use super::MirrorFetcherState;
use super::lost_request::LostRequest;
use super::parallel::parts::PartFetch;
use super::request::Fetch;
use crate::replicas::fetch_session::FetchLimits;

/// Maximum wait at the source while partitions are coming and going, in milliseconds.
const SHORT_WAIT_MS: i32 = 50;

/// What the next fetch asks for. Its partitions are those that the session wants.
pub(super) struct Choice {
    pub(super) limits: FetchLimits,
    /// The parts that other connections fetch meanwhile.
    pub(super) parts: Vec<PartFetch>,
    /// Whether to give it up as soon as its connection is found to be silent.
    pub(super) is_watched: bool,
}

impl MirrorFetcherState {
    /// Builds the request with a new ticket.
    pub(super) fn build_fetch(&mut self, choice: Choice) -> Fetch {
        let Choice { mut limits, parts, is_watched } = choice;
        if self.link.was_interrupted {
            // The records would be discarded if the logs have to be compared first.
            limits.response_max_bytes = 1;
            limits.wait_max_ms = 0;
        } else if Instant::now() < self.pacing.short_until {
            limits.wait_max_ms = limits.wait_max_ms.min(SHORT_WAIT_MS);
        }
        // A source that has more records does not wait.
        let is_short = self.sizing.is_behind() || limits.wait_max_ms <= SHORT_WAIT_MS;
        let wait = Duration::from_millis(u64::try_from(limits.wait_max_ms).unwrap_or(0));

        let previous = std::mem::replace(&mut self.ticket, self.engine.next_ticket());
        self.requests += 1;
        self.link.sent_at = self.host.clock.now();
        self.link.requested_at = Instant::now();
        let request = self.next_request(limits);
        if !self.link.was_interrupted {
            self.link.lost_request =
                LostRequest::of(&request, previous).or(self.link.lost_request);
        }

        Fetch {
            client: self.client.clone(),
            broker: self.id.broker,
            lane: self.lane(self.link.second_lane),
            client_id: self.client_id.clone(),
            request,
            parts,
            lost: self.link.lost_request.filter(|_| self.link.was_interrupted),
            trusts_broker: self.link.has_responded && !self.link.was_interrupted,
            is_long_poll: !is_short,
            is_leader_only: self.link.was_redirected,
            timeout: wait + self.config.fetch.request_timeout,
            watched_wait: is_watched.then_some(wait),
            probe: self.sizing.is_probe_due(Instant::now()),
        }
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
