//! Makes an empty partition of the source begin at the offset at which the standby's log does.
//! Kafka accepts no batch that skips offsets, so this writes empty records, and then deletes them.
//!
//! All padding has the same producer id, and each record's sequence is the offset that it is meant
//! for. A batch is sent only once everything before it is known to be padding. So if a batch's
//! offset equals its sequence, any run can conclude that no other writer's record lies below it.
//! Nothing is deleted without that proof. The sequences also make the source ignore a late batch
//! of an earlier run.

use std::collections::BTreeSet;
use std::ops::Range;

use client::admin::TIMEOUT;
use client::admin::group::GroupListing;
use client::topic::standby::Pipeline;
use client::topic::{Isolation, ReadSlot};
use client::wait::Wait;
use protocol::batch::{BatchBuilder, BatchHeader, RecordBatch};
use protocol::compression::Compression;
use protocol::error_code::ErrorCode;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::checkpoint::store::CheckpointStore;
use super::checkpoint::{PRODUCER_IDS_START, SEQUENCES};
use super::concurrency::concurrently;
use super::context::BackfillContext;
use super::error::{Error, Result};
use super::event::ProgressStep;
use super::records::meter::Meter;
use super::records::window::WRITE_TIMEOUT;
use super::records::writer::RETRY_PAUSE;
use super::topics::partition::PartitionPair;
use super::{Blocker, losses};
use crate::backfill::offsets::{SourceOffset, StandbyOffset};
use crate::codes::FailbackFailure;

const PRODUCER_ID: ProducerId = ProducerId(PRODUCER_IDS_START - 1);
/// The most that an empty record takes before compression, which the source may undo.
const RECORD_BYTES_MAX: usize = 9;
/// Enough to find the first record of most logs.
const FETCH_BYTES: i32 = 64 << 10;

/// The description of a group needs a permission for the group, and for the topics that it reads.
const DENIALS: [ErrorCode; 2] =
    [ErrorCode::GroupAuthorizationFailed, ErrorCode::TopicAuthorizationFailed];

/// What a partition of the source holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceContent {
    Nothing,
    Padding,
    /// Padding, followed by another writer's records.
    Mixed,
    Records,
}

/// Writes and deletes the padding that the checkpoints call for. It must precede staging.
pub async fn pad(context: &BackfillContext<'_>, partitions: &mut [PartitionPair]) -> Result<()> {
    let is_due = |partition: &PartitionPair| partition.checkpoint.pending_padding.is_some();
    if !partitions.iter().any(is_due) {
        return Ok(());
    }
    Box::pin(check_nobody_reads_padding(context, partitions)).await?;
    let _step = context.events.begin(ProgressStep::Padding);
    let due: Vec<_> = partitions.iter_mut().filter(|partition| is_due(partition)).collect();
    let offsets = due.iter().map(|partition| partition.totals.padding).sum();
    let store = &context.store;
    let meter = &Meter::new(context.events, offsets, context.options.rate_mb);
    let tasks = due.into_iter().map(async |partition| {
        let id = partition.id.clone();
        let padded = Box::pin(PaddingWriter { partition, store, meter }.run()).await;
        padded.map_err(|error| {
            if matches!(error, Error::Refused(_)) { error } else { error.in_partition(&id) }
        })
    });
    concurrently(tasks).await.map(drop)
}

/// Deletes padding that has reappeared. Kafka stores a log's start offset only once a minute,
/// so a crash can bring deleted padding back, even after the restore has ended.
pub async fn delete_returned_padding(
    context: &BackfillContext<'_>,
    partitions: &mut [PartitionPair],
    is_selected: fn(&PartitionPair) -> bool,
) -> Result<()> {
    let store = &context.store;
    let selected = partitions.iter_mut().filter(|partition| {
        is_selected(partition) && partition.checkpoint.pending_padding.is_none()
    });
    let deletions = selected.map(async |partition| {
        let deleted = Box::pin(delete_padding(partition, store)).await;
        deleted.map_err(|error| error.in_partition(&partition.id))
    });
    concurrently(deletions).await.map(drop)
}

/// Fails if a group at the source is reading a topic that gets padding. This includes the
/// groups that the standby does not know.
async fn check_nobody_reads_padding(
    context: &BackfillContext<'_>,
    partitions: &[PartitionPair],
) -> Result<()> {
    let padded = partitions.iter().filter(|partition| partition.totals.padding > 0);
    let topics: BTreeSet<_> = padded.map(|partition| &partition.id.topic).collect();
    let mut listings = context.source.groups().await.map_err(Error::at_source)?;
    listings.retain(|listing| listing.has_members() && listing.has_offsets());
    let checks = listings.into_iter().map(async |GroupListing { id, group_type, .. }| {
        let found = match context.source.group(&id).of_type(&group_type).describe().await {
            // The plan warns of the readers that this login may not see.
            Err(error) if error.code().is_some_and(|code| DENIALS.contains(&code)) => None,
            found => found.map_err(Error::at_source)?,
        };
        let members = found.map(|group| group.members).unwrap_or_default();
        let mut assigned = members.iter().flat_map(|member| &member.assignment);
        Ok(assigned.any(|partition| topics.contains(&partition.topic)).then_some(id))
    });
    let groups: Vec<_> = concurrently(checks).await?.into_iter().flatten().collect();
    if groups.is_empty() {
        Ok(())
    } else {
        Err(FailbackFailure::PaddingWouldBeRead { groups }.into())
    }
}

/// Pads one partition.
struct PaddingWriter<'a> {
    partition: &'a mut PartitionPair,
    store: &'a CheckpointStore<'a>,
    meter: &'a Meter<'a>,
}

impl PaddingWriter<'_> {
    async fn run(mut self) -> Result<()> {
        // The slots limit how many partitions have a batch in memory, or waiting at the source.
        let slot = self.partition.topic.standby.read_slot();
        slot.acquire().await;
        let mut reached = None;
        let mut wait = Wait::new(TIMEOUT, RETRY_PAUSE);
        while let Err(error) = Box::pin(self.attempt(&slot)).await {
            let end = self.partition.checkpoint.source_end;
            if reached.replace(end) != Some(end) {
                wait = Wait::new(TIMEOUT, RETRY_PAUSE);
            }
            let is_misplaced = matches!(error, Error::AcknowledgedBatchMissing);
            let may_pass = error.is_temporary() || error.is_loss_at_source() || is_misplaced;
            if may_pass {
                self.meter.report_retry(&self.partition.id, &error);
            }
            if !may_pass || !wait.pause().await {
                return Err(error);
            }
            self.partition.topic.source.refresh().await;
        }
        self.partition.checkpoint.finish_padding();
        self.partition.totals.padding = 0;
        self.store.save_one(self.partition).await
    }

    async fn attempt(&mut self, slot: &ReadSlot) -> Result<()> {
        loop {
            let end = self.partition.source.end_after_writes().await?;
            let content = Box::pin(content_below(self.partition, end)).await?;
            let log_start = self.partition.standby.start().await?;
            let target = self.update_target(log_start, end);
            // If the other writer is a run that has taken over, this fails and says so.
            self.store.save_one(self.partition).await?;
            if matches!(content, SourceContent::Mixed | SourceContent::Records) {
                let topics = vec![self.partition.topic.name().to_owned()];
                return Err(Error::Refused(vec![Blocker::TopicNamesTaken { topics }]));
            }
            if end < target {
                let timestamp = Box::pin(first_timestamp(self.partition, log_start, slot)).await?;
                Box::pin(self.write(end..target, timestamp)).await?;
            } else if content == SourceContent::Padding {
                let deleted = self.partition.source.delete_below(end).await;
                return deleted.map_err(Error::DeletePadding);
            } else {
                return Ok(());
            }
        }
    }

    /// Updates the offset at which the padding must end, and returns it. Applications may have
    /// deleted records on the standby since the plan was made.
    fn update_target(
        &mut self,
        log_start: StandbyOffset,
        source_end: SourceOffset,
    ) -> SourceOffset {
        let checkpoint = &mut self.partition.checkpoint;
        let keeps_offsets = checkpoint.pending_padding
            == checkpoint.restored_from.map(StandbyOffset::same_at_source);
        let target =
            if keeps_offsets { log_start.same_at_source().max(source_end) } else { source_end };
        checkpoint.restore_from(log_start);
        checkpoint.pending_padding = Some(target);
        target
    }

    async fn write(
        &mut self,
        mut offsets: Range<SourceOffset>,
        timestamp: TimestampMs,
    ) -> Result<()> {
        let topic = &self.partition.topic;
        let index = self.partition.index();
        let count_max = i64::try_from(topic.batch_bytes_max / RECORD_BYTES_MAX)?.max(1);
        let opening = Pipeline::open(&topic.source, index, WRITE_TIMEOUT);
        let mut pipeline = opening.await.map_err(Error::WriteRecords)?;
        let mut batch = empty_records(1, timestamp);
        while !offsets.is_empty() {
            let count = count_max.min(offsets.end - offsets.start);
            if i64::from(batch.header.record_count) != count {
                batch = empty_records(count, timestamp);
            }
            self.meter.throttle(batch.bytes.len()).await;
            self.store.renew_write_lease(self.partition).await?;
            pipeline.send_batch(batch.with_sequence(sequence_at(offsets.start)).bytes).await;
            if pipeline.receive().await.map_err(Error::WriteRecords)? != Some(offsets.start.get())
            {
                return Err(Error::AcknowledgedBatchMissing);
            }
            offsets.start += count;
            self.partition.checkpoint.source_end = offsets.start;
            self.meter.add(count, batch.bytes.len());
        }
        Ok(())
    }
}

/// Whether a batch of the source is padding, wherever it has landed.
pub fn is_padding(batch: &BatchHeader) -> bool {
    batch.producer_id == PRODUCER_ID
}

/// Classifies the source's log below `end`. The log must have reached that offset.
pub async fn content_below(partition: &PartitionPair, end: SourceOffset) -> Result<SourceContent> {
    let source = &partition.source;
    // The partition need not exist yet.
    let start = if end > SourceOffset::ZERO { source.start().await? } else { SourceOffset::ZERO };
    if start >= end {
        return Ok(SourceContent::Nothing);
    }
    let last = losses::batch_before(partition, end).await?;
    if last.is_some_and(|last| is_in_place(&last.header)) {
        return Ok(SourceContent::Padding);
    }
    let first = source.first_batch(start..end).await?;
    let has_padding = first.is_some_and(|first| is_padding(&first.header));
    Ok(if has_padding { SourceContent::Mixed } else { SourceContent::Records })
}

async fn delete_padding(partition: &mut PartitionPair, store: &CheckpointStore<'_>) -> Result<()> {
    let Some(end) = end_of_padding(partition).await? else { return Ok(()) };
    // If the crash has taken the records too, the staging log has begun again with the padding.
    partition.checkpoint.is_staging_stale = true;
    store.save_one(partition).await?;
    partition.source.delete_below(end).await.map_err(Error::DeletePadding)
}

/// Where the padding ends with which the source's log begins; `None` if it has none.
async fn end_of_padding(partition: &PartitionPair) -> Result<Option<SourceOffset>> {
    let checkpoint = &partition.checkpoint;
    let limit = match checkpoint.restored_from {
        Some(_) => checkpoint.origin,
        None => checkpoint
            .origin
            .min(partition.start_at_failover().unwrap_or_default().same_at_source()),
    };
    if limit <= SourceOffset::ZERO {
        return Ok(None);
    }
    let mut next = partition.source.start().await?;
    let mut end = None;
    // Usually, the last batch proves that everything below it is padding.
    if next < limit && content_below(partition, limit).await? == SourceContent::Padding {
        return Ok(Some(limit));
    }
    while next < limit
        && let Some(batch) = losses::batch_before(partition, next + 1).await?
        && is_in_place(&batch.header)
    {
        next = batch.header.next_offset().into();
        end = Some(next);
    }
    Ok(end)
}

fn is_in_place(batch: &BatchHeader) -> bool {
    is_padding(batch) && batch.base_sequence == sequence_at(batch.base_offset.into())
}

fn sequence_at(offset: SourceOffset) -> Sequence {
    Sequence(i32::try_from(offset.get() % SEQUENCES).expect("the remainder has 31 bits"))
}

/// The timestamp for the padding, which is that of the first record to restore. Even deleted
/// padding stays in Kafka's time index, where a later timestamp would hide the restored records
/// from lookups.
async fn first_timestamp(
    partition: &PartitionPair,
    log_start: StandbyOffset,
    slot: &ReadSlot,
) -> Result<TimestampMs> {
    let end = partition.copy_end(partition.standby.end(Isolation::Committed).await?);
    let mut chunks =
        partition.chunks(log_start..end).with_slot(slot).with_fetch_bytes(FETCH_BYTES);
    let first = chunks.next_record().await?;
    Ok(first.map_or(TimestampMs::NONE, |first| first.record.timestamp))
}

fn empty_records(count: i64, timestamp: TimestampMs) -> RecordBatch {
    let batch = BatchBuilder::new().compression(Compression::Zstd);
    let batch = batch.producer(PRODUCER_ID, ProducerEpoch(0), Sequence(0));
    (0..count).fold(batch, |batch, _| batch.record(timestamp, None, None)).build_batch()
}

#[cfg(test)]
mod tests {
    use protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::backfill::offsets::source;

    #[test]
    fn padding_behind_another_writers_record_proves_nothing() {
        let meant_for = 5_000_000_000;
        let batch = empty_records(3, TimestampMs(7)).with_sequence(sequence_at(source(meant_for)));
        batch.verify_crc().unwrap();
        let landed_at = |offset| is_in_place(&batch.at(Offset(offset), LeaderEpoch(0)).header);
        assert_eq!([meant_for, meant_for + 1].map(landed_at), [true, false]);
    }

    #[test]
    fn padding_takes_less_than_a_byte_per_offset_and_fits_if_it_is_decompressed() {
        let batch = empty_records(93_000, TimestampMs(1_800_000_000_000));
        assert!(batch.bytes.len() < 93_000);
        let compression = batch.header.compression().unwrap();
        let plain = compression
            .decompress(&batch.payload(), protocol::compression::DECOMPRESSED_BYTES_MAX)
            .unwrap();
        assert!(plain.len() <= 93_000 * RECORD_BYTES_MAX);
    }
}
