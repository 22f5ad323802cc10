//! Tells a long transaction, for which offsets may wait, from one that may be hanging.
//!
//! A coordinator aborts a transaction at its timeout. So one that the source's coordinator still
//! knows is within its timeout, and no clocks have to be compared. All times are this cluster's.
//! If the source does not show its transactions, the longest timeout that it allows bounds a wait.

use protocol::ids::TimestampMs;

/// How often the source is asked while offsets wait for its transactions.
const CHECK_INTERVAL_MS: i64 = 10_000;

/// How long a confirmation counts. It outlasts a failed check, and the transaction itself: the
/// next round waits a moment like any other, and is not to blame for the age of the offsets.
const CONFIRMATION_MS: i64 = 60_000;

/// Kafka's default of `transaction.max.timeout.ms`.
const DEFAULT_TIMEOUT_MAX_MS: i64 = 15 * 60_000;

/// Whether a transaction that has held offsets back for `waited_ms` can be within its timeout.
/// `timeout_max_ms` is the source's `transaction.max.timeout.ms`, if that is known.
#[must_use]
pub fn may_be_running(waited_ms: i64, timeout_max_ms: Option<i64>) -> bool {
    waited_ms <= timeout_max_ms.unwrap_or(DEFAULT_TIMEOUT_MAX_MS)
}

/// What the source has said about the transactions that hold offsets back.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionWait {
    checked_at: Option<TimestampMs>,
    confirmed_at: Option<TimestampMs>,
}

impl TransactionWait {
    #[must_use]
    pub fn is_check_due(&self, now: TimestampMs) -> bool {
        !is_within(self.checked_at, CHECK_INTERVAL_MS, now)
    }

    /// `are_running`: all of the transactions count as within their timeouts.
    pub fn record_check(&mut self, are_running: bool, now: TimestampMs) {
        self.checked_at = Some(now);
        if are_running {
            self.confirmed_at = Some(now);
        }
    }

    /// Whether transactions within their timeouts are known to be why the offsets are old.
    #[must_use]
    pub fn is_confirmed(&self, now: TimestampMs) -> bool {
        is_within(self.confirmed_at, CONFIRMATION_MS, now)
    }
}

fn is_within(time: Option<TimestampMs>, duration_ms: i64, now: TimestampMs) -> bool {
    time.is_some_and(|time| (0..duration_ms).contains(&(now.0 - time.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_confirmation_excuses_a_wait() {
        let at = |seconds: i64| TimestampMs(seconds * 1_000);
        let mut wait = TransactionWait::default();
        assert!(wait.is_check_due(at(0)) && !wait.is_confirmed(at(0)));

        wait.record_check(false, at(0));
        assert!(!wait.is_confirmed(at(0)));
        assert!(!wait.is_check_due(at(9)) && wait.is_check_due(at(10)));

        wait.record_check(true, at(10));
        wait.record_check(false, at(20));
        assert!(wait.is_confirmed(at(69)) && !wait.is_confirmed(at(70)));
    }
}
