//! The periodic work of a writer: retention, compaction, checkpoints, and the removal of
//! files that no log uses any more. Decides when each is due; never runs a client's command.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::ids::{Offset, TimestampMs};

use super::LogWriter;
use super::lifecycle::record_registration;
use crate::background::Job;
use crate::cleaning::{Cleaning, CleaningKind};
use crate::compaction::pace::Pace;
use crate::compaction::{CompactionMemory, CompactionOutcome, Interruption};
use crate::config::CleanupConfig;
use crate::disk_space::WritePriority;
use crate::error::Error;
use crate::lease::LogReply;
use crate::partition_log::PartitionLog;
use crate::read_view::BUFFERS;
use crate::set_aside::review;
use crate::strays;

/// How often unused indexes are dropped.
const IDLE_MS: i64 = 60_000;

/// When the periodic work was last done, and what is left to do.
#[derive(Default)]
pub(super) struct Upkeep {
    cleanup: CleanupConfig,
    /// The time of the last tick.
    now: TimestampMs,
    checkpointed_at: Option<TimestampMs>,
    idle_dropped_at: Option<TimestampMs>,
    producers_checked_at: Option<TimestampMs>,
    strays_removed_at: Option<TimestampMs>,
    retention_checked_at: Option<TimestampMs>,
    compaction_checked_at: Option<TimestampMs>,
    /// Requested compactions by thread: how far each must get, and who waits for it.
    requested: BTreeMap<usize, (Offset, LogReply<bool>)>,
    /// Files and directories to remove, by time.
    removals: BTreeMap<TimestampMs, Vec<Job>>,
}

impl LogWriter {
    pub(super) fn on_tick(
        &mut self,
        now: TimestampMs,
        cleanup: CleanupConfig,
    ) -> Result<(), Error> {
        self.upkeep.now = now;
        self.upkeep.cleanup = cleanup;
        self.finish_deletions();

        let interval = cleanup.retention_check_ms;
        if is_due(&mut self.upkeep.retention_checked_at, now, interval, FirstRun::AfterInterval)
            || self.files.space.is_full()
        {
            self.delete_expired(now);
        }

        let interval = cleanup.compaction_check_ms;
        if is_due(&mut self.upkeep.compaction_checked_at, now, interval, FirstRun::Now) {
            self.seal_to_free_space();
            self.compact();
        }
        self.remove_files(now);

        self.files.open.close_idle(now);
        BUFFERS.trim();
        if is_due(&mut self.upkeep.idle_dropped_at, now, IDLE_MS, FirstRun::Now) {
            for log in self.logs.iter().flatten() {
                log.forget_idle_indexes();
            }
        }

        let interval = cleanup.producer_check_ms;
        if is_due(&mut self.upkeep.producers_checked_at, now, interval, FirstRun::Now) {
            for log in self.logs.iter().flatten() {
                log.expire_producers(now);
            }
        }

        let interval = strays::REMOVAL_INTERVAL_MS;
        if is_due(&mut self.upkeep.strays_removed_at, now, interval, FirstRun::Now) {
            if self.index == 0 {
                let old = strays::find_old(&self.files.disk, &self.path, now)?;
                for directory in old {
                    self.start(Job::RemoveStray(directory));
                }
            }
            for review in review::due(&self.files, self.logs.iter().flatten(), now) {
                self.start(Job::ReviewSetAside(review));
            }
        }
        let interval = self.shared.checkpoint_interval_ms;
        if is_due(&mut self.upkeep.checkpointed_at, now, interval, FirstRun::Now) {
            if self.removed.is_empty() && self.deleted.is_empty() {
                self.refresh_checkpoints();
            } else {
                self.write_checkpoints()?;
            }
            if self.must_record_registration {
                record_registration(self);
            }
        }
        Ok(())
    }

    pub(super) fn on_measure_space(&mut self) {
        self.files.space.measure();
        if self.index == 0 {
            self.files.space.keep_ballast();
        }
    }

    pub(super) fn on_clean(&mut self, cleaning: &Cleaning, reply: LogReply<bool>) {
        let &Cleaning { kind, end, now, cleanup, .. } = cleaning;
        self.upkeep.now = now;
        self.upkeep.cleanup = cleanup;
        let Some(&slot) = self.slots.get(&cleaning.id.key()) else { return reply(Ok(false)) };
        let ready = self.logs[slot].as_mut().filter(|log| {
            log.id.is_same_log(&cleaning.id)
                && log.closed_because().is_none()
                && log.config == cleaning.config
                && log.view.high_watermark() >= end
        });
        let Some(log) = ready else { return reply(Ok(false)) };
        match kind {
            CleaningKind::Retention => {
                reply(Ok(log.expired_below(now).is_none() || log.delete_expired(now)));
            }
            CleaningKind::Compaction => {
                match (log.seal_for_compaction(end), log.compactable_end(now)) {
                    (Ok(true), Some(last)) => self.compact_on_request(slot, last.min(end), reply),
                    (sealed, _) => reply(sealed),
                }
            }
        }
        self.sync_sealed(slot);
    }

    fn compact_on_request(&mut self, slot: usize, end: Offset, reply: LogReply<bool>) {
        let Some(thread) = self.claim_cleaner() else { return reply(Ok(false)) };
        self.upkeep.requested.insert(thread, (end, reply));
        if let Err(error) = self.start_compaction(slot, thread)
            && let Some((_, reply)) = self.upkeep.requested.remove(&thread)
        {
            reply(Err(error));
        }
    }

    fn finish_deletions(&mut self) {
        let deleted = self.logs.iter().flatten().filter(|log| log.view.is_deleted());
        for id in deleted.map(|log| log.id.clone()).collect::<Vec<_>>() {
            if let Err(error) = self.finish_deletion(&id) {
                tracing::warn!(log = %id, %error, "cannot remove a deleted log yet");
            }
        }
    }

    fn delete_expired(&mut self, now: TimestampMs) {
        for slot in 0..self.logs.len() {
            if self.logs[slot].as_mut().is_some_and(|log| log.delete_expired(now)) {
                self.sync_sealed(slot);
            }
        }
    }

    fn seal_to_free_space(&mut self) {
        let space = &self.files.space;
        if !space.is_full() || space.refuses(WritePriority::Control) {
            return;
        }
        for slot in 0..self.logs.len() {
            if self.logs[slot].as_mut().is_some_and(PartitionLog::seal_to_free_space) {
                self.sync_sealed(slot);
            }
        }
    }

    /// Removes the files that logs have renamed, each after its log's `file.delete.delay.ms`, or
    /// at once if the disk is full.
    fn remove_files(&mut self, now: TimestampMs) {
        // Recovery removes those of a closed log.
        let open = self.logs.iter_mut().flatten().filter(|log| log.closed_because().is_none());
        let removed = open.flat_map(|log| {
            let delay_ms = log.config.file_delete_delay_ms;
            log.take_removed().into_iter().map(move |file| (file, delay_ms))
        });
        for (file, delay_ms) in removed.collect::<Vec<_>>() {
            self.remove_later(Job::RemoveFile(file), delay_ms);
        }
        let later = if self.files.space.is_full() {
            BTreeMap::new()
        } else {
            self.upkeep.removals.split_off(&TimestampMs(now.0.saturating_add(1)))
        };
        let due = std::mem::replace(&mut self.upkeep.removals, later);
        for job in due.into_values().flatten() {
            self.start(job);
        }
    }

    /// Removes a file or directory after a pause. If the process ends first, the next start does
    /// it.
    pub(super) fn remove_later(&mut self, job: Job, delay_ms: i64) {
        if delay_ms <= 0 {
            return self.start(job);
        }
        let due_at = TimestampMs(self.upkeep.now.0.saturating_add(delay_ms));
        self.upkeep.removals.entry(due_at).or_default().push(job);
    }

    /// Compacts the logs that need it most, as many at a time as there are threads.
    pub(super) fn compact(&mut self) {
        let now = self.upkeep.now;
        while let Some(slot) = self.most_in_need_of_compaction() {
            let Some(thread) = self.claim_cleaner() else { return };
            if let Err(error) = self.start_compaction(slot, thread)
                && let Some(log) = &mut self.logs[slot]
            {
                log.postpone_compaction(&error, now);
            }
        }
        self.shared.cleaners.lock().withdraw(self.index);
    }

    fn most_in_need_of_compaction(&self) -> Option<usize> {
        if !self.upkeep.cleanup.compacts || self.closing.is_some() {
            return None;
        }
        let logs = self.logs.iter().enumerate();
        let now = self.upkeep.now;
        let needs =
            logs.filter_map(|(slot, log)| Some((log.as_ref()?.compaction_need(now)?, slot)));
        let most = needs.max_by(|(one, _), (other, _)| {
            one.partial_cmp(other).unwrap_or(std::cmp::Ordering::Equal)
        });
        most.map(|(_, slot)| slot)
    }

    fn claim_cleaner(&self) -> Option<usize> {
        let threads = self.upkeep.cleanup.threads.max(1);
        self.shared.cleaners.lock().claim(self.index, self.background.queue(), threads)
    }

    /// Starts a compaction on a claimed thread, or else releases that.
    fn start_compaction(&mut self, slot: usize, thread: usize) -> Result<(), Error> {
        let cleanup = self.upkeep.cleanup;
        let now = self.upkeep.now;
        let threads = cleanup.threads.max(1);
        let log = self.logs[slot].as_mut().expect("the slot of a log that needs compaction");
        let memory = CompactionMemory {
            key_bytes: cleanup.key_bytes / threads,
            key_load_factor: cleanup.key_load_factor,
            io_buffer_bytes: cleanup.io_buffer_bytes / threads,
        };
        #[expect(clippy::cast_precision_loss, reason = "there are few threads")]
        let bytes_per_second = cleanup.bytes_per_second / threads as f64;
        let is_stopping = self.background.is_stopping();
        let pace = Pace::new(bytes_per_second, is_stopping, Arc::clone(&log.view));
        let job = log.start_compaction(slot, thread, memory, pace, now);
        let job = job.inspect_err(|_| self.shared.cleaners.lock().release(thread))?;
        self.start(Job::Compact(Box::new(job)));
        Ok(())
    }

    /// Handles the end of a compaction, and looks for the next log at once if it was of use.
    pub(super) fn on_compacted(&mut self, outcome: CompactionOutcome) {
        self.shared.cleaners.lock().release(outcome.thread);
        if let Some((end, reply)) = self.upkeep.requested.remove(&outcome.thread) {
            reply(match &outcome.result {
                Ok(compacted) => Ok(compacted.end >= end),
                Err(Interruption::Cancelled) => Ok(false),
                Err(Interruption::Failed(error) | Interruption::Incomplete(error)) => {
                    Err(error.clone())
                }
            });
        }
        let now = self.upkeep.now;
        let log = self.logs.get_mut(outcome.slot).and_then(Option::as_mut);
        if log.is_some_and(|log: &mut PartitionLog| log.on_compacted(outcome, now)) {
            self.compact();
        }
    }

    /// Brings the checkpoints up to date in the background, unless that is still going on.
    fn refresh_checkpoints(&mut self) {
        self.publish_checkpoints();
        if self.shared.checkpoints.needs_write() {
            self.start(Job::Checkpoint(Arc::clone(&self.shared.checkpoints)));
        }
    }
}

/// When periodic work is due if it has never run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstRun {
    Now,
    AfterInterval,
}

/// Whether work that was last done at `last` is due again; if so, it counts as done now.
fn is_due(
    last: &mut Option<TimestampMs>,
    now: TimestampMs,
    interval_ms: i64,
    first_run: FirstRun,
) -> bool {
    let is_due = match *last {
        // The wall clock may have been set back.
        Some(last) => now.0.saturating_sub(last.0).saturating_abs() >= interval_ms,
        None => first_run == FirstRun::Now,
    };
    if is_due || last.is_none() {
        *last = Some(now);
    }
    is_due
}
