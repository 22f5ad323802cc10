//! A log's *successor*: a second log that is written beside it, and replaces it in one step once
//! it is whole. The caller supplies its batches. A crash at any point leaves one of the two logs.
//!
//! The successor lies in a subdirectory of the log's, whose name says how far it has come:
//!
//! | name | state | what opening the log does |
//! |---|---|---|
//! | `successor-<n>/` | being written | removes it |
//! | `successor.whole/` | durable, and chosen | removes the old log's files, and goes on |
//! | `successor.moving/` | the old log is gone | moves its files up |
//!
//! So the log keeps its directory, and with it its identity and the files that it has set aside.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};
use protocol::transaction::TransactionGuard;

use super::open::{list, remove};
use super::truncate::find_truncation_point;
use super::{LogCheckpoint, Opening, PartitionLog, Stop};
use crate::compaction::reach::CompactionReach;
use crate::compaction::swap::{rename, sync_dir};
use crate::config::LogConfig;
use crate::disk::DirectoryEntry;
use crate::disk_space::WritePriority;
use crate::epochs::LEADER_EPOCH_FILE;
use crate::error::{Error, FileOperation};
use crate::lease::{LogAppend, Truncated};
use crate::log_sync::{COMPACTION_FILE, sync_checkpoint};
use crate::open_files::Files;
use crate::origin::Origin;
use crate::read_view::ReadView;
use crate::segment::{Segment, SegmentFile};

const UNFINISHED: &str = "successor-";
const WHOLE: &str = "successor.whole";
const MOVING: &str = "successor.moving";

/// A successor that is being written. Its methods may block. Dropping it gives it up, and leaves
/// the removal of its files to a background thread.
pub struct Successor {
    log: Box<PartitionLog>,
    discard: Box<dyn Fn(PathBuf) + Send>,
}

/// A durable successor, for [`LogDir::replace`](crate::LogDir::replace).
#[derive(Debug)]
pub struct WholeSuccessor(Successor);

impl Successor {
    /// An empty successor of the log behind `view`. `discard` removes a directory.
    pub(crate) fn create(
        view: &ReadView,
        config: LogConfig,
        start: Offset,
        discard: Box<dyn Fn(PathBuf) + Send>,
    ) -> Result<Successor, Error> {
        let files = view.files();
        drop(files.space.claim(WritePriority::Staging, 0)?);
        // Creating the subdirectory would bring back the directory of a deleted log.
        let segments = view.segments();
        let first = segments.first().filter(|_| !view.is_deleted());
        let first = first.ok_or_else(|| view.stale(view.incarnation()))?;
        let dir = first.path().with_file_name(format!("{UNFINISHED}{}", Segment::next_serial()));
        let created = files.disk.create_dir(&dir);
        created.map_err(|error| Error::io(FileOperation::Create, &dir, &error))?;

        let opening = Opening {
            files: files.clone(),
            dir: Arc::from(dir.as_path()),
            config: LogConfig {
                priority: WritePriority::Staging,
                flush_messages: i64::MAX,
                flush_ms: i64::MAX,
                ..config
            },
            checkpoint: LogCheckpoint {
                recovery_point: None,
                log_start: Some(start),
                high_watermark: None,
                lost_end: None,
                stop: Stop::Unclean,
            },
            log_end_min: None,
            sync_failed: false,
            view: None,
            saved: None,
        };
        let log = PartitionLog::open(view.id().clone(), opening).inspect_err(|_| discard(dir))?;
        Ok(Successor { log: Box::new(log), discard })
    }

    /// Appends batches of another log unchanged. `compacted` says how far compaction may have read
    /// there.
    ///
    /// # Errors
    /// [`Error::DiskFull`] long before clients are refused; or the batches do not fit.
    pub fn append(
        &mut self,
        batches: Bytes,
        compacted: Vec<CompactionReach>,
        now: TimestampMs,
    ) -> Result<(), Error> {
        let append = LogAppend {
            batches,
            // See `WholeSuccessor::last_epoch`.
            leader_epoch: LeaderEpoch(i32::MAX),
            origin: Origin::Mirror,
            log_end: None,
            now,
            compacted,
            crc_verified: false,
            guard: TransactionGuard::None,
            reset: None,
        };

        self.log.check_open()?;
        let _space = self.log.claim_space(&append)?;
        self.log.try_stage(&append)?;
        self.log.flush()
    }

    /// One past its last offset.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.log.next_offset
    }

    /// Notes that the successor has a record of each key only as a whole, as if it had been
    /// compacted here. A truncation then needs another successor.
    pub fn forbid_truncation(&mut self) {
        let reach = CompactionReach::in_this_cluster(self.log_end(), self.log.view.last_epoch());
        self.log.add_reach(reach);
    }

    /// Makes it durable.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn finish(mut self) -> Result<WholeSuccessor, Error> {
        self.log.write_compaction_state()?;
        self.log.stop_cleanly()?;
        sync_checkpoint(&self.log.files, &self.log.dir)?;
        Ok(WholeSuccessor(self))
    }
}

impl WholeSuccessor {
    /// One past its last offset.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.0.log_end()
    }

    /// The epoch of its last batch. The partition's leader epoch must have reached that before the
    /// log is replaced.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.0.log.view.last_epoch()
    }
}

impl Drop for Successor {
    /// Once it has replaced the log, nothing has that name.
    fn drop(&mut self) {
        (self.discard)(self.log.dir.to_path_buf());
    }
}

impl fmt::Debug for Successor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} up to offset {}", self.log.dir.display(), self.log_end())
    }
}

/// Replaces `log`, which keeps its view and its lease. Its records from `to` on count as
/// truncated, and no longer as committed.
pub(crate) fn replace(
    log: &mut PartitionLog,
    WholeSuccessor(successor): &WholeSuccessor,
    to: Offset,
) -> Result<Truncated, Error> {
    log.flush()?;
    log.check_open()?;
    let sealed = log.sealed_lock();
    let _sealed = sealed.lock();
    let new = &successor.log;
    let start = log.view.log_start();
    let old = log.view.segments();

    // A damaged log can be replaced too.
    let point = (start..log.next_offset)
        .contains(&to)
        .then(|| find_truncation_point(&log.view, &old, start, to).ok())
        .flatten();
    let records_truncated = point.as_ref().map_or(0, |point| log.records_after(point));
    let common_end = point.map_or(to, |point| point.log_end).min(new.next_offset);
    log.set_aside_if_damaged(&old)?;

    rename(&log.files, &new.dir, &log.dir.join(WHOLE))?;

    // If the rest fails, a recovery completes it, and must not miss the old log's end.
    log.view.lower_end(common_end.clamp(start, log.next_offset));
    log.view.count_truncation();
    log.recovery_point = log.recovery_point.min(common_end);
    for segment in old.iter() {
        segment.set_replaced();
    }

    let opening = Opening {
        files: log.files.clone(),
        dir: log.directory(),
        config: log.config.clone(),
        checkpoint: LogCheckpoint {
            recovery_point: Some(new.next_offset),
            log_start: Some(new.view.log_start()),
            high_watermark: Some(log.view.high_watermark()),
            lost_end: None,
            stop: Stop::Clean,
        },
        log_end_min: Some(new.next_offset),
        sync_failed: false,
        view: Some(Arc::clone(&log.view)),
        saved: Some(new.saved_state()),
    };
    let opened = PartitionLog::open(log.id.clone(), opening);
    *log = log.or_close(opened)?;
    // A compaction of the old log may still be running, and must notice this.
    log.sealed = Arc::clone(&sealed);
    log.view.notify_damage_change();
    Ok(Truncated { log_end: log.next_offset, records_truncated, starts_over: true })
}

/// Completes or removes the successors in a log's directory, which has the entries `names`.
/// Returns whether the log's own files have changed.
pub(super) fn end_all(files: &Files, dir: &Path, names: &[DirectoryEntry]) -> Result<bool, Error> {
    for entry in names.iter().filter(|entry| entry.name.starts_with(UNFINISHED)) {
        // A background thread may be removing it too.
        if let Err(error) = files.disk.remove_dir(&dir.join(&entry.name)) {
            tracing::debug!(dir = %dir.display(), %error, "an unused successor was not removed");
        }
    }

    let has = |name: &str| names.iter().any(|entry| entry.name == name);
    let moving = dir.join(MOVING);
    if has(WHOLE) {
        // Each step is durable before the next begins.
        sync_dir(files, dir)?;
        for entry in names.iter().filter(|entry| is_part_of_log(&entry.name)) {
            remove(files, &dir.join(&entry.name))?;
        }
        sync_dir(files, dir)?;
        rename(files, &dir.join(WHOLE), &moving)?;
    } else if !has(MOVING) {
        return Ok(false);
    }

    sync_dir(files, dir)?;
    for entry in list(files, &moving)? {
        rename(files, &moving.join(&entry.name), &dir.join(&entry.name))?;
    }
    sync_dir(files, dir)?;

    // A power cut must not bring back these names over the files of a log that has changed since.
    let removed = files.disk.remove_dir(&moving);
    removed.map_err(|error| Error::io(FileOperation::Remove, &moving, &error))?;
    sync_dir(files, dir)?;
    Ok(true)
}

fn is_part_of_log(name: &str) -> bool {
    SegmentFile::parse(name).is_some() || [LEADER_EPOCH_FILE, COMPACTION_FILE].contains(&name)
}
