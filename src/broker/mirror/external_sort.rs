//! Sorts more entries than fit into memory. Each is written once and read once, to a file that the
//! caller provides. A sort that fits into memory needs no file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

/// The entries that are written at a time, and the fewest that are read at a time.
const WRITTEN_AT_ONCE: usize = 8_192;
const READ_AT_ONCE_MIN: usize = 128;

/// A temporary file, which vanishes when it is dropped.
pub trait Scratch: Read + Write + Seek + Send {}

impl<T: Read + Write + Seek + Send> Scratch for T {}

/// The memory and the files of a sort.
#[derive(Clone)]
pub struct SortSpace {
    entries_max: usize,
    create: Arc<dyn Fn() -> io::Result<Box<dyn Scratch>> + Send + Sync>,
}

impl SortSpace {
    /// 16 MiB for entries of 32 bytes.
    const ENTRIES_MAX: usize = 1 << 19;

    /// `create` makes an empty file.
    pub fn new<F: Scratch + 'static>(
        create: impl Fn() -> io::Result<F> + Send + Sync + 'static,
    ) -> SortSpace {
        let create = move || create().map(|file| Box::new(file) as Box<dyn Scratch>);
        SortSpace { entries_max: Self::ENTRIES_MAX, create: Arc::new(create) }
    }

    /// The same files, with memory for a part of the entries.
    #[must_use]
    pub fn divided_by(&self, divisor: usize) -> SortSpace {
        SortSpace { entries_max: (self.entries_max / divisor).max(1), ..self.clone() }
    }

    /// Memory for so few entries that a small test needs files.
    #[cfg(test)]
    pub(crate) fn for_test(entries_max: usize) -> SortSpace {
        SortSpace { entries_max, ..SortSpace::new(|| Ok(io::Cursor::new(Vec::new()))) }
    }
}

impl fmt::Debug for SortSpace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "space for {} entries", self.entries_max)
    }
}

/// Something that can be sorted, with an encoding of a fixed size.
pub(crate) trait SortEntry: Copy + Ord {
    const BYTES: usize;

    fn encode(&self, bytes: &mut Vec<u8>);

    fn decode(bytes: &mut Bytes) -> Self;
}

/// Collects entries in any order.
pub(crate) struct Sorter<T> {
    space: SortSpace,
    unsorted: Vec<T>,
    file: Option<Box<dyn Scratch>>,
    /// The sorted parts of the file.
    runs: Vec<Range<usize>>,
}

impl<T: SortEntry> Sorter<T> {
    pub(crate) fn new(space: SortSpace) -> Sorter<T> {
        Sorter { space, unsorted: Vec::new(), file: None, runs: Vec::new() }
    }

    pub(crate) fn push(&mut self, entry: T) -> io::Result<()> {
        if self.unsorted.len() == self.space.entries_max {
            self.write_run()?;
        }
        self.unsorted.push(entry);
        Ok(())
    }

    /// Returns the entries so far, and begins again without any.
    pub(crate) fn take_sorted(&mut self) -> io::Result<Sorted<T>> {
        if self.file.is_some() {
            self.write_run()?;
            self.unsorted = Vec::new();
        }
        self.unsorted.sort_unstable();

        let runs = self.runs.drain(..).map(|bytes| Run { next: 0, bytes, buffer: Bytes::new() });
        let runs: Vec<Run> = runs.collect();
        let mut sorted = Sorted {
            in_memory: std::mem::take(&mut self.unsorted),
            next_in_memory: 0,
            file: self.file.take(),
            read_at_once: (self.space.entries_max / 2 / runs.len().max(1)).max(READ_AT_ONCE_MIN),
            runs,
            heads: BinaryHeap::new(),
        };
        sorted.rewind()?;
        Ok(sorted)
    }

    fn write_run(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert((self.space.create)()?),
        };
        self.unsorted.sort_unstable();

        let mut bytes = Vec::new();
        for entries in self.unsorted.chunks(WRITTEN_AT_ONCE) {
            bytes.clear();
            entries.iter().for_each(|entry| entry.encode(&mut bytes));
            file.write_all(&bytes)?;
        }
        let start = self.runs.last().map_or(0, |run| run.end);
        self.runs.push(start..start + self.unsorted.len() * T::BYTES);
        self.unsorted.clear();
        Ok(())
    }
}

/// A sorted part of the file.
struct Run {
    bytes: Range<usize>,
    /// The position after the buffer.
    next: usize,
    buffer: Bytes,
}

/// Returns entries in ascending order. They are either all in memory, or all in the file.
pub(crate) struct Sorted<T> {
    in_memory: Vec<T>,
    next_in_memory: usize,
    file: Option<Box<dyn Scratch>>,
    runs: Vec<Run>,
    read_at_once: usize,
    /// The next entry of each run, with the run's index.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

impl<T: SortEntry> Sorted<T> {
    pub(crate) fn peek(&self) -> Option<T> {
        let head = self.heads.peek().map(|Reverse((entry, _))| entry);
        head.or(self.in_memory.get(self.next_in_memory)).copied()
    }

    /// Takes the next entry, if it is wanted.
    pub(crate) fn next_if(&mut self, is_wanted: impl FnOnce(&T) -> bool) -> io::Result<Option<T>> {
        let Some(entry) = self.peek().filter(is_wanted) else { return Ok(None) };

        match self.heads.pop() {
            Some(Reverse((_, run))) => self.advance(run)?,
            None => self.next_in_memory += 1,
        }
        Ok(Some(entry))
    }

    /// Goes back to the first entry.
    pub(crate) fn rewind(&mut self) -> io::Result<()> {
        self.next_in_memory = 0;
        self.heads.clear();
        for run in &mut self.runs {
            run.next = run.bytes.start;
            run.buffer.clear();
        }
        (0..self.runs.len()).try_for_each(|run| self.advance(run))
    }

    fn advance(&mut self, index: usize) -> io::Result<()> {
        let run = &mut self.runs[index];
        if let Some(file) = self.file.as_mut().filter(|_| run.buffer.is_empty()) {
            let mut buffer = vec![0; (run.bytes.end - run.next).min(self.read_at_once * T::BYTES)];
            file.seek(SeekFrom::Start(run.next as u64))?;
            file.read_exact(&mut buffer)?;
            run.next += buffer.len();
            run.buffer = buffer.into();
        }

        if run.buffer.has_remaining() {
            self.heads.push(Reverse((T::decode(&mut run.buffer), index)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use proptest::prelude::*;

    use super::*;

    impl SortEntry for u16 {
        const BYTES: usize = 2;

        fn encode(&self, bytes: &mut Vec<u8>) {
            bytes.put_u16(*self);
        }

        fn decode(bytes: &mut Bytes) -> u16 {
            bytes.get_u16()
        }
    }

    proptest! {
        #[test]
        fn entries_come_back_in_order_also_after_a_rewind(
            mut entries in prop::collection::vec(any::<u16>(), 0..600),
            entries_max in 1..400_usize,
        ) {
            let mut sorter = Sorter::new(SortSpace::for_test(entries_max));
            for entry in &entries {
                sorter.push(*entry).unwrap();
                prop_assert!(sorter.unsorted.len() <= entries_max);
            }
            let mut sorted = sorter.take_sorted().unwrap();
            entries.sort_unstable();

            for _ in 0..2 {
                let found = std::iter::from_fn(|| sorted.next_if(|_| true).unwrap());
                prop_assert_eq!(&found.collect::<Vec<_>>(), &entries);
                sorted.rewind().unwrap();
            }
        }
    }
}
