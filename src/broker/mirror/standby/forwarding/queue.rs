//! The writes of one sender, which keep their order through every repetition.

use std::collections::VecDeque;

use protocol::backoff::Backoff;
use protocol::ids::TimestampMs;

use super::pending_write::{QueuedWrite, WriteStage};
use crate::problem::Problem;

/// The pauses between the attempts of a write.
const BACKOFF: Backoff = Backoff::new(50, 1_000);

#[derive(Debug)]
pub(super) struct WriteQueue<R> {
    /// Oldest first. Those that were sent precede the others.
    pub writes: VecDeque<QueuedWrite<R>>,
    /// Set from a failed attempt until the source accepts a write.
    pub failed_attempts: Option<FailedAttempts>,
}

#[derive(Debug)]
pub(super) struct FailedAttempts {
    /// Why the last one has failed.
    pub reason: Problem,
    count: u32,
    repeat_at: TimestampMs,
}

impl<R> Default for WriteQueue<R> {
    fn default() -> Self {
        WriteQueue { writes: VecDeque::new(), failed_attempts: None }
    }
}

impl<R> WriteQueue<R> {
    pub fn sent_count(&self) -> usize {
        self.writes.partition_point(QueuedWrite::is_sent)
    }

    pub fn awaits_response(&self) -> bool {
        self.writes.iter().any(|pending| matches!(pending.stage, WriteStage::Sent))
    }

    /// Whether sending all writes again can neither double nor reorder a record.
    pub fn is_repeatable(&self) -> bool {
        self.writes.iter().all(|write| write.header().has_producer_id() || !write.is_in_doubt())
    }

    /// Makes all writes unsent again, and returns the pause before the next attempt.
    pub fn requeue(&mut self, reason: Problem, now: TimestampMs) -> i64 {
        assert!(self.is_repeatable(), "only an idempotent batch is repeated while it is in doubt");
        for write in &mut self.writes {
            write.requeue();
        }
        let count =
            self.failed_attempts.as_ref().map_or(0, |attempts| attempts.count).saturating_add(1);
        let seed = self.writes.front().map_or(0, |first| first.id.number);
        let pause_ms = BACKOFF.delay_ms(count, seed);
        let repeat_at = TimestampMs(now.0 + pause_ms);
        self.failed_attempts = Some(FailedAttempts { reason, count, repeat_at });
        pause_ms
    }

    /// How many of the writes may have been sent by now. None follows a write that has failed, and
    /// a single write finds out whether the source works again.
    pub fn window(&self, now: TimestampMs) -> usize {
        if self.writes.iter().any(|pending| matches!(pending.stage, WriteStage::Responded(Err(_))))
        {
            return 0;
        }
        let attempts = self.failed_attempts.as_ref();
        attempts.map_or(self.writes.len(), |attempts| usize::from(now >= attempts.repeat_at))
    }
}
