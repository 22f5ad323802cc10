//! Executes the steps that backfill one partition. No write is ever repeated blindly: after a
//! failure or an unexpected offset, the writer reads the source's log to see what has arrived.

use std::time::Duration;

use client::admin::TIMEOUT;
use client::topic::{Isolation, ReadSlot};
use tokio::time::Instant;

use super::meter::Meter;
use super::steps::{Steps, WriteStep};
use super::window::Window;
use crate::backfill::checkpoint::store::CheckpointStore;
use crate::backfill::comparison::scan;
use crate::backfill::error::{Error, Result};
use crate::backfill::losses;
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::backfill::records::{self, BatchSize, LocalRecord};
use crate::backfill::topics::partition::PartitionPair;

/// Lets a request whose response was lost arrive before the log is read.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Writes one partition's records and fillers to the source.
pub struct BackfillWriter<'a> {
    pub partition: &'a mut PartitionPair,
    pub store: &'a CheckpointStore<'a>,
    pub meter: &'a Meter<'a>,
}

/// How far a failed attempt had come. A writer gives up if that stays the same for too long.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FailurePoint {
    source_end: SourceOffset,
    /// Getting the slot is progress too, so that the wait for it does not use up the time limit.
    has_slot: bool,
}

impl BackfillWriter<'_> {
    /// Backfills the committed records below `end`, and verifies that the source has them.
    pub async fn backfill(mut self, end: StandbyOffset) -> Result<()> {
        self.backfill_with_retries(end).await?;
        Box::pin(losses::verify(self.partition)).await
    }

    async fn backfill_with_retries(&mut self, end: StandbyOffset) -> Result<()> {
        // The slot is kept across retries. That cannot deadlock: readers of the source have their
        // own slots, and never wait for one of the standby's while they hold one.
        let slot = self.partition.topic.standby.read_slot();
        let mut last_failure = None;
        let mut stuck_since = Instant::now();
        while let Err(error) = Box::pin(self.attempt(end, &slot)).await {
            let source_end = self.partition.checkpoint.source_end;
            let failure = FailurePoint { source_end, has_slot: slot.try_acquire() };
            if last_failure != Some(failure) {
                last_failure = Some(failure);
                stuck_since = Instant::now();
            }
            if !error.is_temporary() || stuck_since.elapsed() >= TIMEOUT {
                return Err(error);
            }
            self.meter.report_retry(&self.partition.id, &error);
            self.wait_for_late_writes().await?;
        }
        Ok(())
    }

    /// Reads the source's log until it stops growing. A broker goes on serving requests that it
    /// has received on a connection that is now broken.
    async fn wait_for_late_writes(&mut self) -> Result<()> {
        loop {
            let previous_end = self.partition.checkpoint.source_end;
            tokio::time::sleep(RETRY_PAUSE).await;
            self.store.save_one(self.partition).await?;
            self.partition.topic.source.refresh().await;
            scan::reconcile(self.partition).await?;
            if self.partition.checkpoint.source_end == previous_end {
                return Ok(());
            }
        }
    }

    async fn attempt(&mut self, end: StandbyOffset, slot: &ReadSlot) -> Result<()> {
        let mut steps = Steps::open(self.partition, end, slot).await?;
        let mut window = Window::open(self.partition, self.meter).await?;
        let executed = Box::pin(self.execute_steps(&mut steps, &mut window)).await;
        // Writes are still in flight only after a failure.
        executed.and(window.abandon(self.partition).await)
    }

    async fn execute_steps(&mut self, steps: &mut Steps, window: &mut Window<'_>) -> Result<()> {
        let mut is_checked = false;
        while let Some(step) = steps.next(self.partition, window.unconfirmed()).await? {
            // A source that has lost all of a producer's batches accepts any sequence. One check
            // is enough, because a crash breaks the window's connection.
            if !is_checked && matches!(step, WriteStep::Fill(_) | WriteStep::Write(_)) {
                Box::pin(losses::check(self.partition)).await?;
                Box::pin(self.check_for_newer_records()).await?;
                is_checked = true;
            }
            match step {
                WriteStep::SaveCheckpoint => self.store.save_one(self.partition).await?,
                WriteStep::Fill(count) => self.fill(count, window).await?,
                WriteStep::Write(batch) => self.write(batch, window).await?,
                WriteStep::Confirm => window.confirm_all(self.partition).await?,
                WriteStep::SkipTo(offset) => self.partition.skip_to(offset, self.meter),
            }
        }
        Ok(())
    }

    /// Fails if applications have written to the source since the plan of a restore was made. The
    /// offset of the first batch would show that too late, because in a compacted topic its old
    /// values would already have replaced their newer ones.
    async fn check_for_newer_records(&mut self) -> Result<()> {
        let PartitionPair { source, checkpoint, is_frozen, .. } = &*self.partition;
        if !is_frozen {
            return Ok(());
        }
        let end = source.end(Isolation::Uncommitted).await?;
        if end == checkpoint.source_end {
            return Ok(());
        }
        // If the other writer is a run that has taken over, this fails and says so.
        self.store.save_one(self.partition).await?;
        match Box::pin(scan::scan_source(self.partition, end, &[])).await?.foreign_records {
            0 => Ok(()),
            records => Err(Error::ForeignWriter { records }),
        }
    }

    async fn write(&mut self, batch: &[LocalRecord], window: &mut Window<'_>) -> Result<()> {
        let producer_id = self.partition.producer_ids()?.records;
        let sequence = self.partition.checkpoint.sequence(window.unconfirmed());
        let bytes = records::encode(batch, producer_id, sequence).bytes;
        self.meter.throttle(bytes.len()).await;
        self.store.renew_write_lease(self.partition).await?;
        debug_assert!(
            batch.iter().all(|record| self.partition.has_announced(record.offset())),
            "the offsets of records are stored before the records are sent"
        );
        let may_be_refused = self.partition.topic.may_refuse(batch, bytes.len());
        window.send_batch(bytes, BatchSize::of(batch)?).await;
        if may_be_refused {
            // A filler behind a refused batch would take its offset for good.
            return window.confirm_all(self.partition).await;
        }
        window.make_room(self.partition).await
    }

    async fn fill(&mut self, count: i64, window: &mut Window<'_>) -> Result<()> {
        self.store.renew_write_lease(self.partition).await?;
        window.send_fillers(self.partition, count).await?;
        window.make_room(self.partition).await
    }
}
