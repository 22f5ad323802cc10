//! A queue of numbered entries that drops its oldest ones when their memory exceeds a limit.

use std::collections::VecDeque;
use std::sync::Arc;

use chaos_api::{Event, RequestEntry};

/// The overhead that the allocator may add to each allocation.
const ALLOCATION_BYTES: usize = 24;

/// An entry's reference counts, and its place in a queue that may be half empty.
const ENTRY_BYTES: usize = 48 + ALLOCATION_BYTES;

/// An entry that a ring can hold.
pub(super) trait RingEntry {
    fn time_ms(&self) -> f64;
    /// The memory that it owns besides itself.
    fn heap_bytes(&self) -> usize;
}

#[derive(Debug)]
pub(super) struct Ring<T> {
    /// By rising number.
    entries: VecDeque<(u64, Arc<T>)>,
    bytes: usize,
    bytes_max: usize,
    /// The number of the newest entry that was dropped; 0 if none was.
    last_dropped: u64,
}

impl<T: RingEntry> Ring<T> {
    pub fn new(bytes_max: usize) -> Ring<T> {
        Ring { entries: VecDeque::new(), bytes: 0, bytes_max, last_dropped: 0 }
    }

    fn bytes_of(entry: &T) -> usize {
        ENTRY_BYTES + size_of::<T>() + entry.heap_bytes()
    }

    pub fn push(&mut self, number: u64, entry: Arc<T>) {
        self.bytes += Self::bytes_of(&entry);
        self.entries.push_back((number, entry));
        while self.bytes > self.bytes_max
            && let Some((number, oldest)) = self.entries.pop_front()
        {
            self.bytes -= Self::bytes_of(&oldest);
            self.last_dropped = number;
        }
    }

    /// The entries with a higher number.
    pub fn after(&self, number: u64) -> impl Iterator<Item = &Arc<T>> {
        let first = self.entries.partition_point(|(other, _)| *other <= number);
        self.entries.range(first..).map(|(_, entry)| entry)
    }

    pub fn has_dropped_after(&self, number: u64) -> bool {
        self.last_dropped > number
    }
}

fn bytes_of_texts<const N: usize>(texts: [Option<&String>; N]) -> usize {
    texts.into_iter().flatten().map(|text| text.capacity() + ALLOCATION_BYTES).sum()
}

impl RingEntry for Event {
    fn time_ms(&self) -> f64 {
        self.time_ms
    }

    fn heap_bytes(&self) -> usize {
        let Event { text, topic, group, transactional_id, .. } = self;
        bytes_of_texts([Some(text), topic.as_ref(), group.as_ref(), transactional_id.as_ref()])
    }
}

impl RingEntry for RequestEntry {
    fn time_ms(&self) -> f64 {
        self.time_ms
    }

    fn heap_bytes(&self) -> usize {
        let RequestEntry { client_id, group, transactional_id, error, rule, partitions, .. } =
            self;
        let names = [Some(client_id), group.as_ref(), transactional_id.as_ref()];
        let inner = partitions
            .iter()
            .map(|partition| bytes_of_texts([Some(&partition.topic), partition.error.as_ref()]));
        bytes_of_texts(names)
            + bytes_of_texts([error.as_ref(), rule.as_ref(), self.software.as_ref()])
            + (partitions.capacity() * size_of::<chaos_api::PartitionEntry>() + ALLOCATION_BYTES)
            + inner.sum::<usize>()
    }
}
