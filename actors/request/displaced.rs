//! Clients that were connected when a start made their topic read-only. They belong to the other
//! cluster now, so Metadata sends them back to their bootstrap servers (KIP-1102), and for a while
//! their writes get errors that they retry. All times are on the monotonic clock.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use protocol::batch::crc32c;
use protocol::ids::TimestampMs;

/// How long after the start their writes are retried: the default of `delivery.timeout.ms`.
const GRACE_MS: i64 = 120_000;

/// How often a producer that keeps retrying is made to refresh its metadata.
const REFRESH_MS: i64 = 1_000;

/// How many producers a broker remembers.
const PRODUCERS_MAX: usize = 10_000;

/// When a connection was opened, and what it has been told since.
#[derive(Debug)]
pub struct Arrival {
    opened_at: TimestampMs,
    /// The client knows of no start after this time.
    bootstrapped_at: Mutex<TimestampMs>,
    refresh_due_at: Mutex<Option<TimestampMs>>,
}

impl Arrival {
    /// A connection that is opened now.
    pub fn new(now: TimestampMs) -> Arc<Arrival> {
        let (bootstrapped_at, refresh_due_at) = (Mutex::new(now), Mutex::default());
        Arc::new(Arrival { opened_at: now, bootstrapped_at, refresh_due_at })
    }

    /// Whether the client has yet to be sent back because of a start at this time. True only once.
    pub fn take_rebootstrap(&self, started_at: TimestampMs) -> bool {
        let mut bootstrapped_at = self.bootstrapped_at.lock();
        let is_due = *bootstrapped_at < started_at;
        *bootstrapped_at = started_at.max(*bootstrapped_at);
        is_due
    }

    /// Whether a refused producer should refresh its metadata now, and then be sent back.
    pub fn take_refresh(&self, now: TimestampMs) -> bool {
        let next = TimestampMs(now.0 + REFRESH_MS);
        let mut due_at = self.refresh_due_at.lock();
        let is_due = *due_at.get_or_insert(next) <= now;
        if is_due {
            *due_at = Some(next);
            *self.bootstrapped_at.lock() = TimestampMs(i64::MIN);
        }
        is_due
    }
}

/// The displaced producers of a broker, by address and checksum of the client id. One whose
/// bootstrap servers still lead here returns on a new connection, and must keep its grace period.
#[derive(Debug, Default)]
pub struct DisplacedProducers(Mutex<BTreeMap<(IpAddr, u32), OldConnection>>);

#[derive(Debug)]
struct OldConnection {
    opened_at: TimestampMs,
    refused_at: TimestampMs,
    open: Weak<Arrival>,
}

impl DisplacedProducers {
    /// Whether a producer may retry a write to a topic that was started at `started_at`.
    pub fn grants_grace(
        &self,
        (address, client_id): (IpAddr, &str),
        arrival: &Arc<Arrival>,
        started_at: TimestampMs,
        now: TimestampMs,
    ) -> bool {
        if now.0 - started_at.0 >= GRACE_MS {
            return false;
        }
        let (mut all, key) = (self.0.lock(), (address, crc32c(client_id.as_bytes())));
        let opened_at = arrival.opened_at;
        if opened_at >= started_at {
            return all.get(&key).is_some_and(|old| {
                (old.opened_at..=old.refused_at).contains(&started_at)
                    && old.open.strong_count() == 0
            });
        }
        if all.len() >= PRODUCERS_MAX {
            all.retain(|_, old| now.0 - old.refused_at.0 < GRACE_MS);
        }
        if all.len() < PRODUCERS_MAX {
            let open = Arc::downgrade(arrival);
            all.insert(key, OldConnection { opened_at, refused_at: now, open });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_passes_to_the_same_client_after_a_reconnect_and_ends_after_two_minutes() {
        let all = DisplacedProducers::default();
        let grants = |client_id, arrival: &Arc<Arrival>, started_at, now| {
            let client = ([127, 0, 0, 1].into(), client_id);
            all.grants_grace(client, arrival, TimestampMs(started_at), TimestampMs(now))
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
