//! Opens more connections to a distant broker while one is not enough. TCP's window limits each
//! connection: with Kafka's default socket buffers, to 2 MB/s at a round trip of 80 ms.
//!
//! The fetcher still has one fetch in flight, with one reservation of memory. `plan.rs` splits it
//! into parts, and `parts.rs` fetches those and adds their records to the session's response. All
//! partitions stay in the session, which reports their errors. So a part that fails only makes the
//! response smaller.
//!
//! A part uses only a connection that was open before the session's request was sent. It therefore
//! cannot come from a broker that was restored after it had responded to that request.

pub(super) mod parts;
pub(super) mod plan;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net::{Client, Connection, Reconnecting};
use ractor::Message;
use tokio::time::Instant;

use super::FetcherId;
use super::sizing::{RESPONSE_BYTES_MAX, RESPONSE_TIME_MAX, ROUND_TRIPS_PER_RESPONSE};
use crate::runtime::tasks::{AbortOnDrop, Tasks};

/// The most connections for the parts of a fetch.
const CONNECTIONS_MAX: u16 = 16;

/// This many more are opened and closed again. That shows whether a source which limits
/// connections has some left for the mirror's other requests.
const SPARE_CONNECTIONS: u16 = 4;

const FIRST_LANE: u16 = 0x3000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection must be the bottleneck before more connections are opened.
const SATURATED_AFTER: Duration = Duration::from_secs(1);

/// A smaller response says too little about the link.
const MEASURABLE_BYTES: usize = 512 << 10;

/// Even the smallest TCP window carries more in a round trip. Below this, the link itself is slow.
const WINDOW_BYTES_MIN: usize = 48 << 10;

/// How many round trips a split fetch should take. Its connections are idle for one of them.
const ROUND_TRIPS_PER_FETCH: u32 = 12;

/// The first split fetch is sized for this many connections, in case they share a slow link.
const FIRST_GAIN: usize = 4;

/// The connections are closed when they have not been faster than one for this long.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// The pause before the next attempt, if they were never faster than one.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// How fast a response has arrived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    /// The bytes of its records, without those that several parts had in common.
    pub(super) bytes: usize,
    pub(super) took: Duration,
    pub(super) round_trip: Duration,
}

impl Transfer {
    /// The bytes that arrive at this speed within some round trips.
    fn bytes_in(self, round_trips: u32) -> usize {
        let time = (self.round_trip * round_trips).min(RESPONSE_TIME_MAX);
        let took = self.took.max(self.round_trip).as_micros().max(1);
        usize::try_from(self.bytes as u128 * time.as_micros() / took).unwrap_or(usize::MAX)
    }

    /// Whether TCP's window may have limited it. Most of the time went into the transfer, so a
    /// larger fetch would gain little.
    fn fills_window(self) -> bool {
        self.took > self.round_trip * 3
            && self.bytes >= MEASURABLE_BYTES
            && self.bytes_in(1) >= WINDOW_BYTES_MIN
    }
}

/// A fetcher's additional connections, and the measurements that decide about them.
#[derive(Debug, Default)]
pub(super) struct Parallel {
    /// How long the session's connection has been the bottleneck without interruption.
    saturated_for: Duration,
    retry_at: Option<Instant>,
    pool: Option<Pool>,
}

/// Connections that close when this is dropped.
#[derive(Debug)]
struct Pool {
    links: Vec<Arc<Reconnecting>>,
    opening: AbortOnDrop,
    opened_at: Instant,
    /// How many connections were open at the last fetch.
    open_count: usize,
    /// The speed of one connection.
    single: Transfer,
    /// How many bytes they all carry in the time that a split fetch should take.
    capacity: usize,
    /// When a fetch was last clearly faster than `single`.
    gained_at: Option<Instant>,
}

/// The connections and bytes that the next fetch can use.
pub(super) struct Capacity {
    pub(super) connections: Vec<Connection>,
    /// How large a split fetch should be.
    pub(super) bytes: usize,
    /// The bytes that one connection carries in a round trip. Less is not worth splitting.
    pub(super) window_bytes: usize,
}

impl Parallel {
    /// Records a response, and returns whether to open more connections. `is_busy` says that the
    /// source has neither waited for records nor sent all that it has.
    pub(super) fn is_saturated_by(&mut self, transfer: Transfer, is_busy: bool) -> bool {
        let may_open =
            self.pool.is_none() && self.retry_at.is_none_or(|retry_at| retry_at <= Instant::now());
        self.saturated_for = if may_open && is_busy && transfer.fills_window() {
            self.saturated_for + transfer.took
        } else {
            Duration::ZERO
        };
        self.saturated_for >= SATURATED_AFTER
    }

    /// Opens the connections in the background.
    pub(super) fn open(
        &mut self,
        client: &Client,
        id: FetcherId,
        single: Transfer,
        tasks: &Tasks<impl Message>,
    ) {
        let count = CONNECTIONS_MAX + SPARE_CONNECTIONS;
        let first = FIRST_LANE + count * (2 * u16::from(id.index) + u16::from(id.throttled));
        let links: Vec<_> =
            (first..first + count).map(|lane| client.reconnecting(id.broker, lane)).collect();
        self.pool = Some(Pool {
            opening: AbortOnDrop::new(tasks.spawn_background(connect(links.clone()))),
            links,
            opened_at: Instant::now(),
            open_count: 0,
            single,
            capacity: single.bytes_in(ROUND_TRIPS_PER_FETCH).saturating_mul(FIRST_GAIN),
            gained_at: None,
        });
    }

    pub(super) fn close(&mut self) {
        self.pool = None;
        self.saturated_for = Duration::ZERO;
    }

    /// Adapts the size of split fetches to the speed of the last one.
    pub(super) fn on_split_response(&mut self, transfer: Transfer, is_throttled: bool) {
        let Some(pool) = &mut self.pool else { return };
        let carried = transfer.bytes_in(ROUND_TRIPS_PER_FETCH);
        let single = pool.single.bytes_in(ROUND_TRIPS_PER_FETCH);
        if carried / 5 * 4 > single {
            pool.gained_at = Some(Instant::now());
        }
        // One small response says little about the link, and a large one may exceed a quota.
        let least = (pool.capacity / 2).max(single);
        pool.capacity = if is_throttled { least } else { carried.max(least) };
    }

    /// The open connections, if any. Closes them all if they gain nothing, or if one has broken.
    pub(super) fn capacity(&mut self) -> Option<Capacity> {
        let pool = self.pool.as_mut().filter(|pool| pool.opening.is_finished())?;
        let connections: Vec<_> =
            pool.links.iter().filter_map(|link| link.open_connection()).collect();
        let is_unused = pool.gained_at.unwrap_or(pool.opened_at).elapsed() >= UNUSED_MAX;
        if is_unused || connections.len() < pool.open_count.max(1) {
            self.retry_at = pool.gained_at.is_none().then(|| Instant::now() + RETRY_PAUSE);
            self.close();
            return None;
        }
        pool.open_count = connections.len();
        let bytes = pool.capacity.min(RESPONSE_BYTES_MAX);
        Some(Capacity { connections, bytes, window_bytes: pool.single.bytes_in(1) })
    }

    /// The size limit of a fetch that is not split, which must not keep the other connections
    /// waiting for long.
    pub(super) fn unsplit_bytes_max(&self) -> usize {
        self.pool
            .as_ref()
            .map_or(usize::MAX, |pool| pool.single.bytes_in(ROUND_TRIPS_PER_RESPONSE))
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.opening.abort();
        for link in &self.links {
            link.disconnect();
        }
    }
}

/// Opens the links. If the source refuses some, only half of the others stay open. However many
/// fetchers do this, they leave the spare connections free.
async fn connect(links: Vec<Arc<Reconnecting>>) {
    join_all(links.iter().map(|link| link.connection(CONNECT_TIMEOUT))).await;
    let (open, refused): (Vec<_>, Vec<_>) =
        links.iter().partition(|link| link.open_connection().is_some());
    let kept = if refused.is_empty() { CONNECTIONS_MAX.into() } else { open.len() / 2 };
    let kept = kept.min(open.len().saturating_sub(SPARE_CONNECTIONS.into()));
    for link in open.into_iter().skip(kept).chain(refused) {
        link.disconnect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_connection_with_a_full_window_is_saturated() {
        let saturates = |bytes, took_ms, is_busy| {
            let [took, round_trip] = [took_ms, 80].map(Duration::from_millis);
            let mut parallel = Parallel::default();
            (0..20)
                .any(|_| parallel.is_saturated_by(Transfer { bytes, took, round_trip }, is_busy))
        };
        assert!(saturates(1 << 20, 600, true));
        assert!(!saturates(1 << 20, 600, false), "it has waited for records");
        assert!(!saturates(50 << 20, 130, true), "the window is large");
        assert!(!saturates(10 << 20, 20_000, true), "the link is slow");
    }
}
