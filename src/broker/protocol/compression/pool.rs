//! Keeps the contexts and buffers of codecs between batches. Setting one up can take longer than
//! the work on a small batch.
//!
//! A pool belongs to the process and not to a thread: a large batch takes its context along to
//! another thread, and the memory must not grow with the number of threads. Whoever takes an item
//! resets it, so it does not matter how the previous use has ended.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The memory of the unused items of one pool.
const IDLE_BYTES_MAX: usize = 8 << 20;

/// Unused items. The most recently used one is taken first, because it may still be in the
/// processor's cache.
pub(super) struct Pool<T> {
    idle: Mutex<Vec<T>>,
    size_of: fn(&T) -> usize,
}

/// An item that returns to its pool when it is dropped, if there is room.
pub(super) struct Pooled<T: 'static> {
    pool: &'static Pool<T>,
    item: Option<T>,
}

impl<T> Pool<T> {
    /// A pool whose items each occupy `size_of` bytes.
    pub(super) const fn new(size_of: fn(&T) -> usize) -> Pool<T> {
        Pool { idle: Mutex::new(Vec::new()), size_of }
    }

    /// An unused item, or else a new one.
    pub(super) fn take(&'static self, create: impl FnOnce() -> T) -> Pooled<T> {
        self.take_matching(|_| true, create)
    }

    /// An unused item that `matches`, or else a new one.
    pub(super) fn take_matching(
        &'static self,
        matches: impl Fn(&T) -> bool,
        create: impl FnOnce() -> T,
    ) -> Pooled<T> {
        let mut idle = self.lock();
        let found = idle.iter().rposition(matches).map(|index| idle.remove(index));
        drop(idle);

        Pooled { pool: self, item: Some(found.unwrap_or_else(create)) }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<T>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Deref for Pooled<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.item.as_ref().expect("only dropping takes the item")
    }
}

impl<T> DerefMut for Pooled<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.item.as_mut().expect("only dropping takes the item")
    }
}

impl<T> Drop for Pooled<T> {
    fn drop(&mut self) {
        let size_of = self.pool.size_of;
        let Some(item) = self.item.take() else { return };

        let mut idle = self.pool.lock();
        if idle.iter().chain([&item]).map(size_of).sum::<usize>() <= IDLE_BYTES_MAX {
            idle.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_reused_as_far_as_they_fit_the_pool() {
        static POOL: Pool<usize> = Pool::new(|bytes| *bytes);
        drop(POOL.take(|| IDLE_BYTES_MAX + 1));
        assert!(POOL.lock().is_empty());

        drop([(); 5].map(|()| POOL.take(|| IDLE_BYTES_MAX / 2)));
        assert_eq!(POOL.lock().len(), 2);
        assert_eq!(*POOL.take(|| 1), IDLE_BYTES_MAX / 2);
        assert_eq!(*POOL.take_matching(|bytes| *bytes == 1, || 1), 1);
    }
}
