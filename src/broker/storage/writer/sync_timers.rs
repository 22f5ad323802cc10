//! Syncs logs when their `flush.ms` is over. The writer has no clock, so the directory's owner
//! runs the timers. Logs with the same setting share one: a sync may come early.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::LogWriter;
use crate::background::Job;
use crate::partition_log::PartitionLog;

/// Starts a timer that passes its delay to [`LogDir::sync_due`](crate::LogDir::sync_due) when it
/// expires. Called on a writer's thread, so it must not block.
pub type StartSyncTimer = Arc<dyn Fn(Duration) + Send + Sync>;

/// The timers of a directory. Each expiry reaches all writers, so they share one for each delay.
pub(crate) struct RunningTimers {
    start: Option<StartSyncTimer>,
    delays: Mutex<BTreeSet<Duration>>,
}

impl RunningTimers {
    pub(crate) fn new(start: Option<StartSyncTimer>) -> RunningTimers {
        RunningTimers { start, delays: Mutex::default() }
    }

    /// Must be called before the writers are notified.
    pub(crate) fn on_expired(&self, delay: Duration) {
        self.delays.lock().remove(&delay);
    }
}

/// The logs of one writer that wait for a timer.
pub(super) struct SyncTimers {
    running: Arc<RunningTimers>,
    /// The slots of the logs that wait for each running timer, by its delay.
    waiting: BTreeMap<Duration, BTreeSet<usize>>,
}

impl SyncTimers {
    pub(super) fn new(running: Arc<RunningTimers>) -> SyncTimers {
        SyncTimers { running, waiting: BTreeMap::new() }
    }

    /// Makes sure that a timer runs for the log, if it needs one.
    pub(super) fn watch(&mut self, slot: usize, log: &PartitionLog) {
        let Some(delay) = log.sync_delay() else { return };
        let Some(start) = &self.running.start else { return };
        let slots = self.waiting.entry(delay).or_default();
        if slots.is_empty() && self.running.delays.lock().insert(delay) {
            start(delay);
        }
        slots.insert(slot);
    }
}

impl LogWriter {
    /// A log whose previous sync is still running is skipped, and watched again when that ends.
    pub(super) fn on_sync_due(&mut self, delay: Duration) {
        self.write_dirty();
        for slot in self.sync_timers.waiting.remove(&delay).unwrap_or_default() {
            if let Some(job) = self.logs[slot].as_mut().and_then(|log| log.timed_sync_job(slot)) {
                self.start(Job::Sync(job));
            }
        }
    }
}
