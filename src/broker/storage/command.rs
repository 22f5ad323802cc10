//! The commands that clients of a log directory send to its writers, and the queue that orders
//! those of one writer.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use crate::background::JobOutcome;
use crate::cleaning::Cleaning;
use crate::config::{CleanupConfig, LogConfig};
use crate::error::Error;
use crate::lease::{Appended, Follows, Lease, LogAppend, LogReply, Truncated};
use crate::log_id::LogId;
use crate::partition_log::repair::RepairPlan;
use crate::partition_log::successor::WholeSuccessor;
use crate::standby::{Lineage, OldLogFate};

/// The arguments of [`WriterCommand::Lease`].
pub(crate) struct LeaseRequest {
    pub(crate) id: LogId,
    pub(crate) config: LogConfig,
    pub(crate) lineage: Lineage,
    pub(crate) reply: LogReply<Lease>,
}

impl LeaseRequest {
    /// The request for a log that is related to no other.
    pub(crate) fn new(id: LogId, config: LogConfig, reply: LogReply<Lease>) -> LeaseRequest {
        LeaseRequest { id, config, lineage: Lineage::None, reply }
    }
}

pub(crate) enum WriterCommand {
    /// Create or open a log, and end its older leases.
    Lease(Box<LeaseRequest>),
    /// Apply new settings.
    Configure { lease: Lease, config: LogConfig, reply: LogReply<()> },
    /// Reply once the earlier commands have run.
    Settle { lease: Lease, reply: LogReply<()> },
    /// Append batches.
    Append { lease: Lease, append: LogAppend, reply: LogReply<Appended> },
    /// Truncate the log.
    Truncate { lease: Lease, to: Offset, follows: Follows, reply: LogReply<Truncated> },
    /// Empty the log and restart it at an offset.
    Reset { lease: Lease, start: Offset, follows: Follows, reply: LogReply<Truncated> },
    /// Put a successor in the place of the log.
    Replace { lease: Lease, successor: WholeSuccessor, to: Offset, reply: LogReply<Truncated> },
    /// Remove a follower's damaged segments and those after them, to copy them again.
    DropDamaged { lease: Lease, from: Offset, reply: LogReply<Truncated> },
    /// Replace a log's damaged batches.
    Repair { lease: Lease, plan: Box<RepairPlan>, reply: LogReply<()> },
    /// Raise the log's start.
    SetLogStart {
        lease: Lease,
        start: Offset,
        kept_until: Option<TimestampMs>,
        reply: LogReply<Offset>,
    },
    /// Start a new leader epoch at the log's end.
    StartLeaderEpoch { lease: Lease, epoch: LeaderEpoch, reply: LogReply<()> },
    /// List the logs of some topics.
    List { has_topic: fn(&str) -> bool, reply: LogReply<Vec<LogId>> },
    /// Remove a log and its files.
    Delete { id: LogId, reply: LogReply<()> },
    /// Rename a log's directory, so that it is kept but not opened.
    SetAside { id: LogId, now: TimestampMs, reply: LogReply<()> },
    /// Remove a log that other nodes have now, except for the files that it has set aside.
    DeleteMoved { id: LogId, now: TimestampMs, reply: LogReply<()> },
    /// Remove or set aside the log that this one has replaced.
    DisposeOfOldLog(LogId, OldLogFate),
    /// Process the outcome of a background job.
    Done(JobOutcome),
    /// Make a log durable up to its current end.
    Sync { id: LogId, end: Offset, reply: LogReply<Offset> },
    /// Sync the logs with this `flush.ms`.
    SyncDue(Duration),
    /// Measure the disk's free space.
    MeasureSpace,
    /// Run the periodic work due at `now`: retention, compaction, checkpoints, removals, expiry.
    Tick { now: TimestampMs, cleanup: CleanupConfig, reply: LogReply<()> },
    /// Run retention or compaction on one log, whether or not it is due.
    Clean { cleaning: Box<Cleaning>, reply: LogReply<bool> },
    /// Stop; a clean stop leaves nothing to recover.
    Close { clean: bool, reply: LogReply<()> },
}

/// Logs created or deleted before the commands queued meanwhile get their turn.
const DIRECTORIES_AT_ONCE: usize = 8;

/// Commands in order, except that creating and deleting logs yields to all others: a topic with
/// thousands of partitions must not delay writes to other topics. Each group ends with a few of
/// these directory commands, in their own order. Unbounded: callers hold permits for what they
/// queue.
#[derive(Default)]
pub(crate) struct CommandQueue {
    state: Mutex<QueueState>,
    filled: Condvar,
}

#[derive(Default)]
struct QueueState {
    commands: VecDeque<WriterCommand>,
    directories: VecDeque<WriterCommand>,
    closed: bool,
}

/// The commands that the writer runs next.
#[derive(Default)]
pub(crate) struct CommandGroup {
    pub(crate) commands: VecDeque<WriterCommand>,
    /// Whether more logs wait to be created or deleted.
    pub(crate) has_more_directories: bool,
}

impl QueueState {
    fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.directories.is_empty()
    }

    fn push(&mut self, command: WriterCommand) {
        match command {
            WriterCommand::Lease(_)
            | WriterCommand::List { .. }
            | WriterCommand::Delete { .. } => self.directories.push_back(command),
            WriterCommand::Close { .. } => {
                // Run pending deletions before the close; logs that do not exist yet are not
                // needed.
                let (removals, leases) = self
                    .directories
                    .drain(..)
                    .partition(|command| matches!(command, WriterCommand::Delete { .. }));
                self.commands.extend::<VecDeque<_>>(removals);
                self.directories = leases;
                self.commands.push_back(command);
            }
            WriterCommand::Configure { .. }
            | WriterCommand::Settle { .. }
            | WriterCommand::Append { .. }
            | WriterCommand::Truncate { .. }
            | WriterCommand::Reset { .. }
            | WriterCommand::Replace { .. }
            | WriterCommand::DropDamaged { .. }
            | WriterCommand::Repair { .. }
            | WriterCommand::SetLogStart { .. }
            | WriterCommand::StartLeaderEpoch { .. }
            | WriterCommand::SetAside { .. }
            | WriterCommand::DeleteMoved { .. }
            | WriterCommand::Done(_)
            | WriterCommand::SyncDue(_)
            | WriterCommand::DisposeOfOldLog(..)
            | WriterCommand::MeasureSpace
            | WriterCommand::Sync { .. }
            | WriterCommand::Clean { .. }
            | WriterCommand::Tick { .. } => self.commands.push_back(command),
        }
    }

    fn take_group(&mut self) -> CommandGroup {
        let mut commands = std::mem::take(&mut self.commands);
        let count = DIRECTORIES_AT_ONCE.min(self.directories.len());
        commands.extend(self.directories.drain(..count));
        CommandGroup { commands, has_more_directories: !self.directories.is_empty() }
    }
}

impl CommandQueue {
    /// Adds a command; returns it if the queue is closed.
    pub(crate) fn push(&self, command: WriterCommand) -> Result<(), Box<WriterCommand>> {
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
    pub(crate) fn take_next(&self) -> Option<CommandGroup> {
        let mut state = self.state.lock();
        while state.is_empty() && !state.closed {
            self.filled.wait(&mut state);
        }
        if state.closed { None } else { Some(state.take_group()) }
    }

    /// Takes the next group, which may be empty, without waiting.
    pub(crate) fn take_ready(&self) -> CommandGroup {
        self.state.lock().take_group()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Closes the queue and returns the commands still in it.
    pub(crate) fn close(&self) -> VecDeque<WriterCommand> {
        let mut state = self.state.lock();
        state.closed = true;
        let mut remaining = std::mem::take(&mut state.commands);
        remaining.append(&mut state.directories);
        drop(state);
        self.filled.notify_all();
        remaining
    }
}

impl WriterCommand {
    /// The log whose directory the command creates, opens, removes or renames.
    pub(crate) fn directory(&self) -> Option<&LogId> {
        match self {
            WriterCommand::Lease(lease) => Some(&lease.id),
            WriterCommand::Delete { id, .. }
            | WriterCommand::SetAside { id, .. }
            | WriterCommand::DeleteMoved { id, .. } => Some(id),
            WriterCommand::Configure { .. }
            | WriterCommand::Settle { .. }
            | WriterCommand::Append { .. }
            | WriterCommand::Truncate { .. }
            | WriterCommand::Reset { .. }
            | WriterCommand::Replace { .. }
            | WriterCommand::DropDamaged { .. }
            | WriterCommand::Repair { .. }
            | WriterCommand::SetLogStart { .. }
            | WriterCommand::StartLeaderEpoch { .. }
            | WriterCommand::Done(_)
            | WriterCommand::SyncDue(_)
            | WriterCommand::DisposeOfOldLog(..)
            | WriterCommand::MeasureSpace
            | WriterCommand::Sync { .. }
            | WriterCommand::Clean { .. }
            | WriterCommand::Tick { .. }
            | WriterCommand::List { .. }
            | WriterCommand::Close { .. } => None,
        }
    }

    /// The lease by which the command changes a log.
    pub(crate) fn lease(&self) -> Option<&Lease> {
        match self {
            WriterCommand::Configure { lease, .. }
            | WriterCommand::Settle { lease, .. }
            | WriterCommand::Append { lease, .. }
            | WriterCommand::Truncate { lease, .. }
            | WriterCommand::Reset { lease, .. }
            | WriterCommand::Replace { lease, .. }
            | WriterCommand::DropDamaged { lease, .. }
            | WriterCommand::Repair { lease, .. }
            | WriterCommand::SetLogStart { lease, .. }
            | WriterCommand::StartLeaderEpoch { lease, .. } => Some(lease),
            WriterCommand::Lease(_)
            | WriterCommand::Delete { .. }
            | WriterCommand::SetAside { .. }
            | WriterCommand::DeleteMoved { .. }
            | WriterCommand::Done(_)
            | WriterCommand::SyncDue(_)
            | WriterCommand::DisposeOfOldLog(..)
            | WriterCommand::MeasureSpace
            | WriterCommand::Sync { .. }
            | WriterCommand::Clean { .. }
            | WriterCommand::Tick { .. }
            | WriterCommand::List { .. }
            | WriterCommand::Close { .. } => None,
        }
    }

    /// Whether the command removes segments.
    pub(crate) fn removes_segments(&self) -> bool {
        matches!(
            self,
            WriterCommand::Truncate { .. }
                | WriterCommand::Reset { .. }
                | WriterCommand::Replace { .. }
                | WriterCommand::DropDamaged { .. }
                | WriterCommand::SetLogStart { .. }
                | WriterCommand::Delete { .. }
                | WriterCommand::SetAside { .. }
                | WriterCommand::DeleteMoved { .. }
        )
    }

    /// Replies with `error` instead of running the command.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            WriterCommand::Lease(lease) => (lease.reply)(Err(error)),
            WriterCommand::Append { reply, .. } => reply(Err(error)),
            WriterCommand::Truncate { reply, .. }
            | WriterCommand::Reset { reply, .. }
            | WriterCommand::Replace { reply, .. }
            | WriterCommand::DropDamaged { reply, .. } => reply(Err(error)),
            WriterCommand::List { reply, .. } => reply(Err(error)),
            WriterCommand::Clean { reply, .. } => reply(Err(error)),
            WriterCommand::SetLogStart { reply, .. } | WriterCommand::Sync { reply, .. } => {
                reply(Err(error))
            }
            WriterCommand::Configure { reply, .. }
            | WriterCommand::Settle { reply, .. }
            | WriterCommand::Repair { reply, .. }
            | WriterCommand::StartLeaderEpoch { reply, .. }
            | WriterCommand::Delete { reply, .. }
            | WriterCommand::SetAside { reply, .. }
            | WriterCommand::DeleteMoved { reply, .. }
            | WriterCommand::Tick { reply, .. }
            | WriterCommand::Close { reply, .. } => reply(Err(error)),
            WriterCommand::Done(_)
            | WriterCommand::SyncDue(_)
            | WriterCommand::DisposeOfOldLog(..)
            | WriterCommand::MeasureSpace => {}
        }
    }
}
