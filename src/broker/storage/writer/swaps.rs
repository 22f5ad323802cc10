//! Commands to a log in which a background thread is replacing segments: they wait, and those to
//! other logs do not. Never replaces a segment.

use super::LogWriter;
use crate::background::Job;
use crate::command::WriterCommand;

impl LogWriter {
    /// Returns the command if it can run now. One that removes segments waits until a compaction
    /// has replaced others in the same log, and a truncation until a large shared file is copied.
    /// Later commands to that log queue behind it.
    pub(super) fn after_swap(&mut self, command: WriterCommand) -> Option<WriterCommand> {
        let removes = command.removes_segments();
        if !removes && self.swapping.is_empty() {
            return Some(command);
        }
        let slot = match command.lease() {
            Some(lease) => Some(lease.slot),
            None => command.directory().and_then(|id| self.slots.get(&id.key()).copied()),
        };
        let Some(slot) = slot else { return Some(command) };
        if let Some(waiting) = self.swapping.get_mut(&slot) {
            waiting.push(command);
            return None;
        }
        let log = self.logs.get(slot).and_then(Option::as_ref).filter(|_| removes);
        // A recovery has the same lock, but refuses the command at once.
        let log = log.filter(|log| log.closed_because().is_none());
        let Some(log) = log else { return Some(command) };
        let sealed = log.sealed_lock();
        let job = if sealed.is_locked() {
            Job::AwaitSwap(slot, sealed)
        } else if let WriterCommand::Truncate { to, .. } = &command
            && let Some(segment) = log.segment_to_unshare(*to)
        {
            Job::Unshare(slot, segment, sealed)
        } else {
            return Some(command);
        };
        self.swapping.insert(slot, vec![command]);
        self.start(job);
        None
    }

    /// Runs the commands that have waited for a log.
    pub(super) fn on_swapped(&mut self, slot: usize) {
        let waiting = self.swapping.remove(&slot).unwrap_or_default();
        for command in waiting {
            self.run_one(command);
        }
    }
}
