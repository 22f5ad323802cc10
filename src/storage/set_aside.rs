//! Names, counts and expires the segment files that were set aside because of damage. The caller
//! decides which are damaged.
//!
//! They stay in their log's folder, and are deleted with it. A file is named `<name>.damaged` as
//! long as the log lacks records or has known damage, and is never removed meanwhile: it may be
//! the last copy of some records. Once the log is whole, an hourly check adds the time to the name
//! and removes the files of earlier repairs. A week later it removes this one too.
//!
//! The undamaged segments that a repair drops are named `<name>.replaced`. The same check removes
//! them as soon as the log is whole.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::ids::TimestampMs;

use crate::disk::Disk;
use crate::error::Error;
use crate::open_files::Files;
use crate::partition_log::PartitionLog;

const SUFFIX: &str = ".damaged";
const REPLACED: &str = ".replaced";

/// How long the files of a repaired log are kept, for an operator who wants to examine them.
const KEPT_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// The files that were set aside in one log directory.
#[derive(Default)]
pub(crate) struct SetAsideFiles {
    count: AtomicU64,
    /// The folders that have any, so that the others need not be listed.
    folders: Mutex<BTreeSet<PathBuf>>,
}

impl SetAsideFiles {
    /// How many were set aside since the directory was opened.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Records a file that was just set aside.
    pub(crate) fn add(&self, path: &Path) {
        tracing::warn!(path = %path.display(), "a segment was set aside because of damage");
        self.count.fetch_add(1, Ordering::Relaxed);
        self.folders.lock().extend(path.parent().map(Path::to_owned));
    }

    /// Records a file of a log that is being opened, if it was set aside earlier.
    pub(crate) fn on_listed(&self, folder: &Path, name: &str) {
        if name.contains(SUFFIX) || name.ends_with(REPLACED) {
            self.folders.lock().insert(folder.to_owned());
        }
    }
}

/// The name under which to keep a file. It never replaces another, which may have other records.
pub(crate) fn free_name(files: &Files, path: &Path) -> PathBuf {
    free_name_with(files, path, SUFFIX)
}

fn free_name_with(files: &Files, path: &Path, suffix: &str) -> PathBuf {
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
    let to = free_name(files, path);
    files.disk.rename(path, &to).map_err(|error| Error::io("rename", path, &error))?;
    files.set_aside.add(&to);
    Ok(())
}

/// Keeps an undamaged file until its log has copied the records again.
pub(crate) fn keep_until_whole(files: &Files, path: &Path) -> Result<(), Error> {
    let to = free_name_with(files, path, REPLACED);
    files.disk.rename(path, &to).map_err(|error| Error::io("rename", path, &error))?;
    files.set_aside.folders.lock().extend(path.parent().map(Path::to_owned));
    Ok(())
}

/// Dates the files of the logs that are whole again, and returns those that are due for removal.
pub(crate) fn find_old<'a>(
    files: &Files,
    logs: impl Iterator<Item = &'a PartitionLog>,
    now: TimestampMs,
) -> Vec<PathBuf> {
    let folders = std::mem::take(&mut *files.set_aside.folders.lock());
    let mut old = Vec::new();
    for log in logs.filter(|log| folders.contains(&*log.directory())) {
        let folder = log.directory();
        files.set_aside.folders.lock().insert(folder.to_path_buf());
        if log.closed_because().is_some()
            || log.may_lack_records()
            || log.view.repair_start().is_some()
        {
            continue;
        }
        match old_in(&files.disk, &folder, now) {
            Ok(found) => old.extend(found),
            Err(error) => {
                tracing::warn!(log = %log.id, %error, "cannot remove old damaged files yet");
            }
        }
    }
    old
}

fn old_in(disk: &Disk, folder: &Path, now: TimestampMs) -> io::Result<Vec<PathBuf>> {
    let entries = disk.list(folder)?;
    let mut is_superseded = false;
    for entry in entries.iter().filter(|entry| entry.name.ends_with(SUFFIX)) {
        let path = folder.join(&entry.name);
        disk.rename(&path, &extended(&path, &format!(".{}", now.0)))?;
        is_superseded = true;
    }
    let is_old = |since: i64| is_superseded || now.0.saturating_sub(since) > KEPT_MS;
    let old = entries.iter().filter(|entry| {
        entry.name.ends_with(REPLACED) || whole_since(&entry.name).is_some_and(is_old)
    });
    Ok(old.map(|entry| folder.join(&entry.name)).collect())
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
