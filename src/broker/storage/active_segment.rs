//! The writer's side of the segment a log appends to: the bytes staged for the next write, its
//! indexes, and when it must roll. Never assigns offsets or checks batches.

use std::path::Path;
use std::sync::Arc;

use protocol::batch::{BatchHeader, crc32c};
use protocol::ids::{Offset, TimestampMs};

use crate::config::LogConfig;
use crate::disk::{DiskFile, ReadMode};
use crate::error::{Error, FileOperation};
use crate::hard_links;
use crate::log_sync::sync_if_there;
use crate::offset_index::{self, relative_offset};
use crate::open_files::Files;
use crate::pending_write::{Chunk, PendingWrite, write_chunks};
use crate::scan::Scan;
use crate::segment::{Indexes, Segment, SegmentFile, create_empty_transaction_index};
use crate::summary::{BatchExtent, IndexChecksums, Summary};
use crate::time_index::{self, TimeEntry};

/// An active segment of at most this size needs no index files: one read rebuilds the indexes,
/// where loading them takes two.
pub(crate) const UNINDEXED_BYTES_MAX: u64 = 4_096;

/// The last segment of a log.
///
/// Invariants: `segment.bytes() <= bytes`, and the pending write and the staged chunks are exactly
/// the difference.
pub(crate) struct ActiveSegment {
    pub(crate) segment: Arc<Segment>,
    /// Where the next batch goes, after all written and staged bytes.
    bytes: u64,
    pending: Option<Arc<PendingWrite>>,
    staged: Vec<Chunk>,
    bytes_since_entry: u64,
    /// The last offset and the position of the last batch, if it is known.
    last_batch: Option<(Offset, u64)>,
    /// The largest timestamp so far.
    largest: TimeEntry,
    /// The largest timestamp of the first batch of records, from which `segment.ms` counts. A
    /// control batch has this broker's time, and would keep a segment of older records open.
    first_timestamp: Option<TimestampMs>,
    /// How many entries of each index are in its file.
    persisted: Persisted,
    /// The offsets of the written and staged batches.
    extent: BatchExtent,
    /// Whether the summary must be written before further batches: it lacks a gap, or describes
    /// batches that were truncated.
    is_summary_due: bool,
    /// Whether the summary was synced since it was last written.
    is_summary_durable: bool,
    /// Determines the segment's share of `segment.jitter.ms`.
    jitter_seed: u32,
    /// Whether the file is known to belong to this log alone. No seed links an active segment.
    is_unshared: bool,
}

/// Whether `segment.ms` can count from this batch.
fn begins_age(header: &BatchHeader) -> bool {
    !header.is_control() && header.max_timestamp >= TimestampMs(0)
}

#[derive(Clone, Copy, Default)]
struct Persisted {
    offsets: usize,
    times: usize,
}

impl ActiveSegment {
    /// Creates an empty segment that starts at `base`. Its file's name is not durable yet.
    pub(crate) fn create(files: &Files, dir: &Arc<Path>, base: Offset) -> Result<Self, Error> {
        let indexes = Some(Indexes::new(base));
        let segment = Segment::new(dir, base, 0, TimestampMs::NONE, indexes);
        segment.create_file(files)?;
        Ok(Self { is_unshared: true, ..Self::over(segment) })
    }

    /// The writer's side of a segment whose batches must still be [noted](Self::note_batch).
    pub(crate) fn over(segment: Arc<Segment>) -> Self {
        let jitter_seed = crc32c(segment.path().as_os_str().as_encoded_bytes());
        Self {
            jitter_seed,
            extent: BatchExtent::empty(segment.base),
            is_unshared: false,
            is_summary_due: false,
            is_summary_durable: false,
            segment,
            bytes: 0,
            pending: None,
            staged: Vec::new(),
            bytes_since_entry: 0,
            last_batch: None,
            largest: TimeEntry::NONE,
            first_timestamp: None,
            persisted: Persisted::default(),
        }
    }

    /// Continues a segment at `position`. The batches below are indexed, and their index entries
    /// are in the files. [`Self::end_with`] must follow.
    pub(crate) fn resume(&mut self, position: u64) {
        self.bytes = position;
        let (persisted, largest) = self.segment.change_indexes(|indexes| {
            let persisted =
                Persisted { offsets: indexes.offsets.len(), times: indexes.times.len() };
            (persisted, indexes.times.last().copied())
        });
        self.persisted = persisted;
        self.extent = self.segment.summary().map_or(self.extent, |summary| summary.extent);
        self.largest = largest.unwrap_or(TimeEntry::NONE);
    }

    /// Sets the last batch, once the segment was resumed or truncated.
    pub(crate) fn end_with(&mut self, last: Option<&BatchHeader>) {
        let known = Some(self.extent).filter(|extent| extent.bytes >= self.bytes);
        self.extent = match last {
            Some(last) => BatchExtent::part_of(known, self.bytes, last),
            None => BatchExtent::empty(self.segment.base),
        };
        self.is_summary_due |= self.extent.may_have_gaps() && self.segment.summary().is_none();
    }

    /// The offsets of the batches so far.
    pub(crate) fn extent(&self) -> BatchExtent {
        self.extent
    }

    /// Where the next batch goes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn has_staged(&self) -> bool {
        !self.staged.is_empty() || self.pending.is_some()
    }

    /// Whether the batch needs a new segment, by Kafka's rules.
    pub(crate) fn is_full_for(
        &self,
        header: &BatchHeader,
        config: &LogConfig,
        now: TimestampMs,
    ) -> bool {
        self.exceeds_limits(header, config, now) || (self.bytes > 0 && self.indexes_full(config))
    }

    /// Whether the batch is too far, too large or too late for this segment.
    fn exceeds_limits(&self, header: &BatchHeader, config: &LogConfig, now: TimestampMs) -> bool {
        if relative_offset(self.segment.base, header.last_offset()).is_none() {
            return true;
        }
        if self.bytes == 0 {
            return false;
        }

        let size = crate::scan::size_of_batch(header);
        if self.bytes + size > u64::from(config.segment_bytes) {
            return true;
        }

        // Among records with old timestamps, each transaction's marker would begin a segment.
        if header.is_control() {
            return false;
        }

        let clock =
            if header.max_timestamp >= TimestampMs(0) { header.max_timestamp } else { now };
        let waited = self.first_timestamp.map_or(0, |first| clock.0.saturating_sub(first.0));
        waited > config.roll_ms(self.jitter_seed)
    }

    fn indexes_full(&self, config: &LogConfig) -> bool {
        let bytes = usize::try_from(config.segment_index_bytes).unwrap_or(usize::MAX);
        self.segment.change_indexes(|indexes| {
            // In each index one entry stays free, for the last batch and the largest timestamp.
            indexes.offsets.len() + 1 >= bytes / offset_index::ENTRY_BYTES
                || indexes.times.len() + 1 >= bytes / time_index::ENTRY_BYTES
        })
    }

    /// Notes the first batch of `run`, and the following ones until the segment is full. Returns
    /// those that it has noted.
    pub(crate) fn note_run<'a>(
        &mut self,
        run: &'a [BatchHeader],
        config: &LogConfig,
        now: TimestampMs,
    ) -> &'a [BatchHeader] {
        // Looking at the indexes takes a lock, and only a new entry can fill them.
        let mut indexes_have_room = false;
        for (noted, header) in run.iter().enumerate() {
            if noted > 0 {
                indexes_have_room = indexes_have_room || !self.indexes_full(config);
                if !indexes_have_room || self.exceeds_limits(header, config, now) {
                    return &run[..noted];
                }
            }

            indexes_have_room &= !self.is_entry_due(config);
            self.note_batch(header, config);
        }
        run
    }

    fn is_entry_due(&self, config: &LogConfig) -> bool {
        self.bytes_since_entry > u64::from(config.index_interval_bytes)
    }

    /// Adds a batch to the segment's size, and to its indexes if an entry is due.
    pub(crate) fn note_batch(&mut self, header: &BatchHeader, config: &LogConfig) {
        let size = crate::scan::size_of_batch(header);
        self.raise_largest(header);
        if self.first_timestamp.is_none() && begins_age(header) {
            self.first_timestamp = Some(header.max_timestamp);
        }

        if self.is_entry_due(config) {
            let position = self.bytes;
            let largest = self.largest;
            self.segment.change_indexes(|indexes| {
                indexes.offsets.push(header.last_offset(), position);
                indexes.times.maybe_push(largest);
            });
            self.bytes_since_entry = 0;
        }

        self.last_batch = Some((header.last_offset(), self.bytes));
        self.is_summary_due |= self.extent.add(header);
        self.bytes += size;
        self.bytes_since_entry += size;
    }

    /// Records which batch is the last, after [`Self::resume`].
    pub(crate) fn note_last(&mut self, header: &BatchHeader, position: u64) {
        self.last_batch = Some((header.last_offset(), position));
    }

    /// Adds bytes to the next write. All their batches must have been noted.
    pub(crate) fn stage(&mut self, chunk: Chunk) {
        self.staged.push(chunk);
    }

    /// The staged bytes; none if some of them were handed to another thread.
    pub(crate) fn whole_write(&self) -> &[Chunk] {
        if self.pending.is_some() { &[] } else { &self.staged }
    }

    /// Writes everything staged at once; readers see it after [`Self::publish`].
    pub(crate) fn write_staged(&mut self, files: &Files) -> Result<(), Error> {
        let position = self.staged_position();
        if !self.staged.is_empty() {
            self.unshare(files, position)?;
        }
        let failed = |error| Error::io(FileOperation::Write, self.segment.path(), &error);
        if let Some(pending) = self.pending.take() {
            pending.complete().map_err(failed)?;
        }
        if self.staged.is_empty() {
            return Ok(());
        }
        let file = self.segment.file(files)?;
        self.check_staged(position);
        write_chunks(&file, position, &self.staged).map_err(failed)?;
        self.staged.clear();
        Ok(())
    }

    /// Turns the staged bytes into a write for another thread. They count as staged until
    /// [`Self::write_staged`] has completed it.
    pub(crate) fn begin_write(&mut self, files: &Files) -> Result<Arc<PendingWrite>, Error> {
        assert!(self.pending.is_none(), "a segment has one pending write at most");
        let position = self.staged_position();
        self.check_staged(position);
        self.unshare(files, position)?;
        let file = self.segment.file(files)?;
        let chunks = std::mem::take(&mut self.staged);
        let write = Arc::new(PendingWrite::new(file, position, self.bytes, chunks));
        Ok(Arc::clone(self.pending.insert(write)))
    }

    /// Makes sure that no other thread writes to the file any more.
    pub(crate) fn cancel_write(&self) {
        if let Some(pending) = &self.pending {
            pending.cancel();
        }
    }

    /// Asserts that the staged chunks, written at `position`, end where the last noted batch does.
    fn check_staged(&self, position: u64) {
        debug_assert_eq!(
            position + self.staged.iter().map(|chunk| chunk.as_slice().len() as u64).sum::<u64>(),
            self.bytes,
            "every byte of a batch is written exactly once"
        );
    }

    /// Where the staged chunks go.
    fn staged_position(&self) -> u64 {
        self.pending.as_ref().map_or(self.segment.bytes(), |pending| pending.end)
    }

    /// Publishes what was written. The largest timestamp comes last, so that a reader who sees it
    /// also finds its record.
    pub(crate) fn publish(&self) {
        debug_assert!(!self.has_staged(), "published before it was written");
        self.segment.set_bytes(self.bytes);
        self.segment.set_max_timestamp(self.largest.timestamp);
    }

    /// Makes the batches durable.
    pub(crate) fn sync(&self, files: &Files) -> Result<(), Error> {
        let file = self.segment.file(files)?;
        file.sync_records()
            .map_err(|error| Error::io(FileOperation::Sync, self.segment.path(), &error))
    }

    /// Makes the record of the gaps durable. Without it, the recovery after a power cut would take
    /// a gap before the last batch for damage.
    pub(crate) fn sync_gaps(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        if self.extent.may_have_gaps() && !self.is_summary_durable {
            sync_if_there(files, &SegmentFile::Summary.path(dir, self.segment.base))?;
            self.is_summary_durable = true;
        }
        Ok(())
    }

    /// Completes the indexes and the summary of a segment that is about to be sealed.
    pub(crate) fn complete_indexes(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        if self.segment.with_aborted(|aborted| aborted.entries().is_empty()) {
            create_empty_transaction_index(files, dir, self.segment.base)?;
        }
        self.write_indexes(files, dir)
    }

    /// Adds the largest timestamp to the time index, and writes that index, the offset index and
    /// the summary. Appends may follow, since a clean stop does not seal the segment.
    fn write_indexes(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        let from = self.persisted;
        let (offsets, times, now) = self.new_entries();
        let base = self.segment.base;
        extend(files, &SegmentFile::OffsetIndex.path(dir, base), from.offsets * 8, &offsets)?;
        extend(files, &SegmentFile::TimeIndex.path(dir, base), from.times * 12, &times)?;
        self.persisted = now;
        self.write_summary(files, dir, Some(self.index_checksums()))
    }

    /// As [`Self::write_indexes`], but a small segment gets no offset and time index yet.
    pub(crate) fn complete_for_stop(
        &mut self,
        files: &Files,
        dir: &Path,
        has_several_epochs: bool,
    ) -> Result<(), Error> {
        let is_small = self.bytes <= UNINDEXED_BYTES_MAX
            && self.segment.change_indexes(|indexes| indexes.offsets.last().is_none());
        // The next start would trust files that are left from an earlier stop.
        let times = SegmentFile::TimeIndex.path(dir, self.segment.base);
        if is_small && files.disk.exists(&times).is_ok_and(|exists| !exists) {
            // A start reads all of a small segment, so most need no summary either.
            let needs_summary = self.is_summary_due
                || has_several_epochs
                || self.segment.summary().is_some()
                || self.segment.with_aborted(|aborted| !aborted.entries().is_empty());
            if !needs_summary {
                return Ok(());
            }
            return self.write_summary(files, dir, Some(self.index_checksums()));
        }
        self.write_indexes(files, dir)
    }

    /// Writes the summary if it lacks a gap, or describes batches that were truncated.
    pub(crate) fn update_summary(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        if self.is_summary_due { self.write_summary(files, dir, None) } else { Ok(()) }
    }

    /// Writes the summary in place. A torn one fails its checksum, and is rebuilt.
    pub(crate) fn write_summary(
        &mut self,
        files: &Files,
        dir: &Path,
        indexes: Option<IndexChecksums>,
    ) -> Result<(), Error> {
        let summary = Summary { extent: self.extent, indexes };
        extend(files, &SegmentFile::Summary.path(dir, self.segment.base), 0, &summary.to_bytes())?;
        self.segment.set_summary(Some(summary));
        self.is_summary_due = false;
        self.is_summary_durable = false;
        Ok(())
    }

    fn index_checksums(&self) -> IndexChecksums {
        let aborted = self.segment.with_aborted(|aborted| crc32c(&aborted.to_bytes()));
        self.segment.change_indexes(|indexes| IndexChecksums {
            max_timestamp: indexes.times.last().map_or(TimestampMs::NONE, |last| last.timestamp),
            offsets: crc32c(&indexes.offsets.encode_from(0)),
            times: crc32c(&indexes.times.encode_from(0)),
            aborted,
        })
    }

    /// As [`Self::complete_indexes`], for a segment below the recovery point that has no index
    /// files yet: they appear complete and durable, because the next start trusts them.
    pub(crate) fn create_indexes(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        let (offsets, times, now) = self.new_entries();
        let summary = Summary { extent: self.extent, indexes: Some(self.index_checksums()) };
        // The summary is first: a start rebuilds all three if an index is missing.
        for (file, entries) in [
            (SegmentFile::Summary, summary.to_bytes()),
            (SegmentFile::OffsetIndex, offsets),
            (SegmentFile::TimeIndex, times),
        ] {
            let path = file.path(dir, self.segment.base);
            let written = files.disk.write_atomically(&path, &entries);
            written.map_err(|error| Error::io(FileOperation::Write, &path, &error))?;
        }
        self.segment.set_summary(Some(summary));
        self.persisted = now;
        self.is_summary_due = false;
        Ok(())
    }

    /// Adds the last batch to the offset index, which shows later whether the file is complete,
    /// and the largest timestamp to the time index. Returns the entries of both indexes that are
    /// not in their files yet, and how many entries there are.
    fn new_entries(&self) -> (Vec<u8>, Vec<u8>, Persisted) {
        let largest = self.largest;
        let from = self.persisted;
        let last = self.last_batch;
        self.segment.set_max_timestamp(largest.timestamp);
        self.segment.change_indexes(|indexes| {
            // The first batch has no entry.
            if let Some((offset, position)) = last.filter(|(_, position)| *position > 0) {
                indexes.offsets.push(offset, position);
            }
            indexes.times.maybe_push(largest);
            let now = Persisted { offsets: indexes.offsets.len(), times: indexes.times.len() };
            let offsets = indexes.offsets.encode_from(from.offsets);
            (offsets, indexes.times.encode_from(from.times), now)
        })
    }

    /// Removes everything from the batch at `position` on, whose first offset is `offset`. Nothing
    /// may be staged. The caller then counts the truncation, and calls [`Self::truncate_files`],
    /// [`Self::end_with`] and [`Self::update_summary`].
    pub(crate) fn truncate(&mut self, position: u64, offset: Offset) {
        assert!(!self.has_staged(), "truncated while bytes are staged");
        self.bytes = position;
        self.bytes_since_entry = 0;
        self.last_batch = None;
        let largest = self.segment.change_indexes(|indexes| {
            indexes.offsets.truncate_to_position(position);
            indexes.times.truncate_to_offset(offset);
            indexes.times.last().copied()
        });
        self.largest = largest.unwrap_or(TimeEntry::NONE);
        if position == 0 {
            self.first_timestamp = None;
        }
        self.is_summary_due |= self.segment.summary().is_some();
        self.segment.set_summary(None);
        self.segment.old.truncate(position);
        self.segment.set_bytes(position);
        self.segment.set_max_timestamp(self.largest.timestamp);
    }

    /// Ends the file of the batches after the last noted one.
    pub(crate) fn truncate_batches(&mut self, files: &Files) -> Result<(), Error> {
        self.unshare(files, self.bytes)?;
        set_len(&*self.segment.file(files)?, self.bytes, self.segment.path())
    }

    /// Notes that the file may get a second name, under which it must not change.
    pub(crate) fn expect_link(&mut self) {
        self.is_unshared = false;
    }

    /// Must precede every change of the file from `position` on.
    fn unshare(&mut self, files: &Files, position: u64) -> Result<(), Error> {
        if !self.is_unshared {
            hard_links::unshare(files, &self.segment, position)?;
            self.is_unshared = true;
        }
        Ok(())
    }

    /// Truncates the segment's files to what [`Self::truncate`] left.
    pub(crate) fn truncate_files(&mut self, files: &Files, dir: &Path) -> Result<(), Error> {
        self.truncate_batches(files)?;
        let kept = self.segment.change_indexes(|indexes| Persisted {
            offsets: indexes.offsets.len(),
            times: indexes.times.len(),
        });
        let offsets = kept.offsets.min(self.persisted.offsets);
        let times = kept.times.min(self.persisted.times);
        let base = self.segment.base;
        if offsets < self.persisted.offsets {
            shorten(files, &SegmentFile::OffsetIndex.path(dir, base), offsets * 8)?;
        }
        if times < self.persisted.times {
            shorten(files, &SegmentFile::TimeIndex.path(dir, base), times * 12)?;
        }
        self.persisted = Persisted { offsets, times };
        Ok(())
    }

    /// Raises the largest timestamp to that of a batch without an index entry.
    pub(crate) fn note_timestamp(&mut self, header: &BatchHeader) {
        self.raise_largest(header);
        self.segment.set_max_timestamp(self.largest.timestamp);
    }

    /// A batch that compaction has emptied has no record with its timestamp.
    fn raise_largest(&mut self, header: &BatchHeader) {
        if header.max_timestamp > self.largest.timestamp && header.record_count > 0 {
            let offset = header.last_offset();
            self.largest = TimeEntry { timestamp: header.max_timestamp, offset };
        }
    }

    /// Reads the timestamp from which `segment.ms` counts, once the segment was resumed or
    /// truncated.
    pub(crate) fn read_first_timestamp(&mut self, files: &Files) -> Result<(), Error> {
        let end = self.segment.bytes();
        let mut scan = Scan::headers(&self.segment, files, 0, end, ReadMode::MayBlock);
        let mut found = scan.next()?;
        while found.as_ref().is_some_and(|found| found.header.is_control()) {
            found = scan.next_whole()?;
        }
        let header = found.map(|found| found.header);
        self.first_timestamp = header.filter(begins_age).map(|header| header.max_timestamp);
        Ok(())
    }

    /// Sets how many bytes of batches there are since the last index entry.
    pub(crate) fn set_bytes_since_entry(&mut self, bytes: u64) {
        self.bytes_since_entry = bytes;
    }

    /// Asserts the segment's invariants.
    pub(crate) fn check_invariants(&self) {
        let staged: usize = self.staged.iter().map(|chunk| chunk.as_slice().len()).sum();
        let staged = u64::try_from(staged).expect("a length fits");
        assert_eq!(
            self.staged_position() + staged,
            self.bytes,
            "published and staged bytes of segment {} do not add up",
            self.segment.base
        );
        let last = self.segment.change_indexes(|indexes| indexes.offsets.last().copied());
        if let Some(last) = last {
            assert!(
                u64::from(last.position) < self.bytes,
                "index of segment {} reaches {}, beyond its {} bytes",
                self.segment.base,
                last.position,
                self.bytes
            );
        }
    }
}

/// Writes `bytes` at `at`, where the file then ends.
fn extend(files: &Files, path: &Path, position: usize, bytes: &[u8]) -> Result<(), Error> {
    let file =
        files.disk.create(path).map_err(|error| Error::io(FileOperation::Open, path, &error))?;
    let position = u64::try_from(position).expect("a length fits");
    file.write_at(position, bytes)
        .map_err(|error| Error::io(FileOperation::Write, path, &error))?;
    set_len(&file, position + u64::try_from(bytes.len()).expect("a length fits"), path)
}

fn shorten(files: &Files, path: &Path, bytes: usize) -> Result<(), Error> {
    let file =
        files.disk.create(path).map_err(|error| Error::io(FileOperation::Open, path, &error))?;
    set_len(&file, u64::try_from(bytes).expect("a length fits"), path)
}

/// Truncates or extends a file.
pub(crate) fn set_len(file: &DiskFile, bytes: u64, path: &Path) -> Result<(), Error> {
    file.set_len(bytes).map_err(|error| Error::io(FileOperation::SetLength, path, &error))
}
