//! The clean stop of a log: writes its indexes and epochs, and makes everything durable, so that
//! the next start has nothing to recover. The files of an idle log are not touched.

use protocol::ids::Offset;

use super::PartitionLog;
use crate::error::Error;
use crate::log_sync::{sync_epochs, sync_indexes};
use crate::producers::ProducerStates;
use crate::saved_states::SavedState;

impl PartitionLog {
    /// Whether a clean stop has anything to write or sync. The leader epochs of a log that has
    /// never had a record need no sync.
    pub(crate) fn is_unfinished(&self) -> bool {
        // An epoch without a batch need not be written, because the next start would drop it. The
        // exception is a log whose records have all been deleted.
        let lacks_epoch = !self.epochs_written && self.view.log_start() == self.next_offset;
        let must_sync_epochs = lacks_epoch || !self.epochs_durable;
        self.must_complete() || (must_sync_epochs && self.next_offset > Offset::ZERO)
    }

    /// Whether the indexes may be out of date on disk.
    fn must_complete(&self) -> bool {
        self.changed
            || self.closed.is_some()
            || self.has_staged()
            || self.recovery_point != self.next_offset
    }

    /// Completes the files and syncs each of them.
    pub(crate) fn stop_cleanly(&mut self) -> Result<(), Error> {
        self.complete_files()?;
        let synced = if self.must_complete() {
            sync_indexes(&self.files, &self.active.segment).and_then(|()| self.sync_all())
        } else {
            sync_epochs(&self.files, &self.dir)
        };
        self.end_stop(synced)
    }

    /// Writes the files that a start needs. The caller syncs them, then calls [`Self::end_stop`].
    pub(crate) fn complete_files(&mut self) -> Result<(), Error> {
        // Pending syncs run even in a closed log, because the next start must know if one fails.
        for segment in std::mem::take(&mut self.syncing).into_iter().chain(self.timed_sync.take())
        {
            let synced = segment.sync(&self.files);
            // A failure closes the log, which `check_open` reports below.
            let _ = self.or_close(synced);
        }
        self.flush()?;
        self.check_open()?;
        let completed = self.try_complete_files();
        self.or_close(completed)
    }

    fn try_complete_files(&mut self) -> Result<(), Error> {
        if self.must_complete() {
            // An older copy of the epochs file could then contradict the last batch.
            let has_several_epochs = self.view.with_epochs(|epochs| {
                epochs.entries().get(1).is_some_and(|second| second.start < self.next_offset)
            });
            self.active.complete_for_stop(&self.files, &self.dir, has_several_epochs)?;
        }
        self.complete_epochs()
    }

    /// The state that the next opening of the log needs besides the
    /// [completed](Self::complete_files) files.
    pub(crate) fn saved_state(&self) -> SavedState {
        SavedState {
            extent: self.active.extent(),
            has_aborts: self.active.segment.with_aborted(|aborted| !aborted.entries().is_empty()),
            producers: self.view.with_producers(ProducerStates::to_snapshot).into(),
        }
    }

    /// Finishes a clean stop after the log's files were synced. A failed sync closes the log.
    pub(crate) fn end_stop(&mut self, synced: Result<(), Error>) -> Result<(), Error> {
        self.or_close(synced)?;
        self.check_open()?;
        self.recovery_point = self.next_offset;
        Ok(())
    }
}
