//! Bounds how fast a compaction reads and writes, and ends it early. Never touches a file.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Interruption;
use crate::read_view::ReadView;

/// Longest pause without a check whether to end.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The pace of one compaction.
pub(crate) struct Pace {
    bytes_per_second: f64,
    started: Instant,
    bytes: f64,
    /// Whether the directory closes.
    is_stopping: Arc<AtomicBool>,
    view: Arc<ReadView>,
    /// The log's truncation count at the beginning: if it changes, the compaction is useless.
    truncations: u64,
}

impl Pace {
    /// Begins now.
    pub(crate) fn new(
        bytes_per_second: f64,
        is_stopping: Arc<AtomicBool>,
        view: Arc<ReadView>,
    ) -> Self {
        let truncations = view.truncations();
        let started = Instant::now();
        Self { bytes_per_second, started, bytes: 0.0, is_stopping, view, truncations }
    }

    /// Whether the compaction must end.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire) || self.view.truncations() != self.truncations
    }

    /// Counts `bytes` towards the rate limit, and sleeps if compaction is ahead of it.
    pub(crate) fn spend(&mut self, bytes: u64) -> Result<(), Interruption> {
        #[expect(clippy::cast_precision_loss, reason = "a pace need not be exact")]
        let spent = bytes as f64;
        self.bytes += spent;
        loop {
            if self.is_cancelled() {
                return Err(Interruption::Cancelled);
            }
            let seconds = self.bytes / self.bytes_per_second.max(1.0);
            let early = seconds - self.started.elapsed().as_secs_f64();
            if early < PAUSE_MAX.as_secs_f64() / 10.0 {
                return Ok(());
            }
            std::thread::sleep(Duration::from_secs_f64(early.min(PAUSE_MAX.as_secs_f64())));
        }
    }
}
