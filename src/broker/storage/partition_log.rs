//! The writer's side of a partition's log: the only code that changes its files and the readers'
//! view. An append reaches the files first, then readers, then its caller; lease checks are left
//! to the log's writer.
//!
//! A directory `<topic>-<partition>` holds, as Kafka's does:
//!
//! | file | content | when it reaches the disk |
//! |---|---|---|
//! | `<base>.log` | record batches | at each append; synced after a roll, at a stop or per group |
//! | `<base>.index`, `.timeindex` | sparse indexes | once sealed; at a clean stop, unless tiny |
//! | `<base>.txnindex` | aborted transactions | with their marker; if none, empty once sealed |
//! | `<base>.summary` | checksums of gaps and indexes | with the indexes; before a gap's batch |
//! | `<offset>.snapshot` | producer state at an offset | at each roll |
//! | `leader-epoch-checkpoint` | epoch → first offset | before the epoch's first batch |
//! | `partition.metadata` | the topic's id and incarnation | when the log is created |
//! | `compaction-checkpoint` | how far compaction has come | when a compaction begins or ends |
//! | `*.damaged`, `*.truncated.log` and others | bytes that were set aside | see `set_aside.rs` |
//! | `successor*/` | a log that is to replace this one | see `partition_log/successor.rs` |
//! | `incarnation-<n>` | nothing: it marks a staging or swapped log | with the first sync |
//! | `before-swap-<n>/` | the log that this one has replaced | see `writer/takeovers.rs` |
//!
//! A clean stop saves the producers of all logs in one file, see `saved_states.rs`.
//!
//! Above the recovery point, only `.log` files are trusted after a crash; the others are rebuilt
//! from them. Below it, only the ends of the indexes are checked, so they have to be durable, too.
//! Missing indexes, snapshots and epochs are rebuilt in either case. The compaction checkpoint
//! cannot be: no batch says how far compaction has read.
//!
//! After a failed write or sync the log is *closed*: every change fails with the reason until the
//! log is reopened and recovered. Readers can still read what was published.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use crate::aborted::AbortedTransaction;
use crate::active_segment::ActiveSegment;
use crate::config::LogConfig;
use crate::epochs::{Epochs, LEADER_EPOCH_FILE, SECTOR_BYTES};
use crate::error::{Error, FileOperation};
use crate::last_use;
use crate::lease::Appended;
use crate::log_id::LogId;
use crate::log_sync::sync_names;
use crate::open_files::Files;
use crate::pending_write::PendingWrite;
use crate::producers::ProducerStates;
use crate::read_view::ReadView;
use crate::sealed_segments::{SealedSegment, SyncJob, SyncOutcome};

mod aborts;
pub(crate) mod append;
mod breaks;
mod compaction;
mod comparisons;
mod listing;
mod open;
mod producer_state;
mod recover;
pub(crate) mod repair;
mod retention;
pub(crate) mod standby;
mod stop;
pub(crate) mod successor;
mod truncate;

use append::StagedAppend;
use compaction::CompactionState;
pub(crate) use open::{LogCheckpoint, Opening, Recovery, RecoveryOutcome, Stop};

/// A partition's log.
///
/// Invariants, see [`PartitionLog::check_invariants`]: log start ≤ high watermark ≤ log end;
/// segment bases increase, and the last segment is active; the recovery point is not above the
/// log's end; epochs and their start offsets increase.
pub(crate) struct PartitionLog {
    pub(crate) id: LogId,
    dir: Arc<Path>,
    files: Files,
    pub(crate) config: LogConfig,
    pub(crate) view: Arc<ReadView>,
    active: ActiveSegment,
    /// The next batch's offset: the log's end, including staged batches.
    next_offset: Offset,
    /// Everything below this offset is durable.
    recovery_point: Offset,
    /// Staged appends, to be completed once they are written.
    staged: Vec<StagedAppend>,
    /// Transactions aborted by staged markers, for the active segment's index.
    staged_aborts: Vec<AbortedTransaction>,
    comparisons: comparisons::Comparisons,
    closed: Option<Arc<str>>,
    /// Whether a sync has failed: recovery must write again what was not durable.
    sync_failed: bool,
    /// Whether its recovery has removed a torn tail.
    pub(crate) was_torn: bool,
    /// The last checkpoint of a log that could not be opened yet.
    unopened: Option<LogCheckpoint>,
    /// Identifies this opening of the log: a late sync result must not be applied to a successor
    /// with the same name or slot.
    open_id: Arc<()>,
    /// Sealed segments whose sync has not started.
    to_sync: Vec<Arc<SealedSegment>>,
    /// Sealed segments whose sync is running.
    syncing: Vec<Arc<SealedSegment>>,
    /// The running sync that `flush.ms` or a request started, of the segment that was active then.
    timed_sync: Option<Arc<SealedSegment>>,
    /// The number of truncations at the last background sync that has succeeded.
    synced_truncations: Option<u64>,
    /// Renamed files to remove.
    removed: Vec<PathBuf>,
    /// Renamed files of segments that compaction has replaced.
    replaced: Arc<Mutex<Vec<PathBuf>>>,
    /// How far the log is compacted.
    compaction: CompactionState,
    /// Held while sealed segments are replaced or removed: compaction does that on a thread of its
    /// own.
    sealed: Arc<Mutex<()>>,
    /// Whether the directory's entries and the epochs are durable.
    names_durable: bool,
    /// Whether the epochs file has every epoch. It needs those of all written batches.
    epochs_written: bool,
    /// Whether the epochs file is durable.
    epochs_durable: bool,
    /// Whether the active segment's transaction index is durable.
    aborts_durable: bool,
    /// Whether a clean stop must complete the files other than the batches. A new epoch alone does
    /// not require it: without a batch, no other log knows it.
    changed: bool,
}

impl PartitionLog {
    /// The directory of the log's files.
    pub(crate) fn directory(&self) -> Arc<Path> {
        Arc::clone(&self.dir)
    }

    /// Everything below this offset is durable.
    pub(crate) fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// Whether a power cut leaves the log under its name, with everything below `end`. Seeding,
    /// renaming and emptying a log all set its recovery point without syncing its directory.
    pub(crate) fn is_durable_below(&self, end: Offset) -> bool {
        self.recovery_point >= end && self.synced_truncations == Some(self.view.truncations())
    }

    /// Whether appends wait to be written.
    pub(crate) fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// The log's checkpoint. Includes any loss, so that the next start knows about it.
    pub(crate) fn checkpoint(&self) -> LogCheckpoint {
        if let Some(unopened) = self.unopened {
            return unopened;
        }
        LogCheckpoint {
            recovery_point: Some(self.recovery_point),
            log_start: Some(self.view.log_start()),
            high_watermark: Some(self.view.high_watermark()),
            lost_end: self.view.loss().map(|loss| loss.log_end),
            stop: Stop::Unclean,
        }
    }

    /// Whether the log could not be opened yet.
    pub(crate) fn is_unopened(&self) -> bool {
        self.unopened.is_some()
    }

    /// Whether the log lost records, or may have lost some.
    pub(crate) fn may_lack_records(&self) -> bool {
        self.is_unopened() || self.view.loss().is_some()
    }

    /// Drops producers that have expired.
    pub(crate) fn expire_producers(&self, now: TimestampMs) {
        let expiration_ms = self.config.producer_id_expiration_ms;
        self.view.change_producers(|states| states.expire(now, expiration_ms));
    }

    /// Drops indexes that were not used for a while.
    pub(crate) fn forget_idle_indexes(&self) {
        for segment in self.view.segments().iter() {
            segment.forget_idle_indexes();
        }
    }

    /// Why the log accepts no changes, if it is closed.
    pub(crate) fn closed_because(&self) -> Option<&Arc<str>> {
        self.closed.as_ref()
    }

    /// Fails with [`Error::Closed`] if the log is closed.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        match &self.closed {
            None => Ok(()),
            Some(reason) => {
                Err(Error::Closed { log: self.id.to_string(), reason: Arc::clone(reason) })
            }
        }
    }

    /// Closes the log because of `error`. Returns the error for the caller.
    fn close_because(&mut self, error: &Error) -> Error {
        // A late write must not reach the file during or after its recovery.
        self.active.cancel_write();
        if error.is_failed_sync() && !self.sync_failed {
            self.sync_failed = true;
            record_failed_sync(&self.files, &self.dir);
        }
        if self.closed.is_none() {
            tracing::error!(
                log = %self.id, %error,
                "the log is closed to writes until it can be reopened, which is retried \
                 periodically: fix the cause (free space if the disk is full, allow more open \
                 files)"
            );
            self.view.set_closed();
            self.closed = Some(Arc::from(error.to_string()));
        }
        let failure = self.check_open().expect_err("it was closed above");
        for StagedAppend { reply, .. } in self.staged.drain(..) {
            reply(Err(failure.clone()));
        }
        failure
    }

    /// Closes the log if changing its files failed.
    fn or_close<T>(&mut self, outcome: Result<T, Error>) -> Result<T, Error> {
        outcome.map_err(|error| self.close_because(&error))
    }

    /// Writes the staged appends, syncs them if the log's settings require it, publishes them to
    /// readers and replies.
    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        if self.staged.is_empty() && !self.active.has_staged() {
            return Ok(());
        }
        self.check_open()?;
        let sync = self.config.flush_ms == 0
            || self.next_offset.0 - self.recovery_point.0 >= self.config.flush_messages;
        // If the write fails, the log's end stays below these batches until the log is reopened.
        self.view.tail.add(&self.view, self.active.whole_write(), self.next_offset);
        let written =
            self.write_staged().and_then(|()| if sync { self.sync_all() } else { Ok(()) });
        self.or_close(written)?;
        debug_assert!(self.epochs_written, "{}: epochs are written before their batches", self.id);
        self.active.publish();
        self.view.set_log_end(self.next_offset);
        if sync {
            self.recovery_point = self.next_offset;
        }
        let log_start = self.view.log_start();
        for StagedAppend { reply, appended, .. } in self.staged.drain(..) {
            reply(Ok(Appended { log_start, ..appended }));
        }
        self.check_in_debug();
        Ok(())
    }

    /// The write of the staged appends, for another thread; [`Self::flush`] completes them. `None`
    /// if the log has closed instead.
    pub(crate) fn begin_write(&mut self) -> Option<Arc<PendingWrite>> {
        let write = self.write_ahead().and_then(|()| self.active.begin_write(&self.files));
        self.or_close(write).ok()
    }

    /// Records new epochs and gaps before their batches are written. No checksum covers a batch's
    /// epoch and offset, so after a crash nothing else would distinguish them from damage.
    fn write_ahead(&mut self) -> Result<(), Error> {
        self.complete_epochs()?;
        let had_summary = self.active.segment.summary().is_some();
        self.active.update_summary(&self.files, &self.dir)?;
        self.names_durable &= had_summary || self.active.segment.summary().is_none();
        Ok(())
    }

    fn write_staged(&mut self) -> Result<(), Error> {
        self.write_ahead()?;
        self.active.write_staged(&self.files)?;
        self.write_aborts()
    }

    /// Makes everything written so far durable. Waits for syncs that are running.
    fn sync_all(&mut self) -> Result<(), Error> {
        self.complete_epochs()?;
        self.active.sync_gaps(&self.files, &self.dir)?;
        if !self.names_durable {
            sync_names(&self.files, &self.dir, self.active.segment.base)?;
            self.names_durable = true;
            self.epochs_durable = true;
        }
        for segment in self.syncing.iter().chain(&self.timed_sync).chain(&self.to_sync) {
            segment.sync(&self.files)?;
        }
        self.syncing.clear();
        self.to_sync.clear();
        if !self.aborts_durable {
            self.active.segment.sync_aborted(&self.files)?;
            self.aborts_durable = true;
        }
        self.active.sync(&self.files)
    }

    /// Seals the active segment and starts a new one at `base`, the first offset of the next
    /// batch. That may be far above the log's end if compaction left a gap, and a segment can
    /// index no more than 2^31 offsets.
    fn roll(&mut self, base: Offset) -> Result<(), Error> {
        self.flush()?;
        let rolled = self.try_roll(base);
        self.or_close(rolled)
    }

    fn try_roll(&mut self, base: Offset) -> Result<(), Error> {
        self.active.complete_indexes(&self.files, &self.dir)?;
        let previous = Arc::clone(&self.active.segment);
        self.start_segment(base)?;
        previous.seal();
        Ok(())
    }

    /// Starts a new active segment at `base`. Unless the caller seals the previous one, its
    /// indexes stay in memory for its readers.
    fn start_segment(&mut self, base: Offset) -> Result<(), Error> {
        self.complete_epochs()?;
        self.write_snapshot(base)?;
        self.names_durable = false;

        let next = ActiveSegment::create(&self.files, &self.dir, base)?;
        let previous = std::mem::replace(&mut self.active, next);
        self.to_sync.push(SealedSegment::new(previous.segment));
        self.view.push_segment(&self.active.segment);
        Ok(())
    }

    /// A job that syncs the segments sealed since the last one; `None` if there are none.
    pub(crate) fn sync_job(&mut self, slot: usize) -> Option<SyncJob> {
        if self.to_sync.is_empty() {
            return None;
        }
        self.start_sync(slot)
    }

    /// The log's `flush.ms`, if that is set and some records are not durable.
    pub(crate) fn sync_delay(&self) -> Option<Duration> {
        let is_unsynced = self.closed.is_none() && self.recovery_point < self.next_offset;
        (self.config.flush_ms != i64::MAX && is_unsynced)
            .then(|| Duration::from_millis(self.config.flush_ms.unsigned_abs()))
    }

    /// The job that `flush.ms` requires, if any.
    pub(crate) fn timed_sync_job(&mut self, slot: usize) -> Option<SyncJob> {
        self.sync_delay().and_then(|_| self.full_sync_job(slot))
    }

    /// A job that syncs all written records; `None` if the log is closed or one is still running.
    pub(crate) fn full_sync_job(&mut self, slot: usize) -> Option<SyncJob> {
        if self.closed.is_some() || self.timed_sync.is_some() {
            return None;
        }
        let mut job = self.start_sync(slot)?;
        self.timed_sync = Some(SealedSegment::new(Arc::clone(&self.active.segment)));
        job.segments.extend(self.timed_sync.clone());
        job.active_end = Some(self.view.log_end());
        Some(job)
    }

    fn start_sync(&mut self, slot: usize) -> Option<SyncJob> {
        // The recovery point will rise.
        let written = self.complete_epochs();
        self.or_close(written).ok()?;
        let segments = std::mem::take(&mut self.to_sync);
        self.syncing.extend(segments.iter().cloned());
        Some(SyncJob {
            slot,
            open_id: Arc::clone(&self.open_id),
            truncations: self.view.truncations(),
            dir: Arc::clone(&self.dir),
            segments,
            up_to: self.active.segment.base,
            active_end: None,
        })
    }

    /// Handles the result of a background sync.
    pub(crate) fn on_synced(&mut self, synced: SyncOutcome) {
        let SyncOutcome { open_id, truncations, up_to, active_end, result, .. } = synced;
        if !Arc::ptr_eq(&open_id, &self.open_id) {
            // The log was deleted, or reopened and checked: the result does not apply to this one.
            return;
        }
        if active_end.is_some() {
            self.timed_sync = None;
        }
        match result {
            // A truncation may have replaced the segments. The next sync covers the rest.
            Ok(()) if truncations != self.view.truncations() => {}
            // An earlier segment may have failed: recovery has to check from there.
            Ok(()) if self.closed.is_some() => {}
            Ok(()) => {
                self.syncing.retain(|sealed| sealed.base() >= up_to);
                self.synced_truncations = Some(truncations);
                let durable = active_end.unwrap_or(up_to).min(self.next_offset);
                self.recovery_point = self.recovery_point.max(durable);
            }
            Err(error) => {
                self.close_because(&error);
            }
        }
    }

    /// Starts leader epoch `epoch` at the log's end. A lower one changes nothing.
    pub(crate) fn start_leader_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), Error> {
        self.check_open()?;
        self.flush()?;
        if epoch <= self.view.with_epochs(Epochs::latest) {
            return Ok(());
        }
        self.warn_if_incomplete();
        self.assign_epoch(epoch, self.next_offset);
        Ok(())
    }

    /// Records the epoch of a batch at `offset`. Replaces a newer epoch without a batch, in which
    /// this node led but wrote nothing.
    fn assign_epoch(&mut self, epoch: LeaderEpoch, offset: Offset) {
        // A batch may begin above the log's end, after a gap that compaction left.
        let end = offset.min(self.next_offset);
        let (written, latest) =
            self.view.with_epochs(|epochs| (epochs.last_written(end), epochs.latest()));
        let is_changed = if epoch > written {
            self.view.change_epochs(|epochs| epochs.assign(epoch, offset))
        } else {
            latest > written && self.view.change_epochs(|epochs| epochs.truncate_from_end(end))
        };
        self.epochs_written &= !is_changed;
    }

    /// Writes the epochs file if it lacks any.
    fn complete_epochs(&mut self) -> Result<(), Error> {
        if self.epochs_written { Ok(()) } else { self.write_epochs_with(overwrite_sector) }
    }

    /// Writes the epochs to their file, which becomes durable with the next sync of the log.
    fn write_epochs(&mut self) -> Result<(), Error> {
        self.write_epochs_with(replace_file)
    }

    fn write_epochs_with(
        &mut self,
        write: impl FnOnce(&Files, &Path, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let path = self.dir.join(LEADER_EPOCH_FILE);
        let text = self.view.with_epochs(Epochs::to_text);
        self.names_durable = false;
        self.epochs_durable = false;
        write(&self.files, &path, text.as_bytes())?;
        self.epochs_written = true;
        Ok(())
    }

    /// Takes the list of files to remove.
    pub(crate) fn take_removed(&mut self) -> Vec<PathBuf> {
        let mut removed = std::mem::take(&mut self.removed);
        removed.append(&mut self.replaced.lock());
        removed
    }

    fn check_in_debug(&self) {
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Asserts the log's invariants.
    pub(crate) fn check_invariants(&self) {
        let start = self.view.log_start();
        let end = self.view.log_end();
        let high_watermark = self.view.high_watermark();
        assert!(start <= high_watermark, "{}: start {start} above {high_watermark}", self.id);
        assert!(high_watermark <= end, "{}: {high_watermark} above end {end}", self.id);
        assert!(
            end <= self.next_offset,
            "{}: published {end} above {}",
            self.id,
            self.next_offset
        );
        assert!(
            self.recovery_point <= self.next_offset,
            "{}: recovery point {} above end {}",
            self.id,
            self.recovery_point,
            self.next_offset
        );
        let segments = self.view.segments();
        assert!(
            segments.windows(2).all(|pair| pair[0].base < pair[1].base),
            "{}: segments do not rise",
            self.id
        );
        let last = segments.last().expect("a log has an active segment");
        assert!(Arc::ptr_eq(last, &self.active.segment), "{}: the last is not active", self.id);
        let first = segments.first().expect("a log has an active segment");
        assert!(first.base <= start, "{}: first segment {} above {start}", self.id, first.base);
        assert!(last.base <= self.next_offset, "{}: {} above the end", self.id, last.base);
        self.active.check_invariants();
        self.view.with_epochs(Epochs::check_invariants);
        self.view.with_producers(ProducerStates::check_invariants);
    }
}

/// Records for the next start that a sync of a log has failed.
fn record_failed_sync(files: &Files, dir: &Path) {
    let mut sync_failed = files.sync_failed.lock();
    *sync_failed = true;
    if let Some(parent) = dir.parent() {
        last_use::record_failed_sync(&files.disk, parent);
    }
}

/// Overwrites a file that is and remains one sector, and replaces any other.
///
/// A failover begins an epoch in every log at once, and ext4 writes a file to the disk before a
/// rename lets it replace another. Disks write a sector completely or not at all. If one does not,
/// the checksum shows that, and recovery reads the epochs from the batches.
fn overwrite_sector(files: &Files, path: &Path, bytes: &[u8]) -> Result<(), Error> {
    if bytes.len() == SECTOR_BYTES
        && let Ok(file) = files.disk.open(path)
        && file.size().is_ok_and(|size| usize::try_from(size) == Ok(SECTOR_BYTES))
    {
        return file
            .write_at(0, bytes)
            .map_err(|error| Error::io(FileOperation::Write, path, &error));
    }
    replace_file(files, path, bytes)
}

/// Replaces a file atomically for anyone who opens it, but does not wait for the disk.
fn replace_file(files: &Files, path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    let written = files.disk.create(temporary).and_then(|file| {
        file.set_len(0)?;
        file.write_at(0, bytes)?;
        files.disk.rename(temporary, path)
    });
    written.map_err(|error| Error::io(FileOperation::Write, path, &error))
}
