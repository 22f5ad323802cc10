//! A writer, the only one that changes its share of a directory's logs: runs commands in order,
//! combines appends to a log into one write, and maintains the checkpoints of its logs. It blocks
//! only on the disk; the periodic work is in `writer/upkeep.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use protocol::ids::{Offset, TopicPartition};

use self::cleaners::Cleaners;
use self::standby::WriterStandby;
use self::sync_requests::SyncRequest;
use self::sync_timers::{RunningTimers, SyncTimers};
use self::truncations::PendingTruncation;
use self::upkeep::Upkeep;
use crate::background::{Background, Job, JobOutcome};
use crate::checkpoints::{NamedCheckpoint, SharedCheckpoints};
use crate::command::{CommandGroup, WriterCommand};
use crate::disk::DiskLock;
use crate::error::Error;
use crate::lease::{Lease, LogReply};
use crate::log_id::LogId;
use crate::open_files::Files;
use crate::partition_log::{LogCheckpoint, PartitionLog, Stop, successor};
use crate::pending_write::PendingWrite;

mod appends;
pub(crate) mod assignment;
mod cleaners;
mod directories;
pub(crate) mod lifecycle;
mod repairs;
mod standby;
mod swaps;
mod sync_requests;
pub(crate) mod sync_timers;
mod truncations;
mod upkeep;

/// Suffix of a directory that is being deleted: `t-0.7-delete`.
pub(crate) const DELETE_SUFFIX: &str = "-delete";

pub(crate) struct LogWriter {
    /// Its position among the directory's writers. The first one also does the work that belongs
    /// to no log.
    index: usize,
    pub(crate) path: PathBuf,
    pub(crate) files: Files,
    /// By slot; each lease holds its log's slot.
    logs: Vec<Option<PartitionLog>>,
    free_slots: Vec<usize>,
    slots: BTreeMap<TopicPartition, usize>,
    /// Logs whose directories are missing, with a lower bound of where each ended.
    missing: BTreeMap<TopicPartition, Offset>,
    /// Slots of logs with staged appends, in the order of their first one.
    dirty: Vec<usize>,
    /// Slots of logs whose staged appends were handed to the copy thread instead.
    copying: BTreeMap<usize, Arc<PendingWrite>>,
    /// Whether to write the checkpoints at the end of the group: a log was truncated or removed.
    checkpoints_due: bool,
    /// Whether the last attempt failed.
    checkpoints_owed: bool,
    /// Replies that wait for them.
    unconfirmed: Vec<Confirmation>,
    /// Removed logs that the checkpoints on disk may still name. Those are rewritten before a log
    /// of the same name is created, or else once no more creations and deletions are queued.
    removed: BTreeSet<TopicPartition>,
    /// Directories of deleted logs. They are removed only after the checkpoints no longer name
    /// these logs: until then they prove to the next start that the logs were not lost. Each with
    /// its log's `file.delete.delay.ms`.
    deleted: Vec<(PathBuf, i64)>,
    upkeep: Upkeep,
    sync_timers: SyncTimers,
    /// Whether the lock file must still record the node's registration. That waits until the node
    /// has registered and every log is open.
    must_record_registration: bool,
    /// Commands that wait for the recovery of their log, by slot.
    waiting: BTreeMap<usize, Vec<WriterCommand>>,
    /// Commands to logs in which a background thread is replacing segments, by slot.
    swapping: BTreeMap<usize, Vec<WriterCommand>>,
    /// Truncations that wait for the checkpoints, by slot.
    truncations: BTreeMap<usize, PendingTruncation>,
    standby: WriterStandby,
    /// Callers that wait for a running sync, by slot.
    sync_requests: BTreeMap<usize, Vec<SyncRequest>>,
    /// A close that waits for recoveries.
    closing: Option<CloseRequest>,
    pub(crate) background: Background,
    /// The last field, so that the directory stays locked until the background threads have ended.
    shared: Arc<SharedState>,
}

/// The state that the writers of a directory share. No append needs any of it.
struct SharedState {
    /// The last number given to a lease or to a deleted log's directory.
    last_number: AtomicU64,
    checkpoints: Arc<SharedCheckpoints>,
    checkpoint_interval_ms: i64,
    cleaners: Mutex<Cleaners>,
    broker_epoch: Arc<AtomicI64>,
    /// How many writers must still update their checkpoints before the lock file may record the
    /// node's registration.
    unregistered_writers: AtomicUsize,
    lock: DiskLock,
}

/// Sends a reply once what it reports is durable, or cannot be made so.
type Confirmation = Box<dyn FnOnce(Result<(), Error>) + Send>;

/// A request to close the directory, which is completed once all its writers have ended.
pub(crate) struct CloseRequest {
    pub(crate) clean: bool,
    pub(crate) reply: LogReply<()>,
}

impl LogWriter {
    /// A writer without logs.
    fn new(
        index: usize,
        path: PathBuf,
        files: Files,
        timers: Arc<RunningTimers>,
        background: Background,
        shared: Arc<SharedState>,
    ) -> Self {
        Self {
            index,
            path,
            files,
            logs: Vec::new(),
            free_slots: Vec::new(),
            slots: BTreeMap::new(),
            missing: BTreeMap::new(),
            dirty: Vec::new(),
            copying: BTreeMap::new(),
            checkpoints_due: false,
            checkpoints_owed: false,
            unconfirmed: Vec::new(),
            removed: BTreeSet::new(),
            deleted: Vec::new(),
            upkeep: Upkeep::default(),
            sync_timers: SyncTimers::new(timers),
            must_record_registration: false,
            waiting: BTreeMap::new(),
            swapping: BTreeMap::new(),
            truncations: BTreeMap::new(),
            standby: WriterStandby::default(),
            sync_requests: BTreeMap::new(),
            closing: None,
            background,
            shared,
        }
    }

    /// Runs a group of commands. Consecutive appends to a log are written together. Returns `Some`
    /// if the writer was closed; the remaining commands were then refused.
    pub(crate) fn run(&mut self, group: CommandGroup) -> Option<CloseRequest> {
        let mut commands = group.commands.into_iter();
        while let Some(command) = commands.next() {
            if let WriterCommand::Close { clean, reply } = command {
                self.closing = Some(CloseRequest { clean, reply });
            } else if self.closing.is_some() && !matches!(command, WriterCommand::Done(_)) {
                command.refuse(self.is_closed());
            } else {
                self.run_one(command);
            }
            // A clean stop includes the logs that are being recovered.
            if let Some(close) =
                self.closing.take_if(|close| !close.clean || self.waiting.is_empty())
            {
                self.refuse_waiting();
                for command in commands {
                    command.refuse(self.is_closed());
                }
                self.checkpoints_due |= !self.removed.is_empty();
                self.write_staged();
                self.flush();
                return Some(close);
            }
        }
        if !group.has_more_directories {
            standby::run_takeovers(self);
        }
        self.checkpoints_due |= !group.has_more_directories && !self.removed.is_empty();
        self.flush();
        None
    }

    #[cfg(test)]
    pub(crate) fn log(&mut self, slot: usize) -> &mut PartitionLog {
        self.logs[slot].as_mut().expect("the slot of a log")
    }

    /// A number that no other lease or deleted directory has.
    fn next_number(&self) -> u64 {
        self.shared.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn is_closed(&self) -> Error {
        Error::DirectoryClosed { path: self.path.clone() }
    }

    /// Refuses every command that still waits when the directory closes.
    fn refuse_waiting(&mut self) {
        use std::mem::take;
        let closed = self.is_closed();
        let waiting = take(&mut self.waiting).into_iter().chain(take(&mut self.swapping));
        for command in waiting.flat_map(|(_, commands)| commands) {
            command.refuse(closed.clone());
        }
        self.standby.refuse_leases(&closed);
        let syncs = take(&mut self.sync_requests).into_values().flatten();
        for request in syncs {
            (request.reply)(Err(closed.clone()));
        }
    }

    fn run_one(&mut self, command: WriterCommand) {
        standby::before_command(self, &command);
        if let Some(slot) = self.slot_in_recovery(&command) {
            self.waiting.entry(slot).or_default().push(command);
            return;
        }
        let command = self.after_swap(command);
        if let Some(command) = command.and_then(|command| self.after_checkpoints(command)) {
            self.run_now(command);
        }
    }

    #[expect(clippy::too_many_lines, reason = "one flat match over all commands")]
    fn run_now(&mut self, command: WriterCommand) {
        match command {
            WriterCommand::Append { lease, append, reply } => {
                self.on_append(&lease, append, reply)
            }
            WriterCommand::Lease(lease) => {
                self.write_staged();
                self.flush();
                if let Some(lease) = standby::intercept_lease(self, *lease) {
                    self.grant(lease, |_| Ok(()));
                }
            }
            WriterCommand::Configure { lease, config, reply } => {
                self.change(&lease, reply, |log| {
                    log.config = config;
                    Ok(())
                });
            }
            WriterCommand::Settle { lease, reply } => self.change(&lease, reply, |_| Ok(())),
            WriterCommand::Truncate { lease, to, follows, reply } => {
                reply(self.remove_records(&lease, |log| log.truncate(to, follows)));
            }
            WriterCommand::Reset { lease, start, follows, reply } => {
                reply(self.remove_records(&lease, |log| log.reset(start, follows)));
            }
            WriterCommand::Replace { lease, successor, to, reply } => {
                reply(self.remove_records(&lease, |log| successor::replace(log, &successor, to)));
            }
            WriterCommand::DropDamaged { lease, from, reply } => {
                reply(self.drop_damaged(&lease, from))
            }
            WriterCommand::Repair { lease, plan, reply } => {
                repairs::begin(self, lease, *plan, reply)
            }
            WriterCommand::SetLogStart { lease, start, kept_until, reply } => {
                self.on_log_start(&lease, start, kept_until, reply);
            }
            WriterCommand::StartLeaderEpoch { lease, epoch, reply } => {
                self.change(&lease, reply, |log| log.start_leader_epoch(epoch));
            }
            WriterCommand::List { has_topic, reply } => reply(Ok(self.logs_of(has_topic))),
            WriterCommand::Delete { id, reply } => {
                self.write_staged();
                reply(self.delete(&id));
            }
            WriterCommand::SetAside { id, now, reply } => {
                self.write_staged();
                reply(self.set_aside(&id, now));
            }
            WriterCommand::DeleteMoved { id, now, reply } => {
                self.write_staged();
                reply(self.delete_moved(&id, now));
            }
            WriterCommand::Done(outcome) => self.on_done(outcome),
            WriterCommand::Sync { id, end, reply } => self.on_sync(&id, end, reply),
            WriterCommand::DisposeOfOldLog(id, fate) => {
                standby::dispose_of_old_log(self, id, fate)
            }
            WriterCommand::SyncDue(delay) => self.on_sync_due(delay),
            WriterCommand::MeasureSpace => self.on_measure_space(),
            WriterCommand::Clean { cleaning, reply } => {
                self.write_staged();
                self.flush();
                self.on_clean(&cleaning, reply);
            }
            WriterCommand::Tick { now, cleanup, reply } => {
                self.flush();
                standby::on_tick(self);
                reply(self.on_tick(now, cleanup));
            }
            WriterCommand::Close { reply, .. } => reply(Err(self.is_closed())),
        }
    }

    /// The logs of some topics, including those that are missing or still being seeded.
    fn logs_of(&self, has_topic: fn(&str) -> bool) -> Vec<LogId> {
        let logs = self.list().chain(self.standby.logs_being_seeded().cloned());
        logs.filter(|log| has_topic(&log.topic)).collect()
    }

    /// The slot of the command's log, if that log is being recovered.
    fn slot_in_recovery(&self, command: &WriterCommand) -> Option<usize> {
        if self.waiting.is_empty() {
            return None;
        }
        let slot = self.slots.get(&command.directory()?.key())?;
        self.waiting.contains_key(slot).then_some(*slot)
    }

    /// Runs a slow job, on a background thread if there is one.
    fn start(&mut self, job: Job) {
        if let Some(outcome) = self.background.run(job, &self.files) {
            self.on_done(outcome);
        }
    }

    fn on_done(&mut self, outcome: JobOutcome) {
        match outcome {
            JobOutcome::Copied(slot, write) => self.on_copied(slot, &write),
            JobOutcome::Synced(synced) => {
                let slot = synced.slot;
                if let Some(log) = self.logs.get_mut(slot).and_then(Option::as_mut) {
                    log.on_synced(synced);
                    self.sync_timers.watch(slot, log);
                }
                self.continue_syncs(slot);
            }
            JobOutcome::Recovered(outcome) => {
                let slot = outcome.slot;
                let waiting = self.waiting.remove(&slot).unwrap_or_default();
                let log = self.logs[slot].as_mut().expect("a log in recovery keeps its slot");
                let recovered = log.on_recovered(*outcome);
                for command in waiting {
                    match (&recovered, command) {
                        // Another recovery would fail too.
                        (Err(error), lease @ WriterCommand::Lease(_)) => {
                            lease.refuse(error.clone())
                        }
                        (_, command) => self.run_one(command),
                    }
                }
            }
            JobOutcome::Compacted(outcome) => self.on_compacted(*outcome),
            JobOutcome::CleanerFree => self.compact(),
            JobOutcome::Seeded(outcome) => standby::on_seeded(self, *outcome),
            JobOutcome::RepairPrepared(job, step) => repairs::on_step_prepared(self, job, step),
            JobOutcome::Abandoned(directory) => self.start(Job::RemoveDirectory(directory)),
            JobOutcome::Swapped(slot) => self.on_swapped(slot),
            JobOutcome::Panicked(panic) => std::panic::resume_unwind(panic),
        }
    }

    /// Changes a log after writing its staged appends.
    fn change<T>(
        &mut self,
        lease: &Lease,
        reply: LogReply<T>,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, Error>,
    ) {
        let outcome = leased_log(&mut self.logs, lease).and_then(|log| {
            // If the write fails, the log closes and `change` returns the error.
            let _ = log.flush();
            change(log)
        });
        self.sync_sealed(lease.slot);
        reply(outcome);
    }

    /// Writes the staged appends, except those of the copy thread, runs the truncations that wait,
    /// and writes the checkpoints if they are due.
    pub(crate) fn flush(&mut self) {
        self.write_dirty();
        self.run_truncations();
        // What could not be written earlier is due again with the next reply that needs it.
        let is_owed = self.checkpoints_owed && !self.unconfirmed.is_empty();
        let written = if std::mem::take(&mut self.checkpoints_due) || is_owed {
            self.write_checkpoints()
        } else {
            Ok(())
        };
        if let Err(error) = &written {
            self.checkpoints_owed = true;
            tracing::error!(path = %self.path.display(), %error, "checkpoints not written");
        }
        for confirm in self.unconfirmed.drain(..) {
            confirm(written.clone());
        }
    }

    fn sync_sealed(&mut self, slot: usize) {
        let Some(log) = self.logs.get_mut(slot).and_then(Option::as_mut) else { return };
        self.sync_timers.watch(slot, log);
        if let Some(job) = log.sync_job(slot) {
            self.start(Job::Sync(job));
        }
    }

    /// The checkpoint of every log, by name.
    fn current_checkpoints(&self) -> Vec<NamedCheckpoint<'_>> {
        let mut checkpoints = log_checkpoints(&self.slots, &self.logs, &self.truncations);
        checkpoints.extend(self.missing.iter().map(|(name, end)| (name, missing(*end))));
        checkpoints.sort_unstable_by_key(|(name, _)| *name);
        checkpoints
    }

    /// Makes the current checkpoints of this writer's logs part of the next write of the files.
    fn publish_checkpoints(&self) {
        self.shared.checkpoints.publish(self.index, &self.current_checkpoints());
    }

    fn write_checkpoints(&mut self) -> Result<(), Error> {
        self.publish_checkpoints();
        self.shared.checkpoints.write(&self.files.disk)?;
        self.checkpoints_owed = false;
        self.removed.clear();
        for (directory, delay_ms) in std::mem::take(&mut self.deleted) {
            self.remove_later(Job::RemoveDirectory(directory), delay_ms);
        }
        Ok(())
    }
}

/// The checkpoint of every log.
fn log_checkpoints<'a>(
    slots: &'a BTreeMap<TopicPartition, usize>,
    logs: &[Option<PartitionLog>],
    truncations: &BTreeMap<usize, PendingTruncation>,
) -> Vec<NamedCheckpoint<'a>> {
    let checkpoints = slots.iter().map(|(name, slot)| {
        let log = logs[*slot].as_ref().expect("a named slot holds a log");
        let checkpoint = log.checkpoint();
        match truncations.get(slot) {
            Some(truncation) => (name, checkpoint.lowered_to(truncation.end)),
            None => (name, checkpoint),
        }
    });
    checkpoints.collect()
}

/// The checkpoint of a log whose directory is missing.
fn missing(log_end: Offset) -> LogCheckpoint {
    LogCheckpoint {
        recovery_point: None,
        log_start: None,
        high_watermark: None,
        lost_end: Some(log_end),
        stop: Stop::Unclean,
    }
}

/// The log of a lease, if the lease is current.
fn leased_log<'a>(
    logs: &'a mut [Option<PartitionLog>],
    lease: &Lease,
) -> Result<&'a mut PartitionLog, Error> {
    let log = logs.get_mut(lease.slot).and_then(Option::as_mut);
    log.filter(|log| log.view.incarnation() == lease.incarnation && !log.view.is_deleted())
        .ok_or_else(|| lease.view.stale(lease.incarnation))
}
