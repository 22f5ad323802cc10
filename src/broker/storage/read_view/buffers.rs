//! Reuses the buffers of large reads. A new buffer must be zeroed before a file can be read into
//! it, which costs nearly as much as the read itself.
//!
//! Buffers of any size are kept while reads find them useful. The unused ones are cut down to
//! [`FREE_BYTES_MAX`] before a new one is allocated, so all together exceed the peak of the reads
//! by no more than that. The same happens at each tick, so an idle process keeps little.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// Smaller buffers are cheap to allocate.
const BUFFER_BYTES_MIN: usize = 64 * 1024;
/// Sizes are rounded up to this many steps between two powers of two, so that similar reads share
/// their buffers.
const STEPS: usize = 16;
/// The bytes of unused buffers that [`BufferPool::trim`] keeps.
const FREE_BYTES_MAX: usize = 3 << 20;

/// The pool of this process.
pub(crate) static BUFFERS: BufferPool = BufferPool::new();

/// Keeps unused buffers. The most recently used one comes first, because it may still be in the
/// processor's cache.
pub(crate) struct BufferPool {
    free: Mutex<VecDeque<Vec<u8>>>,
}

/// Returns its buffer to the pool when it is dropped.
struct PooledBuffer {
    pool: &'static BufferPool,
    buffer: Vec<u8>,
}

impl BufferPool {
    const fn new() -> BufferPool {
        BufferPool { free: Mutex::new(VecDeque::new()) }
    }

    /// Passes a buffer of `size` bytes to `read`, which returns how many bytes it has filled. Only
    /// those bytes are returned, because the rest may still hold records of another log.
    pub(super) fn fill<E>(
        &'static self,
        size: usize,
        read: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<Bytes, E> {
        let is_pooled = size >= BUFFER_BYTES_MIN;
        let mut buffer = if is_pooled { self.take(size) } else { vec![0; size] };
        let filled = read(&mut buffer[..size])?;

        let mut bytes = if is_pooled {
            Bytes::from_owner(PooledBuffer { pool: self, buffer })
        } else {
            Bytes::from(buffer)
        };
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Frees the least recently used buffers that exceed [`FREE_BYTES_MAX`].
    pub(crate) fn trim(&self) {
        let mut total = 0;
        let mut free = self.free.lock();
        let fitting = free.iter().take_while(|buffer| {
            total += buffer.len();
            total <= FREE_BYTES_MAX
        });
        let kept = fitting.count();
        let excess = free.split_off(kept);

        // Freeing may call the kernel, which readers must not wait for.
        drop(free);
        drop(excess);
    }

    fn take(&self, size_min: usize) -> Vec<u8> {
        let size = size_min.next_multiple_of((1 << size_min.ilog2()) / STEPS);
        let mut free = self.free.lock();
        let position = free.iter().position(|buffer| buffer.len() == size);
        let found = position.and_then(|index| free.remove(index));
        drop(free);

        found.unwrap_or_else(|| {
            self.trim();
            vec![0; size]
        })
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.pool.free.lock().push_front(std::mem::take(&mut self.buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Filled {
        bytes: Bytes,
        /// The buffer's first byte before it was filled; 0 in a new buffer.
        previous_byte: u8,
    }

    /// Fills `count` bytes of a buffer with `byte`.
    fn fill(pool: &'static BufferPool, count: usize, byte: u8) -> Filled {
        let mut previous_byte = 0;
        let bytes = pool.fill(BUFFER_BYTES_MIN, |buffer| {
            previous_byte = buffer[0];
            buffer[..count].fill(byte);
            Ok::<_, ()>(count)
        });
        Filled { bytes: bytes.unwrap(), previous_byte }
    }

    #[test]
    fn buffer_is_reused_once_all_slices_are_dropped_and_exposes_no_stale_bytes() {
        static POOL: BufferPool = BufferPool::new();
        let slice = fill(&POOL, BUFFER_BYTES_MIN, 1).bytes.slice(..2);
        assert_eq!(fill(&POOL, 2, 2).previous_byte, 0);
        drop(slice);
        let reused = fill(&POOL, 2, 3);
        assert_eq!(reused.previous_byte, 1);
        assert_eq!(reused.bytes[..], [3, 3]);
    }

    #[test]
    fn trimming_bounds_the_unused_buffers() {
        static POOL: BufferPool = BufferPool::new();
        drop((0..100).map(|_| fill(&POOL, 1, 1)).collect::<Vec<_>>());
        POOL.trim();
        assert_eq!(POOL.free.lock().iter().map(Vec::len).sum::<usize>(), FREE_BYTES_MAX);
    }

    #[test]
    fn large_buffer_is_reused_for_a_similar_size_and_freed_for_another() {
        static POOL: BufferPool = BufferPool::new();
        let is_new = |size| {
            let is_new = |buffer: &mut [u8]| Ok::<_, ()>(usize::from(buffer[0] == 0));
            let read = POOL.fill(size, |buffer| is_new(buffer).inspect(|_| buffer[0] = 1));
            !read.unwrap().is_empty()
        };
        assert!(is_new(8_000_000));
        assert!(!is_new(8_010_000));
        assert!(is_new(5_000_000));
        assert_eq!(POOL.free.lock().len(), 1);
    }
}
