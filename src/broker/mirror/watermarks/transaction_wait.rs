//! Tells a long transaction, for which offsets may wait, from one that is stuck.
//!
//! A coordinator aborts a transaction at its timeout. So one that the source's coordinator still
//! knows is within its timeout, and no clocks have to be compared. All times are this cluster's.

use protocol::ids::TimestampMs;

/// After this long, the source has to confirm that the transactions are running.
const UNCONFIRMED_MAX_MS: i64 = 300_000;

/// How often the source is asked, and how long its confirmation counts.
const CHECK_INTERVAL_MS: i64 = 10_000;
const CONFIRMATION_MS: i64 = 60_000;

/// A wait of this length explains why offsets are old, for as long again after its end.
const LONG_WAIT_MS: i64 = 60_000;

/// For how long open transactions have been all that holds back a round of offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionWait {
    current: Option<CurrentWait>,
    /// When a long wait was last seen.
    long_wait_seen_at: Option<TimestampMs>,
}

#[derive(Clone, Copy, Debug)]
struct CurrentWait {
    /// When the round began, which identifies it.
    round: TimestampMs,
    since: TimestampMs,
    checked_at: Option<TimestampMs>,
    confirmed_at: Option<TimestampMs>,
}

impl TransactionWait {
    /// `round` is the beginning of the pending round, if it waits only for transactions.
    pub fn observe(&mut self, round: Option<TimestampMs>, now: TimestampMs) {
        let earlier = self.current;
        self.current = round.map(|round| {
            let new = CurrentWait { round, since: now, checked_at: None, confirmed_at: None };
            earlier.filter(|wait| wait.round == round).unwrap_or(new)
        });

        if self.current.is_some_and(|wait| now.0 - wait.since.0 >= LONG_WAIT_MS) {
            self.long_wait_seen_at = Some(now);
        }
    }

    /// Whether the source should be asked about the transactions now.
    #[must_use]
    pub fn is_check_due(&self, now: TimestampMs) -> bool {
        self.overdue(now).is_some_and(|wait| !is_within(wait.checked_at, CHECK_INTERVAL_MS, now))
    }

    /// `are_running`: the source's coordinators know all of the transactions.
    pub fn record_check(&mut self, are_running: bool, now: TimestampMs) {
        if let Some(wait) = &mut self.current {
            wait.checked_at = Some(now);
            if are_running {
                wait.confirmed_at = Some(now);
            }
        }
    }

    /// Whether a transaction may never end.
    #[must_use]
    pub fn is_stuck(&self, now: TimestampMs) -> bool {
        self.overdue(now).is_some_and(|wait| !is_within(wait.confirmed_at, CONFIRMATION_MS, now))
    }

    /// Whether the offsets are old because of a long transaction that has just ended. The next
    /// round waits a moment for its records like any other, and is not to blame for their age.
    #[must_use]
    pub fn explains_age(&self, now: TimestampMs) -> bool {
        is_within(self.long_wait_seen_at, LONG_WAIT_MS, now)
    }

    fn overdue(&self, now: TimestampMs) -> Option<CurrentWait> {
        self.current.filter(|wait| now.0 - wait.since.0 >= UNCONFIRMED_MAX_MS)
    }
}

fn is_within(time: Option<TimestampMs>, duration_ms: i64, now: TimestampMs) -> bool {
    time.is_some_and(|time| (0..duration_ms).contains(&(now.0 - time.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> TimestampMs {
        TimestampMs(seconds * 1_000)
    }

    /// The wait of the round that began at 0, as it was seen then and at `seconds`.
    fn waiting_until(seconds: i64) -> TransactionWait {
        let mut wait = TransactionWait::default();
        wait.observe(Some(at(0)), at(0));
        wait.observe(Some(at(0)), at(seconds));
        wait
    }

    #[test]
    fn transaction_is_stuck_after_five_minutes_unless_the_source_confirms_it() {
        let mut wait = waiting_until(299);
        assert!(!wait.is_check_due(at(299)) && !wait.is_stuck(at(299)));
        assert!(wait.is_check_due(at(300)) && wait.is_stuck(at(300)));

        wait.record_check(true, at(300));
        assert!(!wait.is_check_due(at(309)) && wait.is_check_due(at(310)));

        wait.record_check(false, at(310));
        assert!(!wait.is_stuck(at(359)) && wait.is_stuck(at(360)));
    }

    #[test]
    fn consecutive_transactions_do_not_add_up() {
        let mut wait = waiting_until(200);
        wait.observe(Some(at(200)), at(201));
        assert!(!wait.is_stuck(at(500)) && wait.is_stuck(at(501)));
    }

    #[test]
    fn only_a_long_wait_explains_old_offsets_and_only_for_a_while() {
        assert!(!waiting_until(59).explains_age(at(60)));

        let mut wait = waiting_until(400);
        wait.observe(None, at(401));
        assert!(!wait.is_stuck(at(401)));
        assert!(wait.explains_age(at(459)) && !wait.explains_age(at(460)));
    }
}
