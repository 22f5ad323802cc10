//! Counts the requests that arrive over sockets, and their bytes, by API. Requests between nodes
//! of one process are not among them.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::api::ApiKey;

use crate::counter::Counter;

/// What was transferred for one API.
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

    /// Counts a response.
    pub fn on_response(&self, api: ApiKey, bytes: usize) {
        if let Some(totals) = self.by_api.get(&api) {
            totals.response_bytes.add(bytes as u64);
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
