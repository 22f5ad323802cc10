//! Keeps bytes that a log removes although they may be the last copy of some records. The caller
//! decides which.
//!
//! The files stay in their log's directory. They are deleted with their topic, but outlive a
//! replica that moves to another node and a log that is replaced. Each name begins with the first
//! offset that the file can have.
//!
//! | name ends with | content |
//! |---|---|
//! | `.damaged` | a segment with damage, or one that a recovery has removed behind damage |
//! | `.torn` | what a kill or a power cut has left of the last writes |
//! | `.replaced` | an undamaged segment that a damaged log has removed |
//! | `.truncated.log` | records that the log will not get back |
//! | `.delayed.log` | deleted records that are kept until the time in the name |
//!
//! `set_aside/review.rs` removes the first three kinds once the log has their intact batches
//! again, and otherwise turns them into the fourth. Only an operator removes that, while
//! the review removes the fifth when its time has come. The dump tools read both.
//!
//! The same bytes are kept once. If a file of the same name has them already, no other is added,
//! and a file that has only their beginning is replaced.

pub(crate) mod registry;
pub(crate) mod review;

use std::cmp::Ordering;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, atomic};

use protocol::batch::RecordBatch;
use protocol::ids::{Offset, TimestampMs};

use self::registry::{DAMAGED, DELAYED, REPLACED, TORN};
use crate::disk::{Disk, DiskFile, ReadMode};
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::segment::{Segment, SegmentFile};

const TRUNCATED: &str = ".truncated.log";

/// Free space that the copy of a segment must leave for other logs.
const SPARE_BYTES: u64 = 16 << 20;
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// Keeps what `source` has from `position` on in a file whose name begins with `stem` and ends
/// with `suffix`, and returns its path. If no such file has these bytes yet, `create` makes one at
/// the path that it is given. The caller syncs the directory.
fn keep_once(
    disk: &Disk,
    (source, position): (&Path, u64),
    (stem, suffix): (&Path, &str),
    create: impl FnOnce(&Path) -> Result<(), Error>,
) -> Result<PathBuf, Error> {
    let is_synced = |path: &Path| disk.open(path).and_then(|file| file.sync_data()).is_ok();
    let mut name = extended(stem, suffix);
    let mut number = 1;
    let mut shorter = None;
    while disk.exists(&name).unwrap_or(false) {
        match compare(disk, &name, source, position) {
            Ok(Some(Ordering::Less)) => shorter = Some(name),
            // A kill may have come between its write and its sync.
            Ok(Some(_)) if is_synced(&name) => return Ok(name),
            Ok(_) | Err(_) => {}
        }
        number += 1;
        name = extended(stem, &format!(".{number}{suffix}"));
    }
    create(&name)?;
    let Some(shorter) = shorter.filter(|_| is_synced(&name)) else { return Ok(name) };
    disk.rename(&name, &shorter)
        .map_err(|error| Error::io(FileOperation::Rename, &name, &error))?;
    Ok(shorter)
}

/// Compares the length of `kept` with what `source` has from `position` on. Returns `None` unless
/// the longer one begins with the shorter one.
fn compare(
    disk: &Disk,
    kept: &Path,
    source: &Path,
    position: u64,
) -> io::Result<Option<Ordering>> {
    let kept = disk.open(kept)?;
    let source = disk.open(source)?;
    let kept_bytes = kept.size()?;
    let source_bytes = source.size()?.saturating_sub(position);
    let mut old = vec![0; COPY_BYTES];
    let mut new = vec![0; COPY_BYTES];
    let mut compared = 0;
    while compared < kept_bytes.min(source_bytes) {
        let read = kept.read_at(compared, &mut old, ReadMode::MayBlock)?;
        let read = source.read_at(position + compared, &mut new[..read], ReadMode::MayBlock)?;
        if read == 0 || old[..read] != new[..read] {
            return Ok(None);
        }
        compared += u64::try_from(read).expect("a length fits");
    }
    Ok(Some(kept_bytes.cmp(&source_bytes)))
}

/// Gives a file a name with this stem and suffix, or removes it if it is kept there already.
fn move_aside(disk: &Disk, path: &Path, (stem, suffix): (&Path, &str)) -> Result<PathBuf, Error> {
    let mut is_renamed = false;
    let kept = keep_once(disk, (path, 0), (stem, suffix), |to| {
        is_renamed = true;
        disk.rename(path, to).map_err(|error| Error::io(FileOperation::Rename, path, &error))
    })?;
    if !is_renamed {
        disk.remove(path).map_err(|error| Error::io(FileOperation::Remove, path, &error))?;
    }
    Ok(kept)
}

/// Sets a file aside because of damage.
pub(crate) fn rename(files: &Files, path: &Path) -> Result<(), Error> {
    files.set_aside.add(&move_aside(&files.disk, path, (path, DAMAGED))?);
    Ok(())
}

/// Sets a segment's file aside because a power cut has taken the end of an earlier one.
pub(crate) fn rename_torn(files: &Files, path: &Path) -> Result<(), Error> {
    files.set_aside.watch(&move_aside(&files.disk, path, (path, TORN))?);
    Ok(())
}

/// Copies what an interrupted write has left from `position` on. The batches before it end at
/// `first`. A full disk interrupts writes too, so this may use the last free space.
pub(crate) fn copy_torn(
    files: &Files,
    segment: &Segment,
    position: u64,
    first: Offset,
) -> Result<(), Error> {
    if position >= segment.bytes() {
        return Ok(());
    }
    let dir = directory_of(segment);
    let stem = SegmentFile::Log.path(dir, first);
    let create = |to: &Path| write_copy(files, segment, position, to);
    let kept = keep_once(&files.disk, (segment.path(), position), (&stem, TORN), create)?;
    files.set_aside.watch(&kept);
    files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))
}

/// Gives whole segments of a damaged log a second name, durably, before they are removed or
/// replaced.
pub(crate) fn keep_segments(
    files: &Files,
    dir: &Path,
    segments: &[Arc<Segment>],
) -> Result<(), Error> {
    for segment in segments.iter().filter(|segment| segment.bytes() > 0) {
        let is_damaged = segment.is_damaged.load(atomic::Ordering::Acquire);
        let suffix = if is_damaged { DAMAGED } else { REPLACED };
        match keep_whole(files, segment, (segment.path(), suffix)) {
            Ok(kept) if is_damaged => files.set_aside.add(&kept),
            Ok(kept) => files.set_aside.watch(&kept),
            // The damage may be that the file is missing.
            Err(_) if files.disk.exists(segment.path()).is_ok_and(|exists| !exists) => {}
            Err(error) => return Err(error),
        }
    }
    files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))
}

/// Copies a damaged segment before it is truncated: perhaps no other replica has its records.
pub(crate) fn copy_damaged(files: &Files, segment: &Segment) -> Result<(), Error> {
    let path = segment.path();
    let dir = directory_of(segment);
    let kept =
        keep_once(&files.disk, (path, 0), (path, DAMAGED), |to| copy(files, segment, 0, to))?;
    files.set_aside.add(&kept);
    files.disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))
}

/// Copies the end of a segment before it is truncated at `position`, where `first` begins.
pub(crate) fn copy_truncated(
    files: &Files,
    segment: &Segment,
    position: u64,
    first: Offset,
) -> Result<(), Error> {
    let stem = SegmentFile::Log.path(directory_of(segment), first).with_extension("");
    let create = |to: &Path| copy(files, segment, position, to);
    keep_once(&files.disk, (segment.path(), position), (&stem, TRUNCATED), create).map(drop)
}

/// Keeps a whole segment that a truncation will remove.
pub(crate) fn keep_truncated(files: &Files, segment: &Segment) -> Result<(), Error> {
    keep_whole(files, segment, (&segment.path().with_extension(""), TRUNCATED)).map(drop)
}

/// Keeps a whole segment, some of whose records are about to be deleted, until this time. The
/// caller syncs the directory.
pub(crate) fn keep_delayed(
    files: &Files,
    segment: &Segment,
    until: TimestampMs,
) -> Result<(), Error> {
    let suffix = format!(".{}{DELAYED}", until.0);
    let kept = keep_whole(files, segment, (&segment.path().with_extension(""), &suffix))?;
    files.set_aside.watch(&kept);
    Ok(())
}

/// When a file of this name is to be removed, if it is a `.delayed.log` file.
fn delayed_until(name: &str) -> Option<TimestampMs> {
    let (_, time) = name.strip_suffix(DELAYED)?.rsplit_once('.')?;
    time.parse().ok().map(TimestampMs)
}

fn keep_whole(files: &Files, segment: &Segment, name: (&Path, &str)) -> Result<PathBuf, Error> {
    let path = segment.path();
    // Not every file system has hard links.
    let create = |to: &Path| files.disk.link(path, to).or_else(|_| copy(files, segment, 0, to));
    keep_once(&files.disk, (path, 0), name, create)
}

fn directory_of(segment: &Segment) -> &Path {
    segment.path().parent().expect("a segment is in its log's directory")
}

/// Copies a segment from `position` on. The caller syncs the directory.
fn copy(files: &Files, segment: &Segment, position: u64, to: &Path) -> Result<(), Error> {
    let disk = &files.disk;
    let dir = directory_of(segment);
    let free = disk
        .free_bytes(dir)
        .map_err(|error| Error::io(FileOperation::CheckFreeSpace, dir, &error))?;
    let needed = segment.bytes().saturating_sub(position) + SPARE_BYTES;
    if free < needed {
        let reason = format!("{needed} bytes are needed, {free} are free");
        let full = io::Error::new(io::ErrorKind::StorageFull, reason);
        return Err(Error::io(FileOperation::Copy, segment.path(), &full));
    }
    write_copy(files, segment, position, to)
}

fn write_copy(files: &Files, segment: &Segment, position: u64, to: &Path) -> Result<(), Error> {
    try_write_copy(files, segment, position, to).inspect_err(|_| {
        // A partial copy is useless, and the disk may be full.
        if let Err(error) = files.disk.remove(to) {
            tracing::debug!(path = %to.display(), %error, "a partial copy was not removed");
        }
    })
}

fn try_write_copy(files: &Files, segment: &Segment, from: u64, to: &Path) -> Result<(), Error> {
    let copy =
        files.disk.create(to).map_err(|error| Error::io(FileOperation::Create, to, &error))?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut copied = 0;
    loop {
        let read = segment.read_at(files, from + copied, &mut buffer, ReadMode::MayBlock)?;
        if read == 0 {
            return copy.sync_data().map_err(|error| Error::io(FileOperation::Sync, to, &error));
        }
        copy.write_at(copied, &buffer[..read])
            .map_err(|error| Error::io(FileOperation::Write, to, &error))?;
        copied += u64::try_from(read).expect("a length fits");
    }
}

/// Collects single records that a log is about to remove. Unless they are kept, their file is
/// removed again.
pub(crate) struct RemovedRecords<'a> {
    files: &'a Files,
    dir: &'a Path,
    /// The next start removes a file with its suffix.
    temporary: PathBuf,
    /// The file and its first offset, once there is a batch.
    file: Option<(DiskFile, Offset)>,
    bytes: u64,
}

impl<'a> RemovedRecords<'a> {
    pub(crate) fn new(files: &'a Files, dir: &'a Path) -> RemovedRecords<'a> {
        let temporary = dir.join(format!("removed.{}.tmp", Segment::next_serial()));
        RemovedRecords { files, dir, temporary, file: None, bytes: 0 }
    }

    pub(crate) fn add(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let path = &self.temporary;
        if self.file.is_none() {
            let created = self.files.disk.create(path);
            let file = created.map_err(|error| Error::io(FileOperation::Create, path, &error))?;
            self.file = Some((file, batch.header.base_offset));
        }

        let (file, _) = self.file.as_ref().expect("it has just been created");
        file.write_at(self.bytes, &batch.bytes)
            .map_err(|error| Error::io(FileOperation::Write, path, &error))?;
        self.bytes += batch.bytes.len() as u64;
        Ok(())
    }

    /// Keeps the records durably.
    pub(crate) fn keep(&mut self) -> Result<(), Error> {
        let Some((file, first)) = &self.file else { return Ok(()) };
        let disk = &self.files.disk;
        let path = &self.temporary;
        file.sync_data().map_err(|error| Error::io(FileOperation::Sync, path, &error))?;

        let stem = SegmentFile::Log.path(self.dir, *first).with_extension("");
        move_aside(disk, path, (&stem, TRUNCATED))?;
        self.file = None;
        disk.sync_dir(self.dir).map_err(|error| Error::io(FileOperation::Sync, self.dir, &error))
    }
}

impl Drop for RemovedRecords<'_> {
    fn drop(&mut self) {
        if self.file.take().is_some()
            && let Err(error) = self.files.disk.remove(&self.temporary)
        {
            let path = self.temporary.display();
            tracing::debug!(%path, %error, "a partial copy was not removed");
        }
    }
}

/// A file whose records the log may still get back.
pub(crate) struct PendingFile {
    pub(crate) path: PathBuf,
    /// The first offset that it can have.
    pub(crate) base: Offset,
}

/// The `.damaged`, `.torn` and `.replaced` files in a log's directory.
pub(crate) fn pending_files(disk: &Disk, dir: &Path) -> Result<Vec<PendingFile>, Error> {
    let entries = disk.list(dir).map_err(|error| Error::io(FileOperation::List, dir, &error))?;
    let mut pending = Vec::new();
    for name in entries.into_iter().map(|entry| entry.name) {
        if is_pending(&name)
            && let Some(base) = base_of(&name)
        {
            pending.push(PendingFile { path: dir.join(name), base });
        }
    }
    Ok(pending)
}

fn is_pending(name: &str) -> bool {
    [DAMAGED, TORN, REPLACED].iter().any(|suffix| name.ends_with(suffix))
}

fn base_of(name: &str) -> Option<Offset> {
    name.split(['.', '-']).next()?.parse().ok().map(Offset)
}

/// Whether a file of this name may have records that no log has.
pub(crate) fn may_be_last_copy(name: &str) -> bool {
    name.ends_with(TRUNCATED) || is_pending(name)
}

/// Whether a log's directory has such a file, perhaps in that of a log which it has replaced.
pub(crate) fn has_last_copies(disk: &Disk, dir: &Path) -> io::Result<bool> {
    for entry in disk.list(dir)? {
        if may_be_last_copy(&entry.name)
            || (entry.is_dir && has_last_copies(disk, &dir.join(&entry.name))?)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Moves such files from the directory of a replaced log to that of its successor, durably. They
/// all become `.truncated.log` files, because they cannot repair another log. The `.delayed.log`
/// files move too, and keep their time.
pub(crate) fn inherit_last_copies(files: &Files, from: &Path, to: &Path) -> Result<(), Error> {
    let disk = &files.disk;
    let entries = disk.list(from).map_err(|error| Error::io(FileOperation::List, from, &error))?;
    for entry in entries {
        let path = from.join(&entry.name);
        let base = base_of(&entry.name).unwrap_or(Offset::ZERO);
        let stem = SegmentFile::Log.path(to, base).with_extension("");
        if entry.is_dir {
            inherit_last_copies(files, &path, to)?;
            continue;
        } else if may_be_last_copy(&entry.name) {
            move_aside(disk, &path, (&stem, TRUNCATED))?;
        } else if let Some(until) = delayed_until(&entry.name) {
            let suffix = format!(".{}{DELAYED}", until.0);
            files.set_aside.watch(&move_aside(disk, &path, (&stem, &suffix))?);
        } else {
            continue;
        }
        disk.sync_dir(to).map_err(|error| Error::io(FileOperation::Sync, to, &error))?;
    }
    Ok(())
}

fn extended(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
