//! When a mirror partition retries, and how often.

use protocol::backoff::Backoff;

/// How long a source may be unreachable before its partitions are FAILED, in milliseconds.
pub const UNREACHABLE_LIMIT_MS: i64 = 30_000;

/// The interval between retries while a permission is missing, in milliseconds.
pub const AUTHORIZATION_RETRY_MS: i64 = 60_000;

/// For probes of a source that is unreachable, refuses the login, or lacks the topic.
pub const PROBE_BACKOFF: Backoff = Backoff::new(1_000, 60_000);

/// For calls inside the cluster: coordinator, controller, own log.
pub const LOCAL_BACKOFF: Backoff = Backoff::new(50, 5_000);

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
        FailureRetries { backoff: Backoff::new(1_000, 300_000), attempts_max: 100 }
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
            (0..100).map(|seed| PROBE_BACKOFF.delay_ms(7, seed)).collect();
        assert!(delays.len() > 90, "{}", delays.len());
        assert_eq!(PROBE_BACKOFF.delay_ms(7, 1), PROBE_BACKOFF.delay_ms(7, 1));
    }
}
