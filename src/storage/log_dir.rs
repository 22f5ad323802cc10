//! The handle through which clients reach a log directory's writer. It manages the queue and the
//! writer's lifecycle (opening, its thread, stopping, crashing), but never changes a log itself.
//!
//! | name in the directory | content |
//! |---|---|
//! | `<topic>-<partition>/` | a log, see `partition_log.rs` |
//! | `<topic>~<n>-<partition>/` | the same, if the file system ignores case: see `log_names.rs` |
//! | `<topic>-<partition>.<n>-delete/` | a deleted log, to be removed soon or at the next start |
//! | `<topic>-<partition>.<time>-stray/` | a log unknown to the cluster, kept for a month |
//! | `recovery-point-offset-checkpoint` | per log: everything below is durable |
//! | `log-start-offset-checkpoint` | per log: its first offset |
//! | `replication-offset-checkpoint` | per log: its high watermark |
//! | `.kafka_cleanshutdown` | the last stop was clean |
//! | `clean-shutdown-state` | per log: its producers at that stop, see `saved_states.rs` |
//! | `.ballast` | holds space on a disk that is filling, see `disk_space.rs` |
//! | `.lock` | locked while a process uses the directory; has the machine's boot id |

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread::{JoinHandle, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, LeaderEpoch, Offset, TimestampMs, TopicPartition};

use crate::cleaning::Cleaning;
use crate::command::{Command, LeaseRequest, Queue};
use crate::config::{CleanupConfig, LogConfig};
use crate::disk::Disk;
use crate::disk_space::DiskSpace;
use crate::error::Error;
use crate::lease::{Append, Appended, Follows, Lease, Lineage, OldLogFate, Reply, Truncated};
use crate::log_id::LogId;
use crate::open_files::OpenFiles;
use crate::set_aside::registry::SetAsideFiles;
use crate::writer::{CloseReply, Writer};

mod open;

pub use crate::writer::sync_timers::StartSyncTimer;
pub use open::holds_logs;

/// Default limit of open files.
const OPEN_FILES: usize = 10_000;
/// How often the checkpoints are written (`replica.high.watermark.checkpoint.interval.ms`).
const CHECKPOINT_INTERVAL_MS: i64 = 5_000;

/// Where commands run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// On the directory's own thread.
    Thread,
    /// On the caller's thread in [`LogDir::run_pending`], for simulations.
    Inline,
}

/// Called with the reason when a directory's writer has failed.
pub type OnFailed = Arc<dyn Fn(&str) + Send + Sync>;

/// Options for opening a directory.
#[derive(Clone)]
pub struct LogDirOptions {
    /// Where commands run.
    pub driver: Driver,
    /// The process's open files, shared by all its directories.
    pub open_files: Arc<OpenFiles>,
    /// Settings for recovering logs, until a lease provides theirs.
    pub config: LogConfig,
    /// How often [`LogDir::tick`] writes the checkpoints.
    pub checkpoint_interval_ms: i64,
    /// Called with the message when the writer has panicked. The directory is then closed, and its
    /// logs accept nothing until it is reopened.
    pub on_failed: Option<OnFailed>,
    /// Called when a command was queued, so that [`LogDir::run_pending`] is called soon. Only with
    /// [`Driver::Inline`].
    pub on_queued: Option<Arc<dyn Fn() + Send + Sync>>,
    /// Needed for a [`LogConfig::flush_ms`] above 0.
    pub start_sync_timer: Option<StartSyncTimer>,
}

impl Default for LogDirOptions {
    fn default() -> Self {
        Self {
            driver: Driver::Thread,
            open_files: OpenFiles::new(OPEN_FILES),
            config: LogConfig::default(),
            checkpoint_interval_ms: CHECKPOINT_INTERVAL_MS,
            on_failed: None,
            on_queued: None,
            start_sync_timer: None,
        }
    }
}

/// A handle to one log directory; cheap to clone.
///
/// Commands are queued, and their replies are called on the writer's thread. Commands for one
/// lease run in order; creating and deleting logs is ordered separately. Dropping the last handle
/// is a [crash](LogDir::crash).
#[derive(Clone)]
pub struct LogDir {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Disk,
    path: PathBuf,
    queue: Arc<Queue>,
    broker_epoch: Arc<AtomicI64>,
    previous_broker_epoch: Option<BrokerEpoch>,
    was_killed: bool,
    found: Vec<LogId>,
    missing: Vec<TopicPartition>,
    /// The positions in `found` of the logs that lost records, or may have.
    incomplete: Vec<usize>,
    set_aside: Arc<SetAsideFiles>,
    space: Arc<DiskSpace>,
    on_queued: Option<Arc<dyn Fn() + Send + Sync>>,
    on_failed: Option<OnFailed>,
    writer: WriterHandle,
}

/// Where the writer runs.
enum WriterHandle {
    Thread { id: ThreadId, thread: Mutex<Option<JoinHandle<()>>> },
    Inline(Mutex<Option<Box<Writer>>>),
}

impl LogDir {
    /// Opens a directory, creating it if necessary, and recovers its logs. May take long after an
    /// unclean stop.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process (or another handle) uses it; [`Error::Io`] and
    /// [`Error::CorruptFile`] if it cannot be read.
    pub fn open(disk: Disk, path: &Path, options: LogDirOptions) -> Result<LogDir, Error> {
        open::open(disk, path, options).map(|shared| LogDir { shared: Arc::new(shared) })
    }

    /// The disk that holds the directory.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    /// Which appends the disk has space for.
    #[must_use]
    pub fn space(&self) -> &DiskSpace {
        &self.shared.space
    }

    /// Has the free space measured before any later append. Call this regularly: only then does
    /// an idle directory notice that its disk is full, or has space again.
    pub fn measure_space(&self) {
        self.push(Command::MeasureSpace);
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// The logs that existed when the directory was opened, sorted.
    #[must_use]
    pub fn found(&self) -> &[LogId] {
        &self.shared.found
    }

    /// The broker epoch of the last stop, if it was clean; `None` after a crash or in a new
    /// directory.
    #[must_use]
    pub fn previous_broker_epoch(&self) -> Option<BrokerEpoch> {
        self.shared.previous_broker_epoch
    }

    /// Whether the last process was killed while the machine kept running: everything it wrote is
    /// here.
    #[must_use]
    pub fn was_killed(&self) -> bool {
        self.shared.was_killed
    }

    /// Whether a log was found with all that the last process wrote. None is after a power cut.
    #[must_use]
    pub fn is_whole(&self, log: &LogId) -> bool {
        let had_power = self.previous_broker_epoch().is_some() || self.was_killed();
        let found = self.shared.found.binary_search(log);
        had_power && found.is_ok_and(|at| self.shared.incomplete.binary_search(&at).is_err())
    }

    /// Whether any log lost records that the kind of the last stop does not explain.
    #[must_use]
    pub fn lost_records(&self) -> bool {
        !self.shared.missing.is_empty() || !self.shared.incomplete.is_empty()
    }

    /// Those of [`Self::found`] that lost no records, except what the kind of the last stop
    /// explains.
    pub fn found_whole(&self) -> impl Iterator<Item = &LogId> {
        let Shared { found, incomplete, .. } = &*self.shared;
        let whole =
            found.iter().enumerate().filter(|(at, _)| incomplete.binary_search(at).is_err());
        whole.map(|(_, log)| log)
    }

    /// Logs that had records but whose directories are missing. Those that are no longer replicas
    /// must be [deleted](Self::delete) to be forgotten.
    #[must_use]
    pub fn missing(&self) -> &[TopicPartition] {
        &self.shared.missing
    }

    /// Sets the broker epoch that a clean stop records.
    pub fn set_broker_epoch(&self, epoch: BrokerEpoch) {
        self.shared.broker_epoch.store(epoch.0, Ordering::Release);
    }

    /// Creates or opens a log and grants a new lease, which ends the older ones.
    ///
    /// A log that closed itself after a failed write is recovered first.
    ///
    /// # Errors
    /// [`Error::OtherTopic`] if the existing log of that name belongs to another topic, or to a
    /// later incarnation of this one: delete it first.
    pub fn lease(&self, id: LogId, config: LogConfig, reply: Reply<Lease>) {
        self.lease_related(id, config, Lineage::None, reply);
    }

    /// As [`Self::lease`], for a log that may get its records from another in this directory.
    pub fn lease_related(
        &self,
        id: LogId,
        config: LogConfig,
        lineage: Lineage,
        reply: Reply<Lease>,
    ) {
        self.push(Command::Lease(Box::new(LeaseRequest { id, config, lineage, reply })));
    }

    /// Makes a log durable at least up to `end`, in the background. Replies with the offset below
    /// which it is durable; that is lower only if the log ends below `end`.
    pub fn sync(&self, id: LogId, end: Offset, reply: Reply<Offset>) {
        self.push(Command::Sync { id, end, reply });
    }

    /// Applies new settings, from the next append on.
    pub fn configure(&self, lease: &Lease, config: LogConfig, reply: Reply<()>) {
        self.push(Command::Configure { lease: lease.clone(), config, reply });
    }

    /// Replies once the earlier commands of this lease have run.
    pub fn settle(&self, lease: &Lease, reply: Reply<()>) {
        self.push(Command::Settle { lease: lease.clone(), reply });
    }

    /// Appends batches.
    pub fn append(&self, lease: &Lease, append: Append, reply: Reply<Appended>) {
        self.push(Command::Append { lease: lease.clone(), append, reply });
    }

    /// Truncates the log to `to`, or lower if that is inside a batch. A log that ends at or below
    /// `to` keeps all its batches.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] if `to` is below the log's start: reset the log instead.
    pub fn truncate(&self, lease: &Lease, to: Offset, follows: Follows, reply: Reply<Truncated>) {
        self.push(Command::Truncate { lease: lease.clone(), to, follows, reply });
    }

    /// Empties the log, which then starts (and ends) at `start`. A follower's log notes what it
    /// lacks until then, see [`ReadView::loss`](crate::ReadView::loss).
    pub fn reset(&self, lease: &Lease, start: Offset, follows: Follows, reply: Reply<Truncated>) {
        self.push(Command::Reset { lease: lease.clone(), start, follows, reply });
    }

    /// Removes everything from [`ReadView::repair_start`](crate::ReadView::repair_start) on from a
    /// follower's log, and sets its damaged files aside. The caller has made sure that the leader
    /// can supply everything from `from` on. The log reports a loss until it has that again.
    ///
    /// # Errors
    /// [`Error::Contended`] if the damage is gone, or more has turned up below `from`.
    pub fn drop_damaged(&self, lease: &Lease, from: Offset, reply: Reply<Truncated>) {
        self.push(Command::DropDamaged { lease: lease.clone(), from, reply });
    }

    /// How many files were set aside because of damage since the directory was opened.
    #[must_use]
    pub fn damaged_files(&self) -> u64 {
        self.shared.set_aside.count()
    }

    /// Raises the log's start; a lower one changes nothing. Replies with the current start.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] above the high watermark.
    pub fn set_log_start(&self, lease: &Lease, start: Offset, reply: Reply<Offset>) {
        self.push(Command::SetLogStart { lease: lease.clone(), start, reply });
    }

    /// Starts leader epoch `epoch` at the log's end. A new leader does this first, except on a
    /// mirror that is not stopped, whose epochs come only from its batches.
    pub fn start_leader_epoch(&self, lease: &Lease, epoch: LeaderEpoch, reply: Reply<()>) {
        self.push(Command::StartLeaderEpoch { lease: lease.clone(), epoch, reply });
    }

    /// Decides about the log that `id` has replaced in a takeover, which stays until then. Does
    /// nothing if there is none.
    pub fn dispose_of_old_log(&self, id: LogId, fate: OldLogFate) {
        self.push(Command::DisposeOfOldLog(id, fate));
    }

    /// Lists the logs of some topics, after the leases that were requested so far. That includes
    /// logs that are being seeded, and [missing](Self::missing) ones, which have the zero id.
    pub fn list(&self, has_topic: fn(&str) -> bool, reply: Reply<Vec<LogId>>) {
        self.push(Command::List { has_topic, reply });
    }

    /// Deletes a log and its files; its leases become stale. Succeeds even if the log does not
    /// exist or belongs to another topic id; the zero id matches any log of the name.
    pub fn delete(&self, id: LogId, reply: Reply<()>) {
        self.push(Command::Delete { id, reply });
    }

    /// Renames the directory of a log that the cluster does not know, so that it is not served and
    /// a new log can have its name. It is removed after a month. Succeeds even if the log does not
    /// exist or belongs to another topic id.
    pub fn set_aside(&self, id: LogId, now: TimestampMs, reply: Reply<()>) {
        self.push(Command::SetAside { id, now, reply });
    }

    /// Runs the periodic work due at `now`: retention, compaction, checkpoints, removal of files,
    /// expiry of producers. Nothing happens more often than this is called.
    pub fn tick(&self, now: TimestampMs, cleanup: CleanupConfig, reply: Reply<()>) {
        self.push(Command::Tick { now, cleanup, reply });
    }

    /// Runs retention or compaction on a log now. Replies whether that is complete; if not, the
    /// log was not ready or needs another pass, and the caller repeats the request.
    pub fn clean(&self, cleaning: Cleaning, reply: Reply<bool>) {
        self.push(Command::Clean { cleaning: Box::new(cleaning), reply });
    }

    /// Reports that the timer started with `delay` has expired, see [`StartSyncTimer`].
    pub fn sync_due(&self, delay: Duration) {
        self.push(Command::SyncDue(delay));
    }

    /// Stops the writer after the commands queued so far; later ones fail with
    /// [`Error::DirectoryClosed`]. A clean stop syncs every log and writes the clean-shutdown
    /// file, so that the next start has nothing to recover. Once the reply arrives, the directory
    /// may be reopened.
    pub fn close(&self, clean: bool, reply: Reply<()>) {
        self.shared.disk.skip_delays();
        self.push(Command::Close { clean, reply });
    }

    /// Stops like a killed process: drops the queue without replying, closes the files unsynced,
    /// writes no clean-shutdown file. Waits for a write in progress; then the directory may be
    /// reopened.
    pub fn crash(&self) {
        self.shared.crash();
    }

    /// With [`Driver::Inline`], runs everything queued on this thread and returns whether there
    /// was anything. Does nothing with [`Driver::Thread`], or when called from a reply.
    pub fn run_pending(&self) -> bool {
        let WriterHandle::Inline(writer) = &self.shared.writer else { return false };
        let Some(mut slot) = writer.try_lock() else { return false };
        let Some(writer) = &mut *slot else { return false };
        let mut any = false;
        loop {
            let group = self.shared.queue.take_ready();
            if group.commands.is_empty() {
                return any;
            }
            any = true;
            match catch_panic(|| writer.run(group)) {
                Ok(None) => {}
                Ok(Some(close)) => {
                    *slot = None;
                    drop(slot);
                    finish(&self.shared.queue, &self.shared.path, close);
                    return true;
                }
                Err(why) => {
                    *slot = None;
                    drop(slot);
                    drop(self.shared.queue.close());
                    report(self.shared.on_failed.as_ref(), &why);
                    return true;
                }
            }
            if self.shared.queue.is_closed() {
                // A reply crashed the directory.
                *slot = None;
                return true;
            }
        }
    }

    fn push(&self, command: Command) {
        match self.shared.queue.push(command) {
            Ok(()) => {
                if let Some(on_queued) = &self.shared.on_queued {
                    on_queued();
                }
            }
            Err(refused) => {
                refused.refuse(Error::DirectoryClosed { path: self.shared.path.clone() });
            }
        }
    }
}

impl Shared {
    fn crash(&self) {
        // Dropped without a reply: callers see their reply port close.
        drop(self.queue.close());
        self.disk.skip_delays();
        match &self.writer {
            // If it is locked, `run_pending` is running: it will see the closed queue and drop the
            // writer.
            WriterHandle::Inline(writer) => {
                if let Some(mut writer) = writer.try_lock() {
                    *writer = None;
                }
            }
            WriterHandle::Thread { id, thread } if *id != std::thread::current().id() => {
                let mut thread = thread.lock();
                if thread.take().is_some_and(|thread| thread.join().is_err()) {
                    tracing::error!(path = %self.path.display(), "the log writer had panicked");
                }
            }
            // Called from a reply: the thread ends when the reply returns.
            WriterHandle::Thread { .. } => {}
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.crash();
    }
}

/// Runs the writer and returns the message of a panic, which is a bug. What its logs have in
/// memory is then unknown, so the writer must not run again.
fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        text.unwrap_or_else(|| "it panicked without a message".to_owned())
    })
}

fn report(on_failed: Option<&OnFailed>, why: &str) {
    tracing::error!(why, "the log writer has failed");
    if let Some(on_failed) = on_failed {
        on_failed(why);
    }
}

/// Closes a directory whose writer is gone.
fn finish(queue: &Queue, path: &Path, close: CloseReply) {
    for command in queue.close() {
        command.refuse(Error::DirectoryClosed { path: path.to_owned() });
    }
    (close.reply)(close.outcome);
}

#[cfg(test)]
mod tests;
