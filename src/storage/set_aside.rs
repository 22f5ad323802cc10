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

pub(crate) mod registry;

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

/// The name under which to keep a file. It never replaces another, which may have other records.
fn free_name(files: &Files, path: &Path, suffix: &str) -> PathBuf {
    let mut name = extended(path, suffix);
    let mut number = 1;
    while files.disk.exists(&name).unwrap_or(false) {
        number += 1;
        name = extended(path, &format!(".{number}{suffix}"));
    }
    name
}

/// Sets a file aside.
pub(crate) fn rename(files: &Files, path: &Path) -> Result<(), Error> {
    let to = free_name(files, path, SUFFIX);
    files.disk.rename(path, &to).map_err(|error| Error::io("rename", path, &error))?;
    files.set_aside.add(&to);
    Ok(())
}

/// Copies a damaged segment before it is truncated: perhaps no other replica has its records.
pub(crate) fn copy_damaged(files: &Files, segment: &Segment) -> Result<(), Error> {
    let to = free_name(files, segment.path(), SUFFIX);
    copy(files, segment, 0, &to)?;
    files.set_aside.add(&to);
    let dir = directory_of(segment);
    files.disk.sync_dir(dir).map_err(|error| Error::io("sync", dir, &error))
}

/// Copies the end of a segment before it is truncated at `position`, where `first` begins.
pub(crate) fn copy_truncated(
    files: &Files,
    segment: &Segment,
    position: u64,
    first: Offset,
) -> Result<(), Error> {
    copy(files, segment, position, &truncated_name(files, segment, first))
}

/// Keeps a whole segment that a truncation will remove.
pub(crate) fn keep_truncated(files: &Files, segment: &Segment) -> Result<(), Error> {
    let to = truncated_name(files, segment, segment.base);
    // Not every file system has hard links.
    files.disk.link(segment.path(), &to).or_else(|_| copy(files, segment, 0, &to))
}

fn truncated_name(files: &Files, segment: &Segment, first: Offset) -> PathBuf {
    let stem = SegmentFile::Log.path(directory_of(segment), first).with_extension("");
    free_name(files, &stem, TRUNCATED)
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
    let to = free_name(files, path, REPLACED);
    files.disk.rename(path, &to).map_err(|error| Error::io("rename", path, &error))?;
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
