//! Decides when a fetcher may send its next request, and for how much: after failures, during the
//! source's quota, at this node's own rate, and within the memory budgets. Releasing a partition
//! never waits for any of them.

use std::sync::Arc;
use std::time::Duration;

use config::MirrorFetchConfig;
use protocol::ids::TimestampMs;
use tokio::time::Instant;

use super::parallel::parts::record_bytes;
use super::{MirrorFetcherState, SourceResponse, Wait};
use crate::limits::throttled_rate::ThrottledRate;
use crate::mirrors::shared_budget::Seat;
use crate::replicas::fetch_session::FetchLimits;
use crate::runtime::clock::millis;
use crate::runtime::retries::Retries;

/// The longest pause that a source's quota can cause. Kafka's own are at most some seconds.
const QUOTA_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The first pause after a failed request; it doubles up to `mirror.fetch.backoff.ms`.
const LINK_BACKOFF_MIN_MS: i64 = 50;

/// How long the waits stay short after partitions have changed.
const SHORT_WAITS_FOR: Duration = Duration::from_secs(2);

/// The state that delays a fetcher's requests, or limits their size and their wait.
#[derive(Debug)]
pub(super) struct Pacing {
    /// The fetcher's shares of the mirror's and the node's memory budgets.
    seats: [Seat; 2],
    /// The rate of all throttled fetchers of the node.
    pub(super) rate: Arc<ThrottledRate>,
    /// The source's quota allows no request before this time.
    pub(super) quota_until: Instant,
    /// Until this time, requests wait only briefly at the source.
    pub(super) short_until: Instant,
}

impl Pacing {
    pub(super) fn new(seats: [Seat; 2], rate: Arc<ThrottledRate>) -> Pacing {
        let now = Instant::now();
        Pacing { seats, rate, quota_until: now, short_until: now }
    }

    /// Expects that more partitions will come or go, which a long wait would hold up.
    pub(super) fn shorten_waits(&mut self) {
        self.short_until = Instant::now() + SHORT_WAITS_FOR;
    }
}

pub(super) fn link_retries(config: &MirrorFetchConfig) -> Retries {
    let longest_pause_ms = millis(config.fetch.backoff).max(LINK_BACKOFF_MIN_MS);
    Retries::doubling_ms(LINK_BACKOFF_MIN_MS, longest_pause_ms)
}

impl MirrorFetcherState {
    /// Counts a response, and records the source's throttle time: until then it reads nothing from
    /// this connection (KIP-219).
    pub(super) fn count_response(&mut self, response: &SourceResponse) {
        if let Some(round_trip) = response.round_trip {
            self.sizing.on_probe(round_trip, Instant::now());
            let partitions = self.partitions.keys().copied();
            self.shared.offsets.set_round_trip(partitions, self.sizing.round_trip());
        }

        self.sizing.on_response(record_bytes(&response.body), response.took);
        if response.is_split {
            // It says nothing about the speed of one connection.
            self.sizing.start_over();
        }

        let throttle_ms = u64::try_from(response.body.throttle_time_ms).unwrap_or(0);
        if throttle_ms > 0 {
            self.sizing.start_over();
            let pause = Duration::from_millis(throttle_ms).min(QUOTA_PAUSE_MAX);
            self.pacing.quota_until = Instant::now() + pause;
            let now = self.host.clock.now();
            self.shared.quota_until.set(TimestampMs(now.0 + millis(pause)));
        }

        if self.id.throttled {
            self.pacing.rate.spend(response.transferred_bytes);
        }
    }

    /// Applies changes of the mirror's settings.
    pub(super) fn reload_config(&mut self) {
        self.offset_topics.reload(&self.host, &self.shared.name);
        let config = self.shared.fetch_config(&self.host);
        if config != self.config {
            // The source's session has the old limit of each partition.
            self.needs_new_session = true;
            self.link.retries = link_retries(&config);
            self.config = config;
        }
    }

    /// The limits of the next request, for whose response it reserves memory.
    pub(super) fn limits(&mut self, allowance: usize) -> FetchLimits {
        let share = self.pacing.seats.iter().map(Seat::equal_share).fold(usize::MAX, usize::min);
        let wanted = self.sizing.response_bytes(&self.config).min(self.sizing.needed_bytes(share));
        let response = self.reserve(wanted.min(allowance));
        let partition = self.sizing.partition_bytes(&self.config, response);

        FetchLimits {
            response_max_bytes: i32::try_from(response).unwrap_or(i32::MAX),
            partition_max_bytes: i32::try_from(partition).unwrap_or(i32::MAX),
            ..FetchLimits::from(&self.config.fetch)
        }
    }

    /// Leaves the budgets to other fetchers while no request is in flight.
    pub(super) fn release_memory(&mut self) {
        self.reserve(0);
    }

    pub(super) fn reserve(&mut self, wanted: usize) -> usize {
        let appending = if self.outstanding.is_empty() { 0 } else { self.sizing.last_bytes() };
        self.pacing.seats.iter_mut().fold(wanted, |wanted, seat| seat.reserve(wanted, appending))
    }

    /// The size limit for the next request, or else the quota or throttle that delays it.
    pub(super) fn allowance(&self) -> Result<usize, Wait> {
        let time_left = self.pacing.quota_until.saturating_duration_since(Instant::now());
        if !time_left.is_zero() {
            return Err(Wait::Quota(time_left));
        }

        if self.id.throttled {
            self.pacing.rate.allowance().ok_or(Wait::Rate)
        } else {
            Ok(usize::MAX)
        }
    }
}
