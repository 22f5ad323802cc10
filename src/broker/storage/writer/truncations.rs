//! Commands that remove records, and the checkpoints that have to allow for it. Never decides
//! where a log is truncated.
//!
//! A log that ends below its checkpoints has lost records, and may not lead. So the checkpoints
//! are lowered before a truncation changes any file: wherever a kill interrupts it, the log is as
//! it was or a part of that, and whoever wanted the truncation requests it again. All truncations
//! of a group wait for one write of the checkpoints.

use protocol::ids::{Offset, TimestampMs};

use super::{LogWriter, leased_log};
use crate::command::WriterCommand;
use crate::error::Error;
use crate::lease::{Follows, Lease, LogReply, Truncated};
use crate::partition_log::PartitionLog;

/// A truncation that waits for the checkpoints.
pub(super) struct PendingTruncation {
    command: WriterCommand,
    /// The log will not end below.
    pub(super) end: Offset,
}

impl LogWriter {
    /// Returns the command if it can run now. A truncation below the log's checkpoints waits until
    /// the end of the group, or until another command needs its outcome.
    pub(super) fn after_checkpoints(&mut self, command: WriterCommand) -> Option<WriterCommand> {
        let slot = command.lease().map(|lease| lease.slot);
        if slot.is_none_or(|slot| self.truncations.contains_key(&slot)) {
            self.run_truncations();
        }
        // First: once the high watermark is lowered, nothing shows that they were committed.
        if let WriterCommand::Truncate { lease, to, follows, .. } = &command
            && let Err(error) =
                leased_log(&mut self.logs, lease).and_then(|log| log.set_aside_from(*to, *follows))
        {
            command.refuse(error);
            return None;
        }
        match (slot, self.end_below_checkpoints(&command)) {
            (Some(slot), Some(end)) => {
                self.truncations.insert(slot, PendingTruncation { command, end });
                None
            }
            (None, _) | (_, None) => Some(command),
        }
    }

    /// Where a truncation may end its log, if that is below the log's checkpoints.
    fn end_below_checkpoints(&mut self, command: &WriterCommand) -> Option<Offset> {
        let (log, end) = match command {
            WriterCommand::Truncate { lease, to, follows, .. } => {
                let log = leased_log(&mut self.logs, lease).ok()?;
                let end = log.end_after_truncation(*to, *follows).ok()?;
                (log, end)
            }
            WriterCommand::Reset {
                lease,
                start,
                follows: Follows::Source | Follows::SourceOrSuccessor,
                ..
            } => {
                let log = leased_log(&mut self.logs, lease).ok()?;
                let end = log.view.log_start().min(*start);
                (log, end)
            }
            WriterCommand::Replace { lease, successor, to, .. } => {
                (leased_log(&mut self.logs, lease).ok()?, successor.log_end().min(*to))
            }
            // A follower whose emptying is interrupted does lack records that it had.
            WriterCommand::Reset {
                follows: Follows::Leader | Follows::IncompleteLeader, ..
            }
            | WriterCommand::DropDamaged { .. }
            | WriterCommand::Repair { .. }
            | WriterCommand::Lease(_)
            | WriterCommand::Configure { .. }
            | WriterCommand::Settle { .. }
            | WriterCommand::Append { .. }
            | WriterCommand::SetLogStart { .. }
            | WriterCommand::StartLeaderEpoch { .. }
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
            | WriterCommand::Close { .. } => return None,
        };
        (end < log.recovery_point().max(log.view.high_watermark())).then_some(end)
    }

    /// Lowers the checkpoints, then runs the truncations that wait for it.
    pub(super) fn run_truncations(&mut self) {
        if self.truncations.is_empty() {
            return;
        }
        let lowered = self.write_checkpoints();
        for PendingTruncation { command, .. } in
            std::mem::take(&mut self.truncations).into_values()
        {
            match &lowered {
                Ok(()) => self.run_now(command),
                Err(error) => command.refuse(error.clone()),
            }
        }
    }

    /// Removes records from a log. The checkpoints are updated at the end of the group, because
    /// the log start must be current at the next start.
    pub(super) fn remove_records<T>(
        &mut self,
        lease: &Lease,
        remove: impl FnOnce(&mut PartitionLog) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let outcome = leased_log(&mut self.logs, lease).and_then(|log| {
            let _ = log.flush();
            let durable = log.recovery_point();
            let start = log.view.log_start();
            let committed = log.view.high_watermark();
            let loss = log.view.loss();
            let result = remove(log)?;
            let moved = log.recovery_point() < durable
                || log.view.high_watermark() < committed
                || log.view.log_start() != start
                || log.view.loss() != loss;
            Ok((result, moved))
        });
        self.sync_sealed(lease.slot);
        outcome.map(|(result, moved)| {
            self.checkpoints_due |= moved;
            result
        })
    }

    /// Removes a log's damaged part. The loss is durable first: wherever a crash interrupts this,
    /// the replica does not lead before it has the records again.
    pub(super) fn drop_damaged(
        &mut self,
        lease: &Lease,
        from: Offset,
    ) -> Result<Truncated, Error> {
        let from = leased_log(&mut self.logs, lease)?.note_repair(from)?;
        self.write_checkpoints()?;
        self.remove_records(lease, |log| log.drop_damaged(from))
    }

    /// Raises a log's start. Replies once that is durable: clients were told that the records are
    /// deleted.
    pub(super) fn on_log_start(
        &mut self,
        lease: &Lease,
        start: Offset,
        kept_until: Option<TimestampMs>,
        reply: LogReply<Offset>,
    ) {
        let result = self.remove_records(lease, |log| {
            if let Some(until) = kept_until {
                log.set_aside_below(start, until)?;
            }
            log.set_log_start(start)
        });
        self.unconfirmed.push(Box::new(move |durable| reply(durable.and(result))));
    }
}
