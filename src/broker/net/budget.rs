//! Divides a resource, such as memory or connections, among the accounts of those who use it.
//!
//! There is one rule: what an account holds, plus two thirds of what all others hold, must fit
//! into the budget. So an account that is alone gets all of it, a third is left for the next, and
//! busy accounts converge on equal shares. Together they stay below 1.5 times the budget.
//!
//! Requests that each hold part of their memory could wait for each other forever, so one
//! request of an account at a time may overdraw the budget.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::fair_semaphore::{FairSemaphore, OnlyPermit};

/// How many accounts may overdraw at a time: more than one, so that none can block the others.
const OVERDRAFTS_MAX: usize = 2;

/// Whose account it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BudgetOwner {
    /// This process.
    Process,
    /// The callers from one address that have not authenticated.
    Address(IpAddr),
    /// A principal, wherever it connects from.
    Principal(Arc<str>),
    /// The source of the mirror with this name.
    Mirror(Arc<str>),
}

/// An amount that accounts share. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    ledger: Mutex<Ledger>,
    released: Notify,
    overdraft: FairSemaphore,
}

#[derive(Debug, Default)]
struct Ledger {
    total: usize,
    /// The sum of `held`, in which no account counts for more than `total`.
    used: usize,
    /// Only accounts that hold something.
    held: BTreeMap<BudgetOwner, usize>,
    /// Only accounts with waiters: their number, and the permit of the first in line.
    queues: BTreeMap<BudgetOwner, (usize, Arc<Semaphore>)>,
}

/// One owner's access to a budget. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Account {
    budget: Arc<Shared>,
    owner: BudgetOwner,
}

/// An amount that is charged to an account until this is dropped.
#[derive(Debug)]
pub struct Grant {
    account: Account,
    amount: usize,
    overdraft: Option<Arc<OnlyPermit>>,
}

/// Counts as waiting until it is dropped.
struct Waiter<'a> {
    account: &'a Account,
    turn: Arc<Semaphore>,
}

impl Budget {
    /// A budget of which a single account can get `total`.
    pub fn new(total: usize) -> Budget {
        Budget(Arc::new(Shared {
            ledger: Mutex::new(Ledger { total, ..Ledger::default() }),
            released: Notify::new(),
            overdraft: FairSemaphore::new(OVERDRAFTS_MAX),
        }))
    }

    /// The account of `owner`. It takes no space while it holds nothing.
    pub fn account(&self, owner: BudgetOwner) -> Account {
        Account { budget: Arc::clone(&self.0), owner }
    }
}

impl Ledger {
    fn held(&self, owner: &BudgetOwner) -> usize {
        self.held.get(owner).copied().unwrap_or(0)
    }

    fn room(&self, owner: &BudgetOwner) -> usize {
        let own = self.held(owner).min(self.total);
        let others = self.used - own;
        (self.total - own).saturating_sub(others - others / 3)
    }

    fn replace(&mut self, owner: &BudgetOwner, old: usize, new: usize) {
        let held = self.held.entry(owner.clone()).or_default();
        self.used -= self.total.min(*held);
        *held = *held - old + new;
        self.used += self.total.min(*held);
        if *held == 0 {
            self.held.remove(owner);
        }
    }
}

impl Account {
    /// Has no limit: for peers that are trusted.
    pub fn unlimited() -> Account {
        Budget::new(usize::MAX).account(BudgetOwner::Process)
    }

    /// A grant of nothing, which can grow.
    pub fn grant(self) -> Grant {
        Grant { account: self, amount: 0, overdraft: None }
    }

    /// Takes all of `amount` if there is room for it.
    pub fn try_take(self, amount: usize) -> Option<Grant> {
        let mut grant = self.grant();
        grant.try_grow(amount, Turn::NotQueued).then_some(grant)
    }

    /// Takes up to `wanted`, but at most a quarter of the room, so that the account's next caller
    /// gets something, too. Takes nothing while requests of the account wait.
    pub fn take_some(self, wanted: usize) -> Grant {
        let mut ledger = self.budget.ledger.lock();
        let has_waiters = ledger.queues.contains_key(&self.owner);
        let amount = if has_waiters { 0 } else { wanted.min(ledger.room(&self.owner) / 4) };
        ledger.replace(&self.owner, 0, amount);
        drop(ledger);
        Grant { account: self, amount, overdraft: None }
    }

    /// Whose it is.
    pub fn owner(&self) -> &BudgetOwner {
        &self.owner
    }

    /// How much more the account could take now.
    pub fn room(&self) -> usize {
        self.budget.ledger.lock().room(&self.owner)
    }

    /// How much the account could take if the budget were unused.
    pub fn capacity(&self) -> usize {
        self.budget.ledger.lock().total
    }

    /// Whether someone waits who has a claim to what this account holds. An account that holds
    /// more has none, except to the overdraft.
    pub fn is_contended(&self) -> bool {
        let ledger = self.budget.ledger.lock();
        let overdraws = self.budget.overdraft.is_exhausted_with(&self.owner);
        ledger
            .queues
            .keys()
            .any(|other| overdraws || ledger.held(other) <= ledger.held(&self.owner))
    }

    fn enqueue(&self) -> Waiter<'_> {
        let mut ledger = self.budget.ledger.lock();
        let queue = ledger.queues.entry(self.owner.clone());
        let (count, turn) = queue.or_insert_with(|| (0, Arc::new(Semaphore::new(1))));
        *count += 1;
        Waiter { account: self, turn: Arc::clone(turn) }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut ledger = self.account.budget.ledger.lock();
        match ledger.queues.get_mut(&self.account.owner) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(ledger.queues.remove(&self.account.owner)),
        }
    }
}

/// Where a grant that wants to grow stands in its owner's queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// It must not overtake grants that are waiting.
    NotQueued,
    /// Its turn has come: it may take whatever room there is.
    FirstInQueue,
}

impl Grant {
    /// Grows to at least `amount`, or overdraws. It queues only behind requests of the same
    /// account. Safe to cancel.
    pub async fn grow(&mut self, amount: usize) {
        if !self.overdraws() && !self.try_grow(amount, Turn::NotQueued) {
            // Boxed, so that an idle connection does not hold its space.
            Box::pin(self.wait_for(amount)).await;
        }
    }

    async fn wait_for(&mut self, amount: usize) {
        let account = self.account.clone();
        let waiter = account.enqueue();
        let budget = &account.budget;
        let can_fit = amount <= budget.ledger.lock().total;
        let grown = async {
            let _turn = waiter.turn.acquire().await;
            loop {
                let released = budget.released.notified();
                if self.try_grow(amount, Turn::FirstInQueue) {
                    break;
                }
                released.await;
            }
        };
        let permit = tokio::select! {
            biased;
            () = grown, if can_fit => return,
            permit = budget.overdraft.acquire_only(account.owner.clone()) => permit,
        };
        self.overdraft = Some(Arc::new(permit));
    }

    fn try_grow(&mut self, amount: usize, turn: Turn) -> bool {
        if amount <= self.amount {
            return true;
        }
        let mut ledger = self.account.budget.ledger.lock();
        let owner = &self.account.owner;
        let fits = amount - self.amount <= ledger.room(owner)
            && (turn == Turn::FirstInQueue || !ledger.queues.contains_key(owner));
        if fits {
            ledger.replace(owner, std::mem::replace(&mut self.amount, amount), amount);
        }
        fits
    }

    /// Grows or shrinks to its final amount, and ends an overdraft if there is room for that.
    pub async fn settle(&mut self, amount: usize) {
        self.grow(amount).await;
        if self.try_grow(amount, Turn::FirstInQueue) {
            self.overdraft = None;
            self.set(amount);
        }
    }

    /// Sets the amount even if there is no room: for memory that is already in use.
    pub fn set(&mut self, amount: usize) {
        let old = std::mem::replace(&mut self.amount, amount);
        if old == amount {
            return;
        }
        let mut ledger = self.account.budget.ledger.lock();
        ledger.replace(&self.account.owner, old, amount);
        let has_waiters = !ledger.queues.is_empty();
        drop(ledger);
        if has_waiters {
            self.account.budget.released.notify_waiters();
        }
    }

    /// An empty grant for the same request. It shares an overdraft, or it would wait for this one.
    #[must_use]
    pub fn sibling(&self) -> Grant {
        Grant { account: self.account.clone(), amount: 0, overdraft: self.overdraft.clone() }
    }

    /// The account that it is charged to.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// The amount that is charged; a holder that overdraws may use more.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// True if nothing is reserved.
    pub fn is_none(&self) -> bool {
        self.amount == 0 && !self.overdraws()
    }

    /// True if the holder may overdraw the budget.
    pub fn overdraws(&self) -> bool {
        self.overdraft.is_some()
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    fn account(budget: &Budget, number: u8) -> Account {
        budget.account(BudgetOwner::Address([10, 0, 0, number].into()))
    }

    async fn take(account: &Account, amount: usize) -> Grant {
        let mut grant = account.clone().grant();
        grant.grow(amount).await;
        grant
    }

    #[test]
    fn first_account_gets_the_whole_budget_and_later_ones_a_share() {
        let budget = Budget::new(900);
        let grants = [(1, 900), (2, 300), (3, 100)].map(|(number, room)| {
            assert!(account(&budget, number).try_take(room + 1).is_none());
            account(&budget, number).try_take(room).unwrap()
        });
        drop(grants);
        assert!(budget.0.ledger.lock().held.is_empty());
    }

    #[test]
    fn forced_amount_leaves_the_share_of_others() {
        let budget = Budget::new(900);
        let mut grant = account(&budget, 1).take_some(1_000);
        assert_eq!(grant.amount(), 225);
        grant.set(5_000);
        assert_eq!([1, 2].map(|id| account(&budget, id).room()), [0, 300]);
    }

    #[tokio::test]
    async fn waiters_delay_only_their_own_account() {
        let budget = Budget::new(900);
        let [greedy, modest] = [1, 2].map(|id| account(&budget, id));
        let first = take(&greedy, 800).await;
        let second = take(&greedy, 800).await;
        assert!(second.overdraws() && !first.overdraws());
        let mut third = pin!(take(&greedy, 500));
        assert!(third.as_mut().now_or_never().is_none());
        assert!(take(&greedy, 1).now_or_never().is_none(), "it must not overtake");
        assert_eq!(greedy.clone().take_some(1).amount(), 0);
        let _own = take(&modest, 300).now_or_never().unwrap();
        assert!(greedy.is_contended() && !modest.is_contended());
        drop(first);
        assert_eq!(third.await.amount(), 500);
        assert!(!greedy.is_contended());
    }

    #[tokio::test]
    async fn overdraft_lasts_until_all_of_its_request_fits() {
        let own = account(&Budget::new(100), 1);
        let mut price = take(&own, 200).await.sibling();
        price.settle(300).await;
        assert!(take(&own, 200).now_or_never().is_none());
        price.settle(30).await;
        assert_eq!((own.room(), take(&own, 200).await.overdraws()), (70, true));
    }

    #[tokio::test]
    async fn two_accounts_can_each_overdraw_with_one_request() {
        let budget = Budget::new(100);
        let grants = [1, 1, 2, 3].map(|id| take(&account(&budget, id), 200).now_or_never());
        assert_eq!(grants.each_ref().map(Option::is_some), [true, false, true, false]);
    }
}
