//! Scans the batches in a segment's file through a read-ahead window, reading headers first.

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch};

use crate::disk::ReadMode;
use crate::error::Error;
use crate::open_files::Files;
use crate::segment::Segment;

/// Bytes to read ahead for headers: many small batches, or one large one's header.
const WINDOW_BYTES: usize = 4_096;
/// Bytes to read ahead for whole batches.
const WIDE_WINDOW_BYTES: usize = 1 << 20;

/// A batch in a segment's file.
#[derive(Debug, Clone)]
pub(crate) struct FoundBatch {
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

impl FoundBatch {
    /// Where the next batch begins.
    pub(crate) fn end(&self) -> u64 {
        self.position + size_of_batch(&self.header)
    }
}

/// A scan of a segment's batches.
pub(crate) struct Scan<'a> {
    segment: &'a Segment,
    files: &'a Files,
    mode: ReadMode,
    position: u64,
    end: u64,
    window: Vec<u8>,
    window_at: u64,
    window_bytes: usize,
}

impl<'a> Scan<'a> {
    /// Scans from `position` to `end` with little read-ahead.
    pub(crate) fn headers(
        segment: &'a Segment,
        files: &'a Files,
        position: u64,
        end: u64,
        mode: ReadMode,
    ) -> Self {
        let window_bytes = WINDOW_BYTES;
        let window = Vec::new();
        Self { segment, files, mode, position, end, window, window_at: 0, window_bytes }
    }

    /// Scans with a large read-ahead, for recovery, which reads every byte.
    pub(crate) fn whole(segment: &'a Segment, files: &'a Files, position: u64, end: u64) -> Self {
        let mut scan = Self::headers(segment, files, position, end, ReadMode::MayBlock);
        scan.window_bytes = WIDE_WINDOW_BYTES;
        scan
    }

    /// Reads this many bytes ahead.
    pub(crate) fn with_window(mut self, bytes: usize) -> Self {
        self.window_bytes = bytes;
        self
    }

    /// The next batch, or `None` at the end.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if no complete, well-formed batch follows.
    pub(crate) fn next(&mut self) -> Result<Option<FoundBatch>, Error> {
        if self.position >= self.end {
            return Ok(None);
        }
        let position = self.position;
        self.fill(position, batch::HEADER_BYTES)?;
        let header = BatchHeader::parse(self.at(position))
            .map_err(|error| self.segment.damaged(format!("at position {position}: {error}")))?;
        let found = FoundBatch { position, header };
        if found.end() > self.end {
            return Err(self.segment.damaged(format!(
                "batch at position {position} ends at {}, beyond the segment's end {}",
                found.end(),
                self.end
            )));
        }
        self.position = found.end();
        Ok(Some(found))
    }

    /// The next batch, or `None` if no complete one follows.
    pub(crate) fn next_whole(&mut self) -> Result<Option<FoundBatch>, Error> {
        match self.next() {
            Err(Error::CorruptBatch { .. }) => Ok(None),
            next => next,
        }
    }

    /// Returns the next batch, if a complete one follows, without advancing.
    pub(crate) fn peek(&mut self) -> Result<Option<FoundBatch>, Error> {
        let position = self.position;
        let next = self.next_whole();
        self.position = position;
        next
    }

    /// Reads the whole batch that `next` returned, and verifies its checksum.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if the batch is damaged.
    pub(crate) fn checked(&mut self, found: &FoundBatch) -> Result<RecordBatch, Error> {
        let batch = RecordBatch { header: found.header, bytes: self.bytes_of(found)? };
        batch.verify_crc().map_err(|error| self.segment.damaged(error))?;
        Ok(batch)
    }

    /// Reads the whole batch that `next` returned.
    pub(crate) fn bytes_of(&mut self, found: &FoundBatch) -> Result<Bytes, Error> {
        let size = usize::try_from(size_of_batch(&found.header)).expect("a batch fits memory");
        self.fill(found.position, size)?;

        // The window was made for a batch that is larger than usual, and has nothing else.
        if size > self.window_bytes && self.window.capacity() == size {
            return Ok(std::mem::take(&mut self.window).into());
        }
        Ok(Bytes::copy_from_slice(&self.at(found.position)[..size]))
    }

    /// The bytes that have been read ahead, from the start of the batch that `next` returned.
    pub(crate) fn into_read_ahead(mut self, found: &FoundBatch) -> Vec<u8> {
        let before = self.window.len() - self.at(found.position).len();
        self.window.drain(..before);
        self.window
    }

    fn at(&self, position: u64) -> &[u8] {
        let start = usize::try_from(position - self.window_at).expect("the window fits memory");
        &self.window[start..]
    }

    /// Fills the window with at least `wanted` bytes from `position` on.
    fn fill(&mut self, position: u64, wanted: usize) -> Result<(), Error> {
        let held_to = self.window_at + length(&self.window);
        let wanted_to = position + u64::try_from(wanted).expect("a length fits");
        if position >= self.window_at && wanted_to <= held_to {
            return Ok(());
        }
        let left = usize::try_from(self.end - position).unwrap_or(usize::MAX);
        let bytes = wanted.max(self.window_bytes).min(left);
        if self.window.capacity() < bytes {
            // Unlike `resize`, this neither copies the old window nor zeroes byte by byte.
            self.window = vec![0; bytes];
        }
        self.window.resize(bytes, 0);
        self.window_at = position;
        let filled = self.segment.read_at(self.files, position, &mut self.window, self.mode)?;
        self.window.truncate(filled);
        if filled >= wanted {
            return Ok(());
        }
        match self.mode {
            ReadMode::CachedOnly if wanted <= left => Err(Error::WouldBlock),
            ReadMode::CachedOnly | ReadMode::MayBlock => Err(self.segment.damaged(format!(
                "{filled} of {wanted} bytes at position {position}: the segment is truncated"
            ))),
        }
    }
}

/// A batch's size in the file.
pub(crate) fn size_of_batch(header: &BatchHeader) -> u64 {
    u64::try_from(header.size_in_bytes()).expect("a batch's size fits")
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).expect("a length fits")
}
