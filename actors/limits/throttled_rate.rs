//! A rate limiter, in bytes per second, shared by the throttled partitions that a node mirrors,
//! leads or follows. Callers decide which partitions are throttled.
//!
//! Bytes are counted once they have arrived: a leader sends a first batch whole, however little is
//! requested. Each byte takes its time at the rate, and the next request waits until that is over.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How much unused time counts: after a pause, this much may arrive at once.
const BURST: Duration = Duration::from_secs(1);

/// A request waits until it may fetch this many bytes, so that a high rate needs few requests.
const REQUEST_BYTES: u64 = 1 << 20;

/// The longest wait for that many bytes, so that a low rate is steady.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// How long bytes that could not be held back may delay the others: the window over which Kafka
/// measures a rate.
const EXEMPT_DELAY_MAX: Duration = Duration::from_secs(10);

/// The rate that a node's fetches share.
#[derive(Debug)]
pub struct ThrottledRate {
    budget: Mutex<Budget>,
    changed: Notify,
    /// Times count from one burst before this.
    started: Instant,
}

impl ThrottledRate {
    /// A rate in bytes per second.
    pub(crate) fn new(rate: u64) -> ThrottledRate {
        let budget = Mutex::new(Budget::new(rate, BURST));
        ThrottledRate { budget, changed: Notify::new(), started: Instant::now() }
    }

    /// Changes the rate at once: bytes fetched before no longer delay any request.
    pub fn set(&self, rate: u64) {
        let now = self.now();
        let mut budget = self.budget.lock();
        if budget.rate != rate {
            *budget = Budget::new(rate, now);
            self.changed.notify_waiters();
        }
    }

    /// How many bytes to request now; `None` if the next request has to wait.
    pub(crate) fn allowance(&self) -> Option<usize> {
        self.budget.lock().allowance(self.now())
    }

    /// Counts bytes that have arrived.
    pub(crate) fn spend(&self, bytes: usize) {
        self.budget.lock().spend(bytes, self.now());
    }

    /// Counts bytes that did not have to wait for an allowance.
    pub(crate) fn spend_exempt(&self, bytes: usize) {
        self.budget.lock().spend_exempt(bytes, self.now());
    }

    /// Returns once there is an allowance. Another fetcher may be faster to use it.
    pub async fn ready(&self) {
        loop {
            // Before the pause is read, so that no change is missed.
            let changed = self.changed.notified();
            let pause = self.budget.lock().pause(self.now());
            if pause.is_zero() {
                return;
            }
            // After a change the pause has to be computed again.
            let _ = tokio::time::timeout(pause, changed).await;
        }
    }

    fn now(&self) -> Duration {
        BURST + self.started.elapsed()
    }
}

/// The arithmetic. Times are durations since some moment at least one burst ago.
#[derive(Debug)]
struct Budget {
    /// Bytes per second.
    rate: u64,
    /// When the bytes fetched so far are paid for; time after that may be used.
    paid_until: Duration,
}

impl Budget {
    fn new(rate: u64, now: Duration) -> Budget {
        Budget { rate, paid_until: now.saturating_sub(BURST) }
    }

    fn allowance(&self, now: Duration) -> Option<usize> {
        if !self.pause(now).is_zero() {
            return None;
        }
        let unused = now.saturating_sub(self.paid_until).min(BURST);
        let bytes = u128::from(self.rate) * unused.as_nanos() / BURST.as_nanos();
        Some(usize::try_from(bytes).unwrap_or(usize::MAX).max(1))
    }

    /// The time until the next request may be sent.
    fn pause(&self, now: Duration) -> Duration {
        if self.rate == 0 {
            return Duration::MAX;
        }
        let least = self.time_for(REQUEST_BYTES).min(REQUEST_INTERVAL);
        self.paid_until.saturating_add(least).saturating_sub(now)
    }

    fn spend(&mut self, bytes: usize, now: Duration) {
        let begun = self.paid_until.max(now.saturating_sub(BURST));
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.paid_until = begun.saturating_add(self.time_for(bytes));
    }

    fn spend_exempt(&mut self, bytes: usize, now: Duration) {
        let latest = self.paid_until.max(now + EXEMPT_DELAY_MAX);
        self.spend(bytes, now);
        self.paid_until = self.paid_until.min(latest);
    }

    fn time_for(&self, bytes: u64) -> Duration {
        let nanos = u128::from(bytes) * Duration::from_secs(1).as_nanos();
        let nanos = nanos.checked_div(u128::from(self.rate)).unwrap_or(u128::MAX);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes fetched in a time by fetchers that take turns. A response has whole batches: at least
    /// one, and as many as were requested. Each takes `latency`.
    fn fetched(rate: u64, batch: usize, latency: Duration, time: Duration) -> usize {
        let mut budget = Budget::new(rate, BURST);
        let mut now = BURST;
        let mut bytes = 0;
        while now < BURST + time {
            if let Some(allowance) = budget.allowance(now) {
                now += latency;
                let response = (allowance.min(10 << 20) / batch).max(1) * batch;
                budget.spend(response, now);
                bytes += response;
            } else {
                now += budget.pause(now);
            }
        }
        bytes
    }

    #[test]
    fn average_throughput_matches_small_and_large_rates() {
        let time = Duration::from_secs(100);
        for rate in [100, 1_000, 50_000, 10_000_000, 1_000_000_000] {
            for batch in [70, 10_000, 1_000_000] {
                let expected = usize::try_from(rate).unwrap() * 100;
                if batch > expected {
                    continue;
                }
                let bytes = fetched(rate, batch, Duration::from_millis(1), time);
                let slack = expected / 50 + batch;
                let range = expected.saturating_sub(slack)..=expected + slack;
                assert!(range.contains(&bytes), "{bytes} at {rate}/s in batches of {batch}");
            }
        }
    }

    #[test]
    fn rate_change_resets_the_usage() {
        let mut budget = Budget::new(1, BURST);
        budget.spend(1_000_000, BURST);
        assert!(budget.pause(BURST) > Duration::from_secs(900_000));
        assert_eq!(Budget::new(2, BURST).allowance(BURST), Some(2));
    }

    #[test]
    fn exempt_bytes_count_but_leave_a_bounded_debt() {
        let mut budget = Budget::new(1_000, BURST);
        budget.spend_exempt(3_000, BURST);
        assert_eq!(budget.pause(BURST), Duration::from_secs(2) + REQUEST_INTERVAL);
        budget.spend_exempt(1 << 30, BURST);
        assert_eq!(budget.pause(BURST), EXEMPT_DELAY_MAX + REQUEST_INTERVAL);
        budget.spend(60_000, BURST);
        budget.spend_exempt(1, BURST);
        assert!(budget.pause(BURST) > Duration::from_secs(70), "other debt is kept");
    }

    #[test]
    fn no_rate_limits_nothing_and_a_rate_of_zero_fetches_nothing() {
        let mut unlimited = Budget::new(i64::MAX.unsigned_abs(), BURST);
        unlimited.spend(usize::MAX, BURST);
        unlimited.spend(1 << 40, BURST);
        assert!(unlimited.allowance(BURST + BURST * 3).unwrap() > 1 << 40);
        let mut none = Budget::new(0, BURST);
        none.spend(1, BURST);
        assert_eq!(none.allowance(Duration::from_secs(1 << 40)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn rate_change_wakes_a_waiting_fetcher() {
        let rate = ThrottledRate::new(0);
        let change = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            rate.set(10);
            rate.spend(100);
        };
        let begun = Instant::now();
        tokio::join!(rate.ready(), change);
        // 100 bytes at 10 per second, less the burst, and 100 ms for the next request.
        assert_eq!(begun.elapsed().as_millis(), 14_100);
        rate.set(u64::MAX);
        rate.ready().await;
        assert_eq!(begun.elapsed().as_millis(), 14_100);
    }
}
