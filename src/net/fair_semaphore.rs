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
    /// Only accounts with waiters: their number, and the permit of the first in line.
    queues: Mutex<BTreeMap<Owner, (usize, Arc<Semaphore>)>>,
}

/// Counts as waiting until it is dropped.
struct Waiter<'a>(&'a FairSemaphore, Owner);

impl FairSemaphore {
    /// An account that is alone can get all `permits`.
    pub fn new(permits: usize) -> FairSemaphore {
        FairSemaphore { permits: Arc::new(Semaphore::new(permits)), queues: Mutex::default() }
    }

    /// Waits for a permit. Safe to cancel.
    pub async fn acquire(&self, owner: Owner) -> OwnedSemaphorePermit {
        let queue = {
            let mut queues = self.queues.lock();
            let new = || (0, Arc::new(Semaphore::new(1)));
            let (count, queue) = queues.entry(owner.clone()).or_insert_with(new);
            *count += 1;
            Arc::clone(queue)
        };
        let _waiter = Waiter(self, owner);
        let _first = queue.acquire().await;
        Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed")
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.permits.available_permits() == 0
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut queues = self.0.queues.lock();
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
