//! Adapts the size of fetches to the latency and bandwidth of the link. This file does no I/O.
//!
//! A fetch begins where the previous response ended, so the link is idle for one round trip per
//! response. A fetch from a distant broker therefore requests as many bytes as the link has
//! recently carried in a few round trips. Fetches from a near broker use the default sizes, which
//! need less memory.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use config::MirrorFetchConfig;
use protocol::ids::TopicIdPartition;
use tokio::time::Instant;

/// A broker counts as distant if its round trip takes at least this long. Shorter delays can be
/// caused by a busy machine alone.
const DISTANT_FROM: Duration = Duration::from_millis(5);

/// How many round trips a full response should take. More would use the link better, but new
/// records of other partitions wait that long.
pub(super) const ROUND_TRIPS_PER_RESPONSE: u32 = 5;

/// The longest that a full response should take.
pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(3);

/// The default of Kafka's `fetch.max.bytes`: a source would not send more.
pub(super) const RESPONSE_BYTES_MAX: usize = 55 << 20;

/// The response size for an idle fetcher of a distant broker. It is small, so that most of the
/// memory budget is left for busy fetchers.
const RESPONSE_BYTES_MIN: usize = 2 << 20;

/// The round trip is the shortest of this many measurements. Longer ones include queueing delays.
const PROBES: usize = 5;

/// The time between measurements, after the first [`PROBES`].
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// One fetcher's measurements of its link.
#[derive(Debug, Default)]
pub(super) struct Sizing {
    round_trips: VecDeque<Duration>,
    probed_at: Option<Instant>,
    /// How many bytes the link carries in the time that a full response should take.
    capacity: usize,
    /// A lower bound for the response size. It lets a busy fetcher of a slow source grow to the
    /// default size, as long as such a response arrives within [`RESPONSE_TIME_MAX`].
    floor: usize,
    /// The bytes of records in the last response.
    last_bytes: usize,
    /// The partitions for which the source has more records than it has sent.
    behind: BTreeSet<TopicIdPartition>,
}

impl Sizing {
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }

    pub(super) fn distant_round_trip(&self) -> Option<Duration> {
        self.round_trip().filter(|round_trip| *round_trip >= DISTANT_FROM)
    }

    pub(super) fn last_bytes(&self) -> usize {
        self.last_bytes
    }

    /// Whether the next request should measure the round trip.
    pub(super) fn is_probe_due(&self, now: Instant) -> bool {
        self.round_trips.len() < PROBES
            || self.probed_at.is_none_or(|probed_at| now >= probed_at + PROBE_INTERVAL)
    }

    pub(super) fn on_probe(&mut self, round_trip: Duration, now: Instant) {
        self.round_trips.truncate(PROBES - 1);
        self.round_trips.push_front(round_trip);
        self.probed_at = Some(now);
    }

    /// Records a response with `bytes` of records. `elapsed` is the time since its request.
    pub(super) fn on_response(&mut self, bytes: usize, elapsed: Duration) {
        self.last_bytes = bytes;
        let Some(round_trip) = self.distant_round_trip() else {
            return self.start_over();
        };
        let bytes_carried_in = |time: Duration| {
            let carried = bytes as u128 * time.as_micros() / elapsed.max(round_trip).as_micros();
            usize::try_from(carried).unwrap_or(usize::MAX)
        };
        let target_time = (round_trip * ROUND_TRIPS_PER_RESPONSE).min(RESPONSE_TIME_MAX);
        let carried = bytes_carried_in(target_time);
        let carried_max = bytes_carried_in(RESPONSE_TIME_MAX);
        self.floor = bytes.saturating_mul(4).min(carried_max);
        // One small response, as at the end of a segment, says little about the link.
        self.capacity = carried.max(self.capacity / 2).min(RESPONSE_BYTES_MAX);
    }

    /// Returns to small fetches: a large one may be what timed out, or exceeded a quota.
    pub(super) fn start_over(&mut self) {
        self.capacity = 0;
        self.floor = 0;
    }

    pub(super) fn set_behind(&mut self, id: TopicIdPartition, is_behind: bool) {
        if is_behind {
            self.behind.insert(id);
        } else {
            self.clear_behind(id);
        }
    }

    pub(super) fn clear_behind(&mut self, id: TopicIdPartition) {
        self.behind.remove(&id);
    }

    pub(super) fn behind(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.behind.iter().copied()
    }

    /// Whether the source has more records of any partition than it has sent.
    pub(super) fn is_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// The size limit for the next response, if throttles and budgets allow it.
    pub(super) fn response_bytes(&self, config: &MirrorFetchConfig) -> usize {
        let configured = usize::try_from(config.fetch.response_max_bytes).unwrap_or(0);
        // A link that is not measured yet may be slow.
        let is_near = self.round_trip().is_some_and(|round_trip| round_trip < DISTANT_FROM);
        if config.is_response_size_set || is_near {
            return configured;
        }
        let minimum = self.floor.max(RESPONSE_BYTES_MIN).min(configured);
        self.capacity.max(minimum)
    }

    /// The most that the next response may reserve. A fetcher with little to do takes a quarter of
    /// its equal share of memory, so that many of them still leave most of it to a busy one.
    pub(super) fn needed_bytes(&self, equal_share: usize) -> usize {
        if self.is_behind() { usize::MAX } else { (equal_share / 4).max(4 * self.last_bytes) }
    }

    /// The size limit for each partition in a response. Partitions that are behind share the
    /// response equally, but leave an eighth of it for new records of the other partitions.
    pub(super) fn partition_bytes(
        &self,
        config: &MirrorFetchConfig,
        response_bytes: usize,
    ) -> usize {
        let configured = usize::try_from(config.fetch.max_bytes).unwrap_or(0);
        if config.is_partition_size_set {
            return configured;
        }
        let shared_bytes = self.capacity.min(response_bytes / 8 * 7);
        let partitions_behind = self.behind.len().max(1);
        configured.max(shared_bytes / partitions_behind)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use protocol::ids::{PartitionIndex, TopicId};

    use super::*;

    const MIB: usize = 1 << 20;

    pub fn defaults() -> MirrorFetchConfig {
        let fetch = config::FetchConfig {
            max_bytes: 1 << 20,
            min_bytes: 1,
            response_max_bytes: 10 << 20,
            wait_max_ms: 1_000,
            backoff: Duration::ZERO,
            request_timeout: Duration::ZERO,
        };
        MirrorFetchConfig {
            fetch,
            is_partition_size_set: false,
            is_response_size_set: false,
            forwards_writes: false,
        }
    }

    /// The size limit of a response, and that of each partition in it.
    fn limits(sizing: &Sizing, config: &MirrorFetchConfig) -> (usize, usize) {
        let response = sizing.response_bytes(config);
        (response, sizing.partition_bytes(config, response))
    }

    /// The state after six fetches of partitions that are far behind.
    pub fn catching_up(round_trip_ms: u64, megabytes_per_s: usize, partitions: u8) -> Sizing {
        let mut sizing = Sizing::default();
        let round_trip = Duration::from_millis(round_trip_ms);
        sizing.on_probe(round_trip, Instant::now());
        for partition in (0..partitions.into()).map(PartitionIndex) {
            sizing.set_behind(TopicIdPartition { topic_id: TopicId::ZERO, partition }, true);
        }
        for _ in 0..6 {
            let (response, partition) = limits(&sizing, &defaults());
            let bytes = response.min(partition * usize::from(partitions));
            let transfer = Duration::from_micros((bytes / megabytes_per_s) as u64);
            sizing.on_response(bytes, round_trip + transfer);
        }
        sizing
    }

    #[test]
    fn fetches_grow_with_distance_and_bandwidth() {
        let mebibytes = |round_trip_ms, rate| {
            let (_, partition_bytes) = limits(&catching_up(round_trip_ms, rate, 1), &defaults());
            partition_bytes / MIB
        };
        assert_eq!([1, 10, 100, 1_000].map(|rate| mebibytes(80, rate)), [1, 3, 25, 48]);
        assert_eq!(limits(&catching_up(1, 1_000, 1), &defaults()), (10 * MIB, MIB));
    }

    #[test]
    fn partitions_that_are_behind_leave_room_for_the_others() {
        for count in [1, 2, 12] {
            let (response, partition) = limits(&catching_up(80, 1_000, count), &defaults());
            assert_eq!((response - partition * usize::from(count)) / MIB, 6);
        }
    }

    #[test]
    fn explicitly_configured_fetch_sizes_do_not_grow() {
        let sizing = catching_up(80, 1_000, 1);
        let config = MirrorFetchConfig { is_partition_size_set: true, ..defaults() };
        let (_, partition_bytes) = limits(&sizing, &config);
        assert_eq!(partition_bytes, MIB);
        let config = MirrorFetchConfig { is_response_size_set: true, ..defaults() };
        let (response_bytes, _) = limits(&sizing, &config);
        assert_eq!(response_bytes, 10 * MIB);
    }

    #[test]
    fn fetches_shrink_after_a_failure_and_while_the_source_is_quiet() {
        let mut failed = catching_up(80, 1_000, 1);
        let mut quiet = catching_up(80, 1_000, 1);
        failed.start_over();
        assert_eq!(limits(&failed, &defaults()), (2 * MIB, MIB));
        (0..6).for_each(|_| quiet.on_response(0, Duration::from_secs(1)));
        assert_eq!(limits(&quiet, &defaults()), (2 * MIB, MIB));
    }

    #[test]
    fn fetcher_that_keeps_up_leaves_most_of_its_share_to_others() {
        let needed = |partitions_behind, last_bytes| {
            let mut sizing = catching_up(80, 100, partitions_behind);
            sizing.on_response(last_bytes, Duration::from_millis(80));
            sizing.needed_bytes(4 * MIB)
        };
        assert_eq!([needed(0, 100), needed(0, MIB), needed(1, 100)], [MIB, 4 * MIB, usize::MAX]);
    }

    #[test]
    fn low_bandwidth_link_gets_small_fetches() {
        let (unmeasured_response_bytes, _) = limits(&Sizing::default(), &defaults());
        assert_eq!(unmeasured_response_bytes, 2 * MIB);
        for (seconds, mebibytes) in [(5, 6), (20, 2)] {
            let mut sizing = catching_up(80, 2, 12);
            sizing.on_response(10 * MIB, Duration::from_secs(seconds));
            let (response_bytes, _) = limits(&sizing, &defaults());
            assert_eq!(response_bytes, mebibytes * MIB);
        }
    }

    #[test]
    fn round_trip_ignores_outliers_but_follows_a_lasting_change() {
        let mut sizing = catching_up(80, 1, 1);
        let seen = [900, 200, 200, 200, 200].map(|ms| {
            sizing.on_probe(Duration::from_millis(ms), Instant::now());
            sizing.round_trip().unwrap().as_millis()
        });
        assert_eq!(seen, [80, 80, 80, 80, 200]);
    }
}
