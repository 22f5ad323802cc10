//! Tracks which of a segment's old batches, from before its log was opened, have been checked.
//! Readers check their offsets when they first read them. Never reads the file.
//!
//! Later batches are checked when they are appended. So it does no harm if a reader marks batches
//! as checked that a truncation has just replaced.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

/// The old batches of one segment.
#[derive(Debug, Default)]
pub(crate) struct OldBytes {
    /// Where the old batches end in the file.
    end: AtomicU64,
    /// The longest range that was searched for gaps. One is enough: readers move forward.
    checked: Mutex<Range<u64>>,
    /// Whether the order of all offsets was verified.
    in_order: AtomicBool,
}

impl OldBytes {
    /// Marks the first `bytes` bytes as old and unchecked.
    pub(crate) fn begin(&self, bytes: u64) {
        self.end.store(bytes, Ordering::Relaxed);
    }

    /// Forgets the batches from `position` on, which were truncated.
    pub(crate) fn truncate(&self, position: u64) {
        self.end.fetch_min(position, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    /// Whether the batch at `position` is an old one.
    pub(crate) fn contains(&self, position: u64) -> bool {
        position < self.end()
    }

    /// The range that readers need not search for gaps.
    pub(crate) fn checked(&self) -> Range<u64> {
        self.checked.lock().clone()
    }

    /// Records a range of whole batches that was searched for gaps.
    pub(crate) fn note_checked(&self, range: Range<u64>) {
        let mut known = self.checked.lock();
        if range.start <= known.end && known.start <= range.end {
            *known = known.start.min(range.start)..known.end.max(range.end);
        } else if range.end - range.start > known.end - known.start {
            *known = range;
        }
    }

    /// Whether the offsets are known to be in order.
    pub(crate) fn is_in_order(&self) -> bool {
        self.in_order.load(Ordering::Relaxed)
    }

    /// Records that the offsets are in order.
    pub(crate) fn note_in_order(&self) {
        self.in_order.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stretches_grow_together_and_the_longest_is_kept() {
        let old = OldBytes::default();
        for (noted, known) in [
            (50..60, 50..60),
            (60..70, 50..70),
            (0..10, 50..70),
            (45..55, 45..70),
            (100..200, 100..200),
            (70..100, 70..200),
        ] {
            old.note_checked(noted);
            assert_eq!(old.checked(), known);
        }
    }
}
