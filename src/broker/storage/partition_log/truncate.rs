//! Removes batches: from the end (divergence), all of them (reset), or from the start (a higher
//! log start). Readers see the new bounds before any file changes. Never picks the offset.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::ids::{Offset, TimestampMs};

use super::{PartitionLog, overwrite_sector};
use crate::active_segment::ActiveSegment;
use crate::compaction::swap::{mark_deleted, sync_dir};
use crate::disk::ReadMode;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::hard_links;
use crate::lease::{Follows, Truncated};
use crate::read_view::{Loss, ReadView};
use crate::scan::Scan;
use crate::segment::Segment;
use crate::set_aside;

/// The records of a longer tail are not counted: that would block all logs of the directory.
const COUNTED_BYTES_MAX: u64 = 8 << 20;

/// Where to truncate a log: the segment's index, the position in its file, and the log's new end.
pub(super) struct TruncationPoint {
    pub(super) segment: usize,
    pub(super) position: u64,
    pub(super) log_end: Offset,
    /// No record below this is removed. It is above `log_end` if a gap lies between them.
    pub(super) removed_from: Offset,
}

impl PartitionLog {
    /// Truncates the log to `to`. If that is inside a batch, the whole batch is removed. So is a
    /// gap before the first removed batch: the leader may have records there.
    pub(crate) fn truncate(&mut self, to: Offset, follows: Follows) -> Result<Truncated, Error> {
        self.flush()?;
        self.check_open()?;
        let start = self.view.log_start();
        let end = self.next_offset;
        if to >= end {
            self.forget_empty_epochs()?;
            return Ok(Truncated { log_end: end, records_truncated: 0, starts_over: false });
        }
        if to < start {
            return Err(Error::OffsetOutOfRange { offset: to, start, end });
        }
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        let point =
            self.find_truncation_point(to).inspect_err(|error| self.view.note_damage(error))?;
        let records_truncated = self.records_after(&point);
        self.changed = true;
        debug_assert!(point.log_end <= to, "{}: a truncation keeps nothing from {to} on", self.id);
        let mut log_end = point.log_end;
        let committed = match follows {
            Follows::Leader | Follows::IncompleteLeader => self.view.high_watermark(),
            Follows::Source | Follows::SourceOrSuccessor => end,
        };
        let reaches = self.compaction.reaches();
        let starts_over =
            reaches.iter().any(|reach| reach.forbids_truncation(point.removed_from, committed))
                || self.reopens_compacted_transaction(point.log_end)?;
        if starts_over && follows == Follows::SourceOrSuccessor {
            return Err(Error::Contended { truncations: self.view.truncations() });
        }
        let applied = if starts_over {
            tracing::info!(
                log = %self.id, %to, %end,
                "compaction may have removed older records of the keys that this truncation \
                 removes: the log starts over and is copied again"
            );
            self.note_lost(point.log_end, Offset::ZERO, follows);
            log_end = Offset::ZERO;
            self.apply_reset(log_end)
        } else {
            self.apply_truncation(&point)
        };
        self.or_close(applied)?;
        self.check_in_debug();
        Ok(Truncated { log_end, records_truncated, starts_over })
    }

    /// Keeps what a truncation to `to` will remove in files of their own, durably, if this may be
    /// its last copy. If an incomplete leader lacks committed records, notes a loss, which the
    /// checkpoints record before the truncation.
    pub(crate) fn set_aside_from(&mut self, to: Offset, follows: Follows) -> Result<(), Error> {
        // Damage keeps other replicas from copying the records behind it.
        if follows != Follows::IncompleteLeader && self.view.repair_start().is_none() {
            return Ok(());
        }
        self.flush()?;
        self.check_open()?;
        if !(self.view.log_start()..self.next_offset).contains(&to) {
            return Ok(());
        }
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        let point =
            self.find_truncation_point(to).inspect_err(|error| self.view.note_damage(error))?;
        let segments = self.view.segments();
        let first = &segments[point.segment];
        if point.position < first.bytes() {
            set_aside::copy_truncated(&self.files, first, point.position, point.log_end)?;
        }
        // If the truncation fails, the active segment stays in use.
        self.active.expect_link();
        for segment in segments[point.segment + 1..].iter().filter(|segment| segment.bytes() > 0) {
            set_aside::keep_truncated(&self.files, segment)?;
        }
        sync_dir(&self.files, &self.dir)?;
        if follows == Follows::IncompleteLeader && point.removed_from < self.view.high_watermark()
        {
            self.note_lost(self.next_offset, point.log_end, follows);
        }
        Ok(())
    }

    /// The lowest offset at which the log may end after a truncation to `to`.
    pub(crate) fn end_after_truncation(
        &mut self,
        to: Offset,
        follows: Follows,
    ) -> Result<Offset, Error> {
        self.flush()?;
        self.check_open()?;
        if !(self.view.log_start()..self.next_offset).contains(&to) {
            return Ok(self.next_offset);
        }
        if follows == Follows::Source && !self.compaction.reaches().is_empty() {
            // It may start over.
            return Ok(Offset::ZERO);
        }
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        Ok(self.find_truncation_point(to)?.log_end)
    }

    /// Drops an epoch that begins at the end of the log: this replica led in it but wrote nothing,
    /// and the log it must match may not have that epoch.
    fn forget_empty_epochs(&mut self) -> Result<(), Error> {
        let end = self.next_offset;
        if !self.view.change_epochs(|epochs| epochs.truncate_from_end(end)) {
            return Ok(());
        }
        let written = self.write_epochs();
        self.or_close(written)
    }

    fn find_truncation_point(&self, to: Offset) -> Result<TruncationPoint, Error> {
        find_truncation_point(&self.view, &self.view.segments(), self.view.log_start(), to)
    }

    /// The shared segment of which a truncation to `to` keeps too much for the writer to copy.
    /// Returns each segment only once, so that a copy that fails is not repeated for ever.
    pub(crate) fn segment_to_unshare(&self, to: Offset) -> Option<Arc<Segment>> {
        let segments = self.view.segments();
        let start = self.view.log_start();
        if !(start..self.active.segment.base).contains(&to) {
            return None;
        }
        let point = find_truncation_point(&self.view, &segments, start, to).ok()?;
        let segment = &segments[point.segment];
        let is_due = point.position > hard_links::COPY_BYTES as u64
            && hard_links::is_shared(&self.files, segment).ok()?
            && !segment.was_copy_started.swap(true, Ordering::Relaxed);
        is_due.then(|| Arc::clone(segment))
    }

    /// The number of records that a truncation removes, or of offsets for a long or damaged tail.
    pub(super) fn records_after(&self, point: &TruncationPoint) -> u64 {
        let is_short = self.bytes_after(point) <= COUNTED_BYTES_MAX;
        let counted = is_short.then(|| self.count_records(point).ok()).flatten();
        counted.unwrap_or(u64::try_from(self.next_offset.since(point.removed_from)).unwrap_or(0))
    }

    fn bytes_after(&self, point: &TruncationPoint) -> u64 {
        let segments = self.view.segments();
        let bytes: u64 = segments[point.segment..].iter().map(|segment| segment.bytes()).sum();
        bytes - point.position
    }

    /// Counts the records after a truncation point that clients wrote, without control records.
    fn count_records(&self, point: &TruncationPoint) -> Result<u64, Error> {
        let mut records = 0;
        let mut from = point.position;
        for segment in &self.view.segments()[point.segment..] {
            let end = segment.bytes();
            let mut scan = Scan::headers(segment, &self.files, from, end, ReadMode::MayBlock);
            while let Some(found) = scan.next()? {
                if !found.header.is_control() {
                    // The log may start inside the batch.
                    let offsets = found.header.next_offset().0 - point.log_end.0;
                    records +=
                        u64::try_from(offsets.min(found.header.record_count.into())).unwrap_or(0);
                }
            }
            from = 0;
        }
        Ok(records)
    }

    fn apply_truncation(&mut self, point: &TruncationPoint) -> Result<(), Error> {
        let segments = self.view.segments();
        let kept = &segments[point.segment];
        let removed = &segments[point.segment + 1..];
        self.set_aside_if_damaged(removed)?;
        if !removed.is_empty() {
            self.reactivate(kept)?;
        }

        self.view.lower_end(point.log_end);
        self.active.truncate(point.position, point.log_end);
        self.view.replace_segments(segments[..=point.segment].to_vec());
        self.view.count_truncation();

        // From here on no reader returns data from after the truncation point.
        self.next_offset = point.log_end;
        self.recovery_point = self.recovery_point.min(point.log_end);
        self.to_sync.retain(|sealed| sealed.base() < kept.base);
        self.syncing.retain(|sealed| sealed.base() < kept.base);
        self.remove_segments(removed)?;
        self.active.truncate_files(&self.files, &self.dir)?;
        self.refresh_active()?;
        self.active.update_summary(&self.files, &self.dir)?;

        // The epoch of a first batch that spans the log start begins below it.
        let is_emptied = point.log_end == self.view.log_start();
        let epochs_end = if is_emptied { Offset::ZERO } else { point.log_end };
        self.view.change_epochs(|epochs| epochs.truncate_from_end(epochs_end));
        self.write_epochs()?;
        self.truncate_aborts(point.log_end)?;
        if is_emptied {
            // No record is left that could lack an older one.
            self.forget_compaction()?;
        }
        self.reload_producers()
    }

    /// Makes a sealed segment active again.
    fn reactivate(&mut self, segment: &Arc<Segment>) -> Result<(), Error> {
        let indexes =
            segment.with_indexes(&self.files, ReadMode::MayBlock, |indexes| indexes.clone())?;
        segment.activate(indexes);
        let mut active = ActiveSegment::over(Arc::clone(segment));
        active.resume(segment.bytes());
        self.active = active;
        Ok(())
    }

    /// Recomputes the active segment's first and largest timestamp and its end from its batches.
    fn refresh_active(&mut self) -> Result<(), Error> {
        let segment = Arc::clone(&self.active.segment);
        let end = segment.bytes();
        self.active.read_first_timestamp(&self.files)?;
        let from = segment.with_indexes(&self.files, ReadMode::MayBlock, |indexes| {
            indexes.offsets.last().map_or(0, |entry| u64::from(entry.position))
        })?;
        let mut scan = Scan::headers(&segment, &self.files, from, end, ReadMode::MayBlock);
        let mut last = None;
        while let Some(found) = scan.next()? {
            self.active.note_timestamp(&found.header);
            last = Some(found.header);
        }
        self.active.end_with(last.as_ref());
        Ok(())
    }

    /// Empties the log, which then starts and ends at `start`.
    pub(crate) fn reset(&mut self, start: Offset, follows: Follows) -> Result<Truncated, Error> {
        self.flush()?;
        self.check_open()?;
        if start < Offset::ZERO {
            let first = self.view.log_start();
            let end = self.next_offset;
            return Err(Error::OffsetOutOfRange { offset: start, start: first, end });
        }
        if follows == Follows::Source {
            super::append::check_source_offset(start)?;
        }
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        let log_end = self.view.log_start();
        let all = TruncationPoint { segment: 0, position: 0, log_end, removed_from: log_end };
        let records_truncated = self.records_after(&all);
        self.changed = true;
        self.note_lost(self.next_offset, start, follows);
        let applied = self.apply_reset(start);
        self.or_close(applied)?;
        self.check_in_debug();
        Ok(Truncated { log_end: start, records_truncated, starts_over: false })
    }

    /// Notes that the log is about to lose what [`Self::drop_damaged`] removes. Returns where
    /// that begins; fails if that is below `copied_from`.
    pub(crate) fn note_repair(&mut self, copied_from: Offset) -> Result<Offset, Error> {
        self.flush()?;
        self.check_open()?;
        let Some(from) = self.view.repair_start().filter(|from| *from >= copied_from) else {
            return Err(Error::Contended { truncations: self.view.truncations() });
        };
        self.note_lost(self.next_offset, from, Follows::Leader);
        Ok(from)
    }

    /// Removes everything from `log_end` on, which [`Self::note_repair`] has returned. Reads
    /// nothing of what it removes.
    pub(crate) fn drop_damaged(&mut self, log_end: Offset) -> Result<Truncated, Error> {
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        let start = self.view.log_start();
        let segments = self.view.segments();
        let records_truncated = u64::try_from(self.next_offset.since(log_end)).unwrap_or(0);
        let starts_over = log_end == start;
        self.changed = true;
        let applied = if starts_over {
            self.apply_reset(start)
        } else {
            let kept = segments.partition_point(|segment| segment.base < log_end) - 1;
            let position = segments[kept].bytes();
            let point =
                TruncationPoint { segment: kept, position, log_end, removed_from: log_end };
            self.apply_truncation(&point)
        };
        self.or_close(applied)?;
        self.check_in_debug();
        Ok(Truncated { log_end, records_truncated, starts_over })
    }

    /// Notes that a follower's log, which is about to end at `start`, may have had committed
    /// records up to `log_end`. The follower may still be in sync, and must not lead before it has
    /// caught up again.
    fn note_lost(&self, log_end: Offset, start: Offset, follows: Follows) {
        let had_records = self.view.log_start() < log_end;
        if follows != Follows::Source && had_records && start < log_end {
            let dir = self.dir.display();
            let reason = format!("{dir} ended at offset {log_end}, and is being copied again");
            self.view.add_loss(Loss::new(log_end, reason));
        }
    }

    fn apply_reset(&mut self, start: Offset) -> Result<(), Error> {
        let removed = self.view.segments();
        self.set_aside_if_damaged(&removed)?;
        self.view.set_emptied(start);
        self.view.count_truncation();
        self.begin_emptying(start)?;
        self.to_sync.clear();
        self.syncing.clear();
        self.remove_segments(&removed)?;
        self.active = ActiveSegment::create(&self.files, &self.dir, start)?;
        self.view.replace_segments(vec![Arc::clone(&self.active.segment)]);
        self.next_offset = start;
        self.recovery_point = start;
        self.view.change_epochs(Epochs::clear);
        self.write_epochs()?;
        self.forget_compaction()?;
        self.forget_producers()
    }

    /// Keeps the segments that have records below `start` under second names, until this time.
    pub(crate) fn set_aside_below(
        &mut self,
        start: Offset,
        until: TimestampMs,
    ) -> Result<(), Error> {
        self.flush()?;
        self.check_open()?;
        if start <= self.view.log_start() || start > self.view.high_watermark() {
            return Ok(());
        }
        // The next append would have to copy an active segment that has a second name.
        if self.active.segment.base < start && self.active.bytes() > 0 {
            self.roll(self.next_offset)?;
        }

        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        let segments = self.view.segments();
        for segment in
            segments.iter().filter(|segment| segment.base < start && segment.bytes() > 0)
        {
            set_aside::keep_delayed(&self.files, segment, until)?;
        }
        // Applications wait for this in every partition, and most lose no file yet.
        if segments.get(1).is_none_or(|second| second.base > start) {
            return Ok(());
        }
        sync_dir(&self.files, &self.dir)
    }

    /// Raises the log's start to `start` and removes segments that are entirely below it. A lower
    /// start changes nothing. Returns the current start.
    pub(crate) fn set_log_start(&mut self, start: Offset) -> Result<Offset, Error> {
        self.check_open()?;
        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        self.raise_log_start(start)
    }

    /// As [`Self::set_log_start`]; the caller holds `sealed`.
    pub(super) fn raise_log_start(&mut self, start: Offset) -> Result<Offset, Error> {
        self.flush()?;
        self.check_open()?;
        let now = self.view.log_start();
        let high_watermark = self.view.high_watermark();
        if start <= now {
            return Ok(now);
        }
        if start > high_watermark {
            return Err(Error::OffsetOutOfRange {
                offset: start,
                start: now,
                end: high_watermark,
            });
        }
        if self.config.syncs_before_deleting {
            let synced = self.sync_all();
            self.or_close(synced)?;
            self.recovery_point = self.next_offset;
        }
        if start == self.next_offset {
            self.retire_active()?;
        }
        self.changed = true;
        self.view.set_log_start(start);
        let removed = self.remove_below(start);
        self.or_close(removed)?;
        self.check_in_debug();
        Ok(start)
    }

    /// Empties the files of a log without records. A truncation to its start leaves the batches
    /// below that in them.
    pub(super) fn remove_deleted_batches(&mut self) -> Result<(), Error> {
        let start = self.view.log_start();
        assert_eq!(start, self.next_offset, "{}: only deleted batches are removed", self.id);

        let sealed = Arc::clone(&self.sealed);
        let _sealed = sealed.lock();
        self.retire_active()?;
        let removed = self.remove_below(start);
        self.or_close(removed)
    }

    /// Starts an empty segment, so that the active one can be removed. That one gets no index
    /// files, which would be deleted at once. If a crash keeps it, recovery rebuilds them.
    fn retire_active(&mut self) -> Result<(), Error> {
        if self.active.bytes() == 0 {
            return Ok(());
        }

        self.flush()?;
        let started = self.start_segment(self.next_offset);
        self.or_close(started)
    }

    fn remove_below(&mut self, start: Offset) -> Result<(), Error> {
        let segments = self.view.segments();
        let keep_from = segments.partition_point(|segment| segment.base <= start).max(1) - 1;
        let (removed, kept) = segments.split_at(keep_from);
        if !removed.is_empty() {
            self.view.replace_segments(kept.to_vec());
            for segment in removed {
                self.remove_segment_files(segment)?;
            }
            let first = kept.first().map_or(start, |segment| segment.base);
            self.remove_snapshots_below(first)?;
        }
        self.view.change_producers(|states| states.advance_log_start(start));
        self.view.refresh_transactions();
        if self.view.change_epochs(|epochs| epochs.truncate_from_start(start)) {
            self.write_epochs_with(overwrite_sector)?;
        }
        Ok(())
    }

    /// If the log has known damage, keeps segments that are about to be removed under other names.
    /// The log that it copies next may lack their records, or be lost before they are copied.
    pub(super) fn set_aside_if_damaged(&mut self, removed: &[Arc<Segment>]) -> Result<(), Error> {
        if self.view.repair_start().is_none() {
            return Ok(());
        }
        self.active.expect_link();
        set_aside::keep_segments(&self.files, &self.dir, removed)
    }

    /// Removes segments from the log's end durably, before others take their place: a power cut
    /// must not bring them back after newer batches.
    fn remove_segments(&mut self, removed: &[Arc<Segment>]) -> Result<(), Error> {
        for segment in removed.iter().rev() {
            self.remove_segment_files(segment)?;
        }
        if removed.iter().any(|segment| segment.bytes() > 0) {
            sync_dir(&self.files, &self.dir)?;
        }
        Ok(())
    }

    /// Marks a segment's files as deleted. They are removed after `file.delete.delay.ms`, or by
    /// the next start.
    pub(super) fn remove_segment_files(&mut self, segment: &Segment) -> Result<(), Error> {
        self.names_durable = false;
        // After a truncation, a new segment may get the same name.
        segment.set_replaced();
        self.removed.extend(mark_deleted(&self.files, &self.dir, segment.base)?);
        Ok(())
    }
}

/// Where to truncate `segments` so that nothing from `to` on is left. The log starts at `start`.
pub(super) fn find_truncation_point(
    view: &ReadView,
    segments: &[Arc<Segment>],
    start: Offset,
    to: Offset,
) -> Result<TruncationPoint, Error> {
    // Without the record that ends a mirror's gap, nothing would explain the rest of it.
    let gap = view.next_gap(to);
    let to = gap.map_or(to, |gap| to.min(gap.start).max(start));
    let after = segments.partition_point(|segment| segment.base <= to);
    let index = after.checked_sub(1).expect("the log start is in a segment");
    let segment = &segments[index];
    let search = view.search(segments, segment, to, ReadMode::MayBlock)?;
    let (position, kept_end) =
        search.before.map_or((0, segment.base), |kept| (kept.end(), kept.header.next_offset()));
    let removed_from =
        search.found.map_or(to, |(removed, _)| to.min(removed.header.base_offset).max(start));
    let log_end = kept_end.max(segment.base).max(start);
    Ok(TruncationPoint { segment: index, position, log_end, removed_from })
}
