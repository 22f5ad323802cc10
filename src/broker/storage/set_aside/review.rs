//! Decides once an hour what becomes of the files that a log has set aside, by comparing their
//! intact batches with the log. Runs on a background thread.
//!
//! - If the log has them all again, a `.replaced` file is removed. Any other gets the time added
//!   to its name, and is removed a week later, or when a later one gets its time.
//! - If the log lacks some although it has no known damage or loss, they will not come back. The
//!   file becomes a `.truncated.log` file.
//! - A `.delayed.log` file is removed once the time in its name has passed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, TimestampMs};

use super::registry::{DAMAGED, REPLACED, TORN};
use super::{PendingFile, TRUNCATED, delayed_until, extended, move_aside, pending_files};
use crate::damage_scan::{DamageScan, DamagedFile, Expectation, FilePart};
use crate::disk::{Disk, ReadMode};
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::partition_log::PartitionLog;
use crate::read_view::ReadView;
use crate::segment::SegmentFile;

/// How long a file that is no longer needed is kept for an operator who wants to examine it.
const KEPT_MS: i64 = 7 * 24 * 60 * 60 * 1_000;

/// The review of one log's files.
pub(crate) struct Review {
    view: Arc<ReadView>,
    dir: Arc<Path>,
    /// Held while the log sets files aside.
    sealed: Arc<Mutex<()>>,
    now: TimestampMs,
}

/// The reviews of those logs that have set files aside.
pub(crate) fn due<'a>(
    files: &Files,
    logs: impl Iterator<Item = &'a PartitionLog>,
    now: TimestampMs,
) -> Vec<Review> {
    let mut registered = files.set_aside.directories.lock();
    registered.retain(|directory| files.disk.exists(directory).unwrap_or(true));
    let open = logs.filter(|log| log.closed_because().is_none());
    open.filter(|log| registered.contains(&*log.directory()))
        .map(|log| Review {
            view: Arc::clone(&log.view),
            dir: log.directory(),
            sealed: log.sealed_lock(),
            now,
        })
        .collect()
}

impl Review {
    pub(crate) fn run(&self, files: &Files) {
        if let Err(error) = self.try_run(&files.disk) {
            tracing::warn!(log = %self.view.id(), %error, "cannot remove old damaged files yet");
        }
    }

    fn try_run(&self, disk: &Disk) -> Result<(), Error> {
        self.remove_delayed(disk)?;

        let dated_earlier = dated_files(disk, &self.dir)?;
        let truncations = self.view.truncations();
        let is_whole = self.view.loss().is_none() && self.view.repair_start().is_none();
        let mut has_dated = false;
        for file in pending_files(disk, &self.dir)? {
            // The others are needed to repair the log. These would keep a full disk from copying.
            let is_replaced = file.path.to_string_lossy().ends_with(REPLACED);
            if !is_whole && !is_replaced {
                continue;
            }
            let has_come_back = self.has_come_back(disk, &file)?;
            let _sealed = self.sealed.lock();
            if self.view.truncations() != truncations || self.view.is_closed() {
                // The log may have removed the records again, and relies on this file.
                return Ok(());
            }
            if has_come_back && is_replaced {
                remove(disk, &file.path)?;
            } else if has_come_back {
                let dated = extended(&file.path, &format!(".{}", self.now.0));
                let renamed = disk.rename(&file.path, &dated);
                renamed.map_err(|error| Error::io(FileOperation::Rename, &file.path, &error))?;
                has_dated = true;
            } else if is_whole {
                self.keep_permanently(disk, &file)?;
            }
        }
        for (path, since) in dated_earlier {
            if is_whole && (has_dated || self.now.0.saturating_sub(since.0) > KEPT_MS) {
                remove(disk, &path)?;
            }
        }
        Ok(())
    }

    fn remove_delayed(&self, disk: &Disk) -> Result<(), Error> {
        let listed = disk.list(&self.dir);
        for entry in listed.map_err(|error| Error::io(FileOperation::List, &self.dir, &error))? {
            if delayed_until(&entry.name).is_some_and(|until| until <= self.now) {
                remove(disk, &self.dir.join(&entry.name))?;
            }
        }
        Ok(())
    }

    /// Whether the log has every batch of the file whose records are intact.
    fn has_come_back(&self, disk: &Disk, file: &PendingFile) -> Result<bool, Error> {
        let expectation = Expectation::SetAside {
            likely_ends: Vec::new(),
            epoch_min: LeaderEpoch::NONE,
            epoch_max: LeaderEpoch(i32::MAX),
        };
        let content = DamagedFile::open_whole(disk, &file.path)?;
        let mut scan = DamageScan::new(content, file.base, expectation);
        while let Some(part) = scan.next()? {
            let batch = match part {
                FilePart::Intact(_, batch) => Some(batch),
                FilePart::Damaged(damage) => damage.with_restored_prefix(),
            };
            if let Some(batch) = batch
                && !self.log_has(&batch.header)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn log_has(&self, header: &BatchHeader) -> Result<bool, Error> {
        let offset = header.last_offset();
        let read = match self.view.read_batch(offset, ReadMode::MayBlock) {
            Err(Error::OffsetOutOfRange { .. }) => return Ok(false),
            read => read?,
        };
        let found = BatchHeader::parse(&read.bytes);
        Ok(found
            .is_ok_and(|found| found.base_offset == header.base_offset && found.crc == header.crc))
    }

    fn keep_permanently(&self, disk: &Disk, file: &PendingFile) -> Result<(), Error> {
        let stem = SegmentFile::Log.path(&self.dir, file.base).with_extension("");
        let kept = move_aside(disk, &file.path, (&stem, TRUNCATED))?;
        tracing::warn!(
            path = %kept.display(),
            "a file that was set aside has intact records that the log lacks. It is kept until \
             you delete it"
        );
        Ok(())
    }
}

/// The files whose records have come back, each with the time at which a review found that.
fn dated_files(disk: &Disk, dir: &Path) -> Result<Vec<(PathBuf, TimestampMs)>, Error> {
    let entries = disk.list(dir).map_err(|error| Error::io(FileOperation::List, dir, &error))?;
    let dated = entries.iter().filter_map(|entry| {
        let (front, time) = entry.name.rsplit_once('.')?;
        let time = time.parse().ok().filter(|_| front.ends_with(DAMAGED) || front.ends_with(TORN));
        Some((dir.join(&entry.name), TimestampMs(time?)))
    });
    Ok(dated.collect())
}

fn remove(disk: &Disk, path: &Path) -> Result<(), Error> {
    disk.remove(path).map_err(|error| Error::io(FileOperation::Remove, path, &error))
}
