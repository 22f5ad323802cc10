//! The commands that clients of a log directory send to its writers, and the queue that orders
//! those of one writer.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use crate::background::Outcome;
use crate::cleaning::Cleaning;
use crate::config::{CleanupConfig, LogConfig};
use crate::error::Error;
use crate::lease::{Append, Appended, Follows, Lease, Reply, Truncated};
use crate::log_id::LogId;
use crate::partition_log::repair::RepairPlan;
use crate::standby::{Lineage, OldLogFate};

/// The arguments of [`Command::Lease`].
pub(crate) struct LeaseRequest {
    pub(crate) id: LogId,
    pub(crate) config: LogConfig,
    pub(crate) lineage: Lineage,
    pub(crate) reply: Reply<Lease>,
}

pub(crate) enum Command {
    /// Create or open a log, and end its older leases.
    Lease(Box<LeaseRequest>),
    /// Apply new settings.
    Configure { lease: Lease, config: LogConfig, reply: Reply<()> },
    /// Reply once the earlier commands have run.
    Settle { lease: Lease, reply: Reply<()> },
    /// Append batches.
    Append { lease: Lease, append: Append, reply: Reply<Appended> },
    /// Truncate the log.
    Truncate { lease: Lease, to: Offset, follows: Follows, reply: Reply<Truncated> },
    /// Empty the log and restart it at an offset.
    Reset { lease: Lease, start: Offset, follows: Follows, reply: Reply<Truncated> },
    /// Remove a follower's damaged segments and those after them, to copy them again.
    DropDamaged { lease: Lease, from: Offset, reply: Reply<Truncated> },
    /// Replace a log's damaged batches.
    Repair { lease: Lease, plan: Box<RepairPlan>, reply: Reply<()> },
    /// Raise the log's start.
    SetLogStart { lease: Lease, start: Offset, reply: Reply<Offset> },
    /// Start a new leader epoch at the log's end.
    StartLeaderEpoch { lease: Lease, epoch: LeaderEpoch, reply: Reply<()> },
    /// List the logs of some topics.
    List { has_topic: fn(&str) -> bool, reply: Reply<Vec<LogId>> },
    /// Remove a log and its files.
    Delete { id: LogId, reply: Reply<()> },
    /// Rename a log's directory, so that it is kept but not opened.
    SetAside { id: LogId, now: TimestampMs, reply: Reply<()> },
    /// Remove or set aside the log that this one has replaced.
    DisposeOfOldLog(LogId, OldLogFate),
    /// Process the outcome of a background job.
    Done(Outcome),
    /// Make a log durable up to its current end.
    Sync { id: LogId, end: Offset, reply: Reply<Offset> },
    /// Sync the logs with this `flush.ms`.
    SyncDue(Duration),
    /// Measure the disk's free space.
    MeasureSpace,
    /// Run the periodic work due at `now`: retention, compaction, checkpoints, removals, expiry.
    Tick { now: TimestampMs, cleanup: CleanupConfig, reply: Reply<()> },
    /// Run retention or compaction on one log, whether or not it is due.
    Clean { cleaning: Box<Cleaning>, reply: Reply<bool> },
    /// Stop; a clean stop leaves nothing to recover.
    Close { clean: bool, reply: Reply<()> },
}

/// Logs created or deleted before the commands queued meanwhile get their turn.
const DIRECTORIES_AT_ONCE: usize = 8;

/// Commands in order, except that creating and deleting logs yields to all others: a topic with
/// thousands of partitions must not delay writes to other topics. Each group ends with a few of
/// these directory commands, in their own order. Unbounded: callers hold permits for what they
/// queue.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    filled: Condvar,
}

#[derive(Default)]
struct QueueState {
    commands: VecDeque<Command>,
    directories: VecDeque<Command>,
    closed: bool,
}

/// The commands that the writer runs next.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) commands: VecDeque<Command>,
    /// Whether more logs wait to be created or deleted.
    pub(crate) has_more_directories: bool,
}

impl QueueState {
    fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.directories.is_empty()
    }

    fn push(&mut self, command: Command) {
        match command {
            Command::Lease(_) | Command::List { .. } | Command::Delete { .. } => {
                self.directories.push_back(command)
            }
            Command::Close { .. } => {
                // Run pending deletions before the close; logs that do not exist yet are not
                // needed.
                let is_removal = |command: &Command| matches!(command, Command::Delete { .. });
                let (removals, leases) = self.directories.drain(..).partition(is_removal);
                self.commands.extend::<VecDeque<_>>(removals);
                self.directories = leases;
                self.commands.push_back(command);
            }
            Command::Configure { .. }
            | Command::Settle { .. }
            | Command::Append { .. }
            | Command::Truncate { .. }
            | Command::Reset { .. }
            | Command::DropDamaged { .. }
            | Command::Repair { .. }
            | Command::SetLogStart { .. }
            | Command::StartLeaderEpoch { .. }
            | Command::SetAside { .. }
            | Command::Done(_)
            | Command::SyncDue(_)
            | Command::DisposeOfOldLog(..)
            | Command::MeasureSpace
            | Command::Sync { .. }
            | Command::Clean { .. }
            | Command::Tick { .. } => self.commands.push_back(command),
        }
    }

    fn take_group(&mut self) -> Group {
        let mut commands = std::mem::take(&mut self.commands);
        let count = DIRECTORIES_AT_ONCE.min(self.directories.len());
        commands.extend(self.directories.drain(..count));
        Group { commands, has_more_directories: !self.directories.is_empty() }
    }
}

impl Queue {
    /// Adds a command; returns it if the queue is closed.
    pub(crate) fn push(&self, command: Command) -> Result<(), Box<Command>> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Box::new(command));
        }
        state.push(command);
        drop(state);
        self.filled.notify_one();
        Ok(())
    }

    /// Takes the next group, waiting for the first command. `None` once the queue is closed.
    pub(crate) fn take_next(&self) -> Option<Group> {
        let mut state = self.state.lock();
        while state.is_empty() && !state.closed {
            self.filled.wait(&mut state);
        }
        if state.closed { None } else { Some(state.take_group()) }
    }

    /// Takes the next group, which may be empty, without waiting.
    pub(crate) fn take_ready(&self) -> Group {
        self.state.lock().take_group()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Closes the queue and returns the commands still in it.
    pub(crate) fn close(&self) -> VecDeque<Command> {
        let mut state = self.state.lock();
        state.closed = true;
        let mut remaining = std::mem::take(&mut state.commands);
        remaining.append(&mut state.directories);
        drop(state);
        self.filled.notify_all();
        remaining
    }
}

impl Command {
    /// The log whose directory the command creates, opens, removes or renames.
    pub(crate) fn directory(&self) -> Option<&LogId> {
        match self {
            Command::Lease(lease) => Some(&lease.id),
            Command::Delete { id, .. } | Command::SetAside { id, .. } => Some(id),
            Command::Configure { .. }
            | Command::Settle { .. }
            | Command::Append { .. }
            | Command::Truncate { .. }
            | Command::Reset { .. }
            | Command::DropDamaged { .. }
            | Command::Repair { .. }
            | Command::SetLogStart { .. }
            | Command::StartLeaderEpoch { .. }
            | Command::Done(_)
            | Command::SyncDue(_)
            | Command::DisposeOfOldLog(..)
            | Command::MeasureSpace
            | Command::Sync { .. }
            | Command::Clean { .. }
            | Command::Tick { .. }
            | Command::List { .. }
            | Command::Close { .. } => None,
        }
    }

    /// The lease by which the command changes a log.
    pub(crate) fn lease(&self) -> Option<&Lease> {
        match self {
            Command::Configure { lease, .. }
            | Command::Settle { lease, .. }
            | Command::Append { lease, .. }
            | Command::Truncate { lease, .. }
            | Command::Reset { lease, .. }
            | Command::DropDamaged { lease, .. }
            | Command::Repair { lease, .. }
            | Command::SetLogStart { lease, .. }
            | Command::StartLeaderEpoch { lease, .. } => Some(lease),
            Command::Lease(_)
            | Command::Delete { .. }
            | Command::SetAside { .. }
            | Command::Done(_)
            | Command::SyncDue(_)
            | Command::DisposeOfOldLog(..)
            | Command::MeasureSpace
            | Command::Sync { .. }
            | Command::Clean { .. }
            | Command::Tick { .. }
            | Command::List { .. }
            | Command::Close { .. } => None,
        }
    }

    /// Whether the command removes segments.
    pub(crate) fn removes_segments(&self) -> bool {
        matches!(
            self,
            Command::Truncate { .. }
                | Command::Reset { .. }
                | Command::DropDamaged { .. }
                | Command::SetLogStart { .. }
                | Command::Delete { .. }
                | Command::SetAside { .. }
        )
    }

    /// Replies with `error` instead of running the command.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Command::Lease(lease) => (lease.reply)(Err(error)),
            Command::Append { reply, .. } => reply(Err(error)),
            Command::Truncate { reply, .. }
            | Command::Reset { reply, .. }
            | Command::DropDamaged { reply, .. } => reply(Err(error)),
            Command::List { reply, .. } => reply(Err(error)),
            Command::Clean { reply, .. } => reply(Err(error)),
            Command::SetLogStart { reply, .. } | Command::Sync { reply, .. } => reply(Err(error)),
            Command::Configure { reply, .. }
            | Command::Settle { reply, .. }
            | Command::Repair { reply, .. }
            | Command::StartLeaderEpoch { reply, .. }
            | Command::Delete { reply, .. }
            | Command::SetAside { reply, .. }
            | Command::Tick { reply, .. }
            | Command::Close { reply, .. } => reply(Err(error)),
            Command::Done(_)
            | Command::SyncDue(_)
            | Command::DisposeOfOldLog(..)
            | Command::MeasureSpace => {}
        }
    }
}
