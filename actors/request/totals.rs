//! Counts the requests that arrive over sockets, their bytes and their latencies, by API. Requests
//! between nodes of one process are not among them.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use protocol::api::ApiKey;

use crate::runtime::counter::Counter;

/// The upper bounds of the buckets for latencies, in microseconds.
const BOUNDS_MICROS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000, 30_000_000,
];

/// A histogram of the times that requests took.
#[derive(Debug, Default)]
pub struct Latencies {
    /// One for each bound, and one for longer times.
    counts: [Counter; BOUNDS_MICROS.len() + 1],
    sum_micros: Counter,
}

impl Latencies {
    fn record(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)].add(1);
        self.sum_micros.add(micros);
    }

    /// The upper bound of each bucket, and how many times fell into it. The last has no bound.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = BOUNDS_MICROS.into_iter().map(|micros| Some(Duration::from_micros(micros)));
        bounds.chain([None]).zip(self.counts.iter().map(Counter::get))
    }

    /// The sum of all times.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_micros.get())
    }
}

/// The traffic totals for one API.
#[derive(Debug, Default)]
pub struct ApiTotals {
    /// Requests received.
    pub requests: Counter,
    /// Bytes of these requests.
    pub request_bytes: Counter,
    /// Bytes of the responses.
    pub response_bytes: Counter,
    /// Microseconds for which quotas muted connections after these requests.
    pub throttle_micros: Counter,
    /// Allocated with the first response: most APIs are never called.
    pub latencies: OnceLock<Box<Latencies>>,
}

/// The totals of every API.
#[derive(Debug)]
pub struct RequestTotals {
    by_api: BTreeMap<ApiKey, ApiTotals>,
}

impl Default for RequestTotals {
    fn default() -> Self {
        let all = ApiKey::ALL.iter().map(|api| (*api, ApiTotals::default()));
        RequestTotals { by_api: all.collect() }
    }
}

impl RequestTotals {
    /// Counts a request.
    pub fn on_request(&self, api: ApiKey, bytes: usize) {
        if let Some(totals) = self.by_api.get(&api) {
            totals.requests.add(1);
            totals.request_bytes.add(bytes as u64);
        }
    }

    /// Counts a response, which `took` this long.
    pub fn on_response(&self, api: ApiKey, bytes: usize, took: Duration) {
        if let Some(totals) = self.by_api.get(&api) {
            totals.response_bytes.add(bytes as u64);
            totals.latencies.get_or_init(Box::default).record(took);
        }
    }

    /// Counts the time for which a request mutes its connection.
    pub fn on_throttle(&self, api: ApiKey, time: Duration) {
        if let Some(totals) = self.by_api.get(&api) {
            totals.throttle_micros.add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        }
    }

    /// The totals of every API that was requested.
    pub fn requested(&self) -> impl Iterator<Item = (ApiKey, &ApiTotals)> {
        let all = self.by_api.iter().map(|(api, totals)| (*api, totals));
        all.filter(|(_, totals)| totals.requests.get() > 0)
    }
}
