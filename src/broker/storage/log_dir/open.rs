//! Opens a log directory: takes the lock, reads the clean-shutdown file and checkpoints, opens
//! every log and starts the writers. Never runs a command.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, Offset, TopicId, TopicPartition};

use super::writers::Writers;
use super::{Driver, LogDirOptions, Shared};
use crate::background::{Background, for_each_on_threads};
use crate::checkpoint::{
    CleanShutdown, LOG_START_FILE, PartitionMetadata, read_partition_metadata, take_clean_shutdown,
};
use crate::checkpoints::Checkpoints;
use crate::command::CommandQueue;
use crate::disk::{DirectoryEntry, Disk};
use crate::error::{Error, FileOperation};
use crate::last_use::{self, LastUse, Registration};
use crate::log_id::LogId;
use crate::log_names;
use crate::open_files::Files;
use crate::partition_log::{Opening, PartitionLog, Stop};
use crate::saved_states::SavedStates;
use crate::writer::DELETE_SUFFIX;
use crate::writer::lifecycle::{WriterParts, create_writers, record_boot};
use crate::writer::sync_timers::RunningTimers;

/// Maximum number of threads that open logs. Each log has some small files to read, so with a cold
/// page cache the time depends on how many reads the disk has in flight, not on the cores.
const OPENING_THREADS_MAX: usize = 64;

/// Fewer logs than this are not worth another thread.
const LOGS_PER_THREAD_MIN: usize = 256;

pub(super) fn open(disk: Disk, path: &Path, options: LogDirOptions) -> Result<Shared, Error> {
    make_directory(&disk, path)?;
    let lock = last_use::take_lock(&disk, path)?;
    let files = Files::new(disk.clone(), path, Arc::clone(&options.open_files));
    files.space.measure();
    let (last_use, sync_failed) = last_use::read(&disk, path)?;
    let checkpoints = Checkpoints::read(&disk, path)?;
    // From here on, every stop is unclean unless the writers record a clean one.
    let clean_shutdown = take_clean_shutdown(&disk, path)?;
    let previous_broker_epoch = clean_shutdown.map(|mark| mark.broker_epoch);
    let stop = last_stop(clean_shutdown, last_use);
    let dirs = subdirectories(&disk, path)?;
    let deleted = DeletedDirectories::find(path, &dirs);
    let logs = open_logs(&files, path, dirs, &options, &checkpoints, stop, sync_failed)?;
    let found: Vec<_> = logs.iter().map(|log| log.id.clone()).collect();
    let missing = find_missing(path, checkpoints.ends_of_others(&found, stop), &deleted);
    let incomplete = find_incomplete(path, &logs, clean_shutdown);
    let torn = (0..logs.len()).filter(|position| logs[*position].was_torn).collect();
    let missing_logs = missing.keys().cloned().collect();
    let queues: Vec<Arc<CommandQueue>> =
        (0..options.writers.max(1)).map(|_| Arc::default()).collect();
    let timers = Arc::new(RunningTimers::new(options.start_sync_timer.clone()));
    let broker_epoch = Arc::new(AtomicI64::new(BrokerEpoch::NONE.0));
    let name = path.file_name().map_or("logs".into(), |name| name.to_string_lossy());
    let backgrounds: Vec<Background> = match options.driver {
        Driver::Inline => queues.iter().map(|_| Background::Inline).collect(),
        Driver::Thread => Background::threads(&name, &queues),
    };
    let is_intact = clean_shutdown.is_some() || (found.is_empty() && missing.is_empty());
    let Files { set_aside, space, .. } = files.clone();
    let mut writers = create_writers(WriterParts {
        path: path.to_owned(),
        files,
        logs,
        missing,
        deleted: deleted.dirs,
        last_number: deleted.last_number,
        checkpoint_interval_ms: options.checkpoint_interval_ms,
        checkpoints,
        broker_epoch: Arc::clone(&broker_epoch),
        backgrounds,
        timers: Arc::clone(&timers),
        lock,
    });
    let previous = match previous_broker_epoch {
        None | Some(BrokerEpoch::NONE) => Registration::Unregistered,
        Some(_) => Registration::Registered,
    };
    match last_use {
        // What could not be synced has been written again.
        LastUse::SameBoot if sync_failed => record_boot(&mut writers, Registration::Registered),
        LastUse::SameBoot => {}
        LastUse::OtherBoot if is_intact => record_boot(&mut writers, Registration::Registered),
        LastUse::OtherBoot | LastUse::Unregistered => record_boot(&mut writers, previous),
    }
    let writers = Writers::start(writers, queues, &disk, path, &options)?;
    Ok(Shared {
        disk,
        path: path.to_owned(),
        broker_epoch,
        previous_broker_epoch,
        was_killed: stop == Stop::Killed && last_use == LastUse::SameBoot,
        found,
        missing: missing_logs,
        incomplete,
        torn,
        set_aside,
        space,
        on_queued: options.on_queued.filter(|_| options.driver == Driver::Inline),
        timers,
        writers,
    })
}

fn last_stop(clean_shutdown: Option<CleanShutdown>, last_use: LastUse) -> Stop {
    match clean_shutdown {
        Some(_) => Stop::Clean,
        None if last_use != LastUse::OtherBoot => Stop::Killed,
        None => Stop::Unclean,
    }
}

/// The positions of the logs that should not lead before they have followed another replica. With
/// outdated starts that is all of them: any might serve deleted records again.
fn find_incomplete(path: &Path, logs: &[PartitionLog], mark: Option<CleanShutdown>) -> Vec<usize> {
    let are_starts_suspect = mark.is_some_and(|mark| !mark.has_same_log_starts);
    if are_starts_suspect {
        tracing::warn!(
            path = %path.join(LOG_START_FILE).display(),
            "the file has changed since the node stopped, so other replicas lead where possible"
        );
    }
    (0..logs.len()).filter(|index| are_starts_suspect || logs[*index].may_lack_records()).collect()
}

fn subdirectories(disk: &Disk, path: &Path) -> Result<Vec<DirectoryEntry>, Error> {
    let entries = disk.list(path).map_err(|error| Error::io(FileOperation::List, path, &error))?;
    Ok(entries.into_iter().filter(|entry| entry.is_dir).collect())
}

/// Creates the directory and any missing parents, durably.
fn make_directory(disk: &Disk, path: &Path) -> Result<(), Error> {
    let mut parents = Vec::new();
    for dir in path.ancestors() {
        if disk.exists(dir).map_err(|error| Error::io(FileOperation::Stat, dir, &error))? {
            break;
        }
        parents.extend(dir.parent().filter(|parent| !parent.as_os_str().is_empty()));
    }
    disk.create_dir(path).map_err(|error| Error::io(FileOperation::Create, path, &error))?;
    for dir in parents.iter().rev() {
        disk.sync_dir(dir).map_err(|error| Error::io(FileOperation::Sync, dir, &error))?;
    }
    Ok(())
}

/// The remaining directories of deleted logs.
#[derive(Default)]
struct DeletedDirectories {
    dirs: Vec<PathBuf>,
    /// Their names without the mark at the end, by the mark's length, which determines where a
    /// long name was truncated.
    names: BTreeMap<usize, BTreeSet<String>>,
    /// The highest number in their marks.
    last_number: u64,
}

impl DeletedDirectories {
    fn find(path: &Path, dirs: &[DirectoryEntry]) -> DeletedDirectories {
        let mut found = DeletedDirectories::default();
        for entry in dirs {
            let Some(front) = entry.name.strip_suffix(DELETE_SUFFIX) else { continue };
            found.dirs.push(path.join(&entry.name));
            let (name, number) = front.rsplit_once('.').unwrap_or((front, ""));
            found.last_number = found.last_number.max(number.parse().unwrap_or(0));
            let mark = entry.name.len() - name.len();
            found.names.entry(mark).or_default().insert(name.to_owned());
        }
        found
    }

    fn has(&self, log: &TopicPartition) -> bool {
        let TopicPartition { topic, partition } = log.clone();
        let id = LogId { topic, topic_id: TopicId::ZERO, partition, incarnation: None };
        self.names.iter().any(|(mark, names)| {
            let marked = id.marked_directory_name(&".".repeat(*mark));
            names.contains(&marked[..marked.len() - mark])
        })
    }
}

/// Logs in the checkpoints whose directories are missing, with a lower bound of where each ended.
fn find_missing(
    path: &Path,
    mut missing: BTreeMap<TopicPartition, Offset>,
    deleted: &DeletedDirectories,
) -> BTreeMap<TopicPartition, Offset> {
    missing.retain(|log, _| !deleted.has(log));
    for (name, end) in &missing {
        tracing::warn!(
            log = %name, %end,
            "the log's directory is missing from {}", path.display()
        );
    }
    missing
}

/// Opens every log of the directory, sorted by name.
fn open_logs(
    files: &Files,
    path: &Path,
    dirs: Vec<DirectoryEntry>,
    options: &LogDirOptions,
    checkpoints: &Checkpoints,
    stop: Stop,
    sync_failed: bool,
) -> Result<Vec<PartitionLog>, Error> {
    let threads = match options.driver {
        Driver::Inline => 1,
        Driver::Thread => (dirs.len() / LOGS_PER_THREAD_MIN).min(OPENING_THREADS_MAX),
    };
    let states = match stop {
        Stop::Clean => SavedStates::read(&files.disk, path),
        Stop::Killed | Stop::Unclean => SavedStates::default(),
    };
    let logs = Mutex::new(Vec::with_capacity(dirs.len()));
    for_each_on_threads(dirs, threads, |entry| {
        let dir = path.join(&entry.name);
        let Some((topic, partition)) = log_names::parse(&entry.name) else { return Ok(()) };
        let PartitionMetadata { topic_id, incarnation } = metadata_of(files, &dir)?;
        let id = LogId { topic, topic_id, partition, incarnation };
        let checkpoint = checkpoints.of(&id.key(), stop);
        let log_end_min = checkpoint.log_end_min();
        let dir = Arc::from(dir);
        let files = files.clone();
        let config = options.config.clone();
        let view = None;
        let saved = states.of(&id);
        let opening =
            Opening { files, dir, config, checkpoint, log_end_min, sync_failed, view, saved };
        // A log that cannot be opened must not affect the others.
        let log = PartitionLog::open(id.clone(), opening.clone())
            .unwrap_or_else(|error| PartitionLog::unopened(id, opening, &error));
        logs.lock().push(log);
        Ok(())
    })?;
    let mut logs = logs.into_inner();
    // Logs are large: this moves each of them only once.
    logs.sort_by_cached_key(|log| log.id.clone());
    Ok(logs)
}

/// Whether a directory contains partition logs.
///
/// # Errors
/// The directory cannot be read.
pub fn holds_logs(disk: &Disk, directory: &Path) -> io::Result<bool> {
    if !disk.exists(directory)? {
        return Ok(false);
    }
    let entries = disk.list(directory)?;
    Ok(entries.iter().any(|entry| entry.is_dir && log_names::parse(&entry.name).is_some()))
}

/// The topic that a log belongs to; the zero id if the file with it is missing or damaged.
fn metadata_of(files: &Files, dir: &Path) -> Result<PartitionMetadata, Error> {
    let unknown = PartitionMetadata { topic_id: TopicId::ZERO, incarnation: None };
    match read_partition_metadata(&files.disk, dir) {
        Ok(metadata) => Ok(metadata.unwrap_or(unknown)),
        Err(error @ Error::CorruptFile { .. }) => {
            tracing::warn!(%error, "the log will take the topic id of its next lease");
            Ok(unknown)
        }
        Err(error) => Err(error),
    }
}
