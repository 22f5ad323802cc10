//! Reads one partition's log at the source, for everything but the copy itself. A read returns
//! batches, or shows that there are none, or fails: [`mirror::empty_fetch`] has the rule.

use std::sync::Arc;
use std::time::Duration;

use client::admin::Admin;
use client::admin::empty_fetch::EmptyFetches;
use mirror::SourceError;
use mirror::empty_fetch::Cause;
use mirror::epochs::EpochEnd;
use net::{Client, PEEK_BYTES, ReadPosition};
use protocol::batch::{self, BatchHeader};
use protocol::error_code::ErrorCode;
use protocol::ids::{LeaderEpoch, Offset, TopicPartition};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use protocol::queries::EpochQuery;
use storage::{ReadUpTo, ReadView};
use tokio::sync::SemaphorePermit;

use crate::limits::admission::SamplePermits;
use crate::mirrors::source::{self, CallError, Sample};
use crate::partition::mirror::services::SourcePartition;
use crate::partition::reads::read_cached_first;

/// How long a sample is requested again while the source returns nothing. It is short, because
/// those who wait for a comparison would take the source for unreachable. They retry later.
const EMPTY_SAMPLES_MAX: Duration = Duration::from_secs(3);

/// The size of a read that is no sample.
const CHUNK_BYTES: i32 = 1 << 20;

/// The errors of a broker that tells no client where epochs end. Before 2.3, Kafka tells only
/// other brokers.
const NO_EPOCHS: [ErrorCode; 4] = [
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::InvalidRequest,
    ErrorCode::UnsupportedForMessageFormat,
    ErrorCode::UnsupportedVersion,
];

/// How much a read asks for, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReadSize {
    /// A few small batches. Many partitions that need them at once share a request.
    Peek,
    /// The same, but the first batch may be large.
    Batch,
    /// [`CHUNK_BYTES`], for whose memory the caller accounts.
    Chunk,
}

/// A response that has batches, or shows that the readable log ends.
pub(super) struct SourceBatches<'a> {
    /// The fetched offset. It is above the wanted one if no records lie in between.
    from: Offset,
    pub(super) data: PartitionData,
    _permit: Option<SemaphorePermit<'a>>,
}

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
    /// Some batches from `offset` on; `None` if the source's log does not have that offset. There
    /// are no batches only if the source has none to serve from there on.
    ///
    /// # Errors
    /// The leader did not respond, has moved, or refused; or its response shows nothing.
    pub async fn read(&self, offset: Offset) -> Result<Option<bytes::Bytes>, CallError> {
        let found = self.next_batches(offset, ReadSize::Batch).await?;
        Ok(found.map(|found| found.data.records.unwrap_or_default()))
    }

    /// The header of the first batch that ends above `offset`, or above the log's start if that is
    /// higher; `None` if there is none.
    pub(super) async fn next_header(
        &self,
        mut offset: Offset,
    ) -> Result<Option<BatchHeader>, CallError> {
        loop {
            if let Some(batches) = self.read(offset).await? {
                let mut headers =
                    batch::split(batches).map_while(Result::ok).map(|found| found.header);
                return Ok(headers.find(|header| header.next_offset() > offset));
            }
            let start = self.start().await?;
            if start <= offset {
                return Ok(None);
            }
            offset = start;
        }
    }

    /// The last stable offset; `None` if the source's log does not have `offset`.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`].
    pub async fn stable_end(&self, offset: Offset) -> Result<Option<Offset>, CallError> {
        let found = self.next_batches(offset, ReadSize::Batch).await?;
        found.map(|found| source::known_offset(found.data.last_stable_offset)).transpose()
    }

    /// The response to a large fetch at exactly this offset; `None` if the source's log does not
    /// have it. Unlike [`SourcePartitionLog::read`], it fails rather than skip offsets without
    /// records: keys are removed for what a chunk lacks, so the broker's word is not enough.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`], and if the source returns nothing below its end.
    pub async fn read_chunk(&self, offset: Offset) -> Result<Option<PartitionData>, CallError> {
        let Some(found) = self.next_batches(offset, ReadSize::Chunk).await? else {
            return Ok(None);
        };
        if found.from != offset {
            let reason = Cause::Unexplained.describe(offset.0);
            return Err(CallError::Source(SourceError::Temporary { reason }));
        }
        Ok(Some(found.data))
    }

    /// The start of the source's log.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`].
    pub async fn start(&self) -> Result<Offset, CallError> {
        self.list_offset(source::EARLIEST).await
    }

    /// The high watermark at the source.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`].
    pub async fn end(&self) -> Result<Offset, CallError> {
        self.list_offset(source::LATEST).await
    }

    /// The high watermark at the source, and its leader's epoch if that is reported.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`].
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

    /// Where an epoch ends at the source; `None` if the source does not know it, or never answers
    /// this question. The broker has to lead in `leader_epoch`, unless that is `NONE`.
    ///
    /// # Errors
    /// As [`SourcePartitionLog::read`].
    pub async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, .. } = self;
        let request = OffsetForLeaderEpochRequest::for_partitions([EpochQuery {
            topic: partition.topic.as_str(),
            partition: partition.partition.0,
            epoch,
            current_epoch: leader_epoch,
        }]);
        let response = match client.call_merged(*leader, request, *timeout).await {
            Err(net::Error::Unsupported { .. }) => return Ok(None),
            response => OffsetForLeaderEpochResponse::try_from(response?)?,
        };
        let end = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .find(|end| end.partition == partition.partition.0)
            .ok_or_else(|| {
                CallError::other("OffsetForLeaderEpoch left the partition out".to_owned())
            })?;
        if NO_EPOCHS.contains(&ErrorCode::from_code(end.error_code)) {
            return Ok(None);
        }
        source::check_partition("OffsetForLeaderEpoch", partition, end.error_code)?;
        let found = end.leader_epoch >= 0 && end.end_offset >= 0;
        Ok(found.then_some(EpochEnd {
            // A broker may name its current epoch instead of the one whose end it reports.
            epoch: LeaderEpoch(end.leader_epoch).min(epoch),
            end_offset: Offset(end.end_offset),
        }))
    }

    /// The first batches that end above `from`, where `log` most likely has the same ones.
    pub(super) async fn sample(
        &self,
        log: &Arc<ReadView>,
        from: Offset,
    ) -> Result<Option<SourceBatches<'_>>, CallError> {
        let size = if has_large_batch(log, from).await { ReadSize::Batch } else { ReadSize::Peek };
        self.next_batches(from, size).await
    }

    /// Fetches until a response has a batch, or the source is known to have none from there on.
    /// Returns `None` if its log does not have the offset.
    async fn next_batches(
        &self,
        mut from: Offset,
        mut size: ReadSize,
    ) -> Result<Option<SourceBatches<'_>>, CallError> {
        let mut empty_fetches = EmptyFetches::new(EMPTY_SAMPLES_MAX);
        loop {
            // The permit is free for other partitions while this one waits.
            let empty = match Box::pin(self.request(from, size)).await? {
                (Sample::Batches(data), permit) => {
                    return Ok(Some(SourceBatches { from, data: *data, _permit: permit }));
                }
                (Sample::OutOfRange, _) => return Ok(None),
                (Sample::Empty(empty), _) => empty,
            };

            let admin = Admin::new(self.client.clone(), self.timeout);
            let position = self.position(from);
            let next = empty_fetches.on_empty(&admin, self.leader, &position, &empty);
            from = Box::pin(next).await.map(Offset).map_err(|error| {
                CallError::Source(SourceError::Temporary { reason: error.to_string() })
            })?;
            size = size.min(ReadSize::Batch);
        }
    }

    fn position(&self, offset: Offset) -> ReadPosition {
        let SourcePartition { topic, partition, source_id, .. } = &self.partition;
        let partition = TopicPartition::new(topic.as_str(), partition.0);
        ReadPosition { partition, topic_id: *source_id, offset: offset.0 }
    }

    async fn request(
        &self,
        from: Offset,
        size: ReadSize,
    ) -> Result<(Sample, Option<SemaphorePermit<'_>>), CallError> {
        let SourcePartitionLog { client, partition, leader, timeout, samples } = self;
        if size == ReadSize::Peek && samples.fetches.available_permits() == 0 {
            let permit = samples.peeks.acquire().await.expect("the semaphore is never closed");
            if let Some(found) = client.peek(*leader, self.position(from), 0, *timeout).await {
                return Ok((source::check_sample(partition, from, found)?, Some(permit)));
            }
        }

        let mut request = source::sample_request(partition, from);
        let permit = if size == ReadSize::Chunk {
            request.max_bytes = CHUNK_BYTES;
            request.topics[0].partitions[0].partition_max_bytes = CHUNK_BYTES;
            None
        } else {
            Some(samples.fetches.acquire().await.expect("the semaphore is never closed"))
        };
        let response = if size == ReadSize::Peek {
            client.call(*leader, request, *timeout).await?
        } else {
            client.call_bulk(*leader, request, *timeout).await?
        };
        Ok((source::read_sample(partition, from, response)?, permit))
    }
}

/// Whether the batch at `offset` exceeds a peek. The source most likely has the same batch.
pub async fn has_large_batch(log: &Arc<ReadView>, offset: Offset) -> bool {
    let read = read_cached_first(log, move |log, mode| {
        log.read_within_limit(offset, PEEK_BYTES.into(), ReadUpTo::LogEnd, mode)
    });
    offset < log.log_end() && read.await.is_ok_and(|read| read.bytes.is_empty())
}

#[cfg(test)]
mod tests;
