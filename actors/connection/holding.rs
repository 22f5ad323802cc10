//! Tracks how much of the node's memory a connection's requests hold, and decides when that is too
//! much. Never grants or reclaims memory itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::{Account, Grant};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A request may hold granted memory at least this long while others wait for some: half of the
/// default request timeout of Kafka's clients.
const HELD_MIN: Duration = Duration::from_secs(15);

/// Byte-seconds that a connection's requests may hold while others wait, so small requests may
/// hold theirs for a long time.
const HELD_BYTE_SECONDS: f64 = 64.0 * 1024.0 * 1024.0;

/// The minimum size that an overdraft counts as, since larger requests may depend on it.
const OVERDRAFT_BYTES: usize = 64 * 1024 * 1024;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The requests of one connection that hold granted memory. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Holding(Arc<Requests>);

#[derive(Debug, Default)]
struct Requests {
    /// Bytes held, since when and on which account, in order of arrival.
    granted: Mutex<BTreeMap<u64, (usize, Instant, Account)>>,
    more: Notify,
}

/// A request registered in a [`Holding`] until this is dropped.
#[derive(Debug)]
pub(super) struct Held {
    holding: Holding,
    number: u64,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.holding.0.granted.lock().remove(&self.number);
    }
}

impl Holding {
    /// Registers a request that holds `bytes` of granted memory; `None` if it holds none.
    pub(super) fn hold(&self, grant: &Grant, bytes: usize) -> Option<Held> {
        let bytes = if grant.overdraws() { bytes.max(OVERDRAFT_BYTES) } else { bytes };
        if bytes == 0 {
            return None;
        }
        let mut granted = self.0.granted.lock();
        let number = granted.last_key_value().map_or(0, |(last, _)| last + 1);
        granted.insert(number, (bytes, Instant::now(), grant.account().clone()));
        drop(granted);
        self.0.more.notify_one();
        Some(Held { holding: self.clone(), number })
    }

    /// Waits until requests have held too much for too long while others waited for memory, and
    /// returns how long. A Fetch may wait for weeks, or its response for a client that does not
    /// read, while the requests behind it keep their memory.
    pub(super) async fn until_overdue(&self) -> Duration {
        loop {
            self.0.more.notified().await;
            let mut short = Duration::ZERO;
            // Sleep even if the request is already gone, or each one would wake the connection.
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if self.0.granted.lock().is_empty() {
                    break;
                }
                let is_short =
                    self.0.granted.lock().values().any(|(.., grant)| grant.is_contended());
                short = if is_short { short + CHECK_INTERVAL } else { Duration::ZERO };
                if let Some(held) = self.held_too_long(short) {
                    return held;
                }
            }
        }
    }

    fn held_too_long(&self, short: Duration) -> Option<Duration> {
        let mut longest = Duration::ZERO;
        let mut byte_seconds = 0.0;
        for (bytes, since, _) in self.0.granted.lock().values() {
            let held = since.elapsed().min(short);
            longest = longest.max(held);
            byte_seconds += *bytes as f64 * held.as_secs_f64();
        }
        (longest >= HELD_MIN && byte_seconds >= HELD_BYTE_SECONDS).then_some(longest)
    }
}

#[cfg(test)]
mod tests {
    use net::{Budget, BudgetOwner};

    use super::*;

    const MIB: usize = 1024 * 1024;
    const LONG: Duration = Duration::from_secs(120);

    async fn granted(budget: &Account, bytes: usize) -> Grant {
        let mut grant = budget.clone().grant();
        grant.grow(bytes).await;
        grant
    }

    #[tokio::test(start_paused = true)]
    async fn only_connections_holding_much_contended_memory_become_overdue() {
        let budget = Budget::new(100 * MIB).account(BudgetOwner::Process);
        let [large, small] = [Holding::default(), Holding::default()];
        let much = granted(&budget, 99 * MIB).await;
        let little = granted(&budget, MIB / 4).await;
        let held = (large.hold(&much, much.amount()), small.hold(&little, little.amount()));
        let alone = tokio::time::timeout(LONG, large.until_overdue()).await;
        assert!(alone.is_err(), "nobody else needs it");

        let overdrawn = granted(&budget, 90 * MIB).await;
        assert!(overdrawn.overdraws());
        let others = budget.clone();
        let other = tokio::spawn(async move { granted(&others, 90 * MIB).await });
        // Other requests that start and finish meanwhile have no effect.
        let busy = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                drop(large.hold(&much, MIB));
            }
        };
        large.0.more.notify_one();
        small.0.more.notify_one();
        tokio::select! {
            biased;
            held = large.until_overdue() => assert_eq!(held, HELD_MIN),
            _ = small.until_overdue() => panic!("it holds next to nothing"),
            () = busy => {}
        }
        drop((held, much, overdrawn));
        other.await.unwrap();
    }
}
