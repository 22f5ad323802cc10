//! The memory budget for requests that a node is reading or processing. A frame above the floor
//! reserves its bytes before they are allocated, and releases them when it is dropped.
//!
//! Readers that each hold part of their bytes could wait for each other forever, so one reader at
//! a time may overdraw the budget to complete its frame.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory in bytes, shared by all connections of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ByteBudget {
    bytes: Arc<Semaphore>,
    overdraft: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
    total: usize,
}

/// Counts as a waiting reader until dropped.
struct WaitingReader<'a>(&'a AtomicUsize);

impl WaitingReader<'_> {
    fn count(count: &AtomicUsize) -> WaitingReader<'_> {
        count.fetch_add(1, Ordering::Relaxed);
        WaitingReader(count)
    }
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Reserved bytes, released when dropped.
#[derive(Debug, Default)]
pub struct Grant {
    bytes: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl ByteBudget {
    /// A budget of `total` bytes, which one reader at a time may exceed.
    pub fn new(total: usize) -> ByteBudget {
        let total = total.min(Semaphore::MAX_PERMITS);
        ByteBudget {
            bytes: Arc::new(Semaphore::new(total)),
            overdraft: Arc::new(Semaphore::new(1)),
            waiting: Arc::default(),
            total,
        }
    }

    /// Has no limit: for responses, whose size the client has already bounded.
    pub fn unlimited() -> ByteBudget {
        ByteBudget::new(usize::MAX)
    }

    /// Whether a reader is waiting for bytes.
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Bytes that are not reserved.
    pub fn available(&self) -> usize {
        self.bytes.available_permits()
    }

    /// Total size in bytes.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Adds `bytes` to `grant`, waiting until others have released enough. Safe to cancel.
    pub async fn extend(&self, grant: &mut Grant, bytes: usize) {
        if bytes == 0 || grant.overdraft.is_some() {
            return;
        }
        // A frame is below 2^31 bytes by its prefix, so the count always fits.
        let count = u32::try_from(bytes).unwrap_or(u32::MAX);
        let _waiting = WaitingReader::count(&self.waiting);
        tokio::select! {
            biased;
            more = self.bytes.clone().acquire_many_owned(count) => {
                let more = more.expect("the semaphore is never closed");
                match &mut grant.bytes {
                    Some(held) => held.merge(more),
                    None => grant.bytes = Some(more),
                }
            }
            turn = self.overdraft.clone().acquire_owned() => {
                grant.overdraft = Some(turn.expect("the semaphore is never closed"));
            }
        }
    }
}

impl Grant {
    /// Releases the bytes above `bytes`. An overdraft ends only at 0, because its size was never
    /// counted.
    pub fn keep(&mut self, bytes: usize) {
        if bytes == 0 {
            *self = Grant::default();
        } else if let Some(held) = &mut self.bytes {
            drop(held.split(held.num_permits().saturating_sub(bytes)));
        }
    }

    /// Reserved bytes; a reader that overdraws may hold more.
    pub fn bytes(&self) -> usize {
        self.bytes.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// True if nothing is reserved.
    pub fn is_none(&self) -> bool {
        self.bytes.is_none() && self.overdraft.is_none()
    }

    /// True if the holder may overdraw the budget.
    pub fn overdraws(&self) -> bool {
        self.overdraft.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_one_reader_may_overdraw_the_budget() {
        let budget = ByteBudget::new(100);
        let (mut first, mut second, mut third) =
            (Grant::default(), Grant::default(), Grant::default());
        budget.extend(&mut first, 80).await;
        budget.extend(&mut second, 80).await;
        assert!(second.overdraws() && !first.overdraws());
        let moment = std::time::Duration::from_millis(10);
        assert!(tokio::time::timeout(moment, budget.extend(&mut third, 80)).await.is_err());
        drop(first);
        budget.extend(&mut third, 80).await;
        assert_eq!((third.bytes(), third.overdraws()), (80, false));
        drop(second);
        third.keep(10);
        assert_eq!((third.bytes(), budget.available()), (10, 90));
        third.keep(20);
        assert_eq!(budget.available(), 90, "it never takes more");
        third.keep(0);
        assert_eq!((third.is_none(), budget.available()), (true, 100));
    }
}
