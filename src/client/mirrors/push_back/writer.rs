//! Executes the steps that push one partition. No write is ever repeated blindly: after a failure
//! or an unexpected offset, the writer reads the source's log to see what has arrived.

use std::time::Duration;

use tokio::time::Instant;

use super::checkpoint::ProducerIds;
use super::error::{Error, Result};
use super::meter::Meter;
use super::partition::Partition;
use super::records::{self, LocalRecord};
use super::steps::{Step, Steps};
use super::store::Store;
use super::survey;
use crate::admin::TIMEOUT;
use crate::topic::{Isolation, ReadSlot};

/// Leaves time for a quota's delay, and for other partitions' batches on a slow link.
const WRITE_DEADLINE: Duration = Duration::from_secs(45);
/// Lets a request whose response was lost arrive before the log is read.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Writes one partition's records and fillers to the source.
pub struct Writer<'a> {
    pub partition: &'a mut Partition,
    pub store: &'a Store<'a>,
    pub meter: &'a Meter<'a>,
}

/// How far a failed attempt had come. A writer gives up if that stays the same for too long.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FailurePoint {
    source_end: i64,
    /// Getting the slot is progress too, so that the wait for it does not use up the time limit.
    has_slot: bool,
}

impl Writer<'_> {
    /// Pushes the committed records below `end`, and verifies that the source has them.
    pub async fn push(mut self, end: i64) -> Result<()> {
        self.push_with_retries(end).await?;
        self.partition.checkpoint.verified = Some(survey::verify(self.partition).await?);
        Ok(())
    }

    async fn push_with_retries(&mut self, end: i64) -> Result<()> {
        // The slot is kept across retries. That cannot deadlock: readers of the source have their
        // own slots, and never wait for one of this cluster's while they hold one.
        let slot = self.partition.topic.here.read_slot();
        let mut last_failure = None;
        let mut stuck_since = Instant::now();
        while let Err(error) = Box::pin(self.execute_steps(end, &slot)).await {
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
            tokio::time::sleep(RETRY_PAUSE).await;
            self.store.save_one(self.partition).await?;
            self.partition.topic.source.refresh().await;
            reconcile(self.partition).await?;
        }
        Ok(())
    }

    async fn execute_steps(&mut self, end: i64, slot: &ReadSlot) -> Result<()> {
        let mut steps = Steps::open(self.partition, end, slot).await?;
        while let Some(step) = steps.next(self.partition).await? {
            match step {
                Step::SaveCheckpoint => self.store.save_one(self.partition).await?,
                Step::Fill(count) => self.fill(count).await?,
                Step::Write(batch) => self.write(batch).await?,
                Step::SkipTo(offset) => self.partition.skip_to(offset, self.meter),
            }
        }
        Ok(())
    }

    async fn write(&mut self, batch: &[LocalRecord]) -> Result<()> {
        let producer_id = self.producer_ids()?.records;
        let partition = &mut *self.partition;
        let bytes = records::encode(batch, producer_id, &partition.checkpoint).bytes;
        self.meter.throttle(bytes.len()).await;
        self.store.renew_lease(partition).await?;
        let write = partition.topic.source.write_within(partition.index(), bytes, WRITE_DEADLINE);
        let base_offset = write.await.map_err(Error::WriteRecords)?;
        if base_offset == partition.checkpoint.source_end {
            return partition.advance_past(batch, self.meter);
        }
        let previous_next = partition.checkpoint.next;
        reconcile(partition).await?;
        if partition.checkpoint.next == previous_next {
            return Err(Error::AcknowledgedBatchMissing);
        }
        Ok(())
    }

    async fn fill(&mut self, count: i64) -> Result<()> {
        self.store.renew_lease(self.partition).await?;
        let producer_id = self.producer_ids()?.fillers;
        let partition = &mut *self.partition;
        // With the checkpoint's version as this epoch, the source refuses older runs' markers.
        let coordinator_epoch = partition.version;
        let source = &partition.topic.source;
        source
            .write_aborts(partition.index(), producer_id, coordinator_epoch, count.try_into()?)
            .await
            .map_err(Error::WriteFillers)?;
        if count > 1 {
            // Kafka merges the results of several markers, so only its log shows how many it took.
            reconcile(partition).await?;
        } else {
            partition.checkpoint.source_end += 1;
        }
        partition.totals.fillers += count;
        Ok(())
    }

    fn producer_ids(&self) -> Result<ProducerIds> {
        self.partition.checkpoint.producer_ids.ok_or(Error::NoProducerIds)
    }
}

/// Advances the checkpoint to the source's end. Fails if another writer has added records there.
pub async fn reconcile(partition: &mut Partition) -> Result<()> {
    let end = partition.topic.source.end(partition.index(), Isolation::Uncommitted).await?;
    let scan = Box::pin(survey::scan_source(partition, end)).await?;
    if scan.foreign_records > 0 {
        return Err(Error::ForeignWriter { records: scan.foreign_records });
    }
    let arrived = scan.checkpoint.records - partition.checkpoint.records;
    partition.totals.records += usize::try_from(arrived)?;
    partition.checkpoint = scan.checkpoint;
    Ok(())
}
