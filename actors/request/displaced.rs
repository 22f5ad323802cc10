//! Clients that were connected when a start made their topic read-only. They belong to the other
//! cluster now, so they are sent back to their bootstrap servers (KIP-1102).
//!
//! Only Metadata can do that, so other responses make them ask for it: they name no leader, and
//! refused writes now and then get NOT_LEADER_OR_FOLLOWER. A consumer's connection to its
//! coordinator outlasts the move, and has to be closed. All times are on the monotonic clock.

use std::collections::BTreeMap;
use std::mem::take;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use protocol::batch::crc32c;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

/// How long after the start their writes are retried: the default of `delivery.timeout.ms`.
const GRACE_MS: i64 = 120_000;

/// How often a producer that keeps retrying is made to refresh its metadata.
const REFRESH_MS: i64 = 1_000;

/// How long after the start a consumer has usually reached the other cluster.
const MOVE_MS: i64 = 3_000;

/// How many producers a broker remembers.
const PRODUCERS_MAX: usize = 10_000;

/// When a connection was opened, and what it has been told since.
#[derive(Debug)]
pub struct Arrival {
    opened_at: TimestampMs,
    /// The client knows of no start after this time.
    bootstrapped_at: Mutex<TimestampMs>,
    is_dismissed: AtomicBool,
    refresh_due_at: Mutex<Option<TimestampMs>>,
}

impl Arrival {
    /// A connection that is opened now.
    pub fn new(now: TimestampMs) -> Arc<Arrival> {
        Arc::new(Arrival {
            opened_at: now,
            bootstrapped_at: Mutex::new(now),
            is_dismissed: AtomicBool::new(false),
            refresh_due_at: Mutex::default(),
        })
    }

    /// Whether the client has yet to be sent back because of a start at this time.
    pub fn awaits_rebootstrap(&self, started_at: TimestampMs) -> bool {
        *self.bootstrapped_at.lock() < started_at
    }

    /// Has a connection from before a start closed at its next request, but not before its client
    /// would look for a coordinator in the other cluster.
    pub fn dismiss_if_moved(&self, started_at: TimestampMs, now: TimestampMs) {
        if self.opened_at < started_at && now.0 - started_at.0 >= MOVE_MS {
            self.is_dismissed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the connection is to be closed.
    pub fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }

    fn take_refresh(&self, now: TimestampMs) -> bool {
        let next = TimestampMs(now.0 + REFRESH_MS);
        let mut due_at = self.refresh_due_at.lock();
        let is_due = *due_at.get_or_insert(next) <= now;
        if is_due {
            *due_at = Some(next);
        }
        is_due
    }
}

/// A request for a topic that a start has made read-only.
#[derive(Debug, Clone, Copy)]
pub struct Demotion<'a> {
    pub arrival: &'a Arc<Arrival>,
    pub address: IpAddr,
    pub client_id: &'a str,
    pub started_at: TimestampMs,
}

impl Demotion<'_> {
    fn client(&self) -> (IpAddr, u32) {
        (self.address, crc32c(self.client_id.as_bytes()))
    }
}

/// The displaced producers of a broker, by address and checksum of the client id. They may ask for
/// metadata on another connection, and return on one if their bootstrap servers still lead here.
#[derive(Debug, Default)]
pub struct DisplacedProducers(Mutex<BTreeMap<(IpAddr, u32), Producer>>);

#[derive(Debug)]
struct Producer {
    /// When its old connection was opened, and when a write on it was last refused.
    connected: RangeInclusive<TimestampMs>,
    connection: Weak<Arrival>,
    /// Whether it was made to ask for metadata.
    is_refreshing: bool,
}

impl DisplacedProducers {
    /// The code for a refused write; `None` unless its producer is in its grace period.
    pub fn retriable_code(&self, write: Demotion<'_>, now: TimestampMs) -> Option<ErrorCode> {
        let (Demotion { arrival, started_at, .. }, client) = (write, write.client());
        let mut all = self.0.lock();
        let is_old = arrival.opened_at < started_at;
        let has_returned = all.get(&client).is_some_and(|it| {
            it.connected.contains(&started_at) && it.connection.strong_count() == 0
        });
        if now.0 - started_at.0 >= GRACE_MS || !(is_old || has_returned) {
            return None;
        }
        if all.len() >= PRODUCERS_MAX {
            all.retain(|_, it| now.0 - it.connected.end().0 < GRACE_MS);
        }
        if is_old && all.len() < PRODUCERS_MAX {
            let (connected, connection) = (arrival.opened_at..=now, Arc::downgrade(arrival));
            let is_refreshing = all.get(&client).is_some_and(|it| it.is_refreshing);
            all.insert(client, Producer { connected, connection, is_refreshing });
        }
        if !arrival.take_refresh(now) {
            return Some(ErrorCode::NotEnoughReplicas);
        }
        all.entry(client).and_modify(|it| it.is_refreshing = true);
        Some(ErrorCode::NotLeaderOrFollower)
    }

    /// Whether a Metadata request sends its client back: once for each old connection, and
    /// whenever a refused write has caused it.
    pub fn sends_back(&self, request: Demotion<'_>) -> bool {
        let is_old = request.arrival.awaits_rebootstrap(request.started_at);
        if is_old {
            *request.arrival.bootstrapped_at.lock() = request.started_at;
        }
        let mut all = self.0.lock();
        all.get_mut(&request.client()).is_some_and(|it| take(&mut it.is_refreshing)) || is_old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_passes_to_the_same_client_after_a_reconnect_and_ends_after_two_minutes() {
        let all = DisplacedProducers::default();
        let grants = |client_id, arrival: &Arc<Arrival>, started_at, now| {
            let (address, started_at) = ([127, 0, 0, 1].into(), TimestampMs(started_at));
            let write = Demotion { arrival, address, client_id, started_at };
            all.retriable_code(write, TimestampMs(now)).is_some()
        };
        let (old, new) = (Arrival::new(TimestampMs(1)), Arrival::new(TimestampMs(30)));
        assert!(grants("a", &old, 10, 20));
        assert!(!grants("a", &new, 10, 40), "the first client is still connected");
        drop(old);
        assert!(grants("a", &new, 10, 40));
        assert!(!grants("b", &new, 10, 40));
        assert!(!grants("a", &new, 25, 40), "it was gone before that start");
        assert!(!grants("a", &new, 10, 10 + GRACE_MS));
    }
}
