//! The writer's side of a log's compaction: when it is due, and how far it has come. Never reads
//! or rewrites a segment.
//!
//! Compaction may have removed an older record of a key because of a newer one. If that is
//! truncated, or another leader has replaced it before it was copied, the log must be copied
//! again. So the log remembers how far compaction has read, here and in the logs it was copied
//! from.
//!
//! Each entry of `compaction-checkpoint` is `offset epoch kind`: see [`COMPACTED`], [`READ`],
//! [`MIRRORED`] and [`EMPTIED`].

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::batch::BatchHeader;
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{PartitionLog, replace_file};
use crate::checkpoint;
use crate::compaction::pace::Pace;
use crate::compaction::reach::CompactionReach;
use crate::compaction::{CompactionJob, CompactionMemory, CompactionOutcome, Interruption};
use crate::disk::ReadMode;
use crate::disk_space::WritePriority;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::lease::LogAppend;
use crate::log_sync::{checkpoint_path, sync_checkpoint};
use crate::open_files::Files;
use crate::scan::Scan;
use crate::segment::{Segment, read_file};

/// A checkpoint entry: the records below the offset were compacted together.
const COMPACTED: &str = "compacted";
/// Compaction here, or at the leader that the log was copied from, may have
/// read the records below the offset, up to that leader epoch.
const READ: &str = "read";
/// Like [`READ`], for compaction at the source of a mirror.
const MIRRORED: &str = "mirrored";
/// The log is being emptied, and begins again at the offset. A start completes that.
const EMPTIED: &str = "emptied";

/// Pause after a failed compaction. It doubles up to the limit.
const RETRY_MS: i64 = 60_000;
const RETRY_MAX_MS: i64 = 3_600_000;

/// The size from which a full disk has the active segment of an internal topic sealed.
const SEGMENT_BYTES_WHEN_FULL: u64 = 128 << 10;

/// How far a log is compacted.
#[derive(Debug, Clone, Default)]
pub(super) struct CompactionState {
    compacted_to: Offset,
    reaches: Vec<CompactionReach>,
    /// Where the log begins again, while it is being emptied.
    emptied_to: Option<Offset>,
    is_running: bool,
    /// Whether the checkpoint on the disk says that more is compacted than the log has. It must be
    /// rewritten before the log grows, or new records would seem compacted.
    is_lowered: bool,
    /// Consecutive failures, and when to try again.
    failures: u32,
    retry_at: TimestampMs,
}

/// How urgent a log's compaction is; the largest goes first.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(crate) struct CompactionNeed {
    /// Whether records are uncompacted for longer than `max.compaction.lag.ms`.
    is_overdue: bool,
    /// The uncompacted share of the log.
    dirty_ratio: f64,
}

impl CompactionState {
    /// Reads the checkpoint of a log that ends at `log_end`.
    pub(super) fn load(files: &Files, dir: &Path, log_end: Offset) -> Result<Self, Error> {
        let path = checkpoint_path(dir);
        let Some(bytes) = read_file(files, &path)? else { return Ok(Self::default()) };
        let state = Self::parse(&String::from_utf8_lossy(&bytes)).unwrap_or_else(|reason| {
            tracing::warn!(path = %path.display(), reason, "the log will be compacted anew");
            Self::unknown(log_end)
        });
        if state.emptied_to.is_some() {
            return Ok(Self { is_lowered: true, ..Self::default() });
        }
        let is_lowered = state.compacted_to > log_end;
        let compacted_to = state.compacted_to.min(log_end);
        Ok(Self { compacted_to, is_lowered, ..state })
    }

    /// Where the log begins again, if a crash has interrupted its emptying.
    pub(super) fn emptied_to(files: &Files, dir: &Path) -> Result<Option<Offset>, Error> {
        let bytes = read_file(files, &checkpoint_path(dir))?;
        let state = bytes.and_then(|bytes| Self::parse(&String::from_utf8_lossy(&bytes)).ok());
        Ok(state.and_then(|state| state.emptied_to))
    }

    /// The state after a damaged checkpoint: compaction may have read the whole log.
    fn unknown(log_end: Offset) -> Self {
        let mut state = Self::default();
        let reach = CompactionReach::in_this_cluster(log_end, LeaderEpoch::NONE);
        reach.add_to(&mut state.reaches, Offset::ZERO, &[]);
        state
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut state = Self::default();
        for [offset, epoch, kind] in checkpoint::parse_text::<3>(text)? {
            let end = Offset(checkpoint::number(offset)?);
            let epoch = checkpoint::number(epoch)?;
            if kind == COMPACTED {
                state.compacted_to = end;
            } else if kind == EMPTIED {
                state.emptied_to = Some(end);
            } else if [READ, MIRRORED].contains(&kind) {
                let reach = CompactionReach::new(end, LeaderEpoch(epoch), kind == MIRRORED);
                reach.add_to(&mut state.reaches, Offset::ZERO, &[]);
            } else {
                return Err(format!("unknown entry {kind:?}"));
            }
        }
        Ok(state)
    }

    fn to_text(&self) -> String {
        let first = format!("{} 0 {COMPACTED}", self.compacted_to);
        let reaches = self.reaches.iter().map(|CompactionReach { end, epoch, at_source }| {
            format!("{end} {epoch} {}", if *at_source { MIRRORED } else { READ })
        });
        let emptied = self.emptied_to.map(|start| format!("{start} 0 {EMPTIED}"));
        let entries: Vec<_> = [first].into_iter().chain(reaches).chain(emptied).collect();
        checkpoint::to_text(entries.into_iter())
    }

    /// Whether the checkpoint must be written before the log grows.
    pub(super) fn is_lowered(&self) -> bool {
        self.is_lowered
    }

    /// What compaction may have read.
    pub(super) fn reaches(&self) -> &[CompactionReach] {
        &self.reaches
    }
}

impl PartitionLog {
    /// How urgent compaction is; `None` if there is nothing to do.
    pub(crate) fn compaction_need(&self, now: TimestampMs) -> Option<CompactionNeed> {
        let config = self.config.compaction?;
        let state = &self.compaction;
        if self.closed.is_some() || state.is_running || now < state.retry_at {
            return None;
        }
        let segments = self.view.segments();
        let count = self.compactable(&segments, now);
        let is_clean = |index: usize| {
            segments.get(index + 1).is_some_and(|next| next.base <= state.compacted_to)
        };
        let mut clean = 0;
        let mut dirty = 0;
        let mut first_dirty = None;
        for (index, segment) in segments[..count].iter().enumerate() {
            if is_clean(index) {
                clean += segment.bytes();
            } else {
                first_dirty.get_or_insert(segment);
                dirty += segment.bytes();
            }
        }
        let is_overdue = config.lag_max_ms < i64::MAX
            && first_dirty
                .is_some_and(|segment| self.waits_longer(segment, config.lag_max_ms, now));
        #[expect(clippy::cast_precision_loss, reason = "a share need not be exact")]
        let dirty_ratio = dirty as f64 / (clean + dirty).max(1) as f64;
        (dirty > 0 && (is_overdue || dirty_ratio > config.dirty_ratio_min))
            .then_some(CompactionNeed { is_overdue, dirty_ratio })
    }

    /// Seals the records below `end`. Returns whether a compaction that covers them can begin:
    /// their segments are durable and committed, and no other is running.
    pub(crate) fn seal_for_compaction(&mut self, end: Offset) -> Result<bool, Error> {
        if self.active.segment.base < end {
            self.roll(self.next_offset)?;
        }
        let settled = self.recovery_point.min(self.view.high_watermark());
        Ok(settled >= self.active.segment.base && !self.compaction.is_running)
    }

    /// Seals the active segment of a compacted log that keeps growing on a full disk. It would use
    /// up the reserve long before it reached `segment.bytes`. Returns whether it was sealed.
    pub(crate) fn seal_to_free_space(&mut self) -> bool {
        let is_due = self.config.priority > WritePriority::NewRecords
            && self.config.compaction.is_some()
            && self.closed.is_none()
            && self.active.bytes() >= SEGMENT_BYTES_WHEN_FULL;
        // If this fails, the log closes and reports it.
        is_due && self.roll(self.next_offset).is_ok()
    }

    /// Where a compaction would end; `None` if no segment may be compacted.
    pub(crate) fn compactable_end(&self, now: TimestampMs) -> Option<Offset> {
        let segments = self.view.segments();
        let count = self.compactable(&segments, now);
        (count > 0 && self.config.compaction.is_some()).then(|| segments[count].base)
    }

    /// How many of the first segments may be compacted: they are sealed and durable, every
    /// transaction in them is decided, and none is younger than `min.compaction.lag.ms`.
    fn compactable(&self, segments: &[Arc<Segment>], now: TimestampMs) -> usize {
        let lag_min_ms = self.config.compaction.map_or(0, |config| config.lag_min_ms);
        let end = self.view.last_stable_offset().min(self.recovery_point);
        let may_compact = |pair: &&[Arc<Segment>]| {
            let is_young = lag_min_ms > 0
                && pair[0].max_timestamp().0 > now.0.saturating_sub(lag_min_ms)
                && pair[1].base > self.compaction.compacted_to;
            pair[1].base <= end && !is_young
        };
        segments.windows(2).take_while(may_compact).count()
    }

    /// Whether a segment's first record is older than `lag_ms`.
    fn waits_longer(&self, segment: &Segment, lag_ms: i64, now: TimestampMs) -> bool {
        let bytes = segment.bytes();
        let first = Scan::headers(segment, &self.files, 0, bytes, ReadMode::MayBlock).next();
        let first = first.ok().flatten().map(|found| found.header.max_timestamp);
        first.is_some_and(|first| first >= TimestampMs(0) && now.0 - first.0 > lag_ms)
    }

    /// Begins a compaction.
    pub(crate) fn start_compaction(
        &mut self,
        slot: usize,
        thread: usize,
        memory: CompactionMemory,
        pace: Pace,
        now: TimestampMs,
    ) -> Result<CompactionJob, Error> {
        let segments = self.view.segments();
        let end = segments[self.compactable(&segments, now)].base;
        debug_assert!(
            end <= self.view.high_watermark(),
            "{}: compaction reads only committed records",
            self.id
        );
        // Where an earlier epoch begins is not certain if its first records were compacted away.
        let epoch = self.view.with_epochs(Epochs::latest);
        self.add_reach(CompactionReach::in_this_cluster(end, epoch));
        self.write_compaction_state()?;
        self.compaction.is_running = true;
        Ok(CompactionJob {
            slot,
            open_id: Arc::clone(&self.open_id),
            thread,
            view: Arc::clone(&self.view),
            dir: Arc::clone(&self.dir),
            config: self.config.clone(),
            from: self.compaction.compacted_to,
            end,
            now,
            sealed: self.sealed_lock(),
            replaced: Arc::clone(&self.replaced),
            memory,
            pace,
        })
    }

    /// The lock that is held while sealed segments are replaced or removed.
    pub(crate) fn sealed_lock(&self) -> Arc<Mutex<()>> {
        Arc::clone(&self.sealed)
    }

    /// Handles the end of a compaction. Returns whether it made progress.
    pub(crate) fn on_compacted(&mut self, outcome: CompactionOutcome, now: TimestampMs) -> bool {
        let CompactionOutcome { open_id, result, .. } = outcome;
        if !Arc::ptr_eq(&open_id, &self.open_id) {
            return false;
        }
        self.compaction.is_running = false;
        match result {
            Ok(compacted) => {
                tracing::info!(
                    log = %self.id, end = %compacted.end, bytes = compacted.bytes_after,
                    before = compacted.bytes_before, "compacted"
                );
                self.compaction.failures = 0;
                let end = compacted.end.min(self.next_offset);
                self.compaction.compacted_to = self.compaction.compacted_to.max(end);
                let written =
                    self.write_compaction_state().and_then(|()| self.remove_snapshots_below(end));
                self.or_close(written).is_ok()
            }
            Err(Interruption::Cancelled) => false,
            Err(Interruption::Failed(error)) => {
                self.postpone_compaction(&error, now);
                false
            }
            Err(Interruption::Incomplete(error)) => {
                self.close_because(&error);
                false
            }
        }
    }

    /// Notes that the log could not be compacted, and when to try again.
    pub(crate) fn postpone_compaction(&mut self, error: &Error, now: TimestampMs) {
        let pause = RETRY_MS.saturating_mul(1 << self.compaction.failures.min(10));
        self.compaction.failures = self.compaction.failures.saturating_add(1);
        self.compaction.retry_at = TimestampMs(now.0 + pause.min(RETRY_MAX_MS));
        tracing::warn!(
            log = %self.id, %error,
            "compaction failed and will be tried again; the log keeps all its records. If the \
             disk is full, free some space"
        );
    }

    /// Notes whether a copied batch lacks records because the log it comes from was compacted.
    pub(super) fn note_copied(
        &mut self,
        header: &BatchHeader,
        append: &LogAppend,
    ) -> Result<(), Error> {
        if header.is_complete_from(self.next_offset) || self.config.compaction.is_none() {
            return Ok(());
        }
        let mut is_new = false;
        for reach in &append.compacted {
            is_new |= self.add_reach(*reach);
        }
        if is_new { self.write_compaction_state() } else { Ok(()) }
    }

    /// Notes how far compaction may have read. Returns whether that is new.
    pub(super) fn add_reach(&mut self, reach: CompactionReach) -> bool {
        let known = &mut self.compaction.reaches;
        let log_end = self.next_offset;
        self.view.with_epochs(|epochs| reach.add_to(known, log_end, epochs.entries()))
    }

    /// Warns about a log that begins to lead although it is an incomplete copy of a compacted one,
    /// after an unclean election or a failover during the first copy.
    pub(super) fn warn_if_incomplete(&self) {
        let missing = self.view.compaction_above(self.next_offset);
        if let Some(read_to) = missing.iter().map(|reach| reach.end).max() {
            tracing::warn!(
                log = %self.id, log_end = %self.next_offset, %read_to,
                "the latest records of some keys may be missing: this is an incomplete copy of a \
                 compacted log"
            );
        }
    }

    /// Notes durably that the log is being emptied. After a crash, the segments that are left
    /// would look like a complete log.
    pub(super) fn begin_emptying(&mut self, start: Offset) -> Result<(), Error> {
        if self.compaction.reaches.is_empty() {
            return Ok(());
        }
        self.compaction.emptied_to = Some(start);
        self.write_compaction_state()?;
        sync_checkpoint(&self.files, &self.dir)
    }

    /// Starts again with other records.
    pub(super) fn forget_compaction(&mut self) -> Result<(), Error> {
        if self.compaction.reaches.is_empty() {
            return Ok(());
        }
        let is_running = self.compaction.is_running;
        self.compaction = CompactionState { is_running, ..CompactionState::default() };
        self.write_compaction_state()?;
        // The old offsets must not come back over the new records.
        sync_checkpoint(&self.files, &self.dir)
    }

    pub(super) fn write_compaction_state(&mut self) -> Result<(), Error> {
        // Before compaction changes a segment: a follower that copies it must know this.
        self.view.set_compaction(&self.compaction.reaches);
        self.names_durable = false;
        let text = self.compaction.to_text();
        replace_file(&self.files, &checkpoint_path(&self.dir), text.as_bytes())
    }
}
