//! The steps of a single log when a staging log takes the place of a live one. The order of these
//! steps is in `writer/takeovers.rs`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::ids::{MirrorIncarnation, Offset};

use crate::error::{Error, FileOperation};
use crate::log_id::LogId;
use crate::log_names;
use crate::partition_log::open::write_metadata;
use crate::partition_log::{LogCheckpoint, Opening, PartitionLog, Stop};
use crate::read_view::Loss;
use crate::sealed_segments::SealedSegment;

impl PartitionLog {
    /// Records the log's incarnation in the name of an empty file, which is durable with the log's
    /// first sync. `partition.metadata` can be lost or damaged, and nothing else would then
    /// distinguish the new log of a swapped topic from the old one.
    pub(crate) fn record_incarnation(&mut self) -> Result<(), Error> {
        let path = self.numbered_path("incarnation", &self.id);
        self.names_durable = false;
        self.files
            .disk
            .create(&path)
            .map(drop)
            .map_err(|error| Error::io(FileOperation::Create, &path, &error))
    }

    /// Whether the log is known to have the incarnation of `id`.
    pub(crate) fn has_incarnation_of(&self, id: &LogId) -> Result<bool, Error> {
        if self.id.incarnation.is_some() {
            return Ok(self.id.incarnation == id.incarnation);
        }
        let path = self.numbered_path("incarnation", id);
        self.files
            .disk
            .exists(&path)
            .map_err(|error| Error::io(FileOperation::Stat, &path, &error))
    }

    /// The subdirectory for the log that this one replaces.
    pub(crate) fn old_log_directory(&self) -> PathBuf {
        self.numbered_path("before-swap", &self.id)
    }

    fn numbered_path(&self, name: &str, id: &LogId) -> PathBuf {
        self.dir.join(format!("{name}-{}", id.incarnation.unwrap_or(MirrorIncarnation::NONE)))
    }

    /// Reports a loss unless the log reaches `end`.
    pub(crate) fn require_end(&mut self, end: Offset) {
        if let Some(checkpoint) = &mut self.unopened {
            checkpoint.lost_end = checkpoint.lost_end.max(Some(end));
        } else if self.view.log_end() < end {
            let reason = format!("the copy that a failback made ends below offset {end}");
            self.view.add_loss(Loss::new(end, reason));
        }
    }

    /// Whether the log has all records below `end`, and knows that they are committed.
    pub(crate) fn is_complete_below(&self, end: Offset) -> bool {
        self.closed.is_none()
            && !self.may_lack_records()
            && self.view.repair_start().is_none()
            && self.view.high_watermark() >= end
    }

    /// Renames the log's directory, and ends its leases and its view. The rename is not durable.
    pub(crate) fn move_directory(&self, to: &Path) -> Result<(), Error> {
        // Not while a compaction renames files there.
        let _sealed = self.sealed.lock();
        let renamed = self.files.disk.rename(&self.dir, to);
        renamed.map_err(|error| Error::io(FileOperation::Rename, &self.dir, &error))?;
        self.view.set_deleted();
        Ok(())
    }

    /// Makes this the log `id` in `parent`, with a new view. It is reopened as after a clean stop,
    /// which reads few batches, but nothing is synced. If that fails, the log stays closed until a
    /// lease recovers it.
    ///
    /// # Errors
    /// The directory was not renamed, and the log keeps its identity.
    pub(crate) fn rename(&mut self, parent: &Path, id: &LogId) -> Result<(), Error> {
        let name = log_names::for_new_log(&self.files.disk, parent, id);
        let name = name.map_err(|error| Error::io(FileOperation::List, parent, &error))?;
        let dir: Arc<Path> = Arc::from(parent.join(name));
        let completed = self.complete_files();
        self.move_directory(&dir)?;
        let opening = |checkpoint: LogCheckpoint| Opening {
            files: self.files.clone(),
            dir: Arc::clone(&dir),
            config: self.config.clone(),
            checkpoint,
            log_end_min: checkpoint.log_end_min(),
            sync_failed: self.sync_failed,
            view: None,
            saved: Some(self.saved_state()),
        };
        let stop = self.unopened.map_or(Stop::Killed, |checkpoint| checkpoint.stop);
        let actual = LogCheckpoint { stop, ..self.checkpoint() };
        let clean =
            LogCheckpoint { recovery_point: Some(self.next_offset), stop: Stop::Clean, ..actual };
        let opened = write_metadata(&self.files, &dir, id)
            .and(completed)
            .and_then(|()| PartitionLog::open(id.clone(), opening(clean)));
        *self = match opened {
            Ok(log) => log.unsynced_from(self.recovery_point),
            Err(error) => PartitionLog::unopened(id.clone(), opening(actual), &error),
        };
        Ok(())
    }

    /// Corrects a log that was opened as if all its files were durable.
    fn unsynced_from(mut self, recovery_point: Offset) -> Self {
        self.recovery_point = self.recovery_point.min(recovery_point);
        let segments = self.view.segments();
        let unsynced = segments.windows(2).filter(|pair| pair[1].base > recovery_point);
        self.to_sync = unsynced.map(|pair| SealedSegment::new(Arc::clone(&pair[0]))).collect();
        self.changed = true;
        self.epochs_durable = false;
        self
    }
}
