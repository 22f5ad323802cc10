//! Renames logs that the cluster does not know to `<topic>-<partition>.<time>-stray`, as Apache
//! Kafka does, and expires them later. The caller decides which logs are stray.

use std::path::{Path, PathBuf};

use protocol::ids::TimestampMs;

use crate::disk::Disk;
use crate::error::{Error, FileOperation};
use crate::log_id::LogId;

/// How often old strays are removed.
pub(crate) const REMOVAL_INTERVAL_MS: i64 = 60 * 60 * 1_000;

/// How long strays are kept: an operator who lost metadata should notice by then.
const KEPT_MS: i64 = 30 * 24 * 60 * 60 * 1_000;

const SUFFIX: &str = "-stray";

/// Renames `from`, the directory of a log in `dir`, durably.
pub(crate) fn set_aside(
    disk: &Disk,
    dir: &Path,
    from: &Path,
    log: &LogId,
    now: TimestampMs,
    why: &str,
) -> Result<(), Error> {
    let name = |time: i64| dir.join(log.marked_directory_name(&format!(".{time}{SUFFIX}")));
    // Logs may get the same name: a long one is shortened, and a file system may ignore case.
    let is_free = |time: &i64| !disk.exists(&name(*time)).unwrap_or(false);
    let to = name((now.0..i64::MAX).find(is_free).unwrap_or(now.0));
    disk.rename(from, &to).map_err(|error| Error::io(FileOperation::Rename, from, &error))?;
    disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))?;
    tracing::warn!(
        %log, directory = %to.display(),
        "{why}: the directory is renamed, and removed after 30 days"
    );
    Ok(())
}

/// Finds strays that are old enough to be removed.
pub(crate) fn find_old(disk: &Disk, dir: &Path, now: TimestampMs) -> Result<Vec<PathBuf>, Error> {
    let entries = disk.list(dir).map_err(|error| Error::io(FileOperation::List, dir, &error))?;
    let is_old =
        |name: &str| set_aside_at(name).is_some_and(|time| now.0.saturating_sub(time) > KEPT_MS);
    let old = entries.iter().filter(|entry| entry.is_dir && is_old(&entry.name));
    let old: Vec<_> = old.map(|entry| dir.join(&entry.name)).collect();
    for directory in &old {
        tracing::info!(directory = %directory.display(), "removing a stray log after 30 days");
    }
    Ok(old)
}

fn set_aside_at(name: &str) -> Option<i64> {
    name.strip_suffix(SUFFIX)?.rsplit_once('.')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use protocol::ids::{PartitionIndex, TopicId, TopicName};

    use super::*;

    #[test]
    fn a_stray_is_kept_for_a_month() {
        let disk = Disk::memory();
        let dir = Path::new("/logs");
        let now = TimestampMs(1_700_000_000_000);
        let names = || -> Vec<String> {
            disk.list(dir).unwrap().into_iter().map(|entry| entry.name).collect()
        };
        let log = LogId {
            topic: TopicName::from("t"),
            topic_id: TopicId::ZERO,
            partition: PartitionIndex(0),
            incarnation: None,
        };
        disk.create_dir(&dir.join("t-0")).unwrap();
        set_aside(&disk, dir, &dir.join("t-0"), &log, now, "unknown").unwrap();
        assert_eq!(names(), ["t-0.1700000000000-stray"]);
        let old = |after| find_old(&disk, dir, TimestampMs(now.0 + after)).unwrap();
        assert!(old(KEPT_MS).is_empty());
        assert_eq!(old(KEPT_MS + 1), [dir.join("t-0.1700000000000-stray")]);
    }
}
