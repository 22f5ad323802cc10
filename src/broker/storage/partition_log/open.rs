//! Creates new logs and opens existing ones. After a clean stop only the end of the last segment
//! is read; otherwise [`super::recover`] does the rest. Never changes batches.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::ids::{Offset, TimestampMs, TopicId};

use super::compaction::CompactionState;
use super::listing::SegmentListing;
use super::producer_state::reopen_undecided;
use super::recover::RecoveredLog;
use super::{PartitionLog, breaks, record_failed_sync, replace_file, successor};
use crate::active_segment::ActiveSegment;
use crate::checkpoint::{PARTITION_METADATA_FILE, PartitionMetadata};
use crate::compaction::swap;
use crate::config::LogConfig;
use crate::disk::DirectoryEntry;
use crate::epochs::{Epochs, LEADER_EPOCH_FILE};
use crate::error::{Error, FileOperation};
use crate::log_id::LogId;
use crate::log_names;
use crate::log_sync::COMPACTION_FILE;
use crate::open_files::Files;
use crate::read_view::{LogState, Loss, ReadView};
use crate::saved_states::SavedState;
use crate::sealed_segments::SealedSegment;
use crate::segment::{Indexes, Segment, SegmentFile, read_file};

/// How the directory was last stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Cleanly: the files are complete.
    Clean,
    /// The process was killed but the machine kept running: everything written is there.
    Killed,
    /// Perhaps by a power cut: unsynced data may be missing.
    Unclean,
}

/// The state of a log according to the directory's checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogCheckpoint {
    /// Everything below was durable. `None` if unknown: then the whole log is checked.
    pub(crate) recovery_point: Option<Offset>,
    /// Where the log started.
    pub(crate) log_start: Option<Offset>,
    pub(crate) high_watermark: Option<Offset>,
    /// Where the log ended before it lost records, until it has recovered them.
    pub(crate) lost_end: Option<Offset>,
    /// How the directory was stopped.
    pub(crate) stop: Stop,
}

impl LogCheckpoint {
    /// A lower bound of the log's end: if it ends below, it has lost records.
    pub(crate) fn log_end_min(&self) -> Option<Offset> {
        let known = match self.stop {
            Stop::Clean | Stop::Killed => self.recovery_point.max(self.high_watermark),
            Stop::Unclean => self.recovery_point,
        };
        known.max(self.lost_end)
    }

    /// The checkpoint of a log that is about to be truncated, perhaps at `end`.
    pub(crate) fn lowered_to(self, end: Offset) -> LogCheckpoint {
        LogCheckpoint {
            recovery_point: self.recovery_point.map(|offset| offset.min(end)),
            high_watermark: self.high_watermark.map(|offset| offset.min(end)),
            ..self
        }
    }
}

/// Everything needed to open a log.
#[derive(Clone)]
pub(crate) struct Opening {
    pub(crate) files: Files,
    pub(crate) dir: Arc<Path>,
    pub(crate) config: LogConfig,
    pub(crate) checkpoint: LogCheckpoint,
    /// A lower bound of the log's end.
    pub(crate) log_end_min: Option<Offset>,
    /// Whether a sync has failed. What was not durable then has to be written again: the system
    /// may report the next sync as successful without having written it.
    pub(crate) sync_failed: bool,
    /// The view that readers already hold, if the log is reopened.
    pub(crate) view: Option<Arc<ReadView>>,
    /// The state that the last clean stop has saved for the log.
    pub(crate) saved: Option<SavedState>,
}

impl Opening {
    /// Reads a log's directory and repairs what a crash may have left in it.
    ///
    /// If damage keeps the log from opening, it ends before the damaged segment and reports a
    /// loss, so that it is copied again.
    fn recover(&self) -> Result<RecoveredLog, Error> {
        let error = match self.try_recover() {
            Err(error) => error,
            recovered => return recovered,
        };
        let Error::CorruptBatch { reason, segment: Some(base) } = &error else {
            return Err(error);
        };
        if !breaks::end_before(&self.files, &self.dir, *base)? {
            return Err(error);
        }
        let mut again = self.clone();
        if again.checkpoint.stop == Stop::Clean {
            again.checkpoint.stop = Stop::Killed;
        }
        Ok(RecoveredLog { damage: Some(reason.clone()), ..again.recover()? })
    }

    fn try_recover(&self) -> Result<RecoveredLog, Error> {
        let Opening { files, dir, config, mut checkpoint, saved, .. } = self.clone();
        let mut names = list(&files, &dir)?;
        if successor::end_all(&files, &dir, &names)? {
            names = list(&files, &dir)?;
        }
        if swap::end_all(&files, &dir, &names)? {
            names = list(&files, &dir)?;
        }
        let has_compaction = names.iter().any(|entry| entry.name == COMPACTION_FILE);
        let has_epochs = names.iter().any(|entry| entry.name == LEADER_EPOCH_FILE);
        if has_compaction && let Some(start) = CompactionState::emptied_to(&files, &dir)? {
            remove_all_segments(&files, &dir)?;
            checkpoint.log_start = Some(start);
            names = list(&files, &dir)?;
        }
        let (mut listing, orphan) = tidy_directory(&files, &dir, names)?;
        let is_broken = checkpoint.stop != Stop::Unclean
            && breaks::end_at_first(&files, &dir, &mut listing.bases, orphan)?;
        if is_broken {
            listing.others = None;
            checkpoint.stop = Stop::Killed;
        }
        listing.saved = saved.filter(|_| checkpoint.stop == Stop::Clean);
        let epochs = if has_epochs { load_epochs(&files, &dir)? } else { Some(Epochs::new()) };
        let rewrite = self.sync_failed && checkpoint.stop != Stop::Clean;
        let mut recovered =
            RecoveredLog::of(&files, &dir, &config, &checkpoint, listing, epochs, rewrite)?;
        // Above the checkpoints, nothing else shows the loss.
        if is_broken && self.log_end_min <= Some(recovered.log_end) {
            let dir = dir.display();
            let end = recovered.log_end;
            recovered
                .damage
                .get_or_insert_with(|| format!("{dir} lacks records from offset {end}"));
        }
        Ok(RecoveredLog { has_compaction, ..recovered })
    }
}

/// The recovery of a log that closed itself. Nothing else changes its files meanwhile.
pub(crate) struct Recovery {
    slot: usize,
    opening: Opening,
    /// Sealed segments whose sync may still fail.
    syncing: Vec<Arc<SealedSegment>>,
    /// Held while a compaction replaces segments.
    sealed: Arc<Mutex<()>>,
}

/// The outcome of a [`Recovery`].
pub(crate) struct RecoveryOutcome {
    /// The log's slot in the writer.
    pub(crate) slot: usize,
    opening: Opening,
    recovered: Result<RecoveredLog, Error>,
}

impl Recovery {
    /// Reads and checks the log, which may take minutes.
    pub(crate) fn run(self) -> RecoveryOutcome {
        let Recovery { slot, mut opening, syncing, sealed } = self;
        let _sealed = sealed.lock();
        if syncing.iter().any(|segment| segment.sync(&opening.files).is_err()) {
            opening.sync_failed = true;
            record_failed_sync(&opening.files, &opening.dir);
        }
        // Checking a log takes a while, and is wasted if the disk is still full.
        let recovered = check_space(&opening.files, &opening.dir).and_then(|()| opening.recover());
        RecoveryOutcome { slot, opening, recovered }
    }
}

impl PartitionLog {
    /// Creates an empty log. If the directory of an earlier log of this name is missing,
    /// `log_end_min` is where that log ended.
    pub(crate) fn create(
        files: &Files,
        parent: &Path,
        id: LogId,
        config: LogConfig,
        log_end_min: Option<Offset>,
    ) -> Result<Self, Error> {
        let name = log_names::for_new_log(&files.disk, parent, &id);
        let name = name.map_err(|error| Error::io(FileOperation::List, parent, &error))?;
        let dir: Arc<Path> = Arc::from(parent.join(name));
        files
            .disk
            .create_dir(&dir)
            .map_err(|error| Error::io(FileOperation::Create, &dir, &error))?;
        write_metadata(files, &dir, &id)?;
        let checkpoint = LogCheckpoint {
            recovery_point: None,
            log_start: None,
            high_watermark: None,
            lost_end: None,
            stop: Stop::Unclean,
        };
        let opening = Opening {
            files: files.clone(),
            dir,
            config,
            checkpoint,
            log_end_min,
            sync_failed: false,
            view: None,
            saved: None,
        };
        Self::open(id, opening)
    }

    /// Adopts the topic id and incarnation of the log's next lease, where its directory has none.
    pub(crate) fn adopt(&mut self, next: &LogId) -> Result<(), Error> {
        let incarnation = self.id.incarnation.or(next.incarnation);
        let adopted = LogId { topic_id: next.topic_id, incarnation, ..self.id.clone() };
        write_metadata(&self.files, &self.dir, &adopted)?;
        self.id = adopted;
        Ok(())
    }

    /// Opens a log from its directory, and repairs what a crash may have left in it.
    pub(crate) fn open(id: LogId, opening: Opening) -> Result<Self, Error> {
        let recovered = opening.recover()?;
        Self::from_recovered(id, opening, recovered)
    }

    fn from_recovered(
        id: LogId,
        opening: Opening,
        mut recovered: RecoveredLog,
    ) -> Result<Self, Error> {
        let Opening { files, dir, config, checkpoint, log_end_min, view, .. } = opening;
        let high_watermark = checkpoint.high_watermark.unwrap_or(recovered.log_start);
        let high_watermark = high_watermark.clamp(recovered.log_start, recovered.log_end);
        let recovery_point = if recovered.trusted {
            recovered.log_end
        } else {
            let recorded = checkpoint.recovery_point.unwrap_or(recovered.log_start);
            recorded.clamp(recovered.log_start, recovered.log_end)
        };
        let view = view.unwrap_or_else(|| Arc::new(ReadView::new(id.clone(), files.clone())));
        let segments = &recovered.segments;
        reopen_undecided(&files, &dir, segments, high_watermark, &mut recovered.producers)?;
        recovered.producers.advance_log_start(recovered.log_start);
        for segment in segments.iter().rev() {
            segment.close_unwritten(&files);
        }
        let loss = loss_of(&dir, &recovered, log_end_min);
        let next_offset = recovered.log_end;
        let log_start = recovered.log_start;
        let had_records = next_offset > Offset::ZERO || loss.is_some();
        let compaction = if recovered.has_compaction {
            CompactionState::load(&files, &dir, next_offset)?
        } else {
            CompactionState::default()
        };
        view.set_compaction(compaction.reaches());
        view.install(LogState {
            segments: recovered.segments,
            epochs: recovered.epochs,
            producers: recovered.producers,
            log_start,
            high_watermark,
            log_end: next_offset,
            loss,
        });
        let mut log = PartitionLog {
            id,
            dir,
            files,
            config,
            view,
            active: recovered.active,
            next_offset,
            recovery_point,
            staged: Vec::new(),
            staged_aborts: Vec::new(),
            comparisons: Default::default(),
            closed: None,
            sync_failed: false,
            was_torn: recovered.was_torn,
            unopened: None,
            open_id: Arc::default(),
            to_sync: recovered.unsynced.into_iter().map(SealedSegment::new).collect(),
            syncing: Vec::new(),
            timed_sync: None,
            synced_truncations: None,
            removed: Vec::new(),
            replaced: Arc::default(),
            compaction,
            sealed: Arc::default(),
            names_durable: false,
            epochs_written: !recovered.epochs_changed,
            epochs_durable: true,
            aborts_durable: false,
            // A log that never had a record has nothing to lose.
            changed: !recovered.trusted && had_records,
        };
        log.write_recovered_state()?;
        log.check_in_debug();
        Ok(log)
    }

    /// Writes what the recovery has corrected and the next start relies on.
    fn write_recovered_state(&mut self) -> Result<(), Error> {
        if self.compaction.is_lowered() {
            self.write_compaction_state()?;
        }
        if self.changed {
            // After a kill, the batches are compared with this file.
            self.complete_epochs()?;
        }
        Ok(())
    }

    /// A placeholder for a log that cannot be opened because of `error`: closed and empty until a
    /// lease opens it.
    pub(crate) fn unopened(id: LogId, opening: Opening, error: &Error) -> Self {
        tracing::error!(
            log = %id, %error,
            "the log is offline until it can be opened, which is retried periodically"
        );
        let Opening { files, dir, config, checkpoint, sync_failed, .. } = opening;
        let view = Arc::new(ReadView::new(id.clone(), files.clone()));
        view.set_closed();
        let indexes = Some(Indexes::new(Offset::ZERO));
        let nothing = Segment::new(&dir, Offset::ZERO, 0, TimestampMs::NONE, indexes);
        PartitionLog {
            id,
            dir,
            files,
            config,
            view,
            active: ActiveSegment::over(nothing),
            next_offset: Offset::ZERO,
            recovery_point: Offset::ZERO,
            staged: Vec::new(),
            staged_aborts: Vec::new(),
            comparisons: Default::default(),
            closed: Some(Arc::from(error.to_string())),
            sync_failed,
            was_torn: false,
            unopened: Some(checkpoint),
            open_id: Arc::default(),
            to_sync: Vec::new(),
            syncing: Vec::new(),
            timed_sync: None,
            synced_truncations: None,
            removed: Vec::new(),
            replaced: Arc::default(),
            compaction: CompactionState::default(),
            sealed: Arc::default(),
            names_durable: false,
            epochs_written: true,
            epochs_durable: true,
            aborts_durable: false,
            changed: false,
        }
    }

    /// The recovery that a closed log needs before it can be reopened.
    pub(crate) fn recovery(&self, slot: usize, config: LogConfig) -> Recovery {
        let checkpoint = self.unopened.unwrap_or(LogCheckpoint {
            recovery_point: Some(self.recovery_point),
            log_start: Some(self.view.log_start()),
            high_watermark: Some(self.view.high_watermark()),
            lost_end: None,
            stop: Stop::Killed,
        });
        let log_end_min = match self.unopened {
            Some(unopened) => unopened.log_end_min(),
            // Records that were already lost are still missing.
            None => Some(self.view.log_end()).max(self.view.loss().map(|loss| loss.log_end)),
        };
        let opening = Opening {
            files: self.files.clone(),
            dir: Arc::clone(&self.dir),
            config,
            checkpoint,
            log_end_min,
            sync_failed: self.sync_failed,
            view: Some(Arc::clone(&self.view)),
            saved: None,
        };
        let syncing = self.syncing.iter().chain(&self.timed_sync).cloned().collect();
        let sealed = self.sealed_lock();
        Recovery { slot, opening, syncing, sealed }
    }

    /// Reopens a closed log after its recovery, with the view that its readers hold.
    pub(crate) fn on_recovered(&mut self, outcome: RecoveryOutcome) -> Result<(), Error> {
        let RecoveryOutcome { mut opening, recovered, .. } = outcome;
        // The high watermark may have risen while the log was checked.
        let high_watermark = Some(self.view.high_watermark());
        opening.checkpoint.high_watermark = opening.checkpoint.high_watermark.max(high_watermark);
        // A compaction of the closed log may still be running, and must notice this.
        let sealed = self.sealed_lock();
        let _sealed = sealed.lock();
        *self = Self::from_recovered(self.id.clone(), opening, recovered?)?;
        self.sealed = Arc::clone(&sealed);
        tracing::info!(log = %self.id, end = %self.view.log_end(), "log reopened");
        Ok(())
    }
}

/// The log's loss, if its end or a damaged batch reveals one.
fn loss_of(dir: &Path, recovered: &RecoveredLog, log_end_min: Option<Offset>) -> Option<Loss> {
    let log_end = recovered.log_end;
    let before = log_end_min.filter(|before| *before > log_end);
    let reason = match (before, &recovered.damage) {
        (None, None) => return None,
        (_, Some(damage)) => damage.clone(),
        (Some(before), None) => {
            format!("{} ends at offset {log_end}, but ended at {before} earlier", dir.display())
        }
    };
    tracing::warn!(%reason, "the log lost records");
    let loss = Loss::new(before.unwrap_or(log_end.next()), reason);
    Some(Loss { epoch_of_damage: recovered.epoch_of_damage, ..loss })
}

/// Records in the directory which topic the log belongs to. Not synced: if a crash removes the
/// file, the log takes the id of its next lease.
pub(super) fn write_metadata(files: &Files, dir: &Path, id: &LogId) -> Result<(), Error> {
    if id.topic_id == TopicId::ZERO {
        return Ok(());
    }
    let metadata = PartitionMetadata { topic_id: id.topic_id, incarnation: id.incarnation };
    let path = dir.join(PARTITION_METADATA_FILE);
    replace_file(files, &path, metadata.to_text().as_bytes())
}

/// Free space required to reopen a log.
const SPACE_NEEDED_BYTES: usize = 64 * 1_024;

/// Checks that a log's directory can be written to.
///
/// # Errors
/// [`Error::Io`] if not, for example because the disk is full.
fn check_space(files: &Files, dir: &Path) -> Result<(), Error> {
    let path = dir.join("space.tmp");
    let needed = [0; SPACE_NEEDED_BYTES];
    // If another program has filled the disk, this frees the space of the ballast file.
    files.space.measure();
    let written = files.disk.create(&path).and_then(|file| file.write_at(0, &needed));
    remove(files, &path)?;
    written.map_err(|error| Error::io(FileOperation::Write, &path, &error))
}

/// Removes files left over by a crash. Returns the segments' files, and the first base that has
/// only index files.
fn tidy_directory(
    files: &Files,
    dir: &Path,
    names: Vec<DirectoryEntry>,
) -> Result<(SegmentListing, Option<Offset>), Error> {
    let mut bases = Vec::new();
    let mut others = BTreeSet::new();
    let mut leftovers = Vec::new();
    for DirectoryEntry { name, .. } in names {
        match SegmentFile::parse(&name) {
            Some((base, SegmentFile::Log)) => bases.push(base),
            Some((base, file)) => {
                others.insert((base, file));
            }
            None if is_leftover(&name) => leftovers.push(name),
            None => files.set_aside.on_listed(dir, &name),
        }
    }
    bases.sort_unstable();
    let mut orphan: Option<Offset> = None;
    for &(base, file) in &others {
        if file != SegmentFile::ProducerSnapshot && bases.binary_search(&base).is_err() {
            remove(files, &file.path(dir, base))?;
            if matches!(file, SegmentFile::OffsetIndex | SegmentFile::TimeIndex) {
                orphan = Some(orphan.map_or(base, |first| first.min(base)));
            }
        }
    }
    for name in &leftovers {
        remove(files, &dir.join(name))?;
    }
    Ok((SegmentListing { bases, others: Some(others), saved: None }, orphan))
}

/// Completes the emptying of a log.
pub(super) fn remove_all_segments(files: &Files, dir: &Path) -> Result<(), Error> {
    let names = list(files, dir)?;
    let parts = names.iter().filter_map(|entry| SegmentFile::parse(&entry.name));
    for (base, file) in parts {
        remove(files, &file.path(dir, base))?;
    }
    Ok(())
}

pub(super) fn list(files: &Files, dir: &Path) -> Result<Vec<DirectoryEntry>, Error> {
    files.disk.list(dir).map_err(|error| Error::io(FileOperation::List, dir, &error))
}

fn is_leftover(name: &str) -> bool {
    [".deleted", ".cleaned", ".swap", ".tmp"].iter().any(|suffix| name.ends_with(suffix))
}

/// Reads a log's epochs; `None` if the file is unusable, so that recovery takes them from the
/// batches.
fn load_epochs(files: &Files, dir: &Path) -> Result<Option<Epochs>, Error> {
    let path = dir.join(LEADER_EPOCH_FILE);
    let Some(bytes) = read_file(files, &path)? else { return Ok(Some(Epochs::new())) };
    match Epochs::parse(&String::from_utf8_lossy(&bytes)) {
        Ok(epochs) => Ok(Some(epochs)),
        Err(reason) => {
            tracing::warn!(path = %path.display(), reason, "rebuilding the leader epochs");
            Ok(None)
        }
    }
}

/// Removes a file if it exists.
pub(super) fn remove(files: &Files, path: &Path) -> Result<(), Error> {
    match files.disk.remove(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io(FileOperation::Remove, path, &error)),
    }
}
