//! Tracks the writes of one partition that are in flight, and checks where they have landed.
//!
//! The checkpoint advances only when a batch is acknowledged at the expected offset, which also
//! confirms the fillers before it. If the source refuses a write and accepts a later one, offsets
//! shift, but the sequences keep the records in order.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use client::topic::standby::Pipeline;

use super::BatchSize;
use super::meter::Meter;
use crate::backfill::checkpoint::Unconfirmed;
use crate::backfill::comparison::scan::reconcile;
use crate::backfill::error::{Error, Result};
use crate::backfill::offsets::SourceOffset;
use crate::backfill::topics::partition::PartitionPair;

/// Kafka recognizes duplicates only among a producer's last five batches.
const BATCHES_MAX: usize = 5;
/// No further write is sent while this many bytes are in flight. On a slow link, a filler behind
/// large batches could arrive after another run has taken over.
const BYTES_MAX: usize = 256 << 10;
/// Leaves time for a quota's delay, and for other partitions' batches on a slow link.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(45);

/// A request whose response has not been checked yet.
#[derive(Clone, Copy)]
enum Write {
    Fillers(i64),
    Batch { size: BatchSize, encoded_bytes: usize },
}

/// The writes of one attempt that the checkpoint does not include yet.
pub struct Window<'a> {
    pipeline: Pipeline,
    meter: &'a Meter<'a>,
    in_flight: VecDeque<Write>,
    /// Fillers that were acknowledged, but that no batch has confirmed yet.
    acknowledged_fillers: i64,
    /// Until the leader has accepted a batch, writes are sent one at a time. It may not know the
    /// producer, and would then accept any sequence after a refused batch. This also finds a
    /// missing permission, or a broker that does not lead yet, before that can shift offsets.
    has_accepted_batch: bool,
}

impl<'a> Window<'a> {
    pub async fn open(partition: &PartitionPair, meter: &'a Meter<'a>) -> Result<Window<'a>> {
        let opening = Pipeline::open(&partition.topic.source, partition.index(), WRITE_TIMEOUT);
        Ok(Window {
            pipeline: opening.await.map_err(Error::WriteRecords)?,
            meter,
            in_flight: VecDeque::new(),
            acknowledged_fillers: 0,
            has_accepted_batch: false,
        })
    }

    pub fn unconfirmed(&self) -> Unconfirmed {
        let mut unconfirmed = Unconfirmed { records: 0, fillers: self.acknowledged_fillers };
        for write in &self.in_flight {
            match write {
                Write::Fillers(count) => unconfirmed.fillers += count,
                Write::Batch { size, .. } => unconfirmed.records += size.records,
            }
        }
        unconfirmed
    }

    pub async fn send_batch(&mut self, batch: Bytes, size: BatchSize) {
        self.in_flight.push_back(Write::Batch { size, encoded_bytes: batch.len() });
        self.pipeline.send_batch(batch).await;
    }

    pub async fn send_fillers(&mut self, partition: &PartitionPair, count: i64) -> Result<()> {
        let producer_id = partition.producer_ids()?.fillers;
        // The checkpoint's version serves as the coordinator epoch, so that the source refuses the
        // markers of older runs.
        let coordinator_epoch = partition.version;
        self.pipeline.send_aborts(producer_id, coordinator_epoch, count.try_into()?).await;
        self.in_flight.push_back(Write::Fillers(count));
        Ok(())
    }

    /// Checks the responses that have arrived, and waits until another write may be sent.
    pub async fn make_room(&mut self, partition: &mut PartitionPair) -> Result<()> {
        if !self.has_accepted_batch || !self.pipeline.keeps_order() {
            return self.confirm_all(partition).await;
        }
        while self.is_full() || self.pipeline.has_result().await {
            self.check_oldest(partition).await?;
        }
        Ok(())
    }

    /// Waits for all responses, and advances the checkpoint to the source's end.
    pub async fn confirm_all(&mut self, partition: &mut PartitionPair) -> Result<()> {
        while !self.in_flight.is_empty() {
            self.check_oldest(partition).await?;
        }
        match std::mem::take(&mut self.acknowledged_fillers) {
            count @ (0 | 1) => partition.checkpoint.source_end += count,
            // Kafka merges the results of several markers, so only its log shows how many it took.
            _ => Box::pin(reconcile(partition)).await?,
        }
        Ok(())
    }

    /// Waits for all responses, so that the source's log can be read afterwards. Returns the first
    /// error among them.
    pub async fn abandon(&mut self, partition: &mut PartitionPair) -> Result<()> {
        self.has_accepted_batch = false;
        self.acknowledged_fillers = 0;
        let mut result = Ok(());
        while let Some(write) = self.in_flight.pop_front() {
            result = result.and(self.receive(write, partition).await.map(drop));
        }
        result
    }

    fn is_full(&self) -> bool {
        let batches = self.in_flight.iter().filter_map(|write| match write {
            Write::Fillers(_) => None,
            Write::Batch { encoded_bytes, .. } => Some(encoded_bytes),
        });
        batches.clone().count() >= BATCHES_MAX || batches.sum::<usize>() >= BYTES_MAX
    }

    async fn check_oldest(&mut self, partition: &mut PartitionPair) -> Result<()> {
        let Some(write) = self.in_flight.pop_front() else { return Ok(()) };
        let base_offset = self.receive(write, partition).await?;
        let expected_offset = partition.checkpoint.source_end + self.acknowledged_fillers;
        match write {
            Write::Fillers(count) => self.acknowledged_fillers += count,
            Write::Batch { size, .. } if base_offset == Some(expected_offset) => {
                self.has_accepted_batch = true;
                self.acknowledged_fillers = 0;
                partition.checkpoint.source_end = expected_offset;
                partition.advance_past(size, self.meter)?;
            }
            Write::Batch { .. } => {
                self.abandon(partition).await?;
                let previous_next = partition.checkpoint.next;
                Box::pin(reconcile(partition)).await?;
                if partition.checkpoint.next == previous_next {
                    return Err(Error::AcknowledgedBatchMissing);
                }
            }
        }
        Ok(())
    }

    async fn receive(
        &mut self,
        write: Write,
        partition: &mut PartitionPair,
    ) -> Result<Option<SourceOffset>> {
        let result = self.pipeline.receive().await.map(|base| base.map(SourceOffset::new));
        match write {
            Write::Fillers(count) => {
                result.inspect(|_| partition.totals.fillers += count).map_err(Error::WriteFillers)
            }
            Write::Batch { .. } => result.map_err(Error::WriteRecords),
        }
    }
}
