//! A semaphore that serves accounts in turn, regardless of how many waiters each account has.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::BudgetOwner;

/// Each account has its own queue, and only the head of each queue competes for a permit.
#[derive(Debug)]
pub struct FairSemaphore {
    permits: Arc<Semaphore>,
    queues: Queues,
}

/// The queues of the accounts that have waiters.
type Queues = Arc<Mutex<BTreeMap<BudgetOwner, Queue>>>;

#[derive(Debug)]
struct Queue {
    waiters: usize,
    /// Has a single permit, which the head of the queue holds.
    head: Arc<Semaphore>,
}

/// A place in an account's queue. The queue is removed when its last waiter is dropped.
#[derive(Debug)]
struct Waiter {
    queues: Queues,
    owner: BudgetOwner,
}

/// A permit whose holder stays at the head of its queue. The account cannot get a second permit
/// until this one is dropped.
#[derive(Debug)]
pub struct OnlyPermit {
    permit: OwnedSemaphorePermit,
    _head: OwnedSemaphorePermit,
    _waiter: Waiter,
}

impl FairSemaphore {
    /// Creates the semaphore. Without competition, a single account can get all `permits`.
    pub fn new(permits: usize) -> FairSemaphore {
        FairSemaphore { permits: Arc::new(Semaphore::new(permits)), queues: Arc::default() }
    }

    /// Waits for a permit. Safe to cancel.
    pub async fn acquire(&self, owner: BudgetOwner) -> OwnedSemaphorePermit {
        self.acquire_only(owner).await.permit
    }

    /// Waits for a permit. The account cannot get another permit until this one is dropped.
    pub async fn acquire_only(&self, owner: BudgetOwner) -> OnlyPermit {
        let head = {
            let mut queues = self.queues.lock();
            let queue = queues
                .entry(owner.clone())
                .or_insert_with(|| Queue { waiters: 0, head: Arc::new(Semaphore::new(1)) });
            queue.waiters += 1;
            Arc::clone(&queue.head)
        };
        let waiter = Waiter { queues: Arc::clone(&self.queues), owner };
        let head = head.acquire_owned().await.expect("a queue is never closed");
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        OnlyPermit { permit, _head: head, _waiter: waiter }
    }

    /// Whether a permit is free and nobody waits for one.
    pub fn has_free_permit(&self) -> bool {
        self.permits.available_permits() > 0 && self.queues.lock().is_empty()
    }

    /// Whether no permit is left, and `owner` holds an [`OnlyPermit`] or is waiting for a permit.
    pub(crate) fn is_exhausted_with(&self, owner: &BudgetOwner) -> bool {
        self.permits.available_permits() == 0 && self.queues.lock().contains_key(owner)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(&self.owner) else { return };
        queue.waiters -= 1;
        if queue.waiters == 0 {
            queues.remove(&self.owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn waiter_overtakes_the_backlog_of_another_account() {
        let semaphore = &FairSemaphore::new(1);
        let order = &Mutex::new(String::new());
        join_all(["a", "a", "a", "a", "b"].map(|name| async move {
            let _permit = semaphore.acquire(BudgetOwner::Principal(name.into())).await;
            order.lock().push_str(name);
            tokio::task::yield_now().await;
        }))
        .await;
        assert_eq!(*order.lock(), "aabaa");
        assert!(semaphore.queues.lock().is_empty());
    }
}
