//! The throttle and the progress that all partitions of a backfill share.

use std::cell::Cell;
use std::time::Duration;

use protocol::ids::TopicPartition;
use tokio::time::Instant;

use crate::backfill::error::Error;
use crate::backfill::event::{BackfillEvent, Events, PassProgress};

/// Measures one pass over the partitions.
pub struct Meter<'a> {
    events: Events<'a>,
    rate_mb: Option<u32>,
    /// When the throttle lets the next batch through.
    next_turn: Cell<Instant>,
    progress: Cell<PassProgress>,
}

impl<'a> Meter<'a> {
    pub fn new(events: Events<'a>, offsets_total: i64, rate_mb: Option<u32>) -> Meter<'a> {
        let progress = Cell::new(PassProgress { offsets_done: 0, offsets_total, bytes: 0 });
        Meter { events, rate_mb, next_turn: Cell::new(Instant::now()), progress }
    }

    /// Waits until a batch of this size may be sent.
    pub async fn throttle(&self, bytes: usize) {
        let Some(rate_mb) = self.rate_mb else { return };
        // At 1 MB/s, a byte takes a microsecond.
        let duration = Duration::from_micros(u64::try_from(bytes).unwrap_or(u64::MAX)) / rate_mb;
        let turn = self.next_turn.get().max(Instant::now());
        self.next_turn.set(turn + duration);
        tokio::time::sleep_until(turn).await;
    }

    /// Reports that more offsets are done.
    pub fn add(&self, offsets: i64, bytes: usize) {
        if offsets > 0 {
            let mut progress = self.progress.get();
            progress.offsets_done += offsets;
            // The padding grows if applications delete records meanwhile.
            progress.offsets_total = progress.offsets_total.max(progress.offsets_done);
            progress.bytes += bytes;
            self.progress.set(progress);
            self.events.send(BackfillEvent::Progress(progress));
        }
    }

    pub fn report_retry(&self, partition: &TopicPartition, cause: &Error) {
        self.events.send(BackfillEvent::Retrying {
            progress: self.progress.get(),
            partition,
            cause,
        });
    }
}
