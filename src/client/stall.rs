//! Times a wait for many partitions, which may take as long as it makes progress.

use std::time::Duration;

use tokio::time::Instant;

/// A timeout that begins again whenever fewer things are left than ever before.
pub struct StallTimer {
    timeout: Duration,
    fewest_left: usize,
    progressed_at: Instant,
}

impl StallTimer {
    pub fn new(timeout: Duration) -> StallTimer {
        StallTimer { timeout, fewest_left: usize::MAX, progressed_at: Instant::now() }
    }

    /// Notes how many things are `left`. Returns true if none is, or if the wait has stalled.
    pub fn is_over(&mut self, left: usize) -> bool {
        if left < self.fewest_left {
            (self.fewest_left, self.progressed_at) = (left, Instant::now());
        }
        left == 0 || self.progressed_at.elapsed() > self.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_minimum_restarts_the_timeout() {
        let mut timer = StallTimer::new(Duration::from_secs(10));
        let results = [5, 4, 6, 4, 3, 0].map(|left| {
            timer.progressed_at -= Duration::from_secs(11);
            timer.is_over(left)
        });
        assert_eq!(results, [false, false, true, true, false, true]);
    }
}
