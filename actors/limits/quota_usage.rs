//! How much of their quotas clients have used on this node: a token bucket for each group of
//! clients. A bucket may be overdrawn, and the time until it is even again is the throttle time.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use config::QuotaWindows;
use net::{Budget, BudgetOwner, Grant};
use parking_lot::Mutex;
use raft::{Quota, QuotaKey};
use tokio::time::Instant;

/// Clients choose their ids, so each bucket is charged to the account that first uses it. Beyond
/// its share of this number, an account's new groups with the same quota share one bucket.
const BUCKETS_MAX: usize = 50_000;

/// Minimum interval between searches for buckets that can be dropped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The longest throttle time that a response can hold.
const THROTTLE_MAX: Duration = Duration::from_millis(i32::MAX.unsigned_abs() as u64);

/// The buckets. Amounts are in the unit of a quota times seconds: bytes for a byte rate.
#[derive(Debug)]
pub struct QuotaUsage {
    windows: QuotaWindows,
    /// Buckets are found by a keyed hash, because a client id may have 32 KiB.
    hasher: RandomState,
    budget: Budget,
    buckets: Mutex<Buckets>,
}

#[derive(Debug, Default)]
struct Buckets {
    by_group: HashMap<u64, Bucket>,
    swept_at: Option<Instant>,
}

#[derive(Debug)]
struct Bucket {
    balance: f64,
    rate: f64,
    updated_at: Instant,
    _grant: Option<Grant>,
}

impl Bucket {
    fn balance_at(&self, now: Instant) -> f64 {
        self.balance + self.rate * now.duration_since(self.updated_at).as_secs_f64()
    }
}

impl QuotaUsage {
    /// A bucket starts with the quota of a single window, and holds at most that of all windows.
    pub(crate) fn new(windows: QuotaWindows) -> QuotaUsage {
        let budget = Budget::new(BUCKETS_MAX);
        QuotaUsage { windows, budget, hasher: RandomState::new(), buckets: Mutex::default() }
    }

    /// The remainder of a quota; negative if it is overdrawn.
    pub(crate) fn balance(&self, owner: &BudgetOwner, quota: Quota<'_>) -> f64 {
        self.with_balance(owner, quota, |balance| *balance)
    }

    /// Counts an amount, and returns how long its client has to wait.
    pub(crate) fn spend(&self, owner: &BudgetOwner, quota: Quota<'_>, amount: f64) -> Duration {
        self.with_balance(owner, quota, |balance| {
            *balance -= amount;
            if quota.key == QuotaKey::RequestPercentage {
                // Clients never wait for all of this debt, so it would grow without end.
                *balance = balance.max(-quota.value * self.windows.total.as_secs_f64());
            }
            time_to_repay(quota, *balance)
        })
    }

    /// Like [`QuotaUsage::spend`], but counts nothing and returns `None` if the wait would be
    /// longer than a window.
    pub(crate) fn try_spend(
        &self,
        owner: &BudgetOwner,
        quota: Quota<'_>,
        amount: f64,
    ) -> Option<Duration> {
        self.with_balance(owner, quota, |balance| {
            let wait = time_to_repay(quota, *balance - amount);
            (wait <= self.windows.single).then(|| {
                *balance -= amount;
                wait
            })
        })
    }

    fn with_balance<T>(
        &self,
        owner: &BudgetOwner,
        quota: Quota<'_>,
        action: impl FnOnce(&mut f64) -> T,
    ) -> T {
        let mut id = self.hasher.hash_one((quota.key, quota.group));
        let mut buckets = self.buckets.lock();
        let now = Instant::now();
        let rate = quota.value;
        let initial_seconds = self.windows.single.as_secs_f64();
        let mut grant = None;
        if !buckets.by_group.contains_key(&id) {
            let account = self.budget.account(owner.clone());
            if account.room() == 0 {
                buckets.sweep(now, initial_seconds);
            }
            grant = account.try_take(1);
            if grant.is_none() {
                // Accounts are hashed, so that the number of these buckets has a limit too.
                let slot = self.hasher.hash_one(owner) % BUCKETS_MAX as u64;
                id = self.hasher.hash_one((quota.key, rate.to_bits(), slot));
            }
        }
        let new = Bucket { balance: rate * initial_seconds, rate, updated_at: now, _grant: grant };
        let bucket = buckets.by_group.entry(id).or_insert(new);
        let balance = bucket.balance_at(now).min(rate * self.windows.total.as_secs_f64());
        bucket.balance = balance;
        bucket.rate = rate;
        bucket.updated_at = now;
        action(&mut bucket.balance)
    }
}

impl Buckets {
    /// Drops the buckets whose clients gain nothing from a new one.
    fn sweep(&mut self, now: Instant, initial_seconds: f64) {
        if self.swept_at.is_none_or(|swept_at| now >= swept_at + SWEEP_INTERVAL) {
            self.swept_at = Some(now);
            self.by_group
                .retain(|_, bucket| bucket.balance_at(now) < bucket.rate * initial_seconds);
        }
    }
}

fn time_to_repay(quota: Quota<'_>, balance: f64) -> Duration {
    Duration::from_secs_f64((-balance / quota.value).clamp(0.0, THROTTLE_MAX.as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use raft::QuotaGroup;
    use tokio::time::advance;

    use super::*;

    const OWNER: &BudgetOwner = &BudgetOwner::Process;
    const SECOND: Duration = Duration::from_secs(1);

    fn usage() -> QuotaUsage {
        QuotaUsage::new(QuotaWindows { single: SECOND, total: SECOND * 11 })
    }

    fn quota(client_id: &str, value: f64) -> Quota<'_> {
        let group = QuotaGroup::Clients { user: None, client_id: Some(client_id) };
        Quota { key: QuotaKey::ProducerByteRate, value, group }
    }

    #[tokio::test(start_paused = true)]
    async fn debt_is_repaid_at_the_current_rate_and_savings_are_limited() {
        let usage = usage();
        assert_eq!(usage.spend(OWNER, quota("a", 100.0), 500.0), SECOND * 4);
        assert_eq!(usage.spend(OWNER, quota("b", 100.0), 100.0), Duration::ZERO);
        assert_eq!(usage.spend(OWNER, quota("a", 200.0), 0.0), SECOND * 2);
        advance(SECOND * 3600).await;
        assert_eq!(usage.balance(OWNER, quota("a", 200.0)), 2200.0);
    }

    #[tokio::test(start_paused = true)]
    async fn extreme_quotas_have_valid_throttle_times() {
        assert_eq!(usage().spend(OWNER, quota("a", f64::MAX), 1e9), Duration::ZERO);
        assert_eq!(usage().spend(OWNER, quota("a", f64::MIN_POSITIVE), 1e9), THROTTLE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn flood_of_client_ids_is_bounded_and_cancels_no_debt() {
        let usage = usage();
        usage.spend(OWNER, quota("debtor", 1.0), 100.0);
        for number in 0..BUCKETS_MAX + 100 {
            usage.spend(OWNER, quota(&number.to_string(), 1.0), 1.0);
        }
        assert_eq!(usage.buckets.lock().by_group.len(), BUCKETS_MAX + 1);
        assert_eq!(usage.balance(&BudgetOwner::Principal("other".into()), quota("own", 1.0)), 1.0);
        advance(SECOND * 9).await;
        assert_eq!(usage.balance(OWNER, quota("new", 1.0)), 1.0);
        assert_eq!(usage.balance(OWNER, quota("debtor", 1.0)), -90.0);
    }
}
