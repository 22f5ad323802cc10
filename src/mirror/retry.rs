//! Computes the delay before a retry. The caller counts the attempts.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

/// How long a source may be unreachable before its partitions are FAILED, in milliseconds.
pub const UNREACHABLE_LIMIT_MS: i64 = 30_000;

/// The interval between retries while a permission is missing or the login is refused, in
/// milliseconds.
pub const AUTHORIZATION_RETRY_MS: i64 = 60_000;

/// A doubling delay with a ceiling and jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay, in milliseconds.
    pub initial_ms: i64,
    /// The ceiling before jitter, in milliseconds.
    pub max_ms: i64,
    /// How far jitter moves a delay up or down, in percent.
    pub jitter_percent: i64,
}

/// How ordinary failures are retried: the broker settings `mirror.failed.retry.*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureRetries {
    /// The delays.
    pub backoff: Backoff,
    /// Attempts after which a failure is permanent; 0 disables retries.
    pub attempts_max: i16,
}

impl Default for FailureRetries {
    /// The settings' defaults: 1 s doubling to 300 s, 100 attempts.
    fn default() -> FailureRetries {
        FailureRetries {
            backoff: Backoff { initial_ms: 1_000, max_ms: 300_000, jitter_percent: 20 },
            attempts_max: 100,
        }
    }
}

impl Backoff {
    /// Probes of an unreachable source: 1 s doubling to 60 s.
    pub const PROBE: Backoff = Backoff { initial_ms: 1_000, max_ms: 60_000, jitter_percent: 20 };
    /// Calls inside the cluster (coordinator, controller, own log): 50 ms doubling to 5 s.
    pub const LOCAL: Backoff = Backoff { initial_ms: 50, max_ms: 5_000, jitter_percent: 20 };

    /// The delay before attempt `attempt` (from 1), in milliseconds. The same arguments always
    /// give the same delay.
    #[must_use]
    pub fn delay_ms(self, attempt: u32, seed: u64) -> i64 {
        let doublings = attempt.saturating_sub(1).min(32);
        let base = self.initial_ms.saturating_mul(1_i64 << doublings).min(self.max_ms);
        let spread = base * self.jitter_percent / 100;
        if spread == 0 {
            return base;
        }
        let range = u64::try_from(2 * spread + 1).expect("a spread is positive here");
        let offset = SplitMix64::seed_from_u64(seed ^ u64::from(attempt)).next_u64() % range;
        base - spread + i64::try_from(offset).expect("an offset is below a range made of an i64")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_ceiling_within_the_jitter() {
        for seed in 0..50 {
            for (attempt, base) in
                [(1, 1_000), (2, 2_000), (3, 4_000), (9, 256_000), (40, 300_000)]
            {
                let delay = FailureRetries::default().backoff.delay_ms(attempt, seed);
                assert!((base * 8 / 10..=base * 12 / 10).contains(&delay), "{attempt}: {delay}");
            }
        }
    }

    #[test]
    fn jitter_varies_by_seed_and_is_repeatable() {
        let delays: std::collections::BTreeSet<i64> =
            (0..100).map(|seed| Backoff::PROBE.delay_ms(7, seed)).collect();
        assert!(delays.len() > 90, "{}", delays.len());
        assert_eq!(Backoff::PROBE.delay_ms(7, 1), Backoff::PROBE.delay_ms(7, 1));
    }
}
