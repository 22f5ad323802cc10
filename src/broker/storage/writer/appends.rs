//! Stages appends and decides which thread writes them. The writer thread writes most of them.
//! The large appends of a mirror that is catching up go to the copy thread instead, so that they
//! do not delay local writes and replication. They take long, and the kernel also throttles a
//! thread that writes faster than the disk.
//!
//! A large append stays staged until its write has ended. Code that needs it on disk calls
//! [`PartitionLog::flush`](crate::partition_log::PartitionLog::flush), as for any staged append.

use std::sync::Arc;

use super::{LogWriter, leased_log};
use crate::background::Job;
use crate::lease::{Appended, Lease, LogAppend, LogReply};
use crate::origin::Origin;
use crate::pending_write::PendingWrite;

/// Smaller appends take less time than handing them to another thread and back.
const BACKGROUND_BYTES_MIN: usize = 128 << 10;

impl LogWriter {
    pub(super) fn on_append(
        &mut self,
        lease: &Lease,
        append: LogAppend,
        reply: LogReply<Appended>,
    ) {
        let log = match leased_log(&mut self.logs, lease) {
            Ok(log) => log,
            Err(error) => return reply(Err(error)),
        };
        let was_staged = log.has_staged();
        log.stage(&append, reply);
        // Only the first staged append of a log has to schedule a write.
        if was_staged || !log.has_staged() {
            return;
        }
        if append.origin != Origin::Mirror || append.batches.len() < BACKGROUND_BYTES_MIN {
            self.dirty.push(lease.slot);
        } else if let Some(write) = log.begin_write() {
            self.copying.insert(lease.slot, Arc::clone(&write));
            self.start(Job::Copy(lease.slot, write));
        }
    }

    /// Completes the appends that the copy thread has written.
    pub(super) fn on_copied(&mut self, slot: usize, write: &Arc<PendingWrite>) {
        // The writer may have completed this write itself, and handed over another since.
        if self.copying.get(&slot).is_some_and(|latest| Arc::ptr_eq(latest, write)) {
            self.copying.remove(&slot);
            self.flush_log(slot);
        }
    }

    /// Writes the staged appends of every log.
    pub(super) fn write_staged(&mut self) {
        self.write_dirty();
        for slot in std::mem::take(&mut self.copying).into_keys() {
            self.flush_log(slot);
        }
    }

    /// Writes the staged appends that were not handed to the copy thread.
    pub(super) fn write_dirty(&mut self) {
        for slot in std::mem::take(&mut self.dirty) {
            self.flush_log(slot);
        }
    }

    fn flush_log(&mut self, slot: usize) {
        if let Some(log) = self.logs[slot].as_mut() {
            // If the write fails, the log closes and its appends get the error.
            let _ = log.flush();
        }
        self.sync_sealed(slot);
    }
}
