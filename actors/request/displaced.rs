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
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use protocol::batch::crc32c;
use protocol::error_code::ErrorCode;
use protocol::ids::TimestampMs;

/// How long after the start their writes are retried: the default of `delivery.timeout.ms`.
const GRACE_MS: i64 = 120_000;

/// How often a producer that keeps retrying is made to refresh its metadata.
const REFRESH_MS: i64 = 1_000;

/// How long a client may take to reach the other cluster. Any metadata from here would undo its
/// move: librdkafka asks again, and a Java consumer reconnects to its old leaders.
const MOVE_MS: i64 = 5_000;

/// How many clients a broker remembers.
const CLIENTS_MAX: usize = 10_000;

/// When a connection was opened, and what it has been told since.
#[derive(Debug)]
pub struct Arrival {
    opened_at: TimestampMs,
    /// When its client was first sent back after the latest start.
    sent_back_at: Mutex<Option<TimestampMs>>,
    is_dismissed: AtomicBool,
    /// The only client that is remembered for it, though each request may have another id.
    client: OnceLock<(IpAddr, u32)>,
    refresh_due_at: Mutex<Option<TimestampMs>>,
    /// [`Client::has_disconnected`], once the connection is known as one of a displaced client.
    has_disconnected: Mutex<Option<Arc<AtomicBool>>>,
}

impl Drop for Arrival {
    fn drop(&mut self) {
        if let Some(has_disconnected) = self.has_disconnected.get_mut() {
            has_disconnected.store(true, Ordering::Relaxed);
        }
    }
}

impl Arrival {
    /// A connection that is opened now.
    pub fn new(now: TimestampMs) -> Arc<Arrival> {
        Arc::new(Arrival {
            opened_at: now,
            sent_back_at: Mutex::default(),
            is_dismissed: AtomicBool::new(false),
            client: OnceLock::new(),
            refresh_due_at: Mutex::default(),
            has_disconnected: Mutex::default(),
        })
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
    pub now: TimestampMs,
}

impl Demotion<'_> {
    fn client(&self) -> (IpAddr, u32) {
        (self.address, crc32c(self.client_id.as_bytes()))
    }
}

/// The displaced clients of a broker, by address and checksum of the client id. They may ask for
/// metadata on another connection, and return on one if their bootstrap servers still lead here.
#[derive(Debug, Default)]
pub struct DisplacedClients(Mutex<BTreeMap<(IpAddr, u32), Client>>);

/// One client, or several that cannot be told apart.
#[derive(Debug)]
struct Client {
    /// When its first old connection was opened, and when one was last used.
    connected: RangeInclusive<TimestampMs>,
    /// Whether one of them has been closed.
    has_disconnected: Arc<AtomicBool>,
    /// Whether a refused write has made it ask for metadata.
    is_refreshing: bool,
}

impl DisplacedClients {
    /// The code for a refused write; `None` unless its producer is in its grace period.
    pub fn retriable_code(&self, write: Demotion<'_>) -> Option<ErrorCode> {
        self.last_seen(write).filter(|_| write.now.0 - write.started_at.0 < GRACE_MS)?;
        if !write.arrival.take_refresh(write.now) {
            return Some(ErrorCode::NotEnoughReplicas);
        }
        self.0.lock().entry(write.client()).and_modify(|it| it.is_refreshing = true);
        Some(ErrorCode::NotLeaderOrFollower)
    }

    /// Whether the client has not had the time to move yet.
    pub fn must_leave(&self, request: Demotion<'_>) -> bool {
        let is_recent = |at: TimestampMs| request.now.0 - at.0 < MOVE_MS;
        let sent_back_at = *request.arrival.sent_back_at.lock();
        sent_back_at.is_none_or(|at| at < request.started_at || is_recent(at))
            && self.last_seen(request).is_some_and(is_recent)
    }

    /// Whether a Metadata request sends its client back: if that must leave, or if a refused write
    /// has caused the request.
    pub fn sends_back(&self, request: Demotion<'_>) -> bool {
        let must_leave = self.must_leave(request);
        let mut sent_back_at = request.arrival.sent_back_at.lock();
        if must_leave && *sent_back_at < Some(request.started_at) {
            *sent_back_at = Some(request.now);
        }
        let mut all = self.0.lock();
        all.get_mut(&request.client()).is_some_and(|it| take(&mut it.is_refreshing)) || must_leave
    }

    /// When the client last used a connection from before the start: now if this is one. `None` if
    /// it had none, or all are still open and so may be those of other clients.
    fn last_seen(&self, request: Demotion<'_>) -> Option<TimestampMs> {
        let (Demotion { arrival, started_at, now, .. }, client) = (request, request.client());
        let mut all = self.0.lock();
        if arrival.opened_at >= started_at {
            let old = all.get(&client).filter(|it| it.has_disconnected.load(Ordering::Relaxed))?;
            return old.connected.contains(&started_at).then_some(*old.connected.end());
        }
        if *arrival.client.get_or_init(|| client) != client {
            return Some(now);
        }
        let is_current = |it: &Client| now.0 - it.connected.end().0 < GRACE_MS;
        let mut known = all.remove(&client).filter(is_current).unwrap_or_else(|| Client {
            connected: now..=now,
            has_disconnected: Arc::default(),
            is_refreshing: false,
        });
        known.connected = arrival.opened_at.min(*known.connected.start())..=now;
        *arrival.has_disconnected.lock() = Some(Arc::clone(&known.has_disconnected));
        if all.len() >= CLIENTS_MAX {
            all.retain(|_, it| is_current(it));
        }
        if all.len() < CLIENTS_MAX {
            all.insert(client, known);
        }
        Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_passes_to_the_same_client_after_a_reconnect_and_ends_after_two_minutes() {
        let all = DisplacedClients::default();
        let grants = |client_id, arrival: &Arc<Arrival>, started_at, now| {
            let (address, started_at) = ([127, 0, 0, 1].into(), TimestampMs(started_at));
            let write =
                Demotion { arrival, address, client_id, started_at, now: TimestampMs(now) };
            all.retriable_code(write).is_some()
        };
        let (old, new) = (Arrival::new(TimestampMs(1)), Arrival::new(TimestampMs(30)));
        assert!(grants("a", &old, 10, 20));
        assert!(!grants("a", &new, 10, 40), "the first client is still connected");
        let namesake = Arrival::new(TimestampMs(2));
        assert!(grants("a", &namesake, 10, 21));
        drop(old);
        assert!(grants("a", &new, 10, 40));
        assert!(!grants("b", &new, 10, 40));
        assert!(!grants("a", &new, 25, 40), "it was gone before that start");
        assert!(!grants("a", &new, 10, 10 + GRACE_MS));
    }

    #[test]
    fn connection_with_many_client_ids_takes_one_entry() {
        let (all, arrival) = (DisplacedClients::default(), &Arrival::new(TimestampMs(1)));
        let (address, now) = ([127, 0, 0, 1].into(), TimestampMs(2));
        for client_id in ["a", "b", "c"] {
            assert!(all.must_leave(Demotion {
                arrival,
                address,
                client_id,
                started_at: now,
                now
            }));
        }
        assert_eq!(all.0.lock().len(), 1);
    }
}
