//! The handle through which clients reach the writers of a log directory. It queues each command
//! for the writer of its log (see `writer/assignment.rs`), but never changes a log itself.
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

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, LeaderEpoch, Offset, TimestampMs, TopicPartition};

use crate::background::JobOutcome;
use crate::cleaning::Cleaning;
use crate::command::{LeaseRequest, WriterCommand};
use crate::config::{CleanupConfig, LogConfig};
use crate::disk::Disk;
use crate::disk_space::DiskSpace;
use crate::error::Error;
use crate::lease::{Appended, Follows, Lease, LogAppend, LogReply, Truncated};
use crate::log_id::LogId;
use crate::open_files::OpenFiles;
use crate::partition_log::repair::RepairPlan;
use crate::partition_log::successor::{Successor, WholeSuccessor};
use crate::read_view::ReadView;
use crate::set_aside::registry::SetAsideFiles;
use crate::writer::assignment::writer_of;
use crate::writer::sync_timers::RunningTimers;

mod open;
mod standby;
mod writers;

pub use crate::writer::sync_timers::StartSyncTimer;
pub use open::holds_logs;

/// Default limit of open files.
const OPEN_FILES: usize = 10_000;
/// How often the checkpoints are written (`replica.high.watermark.checkpoint.interval.ms`).
const CHECKPOINT_INTERVAL_MS: i64 = 5_000;

/// Where commands run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// On a thread for each writer.
    Thread,
    /// On the caller's thread in [`LogDir::run_pending`], for simulations.
    Inline,
}

/// How a log directory is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseMode {
    /// Syncs every log and writes the clean-shutdown file.
    Clean,
    /// Writes no clean-shutdown file, so the next start recovers the logs.
    Unclean,
}

/// Called with the reason when a writer has failed.
pub type OnFailed = Arc<dyn Fn(&str) + Send + Sync>;

/// Options for opening a directory.
#[derive(Clone)]
pub struct LogDirOptions {
    /// Where commands run.
    pub driver: Driver,
    /// How many writers share the logs; 0 counts as 1.
    pub writers: usize,
    /// The process's open files, shared by all its directories.
    pub open_files: Arc<OpenFiles>,
    /// Settings for recovering logs, until a lease provides theirs.
    pub config: LogConfig,
    /// How often [`LogDir::tick`] writes the checkpoints.
    pub checkpoint_interval_ms: i64,
    /// Called with the message when a writer has panicked. The directory is then closed, and its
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
            writers: 1,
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
/// Commands are queued, and their replies are called on a writer's thread. Commands for one lease
/// run in order; creating and deleting logs is ordered separately. Commands for different logs may
/// run at the same time, unless one log is the staging log of the other. Dropping the last handle
/// is a [crash](LogDir::crash).
#[derive(Clone)]
pub struct LogDir {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Disk,
    path: PathBuf,
    broker_epoch: Arc<AtomicI64>,
    previous_broker_epoch: Option<BrokerEpoch>,
    was_killed: bool,
    found: Vec<LogId>,
    missing: Vec<TopicPartition>,
    /// The positions in `found` of the logs that lost records, or may have.
    incomplete: Vec<usize>,
    /// The positions in `found` of the logs that had a torn tail.
    torn: Vec<usize>,
    set_aside: Arc<SetAsideFiles>,
    space: Arc<DiskSpace>,
    on_queued: Option<Arc<dyn Fn() + Send + Sync>>,
    timers: Arc<RunningTimers>,
    writers: writers::Writers,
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
        self.push_to_all(|| WriterCommand::MeasureSpace);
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
        had_power && found.is_ok_and(|index| self.shared.incomplete.binary_search(&index).is_err())
    }

    /// Whether any log lost records that the kind of the last stop does not explain.
    #[must_use]
    pub fn lost_records(&self) -> bool {
        !self.shared.missing.is_empty() || !self.shared.incomplete.is_empty()
    }

    /// The logs in [`Self::found`] that lost no records, except what the kind of the last stop
    /// explains. A log with a torn tail is not among them: if both the length and the content of a
    /// committed last batch are damaged, it looks the same.
    pub fn found_whole(&self) -> impl Iterator<Item = &LogId> {
        let Shared { found, incomplete, torn, .. } = &*self.shared;
        let whole = found.iter().enumerate().filter(|(position, _)| {
            incomplete.binary_search(position).is_err() && torn.binary_search(position).is_err()
        });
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
    pub fn lease(&self, id: LogId, config: LogConfig, reply: LogReply<Lease>) {
        let writer = self.writer_of(&id);
        self.push(writer, WriterCommand::Lease(Box::new(LeaseRequest::new(id, config, reply))));
    }

    /// Makes a log durable at least up to `end`, in the background. Replies with the offset below
    /// which it is durable; that is lower only if the log ends below `end`.
    pub fn sync(&self, id: LogId, end: Offset, reply: LogReply<Offset>) {
        self.push(self.writer_of(&id), WriterCommand::Sync { id, end, reply });
    }

    /// Applies new settings, from the next append on.
    pub fn configure(&self, lease: &Lease, config: LogConfig, reply: LogReply<()>) {
        self.push_for(lease, WriterCommand::Configure { lease: lease.clone(), config, reply });
    }

    /// Replies once the earlier commands of this lease have run.
    pub fn settle(&self, lease: &Lease, reply: LogReply<()>) {
        self.push_for(lease, WriterCommand::Settle { lease: lease.clone(), reply });
    }

    /// Appends batches.
    pub fn append(&self, lease: &Lease, append: LogAppend, reply: LogReply<Appended>) {
        self.push_for(lease, WriterCommand::Append { lease: lease.clone(), append, reply });
    }

    /// Truncates the log to `to`, or lower if that is inside a batch. A log that ends at or below
    /// `to` keeps all its batches.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] if `to` is below the log's start: reset the log instead.
    pub fn truncate(
        &self,
        lease: &Lease,
        to: Offset,
        follows: Follows,
        reply: LogReply<Truncated>,
    ) {
        self.push_for(lease, WriterCommand::Truncate { lease: lease.clone(), to, follows, reply });
    }

    /// Empties the log, which then starts (and ends) at `start`. A follower's log notes what it
    /// lacks until then, see [`ReadView::loss`].
    pub fn reset(
        &self,
        lease: &Lease,
        start: Offset,
        follows: Follows,
        reply: LogReply<Truncated>,
    ) {
        self.push_for(lease, WriterCommand::Reset { lease: lease.clone(), start, follows, reply });
    }

    /// Begins a successor of the log behind `view`, which starts at `start`. May block.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if the disk has no space to spare; or the log is gone.
    pub fn begin_successor(
        &self,
        view: &ReadView,
        config: LogConfig,
        start: Offset,
    ) -> Result<Successor, Error> {
        // A successor must not keep the directory open.
        let queue = Arc::downgrade(&self.shared.writers.queues()[self.writer_of(view.id())]);
        let on_queued = self.shared.on_queued.clone();
        let discard = move |directory: PathBuf| {
            let command = WriterCommand::Done(JobOutcome::Abandoned(directory));
            let is_queued = queue.upgrade().is_some_and(|queue| queue.push(command).is_ok());
            if is_queued && let Some(on_queued) = &on_queued {
                on_queued();
            }
        };
        Successor::create(view, config, start, Box::new(discard))
    }

    /// Puts a successor in the place of the log, durably. The log's records from `to` on count as
    /// truncated, and the high watermark falls to that offset.
    pub fn replace(
        &self,
        lease: &Lease,
        successor: WholeSuccessor,
        to: Offset,
        reply: LogReply<Truncated>,
    ) {
        self.push_for(
            lease,
            WriterCommand::Replace { lease: lease.clone(), successor, to, reply },
        );
    }

    /// Removes everything from [`ReadView::repair_start`] on from a
    /// follower's log, and sets its damaged files aside. The caller has made sure that the leader
    /// can supply everything from `from` on. The log reports a loss until it has that again.
    ///
    /// # Errors
    /// [`Error::Contended`] if the damage is gone, or more has turned up below `from`.
    pub fn drop_damaged(&self, lease: &Lease, from: Offset, reply: LogReply<Truncated>) {
        self.push_for(lease, WriterCommand::DropDamaged { lease: lease.clone(), from, reply });
    }

    /// Carries out a plan for the log's damage, in the background. The segments that it replaces
    /// are set aside. The offsets in [`RepairPlan::lost`] are given up, so get an operator's
    /// consent.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the plan would lose a transaction's marker.
    /// [`Error::Contended`] or [`Error::OtherEnd`] if the log has changed too much since the plan.
    pub fn repair(&self, lease: &Lease, plan: RepairPlan, reply: LogReply<()>) {
        let plan = Box::new(plan);
        self.push_for(lease, WriterCommand::Repair { lease: lease.clone(), plan, reply });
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
    pub fn set_log_start(&self, lease: &Lease, start: Offset, reply: LogReply<Offset>) {
        self.set_log_start_keeping(lease, start, None, reply);
    }

    /// Like [`LogDir::set_log_start`], but with `kept_until`, the deleted records stay in
    /// `.delayed.log` files until that wall time.
    ///
    /// # Errors
    /// Also if the files cannot be made. The log then keeps its start.
    pub fn set_log_start_keeping(
        &self,
        lease: &Lease,
        start: Offset,
        kept_until: Option<TimestampMs>,
        reply: LogReply<Offset>,
    ) {
        let command =
            WriterCommand::SetLogStart { lease: lease.clone(), start, kept_until, reply };
        self.push_for(lease, command);
    }

    /// Starts leader epoch `epoch` at the log's end. A new leader does this first, except on a
    /// mirror that is not stopped, whose epochs come only from its batches.
    pub fn start_leader_epoch(&self, lease: &Lease, epoch: LeaderEpoch, reply: LogReply<()>) {
        self.push_for(
            lease,
            WriterCommand::StartLeaderEpoch { lease: lease.clone(), epoch, reply },
        );
    }

    /// Lists the logs of some topics, after the leases that were requested so far. That includes
    /// logs that are being seeded, and [missing](Self::missing) ones, which have the zero id.
    pub fn list(&self, has_topic: fn(&str) -> bool, reply: LogReply<Vec<LogId>>) {
        self.request_from_all(
            |reply| WriterCommand::List { has_topic, reply },
            move |lists: Result<Vec<Vec<LogId>>, Error>| reply(lists.map(|lists| lists.concat())),
        );
    }

    /// Deletes a log and its files; its leases become stale. Succeeds even if the log does not
    /// exist or belongs to another topic id; the zero id matches any log of the name.
    pub fn delete(&self, id: LogId, reply: LogReply<()>) {
        self.push(self.writer_of(&id), WriterCommand::Delete { id, reply });
    }

    /// Like [`LogDir::delete`], for a replica that has moved to another node. The files that the
    /// log has set aside have not moved with it, so they stay, in the directory of a stray.
    pub fn delete_moved(&self, id: LogId, now: TimestampMs, reply: LogReply<()>) {
        self.push(self.writer_of(&id), WriterCommand::DeleteMoved { id, now, reply });
    }

    /// Renames the directory of a log that the cluster does not know, so that it is not served and
    /// a new log can have its name. It is removed after a month. Succeeds even if the log does not
    /// exist or belongs to another topic id.
    pub fn set_aside(&self, id: LogId, now: TimestampMs, reply: LogReply<()>) {
        self.push(self.writer_of(&id), WriterCommand::SetAside { id, now, reply });
    }

    /// Runs the periodic work due at `now`: retention, compaction, checkpoints, removal of files,
    /// expiry of producers. Nothing happens more often than this is called.
    pub fn tick(&self, now: TimestampMs, cleanup: CleanupConfig, reply: LogReply<()>) {
        self.request_from_all(
            |reply| WriterCommand::Tick { now, cleanup, reply },
            move |all| reply(all.map(drop)),
        );
    }

    /// Runs retention or compaction on a log now. Replies whether that is complete; if not, the
    /// log was not ready or needs another pass, and the caller repeats the request.
    pub fn clean(&self, cleaning: Cleaning, reply: LogReply<bool>) {
        let writer = self.writer_of(&cleaning.id);
        self.push(writer, WriterCommand::Clean { cleaning: Box::new(cleaning), reply });
    }

    /// Reports that the timer started with `delay` has expired, see [`StartSyncTimer`].
    pub fn sync_due(&self, delay: Duration) {
        self.shared.timers.on_expired(delay);
        self.push_to_all(|| WriterCommand::SyncDue(delay));
    }

    /// Stops the writers after the commands queued so far; later ones fail with
    /// [`Error::DirectoryClosed`]. A clean stop syncs every log and writes the clean-shutdown
    /// file, so that the next start has nothing to recover. Once the reply arrives, the directory
    /// may be reopened.
    pub fn close(&self, mode: CloseMode, reply: LogReply<()>) {
        let clean = mode == CloseMode::Clean;
        self.shared.disk.skip_delays();
        self.request_from_all(
            |reply| WriterCommand::Close { clean, reply },
            move |all| reply(all.map(drop)),
        );
    }

    /// Stops like a killed process: drops the queue without replying, closes the files unsynced,
    /// writes no clean-shutdown file. Waits for writes in progress; then the directory may be
    /// reopened.
    pub fn crash(&self) {
        self.shared.writers.crash(&self.shared.disk);
    }

    /// With [`Driver::Inline`], runs everything queued on this thread and returns whether there
    /// was anything. Does nothing with [`Driver::Thread`], or when called from a reply.
    pub fn run_pending(&self) -> bool {
        self.shared.writers.run_pending()
    }

    fn writer_count(&self) -> usize {
        self.shared.writers.queues().len()
    }

    fn writer_of(&self, id: &LogId) -> usize {
        writer_of(&id.topic, id.partition, self.writer_count())
    }

    fn push_for(&self, lease: &Lease, command: WriterCommand) {
        self.push(self.writer_of(&lease.id), command);
    }

    fn push_to_all(&self, command: impl Fn() -> WriterCommand) {
        for writer in 0..self.writer_count() {
            self.push(writer, command());
        }
    }

    /// Queues a command for every writer. When the last one has replied, `reply` gets all results,
    /// or one of the errors.
    fn request_from_all<T: Send + 'static>(
        &self,
        command: impl Fn(LogReply<T>) -> WriterCommand,
        reply: impl FnOnce(Result<Vec<T>, Error>) + Send + 'static,
    ) {
        let count = self.writer_count();
        let pending = Arc::new(Mutex::new((Vec::<Result<T, Error>>::new(), Some(reply))));
        self.push_to_all(|| {
            let pending = Arc::clone(&pending);
            command(Box::new(move |result: Result<T, Error>| {
                let mut pending = pending.lock();
                pending.0.push(result);
                if pending.0.len() < count {
                    return;
                }
                let results = std::mem::take(&mut pending.0);
                let reply = pending.1.take();
                drop(pending);
                reply.expect("only the last writer replies")(results.into_iter().collect());
            }))
        });
    }

    fn push(&self, writer: usize, command: WriterCommand) {
        match self.shared.writers.queues()[writer].push(command) {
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

impl Drop for Shared {
    fn drop(&mut self) {
        self.writers.crash(&self.disk);
    }
}

#[cfg(test)]
mod tests;
