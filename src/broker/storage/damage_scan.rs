//! Divides a damaged file of batches into its intact batches and the damage between them. Unlike
//! a [`Scan`](crate::scan::Scan), it continues after a damaged batch. Never changes a file.
//!
//! A batch is intact if its checksum is valid and its offsets and leader epoch, which the checksum
//! does not cover, fit between those of its neighbours.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::batch::{self, BatchHeader, RecordBatch, RunningChecksum};
use protocol::ids::{LeaderEpoch, Offset};

use crate::disk::{Disk, DiskFile, ReadMode};
use crate::epochs::Epochs;
use crate::error::{Error, FileOperation};
use crate::scan::size_of_batch;

const HEADER_BYTES: u64 = batch::HEADER_BYTES as u64;
/// Bytes to read ahead.
const WINDOW_BYTES: u64 = 1 << 20;
/// The unit in which a disk fails to read.
const BLOCK_BYTES: usize = 4_096;
/// Longer damage is not loaded into memory, so it can only be given up.
const DAMAGE_BYTES_MAX: u64 = 64 << 20;
/// How far a scan looks for the true length of a damaged batch.
const SEARCHED_BYTES_MAX: u64 = 16 << 20;
/// The size of the smallest record that is not compressed.
const RECORD_BYTES_MIN: u64 = 7;

/// A file of batches that may be damaged anywhere. Blocks that the disk cannot read, and bytes
/// that are missing at the file's end, read as zeros.
pub(crate) struct DamagedFile {
    file: DiskFile,
    path: PathBuf,
    size: u64,
    window: Bytes,
    window_at: u64,
}

impl DamagedFile {
    /// Opens the first `size` bytes of a file.
    pub(crate) fn open(disk: &Disk, path: &Path, size: u64) -> Result<Self, Error> {
        let file =
            disk.open(path).map_err(|error| Error::io(FileOperation::Open, path, &error))?;
        Ok(Self { file, path: path.to_owned(), size, window: Bytes::new(), window_at: 0 })
    }

    /// Opens all of a file.
    pub(crate) fn open_whole(disk: &Disk, path: &Path) -> Result<Self, Error> {
        let size =
            disk.size(path).map_err(|error| Error::io(FileOperation::Stat, path, &error))?;
        Self::open(disk, path, size)
    }

    /// Reads bytes that lie within the file's size.
    pub(crate) fn read(&mut self, positions: Range<u64>) -> Result<Bytes, Error> {
        let window_end = self.window_at + self.window.len() as u64;
        if positions.start < self.window_at || positions.end > window_end {
            let end = positions.end.max(positions.start + WINDOW_BYTES).min(self.size);
            let mut window = vec![0; in_memory(end - positions.start)];
            if self.fill(positions.start, &mut window).is_err() {
                self.fill_readable_blocks(positions.start, &mut window)?;
            }
            self.window = window.into();
            self.window_at = positions.start;
        }
        let start = in_memory(positions.start - self.window_at);
        Ok(self.window.slice(start..in_memory(positions.end - self.window_at)))
    }

    fn fill(&self, position: u64, buffer: &mut [u8]) -> Result<(), Error> {
        let mut filled = 0;
        while filled < buffer.len() {
            let from = position + filled as u64;
            match self.file.read_at(from, &mut buffer[filled..], ReadMode::MayBlock) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) => return Err(Error::io(FileOperation::Read, &self.path, &error)),
            }
        }
        Ok(())
    }

    /// Fails if no block can be read: then the whole disk has failed, and may recover.
    fn fill_readable_blocks(&self, position: u64, buffer: &mut [u8]) -> Result<(), Error> {
        let mut outcome = self.fill(0, &mut [0]);
        let mut filled = 0;
        while filled < buffer.len() {
            let from = position + filled as u64;
            let block_end = filled + BLOCK_BYTES - in_memory(from % BLOCK_BYTES as u64);
            let block_end = block_end.min(buffer.len());
            outcome = outcome.or(self.fill(from, &mut buffer[filled..block_end]));
            filled = block_end;
        }
        outcome
    }

    fn header_at(&mut self, position: u64) -> Result<Option<BatchHeader>, Error> {
        if position + HEADER_BYTES > self.size {
            return Ok(None);
        }
        Ok(BatchHeader::parse(&self.read(position..position + HEADER_BYTES)?).ok())
    }

    /// The batch at `position`, if it lies within `offsets` and has a valid checksum.
    pub(crate) fn batch_at(
        &mut self,
        position: u64,
        offsets: &Range<Offset>,
    ) -> Result<Option<RecordBatch>, Error> {
        let Some(header) = self.header_at(position)? else { return Ok(None) };
        let end = position + size_of_batch(&header);
        let is_possible = end <= self.size
            && header.check_offsets().is_ok()
            && offsets.start <= header.base_offset
            && header.next_offset() <= offsets.end;
        if !is_possible {
            return Ok(None);
        }
        let batch = RecordBatch { header, bytes: self.read(position..end)? };
        Ok(batch.verify_crc().is_ok().then_some(batch))
    }

    /// Whether the file ends inside the batch at `position` because a write was interrupted. The
    /// batches before it end at `next_offset`.
    ///
    /// A damaged length looks the same at first. But then either a shorter length gives a valid
    /// checksum, or an intact batch follows.
    pub(crate) fn is_torn_at(
        &mut self,
        position: u64,
        next_offset: Offset,
    ) -> Result<bool, Error> {
        let Some(header) = self.header_at(position)? else {
            return Ok(position + HEADER_BYTES > self.size);
        };
        if position + size_of_batch(&header) <= self.size {
            return Ok(false);
        }
        let later_offsets = next_offset.next()..segment_end_max(next_offset);
        for later in position + HEADER_BYTES..self.size {
            if self.batch_at(later, &later_offsets)?.is_some() {
                return Ok(false);
            }
        }
        Ok(!self.has_overlong_length(position)?)
    }

    /// Whether the batch at `position` seems to run past the file's end, but has a valid checksum
    /// with a shorter length. No interrupted write leaves that.
    pub(crate) fn has_overlong_length(&mut self, position: u64) -> Result<bool, Error> {
        let header = self.header_at(position)?;
        let is_overlong =
            header.is_some_and(|header| position + size_of_batch(&header) > self.size);
        Ok(is_overlong && self.end_by_checksum(position, self.size)?.is_some())
    }

    /// The first position up to `limit` at which the batch at `position` has a valid checksum.
    fn end_by_checksum(&mut self, position: u64, limit: u64) -> Result<Option<u64>, Error> {
        let mut end = position + HEADER_BYTES;
        if end > limit {
            return Ok(None);
        }
        let start = RecordBatch::parse_ignoring_prefix(&self.read(position..end)?);
        let header = start.expect("these are the bytes of a header").header;
        let mut checksum = RunningChecksum::after(&header);
        while checksum.value() != header.crc && end < limit {
            checksum.add(&self.read(end..end + 1)?);
            end += 1;
        }
        Ok((checksum.value() == header.crc).then_some(end))
    }
}

fn in_memory(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a batch fits memory")
}

/// No batch of a segment that has `offset` ends above this.
fn segment_end_max(offset: Offset) -> Offset {
    Offset(offset.0.saturating_add(u32::MAX.into()))
}

/// The expectation about a file's batches, from sources other than the file.
pub(crate) enum Expectation {
    /// A segment of an open log, which knows where the segment ends and where each epoch begins.
    Segment { end: Offset, epochs: Epochs },
    /// A file that was set aside. The log has forgotten its offsets and epochs.
    SetAside {
        /// Where the file may end, for example because another one begins there.
        likely_ends: Vec<Offset>,
        /// The lowest and the highest possible leader epoch.
        epoch_min: LeaderEpoch,
        epoch_max: LeaderEpoch,
    },
}

/// A part of a file.
pub(crate) enum FilePart {
    /// An intact batch, and its position.
    Intact(u64, RecordBatch),
    Damaged(Damage),
}

/// All that lies between two intact batches, or between one and an end of the file.
pub(crate) struct Damage {
    pub(crate) positions: Range<u64>,
    /// The offsets that the damaged batches can have had.
    pub(crate) offsets: Range<Offset>,
    /// A leader epoch that fits the last of these offsets.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The intact batch behind it, if the file has one.
    pub(crate) following: Option<BatchHeader>,
    /// The damaged bytes; empty if there are too many.
    pub(crate) bytes: Bytes,
}

impl Damage {
    /// Offsets of which no bytes are left.
    pub(crate) fn missing(offsets: Range<Offset>, leader_epoch: LeaderEpoch) -> Damage {
        Damage { positions: 0..0, offsets, leader_epoch, following: None, bytes: Bytes::new() }
    }

    /// A batch at `position` that has a valid checksum, but is known to be damaged before it.
    pub(crate) fn of_batch(position: u64, batch: RecordBatch) -> Damage {
        let RecordBatch { header, bytes } = batch;
        Damage {
            positions: position..position + size_of_batch(&header),
            offsets: header.base_offset..header.next_offset(),
            leader_epoch: header.leader_epoch,
            following: None,
            bytes,
        }
    }

    /// The batch that was here, if only the fields before its checksum are damaged. Its place in
    /// the file gives their values.
    pub(crate) fn with_restored_prefix(&self) -> Option<RecordBatch> {
        let batch = RecordBatch::parse_ignoring_prefix(&self.bytes)?;
        batch.verify_crc().ok()?;
        let header = &batch.header;
        let Range { start, end } = self.offsets;
        let base_offset = if i64::from(header.last_offset_delta) + 1 == end.since(start) {
            start
        } else if start <= header.base_offset && header.next_offset() <= end {
            header.base_offset
        } else {
            return None;
        };
        Some(batch.at(base_offset, self.leader_epoch))
    }
}

/// A pass over the parts of a file, in their order.
pub(crate) struct DamageScan {
    file: DamagedFile,
    expectation: Expectation,
    position: u64,
    /// The offsets that the remaining batches can have.
    offsets: Range<Offset>,
    last_epoch: LeaderEpoch,
}

impl DamageScan {
    /// Begins at the start of a file whose batches have the offsets from `base` on.
    pub(crate) fn new(file: DamagedFile, base: Offset, expectation: Expectation) -> Self {
        let (end, last_epoch) = match &expectation {
            Expectation::Segment { end, .. } => (*end, LeaderEpoch::NONE),
            Expectation::SetAside { epoch_min, .. } => (segment_end_max(base), *epoch_min),
        };
        Self { file, expectation, position: 0, offsets: base..end, last_epoch }
    }

    /// The next part, or `None` at the end of the file.
    pub(crate) fn next(&mut self) -> Result<Option<FilePart>, Error> {
        let position = self.position;
        if position >= self.file.size {
            return Ok(None);
        }
        let Some(batch) = self.intact_at(position)? else {
            let damage = self.measure_damage()?;
            self.position = damage.positions.end;
            self.offsets.start = damage.offsets.end;
            return Ok(Some(FilePart::Damaged(damage)));
        };
        self.position += size_of_batch(&batch.header);
        self.offsets.start = batch.header.next_offset();
        self.last_epoch = self.last_epoch.max(batch.header.leader_epoch);
        Ok(Some(FilePart::Intact(position, batch)))
    }

    fn intact_at(&mut self, position: u64) -> Result<Option<RecordBatch>, Error> {
        let Some(batch) = self.file.batch_at(position, &self.offsets)? else { return Ok(None) };
        let header = &batch.header;
        let following = self.file.header_at(position + size_of_batch(header))?;
        let is_intact = self.has_fitting_offset(position, header, following.as_ref())
            && self.has_fitting_epoch(header, following.as_ref());
        Ok(is_intact.then_some(batch))
    }

    /// A gap before a batch may be real, but a damaged offset leaves one too.
    fn has_fitting_offset(
        &self,
        position: u64,
        header: &BatchHeader,
        following: Option<&BatchHeader>,
    ) -> bool {
        if header.base_offset == self.offsets.start {
            return true;
        }
        if let Some(following) = following {
            // If it overlaps the earlier batches too, the following one has the damaged offset.
            return !(self.offsets.start..header.next_offset()).contains(&following.base_offset);
        }
        let is_last = position + size_of_batch(header) == self.file.size;
        let follows_damage = position > self.position;
        match &self.expectation {
            Expectation::SetAside { likely_ends, .. } if is_last && !follows_damage => {
                likely_ends.contains(&header.next_offset())
            }
            Expectation::SetAside { .. } | Expectation::Segment { .. } => true,
        }
    }

    fn has_fitting_epoch(&self, header: &BatchHeader, following: Option<&BatchHeader>) -> bool {
        let epoch = header.leader_epoch;
        match &self.expectation {
            Expectation::Segment { epochs, .. } => !epochs.contradicts(header),
            Expectation::SetAside { epoch_max, .. } => {
                // A batch from an old source may have no epoch.
                let is_new = epoch != LeaderEpoch::NONE && epoch != self.last_epoch;
                let later = following.map(|next| next.leader_epoch);
                let highest =
                    later.filter(|later| *later >= self.last_epoch).unwrap_or(*epoch_max);
                !is_new || (self.last_epoch..=highest.min(*epoch_max)).contains(&epoch)
            }
        }
    }

    /// Describes the damage that begins at the current position.
    fn measure_damage(&mut self) -> Result<Damage, Error> {
        let positions = self.position..self.end_of_damage()?;
        let bytes = if positions.end - positions.start <= DAMAGE_BYTES_MAX {
            // The copy lets the window go.
            Bytes::copy_from_slice(&self.file.read(positions.clone())?)
        } else {
            Bytes::new()
        };
        let own = RecordBatch::parse_ignoring_prefix(&bytes).map(|batch| batch.header);
        let following = self.file.header_at(positions.end)?;
        let start = self.offsets.start;
        let (end, leader_epoch) = match &self.expectation {
            Expectation::Segment { end, epochs } => {
                let end = following.map_or(*end, |next| next.base_offset);
                (end, epochs.epoch_at(Offset(end.0 - 1)).unwrap_or(self.last_epoch))
            }
            Expectation::SetAside { .. } => {
                let offsets =
                    countable_offsets(&bytes).unwrap_or_else(|| offsets_at_most(&positions));
                let likely_end = Offset(start.0.saturating_add(offsets));
                let fitting = own.filter(|own| self.has_fitting_epoch(own, following.as_ref()));
                // With too low an epoch, a follower could keep other records at these offsets.
                let epoch =
                    fitting.or(following).map_or(self.last_epoch, |header| header.leader_epoch);
                (following.map_or(likely_end, |next| next.base_offset), epoch)
            }
        };
        Ok(Damage { positions, offsets: start..end, leader_epoch, following, bytes })
    }

    /// The position of the next intact batch, or the end of the file.
    fn end_of_damage(&mut self) -> Result<u64, Error> {
        let size = self.file.size;
        let mut first = size.min(self.position + HEADER_BYTES);
        while first < size && self.intact_at(first)?.is_none() {
            first += 1;
        }
        let header = self.file.header_at(self.position)?;
        let stated = header.map(|header| self.position + size_of_batch(&header));
        if stated == Some(first) {
            return Ok(first);
        }
        // The first batch found may be only the value of a record, so prefer the batch's own end.
        let limit = size.min(self.position + SEARCHED_BYTES_MAX);
        for end in [self.file.end_by_checksum(self.position, limit)?, stated].into_iter().flatten()
        {
            if end >= first && (end == size || (end < size && self.intact_at(end)?.is_some())) {
                return Ok(end);
            }
        }
        Ok(first)
    }
}

/// How many offsets damaged bytes had, if they are one batch whose header still shows that.
pub(crate) fn countable_offsets(bytes: &Bytes) -> Option<i64> {
    let batch = RecordBatch::parse_ignoring_prefix(bytes)?;
    let header = batch.header;
    let is_confirmed = RecordBatch::parse(bytes.clone()).is_ok()
        && i64::from(header.last_offset_delta) + 1 == i64::from(header.record_count);
    // If one of the two counts is damaged, the other one makes the checksum valid again.
    let candidates = [
        header,
        BatchHeader { last_offset_delta: header.record_count.wrapping_sub(1), ..header },
        BatchHeader { record_count: header.last_offset_delta.wrapping_add(1), ..header },
    ];
    let original = candidates.into_iter().find(|candidate| {
        let mut checksum = RunningChecksum::after(candidate);
        checksum.add(&batch.payload());
        is_confirmed || checksum.value() == header.crc
    })?;
    Some(i64::from(original.last_offset_delta) + 1).filter(|offsets| *offsets > 0)
}

/// How many records fit into these bytes without compression.
fn offsets_at_most(positions: &Range<u64>) -> i64 {
    let record_bytes = (positions.end - positions.start).saturating_sub(HEADER_BYTES);
    (record_bytes / RECORD_BYTES_MIN).max(1).cast_signed()
}
