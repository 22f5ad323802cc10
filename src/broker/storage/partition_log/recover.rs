//! Recovers a log from its directory. Batches below the recovery point are trusted. Above it each
//! one is checked, and the first torn or corrupt one ends the log; indexes, epochs, aborted
//! transactions and producer state are rebuilt. Never trusts the other files without checking
//! them, and sets aside all that it removes from the log's end.

use std::path::Path;
use std::sync::Arc;

use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use self::verify::{Summaries, read_summaries};
use super::aborts::{read_aborted, replace_aborted};
use super::listing::SegmentListing;
use super::open::{LogCheckpoint, Stop, remove, remove_all_segments};
use super::producer_state::{load_saved, load_snapshot, replay, replay_batch, write_snapshot};
use crate::aborted::AbortedTransactions;
use crate::active_segment::{ActiveSegment, UNINDEXED_BYTES_MAX};
use crate::config::LogConfig;
use crate::disk::ReadMode;
use crate::epochs::{Epochs, LEADER_EPOCH_FILE};
use crate::error::{Error, FileOperation};
use crate::open_files::Files;
use crate::producers::ProducerStates;
use crate::scan::{FoundBatch, Scan};
use crate::segment::{Indexes, Segment, SegmentFile};
use crate::{set_aside, summary};

mod verify;

/// Stands for the end of the last segment, which no other segment limits.
const NO_END: Offset = Offset(i64::MAX);

/// The state of a recovered log.
pub(super) struct RecoveredLog {
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) active: ActiveSegment,
    pub(super) log_start: Offset,
    pub(super) log_end: Offset,
    pub(super) epochs: Epochs,
    /// Whether `epochs` differs from its file.
    pub(super) epochs_changed: bool,
    pub(super) producers: ProducerStates,
    /// Sealed segments that may not be durable.
    pub(super) unsynced: Vec<Arc<Segment>>,
    /// Whether the files were trusted unchecked, as after a clean stop.
    pub(super) trusted: bool,
    /// Damage that no kind of stop explains, with its file.
    pub(super) damage: Option<String>,
    /// The leader epoch that the epochs file had for the damaged batch, which `epochs` forgets.
    pub(super) epoch_of_damage: Option<LeaderEpoch>,
    /// Whether a torn tail was removed.
    pub(super) was_torn: bool,
    /// False if the log is known to have no compaction checkpoint.
    pub(super) has_compaction: bool,
}

impl RecoveredLog {
    /// Recovers the segments that are in `listing`. `epochs` is `None` if their file is unusable:
    /// then every batch is checked. `rewrite` writes again what may not be durable.
    pub(super) fn of(
        files: &Files,
        dir: &Arc<Path>,
        config: &LogConfig,
        checkpoint: &LogCheckpoint,
        listing: SegmentListing,
        epochs: Option<Epochs>,
        rewrite: bool,
    ) -> Result<Self, Error> {
        let bases = &listing.bases.clone();
        let first = bases.first().copied().unwrap_or(Offset::ZERO);
        let log_start = checkpoint.log_start.unwrap_or(first).max(first);
        let aborted = read_all_aborted(files, dir, &listing)?;
        let may_lack_end = checkpoint.stop == Stop::Unclean;
        let recorded_epochs = epochs.clone().filter(|all| !all.entries().is_empty());
        let mut walk = Walk {
            summaries: read_summaries(files, dir, &listing)?,
            recorded_epochs,
            files,
            dir,
            config,
            listing,
            log_start,
            segments: Vec::with_capacity(bases.len()),
            epochs_changed: epochs.is_none(),
            epochs: epochs.unwrap_or_default(),
            producers: ProducerStates::new(log_start),
            next_offset: first,
            last_epoch: LeaderEpoch::NONE,
            may_lack_end,
            known_end: checkpoint.log_end_min(),
            clean_end: checkpoint.recovery_point.filter(|_| checkpoint.stop == Stop::Clean),
            rewrite_from: rewrite.then(|| checkpoint.recovery_point.unwrap_or(first)),
            damage: None,
            was_torn: false,
        };
        let Some(last) = bases.last().copied() else {
            let durability = match checkpoint.stop {
                Stop::Clean => Durability::Synced,
                Stop::Killed | Stop::Unclean => Durability::Unknown,
            };
            return walk.finish(None, durability);
        };
        // A leader that lacks the epochs of its records has its followers truncate them.
        let lacks_epochs = walk.epochs_changed
            || walk.lacks_all_epochs(first, last)?
            || walk.lacks_last_sealed_epoch(bases)?;
        let mut suspect =
            if lacks_epochs { Some(first) } else { walk.first_suspect(bases, &aborted)? };
        if checkpoint.stop == Stop::Clean && suspect.is_none() {
            match walk.trust(bases, aborted.clone()) {
                Ok(_) if walk.lacks_last_epoch() => {
                    let reason = format!("{LEADER_EPOCH_FILE} lacks epoch {}", walk.last_epoch);
                    walk.start_over(first, &Error::corrupt_batch(reason));
                    suspect = Some(first);
                }
                // An old copy of the checkpoint, from an earlier topic of this name.
                Ok(_) if walk.clean_end.is_some_and(|end| end < log_start) => {
                    let dir_name = dir.display();
                    tracing::warn!(dir = %dir_name, %log_start, "ignoring a start above the end");
                    let checkpoint = LogCheckpoint { log_start: None, ..*checkpoint };
                    let epochs = Some(walk.epochs);
                    let listing = SegmentListing { others: None, ..walk.listing };
                    return Self::of(files, dir, config, &checkpoint, listing, epochs, rewrite);
                }
                Ok(active) => return walk.finish(Some(active), Durability::Synced),
                // The last segment is not as the clean stop left it.
                Err(error @ Error::CorruptBatch { .. }) => walk.start_over(first, &error),
                Err(error) => return Err(error),
            }
        }
        let known = match checkpoint.stop {
            Stop::Clean => last,
            Stop::Killed | Stop::Unclean => checkpoint.recovery_point.unwrap_or(first),
        };
        let from = suspect.map_or(known, |suspect| suspect.min(known));
        if from < known.min(last) {
            let dir = dir.display();
            tracing::warn!(%dir, %from, "reading the log to rebuild its indexes and epochs");
        }
        let active = walk.check(bases, aborted, from)?;
        walk.finish(Some(active), Durability::Unknown)
    }
}

/// Every segment's aborted transactions; `None` where the file is missing or unusable.
fn read_all_aborted(
    files: &Files,
    dir: &Path,
    listing: &SegmentListing,
) -> Result<Vec<Option<AbortedTransactions>>, Error> {
    let bases = &listing.bases;
    let ends = bases.iter().skip(1).copied().chain([NO_END]);
    bases
        .iter()
        .zip(ends)
        .map(|(base, end)| read_aborted(files, dir, listing, *base, end))
        .collect()
}

/// A walk over a log's segments, from the first to the last.
struct Walk<'a> {
    files: &'a Files,
    dir: &'a Arc<Path>,
    config: &'a LogConfig,
    listing: SegmentListing,
    log_start: Offset,
    /// The sealed segments so far.
    segments: Vec<Arc<Segment>>,
    summaries: Summaries,
    /// The content of the epochs file, if every batch must agree with it.
    recorded_epochs: Option<Epochs>,
    epochs: Epochs,
    epochs_changed: bool,
    producers: ProducerStates,
    next_offset: Offset,
    /// The leader epoch of the last checked batch.
    last_epoch: LeaderEpoch,
    /// Whether a power cut may have taken the log's end.
    may_lack_end: bool,
    /// The checkpoints say that the log has reached this offset.
    known_end: Option<Offset>,
    /// Where the log ended at a clean stop.
    clean_end: Option<Offset>,
    /// Batches from here on are written again: see [`super::Opening::sync_failed`].
    rewrite_from: Option<Offset>,
    damage: Option<String>,
    was_torn: bool,
}

impl Walk<'_> {
    /// Drops what was trusted unchecked. Perhaps only an index is damaged: checking the batches
    /// shows what is missing.
    fn start_over(&mut self, first: Offset, error: &Error) {
        tracing::warn!(dir = %self.dir.display(), %error, "log changed since its clean stop");
        self.listing.others = None;
        self.segments.clear();
        self.producers = ProducerStates::new(self.log_start);
        self.next_offset = first;
    }

    /// Whether there are sealed segments with epochs, but the file with the epochs is missing.
    fn lacks_all_epochs(&self, first: Offset, last: Offset) -> Result<bool, Error> {
        let has_sealed_records = last > self.log_start;
        Ok(has_sealed_records
            && self.epochs.entries().is_empty()
            && self.starts_in_unknown_epoch(first)?)
    }

    /// Trusts all segments; reads only the end of the last one.
    fn trust(
        &mut self,
        bases: &[Offset],
        aborted: Vec<Option<AbortedTransactions>>,
    ) -> Result<ActiveSegment, Error> {
        let last = bases.last().expect("called with at least one segment");
        let mut aborted = aborted.into_iter().flatten();
        for pair in bases.windows(2) {
            self.push_sealed(pair[0], pair[1], aborted.next())?;
        }
        let active = self.resume_last(*last, aborted.next())?;
        if let Some(end) = self.clean_end.filter(|end| *end != self.next_offset) {
            let path = active.segment.path().display();
            let found = self.next_offset;
            let reason = format!("{path} ends at offset {found}, but ended at {end} earlier");
            return Err(Error::corrupt_batch(reason));
        }
        active.segment.set_unchecked();
        self.producers = match &self.listing.saved {
            Some(saved) => load_saved(self.files, self.dir, &self.listing, saved, &active)?,
            None => self.load_snapshot(bases[0], self.next_offset)?,
        };
        let mut segments = self.segments.clone();
        segments.push(Arc::clone(&active.segment));
        if self.producers.end() < self.next_offset {
            replay(self.files, &segments, self.next_offset, &mut self.producers)?;
            write_snapshot(self.files, self.dir, self.next_offset, &self.producers)?;
        }
        Ok(active)
    }

    fn load_snapshot(&self, first: Offset, end: Offset) -> Result<ProducerStates, Error> {
        load_snapshot(self.files, self.dir, self.listing.snapshots(), first, end)
    }

    /// Checks every batch of the segments that reach above `recovery_point`.
    fn check(
        &mut self,
        bases: &[Offset],
        aborted: Vec<Option<AbortedTransactions>>,
        recovery_point: Offset,
    ) -> Result<ActiveSegment, Error> {
        let mut after = bases.partition_point(|base| *base <= recovery_point).max(1);
        if after > 1 && self.starts_in_unknown_epoch(bases[after - 1])? {
            // The epoch begins exactly here, or the file is an old copy: only the batches tell.
            after = 1;
        }
        let (trusted, unchecked) = bases.split_at(after - 1);
        for (pair, aborted) in bases[..=trusted.len()].windows(2).zip(aborted) {
            self.push_sealed(pair[0], pair[1], aborted)?;
        }
        let from = unchecked[0];
        let known = self.epochs.clone();
        // Entries that no batch contradicts stay: compaction may have removed all their batches.
        let before = from.0.checked_sub(1).and_then(|last| known.epoch_at(Offset(last)));
        self.last_epoch = before.unwrap_or(LeaderEpoch::NONE);
        let active = self.check_all(unchecked)?;
        self.epochs_changed |= self.epochs != known;
        Ok(active)
    }

    /// Checks the `unchecked` segments, up to the first bad batch.
    fn check_all(&mut self, unchecked: &[Offset]) -> Result<ActiveSegment, Error> {
        let from = unchecked[0];
        let first = self.segments.first().map_or(from, |segment| segment.base);
        self.producers = self.load_snapshot(first, from)?;
        replay(self.files, &self.segments, from, &mut self.producers)?;
        let (last, earlier) = unchecked.split_last().expect("the last segment is always checked");
        for (at, base) in earlier.iter().enumerate() {
            let (mut active, whole) = self.check_segment(*base, unchecked[at + 1])?;
            if !whole {
                self.remove_segments(&unchecked[at + 1..])?;
                return Ok(active);
            }
            active.complete_indexes(self.files, self.dir)?;
            active.segment.seal();
            write_snapshot(self.files, self.dir, unchecked[at + 1], &self.producers)?;
            self.segments.push(active.segment);
        }
        Ok(self.check_segment(*last, NO_END)?.0)
    }

    /// Completes the recovery. A log that ends below its start restarts there, empty.
    fn finish(
        mut self,
        active: Option<ActiveSegment>,
        durability: Durability,
    ) -> Result<RecoveredLog, Error> {
        let active = match active {
            Some(active) if self.next_offset >= self.log_start => active,
            Some(_) | None => {
                self.discard()?;
                ActiveSegment::create(self.files, self.dir, self.log_start)?
            }
        };
        self.producers.advance_log_start(self.log_start);
        let unsynced = match durability {
            Durability::Synced => Vec::new(),
            Durability::Unknown => self.segments.clone(),
        };
        self.segments.push(Arc::clone(&active.segment));
        self.epochs_changed |= self.rewrite_from.is_some();
        let is_emptied = self.next_offset == self.log_start && self.log_start > Offset::ZERO;
        // The last epoch of an emptied log begins at its end, and still says where that was.
        let end = if is_emptied { self.next_offset.next() } else { self.next_offset };
        // After a power cut, a batch with another epoch may be one that a truncation had removed.
        let is_same_history = self.damage.is_some() && !self.may_lack_end;
        let recorded_epochs = self.recorded_epochs.filter(|_| is_same_history);
        let epoch_of_damage = recorded_epochs.and_then(|epochs| epochs.epoch_at(self.next_offset));
        self.epochs_changed |= self.epochs.truncate_from_end(end);
        self.epochs_changed |= self.epochs.truncate_from_start(self.log_start);
        Ok(RecoveredLog {
            segments: self.segments,
            active,
            log_start: self.log_start,
            log_end: self.next_offset,
            epochs: self.epochs,
            epochs_changed: self.epochs_changed,
            producers: self.producers,
            unsynced,
            trusted: matches!(durability, Durability::Synced),
            damage: self.damage,
            epoch_of_damage,
            was_torn: self.was_torn,
            has_compaction: true,
        })
    }

    /// Checks one segment's batches, which must end at or below `end`, and rebuilds its indexes.
    /// Truncates the segment at the first bad batch. Returns whether there was none.
    fn check_segment(
        &mut self,
        base: Offset,
        end: Offset,
    ) -> Result<(ActiveSegment, bool), Error> {
        let bytes = self.size_of(base)?;
        let indexes = Some(Indexes::new(base));
        let segment = Segment::new(self.dir, base, bytes, TimestampMs::NONE, indexes);
        self.next_offset = self.next_offset.max(base);
        let mut active = ActiveSegment::over(Arc::clone(&segment));
        let mut aborted = AbortedTransactions::new();
        let mut scan = Scan::whole(&segment, self.files, 0, bytes);
        let gaps = self.recorded_gaps(&segment)?;
        let summary = self.summary(base);
        let fault = loop {
            if summary.is_some_and(|summary| summary.extent.agrees_with(&active.extent())) {
                segment.set_summary(summary);
            }
            match self.next_good(&mut scan, end, gaps) {
                Ok(None) => break self.missing_end(&active, end)?,
                Ok(Some((found, bytes))) => {
                    self.accept(&segment, &found, &bytes)?;
                    active.note_batch(&found.header, self.config);
                    self.next_offset = found.header.next_offset();
                    for transaction in replay_batch(&mut self.producers, &found.header, bytes) {
                        aborted.append(transaction);
                    }
                }
                Err(error @ Error::CorruptBatch { .. }) => break Some(error),
                Err(error) => return Err(error),
            }
        };
        let is_unconfirmed = self.check_summary(&active, gaps, fault.is_none())?;
        for file in [SegmentFile::OffsetIndex, SegmentFile::TimeIndex] {
            if self.listing.may_have(base, file) {
                remove(self.files, &file.path(self.dir, base))?;
            }
        }
        if let Some(error) = &fault {
            let path = segment.path();
            let kept = active.bytes();
            tracing::warn!(
                path = %path.display(), kept, bytes, %error, "log truncated at a bad batch"
            );
            if self.is_interrupted_write(&segment, kept, end)? {
                self.was_torn = true;
                set_aside::copy_torn(self.files, &segment, kept, self.next_offset)?;
            } else {
                self.damage.get_or_insert_with(|| format!("{}: {error}", path.display()));
                set_aside::copy_damaged(self.files, &segment)?;
            }
            active.truncate_batches(self.files)?;
        }
        active.publish();
        if is_unconfirmed {
            active.write_summary(self.files, self.dir, None)?;
        } else {
            active.update_summary(self.files, self.dir)?;
        }
        if !aborted.entries().is_empty()
            || self.listing.may_have(base, SegmentFile::TransactionIndex)
        {
            replace_aborted(self.files, self.dir, base, &aborted)?;
        }
        set_aborted(&segment, Some(aborted));
        Ok((active, fault.is_none()))
    }

    /// Notes the epoch of a checked batch, and writes the batch again if a sync has failed.
    fn accept(
        &mut self,
        segment: &Segment,
        found: &FoundBatch,
        bytes: &[u8],
    ) -> Result<(), Error> {
        let header = &found.header;
        if self.rewrite_from.is_some_and(|from| header.next_offset() > from) {
            let written = segment.file(self.files)?.write_at(found.position, bytes);
            written.map_err(|error| Error::io(FileOperation::Write, segment.path(), &error))?;
        }
        let epoch = header.leader_epoch;
        // After a truncation, a lower epoch may follow a deleted batch.
        let is_deleted = header.next_offset() <= self.log_start;
        if !is_deleted && epoch >= LeaderEpoch(0) {
            let first = header.base_offset.max(self.log_start);
            if self.epochs.epoch_at(first) != Some(epoch) || self.epochs.contradicts(header) {
                self.epochs.assign(epoch, first);
            }
            self.last_epoch = epoch;
        }
        Ok(())
    }

    /// Adds a segment without checking its batches, which end below `end`; missing or damaged
    /// indexes are rebuilt.
    fn push_sealed(
        &mut self,
        base: Offset,
        end: Offset,
        aborted: Option<AbortedTransactions>,
    ) -> Result<(), Error> {
        let bytes = self.size_of(base)?;
        let summary = self.summary(base);
        let recorded = summary.and_then(|summary| summary.indexes);
        let largest = Indexes::probe(self.files, self.dir, base, end, bytes)?
            .filter(|largest| recorded.is_none_or(|recorded| recorded.max_timestamp == *largest));
        let segment = match largest {
            Some(largest) => {
                let segment = Segment::new(self.dir, base, bytes, largest, None);
                segment.set_summary(summary);
                set_aborted(&segment, aborted);
                segment
            }
            None => {
                let mut active = self.rebuild_indexes(base, bytes)?;
                set_aborted(&active.segment, aborted);
                active.create_indexes(self.files, self.dir)?;
                active.segment.seal();
                active.segment
            }
        };
        segment.set_unchecked();
        self.segments.push(segment);
        Ok(())
    }

    fn rebuild_indexes(&self, base: Offset, bytes: u64) -> Result<ActiveSegment, Error> {
        let indexes = Some(Indexes::new(base));
        let segment = Segment::new(self.dir, base, bytes, TimestampMs::NONE, indexes);
        let mut active = ActiveSegment::over(Arc::clone(&segment));
        let mut scan = Scan::headers(&segment, self.files, 0, bytes, ReadMode::MayBlock);
        loop {
            match scan.next() {
                // The scan has read all of a small segment anyway.
                Ok(Some(found))
                    if bytes <= UNINDEXED_BYTES_MAX && scan.checked(&found).is_err() =>
                {
                    active.note_batch(
                        &self.with_safe_timestamp(&segment, found.header),
                        self.config,
                    );
                }
                Ok(Some(found)) => active.note_batch(&found.header, self.config),
                Ok(None) => return Ok(active),
                // Readers report the damage when they reach it; the log continues in later
                // segments.
                Err(error @ Error::CorruptBatch { .. }) => {
                    tracing::error!(%error, "a segment is damaged and can only be read in part");
                    return Ok(active);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Dates a damaged batch no earlier than its first record and the file's last write, so that
    /// retention does not delete it early. Truncating would lose the intact batches after it.
    fn with_safe_timestamp(&self, segment: &Segment, header: BatchHeader) -> BatchHeader {
        let path = segment.path();
        let offset = header.base_offset;
        tracing::warn!(path = %path.display(), %offset, "a batch does not match its checksum");
        let written = self.files.disk.modified(path).unwrap_or(TimestampMs::NONE);
        let max_timestamp = header.max_timestamp.max(header.base_timestamp).max(written);
        // The timestamp of an empty batch would be ignored.
        BatchHeader { max_timestamp, record_count: header.record_count.max(1), ..header }
    }

    /// Opens the last segment after a clean stop: its indexes are complete, if it needs any, and
    /// its end is the log's.
    fn resume_last(
        &mut self,
        base: Offset,
        aborted: Option<AbortedTransactions>,
    ) -> Result<ActiveSegment, Error> {
        let bytes = self.size_of(base)?;
        let summary = self.summary(base);
        self.next_offset = base;
        let is_unindexed = bytes <= UNINDEXED_BYTES_MAX
            && !self.listing.may_have(base, SegmentFile::OffsetIndex)
            && !self.listing.may_have(base, SegmentFile::TimeIndex);
        let indexes = if is_unindexed {
            None
        } else {
            Indexes::load(self.files, self.dir, base, bytes, summary)?
        };
        let must_create_indexes = indexes.is_none() && !is_unindexed && bytes > 0;
        let mut active = match indexes {
            None => self.rebuild_indexes(base, bytes)?,
            Some(indexes) => {
                let from = indexes.offsets.last().map_or(0, |entry| u64::from(entry.position));
                let largest =
                    indexes.times.last().map_or(TimestampMs::NONE, |last| last.timestamp);
                let segment = Segment::new(self.dir, base, bytes, largest, Some(indexes));
                segment.set_summary(summary);
                let mut active = ActiveSegment::over(segment);
                active.resume(bytes);
                active.read_first_timestamp(self.files)?;
                active.set_bytes_since_entry(bytes - from);
                active
            }
        };
        let segment = Arc::clone(&active.segment);
        segment.set_summary(summary);
        set_aborted(&segment, aborted);
        let from = segment.with_indexes(self.files, ReadMode::MayBlock, |indexes| {
            indexes.offsets.last().map_or(0, |entry| u64::from(entry.position))
        })?;
        let mut scan = Scan::headers(&segment, self.files, from, bytes, ReadMode::MayBlock);
        let mut last = None;
        while let Some(found) = scan.next()? {
            self.check_follows(&found.header)?;
            // A newer epoch has the whole log checked, since the file may be an older copy.
            if found.header.leader_epoch <= self.epochs.latest() {
                self.check_epoch(&found.header)?;
            }
            self.next_offset = found.header.next_offset();
            self.last_epoch = found.header.leader_epoch;
            active.note_timestamp(&found.header);
            active.note_last(&found.header, found.position);
            last = Some(found.header);
        }
        active.end_with(last.as_ref());
        if summary.is_some_and(|summary| !summary.extent.agrees_with(&active.extent())) {
            return Err(summary::contradiction(&segment));
        }
        if must_create_indexes {
            active.create_indexes(self.files, self.dir)?;
        }
        Ok(active)
    }

    fn size_of(&self, base: Offset) -> Result<u64, Error> {
        let path = SegmentFile::Log.path(self.dir, base);
        self.files.disk.size(&path).map_err(|error| Error::io(FileOperation::Stat, &path, &error))
    }

    /// Removes the segments after a truncation, the last one first, so a crash leaves no gap.
    fn remove_segments(&self, bases: &[Offset]) -> Result<(), Error> {
        for base in bases.iter().rev() {
            tracing::warn!(dir = %self.dir.display(), %base, "removing a truncated segment");
            let path = SegmentFile::Log.path(self.dir, *base);
            if self.damage.is_some() {
                set_aside::rename(self.files, &path)?;
            } else if self.size_of(*base)? > 0 {
                set_aside::rename_torn(self.files, &path)?;
            }
            for file in SegmentFile::ALL {
                remove(self.files, &file.path(self.dir, *base))?;
            }
        }
        Ok(())
    }

    /// Removes everything; the log restarts empty at its start.
    fn discard(&mut self) -> Result<(), Error> {
        remove_all_segments(self.files, self.dir)?;
        self.segments.clear();
        self.epochs_changed |= !self.epochs.entries().is_empty();
        self.epochs.clear();
        self.producers = ProducerStates::new(self.log_start);
        self.next_offset = self.log_start;
        Ok(())
    }
}

fn set_aborted(segment: &Segment, aborted: Option<AbortedTransactions>) {
    segment.change_aborted(|now| *now = aborted.unwrap_or_default());
}

/// Whether the segments that recovery found are known to be on the disk.
#[derive(Clone, Copy)]
enum Durability {
    /// They are as a clean stop left them.
    Synced,
    /// They have to be synced again.
    Unknown,
}
