//! Reads whole batches through a [`ReadView`], up to a bound. Never changes the log and holds no
//! lock while it reads.
//!
//! Every read verifies its checksums. A disk can damage a batch at any time, and nobody else would
//! notify this replica: followers and consumers only refuse the batch, and librdkafka does not
//! even check it by default.

use std::cmp::min;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::batch::{BatchHeader, HEADER_BYTES};
use protocol::ids::Offset;

use super::buffers::BUFFERS;
use super::check::{CheckedEpoch, KnownPlace};
use super::lookup::aborted_in;
use super::{ReadBatches, ReadUpTo, ReadView};
use crate::disk::ReadMode;
use crate::error::Error;
use crate::scan::{FoundBatch, Scan, size_of_batch};
use crate::segment::Segment;

/// Maximum attempts of a read that truncations interrupt.
const ATTEMPTS: u32 = 8;
/// How many readers' last positions are remembered.
const HINTS: usize = 8;
/// Copying this many bytes from a file takes several times as long as a system call.
const LARGE_BATCH_BYTES: usize = 64 * 1024;
/// How many headers are read at most to find where a read should end.
const HEADER_READS_MAX: usize = 8;

/// Where recent reads ended, so that the next ones need no index.
#[derive(Default)]
pub(super) struct Hints {
    /// `None` until the log is read.
    ring: Mutex<Option<Box<HintRing>>>,
}

#[derive(Default)]
struct HintRing {
    hints: [Hint; HINTS],
    oldest: usize,
}

#[derive(Clone, Copy)]
struct Hint {
    offset: Offset,
    /// The segment's serial number.
    segment: u64,
    position: u64,
    truncations: u64,
}

impl Default for Hint {
    fn default() -> Self {
        Self { offset: Offset::NONE, segment: 0, position: 0, truncations: 0 }
    }
}

impl Hints {
    fn find(&self, offset: Offset, segment: u64, truncations: u64) -> Option<u64> {
        let ring = self.ring.try_lock()?;
        ring.as_ref()?
            .hints
            .iter()
            .find(|hint| {
                hint.offset == offset && hint.segment == segment && hint.truncations == truncations
            })
            .map(|hint| hint.position)
    }

    /// Stores a hint in place of the one at `from`, where its reader was before, or of the oldest.
    fn insert(&self, from: Offset, hint: Hint) {
        let Some(mut ring) = self.ring.try_lock() else { return };
        let ring = ring.get_or_insert_default();
        let index =
            ring.hints.iter().position(|known| known.offset == from).unwrap_or(ring.oldest);
        ring.hints[index] = hint;
        ring.oldest = (ring.oldest + 1) % HINTS;
    }
}

/// The parameters of a read.
#[derive(Clone, Copy)]
struct ReadRequest {
    offset: Offset,
    bytes_max: usize,
    up_to: ReadUpTo,
    at_least_one: bool,
    mode: ReadMode,
}

/// The batch at which a read begins.
pub(super) struct Located {
    pub(super) segment: Arc<Segment>,
    pub(super) first: FoundBatch,
    /// The bytes from its start on that were read with its header.
    read_ahead: Vec<u8>,
}

impl ReadView {
    /// Reads the batch that contains `offset`, whether or not it is committed.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn read_batch(&self, offset: Offset, mode: ReadMode) -> Result<ReadBatches, Error> {
        self.read_chunk(offset, 1, mode)
    }

    /// Reads up to `bytes_max` bytes of batches, whether or not they are committed. The first
    /// batch is returned even if it is larger.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn read_chunk(
        &self,
        offset: Offset,
        bytes_max: usize,
        mode: ReadMode,
    ) -> Result<ReadBatches, Error> {
        self.read(offset, bytes_max, ReadUpTo::LogEnd, mode)
    }

    /// Reads at most `bytes_max` bytes of whole batches from one segment, starting with the batch
    /// that contains `offset`. The first batch is returned even if it is larger. Batches that
    /// reach above the bound of `up_to` are left out.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] below the log's start or above its end; [`Error::WouldBlock`]
    /// if the data is not cached and `mode` does not allow waiting; [`Error::Io`] and
    /// [`Error::CorruptBatch`] if the disk fails.
    pub fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        up_to: ReadUpTo,
        mode: ReadMode,
    ) -> Result<ReadBatches, Error> {
        self.run_read(ReadRequest { offset, bytes_max, up_to, at_least_one: true, mode })
    }

    /// Like [`ReadView::read`], but returns no batch if the first is larger than `bytes_max`.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn read_within_limit(
        &self,
        offset: Offset,
        bytes_max: usize,
        up_to: ReadUpTo,
        mode: ReadMode,
    ) -> Result<ReadBatches, Error> {
        self.run_read(ReadRequest { offset, bytes_max, up_to, at_least_one: false, mode })
    }

    fn run_read(&self, request: ReadRequest) -> Result<ReadBatches, Error> {
        let read = self.retry_on_truncation(|truncations| self.try_read(request, truncations));
        if request.up_to == ReadUpTo::LogEnd
            && matches!(read, Err(Error::CorruptBatch { .. } | Error::Io { .. }))
        {
            self.unreadable_at.store(request.offset.0, Ordering::Relaxed);
        }
        read
    }

    /// Repeats `attempt` until no truncation interrupts it: then none of the bytes it read were
    /// replaced.
    pub(crate) fn retry_on_truncation<T>(
        &self,
        mut attempt: impl FnMut(u64) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut last = Error::Contended { truncations: self.truncations() };
        for _ in 0..ATTEMPTS {
            let truncations = self.truncations();
            let outcome = attempt(truncations);
            if self.is_deleted() {
                return Err(self.stale(self.incarnation()));
            }
            if self.truncations() != truncations {
                last = Error::Contended { truncations };
                continue;
            }
            match outcome {
                // The segment was removed with deleted records, or replaced by a compacted one:
                // retry with the current segments.
                Err(Error::Io { kind: std::io::ErrorKind::NotFound, .. }) => {
                    last = outcome.err().expect("matched as an error");
                }
                Err(error @ (Error::CorruptBatch { .. } | Error::Io { .. })) => {
                    self.note_damage(&error);
                    return Err(error);
                }
                outcome => return outcome,
            }
        }
        if let Error::Io { path, .. } = &last {
            // No removal or compaction explains that the file stays missing.
            self.mark_file(path, &last);
        }
        Err(last)
    }

    /// The offset at which a read with `up_to` ends.
    pub fn bound(&self, up_to: ReadUpTo) -> Offset {
        match up_to {
            ReadUpTo::LogEnd => self.log_end(),
            ReadUpTo::HighWatermark => self.high_watermark(),
            ReadUpTo::LastStable => self.last_stable_offset(),
        }
    }

    /// The offset at which a read ends, given the offsets that it has noted in `batches`.
    fn bound_of_read(&self, request: ReadRequest, batches: &ReadBatches) -> Offset {
        match request.up_to {
            ReadUpTo::LogEnd => batches.log_end,
            ReadUpTo::HighWatermark => batches.high_watermark,
            // A consumer skips an aborted producer's batches until its marker or the end of the
            // response. Transactions that a mirror's gap aborts have no marker, so the read ends.
            ReadUpTo::LastStable => match self.next_gap(request.offset) {
                Some(gap) => gap.end.min(batches.last_stable_offset),
                None => batches.last_stable_offset,
            },
        }
    }

    fn try_read(&self, request: ReadRequest, truncations: u64) -> Result<ReadBatches, Error> {
        let mut batches = ReadBatches {
            bytes: Bytes::new(),
            buffer_bytes: 0,
            oversized_bytes: None,
            next_offset: request.offset,
            log_start: self.log_start(),
            last_stable_offset: self.last_stable_offset(),
            high_watermark: self.high_watermark(),
            log_end: self.log_end(),
            aborted: Vec::new(),
            incarnation: self.incarnation(),
        };
        if request.offset < batches.log_start || request.offset > batches.log_end {
            return Err(Error::OffsetOutOfRange {
                offset: request.offset,
                start: batches.log_start,
                end: batches.log_end,
            });
        }
        let bound = self.bound_of_read(request, &batches);
        if request.offset >= bound {
            return Ok(batches);
        }
        let segments = self.segments();
        let Some(located) = self.locate(&segments, request.offset, truncations, request.mode)?
        else {
            // The log was truncated inside a gap left by compaction, and ends there for now.
            return Ok(batches);
        };
        let Located { segment, first: found, .. } = &located;
        if found.header.base_offset > request.offset {
            self.check_gap(&segments, request.offset, segment, request.mode)?;
        }
        let next_offset = found.header.next_offset();
        if next_offset > batches.log_end && next_offset > self.written_end() {
            let end = batches.log_end;
            let what = format!("a batch ends at {next_offset}, above the log's end {end}");
            return Err(segment.damaged(what));
        }
        let first_bytes = found.header.size_in_bytes();
        if first_bytes > request.bytes_max && !request.at_least_one && next_offset <= bound {
            batches.oversized_bytes = Some(first_bytes);
            return Ok(batches);
        }
        let (mut bytes, whole) = self.read_from(&segments, &located, request, bound)?;
        batches.buffer_bytes = bytes.len();
        bytes.truncate(whole.bytes);
        if whole.after_last_gap.is_some() {
            self.check_order(&segments, segment, request.mode)?;
        }
        if let Some(next_offset) = whole.next_offset {
            let read = u64::try_from(bytes.len()).expect("a length fits");
            let position = found.position + read;
            let positions = found.position..position;
            self.check_old(&segments, segment, positions, next_offset, request.mode)?;
            let hint =
                Hint { offset: next_offset, segment: segment.serial, position, truncations };
            self.hints.insert(request.offset, hint);
            if request.up_to == ReadUpTo::LastStable {
                // In the same segments: compaction removes aborted records and forgets them.
                batches.aborted = aborted_in(&segments, request.offset, next_offset);
            }
            batches.next_offset = next_offset;
            batches.bytes = bytes;
        }
        Ok(batches)
    }

    /// The first batch that ends at or above `offset`, and its segment.
    pub(super) fn locate(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        truncations: u64,
        mode: ReadMode,
    ) -> Result<Option<Located>, Error> {
        let after = segments.partition_point(|segment| segment.base <= offset);
        let Some(first) = after.checked_sub(1) else { return Ok(None) };
        for segment in &segments[first..] {
            let place = match self.hints.find(offset, segment.serial, truncations) {
                Some(position) => KnownPlace::After { position, offset },
                None => self.indexed_place(segment, offset, mode)?,
            };
            let search = self.search_from(segments, segment, place, offset, mode)?;
            if let Some((first, read_ahead)) = search.found {
                return Ok(Some(Located { segment: Arc::clone(segment), first, read_ahead }));
            }
        }
        Ok(None)
    }

    /// Reads batches from `first` on. Other bytes may follow them in the buffer.
    fn read_from(
        &self,
        segments: &[Arc<Segment>],
        Located { segment, first, read_ahead }: &Located,
        request: ReadRequest,
        bound: Offset,
    ) -> Result<(Bytes, WholeBatches), Error> {
        let first_bytes = usize::try_from(size_of_batch(&first.header)).unwrap_or(usize::MAX);
        let at_least = if request.at_least_one { first_bytes } else { 0 };
        let available = segment.bytes().saturating_sub(first.position);
        let available = usize::try_from(available).unwrap_or(usize::MAX);
        let bytes = min(request.bytes_max.max(at_least), available);
        if bytes < first_bytes || first.header.next_offset() > bound {
            return Ok((Bytes::new(), WholeBatches::default()));
        }

        let bytes = self.useful_bytes(segment, first, bytes, request.mode);
        let buffer = match read_ahead.get(..bytes) {
            // A reader at the end of the log often needs no second system call.
            Some(known) => Bytes::copy_from_slice(known),
            None => BUFFERS.fill(bytes, |buffer| {
                segment.read_at(&self.files, first.position, buffer, request.mode)
            })?,
        };
        if BatchHeader::parse(&buffer).is_ok_and(|header| header != first.header) {
            let position = first.position;
            return Err(segment.damaged(format!("two reads at position {position} differ")));
        }

        let mut whole = whole_batches(self, segment, first.position, &buffer, bound)?;
        // If the last batch follows a gap, no later one has confirmed its offsets yet.
        if let Some(last) = &whole.after_last_gap
            && whole.next_offset == Some(last.header.next_offset())
        {
            match self.check_end(segments, segment, last, request.mode) {
                Err(Error::CorruptBatch { .. }) => {
                    let intact = &buffer[..whole.bytes - last.header.size_in_bytes()];
                    whole = whole_batches(self, segment, first.position, intact, bound)?;
                }
                checked => checked?,
            }
        }

        if whole.next_offset.is_none() {
            // Less than the first batch was cached, or the file was truncated meanwhile.
            return Err(match request.mode {
                ReadMode::CachedOnly => Error::WouldBlock,
                ReadMode::MayBlock => {
                    segment.damaged(format!("batch at position {} is truncated", first.position))
                }
            });
        }
        Ok((buffer, whole))
    }

    /// How many of the `bytes_max` bytes from `first` on are worth reading. The start of a batch
    /// that does not fit is read in vain, and among large batches that can be half of all bytes.
    fn useful_bytes(
        &self,
        segment: &Segment,
        first: &FoundBatch,
        bytes_max: usize,
        mode: ReadMode,
    ) -> usize {
        let large = LARGE_BATCH_BYTES.max(bytes_max / HEADER_READS_MAX);
        let mut scan = Scan::headers(segment, &self.files, first.end(), segment.bytes(), mode)
            .with_window(HEADER_BYTES);
        let mut size = first.header.size_in_bytes();
        let mut total = size;
        while size >= large && total < bytes_max {
            // Errors are left to the read itself, which serves the batches before the damage.
            let Ok(Some(next)) = scan.next() else { break };
            size = next.header.size_in_bytes();
            if size > bytes_max - total {
                return total;
            }
            total += size;
        }
        bytes_max
    }
}

/// The batches at the front of a buffer.
#[derive(Default)]
struct WholeBatches {
    bytes: usize,
    /// The offset after the last one; `None` if there is none.
    next_offset: Option<Offset>,
    /// If offsets are missing between two of them, the batch that follows the last such gap.
    after_last_gap: Option<FoundBatch>,
}

/// The whole, undamaged batches below `bound`, of a buffer that was read at `position`. The
/// batches before a damaged one are served; the next read reports it.
fn whole_batches(
    view: &ReadView,
    segment: &Segment,
    position: u64,
    buffer: &[u8],
    bound: Offset,
) -> Result<WholeBatches, Error> {
    let mut whole = WholeBatches::default();
    match whole.add_until_damage(view, segment, position, buffer, bound) {
        Err(error) if whole.next_offset.is_none() => Err(error),
        Ok(()) | Err(_) => Ok(whole),
    }
}

impl WholeBatches {
    /// Adds the batches of `buffer` that are whole, in order and below `bound`. Fails at the first
    /// damaged one, and keeps those before it.
    fn add_until_damage(
        &mut self,
        view: &ReadView,
        segment: &Segment,
        position: u64,
        buffer: &[u8],
        bound: Offset,
    ) -> Result<(), Error> {
        let mut checked: Option<CheckedEpoch> = None;
        while buffer.len() - self.bytes >= HEADER_BYTES {
            // Borrowed, because moving a header that was just written field by field stalls the
            // processor for about as long as the checksum of a small batch takes.
            let rest = &buffer[self.bytes..];
            let parsed = BatchHeader::parse(rest);
            let header = parsed.as_ref().map_err(|error| segment.damaged(error))?;
            let Some(batch) = rest.get(..header.size_in_bytes()) else { break };
            if header.next_offset() > bound {
                break;
            }

            header.verify_crc(batch).map_err(|error| segment.damaged(error))?;
            if !checked.as_ref().is_some_and(|checked| checked.covers(header)) {
                checked = Some(view.check_epoch(segment, header)?);
            }

            let expected = self.next_offset.unwrap_or(header.base_offset);
            if header.base_offset < expected {
                break;
            }
            if header.base_offset > expected {
                let position = position + u64::try_from(self.bytes).expect("a length fits");
                self.after_last_gap = Some(FoundBatch { position, header: *header });
            }

            self.bytes += batch.len();
            self.next_offset = Some(header.next_offset());
        }
        Ok(())
    }
}
