//! Compacts a log in the background: of the records with the same key, only the newest stays.
//! Reads sealed segments, writes new ones beside them, and puts those in their place. Never
//! touches the active segment, and never decides which log is compacted.
//!
//! A compaction reads the keys of the records that are new since the last one, then rewrites all
//! sealed segments without the records that a newer one shadows. Every record that stays keeps its
//! offset. A new segment ends where the last old one ended, if necessary with an empty batch, so
//! that readers get beyond it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::ids::{Offset, TimestampMs};

use crate::active_segment::ActiveSegment;
use crate::config::LogConfig;
use crate::disk_space::WritePriority;
use crate::error::{Error, FileOperation};
use crate::log_sync::sync_checkpoint;
use crate::offset_index::relative_offset;
use crate::open_files::Files;
use crate::pending_write::Chunk;
use crate::read_view::ReadView;
use crate::scan::Scan;
use crate::segment::Segment;
use crate::summary::BatchOrder;

use self::keys::{Full, LatestOffsets};
use self::pace::Pace;
use self::rules::{AbortedRecords, CompactionRules};
use self::swap::Swap;

mod keys;
pub(crate) mod pace;
pub(crate) mod reach;
mod rules;
pub(crate) mod swap;

/// Memory of one compaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactionMemory {
    /// For the newest offset of each key.
    pub(crate) key_bytes: usize,
    /// How full that may get.
    pub(crate) key_load_factor: f64,
    /// For reading and writing.
    pub(crate) io_buffer_bytes: usize,
}

/// One compaction of a log.
pub(crate) struct CompactionJob {
    pub(crate) slot: usize,
    /// Identifies the opened log: its slot may have a new owner when the job is done.
    pub(crate) open_id: Arc<()>,
    /// The number of the thread that runs it.
    pub(crate) thread: usize,
    pub(crate) view: Arc<ReadView>,
    pub(crate) dir: Arc<Path>,
    pub(crate) config: LogConfig,
    /// Earlier compactions have processed the records below.
    pub(crate) from: Offset,
    /// The first offset of the first segment that stays as it is.
    pub(crate) end: Offset,
    pub(crate) now: TimestampMs,
    /// Held while sealed segments are replaced or removed.
    pub(crate) sealed: Arc<Mutex<()>>,
    /// Receives the renamed files of replaced segments, which the writer removes.
    pub(crate) replaced: Arc<Mutex<Vec<PathBuf>>>,
    pub(crate) memory: CompactionMemory,
    pub(crate) pace: Pace,
}

/// The result of a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Compacted {
    /// The records below are compacted.
    pub(crate) end: Offset,
    /// Size of the segments before.
    pub(crate) bytes_before: u64,
    /// Size of the segments afterwards.
    pub(crate) bytes_after: u64,
}

/// Why a compaction ended early. The log still has everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// The directory closes, or the log was truncated, closed or deleted.
    Cancelled,
    /// The old segments stay.
    Failed(Error),
    /// Segments are only partly replaced on the disk. The log must be reopened, which completes
    /// that.
    Incomplete(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        Interruption::Failed(error)
    }
}

/// The outcome of a [`CompactionJob`].
pub(crate) struct CompactionOutcome {
    pub(crate) slot: usize,
    pub(crate) open_id: Arc<()>,
    pub(crate) thread: usize,
    pub(crate) result: Result<Compacted, Interruption>,
}

impl CompactionJob {
    /// Compacts the log, which may take hours.
    pub(crate) fn run(mut self, files: &Files) -> CompactionOutcome {
        let result = self.compact(files);
        // After a truncation, what was read may have been replaced.
        if let Err(Interruption::Failed(error)) = &result
            && !self.pace.is_cancelled()
        {
            self.view.note_damage(error);
        }
        let CompactionJob { slot, open_id, thread, .. } = self;
        CompactionOutcome { slot, open_id, thread, result }
    }

    fn compact(&mut self, files: &Files) -> Result<Compacted, Interruption> {
        let segments = self.segments_from(Offset::ZERO);
        let Some(first) = segments.first() else { return Err(Interruption::Cancelled) };
        // After a crash, a truncation must still know what compaction has read.
        sync_checkpoint(files, &self.dir)?;
        let aborted = self.view.aborted_transactions(first.base, self.end);
        let aborted = AbortedRecords::new(&aborted);
        let latest = self.read_keys(files, &segments, &aborted)?;
        // Segments whose keys were not read would not change.
        let unread = segments.iter().find(|segment| segment.base >= latest.end());
        self.end = unread.map_or(self.end, |segment| segment.base);
        let mut rules = CompactionRules::new(&latest, &aborted, &self.view.producers(), self.now);
        rules.delete_retention_ms =
            self.config.compaction.map_or(i64::MAX, |config| config.delete_retention_ms);
        rules.tombstones_kept_from =
            self.config.compaction.and_then(|compaction| compaction.tombstones_kept_from);
        rules.keeps_expired = self.config.compaction.is_some_and(|config| config.keeps_expired);
        let mut bytes_before = 0;
        let mut bytes_after = 0;
        let mut done = Offset::ZERO;
        loop {
            // The first ones may have been deleted since.
            let segments = self.segments_from(done);
            if segments.is_empty() {
                self.view.set_kept_tombstone_bytes(rules.kept_tombstone_bytes as u64);
                return Ok(Compacted { end: latest.end(), bytes_before, bytes_after });
            }
            let limit = if files.space.is_full() { GROUP_BYTES_WHEN_FULL } else { u32::MAX };
            let size = group_size(&segments, self.end, self.config.segment_bytes.min(limit));
            let (group, rest) = segments.split_at(size);
            let end = rest.first().map_or(self.end, |next| next.base);
            let before = group.iter().map(|segment| segment.bytes()).sum::<u64>();
            let dir = Arc::clone(&self.dir);
            let swap = Swap::new(&dir, group[0].base, end);
            let new = match self.rewrite(files, group, end, &swap, &mut rules) {
                Ok(new) => new,
                Err(interruption) => {
                    swap.discard(files);
                    if self.was_deleted(&interruption, group) {
                        continue;
                    }
                    return Err(interruption);
                }
            };
            let after = new.bytes();
            if self.replace(files, group, &swap, new)? {
                bytes_before += before;
                bytes_after += after;
                done = end;
            }
        }
    }

    /// The segments to compact from `done` on.
    fn segments_from(&self, done: Offset) -> Vec<Arc<Segment>> {
        let segments = self.view.segments();
        let from = segments.partition_point(|segment| segment.base < done);
        let to = segments.partition_point(|segment| segment.base < self.end);
        segments[from..to.max(from)].to_vec()
    }

    /// Whether the log still has all of these segments.
    fn has_all(&self, group: &[Arc<Segment>]) -> bool {
        let now = self.view.segments();
        group.iter().all(|old| now.iter().any(|segment| Arc::ptr_eq(segment, old)))
    }

    /// Whether a file was missing because retention or a client deleted the segment.
    fn was_deleted(&self, interruption: &Interruption, group: &[Arc<Segment>]) -> bool {
        let Interruption::Failed(Error::Io { kind, .. }) = interruption else { return false };
        *kind == std::io::ErrorKind::NotFound && !self.pace.is_cancelled() && !self.has_all(group)
    }

    /// Finds the newest offset of every key in the records that are new since the last compaction,
    /// as far as the memory allows.
    fn read_keys(
        &mut self,
        files: &Files,
        segments: &[Arc<Segment>],
        aborted: &AbortedRecords,
    ) -> Result<LatestOffsets, Interruption> {
        let records = self.end.since(self.from.max(segments[0].base));
        let records = usize::try_from(records).unwrap_or_default();
        let CompactionMemory { key_bytes, key_load_factor, .. } = self.memory;
        let mut latest = LatestOffsets::new(key_bytes, key_load_factor, records);
        let first = segments.partition_point(|segment| segment.base <= self.from);
        let first = first.saturating_sub(1);
        for (at, segment) in segments.iter().enumerate().skip(first) {
            let end = segments.get(at + 1).map_or(self.end, |next| next.base);
            match self.read_keys_of(files, segment, end, aborted, &mut latest) {
                Ok(None) => {}
                Ok(Some(full_at)) => {
                    latest.set_end(full_at);
                    return Ok(latest);
                }
                // The older records that its keys would have removed were deleted with it.
                Err(error) if self.was_deleted(&error, std::slice::from_ref(segment)) => {}
                Err(error) => return Err(error),
            }
        }
        latest.set_end(self.end);
        Ok(latest)
    }

    /// Adds the keys of a segment that ends at `end`. Returns the first offset that found no room.
    fn read_keys_of(
        &mut self,
        files: &Files,
        segment: &Segment,
        end: Offset,
        aborted: &AbortedRecords,
        latest: &mut LatestOffsets,
    ) -> Result<Option<Offset>, Interruption> {
        // With a damaged offset, a key's latest record could look old.
        let mut order = BatchOrder::new(segment, end);
        let mut scan = Scan::whole(segment, files, 0, segment.bytes())
            .with_window(self.memory.io_buffer_bytes / 2);
        while let Some(found) = scan.next()? {
            self.pace.spend(crate::scan::size_of_batch(&found.header))?;
            let header = &found.header;
            order.check(header, segment)?;
            if header.last_offset() < self.from || header.is_control() || aborted.has(header) {
                continue;
            }
            let batch = scan.checked(&found)?;
            for record in batch.records().map_err(Error::from_batch_error)? {
                let record = record.map_err(Error::corrupt_batch)?;
                if let Some(key) = record.key.filter(|_| record.offset >= self.from)
                    && let Err(Full) = latest.put(&key, record.offset)
                {
                    return Ok(Some(record.offset));
                }
            }
        }
        Ok(None)
    }

    /// Writes what stays of consecutive segments, the last of which ends at `end`, to a new one.
    fn rewrite(
        &mut self,
        files: &Files,
        group: &[Arc<Segment>],
        end: Offset,
        swap: &Swap<'_>,
        rules: &mut CompactionRules<'_>,
    ) -> Result<ActiveSegment, Interruption> {
        let mut new = ActiveSegment::over(swap.create(files)?);
        let buffer = self.memory.io_buffer_bytes / 2;
        let mut staged = 0;
        let mut last_dropped = None;
        let free_min = bytes_to_leave_free(files, &self.dir, self.config.priority);
        check_space(files, &self.dir, free_min)?;
        for (at, segment) in group.iter().enumerate() {
            let end = group.get(at + 1).map_or(end, |next| next.base);
            let mut order = BatchOrder::new(segment, end);
            let mut scan = Scan::whole(segment, files, 0, segment.bytes()).with_window(buffer);
            while let Some(found) = scan.next()? {
                order.check(&found.header, segment)?;
                let batch = scan.checked(&found)?;
                self.pace.spend(crate::scan::size_of_batch(&found.header))?;
                let Some(kept) = rules.apply(&batch)? else {
                    last_dropped = Some(batch);
                    continue;
                };
                last_dropped = None;
                debug_assert_eq!(
                    (kept.header.base_offset, kept.header.next_offset(), kept.header.leader_epoch),
                    (
                        batch.header.base_offset,
                        batch.header.next_offset(),
                        batch.header.leader_epoch
                    ),
                    "compaction keeps the offsets and the epoch of a batch"
                );
                staged += kept.bytes.len();
                self.pace.spend(crate::scan::size_of_batch(&kept.header))?;
                new.note_batch(&kept.header, &self.config);
                new.stage(Chunk::Shared(kept.bytes));
                if staged >= buffer {
                    staged = 0;
                    check_space(files, &self.dir, free_min)?;
                    new.write_staged(files)?;
                    new.publish();
                }
            }
        }
        if let Some(batch) = last_dropped {
            let end = batch.placeholder();
            new.note_batch(&end.header, &self.config);
            new.stage(Chunk::Shared(end.bytes));
        }
        new.write_staged(files)?;
        new.publish();
        new.sync(files)?;
        Ok(new)
    }

    /// Puts the new segment in the place of the old ones. Returns false if one of those is gone.
    fn replace(
        &self,
        files: &Files,
        group: &[Arc<Segment>],
        swap: &Swap<'_>,
        new: ActiveSegment,
    ) -> Result<bool, Interruption> {
        // A log is reopened under the same lock, so this sees it either before or after.
        let _sealed = self.sealed.lock();
        if self.view.is_closed() || self.pace.is_cancelled() {
            swap.discard(files);
            return Err(Interruption::Cancelled);
        }
        if !self.has_all(group) {
            swap.discard(files);
            return Ok(false);
        }
        let mut renamed = Vec::new();
        let swapped = swap.run(files, &self.view, group, new, &mut renamed);
        self.replaced.lock().append(&mut renamed);
        swapped.map(|()| true)
    }
}

/// On a full disk, segments are merged only up to this size, so that the result fits.
const GROUP_BYTES_WHEN_FULL: u32 = 4 << 20;

/// How much more compaction leaves free than the appends need that it must not hold up.
const MARGIN_BYTES_MIN: u64 = 2 << 20;
const MARGIN_BYTES_MAX: u64 = 64 << 20;

/// The space that a rewrite must leave, decided once before it begins. Compaction must not be what
/// fills a disk. On one that is full already it may use some of the reserve, as it frees space.
fn bytes_to_leave_free(files: &Files, dir: &Path, priority: WritePriority) -> u64 {
    if priority == WritePriority::Staging {
        return priority.refused_below();
    }
    if !files.space.is_full() {
        // Producers append meanwhile, so they get half of the remaining space.
        let limit = WritePriority::NewRecords.refused_below();
        let remaining = files.disk.free_bytes(dir).unwrap_or(u64::MAX).saturating_sub(limit);
        return limit + (remaining / 2).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
    }
    let protected = if priority == WritePriority::NewRecords {
        WritePriority::ReplicatedRecords
    } else {
        WritePriority::Control
    };
    protected.refused_below() + MARGIN_BYTES_MIN
}

/// Checks that at least `free_min` bytes are free.
fn check_space(files: &Files, dir: &Path, free_min: u64) -> Result<(), Error> {
    // If the free space is unknown, a write to a full disk fails anyway.
    let free = files.disk.free_bytes(dir).unwrap_or(u64::MAX);
    if free >= free_min {
        return Ok(());
    }
    let reason = format!("{free} bytes are free, and compaction leaves {free_min}");
    let full = std::io::Error::new(std::io::ErrorKind::StorageFull, reason);
    Err(Error::io(FileOperation::Write, dir, &full))
}

/// How many of the segments fit into one. `end` is where the last one ends.
fn group_size(segments: &[Arc<Segment>], end: Offset, bytes_max: u32) -> usize {
    let base = segments[0].base;
    let mut bytes = segments[0].bytes();
    let mut count = 1;
    while let Some(next) = segments.get(count) {
        bytes += next.bytes();
        let next_end = segments.get(count + 1).map_or(end, |after| after.base);
        if bytes > u64::from(bytes_max) || relative_offset(base, next_end).is_none() {
            break;
        }
        count += 1;
    }
    count
}
