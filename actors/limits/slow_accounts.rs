//! Remembers the accounts whose commands have kept a coordinator busy, and makes them take turns.

use std::collections::BTreeMap;
use std::time::Duration;

use net::{BudgetOwner, FairSemaphore, OnlyPermit};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::sizes::LARGE_REQUEST_THREADS_MAX;

/// A command that takes this long is slow.
pub(crate) const SLOW: Duration = Duration::from_millis(10);

/// After a slow command, its account counts as slow for this many times the command's duration.
pub(crate) const SLOW_PERIOD_FACTOR: u32 = 10;

/// Slow commands do not extend that period further ahead than this.
const SLOW_PERIOD_MAX: Duration = Duration::from_secs(60);

/// The accounts whose commands have been slow, for all coordinator shards of a node.
#[derive(Debug)]
pub(crate) struct SlowAccounts {
    slow_until: Mutex<BTreeMap<BudgetOwner, Instant>>,
    turns: FairSemaphore,
}

impl Default for SlowAccounts {
    fn default() -> SlowAccounts {
        let turns = FairSemaphore::new(LARGE_REQUEST_THREADS_MAX);
        SlowAccounts { slow_until: Mutex::default(), turns }
    }
}

impl SlowAccounts {
    pub(crate) fn contains(&self, owner: &BudgetOwner) -> bool {
        self.slow_until.lock().get(owner).is_some_and(|until| *until > Instant::now())
    }

    /// Notes a slow command of the account.
    pub(crate) fn add(&self, owner: BudgetOwner, took: Duration) {
        let mut slow_until = self.slow_until.lock();
        let now = Instant::now();
        slow_until.retain(|_, until| *until > now);
        let until = slow_until.entry(owner).or_insert(now);
        *until = (*until + took * SLOW_PERIOD_FACTOR).min(now + SLOW_PERIOD_MAX);
    }

    /// Waits until a thread is free, and no other command of the account has a turn.
    pub(crate) async fn wait_for_turn(&self, owner: BudgetOwner) -> OnlyPermit {
        self.turns.acquire_only(owner).await
    }
}
