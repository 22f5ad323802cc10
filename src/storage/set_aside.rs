//! Names, counts and expires the segment files that were set aside because of damage, or because
//! they have committed records that the leader lacks. The caller decides which.
//!
//! They stay in their log's directory, and are deleted with it. A file is named `<name>.damaged`
//! as long as the log lacks records or has known damage, and is never removed meanwhile: it may be
//! the last copy of some records. Once the log is whole, an hourly check adds the time to the name
//! and removes the files of earlier repairs. A week later it removes this one too.
//!
//! The undamaged segments that a repair drops are named `<name>.replaced`. The same check removes
//! them as soon as the log is whole.
//!
//! Truncated committed records are named `<first offset>.truncated.log`, so that the dump tools
//! read them. No other replica may have them, so only an operator removes them.
//!
//! The same bytes are kept once. If a file of the same name has them already, no other is added,
//! and a file that has only their beginning is replaced.

pub(crate) mod registry;

use std::cmp::Ordering;
use std::io;
use std::path::{Path, PathBuf};

use protocol::ids::{Offset, TimestampMs};

use self::registry::{REPLACED, SUFFIX};
use crate::disk::{Disk, ReadMode};
use crate::error::Error;
use crate::open_files::Files;
use crate::partition_log::PartitionLog;
use crate::segment::{Segment, SegmentFile};

const TRUNCATED: &str = ".truncated.log";

/// Free space that the copy of a segment must leave for other logs.
const SPARE_BYTES: u64 = 16 << 20;
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// How long the files of a repaired log are kept, for an operator who wants to examine them.
const KEPT_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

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
    let (mut name, mut number, mut shorter) = (extended(stem, suffix), 1, None);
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
    disk.rename(&name, &shorter).map_err(|error| Error::io("rename", &name, &error))?;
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
    let (kept, source) = (disk.open(kept)?, disk.open(source)?);
    let (kept_bytes, source_bytes) = (kept.size()?, source.size()?.saturating_sub(position));
    let (mut old, mut new, mut compared) = (vec![0; COPY_BYTES], vec![0; COPY_BYTES], 0);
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

/// Gives a file a name with this suffix, or removes it if it is kept there already.
fn move_aside(disk: &Disk, path: &Path, suffix: &str) -> Result<PathBuf, Error> {
    let mut is_renamed = false;
    let kept = keep_once(disk, (path, 0), (path, suffix), |to| {
        is_renamed = true;
        disk.rename(path, to).map_err(|error| Error::io("rename", path, &error))
    })?;
    if !is_renamed {
        disk.remove(path).map_err(|error| Error::io("remove", path, &error))?;
    }
    Ok(kept)
}

/// Sets a file aside.
pub(crate) fn rename(files: &Files, path: &Path) -> Result<(), Error> {
    files.set_aside.add(&move_aside(&files.disk, path, SUFFIX)?);
    Ok(())
}

/// Copies a damaged segment before it is truncated: perhaps no other replica has its records.
pub(crate) fn copy_damaged(files: &Files, segment: &Segment) -> Result<(), Error> {
    let (path, dir) = (segment.path(), directory_of(segment));
    let kept =
        keep_once(&files.disk, (path, 0), (path, SUFFIX), |to| copy(files, segment, 0, to))?;
    files.set_aside.add(&kept);
    files.disk.sync_dir(dir).map_err(|error| Error::io("sync", dir, &error))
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
    let path = segment.path();
    // Not every file system has hard links.
    let create = |to: &Path| files.disk.link(path, to).or_else(|_| copy(files, segment, 0, to));
    keep_once(&files.disk, (path, 0), (&path.with_extension(""), TRUNCATED), create).map(drop)
}

fn directory_of(segment: &Segment) -> &Path {
    segment.path().parent().expect("a segment is in its log's directory")
}

/// Copies a segment from `position` on. The caller syncs the directory.
fn copy(files: &Files, segment: &Segment, position: u64, to: &Path) -> Result<(), Error> {
    let (disk, dir) = (&files.disk, directory_of(segment));
    let free = disk.free_bytes(dir).map_err(|error| Error::io("free space check", dir, &error))?;
    let needed = segment.bytes().saturating_sub(position) + SPARE_BYTES;
    if free < needed {
        let reason = format!("{needed} bytes are needed, {free} are free");
        let full = io::Error::new(io::ErrorKind::StorageFull, reason);
        return Err(Error::io("copy", segment.path(), &full));
    }
    write_copy(files, segment, position, to).inspect_err(|_| {
        // A partial copy is useless, and the disk may be full.
        if let Err(error) = disk.remove(to) {
            tracing::debug!(path = %to.display(), %error, "a partial copy was not removed");
        }
    })
}

fn write_copy(files: &Files, segment: &Segment, from: u64, to: &Path) -> Result<(), Error> {
    let copy = files.disk.create(to).map_err(|error| Error::io("create", to, &error))?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut copied = 0;
    loop {
        let read = segment.read_at(files, from + copied, &mut buffer, ReadMode::MayBlock)?;
        if read == 0 {
            return copy.sync_data().map_err(|error| Error::io("sync", to, &error));
        }
        copy.write_at(copied, &buffer[..read]).map_err(|error| Error::io("write", to, &error))?;
        copied += u64::try_from(read).expect("a length fits");
    }
}

/// Keeps an undamaged file until its log has copied the records again.
pub(crate) fn keep_until_whole(files: &Files, path: &Path) -> Result<(), Error> {
    move_aside(&files.disk, path, REPLACED)?;
    files.set_aside.directories.lock().extend(path.parent().map(Path::to_owned));
    Ok(())
}

/// Dates the files of the logs that are whole again, and returns those that are due for removal.
pub(crate) fn find_old<'a>(
    files: &Files,
    logs: impl Iterator<Item = &'a PartitionLog>,
    now: TimestampMs,
) -> Vec<PathBuf> {
    let mut registered = files.set_aside.directories.lock();
    registered.retain(|directory| files.disk.exists(directory).unwrap_or(true));
    let directories = registered.clone();
    drop(registered);
    let mut old = Vec::new();
    for log in logs.filter(|log| directories.contains(&*log.directory())) {
        let directory = log.directory();
        if log.closed_because().is_some()
            || log.may_lack_records()
            || log.view.repair_start().is_some()
        {
            continue;
        }
        match old_in(&files.disk, &directory, now) {
            Ok(found) => old.extend(found),
            Err(error) => {
                tracing::warn!(log = %log.id, %error, "cannot remove old damaged files yet");
            }
        }
    }
    old
}

fn old_in(disk: &Disk, directory: &Path, now: TimestampMs) -> io::Result<Vec<PathBuf>> {
    let entries = disk.list(directory)?;
    let mut is_superseded = false;
    for entry in entries.iter().filter(|entry| entry.name.ends_with(SUFFIX)) {
        let path = directory.join(&entry.name);
        disk.rename(&path, &extended(&path, &format!(".{}", now.0)))?;
        is_superseded = true;
    }
    let is_old = |since: i64| is_superseded || now.0.saturating_sub(since) > KEPT_MS;
    let old = entries.iter().filter(|entry| {
        entry.name.ends_with(REPLACED) || whole_since(&entry.name).is_some_and(is_old)
    });
    Ok(old.map(|entry| directory.join(&entry.name)).collect())
}

/// The time in a file's name.
fn whole_since(name: &str) -> Option<i64> {
    let (front, time) = name.rsplit_once('.')?;
    time.parse().ok().filter(|_| front.ends_with(SUFFIX))
}

fn extended(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
