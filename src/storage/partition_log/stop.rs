//! The clean stop of a log: completes the files beside its batches and makes everything durable,
//! so that the next start has nothing to recover. Leaves an idle log alone.

use protocol::ids::Offset;

use super::PartitionLog;
use crate::error::Error;
use crate::log_sync::{sync_epochs, sync_indexes};

impl PartitionLog {
    /// Whether a clean stop has anything to do. A log without records can lose nothing.
    pub(crate) fn is_unfinished(&self) -> bool {
        // The next start drops an epoch without a batch, unless all records are deleted.
        let lacks_epoch = !self.epochs_written && self.view.log_start() == self.next_offset;
        let must_sync_epochs = lacks_epoch || !self.epochs_durable;
        self.must_complete() || (must_sync_epochs && self.next_offset > Offset::ZERO)
    }

    fn must_complete(&self) -> bool {
        self.changed
            || self.closed.is_some()
            || self.has_staged()
            || self.recovery_point != self.next_offset
    }

    /// Completes the files and syncs each of them.
    pub(crate) fn stop_cleanly(&mut self) -> Result<(), Error> {
        self.complete_files()?;
        let synced = match self.must_complete() {
            true => sync_indexes(&self.files, &self.active.segment).and_then(|()| self.sync_all()),
            false => sync_epochs(&self.files, &self.dir),
        };
        self.end_stop(synced)
    }

    /// Writes what the next start needs. The caller syncs it, and then calls [`Self::end_stop`].
    pub(crate) fn complete_files(&mut self) -> Result<(), Error> {
        // Also in a closed log: the next start must know if one of these syncs fails.
        for segment in std::mem::take(&mut self.syncing).into_iter().chain(self.timed_sync.take())
        {
            let synced = segment.sync(&self.files);
            let _ = self.or_close(synced);
        }
        self.flush()?;
        self.check_open()?;
        let completed = self.try_complete_files();
        self.or_close(completed)
    }

    fn try_complete_files(&mut self) -> Result<(), Error> {
        if self.must_complete() {
            self.active.complete_for_stop(&self.files, &self.dir)?;
            self.write_snapshot(self.next_offset)?;
        }
        self.complete_epochs()
    }

    /// Handles the result of the sync of all the log's files.
    pub(crate) fn end_stop(&mut self, synced: Result<(), Error>) -> Result<(), Error> {
        self.or_close(synced)?;
        self.check_open()?;
        self.recovery_point = self.next_offset;
        Ok(())
    }
}
