//! Reads the committed records of a partition, and packs them into plain batches for the source.
//! A request carries one batch for each partition, so small batches are merged.

pub(super) mod estimate;
pub(super) mod meter;
pub(crate) mod pass;
pub(super) mod steps;
pub(super) mod window;
pub(super) mod writer;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::rc::Rc;

use client::topic::{Isolation, LogMark, PartitionReader, ReadSlot};
use protocol::batch::{BatchBuilder, RecordBatch};
use protocol::compression::Compression;
use protocol::ids::{ProducerEpoch, ProducerId, Sequence};
use protocol::record::{Record, Records};

use super::checkpoint::{Checkpoint, Retried};
use super::error::{Error, Result};
use super::topics::log::StandbyLog;
use crate::backfill::offsets::StandbyOffset;

/// Limits of a chunk: its uncompressed bytes, and the gaps that its checkpoint has to list.
const CHUNK_BYTES: usize = 4 << 20;
const CHUNK_GAPS: usize = 128;
/// The limit for the chunks of all partitions together.
const ALL_CHUNKS_BYTES: i32 = 36 << 20;
/// Upper limits for the lengths and deltas of an encoded record, and of one of its headers.
const RECORD_OVERHEAD: usize = 36;
const HEADER_OVERHEAD: usize = 10;

/// A record, and the compression that its producer chose.
pub struct LocalRecord {
    pub record: Record,
    compression: Compression,
}

impl LocalRecord {
    pub fn offset(&self) -> StandbyOffset {
        self.record.offset.into()
    }

    /// Bytes of its key, value and headers.
    pub fn content_bytes(&self) -> usize {
        let Record { key, value, headers, .. } = &self.record;
        let headers = headers.iter().flat_map(|header| header.value.iter().chain([&header.key]));
        key.iter().chain(value).chain(headers).map(bytes::Bytes::len).sum()
    }

    /// The memory that the record takes in addition to its content. For a small record, this is
    /// the larger part.
    fn bookkeeping_bytes(&self) -> usize {
        size_of::<LocalRecord>() + size_of_val(&self.record.headers[..])
    }

    fn encoded_bytes_max(&self) -> usize {
        self.content_bytes() + RECORD_OVERHEAD + HEADER_OVERHEAD * self.record.headers.len()
    }
}

/// The size of a batch, as the progress counts it.
#[derive(Clone, Copy)]
pub struct BatchSize {
    pub records: i64,
    pub content_bytes: usize,
}

impl BatchSize {
    pub fn of(batch: &[LocalRecord]) -> Result<BatchSize> {
        let content_bytes = batch.iter().map(LocalRecord::content_bytes).sum();
        Ok(BatchSize { records: batch.len().try_into()?, content_bytes })
    }
}

/// The committed records at some offsets, a bounded chunk at a time.
pub struct Chunks {
    reader: PartitionReader,
    /// The furthest batch that was read, here or by an earlier reader.
    furthest: Option<LogMark>,
    /// The last fetched batch that was compared with `furthest`.
    checked: Option<LogMark>,
    offsets: Range<StandbyOffset>,
    /// Below this offset, only the `stranded` records are wanted.
    divergence: StandbyOffset,
    stranded: Rc<BTreeSet<StandbyOffset>>,
    retried: Vec<Retried>,
    batch: Option<OpenBatch>,
}

/// The records of a fetched batch that are not in a chunk yet.
struct OpenBatch {
    records: Records,
    compression: Compression,
}

impl Chunks {
    /// Leaves out the records that the source already has: the checkpoint's retried ones, and
    /// those below its divergence that are not `stranded`.
    pub fn new(
        log: &StandbyLog,
        offsets: Range<StandbyOffset>,
        checkpoint: &Checkpoint,
        stranded: &Rc<BTreeSet<StandbyOffset>>,
    ) -> Chunks {
        Chunks {
            reader: log.reader(offsets.clone(), Isolation::Committed),
            furthest: None,
            checked: None,
            offsets,
            divergence: checkpoint.start,
            stranded: Rc::clone(stranded),
            retried: checkpoint.retried.clone(),
            batch: None,
        }
    }

    fn is_wanted(&self, offset: StandbyOffset) -> bool {
        let ended = self.retried.partition_point(|range| range.offset + range.count <= offset);
        self.offsets.contains(&offset)
            && self.retried.get(ended).is_none_or(|range| offset < range.offset)
            && (offset >= self.divergence || self.stranded.contains(&offset))
    }

    /// Fails later if the log has lost what an earlier reader has read, up to `furthest`.
    pub fn after(self, furthest: Option<LogMark>) -> Chunks {
        Chunks { furthest, ..self }
    }

    /// The furthest batch that was read, here or by an earlier reader.
    pub fn furthest(&self) -> Option<LogMark> {
        self.furthest
    }

    /// Fetches at most this much at a time.
    pub fn with_fetch_bytes(self, bytes: i32) -> Chunks {
        Chunks { reader: self.reader.with_fetch_bytes(bytes), ..self }
    }

    /// Uses this slot instead of one of its own.
    pub fn with_slot(self, slot: &ReadSlot) -> Chunks {
        Chunks { reader: self.reader.with_slot(slot), ..self }
    }

    /// The next chunk, which is never empty; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<LocalRecord>>> {
        let mut chunk: Vec<LocalRecord> = Vec::new();
        let mut bytes = 0;
        let mut gaps = 0;
        let bytes_max = CHUNK_BYTES.min(self.reader.share_of(ALL_CHUNKS_BYTES).try_into()?);
        while bytes < bytes_max
            && gaps < CHUNK_GAPS
            && let Some(record) = self.next_record().await?
        {
            bytes += record.encoded_bytes_max().max(record.bookkeeping_bytes());
            if chunk.last().is_some_and(|last| last.offset() + 1 < record.offset()) {
                gaps += 1;
            }
            chunk.push(record);
        }
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }

    /// The next record; `None` at the end.
    pub async fn next_record(&mut self) -> Result<Option<LocalRecord>> {
        loop {
            while let Some(record) = self.next_in_batch()? {
                if self.is_wanted(record.offset()) {
                    return Ok(Some(record));
                }
            }
            let batch = Box::pin(self.reader.next()).await?;
            Box::pin(self.check_continuity()).await?;
            let Some(batch) = batch else { return Ok(None) };
            batch.verify_crc()?;
            let records = batch.records()?;
            self.batch = Some(OpenBatch { records, compression: batch.header.compression()? });
        }
    }

    /// Fails if the standby has lost records that were already read. A log that has lost its tail
    /// continues in a new leader epoch, so only a change of the epoch needs a request.
    async fn check_continuity(&mut self) -> Result<()> {
        let Some(fetched) = self.reader.last_fetched() else { return Ok(()) };
        let is_checked = self.checked.replace(fetched) == Some(fetched);
        if let Some(furthest) = self.furthest
            && furthest.leader_epoch != fetched.leader_epoch
            && !is_checked
            && !self.reader.topic().has_kept(self.reader.partition(), furthest).await?
        {
            return Err(Error::StandbyLostRecords);
        }
        if self.furthest.is_none_or(|furthest| furthest.end < fetched.end) {
            self.furthest = Some(fetched);
        }
        Ok(())
    }

    fn next_in_batch(&mut self) -> Result<Option<LocalRecord>> {
        let Some(batch) = &mut self.batch else { return Ok(None) };
        let record = batch.records.next().transpose()?;
        Ok(record.map(|record| LocalRecord { record, compression: batch.compression }))
    }
}

/// The first of the records, and those that fit into one batch with it.
pub fn next_batch<'a>(
    records: &'a [LocalRecord],
    checkpoint: &Checkpoint,
    bytes_max: usize,
) -> &'a [LocalRecord] {
    let mut bytes = records.first().map_or(0, LocalRecord::encoded_bytes_max);
    let mut batches = records.chunk_by(|last, next| {
        bytes += next.encoded_bytes_max();
        let needs_filler = checkpoint.shift.is_none() && last.offset() + 1 < next.offset();
        bytes <= bytes_max && !needs_filler
    });
    batches.next().unwrap_or_default()
}

/// A hash that a record has in common with its copy at the source. It is never stored.
pub fn content_hash(record: &Record, has_append_time: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    let timestamp = (!has_append_time).then_some(record.timestamp.0);
    (timestamp, &record.key, &record.value).hash(&mut hasher);
    for header in &record.headers {
        (&header.key, &header.value).hash(&mut hasher);
    }
    hasher.finish()
}

/// Encodes records as one batch. They are compressed if any of them was.
pub fn encode(records: &[LocalRecord], producer_id: i64, sequence: Sequence) -> RecordBatch {
    let compressed = records.iter().find(|record| record.compression != Compression::None);
    let mut batch = BatchBuilder::new()
        .compression(compressed.map_or(Compression::None, |record| record.compression))
        .producer(ProducerId(producer_id), ProducerEpoch(0), sequence);
    for LocalRecord { record, .. } in records {
        let Record { timestamp, key, value, headers, .. } = record;
        batch.append(*timestamp, key.as_deref(), value.as_deref(), headers);
    }
    batch.build_batch()
}
