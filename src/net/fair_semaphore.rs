//! A semaphore at which accounts take turns, however many requests each has waiting.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::Owner;

/// Only the first waiter of each account queues for a permit.
#[derive(Debug)]
pub struct FairSemaphore {
    permits: Arc<Semaphore>,
    queues: Queues,
}

/// Only accounts with waiters: their number, and the permit of the first in line.
type Queues = Arc<Mutex<BTreeMap<Owner, (usize, Arc<Semaphore>)>>>;

/// Counts as waiting until it is dropped.
#[derive(Debug)]
struct Waiter(Queues, Owner);

/// A permit whose holder stays first in its account's line.
#[derive(Debug)]
pub struct OnlyPermit {
    permit: OwnedSemaphorePermit,
    _first: OwnedSemaphorePermit,
    _waiter: Waiter,
}

impl FairSemaphore {
    /// An account that is alone can get all `permits`.
    pub fn new(permits: usize) -> FairSemaphore {
        FairSemaphore { permits: Arc::new(Semaphore::new(permits)), queues: Arc::default() }
    }

    /// Waits for a permit. Safe to cancel.
    pub async fn acquire(&self, owner: Owner) -> OwnedSemaphorePermit {
        self.acquire_only(owner).await.permit
    }

    /// The same, but the account gets no other permit while it has this one.
    pub async fn acquire_only(&self, owner: Owner) -> OnlyPermit {
        let queue = {
            let mut queues = self.queues.lock();
            let new = || (0, Arc::new(Semaphore::new(1)));
            let (count, queue) = queues.entry(owner.clone()).or_insert_with(new);
            *count += 1;
            Arc::clone(queue)
        };
        let waiter = Waiter(Arc::clone(&self.queues), owner);
        let first = queue.acquire_owned().await.expect("it is never closed");
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("it is never closed");
        OnlyPermit { permit, _first: first, _waiter: waiter }
    }

    /// Whether no permit is left, and `owner` holds an [`OnlyPermit`] or waits.
    pub(crate) fn is_exhausted_with(&self, owner: &Owner) -> bool {
        self.permits.available_permits() == 0 && self.queues.lock().contains_key(owner)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queues = self.0.lock();
        match queues.get_mut(&self.1) {
            Some((count, _)) if *count > 1 => *count -= 1,
            _ => drop(queues.remove(&self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn waiter_overtakes_the_backlog_of_another_account() {
        let (semaphore, order) = (&FairSemaphore::new(1), &Mutex::new(String::new()));
        join_all(["a", "a", "a", "a", "b"].map(|name| async move {
            let _permit = semaphore.acquire(Owner::Principal(name.into())).await;
            order.lock().push_str(name);
            tokio::task::yield_now().await;
        }))
        .await;
        assert_eq!(*order.lock(), "aabaa");
        assert!(semaphore.queues.lock().is_empty());
    }
}
