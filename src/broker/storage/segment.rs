//! A segment of a log, shared by the writer and readers: its files and their names, how much of
//! them may be read, and its indexes.
//!
//! A segment is the file `<base offset, 20 digits>.log`, which holds v2 record batches back to
//! back, exactly as on the wire. Its `.index`, `.timeindex`, `.txnindex` and `.summary` files have
//! the same name. The last segment of a log is *active*: its indexes are in memory and are written
//! to their files when it is sealed or the log is closed. A sealed segment's indexes are loaded
//! when needed and dropped when idle.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::RwLock;
use protocol::batch::crc32c;
use protocol::ids::{Offset, TimestampMs};

use crate::aborted::AbortedTransactions;
use crate::disk::{DiskFile, ReadMode};
use crate::error::{Error, FileOperation};
use crate::offset_index::{self, OffsetIndex};
use crate::old_bytes::OldBytes;
use crate::open_files::{FileSlot, Files};
use crate::summary::Summary;
use crate::time_index::{self, TimeIndex};

/// The files of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SegmentFile {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
    Summary,
}

impl SegmentFile {
    /// All kinds, in the order of removal. If a crash interrupts it before the batches go, the
    /// offset and time indexes are rebuilt; without the batches they mean that somebody else
    /// removed those. The transaction index takes the longest to rebuild, and the summary is
    /// needed to check the batches, so these go last.
    pub(crate) const ALL: [SegmentFile; 6] = [
        SegmentFile::OffsetIndex,
        SegmentFile::TimeIndex,
        SegmentFile::ProducerSnapshot,
        SegmentFile::Log,
        SegmentFile::TransactionIndex,
        SegmentFile::Summary,
    ];

    fn suffix(self) -> &'static str {
        match self {
            SegmentFile::Log => "log",
            SegmentFile::OffsetIndex => "index",
            SegmentFile::TimeIndex => "timeindex",
            SegmentFile::TransactionIndex => "txnindex",
            SegmentFile::ProducerSnapshot => "snapshot",
            SegmentFile::Summary => "summary",
        }
    }

    /// The file's path for the segment (or snapshot) at `base`.
    pub(crate) fn path(self, dir: &Path, base: Offset) -> PathBuf {
        dir.join(format!("{:020}.{}", base.0, self.suffix()))
    }

    /// Parses a file name; `None` if it is not a segment file's.
    pub(crate) fn parse(name: &str) -> Option<(Offset, SegmentFile)> {
        let (digits, suffix) = name.split_once('.')?;
        let file = SegmentFile::ALL.into_iter().find(|file| file.suffix() == suffix)?;
        if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some((Offset(digits.parse().ok()?), file))
    }
}

/// A segment's indexes in memory.
#[derive(Debug, Clone)]
pub(crate) struct Indexes {
    pub(crate) offsets: OffsetIndex,
    pub(crate) times: TimeIndex,
}

impl Indexes {
    pub(crate) fn new(base: Offset) -> Self {
        Self { offsets: OffsetIndex::new(base), times: TimeIndex::new(base) }
    }

    /// Loads both index files; `None` if one is missing, torn, empty after a power cut or does not
    /// match `bytes` of batches or the segment's summary.
    pub(crate) fn load(
        files: &Files,
        dir: &Path,
        base: Offset,
        bytes: u64,
        summary: Option<Summary>,
    ) -> Result<Option<Self>, Error> {
        let Some(offsets) = read_file(files, &SegmentFile::OffsetIndex.path(dir, base))? else {
            return Ok(None);
        };
        let Some(times) = read_file(files, &SegmentFile::TimeIndex.path(dir, base))? else {
            return Ok(None);
        };
        let is_changed = summary.and_then(|summary| summary.indexes).is_some_and(|recorded| {
            recorded.offsets != crc32c(&offsets) || recorded.times != crc32c(&times)
        });
        if is_changed || (times.is_empty() && bytes > 0) {
            return Ok(None);
        }
        let parsed = OffsetIndex::parse(base, &offsets, bytes).zip(TimeIndex::parse(base, &times));
        Ok(parsed.map(|(offsets, times)| Self { offsets, times }))
    }
}

impl Indexes {
    /// Checks the ends of both index files of a sealed segment, which ends below `end`. Returns
    /// the segment's largest timestamp, or `None` if they have to be rebuilt.
    pub(crate) fn probe(
        files: &Files,
        dir: &Path,
        base: Offset,
        end: Offset,
        bytes: u64,
    ) -> Result<Option<TimestampMs>, Error> {
        let offsets = last_entries(
            files,
            &SegmentFile::OffsetIndex.path(dir, base),
            offset_index::ENTRY_BYTES,
        )?;
        let times =
            last_entries(files, &SegmentFile::TimeIndex.path(dir, base), time_index::ENTRY_BYTES)?;
        let Some(offsets) = offsets else { return Ok(None) };
        let Some(times) = times else { return Ok(None) };
        // A position beyond the batches means that those were damaged, not the index.
        let offsets = OffsetIndex::parse(base, &offsets, u64::MAX);
        let Some((offsets, times)) = offsets.zip(TimeIndex::parse(base, &times)) else {
            return Ok(None);
        };
        let is_within = |relative: u32| i64::from(relative) < end.since(base);
        let Some(newest) = times.last() else {
            // An empty file may be all that a power cut left of it.
            return Ok((bytes == 0).then_some(TimestampMs::NONE));
        };
        if newest.offset >= end || !offsets.last().is_none_or(|last| is_within(last.relative)) {
            return Ok(None);
        }
        if bytes == 0 {
            let path = SegmentFile::Log.path(dir, base);
            tracing::error!(path = %path.display(), "the segment lost its records");
        }
        Ok(Some(newest.timestamp))
    }
}

/// The number of the next segment that is opened.
static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);

pub(crate) struct Segment {
    pub(crate) base: Offset,
    /// Unique in the process: compaction replaces segments by others with the same base.
    pub(crate) serial: u64,
    dir: Arc<Path>,
    log: Arc<FileSlot>,
    /// Bytes of the file that may be read.
    bytes: AtomicU64,
    /// Largest timestamp of its batches; -1 without one.
    max_timestamp: AtomicI64,
    /// `None` if not in memory. Always in memory for the active segment.
    indexes: RwLock<Option<Indexes>>,
    aborted: RwLock<AbortedTransactions>,
    /// The content of the summary file, if there is a valid one. Boxed, as an idle log has none.
    summary: RwLock<Option<Box<Summary>>>,
    active: AtomicBool,
    /// Batches that were not checked when the log was opened.
    pub(crate) old: OldBytes,
    used: AtomicBool,
    /// Whether a reader has found a damaged batch in it.
    pub(crate) is_damaged: AtomicBool,
    /// Whether a background job was started to replace its shared file with a copy.
    pub(crate) was_copy_started: AtomicBool,
}

impl Segment {
    /// A segment whose file holds `bytes` of batches. With `indexes` it is the active one.
    pub(crate) fn new(
        dir: &Arc<Path>,
        base: Offset,
        bytes: u64,
        max_timestamp: TimestampMs,
        indexes: Option<Indexes>,
    ) -> Arc<Self> {
        let log = FileSlot::new(SegmentFile::Log.path(dir, base));
        Self::over(log, dir, base, bytes, max_timestamp, indexes)
    }

    /// A segment of `bytes` that is to replace the one at `base`. Its file has the names
    /// `earlier_paths` before it gets the other's.
    pub(crate) fn replacement(
        dir: &Arc<Path>,
        base: Offset,
        bytes: u64,
        earlier_paths: Vec<PathBuf>,
    ) -> Arc<Self> {
        let log = FileSlot::renamed(SegmentFile::Log.path(dir, base), earlier_paths);
        Self::over(log, dir, base, bytes, TimestampMs::NONE, Some(Indexes::new(base)))
    }

    /// A number that no segment of this process has had.
    pub(crate) fn next_serial() -> u64 {
        NEXT_SERIAL.fetch_add(1, Ordering::Relaxed)
    }

    fn over(
        log: Arc<FileSlot>,
        dir: &Arc<Path>,
        base: Offset,
        bytes: u64,
        max_timestamp: TimestampMs,
        indexes: Option<Indexes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base,
            serial: Self::next_serial(),
            dir: Arc::clone(dir),
            log,
            bytes: AtomicU64::new(bytes),
            max_timestamp: AtomicI64::new(max_timestamp.0),
            active: AtomicBool::new(indexes.is_some()),
            indexes: RwLock::new(indexes),
            aborted: RwLock::default(),
            summary: RwLock::default(),
            old: OldBytes::default(),
            used: AtomicBool::new(false),
            is_damaged: AtomicBool::new(false),
            was_copy_started: AtomicBool::new(false),
        })
    }

    /// Marks the current batches as unchecked: readers will check them.
    pub(crate) fn set_unchecked(&self) {
        self.old.begin(self.bytes());
    }

    /// How many bytes of batches may be read.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    pub(crate) fn set_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Release);
    }

    /// The largest timestamp of its batches.
    pub(crate) fn max_timestamp(&self) -> TimestampMs {
        TimestampMs(self.max_timestamp.load(Ordering::Acquire))
    }

    pub(crate) fn set_max_timestamp(&self, timestamp: TimestampMs) {
        self.max_timestamp.store(timestamp.0, Ordering::Release);
    }

    /// The summary that the writer last recorded for the segment.
    pub(crate) fn summary(&self) -> Option<Summary> {
        self.summary.read().as_deref().copied()
    }

    pub(crate) fn set_summary(&self, summary: Option<Summary>) {
        *self.summary.write() = summary.map(Box::new);
    }

    /// Readers that still hold this segment must look for its replacement.
    pub(crate) fn set_replaced(&self) {
        self.log.set_replaced();
    }

    /// Fails once the names of its files may belong to another segment.
    pub(crate) fn check_not_replaced(&self) -> Result<(), Error> {
        self.log.check_not_replaced()
    }

    /// A copy has replaced the file of the batches.
    pub(crate) fn reopen_file(&self) {
        self.log.reopen();
    }

    /// The segment has taken the place of the ones it replaces.
    pub(crate) fn set_in_place(&self) {
        self.log.set_renamed();
    }

    /// The path of the batches.
    pub(crate) fn path(&self) -> &Path {
        self.log.path()
    }

    /// The error for damage in this segment. It names the file: nothing else says where it is.
    pub(crate) fn damaged(&self, what: impl std::fmt::Display) -> Error {
        let reason = format!("{}: {what}", self.path().display());
        Error::CorruptBatch { reason, segment: Some(self.base) }
    }

    /// The file of the batches, to change or sync it.
    pub(crate) fn file(&self, files: &Files) -> Result<Arc<DiskFile>, Error> {
        self.log.get_to_write(files)
    }

    /// Closes the file of a segment that readers cannot see yet, unless it was written.
    pub(crate) fn close_unwritten(&self, files: &Files) {
        files.open.close_unwritten(&self.log);
    }

    /// The file of the batches, created if it is missing.
    pub(crate) fn create_file(&self, files: &Files) -> Result<Arc<DiskFile>, Error> {
        self.log.create(files)
    }

    /// Reads from `position` until `buffer` is full or the file ends. Returns the number of bytes.
    pub(crate) fn read_at(
        &self,
        files: &Files,
        position: u64,
        buffer: &mut [u8],
        mode: ReadMode,
    ) -> Result<usize, Error> {
        if mode == ReadMode::CachedOnly && !self.log.is_open() && files.disk.may_block() {
            return Err(Error::WouldBlock);
        }
        let file = self.log.get(files)?;
        let mut filled = 0;
        while filled < buffer.len() {
            let read_position = position + u64::try_from(filled).expect("a buffer's length fits");
            match file.read_at(read_position, &mut buffer[filled..], mode) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    return if filled > 0 { Ok(filled) } else { Err(Error::WouldBlock) };
                }
                Err(error) => return Err(Error::io(FileOperation::Read, self.path(), &error)),
            }
        }
        Ok(filled)
    }

    /// Calls `read` with the indexes, which are loaded from their files if necessary.
    pub(crate) fn with_indexes<T>(
        &self,
        files: &Files,
        mode: ReadMode,
        read: impl FnOnce(&Indexes) -> T,
    ) -> Result<T, Error> {
        self.used.store(true, Ordering::Relaxed);
        if let Some(indexes) = &*self.indexes.read() {
            return Ok(read(indexes));
        }
        match mode {
            ReadMode::CachedOnly => return Err(Error::WouldBlock),
            ReadMode::MayBlock => {}
        }
        let loaded = Indexes::load(files, &self.dir, self.base, self.bytes(), self.summary())?;
        self.log.check_not_replaced()?;
        // A start checks only their ends. If they are damaged elsewhere, the only cost is a scan
        // from the start of the segment.
        let loaded = loaded.unwrap_or_else(|| {
            if self.max_timestamp() > TimestampMs::NONE {
                tracing::warn!(
                    path = %self.path().display(),
                    "reads of this segment are slow, because an index is damaged. To rebuild it, \
                     stop the node and remove the segment's .index file"
                );
            }
            Indexes::new(self.base)
        });
        let result = read(&loaded);
        let mut indexes = self.indexes.write();
        if indexes.is_none() {
            *indexes = Some(loaded);
        }
        Ok(result)
    }

    /// Changes the active segment's indexes.
    pub(crate) fn change_indexes<T>(&self, change: impl FnOnce(&mut Indexes) -> T) -> T {
        let mut indexes = self.indexes.write();
        change(indexes.as_mut().expect("the active segment's indexes are in memory"))
    }

    /// Makes this the active segment again, with these indexes.
    pub(crate) fn activate(&self, indexes: Indexes) {
        *self.indexes.write() = Some(indexes);
        self.active.store(true, Ordering::Release);
    }

    /// Calls `read` with the transactions aborted by markers in this segment.
    pub(crate) fn with_aborted<T>(&self, read: impl FnOnce(&AbortedTransactions) -> T) -> T {
        read(&self.aborted.read())
    }

    /// Changes the aborted transactions; the caller updates their file.
    pub(crate) fn change_aborted<T>(
        &self,
        change: impl FnOnce(&mut AbortedTransactions) -> T,
    ) -> T {
        change(&mut self.aborted.write())
    }

    /// Makes the transaction index durable, unless it is empty.
    pub(crate) fn sync_aborted(&self, files: &Files) -> Result<(), Error> {
        if self.with_aborted(|aborted| aborted.entries().is_empty()) {
            return Ok(());
        }
        let path = SegmentFile::TransactionIndex.path(&self.dir, self.base);
        let synced = files.disk.open(&path).and_then(|file| file.sync_data());
        match synced.and_then(|()| files.disk.sync_dir(&self.dir)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::io(FileOperation::Sync, &path, &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Seals the segment. Its index files must be complete.
    pub(crate) fn seal(&self) {
        self.active.store(false, Ordering::Release);
    }

    /// Drops a sealed segment's indexes if they were not used since the last call.
    pub(crate) fn forget_idle_indexes(&self) {
        let idle = !self.used.swap(false, Ordering::Relaxed);
        if idle && !self.active.load(Ordering::Acquire) {
            *self.indexes.write() = None;
        }
    }
}

/// Records that the segment at `base` has no aborts: a missing index would have to be rebuilt.
pub(crate) fn create_empty_transaction_index(
    files: &Files,
    dir: &Path,
    base: Offset,
) -> Result<(), Error> {
    let path = SegmentFile::TransactionIndex.path(dir, base);
    files
        .disk
        .create(&path)
        .map(drop)
        .map_err(|error| Error::io(FileOperation::Create, &path, &error))
}

/// The bytes of a small file; `None` if there is no such file.
pub(crate) fn read_file(files: &Files, path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match files.disk.read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io(FileOperation::Read, path, &error)),
    }
}

/// The last two entries of an index file, or fewer if it has no more; `None` if there is no such
/// file, or if it is torn.
fn last_entries(files: &Files, path: &Path, entry_bytes: usize) -> Result<Option<Vec<u8>>, Error> {
    let file = match files.disk.open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(FileOperation::Open, path, &error)),
    };
    let size = file.size().map_err(|error| Error::io(FileOperation::Stat, path, &error))?;
    let mut last = vec![0; 2 * entry_bytes];
    let from = size.saturating_sub(last.len() as u64);
    let read = file
        .read_at(from, &mut last, ReadMode::MayBlock)
        .map_err(|error| Error::io(FileOperation::Read, path, &error))?;
    last.truncate(read);
    Ok(size.is_multiple_of(entry_bytes as u64).then_some(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_kafkas() {
        let dir = Path::new("t-0");
        let path = SegmentFile::TimeIndex.path(dir, Offset(42));
        assert_eq!(path, Path::new("t-0/00000000000000000042.timeindex"));
        assert_eq!(
            SegmentFile::parse("00000000000000000042.timeindex"),
            Some((Offset(42), SegmentFile::TimeIndex))
        );
        assert_eq!(SegmentFile::parse("00000000000000000042.log.deleted"), None);
        assert_eq!(SegmentFile::parse("42.log"), None);
        assert_eq!(SegmentFile::parse("leader-epoch-checkpoint"), None);
    }
}
