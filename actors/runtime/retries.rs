//! Counts the failed attempts of a task or an actor, and pauses it for as long as a [`Backoff`]
//! says.

use std::time::Duration;

use protocol::backoff::Backoff;
use tokio::time::{Instant, sleep, sleep_until};

/// A pause that doubles with each failure. It has no jitter, so that partitions that failed
/// together share a request again.
#[derive(Debug, Clone, Copy)]
pub struct Retries {
    backoff: Backoff,
    failures: u32,
}

impl Retries {
    /// For calls to another node. The first pause is short, because usually that node's image is
    /// only a moment behind.
    pub const BETWEEN_NODES: Retries = Retries::doubling_ms(10, 250);

    /// From a first pause to the longest one, in milliseconds.
    pub const fn doubling_ms(initial_ms: i64, max_ms: i64) -> Retries {
        Retries { backoff: Backoff { initial_ms, max_ms, jitter_percent: 0 }, failures: 0 }
    }

    /// The failures since the last [`Retries::reset`].
    pub fn failures(&self) -> u32 {
        self.failures
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let pause_ms = match self.failures {
            // The first pause is not capped by `max_ms`.
            1 => self.backoff.initial_ms,
            failures => self.backoff.delay_ms(failures, 0),
        };
        Duration::from_millis(pause_ms.unsigned_abs())
    }

    /// Counts a failure, and waits for the next attempt.
    pub async fn wait(&mut self) {
        sleep(self.next_pause()).await;
    }

    /// Like [`Retries::wait`], but returns false at `deadline` if no time is left to try again.
    pub async fn wait_before(&mut self, deadline: Instant) -> bool {
        sleep_until(deadline.min(Instant::now() + self.next_pause())).await;
        Instant::now() < deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_and_starts_over_after_a_reset() {
        let mut retries = Retries::doubling_ms(10, 50);
        assert_eq!([(); 5].map(|()| retries.next_pause().as_millis()), [10, 20, 40, 50, 50]);
        retries.reset();
        assert_eq!(retries.next_pause(), Duration::from_millis(10));
    }

    #[test]
    fn first_pause_ignores_a_lower_limit() {
        let mut retries = Retries::doubling_ms(20, 5);
        assert_eq!([(); 3].map(|()| retries.next_pause().as_millis()), [20, 5, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_at_the_deadline() {
        let mut retries = Retries::doubling_ms(10, 50);
        let deadline = Instant::now() + Duration::from_millis(25);
        assert!(retries.wait_before(deadline).await);
        assert!(!retries.wait_before(deadline).await);
        assert_eq!(Instant::now(), deadline);
    }
}
