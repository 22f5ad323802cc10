//! Plans the writes that backfill one partition. A run executes the steps, and a dry run counts
//! them.
//!
//! The steps are planned one at a time, because a log does not fit into memory. Within a chunk,
//! each step assumes that the unconfirmed writes before it will land where they should.

use client::topic::ReadSlot;

use super::estimate;
use super::meter::Meter;
use crate::backfill::checkpoint::Unconfirmed;
use crate::backfill::comparison::retried;
use crate::backfill::error::Result;
use crate::backfill::offsets::StandbyOffset;
use crate::backfill::records::{self, BatchSize, Chunks, LocalRecord};
use crate::backfill::topics::partition::PartitionPair;

/// The maximum number of fillers in flight.
const FILLERS_MAX: i64 = 1_000;
/// With more offsets than this, a partition will probably need a read slot.
const READ_SLOT_THRESHOLD: i64 = 2_000;

/// The next thing to do in a partition.
pub enum WriteStep<'a> {
    /// Store the checkpoint, which announces the writes that follow.
    SaveCheckpoint,
    /// Append this many fillers at the source.
    Fill(i64),
    /// Append these records at the source, as one batch.
    Write(&'a [LocalRecord]),
    /// Wait until the checkpoint includes all writes, because the next step depends on them.
    Confirm,
    /// Advance to this offset, below which no committed record is left.
    SkipTo(StandbyOffset),
}

#[derive(Clone, Copy)]
enum State {
    /// Committed records may be left to backfill.
    Records,
    /// All records are backfilled, but the source's log may still be shorter than the local one.
    AfterRecords,
    /// Fillers are appended until the source's log ends at `target`.
    FillingEnd { target: StandbyOffset },
}

/// The steps that backfill the committed records below an offset.
pub struct Steps {
    state: State,
    end: StandbyOffset,
    chunks: Chunks,
    /// The chunk being backfilled, whose offsets the checkpoint has announced.
    chunk: Vec<LocalRecord>,
}

impl Steps {
    /// Begins at the partition's checkpoint, or at the start of its log if that is later.
    pub async fn open(
        partition: &mut PartitionPair,
        end: StandbyOffset,
        slot: &ReadSlot,
    ) -> Result<Steps> {
        if partition.backlog(end) > READ_SLOT_THRESHOLD {
            // Wait for the slot first, because the log's start may move during this wait.
            slot.acquire().await;
        }
        // A producer may still have been waiting for the source when the plan was made.
        Box::pin(retried::search(partition, end, slot)).await?;
        let log_start = partition.standby.start().await?;
        partition.checkpoint.expired += partition.backlog(log_start);
        partition.checkpoint.next = partition.checkpoint.next.max(log_start);
        let offsets = partition.checkpoint.next..end;
        let chunks = partition.chunks(offsets).with_slot(slot).after(partition.checkpoint.read);
        Ok(Steps { state: State::Records, end, chunks, chunk: Vec::new() })
    }

    /// The next step, or `None` after the last. Each earlier write must be either in the
    /// partition's checkpoint or in `unconfirmed`.
    pub async fn next(
        &mut self,
        partition: &mut PartitionPair,
        unconfirmed: Unconfirmed,
    ) -> Result<Option<WriteStep<'_>>> {
        if unconfirmed != Unconfirmed::NONE {
            return self.next_behind(partition, unconfirmed).map(Some);
        }
        let step = match self.state {
            State::Records => return self.next_for_records(partition).await.map(Some),
            State::AfterRecords => self.begin_filling_end(partition),
            State::FillingEnd { target } => fill_towards(partition, target),
        };
        partition.checkpoint.is_filling_end = step.is_some();
        Ok(step)
    }

    /// The next step while writes are in flight.
    fn next_behind(
        &self,
        partition: &PartitionPair,
        unconfirmed: Unconfirmed,
    ) -> Result<WriteStep<'_>> {
        let checkpoint = &partition.checkpoint;
        let rest = &self.remaining(partition)[usize::try_from(unconfirmed.records)?..];
        let Some(first) = rest.first() else { return Ok(WriteStep::Confirm) };
        Ok(match checkpoint.fillers_between(unconfirmed, first.offset(), partition.fillers()) {
            Ok(0) => WriteStep::Write(records::next_batch(
                rest,
                checkpoint,
                partition.topic.batch_bytes_max,
            )),
            Ok(count) if unconfirmed.fillers + count <= FILLERS_MAX => WriteStep::Fill(count),
            Ok(_) | Err(_) => WriteStep::Confirm,
        })
    }

    /// The records of the chunk that the checkpoint does not include.
    fn remaining(&self, partition: &PartitionPair) -> &[LocalRecord] {
        let next_offset = partition.checkpoint.next;
        &self.chunk[self.chunk.partition_point(|record| record.offset() < next_offset)..]
    }

    async fn next_for_records(&mut self, partition: &mut PartitionPair) -> Result<WriteStep<'_>> {
        if self.remaining(partition).is_empty() {
            return self.read_chunk(partition).await;
        }
        let rest = self.remaining(partition);
        if let Some(fill) = fill_towards(partition, rest[0].offset()) {
            return Ok(fill);
        }
        let bytes_max = partition.topic.batch_bytes_max;
        Ok(WriteStep::Write(records::next_batch(rest, &partition.checkpoint, bytes_max)))
    }

    async fn read_chunk(&mut self, partition: &mut PartitionPair) -> Result<WriteStep<'static>> {
        // Free the previous chunk first, so that only one is in memory.
        self.chunk = Vec::new();
        let chunk = self.chunks.next().await?;
        partition.checkpoint.read = self.chunks.furthest();
        let Some(chunk) = chunk else {
            self.state = State::AfterRecords;
            return Ok(WriteStep::SkipTo(self.end));
        };
        for local in &chunk {
            partition.topic.check_acceptable(&local.record)?;
        }
        partition.checkpoint.announce(chunk.iter().map(LocalRecord::offset));
        self.chunk = chunk;
        Ok(WriteStep::SaveCheckpoint)
    }

    /// Starts to fill the source's log up to the local end offset, so that an application that has
    /// stored that offset reads the source's next record. If nothing was written after the
    /// failover, the failover's own control records get no fillers.
    fn begin_filling_end(&mut self, partition: &mut PartitionPair) -> Option<WriteStep<'static>> {
        let next = partition.checkpoint.next;
        let was_written =
            partition.failover.log_end_offset.is_none_or(|end| next > StandbyOffset::new(end));
        let target = if was_written { next } else { next.min(partition.mirrored_end) };
        if target.same_at_source() > partition.checkpoint.source_end
            && partition.fillers_before(target) > 0
        {
            self.state = State::FillingEnd { target };
            return Some(WriteStep::SaveCheckpoint);
        }
        None
    }
}

/// The next batch of fillers, or `None` if the source needs no more below `offset`.
fn fill_towards(
    partition: &mut PartitionPair,
    offset: StandbyOffset,
) -> Option<WriteStep<'static>> {
    let count = partition.fillers_before(offset).min(FILLERS_MAX);
    (count > 0).then_some(WriteStep::Fill(count))
}

/// Whether the steps up to `end` would write a record. The backlog does not tell, because it
/// includes control records, such as the one that a stop appends.
pub async fn has_records(partition: &PartitionPair, end: StandbyOffset) -> Result<bool> {
    let log_start = partition.standby.start().await?;
    let offsets = partition.checkpoint.next.max(log_start)..end;
    if offsets.is_empty() {
        return Ok(false);
    }
    Ok(partition.chunks(offsets).next_record().await?.is_some())
}

/// Advances the partition in memory to `end`, as if every step had succeeded.
pub async fn count(
    partition: &mut PartitionPair,
    end: StandbyOffset,
    meter: &Meter<'_>,
) -> Result<()> {
    let slot = partition.topic.standby.read_slot();
    let mut steps = Steps::open(partition, end, &slot).await?;
    let first = partition.checkpoint.next;
    while let Some(step) = steps.next(partition, Unconfirmed::NONE).await? {
        match step {
            WriteStep::SaveCheckpoint | WriteStep::Confirm => {}
            WriteStep::Fill(count) => {
                partition.checkpoint.source_end += count;
                partition.totals.fillers += count;
                partition.totals.filler_requests += 1;
            }
            WriteStep::Write(batch) => {
                partition.advance_past(BatchSize::of(batch)?, meter)?;
                if estimate::has_enough(partition, first, end) {
                    return estimate::extrapolate(partition, first, end, meter);
                }
            }
            WriteStep::SkipTo(offset) => partition.skip_to(offset, meter),
        }
    }
    Ok(())
}
