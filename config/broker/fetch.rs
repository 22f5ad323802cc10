//! How followers and mirrors fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use super::BrokerConfig;
use crate::resolved::Resolved;

/// How a follower or a mirror fetches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchConfig {
    /// Bytes per partition.
    pub max_bytes: i32,
    /// Bytes the leader waits for.
    pub min_bytes: i32,
    /// Bytes per response.
    pub response_max_bytes: i32,
    /// How long the leader waits, in milliseconds as the request carries it.
    pub wait_max_ms: i32,
    /// Delay after a failed fetch.
    pub backoff: Duration,
    /// Timeout of one request, on top of the leader's wait.
    pub request_timeout: Duration,
}

/// How one mirror fetches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorFetchConfig {
    /// `mirror.fetch.*` of the mirror, or else of the broker.
    pub fetch: FetchConfig,
    /// Whether either sets `mirror.fetch.max.bytes`. If not, the size adapts to the link.
    pub is_partition_size_set: bool,
    /// The same for `mirror.fetch.response.max.bytes`.
    pub is_response_size_set: bool,
    /// Whether `mirror.writes` is `forward`, so that producers wait for its fetches.
    pub forwards_writes: bool,
}

impl BrokerConfig {
    /// How a mirror with these validated settings fetches on this broker.
    pub fn mirror_fetch(&self, settings: Option<&BTreeMap<String, String>>) -> MirrorFetchConfig {
        let own = |name: &str| settings?.get(name)?.trim().parse::<i64>().ok();
        let int = |name, or| own(name).and_then(|number| i32::try_from(number).ok()).unwrap_or(or);
        let is_set = |name| own(name).is_some() || self.is_set(name);
        let broker = &self.mirror_fetch;
        let fetch = FetchConfig {
            max_bytes: int("mirror.fetch.max.bytes", broker.max_bytes),
            min_bytes: int("mirror.fetch.min.bytes", broker.min_bytes),
            response_max_bytes: int("mirror.fetch.response.max.bytes", broker.response_max_bytes),
            wait_max_ms: int("mirror.fetch.wait.max.ms", broker.wait_max_ms),
            backoff: own("mirror.fetch.backoff.ms")
                .map_or(broker.backoff, |ms| Duration::from_millis(ms.unsigned_abs())),
            request_timeout: broker.request_timeout,
        };
        MirrorFetchConfig {
            fetch,
            is_partition_size_set: is_set("mirror.fetch.max.bytes"),
            is_response_size_set: is_set("mirror.fetch.response.max.bytes"),
            forwards_writes: settings.is_some_and(crate::standby::forwards_writes),
        }
    }
}

pub(super) fn read(prefix: &str, request_timeout: Duration, values: &Resolved) -> FetchConfig {
    let int = |name: &str| values.int(&format!("{prefix}.fetch.{name}"));
    FetchConfig {
        max_bytes: int("max.bytes"),
        min_bytes: int("min.bytes"),
        response_max_bytes: int("response.max.bytes"),
        wait_max_ms: int("wait.max.ms"),
        backoff: values.millis(&format!("{prefix}.fetch.backoff.ms")),
        request_timeout,
    }
}
