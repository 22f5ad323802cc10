//! Finds the newest leader epoch that a log here has in common with the source's. The epoch number
//! alone is not enough: two clusters can have written different records in epochs of the same
//! number. So the last records that both logs have in it are compared, too. Truncates nothing.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use client::admin::Admin;
use client::admin::empty_fetch::EmptyFetches;
use mirror::SourceError;
use mirror::empty_fetch::{Cause, EmptyFetch};
use mirror::epochs::EpochEnd;
use mirror::overlap::{Conclusion, OverlapSearch, Probe, ProbeSample};
use mirror::truncation::CommonPrefix;
use net::{Client, Dialect, PEEK_BYTES, ReadPosition};
use protocol::batch;
use protocol::ids::{LeaderEpoch, Offset, TopicPartition};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use storage::{ReadUpTo, ReadView};
use tokio::sync::SemaphorePermit;

use crate::limits::admission::SamplePermits;
use crate::mirrors::source::{self, CallError, Sample};
use crate::partition::mirror::own_log;
use crate::partition::mirror::services::SourcePartition;
use crate::partition::reads::read_cached_first;
use crate::partition::same_epochs;
use crate::runtime::runtimes::run_blocking;

/// How long a sample is requested again while the source returns nothing. It is short, because
/// those who wait for a comparison would take the source for unreachable. They retry later.
const EMPTY_SAMPLES_MAX: Duration = Duration::from_secs(3);

/// The size of a read that is no sample.
const CHUNK_BYTES: i32 = 1 << 20;

/// A partition's log at the source.
#[derive(Debug, Clone)]
pub struct SourcePartitionLog {
    /// The client to the source.
    pub client: Client,
    pub partition: SourcePartition,
    /// The broker that leads it.
    pub leader: i32,
    /// How long the source may be silent in each request.
    pub timeout: Duration,
    /// The node's permits for samples in memory.
    pub samples: Arc<SamplePermits>,
}

impl SourcePartitionLog {
    /// Compares `log` with the source's, from `epoch` down. Where either has deleted the records,
    /// the result is not proven: a log reports its own start as the end of a deleted epoch.
    ///
    /// # Errors
    /// The leader did not respond, has moved, or refused; or `log` cannot be read.
    pub async fn common_prefix(
        &self,
        log: &Arc<ReadView>,
        epoch: LeaderEpoch,
        backfilled_epoch: LeaderEpoch,
    ) -> Result<CommonPrefix, CallError> {
        let (end, is_proven) = match epoch {
            LeaderEpoch::NONE => (log.log_end(), false),
            _ => self.prefix_end(log, epoch).await?,
        };

        let source_start = self.list_offset(source::EARLIEST).await?;
        let is_deleted = !is_proven && log.log_start() < end && end <= source_start;
        let end = if is_deleted && epoch != LeaderEpoch::NONE {
            Box::pin(self.end_below_first_batch(end, source_start)).await?
        } else {
            end
        };

        let backfilled_end = match backfilled_epoch {
            LeaderEpoch::NONE => None,
            epoch => self.epoch_end(epoch).await?.filter(|end| end.epoch == epoch),
        };
        // Records that the source has deleted do not count as lost.
        let source_end = match backfilled_end {
            Some(backfilled) => {
                let first = if is_proven { end.max(source_start) } else { source_start };
                Box::pin(self.whole_end(first..backfilled.end_offset)).await?
            }
            None => source_start,
        };

        // Older records can stay only if the truncated log still reaches the source's.
        let is_copy_start = (log.log_start().next()..=end).contains(&source_start)
            && (is_proven || is_between_batches(log, source_start).await)
            && self.client.dialect(self.timeout).await? == Dialect::Heliograph
            && self.sample(log, source_start).await?.is_some_and(|(found, _)| found.is_copy_start);

        Ok(CommonPrefix { is_copy_start, source_start, source_end, end, is_proven })
    }

    /// Lowers `end` if the source's first batch reaches below it: the source wrote that batch
    /// after it had lost the records that we have there. One more offset goes, so that the copy
    /// continues after a gap, which aborts transactions whose end the source may have lost too.
    async fn end_below_first_batch(
        &self,
        end: Offset,
        source_start: Offset,
    ) -> Result<Offset, CallError> {
        let batches = self.read(source_start).await?.unwrap_or_default();
        let mut headers = batch::split(batches).map_while(Result::ok).map(|found| found.header);
        let first = headers.find(|header| header.next_offset() > source_start);

        let overlapping = first.filter(|first| first.base_offset < end);
        Ok(overlapping.map_or(end, |first| Offset((first.base_offset.0 - 1).max(0))))
    }

    /// How far the source is known to have a record at each of these offsets. Its compaction
    /// removes records without a change of its log start or its epochs.
    async fn whole_end(&self, offsets: Range<Offset>) -> Result<Offset, CallError> {
        let mut next = offsets.start;
        while next < offsets.end {
            let from = next;
            let batches = self.read(from).await?.unwrap_or_default();
            for found in batch::split(batches).map_while(Result::ok) {
                let header = found.header;
                let span = header.next_offset().since(header.base_offset);
                if header.base_offset > next || i64::from(header.record_count) < span {
                    return Ok(next.min(offsets.end));
                }
                next = next.max(header.next_offset());
            }
            if next == from {
                break;
            }
        }
        Ok(next.min(offsets.end))
    }

    /// Where the common prefix ends, and whether that is proven.
    async fn prefix_end(
        &self,
        log: &Arc<ReadView>,
        mut epoch: LeaderEpoch,
    ) -> Result<(Offset, bool), CallError> {
        let start = log.log_start();
        let mut end = log.log_end();
        while epoch >= LeaderEpoch(0) {
            let deleted = EpochEnd { epoch, end_offset: start };
            let ours = own_log::epoch_end(log, epoch).unwrap_or(deleted);
            let theirs = self.epoch_end(ours.epoch).await?;
            end = end.min(ours.end_offset).min(theirs.unwrap_or(ours).end_offset);
            let Some(theirs) = theirs.filter(|_| end > start) else {
                return Ok((end, false));
            };
            if theirs.epoch == ours.epoch
                && let Some(offsets) =
                    same_epochs::offsets_of(log, EpochEnd { end_offset: end, ..ours })
            {
                let mut search = OverlapSearch::new(offsets);
                while let Some(probe) = search.probe() {
                    search.record(self.compare(log, probe).await?);
                }
                match search.conclusion() {
                    Conclusion::Same => return Ok((end, true)),
                    Conclusion::Deleted => return Ok((end, false)),
                    Conclusion::Different { common_end: Some(end) } => return Ok((end, true)),
                    Conclusion::Different { common_end: None } => {}
                }
            }
            epoch = theirs.epoch.min(LeaderEpoch(ours.epoch.0 - 1));
        }
        Ok((Offset::ZERO, true))
    }

    /// Whether the source's leader epochs say that it has all of `log`.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn continues(&self, log: &ReadView) -> Result<bool, CallError> {
        if log.log_start() == log.log_end() {
            return Ok(true);
        }
        let epoch = log.last_epoch();
        let end = log.log_end();
        let theirs = self.epoch_end(epoch).await?;
        Ok(theirs.is_some_and(|theirs| theirs.epoch == epoch && theirs.end_offset >= end))
    }

    /// Some batches from `offset` on; `None` if the source's log does not have that offset. There
    /// are no batches only if the source has none to serve from there on.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn read(&self, offset: Offset) -> Result<Option<bytes::Bytes>, CallError> {
        Ok(self.next_batches(offset, true).await?.and_then(|(data, _permit)| data.records))
    }

    /// The last stable offset; `None` if the source's log does not have `offset`.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn stable_end(&self, offset: Offset) -> Result<Option<Offset>, CallError> {
        let found = self.next_batches(offset, true).await?;
        Ok(found.map(|(data, _permit)| Offset(data.last_stable_offset)))
    }

    /// The response to a large fetch at exactly this offset; `None` if the source's log does not
    /// have it. Unlike [`SourcePartitionLog::read`], it never skips offsets after empty responses:
    /// some brokers tier compacted topics without saying so, and keys are removed for what a chunk
    /// lacks.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`], and if the source returns nothing below its end.
    pub async fn read_chunk(&self, offset: Offset) -> Result<Option<PartitionData>, CallError> {
        let mut request = source::sample_request(&self.partition, offset);
        request.max_bytes = CHUNK_BYTES;
        request.topics[0].partitions[0].partition_max_bytes = CHUNK_BYTES;

        let response = self.client.call_bulk(self.leader, request, self.timeout).await?;
        let mut sample = source::read_sample(&self.partition, offset, response)?;
        let mut empty_fetches = EmptyFetches::new(EMPTY_SAMPLES_MAX);
        loop {
            let empty = match sample {
                Sample::Batches(data) => return Ok(Some(*data)),
                Sample::OutOfRange => return Ok(None),
                Sample::Empty(empty) => empty,
            };
            if self.after_empty(&mut empty_fetches, offset, &empty).await? != offset {
                let reason = Cause::Unexplained.describe(offset.0);
                return Err(CallError::Source(SourceError::Temporary { reason }));
            }
            sample = Box::pin(self.request_sample(offset, true)).await?.0;
        }
    }

    /// The start of the source's log.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn start(&self) -> Result<Offset, CallError> {
        self.list_offset(source::EARLIEST).await
    }

    /// The high watermark at the source.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn end(&self) -> Result<Offset, CallError> {
        self.list_offset(source::LATEST).await
    }

    /// The high watermark at the source, and its leader's epoch if that is reported.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn end_with_epoch(&self) -> Result<(Offset, LeaderEpoch), CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, .. } = self;
        let found =
            source::list_partition(client, partition, *leader, source::LATEST, *timeout).await?;
        Ok((Offset(found.offset), LeaderEpoch(found.leader_epoch)))
    }

    async fn list_offset(&self, timestamp: i64) -> Result<Offset, CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, .. } = self;
        let found =
            source::list_partition(client, partition, *leader, timestamp, *timeout).await?;
        Ok(Offset(found.offset))
    }

    /// Where an epoch ends at the source; `None` if the source has no epoch this old.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Option<EpochEnd>, CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, .. } = self;
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: partition.topic.to_string(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: partition.partition.0,
                    leader_epoch: epoch.0,
                    ..OffsetForLeaderPartition::default()
                }],
            }],
        };
        let response = client.call_merged(*leader, request, *timeout).await?;
        let response = OffsetForLeaderEpochResponse::try_from(response)?;
        let end = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .find(|end| end.partition == partition.partition.0)
            .ok_or_else(|| {
                CallError::other("OffsetForLeaderEpoch left the partition out".to_owned())
            })?;
        source::check_partition("OffsetForLeaderEpoch", partition, end.error_code)?;
        let found = end.leader_epoch >= 0 && end.end_offset >= 0;
        if found && end.leader_epoch > epoch.0 {
            let reason = format!("the source answered epoch {} for {epoch}", end.leader_epoch);
            return Err(CallError::other(reason));
        }
        Ok(found.then_some(EpochEnd {
            epoch: LeaderEpoch(end.leader_epoch),
            end_offset: Offset(end.end_offset),
        }))
    }

    /// Compares a sample with `log`. Returns `None` if the source's log does not reach there.
    async fn compare(
        &self,
        log: &Arc<ReadView>,
        probe: Probe,
    ) -> Result<Option<ProbeSample>, CallError> {
        let Some((theirs, _permit)) = self.sample(log, probe.from).await? else { return Ok(None) };
        let theirs = theirs.records.unwrap_or_default();
        let first = batch::split(theirs.clone()).next().and_then(Result::ok);
        let first_batch = first.map(|first| first.header.base_offset..first.header.next_offset());
        let overlap = same_epochs::compare(log, theirs, probe.offsets).await;
        let overlap = overlap.map_err(|error| CallError::other(error.to_string()))?;
        Ok(Some(ProbeSample { overlap, first_batch }))
    }

    /// The first batches that end above `from`, with the permit for their memory. Many partitions
    /// that need them at once share a request, unless `log` shows that the batch is too large.
    async fn sample(
        &self,
        log: &Arc<ReadView>,
        from: Offset,
    ) -> Result<Option<(PartitionData, SemaphorePermit<'_>)>, CallError> {
        self.next_batches(from, has_large_batch(log, from).await).await
    }

    /// Requests samples until one has a batch, or the source is known to have none from there on.
    async fn next_batches(
        &self,
        mut from: Offset,
        is_large: bool,
    ) -> Result<Option<(PartitionData, SemaphorePermit<'_>)>, CallError> {
        let mut empty_fetches = EmptyFetches::new(EMPTY_SAMPLES_MAX);
        loop {
            // The permit is free for other partitions while this one waits.
            let empty = match Box::pin(self.request_sample(from, is_large)).await? {
                (Sample::Batches(data), permit) => return Ok(Some((*data, permit))),
                (Sample::OutOfRange, _) => return Ok(None),
                (Sample::Empty(empty), _) => empty,
            };
            from = self.after_empty(&mut empty_fetches, from, &empty).await?;
        }
    }

    /// The offset to fetch after an empty response; see [`EmptyFetches::on_empty`].
    async fn after_empty(
        &self,
        empty_fetches: &mut EmptyFetches,
        from: Offset,
        empty: &EmptyFetch,
    ) -> Result<Offset, CallError> {
        let admin = Admin::new(self.client.clone(), self.timeout);
        let position = self.position(from);
        let next = Box::pin(empty_fetches.on_empty(&admin, self.leader, &position, empty)).await;
        next.map(Offset).map_err(|error| {
            CallError::Source(SourceError::Temporary { reason: error.to_string() })
        })
    }

    fn position(&self, offset: Offset) -> ReadPosition {
        let SourcePartition { topic, partition, source_id, .. } = &self.partition;
        let partition = TopicPartition::new(topic.as_str(), partition.0);
        ReadPosition { partition, topic_id: *source_id, offset: offset.0 }
    }

    async fn request_sample(
        &self,
        from: Offset,
        is_large: bool,
    ) -> Result<(Sample, SemaphorePermit<'_>), CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, samples } = self;
        if !is_large && samples.fetches.available_permits() == 0 {
            let permit = samples.peeks.acquire().await.expect("the semaphore is never closed");
            if let Some(found) = client.peek(*leader, self.position(from), 0, *timeout).await {
                return Ok((source::check_sample(partition, from, found)?, permit));
            }
        }
        let permit = samples.fetches.acquire().await.expect("the semaphore is never closed");
        let request = source::sample_request(partition, from);
        let response = if is_large {
            client.call_bulk(*leader, request, *timeout).await?
        } else {
            client.call(*leader, request, *timeout).await?
        };
        Ok((source::read_sample(partition, from, response)?, permit))
    }

    /// Whether the source has other records than `log` where their leader epochs say that they
    /// agree. Only the last records that both still have there are compared.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::common_prefix`].
    pub async fn contradicts(&self, log: &Arc<ReadView>) -> Result<bool, CallError> {
        let offsets = match self.epoch_end(log.last_epoch()).await {
            Ok(Some(theirs)) => own_log::epoch_end(log, theirs.epoch)
                .filter(|ours| ours.epoch == theirs.epoch)
                .and_then(|ours| same_epochs::offsets_of(log, ours))
                .map(|ours| ours.start..ours.end.min(theirs.end_offset)),
            // A source that lacks our epoch, or is too old to say, explains no difference.
            Ok(None) | Err(CallError::Source(SourceError::Other { .. })) => {
                Some(log.log_start()..log.log_end())
            }
            Err(failure) => return Err(failure),
        };
        let Some(mut search) = offsets.map(OverlapSearch::new) else { return Ok(false) };
        while let Some(probe) = search.probe().filter(|_| !search.has_found_difference()) {
            search.record(self.compare(log, probe).await?);
        }
        Ok(search.has_found_difference())
    }
}

/// Whether the batch at `offset` exceeds a peek. The source most likely has the same batch.
pub async fn has_large_batch(log: &Arc<ReadView>, offset: Offset) -> bool {
    let read = read_cached_first(log, move |log, mode| {
        log.read_within_limit(offset, PEEK_BYTES.into(), ReadUpTo::LogEnd, mode)
    });
    offset < log.log_end() && read.await.is_ok_and(|read| read.bytes.is_empty())
}

/// Whether a truncation at `offset` is known to leave everything below it.
async fn is_between_batches(log: &Arc<ReadView>, offset: Offset) -> bool {
    if offset == log.log_end() {
        return true;
    }
    let log = Arc::clone(log);
    let first = run_blocking(move || Some(log.headers(offset).ok()?.first()?.base_offset)).await;
    first.is_ok_and(|first| first >= Some(offset))
}

#[cfg(test)]
mod tests;
