//! The operations that concern all writers of a directory: their creation, the boot id in the lock
//! file, and the clean stop. Never runs a command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use protocol::ids::{BrokerEpoch, Offset, TopicPartition};

use super::assignment::writer_of;
use super::sync_timers::RunningTimers;
use super::{LogWriter, SharedState};
use crate::background::{Background, for_each_on_threads};
use crate::checkpoint::mark_clean_shutdown;
use crate::checkpoints::{Checkpoints, SharedCheckpoints};
use crate::disk::DiskLock;
use crate::error::{Error, FileOperation};
use crate::last_use::{self, Registration};
use crate::open_files::Files;
use crate::partition_log::PartitionLog;
use crate::saved_states::SavedStates;

/// From this many changed logs on, a clean stop syncs the whole file system once, instead of
/// several files of each log. That also waits for what other programs have written.
pub(crate) const JOINT_SYNC_LOGS_MIN: usize = 1_000;

/// The initial state of a directory's writers.
pub(crate) struct WriterParts {
    pub(crate) path: PathBuf,
    pub(crate) files: Files,
    pub(crate) logs: Vec<PartitionLog>,
    pub(crate) missing: BTreeMap<TopicPartition, Offset>,
    /// Directories whose deletion did not finish.
    pub(crate) deleted: Vec<PathBuf>,
    /// The highest number in their names, which must not be reused.
    pub(crate) last_number: u64,
    pub(crate) checkpoint_interval_ms: i64,
    pub(crate) checkpoints: Checkpoints,
    /// The broker epoch that a clean stop records.
    pub(crate) broker_epoch: Arc<AtomicI64>,
    /// One for each writer; at least one.
    pub(crate) backgrounds: Vec<Background>,
    pub(crate) timers: Arc<RunningTimers>,
    pub(crate) lock: DiskLock,
}

/// Creates the writers, divides the logs among them, and writes the checkpoints if they are due.
pub(crate) fn create_writers(parts: WriterParts) -> Vec<LogWriter> {
    let count = parts.backgrounds.len();
    let found: BTreeSet<_> = parts.logs.iter().map(|log| log.id.key()).collect();
    let removed: Vec<_> = parts
        .checkpoints
        .others(found.iter())
        .filter(|log| !parts.missing.contains_key(*log))
        .cloned()
        .collect();
    // Write losses to their file now: an operator accepts a loss by removing that file.
    let checkpoints_due = !removed.is_empty()
        || !parts.deleted.is_empty()
        || !parts.missing.is_empty()
        || parts.logs.iter().any(|log| log.view.loss().is_some());
    let shared = Arc::new(SharedState {
        last_number: AtomicU64::new(parts.last_number),
        checkpoints: Arc::new(SharedCheckpoints::new(parts.checkpoints, count)),
        checkpoint_interval_ms: parts.checkpoint_interval_ms,
        cleaners: Default::default(),
        broker_epoch: parts.broker_epoch,
        unregistered_writers: AtomicUsize::new(count),
        lock: parts.lock,
    });
    let mut writers = Vec::with_capacity(count);
    for (index, background) in parts.backgrounds.into_iter().enumerate() {
        let path = parts.path.clone();
        let files = parts.files.clone();
        let timers = Arc::clone(&parts.timers);
        let shared = Arc::clone(&shared);
        let mut writer = LogWriter::new(index, path, files, timers, background, shared);
        writer.logs.reserve(found.len().div_ceil(count));
        writers.push(writer);
    }
    for log in parts.logs {
        writers[writer_of(&log.id.topic, log.id.partition, count)].add(log);
    }
    for (log, end) in parts.missing {
        let index = writer_of(&log.topic, log.partition, count);
        writers[index].missing.insert(log, end);
    }
    for log in removed {
        let index = writer_of(&log.topic, log.partition, count);
        writers[index].removed.insert(log);
    }
    writers[0].deleted = parts.deleted.into_iter().map(|directory| (directory, 0)).collect();
    // All writers must publish first, or the checkpoint files would omit some logs.
    for writer in &writers {
        writer.publish_checkpoints();
    }
    for writer in &mut writers {
        writer.checkpoints_due = checkpoints_due;
        writer.flush();
    }
    writers
}

/// Records the machine's boot id in the lock file. After a kill within the same boot, a log that
/// ends below its checkpoints has lost records, so the checkpoints are first updated to what
/// recovery found.
pub(crate) fn record_boot(writers: &mut [LogWriter], registration: Registration) {
    let is_unknown = writers.iter().any(has_unopened_log);
    for writer in writers.iter_mut() {
        writer.must_record_registration = registration == Registration::Unregistered || is_unknown;
    }
    if !is_unknown {
        let first = &writers[0];
        let written = first.shared.checkpoints.write(&first.files.disk);
        warn_if_unrecorded(written.and_then(|()| write_lock_file(first, registration)));
    }
}

/// Updates a writer's checkpoints once the node has registered and the writer's logs are open. The
/// last writer to do so records the registration in the lock file.
pub(super) fn record_registration(writer: &mut LogWriter) {
    let broker_epoch = BrokerEpoch(writer.shared.broker_epoch.load(Ordering::Acquire));
    if broker_epoch == BrokerEpoch::NONE || has_unopened_log(writer) {
        return;
    }
    writer.must_record_registration = false;
    let mut recorded = writer.write_checkpoints();
    if recorded.is_ok() && writer.shared.unregistered_writers.fetch_sub(1, Ordering::AcqRel) == 1 {
        recorded = write_lock_file(writer, Registration::Registered);
    }
    warn_if_unrecorded(recorded);
}

/// Whether a log is still unopened, so that its losses from a power cut are not known yet.
fn has_unopened_log(writer: &LogWriter) -> bool {
    writer.logs.iter().flatten().any(PartitionLog::is_unopened)
}

fn write_lock_file(writer: &LogWriter, registration: Registration) -> Result<(), Error> {
    let sync_failed = writer.files.sync_failed.lock();
    last_use::record(&writer.files.disk, &writer.path, registration, *sync_failed)
}

fn warn_if_unrecorded(recorded: Result<(), Error>) {
    if let Err(error) = recorded {
        tracing::warn!(%error, "the next start will treat a kill as a power cut");
    }
}

/// Makes every log durable and saves their states, then writes the clean-shutdown file. All
/// writers must have run their last command.
pub(crate) fn stop_cleanly(writers: &mut [LogWriter]) -> Result<(), Error> {
    // A closed log prevents the clean-shutdown file, but the others are still synced.
    let stopped = stop_logs(writers);
    for writer in &writers[1..] {
        writer.publish_checkpoints();
    }
    writers[0].write_checkpoints()?;
    stopped?;
    let disk = &writers[0].files.disk;
    let path = &writers[0].path;
    let logs = writers.iter().flat_map(|writer| writer.logs.iter().flatten());
    SavedStates::write(disk, path, logs.map(|log| (&log.id, log.saved_state())))?;
    let broker_epoch = BrokerEpoch(writers[0].shared.broker_epoch.load(Ordering::Acquire));
    mark_clean_shutdown(disk, path, broker_epoch)?;
    if broker_epoch == BrokerEpoch::NONE {
        return Ok(());
    }
    // If the file is removed, the next start must not take this stop for a kill.
    let sync_failed = false;
    last_use::record(disk, path, Registration::Unregistered, sync_failed)
}

/// Completes and syncs the logs that have changed; returns one of the errors.
fn stop_logs(writers: &mut [LogWriter]) -> Result<(), Error> {
    let shared = Arc::clone(&writers[0].shared);
    let path = writers[0].path.clone();
    let lock = &shared.lock;
    let threads = writers[0].background.stopping_threads();
    let logs = writers.iter_mut().flat_map(|writer| writer.logs.iter_mut().flatten());
    let mut logs: Vec<_> = logs.filter(|log| log.is_unfinished()).collect();
    if logs.len() < JOINT_SYNC_LOGS_MIN || !lock.can_sync_file_system() {
        return for_each_log(&mut logs, threads, PartitionLog::stop_cleanly);
    }
    let (mut logs, mut elsewhere): (Vec<_>, Vec<_>) =
        logs.into_iter().partition(|log| lock.shares_file_system(&log.directory()));
    let stopped = for_each_log(&mut elsewhere, threads, PartitionLog::stop_cleanly);
    let completed = for_each_log(&mut logs, threads, PartitionLog::complete_files);
    // A failure names no file, so it counts for every log.
    let synced =
        lock.sync_file_system().map_err(|error| Error::io(FileOperation::Sync, &path, &error));
    let ended = logs.into_iter().map(|log| log.end_stop(synced.clone()));
    ended.fold(stopped.and(completed), Result::and)
}

/// Runs a step of the clean stop for every log; returns one of the errors.
fn for_each_log(
    logs: &mut [&mut PartitionLog],
    threads: usize,
    step: fn(&mut PartitionLog) -> Result<(), Error>,
) -> Result<(), Error> {
    for_each_on_threads(logs.iter_mut().collect(), threads, |log| step(log))
}
