//! A directory's checkpoints of its logs: recovery points, starts and high watermarks in Kafka's
//! three files, and losses in a fourth. Decides when a file must be written and which corrupt ones
//! can be rebuilt; the format is in [`crate::checkpoint`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::ids::{Offset, TopicPartition};

use crate::checkpoint::{
    HIGH_WATERMARK_FILE, LOG_START_FILE, LOST_RECORDS_FILE, OffsetCheckpoint, RECOVERY_POINT_FILE,
    read_offsets, write_offsets,
};
use crate::disk::Disk;
use crate::error::Error;
use crate::log_id::LogId;
use crate::partition_log::{LogCheckpoint, Stop};

/// The checkpoint files, shared by the writers of a directory. Each writer publishes the
/// checkpoints of its own logs, and every write includes the latest that all have published. So a
/// writer publishes only what may reach the disk at any moment, and never needs another's logs.
pub(crate) struct SharedCheckpoints {
    /// Never locked while the disk is used.
    published: Mutex<Published>,
    /// Locked during a write.
    files: Mutex<Checkpoints>,
}

#[derive(Clone)]
struct Published {
    /// Increases with every change; at least 1.
    version: u64,
    by_writer: Vec<Arc<Vec<(TopicPartition, LogCheckpoint)>>>,
}

impl Published {
    fn sorted(&self) -> Vec<NamedCheckpoint<'_>> {
        let logs = self.by_writer.iter().flat_map(|logs| logs.iter());
        let mut logs: Vec<_> = logs.map(|(name, checkpoint)| (name, *checkpoint)).collect();
        // A stable sort merges the parts, which are sorted already.
        logs.sort_by_key(|(name, _)| *name);
        logs
    }
}

impl SharedCheckpoints {
    /// Every writer must publish before the first write.
    pub(crate) fn new(files: Checkpoints, writers: usize) -> Self {
        let by_writer = (0..writers).map(|_| Arc::default()).collect();
        let published = Mutex::new(Published { version: 1, by_writer });
        Self { published, files: Mutex::new(files) }
    }

    /// Replaces the checkpoints of a writer's logs, which must be sorted by name.
    pub(crate) fn publish(&self, writer: usize, logs: &[NamedCheckpoint<'_>]) {
        let earlier = Arc::clone(&self.published.lock().by_writer[writer]);
        if earlier.iter().map(|(name, checkpoint)| (name, *checkpoint)).eq(logs.iter().copied()) {
            return;
        }
        let logs = logs.iter().map(|&(name, checkpoint)| (name.clone(), checkpoint)).collect();
        let mut published = self.published.lock();
        published.by_writer[writer] = Arc::new(logs);
        published.version += 1;
    }

    /// Whether the files are out of date, and nobody is using them. Never waits for the disk.
    pub(crate) fn needs_write(&self) -> bool {
        let Some(mut files) = self.files.try_lock() else { return false };
        let published = self.published.lock().clone();
        if files.version != published.version && files.are_current(&published.sorted()) {
            files.version = published.version;
        }
        files.version != published.version
    }

    /// Makes everything durable that was published so far. Writers that wait here at the same time
    /// share one write.
    pub(crate) fn write(&self, disk: &Disk) -> Result<(), Error> {
        let mut files = self.files.lock();
        let published = self.published.lock().clone();
        if files.version != published.version {
            files.write(disk, &published.sorted())?;
            files.version = published.version;
        }
        Ok(())
    }
}

/// The checkpoints of one directory, as last written or read.
pub(crate) struct Checkpoints {
    recovery_points: CheckpointFile,
    log_starts: CheckpointFile,
    high_watermarks: CheckpointFile,
    lost_ends: CheckpointFile,
    /// Whether the recovery points were corrupt, so that every log must be checked.
    suspect: bool,
    /// The published version that the files are known to have; 0 if none.
    version: u64,
}

/// A log's name and its checkpoint.
pub(crate) type NamedCheckpoint<'a> = (&'a TopicPartition, LogCheckpoint);

/// One of the checkpoint files.
struct CheckpointFile {
    path: PathBuf,
    written: OffsetCheckpoint,
    /// Whether the file on the disk is corrupt, so that `written` does not describe it.
    corrupt: bool,
}

impl CheckpointFile {
    fn read(disk: &Disk, path: PathBuf) -> Result<Self, Error> {
        let written = read_offsets(disk, &path)?;
        Ok(Self { path, written, corrupt: false })
    }

    /// Reads a file that can be rebuilt: a corrupt one counts as empty. `consequence` is for the
    /// log message.
    fn read_or_forget(
        disk: &Disk,
        path: PathBuf,
        consequence: &'static str,
    ) -> Result<Self, Error> {
        match read_offsets(disk, &path) {
            Ok(written) => Ok(Self { path, written, corrupt: false }),
            Err(error @ Error::CorruptFile { .. }) => {
                tracing::warn!(%error, "the file will be rebuilt: {consequence}");
                Ok(Self { path, written: OffsetCheckpoint::new(), corrupt: true })
            }
            Err(error) => Err(error),
        }
    }

    fn matches<'a>(&self, offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>) -> bool {
        let mut written = self.written.iter();
        let same = |(log, offset)| written.next().is_some_and(|known| known == (log, &offset));
        let mut offsets = offsets;
        !self.corrupt && offsets.all(same) && written.next().is_none()
    }

    /// Replaces the file's content, unless it has not changed.
    fn write<'a>(
        &mut self,
        disk: &Disk,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)> + Clone,
    ) -> Result<(), Error> {
        if !self.matches(offsets.clone()) {
            let offsets: OffsetCheckpoint =
                offsets.map(|(log, offset)| (log.clone(), offset)).collect();
            write_offsets(disk, &self.path, &offsets)?;
            self.written = offsets;
            self.corrupt = false;
        }
        Ok(())
    }
}

impl Checkpoints {
    /// Reads the files of a directory. Missing ones count as empty, as do corrupt ones that can be
    /// rebuilt from the logs.
    pub(crate) fn read(disk: &Disk, dir: &Path) -> Result<Self, Error> {
        let recovery_points = CheckpointFile::read_or_forget(
            disk,
            dir.join(RECOVERY_POINT_FILE),
            "every log is checked from its start",
        )?;
        let high_watermarks = CheckpointFile::read_or_forget(
            disk,
            dir.join(HIGH_WATERMARK_FILE),
            "every high watermark rises again from the start of its log",
        )?;
        let log_starts = CheckpointFile::read(disk, dir.join(LOG_START_FILE))
            .map_err(|error| with_advice(error, LOG_STARTS_ADVICE))?;
        let lost_ends = CheckpointFile::read(disk, dir.join(LOST_RECORDS_FILE))
            .map_err(|error| with_advice(error, LOST_ENDS_ADVICE))?;
        let suspect = recovery_points.corrupt;
        Ok(Self { recovery_points, log_starts, high_watermarks, lost_ends, suspect, version: 0 })
    }

    /// The logs that the files name besides `known`, which must be sorted; some more than once.
    pub(crate) fn others<'a>(
        &'a self,
        known: impl Iterator<Item = &'a TopicPartition> + Clone,
    ) -> impl Iterator<Item = &'a TopicPartition> {
        let files =
            [&self.recovery_points, &self.log_starts, &self.high_watermarks, &self.lost_ends];
        files.into_iter().flat_map(move |file| {
            let mut known = known.clone().peekable();
            file.written.keys().filter(move |log| {
                while known.next_if(|known| known < log).is_some() {}
                known.peek() != Some(log)
            })
        })
    }

    /// The logs besides `found` that have records according to the files, with a lower bound of
    /// where each ended.
    pub(crate) fn ends_of_others(
        &self,
        found: &[LogId],
        stop: Stop,
    ) -> BTreeMap<TopicPartition, Offset> {
        let found: BTreeSet<_> = found.iter().map(LogId::key).collect();
        let ends = self.others(found.iter()).filter_map(|log| {
            let known = self.of(log, stop);
            let end = known.log_end_min()?;
            (end > known.log_start.unwrap_or(Offset::ZERO)).then(|| (log.clone(), end))
        });
        ends.collect()
    }

    /// The checkpoint of one log.
    pub(crate) fn of(&self, log: &TopicPartition, stop: Stop) -> LogCheckpoint {
        LogCheckpoint {
            recovery_point: self.recovery_points.written.get(log).copied(),
            log_start: self.log_starts.written.get(log).copied(),
            high_watermark: self.high_watermarks.written.get(log).copied(),
            lost_end: self.lost_ends.written.get(log).copied(),
            stop: if self.suspect { Stop::Unclean } else { stop },
        }
    }

    /// Whether every file is up to date. The logs must be sorted by name.
    fn are_current(&self, logs: &[NamedCheckpoint<'_>]) -> bool {
        self.lost_ends.matches(pick(logs, |checkpoint| checkpoint.lost_end))
            && self.high_watermarks.matches(pick(logs, |checkpoint| checkpoint.high_watermark))
            && self.log_starts.matches(pick(logs, |checkpoint| checkpoint.log_start))
            && self.recovery_points.matches(pick(logs, |checkpoint| checkpoint.recovery_point))
    }

    /// Writes the files that have changed. The logs must be sorted by name.
    ///
    /// The recovery points come last: a log must not be trusted above its own end.
    fn write(&mut self, disk: &Disk, logs: &[NamedCheckpoint<'_>]) -> Result<(), Error> {
        self.lost_ends.write(disk, pick(logs, |checkpoint| checkpoint.lost_end))?;
        self.high_watermarks.write(disk, pick(logs, |checkpoint| checkpoint.high_watermark))?;
        self.log_starts.write(disk, pick(logs, |checkpoint| checkpoint.log_start))?;
        self.recovery_points.write(disk, pick(logs, |checkpoint| checkpoint.recovery_point))
    }
}

/// Only this file says where a log starts above its first segment. A lower start would bring back
/// deleted records, so the operator must decide.
const LOG_STARTS_ADVICE: &str = "remove the file: then every log starts at its first segment, \
                                 and deleted records may become readable again";

/// A log with lost records could become leader, and other replicas would lose them too.
const LOST_ENDS_ADVICE: &str = "restore the file from a backup, or remove it: then logs that \
                                lost records may become leaders without them";

fn with_advice(error: Error, advice: &str) -> Error {
    let Error::CorruptFile { path, reason } = error else {
        return error;
    };
    let reason = format!("{reason}; {advice}");
    Error::CorruptFile { path, reason }
}

fn pick<'a>(
    logs: &'a [NamedCheckpoint<'a>],
    which: fn(&LogCheckpoint) -> Option<Offset>,
) -> impl Iterator<Item = (&'a TopicPartition, Offset)> + Clone {
    logs.iter().filter_map(move |(log, checkpoint)| Some((*log, which(checkpoint)?)))
}
