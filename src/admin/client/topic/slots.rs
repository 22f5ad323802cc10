//! Bounds the memory of many concurrent readers. Only a reader with a slot may send full-sized
//! fetches. The others read a few small batches (a peek), and wait for a slot if they need more.

use std::sync::Arc;

use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// The number of slots that topics share if they were opened together.
const SLOTS: usize = 16;

pub(super) fn pool() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(SLOTS))
}

/// A slot that is acquired when it is first needed, and held until its last clone is dropped.
/// Readers that wait for each other must share one.
#[derive(Clone, Debug)]
pub struct ReadSlot {
    pool: Arc<Semaphore>,
    permit: Arc<OnceCell<OwnedSemaphorePermit>>,
}

impl ReadSlot {
    pub(super) fn new(pool: Arc<Semaphore>) -> ReadSlot {
        ReadSlot { pool, permit: Arc::default() }
    }

    /// Takes a free slot without waiting, and returns whether the slot is now held.
    pub fn try_acquire(&self) -> bool {
        if self.permit.initialized() {
            return true;
        }
        let Ok(permit) = Arc::clone(&self.pool).try_acquire_owned() else { return false };
        self.permit.set(permit).is_ok()
    }

    /// Waits until the slot is held.
    pub async fn acquire(&self) {
        let permit = self.permit.get_or_try_init(|| Arc::clone(&self.pool).acquire_owned());
        permit.await.expect("the semaphore is never closed");
    }

    /// Divides a fetch size among the slots in use, so that the bytes in flight on a slow link do
    /// not grow with the number of readers.
    pub(super) fn share_of(&self, bytes: i32) -> i32 {
        let in_use = i32::try_from(SLOTS - self.pool.available_permits()).unwrap_or(1);
        (bytes / in_use.max(1)).max(1)
    }
}
