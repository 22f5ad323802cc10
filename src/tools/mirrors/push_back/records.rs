//! Reads the committed records of a partition, and packs them into plain batches for the source.
//! A request carries one batch for each partition, so small batches are merged.

use std::ops::Range;

use anyhow::Result;
use client::topic::{Isolation, PartitionReader, ReadSlot, Topic};
use protocol::batch::{BatchBuilder, RecordBatch};
use protocol::compression::Compression;
use protocol::ids::{ProducerEpoch, ProducerId};
use protocol::record::{Record, Records};

use super::checkpoint::Checkpoint;

/// Limits of a chunk: its uncompressed bytes, and the gaps that its checkpoint has to list.
const CHUNK_BYTES: usize = 4 << 20;
const CHUNK_GAPS: usize = 128;
/// Upper limits for the lengths and deltas of an encoded record, and of one of its headers.
const RECORD_OVERHEAD: usize = 36;
const HEADER_OVERHEAD: usize = 10;

/// A record, and the compression that its producer chose.
pub struct LocalRecord {
    pub record: Record,
    compression: Compression,
}

impl LocalRecord {
    pub fn offset(&self) -> i64 {
        self.record.offset.0
    }

    /// Bytes of its key, value and headers.
    pub fn content_bytes(&self) -> usize {
        let Record { key, value, headers, .. } = &self.record;
        let headers = headers.iter().flat_map(|it| it.value.iter().chain([&it.key]));
        key.iter().chain(value).chain(headers).map(bytes::Bytes::len).sum()
    }

    fn encoded_bytes_max(&self) -> usize {
        self.content_bytes() + RECORD_OVERHEAD + HEADER_OVERHEAD * self.record.headers.len()
    }
}

/// The committed records at some offsets, a bounded chunk at a time.
pub struct Chunks {
    reader: PartitionReader,
    offsets: Range<i64>,
    batch: Option<(Records, Compression)>,
}

impl Chunks {
    pub fn new(topic: &Topic, partition: i32, offsets: Range<i64>) -> Chunks {
        let reader = PartitionReader::new(topic, partition, offsets.clone(), Isolation::Committed);
        Chunks { reader, offsets, batch: None }
    }

    /// Uses this slot instead of one of its own.
    pub fn with_slot(self, slot: &ReadSlot) -> Chunks {
        Chunks { reader: self.reader.with_slot(slot), ..self }
    }

    /// `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<LocalRecord>>> {
        let (mut chunk, mut bytes, mut gaps) = (Vec::<LocalRecord>::new(), 0, 0);
        while bytes < CHUNK_BYTES && gaps < CHUNK_GAPS {
            let next = self.batch.as_mut().and_then(|(it, codec)| Some((it.next()?, *codec)));
            let Some((record, compression)) = next else {
                let Some(batch) = self.reader.next().await? else { break };
                batch.verify_crc()?;
                self.batch = Some((batch.records()?, batch.header.compression()?));
                continue;
            };
            let next = LocalRecord { record: record?, compression };
            if self.offsets.contains(&next.offset()) {
                bytes += next.encoded_bytes_max();
                gaps +=
                    usize::from(chunk.last().is_some_and(|it| it.offset() + 1 < next.offset()));
                chunk.push(next);
            }
        }
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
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

/// Encodes the records that follow the checkpoint. They are compressed if any of them was.
pub fn encode(records: &[LocalRecord], producer_id: i64, checkpoint: &Checkpoint) -> RecordBatch {
    let compression = records.iter().map(|it| it.compression).find(|it| *it != Compression::None);
    let mut batch = BatchBuilder::new()
        .compression(compression.unwrap_or(Compression::None))
        .producer(ProducerId(producer_id), ProducerEpoch(0), checkpoint.sequence());
    for LocalRecord { record: it, .. } in records {
        batch.append(it.timestamp, it.key.as_deref(), it.value.as_deref(), &it.headers);
    }
    batch.build_batch()
}
