//! Connects the fetcher to its parallel connections: reports each response to them, and turns the
//! plan for the next fetch into requests.

use net::Connection;
use protocol::ids::{LeaderEpoch, TopicIdPartition};
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::parallel::Transfer;
use super::parallel::parts::PartFetch;
use super::parallel::plan::{FetchPart, FetchPlan, PlanLimits};
use super::{MirrorFetcherState, SourceResponse, offset_topics};
use crate::replicas::fetch_session::FetchLimits;

/// A part may exceed its share by a third in order to reach the next part.
fn with_margin(bytes: usize) -> usize {
    bytes + bytes / 3
}

impl MirrorFetcherState {
    /// Opens more connections if a response shows that they are needed. The partitions must have
    /// got it already, so that their backlogs are known.
    pub(super) fn adapt_connections(&mut self, response: &SourceResponse) {
        let SourceResponse { took, is_split, is_long_poll, .. } = *response;
        let is_throttled = response.body.throttle_time_ms > 0;
        let Some(round_trip) = self.sizing.distant_round_trip() else {
            return self.parallel.close();
        };

        let transfer = Transfer { bytes: self.sizing.last_bytes(), took, round_trip };
        let is_busy = self.sizing.is_behind() && !is_long_poll && !is_throttled;
        if is_split {
            self.parallel.on_split_response(transfer, is_throttled);
        } else if self.parallel.is_saturated_by(transfer, is_busy)
            && !self.host.config.has_fixed_mirror_fetchers()
        {
            let mirror = &self.shared.name;
            let broker = self.id.broker;
            tracing::info!(%mirror, broker, "fetching over more connections");
            self.parallel.open(&self.client, self.id, transfer, &self.tasks);
        }
    }

    /// The limits of the session's next request, and the parts that go with it. Reserves memory
    /// for all of them, which together stay within `allowance`.
    pub(super) fn split(&mut self, allowance: usize) -> (FetchLimits, Vec<PartFetch>) {
        let (FetchPlan { parts, share_bytes }, connections) =
            self.plan(allowance).unwrap_or_default();
        let partitions = parts.iter().flat_map(|part| &part.partitions);
        self.session.fetch_elsewhere(partitions.copied().collect());
        if parts.is_empty() {
            return (self.limits(allowance.min(self.parallel.unsplit_bytes_max())), Vec::new());
        }
        let limits = FetchLimits {
            wait_max_ms: 0,
            response_max_bytes: i32::try_from(share_bytes).unwrap_or(i32::MAX),
            ..FetchLimits::from(&self.config.fetch)
        };
        let fetches = parts.iter().zip(connections).map(|(part, connection)| PartFetch {
            connection,
            request: self.part_request(part),
            length: part.length,
            bytes_max: with_margin(share_bytes),
        });
        (limits, fetches.collect())
    }

    fn plan(&mut self, allowance: usize) -> Option<(FetchPlan, Vec<Connection>)> {
        let capacity = self.parallel.capacity()?;
        let reserved = self.reserve(with_margin(capacity.bytes).min(allowance));
        let config = &self.config;
        let configured = [
            config.is_partition_size_set.then_some(config.fetch.max_bytes),
            config.is_response_size_set.then_some(config.fetch.response_max_bytes),
        ];
        let part_bytes = configured.into_iter().flatten().min().unwrap_or(i32::MAX);
        let limits = PlanLimits {
            connections: capacity.connections.len(),
            // The rest is the margin.
            total_bytes: reserved / 4 * 3,
            part_bytes: usize::try_from(part_bytes).unwrap_or(0),
            unsplit_bytes: capacity.window_bytes,
        };
        let plan = self.backlogs.plan(limits, self.requests, |id| self.may_split(id));
        Some((plan, capacity.connections))
    }

    /// Only the leader epoch shows that separate responses come from the same log.
    fn may_split(&self, id: TopicIdPartition) -> bool {
        self.engine.partition(id).is_some_and(|fetched| {
            fetched.source_epoch() != LeaderEpoch::NONE && fetched.gap().is_none()
        }) && self.session.is_wanted(id)
            && offset_topics::copy_limit(self, id).is_none()
    }

    fn part_request(&self, part: &FetchPart) -> FetchRequest {
        let max_bytes = i32::try_from(part.bytes).unwrap_or(i32::MAX);
        let topics = part.partitions.chunk_by(|left, right| left.topic_id == right.topic_id);
        let topics = topics.filter_map(|ids| {
            let source = &self.partitions.get(ids.first()?)?.partition;
            let partitions = ids.iter().filter_map(|id| {
                let position = self.session.position(*id)?;
                Some(FetchPartition {
                    partition: id.partition.0,
                    current_leader_epoch: position.leader_epoch.0,
                    fetch_offset: position.offset.0.saturating_add(part.skipped),
                    partition_max_bytes: max_bytes,
                    ..FetchPartition::default()
                })
            });
            Some(FetchTopic {
                topic: source.topic.to_string(),
                topic_id: source.source_id.0,
                partitions: partitions.collect(),
            })
        });
        FetchRequest { max_bytes, topics: topics.collect(), ..FetchRequest::default() }
    }
}
