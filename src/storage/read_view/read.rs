//! Reads whole batches through a [`ReadView`], up to a bound. Never changes the log and holds no
//! lock while it reads.

use std::cmp::min;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ids::Offset;

use super::lookup::aborted_in;
use super::{ReadBatches, ReadUpTo, ReadView};
use crate::disk::ReadMode;
use crate::error::Error;
use crate::scan::{FoundBatch, Scan, parse_header, size_of_batch};
use crate::segment::Segment;

/// Maximum attempts of a read that truncations interrupt.
const ATTEMPTS: u32 = 8;
/// How many readers' last positions are remembered.
const HINTS: usize = 8;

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
    fn note(&self, from: Offset, hint: Hint) {
        let Some(mut ring) = self.ring.try_lock() else { return };
        let ring = ring.get_or_insert_default();
        let at = ring.hints.iter().position(|known| known.offset == from).unwrap_or(ring.oldest);
        ring.hints[at] = hint;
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

impl ReadView {
    /// Reads at most `bytes_max` bytes of whole batches from one segment, starting with the batch
    /// that contains `offset`. With `at_least_one`, the first batch is returned even if it is
    /// larger. Batches that reach above the bound of `up_to` are left out.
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
        at_least_one: bool,
        mode: ReadMode,
    ) -> Result<ReadBatches, Error> {
        let request = ReadRequest { offset, bytes_max, up_to, at_least_one, mode };
        self.retry_on_truncation(|truncations| self.try_read(request, truncations))
    }

    /// Repeats `attempt` until no truncation interrupts it: then none of the bytes it read were
    /// replaced.
    pub(super) fn retry_on_truncation<T>(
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
                Err(error @ Error::CorruptBatch { .. }) => {
                    self.report_damage(&error);
                    return Err(error);
                }
                outcome => return outcome,
            }
        }
        Err(last)
    }

    /// Logs a damaged file only once, since readers keep retrying.
    fn report_damage(&self, error: &Error) {
        if !self.damage_reported.swap(true, Ordering::Relaxed) {
            tracing::error!(
                log = %self.id, %error,
                "records cannot be read: restore the file from a backup, or, if other replicas \
                 are in sync, stop the node and remove the folder"
            );
        }
    }

    /// The offset at which a read with `up_to` ends.
    pub fn bound(&self, up_to: ReadUpTo) -> Offset {
        match up_to {
            ReadUpTo::LogEnd => self.log_end(),
            ReadUpTo::HighWatermark => self.high_watermark(),
            ReadUpTo::LastStable => self.last_stable_offset(),
        }
    }

    fn try_read(&self, request: ReadRequest, truncations: u64) -> Result<ReadBatches, Error> {
        let mut answer = ReadBatches {
            bytes: Bytes::new(),
            next_offset: request.offset,
            log_start: self.log_start(),
            last_stable_offset: self.last_stable_offset(),
            high_watermark: self.high_watermark(),
            log_end: self.log_end(),
            aborted: Vec::new(),
            incarnation: self.incarnation(),
        };
        if request.offset < answer.log_start || request.offset > answer.log_end {
            return Err(Error::OffsetOutOfRange {
                offset: request.offset,
                start: answer.log_start,
                end: answer.log_end,
            });
        }
        let bound = match request.up_to {
            ReadUpTo::LogEnd => answer.log_end,
            ReadUpTo::HighWatermark => answer.high_watermark,
            ReadUpTo::LastStable => answer.last_stable_offset,
        };
        if request.offset >= bound {
            return Ok(answer);
        }
        let segments = self.segments.load();
        let Some((segment, found)) =
            self.locate(&segments, request.offset, truncations, request.mode)?
        else {
            // The log was truncated inside a gap left by compaction, and ends there for now.
            return Ok(answer);
        };
        if found.header.base_offset > request.offset {
            self.check_gap(&segments, request.offset, &segment, request.mode)?;
        }
        let next_offset = found.header.next_offset();
        if next_offset > answer.log_end && segment.old.contains(found.position) {
            let path = segment.path().display();
            let reason = format!(
                "{path}: a batch ends at {next_offset}, above the log's end {}",
                answer.log_end
            );
            return Err(Error::CorruptBatch { reason });
        }
        let (bytes, next_offset) = self.read_from(&segment, &found, request, bound)?;
        if segment.old.contains(found.position) && !bytes.is_empty() {
            self.check_old(&segments, &segment, found.position, &bytes, request.mode)?;
        }
        if let Some(next_offset) = next_offset {
            let read = u64::try_from(bytes.len()).expect("a length fits");
            let position = found.position + read;
            let hint =
                Hint { offset: next_offset, segment: segment.serial, position, truncations };
            self.hints.note(request.offset, hint);
            if request.up_to == ReadUpTo::LastStable {
                // In the same segments: compaction removes aborted records and forgets them.
                answer.aborted = aborted_in(&segments, request.offset, next_offset);
            }
            answer.next_offset = next_offset;
            answer.bytes = bytes;
        }
        Ok(answer)
    }

    /// The first batch that ends at or above `offset`, and its segment.
    pub(super) fn locate(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        truncations: u64,
        mode: ReadMode,
    ) -> Result<Option<(Arc<Segment>, FoundBatch)>, Error> {
        let after = segments.partition_point(|segment| segment.base <= offset);
        let Some(first) = after.checked_sub(1) else { return Ok(None) };
        for segment in &segments[first..] {
            let position = match self.hints.find(offset, segment.serial, truncations) {
                Some(position) => position,
                None => segment.with_indexes(&self.files, mode, |indexes| {
                    indexes.offsets.lookup(offset).map_or(0, |entry| u64::from(entry.position))
                })?,
            };
            let end = segment.bytes();
            let mut scan = Scan::headers(segment, &self.files, position, end, mode);
            if let Some(found) = scan.seek(offset)? {
                return Ok(Some((Arc::clone(segment), found)));
            }
        }
        Ok(None)
    }

    /// Reads batches from `first` on. Returns the offset after the last one, or `None` if there is
    /// none.
    fn read_from(
        &self,
        segment: &Segment,
        first: &FoundBatch,
        request: ReadRequest,
        bound: Offset,
    ) -> Result<(Bytes, Option<Offset>), Error> {
        let first_bytes = usize::try_from(size_of_batch(&first.header)).unwrap_or(usize::MAX);
        let at_least = if request.at_least_one { first_bytes } else { 0 };
        let available = segment.bytes().saturating_sub(first.position);
        let available = usize::try_from(available).unwrap_or(usize::MAX);
        let bytes = min(request.bytes_max.max(at_least), available);
        if bytes < first_bytes || first.header.next_offset() > bound {
            return Ok((Bytes::new(), None));
        }
        let mut buffer = vec![0; bytes];
        let filled = segment.read_at(&self.files, first.position, &mut buffer, request.mode)?;
        buffer.truncate(filled);
        let (whole, next_offset) = whole_batches(&buffer, first.position, bound)?;
        if next_offset.is_none() {
            // Less than the first batch was cached, or the file was truncated meanwhile.
            return Err(match request.mode {
                ReadMode::CachedOnly => Error::WouldBlock,
                ReadMode::MayBlock => Error::CorruptBatch {
                    reason: format!(
                        "{}: batch at position {} is truncated",
                        segment.path().display(),
                        first.position
                    ),
                },
            });
        }
        buffer.truncate(whole);
        Ok((Bytes::from(buffer), next_offset))
    }
}

/// How many bytes of `buffer` are whole batches below `bound`, and the offset after them.
fn whole_batches(
    buffer: &[u8],
    position: u64,
    bound: Offset,
) -> Result<(usize, Option<Offset>), Error> {
    let mut whole = 0;
    let mut next_offset = None;
    while buffer.len() - whole >= protocol::batch::HEADER_BYTES {
        let header = parse_header(&buffer[whole..], position)?;
        let size = usize::try_from(size_of_batch(&header)).unwrap_or(usize::MAX);
        if size > buffer.len() - whole || header.next_offset() > bound {
            break;
        }
        whole += size;
        next_offset = Some(header.next_offset());
    }
    Ok((whole, next_offset))
}
