//! Filters the records of a batch for compaction. The batch keeps its offsets, sequences and
//! producer, and each record its bytes, except that its timestamp is stored relative to the delete
//! horizon once the batch has one.

use std::io::{self, BufRead, Read};
use std::slice;

use bytes::{Buf, Bytes};

use super::{
    BatchHeader, COMPRESSION_MASK, DELETE_HORIZON_BIT, Error, HEADER_BYTES, RecordBatch,
    TimestampType, rebuild,
};
use crate::compression::CompressionLevels;
use crate::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use crate::record::{Record, Records, write_record};

/// A batch has its length in 32 bits.
const PAYLOAD_BYTES_MAX: usize = i32::MAX as usize - HEADER_BYTES;

/// Some of the records of a batch. It reads them again to build a batch, because decompressed they
/// may not fit into memory.
#[derive(Clone, Debug)]
pub struct FilteredBatch<'a> {
    batch: &'a RecordBatch,
    /// For each record of the batch.
    are_kept: Vec<bool>,
    /// The decompressed size of the kept records.
    kept_bytes: usize,
    count: i32,
    max_timestamp: Option<TimestampMs>,
    has_tombstone: bool,
}

impl RecordBatch {
    /// The records that `keep` accepts.
    pub fn filtered(
        &self,
        mut keep: impl FnMut(&Record) -> bool,
    ) -> Result<FilteredBatch<'_>, Error> {
        let base_offset = self.header.base_offset;
        let mut records = self.records()?;
        let mut are_kept = Vec::new();
        let mut kept_bytes = 0;
        let mut count = 0;
        let mut max_timestamp = None;
        let mut has_tombstone = false;
        while let Some(record) = records.next_with_bytes() {
            let (record, bytes) =
                record.map_err(|source| Error::Record { base_offset, source })?;
            let is_kept = keep(&record);
            are_kept.push(is_kept);
            if is_kept {
                kept_bytes += bytes.len();
                count += 1;
                max_timestamp = max_timestamp.max(Some(record.timestamp));
                has_tombstone |= record.value.is_none();
            }
        }
        Ok(FilteredBatch {
            batch: self,
            are_kept,
            kept_bytes,
            count,
            max_timestamp,
            has_tombstone,
        })
    }

    /// The batch without any record. It still has the offsets and the producer's last sequence.
    #[must_use]
    pub fn emptied(&self) -> RecordBatch {
        let attributes = self.header.attributes & !COMPRESSION_MASK;
        rebuild(BatchHeader { attributes, record_count: 0, ..self.header }, &[])
    }

    /// An empty batch that only says that there were records at these offsets.
    #[must_use]
    pub fn placeholder(&self) -> RecordBatch {
        let header = BatchHeader {
            attributes: 0,
            record_count: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            ..self.header
        };
        rebuild(header, &[])
    }
}

impl FilteredBatch<'_> {
    /// Whether no record is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether a tombstone is left.
    #[must_use]
    pub fn has_tombstone(&self) -> bool {
        self.has_tombstone
    }

    /// The batch with the records that are left. `horizon` sets when compaction may remove its
    /// tombstones, or the batch itself if it is a marker (KIP-534).
    pub fn build(&self, horizon: Option<TimestampMs>) -> Result<RecordBatch, Error> {
        let header = self.batch.header;
        if horizon.is_none() && self.count == header.record_count {
            return Ok(self.batch.clone());
        }
        let mut changed = BatchHeader {
            record_count: self.count,
            max_timestamp: match header.timestamp_type() {
                TimestampType::CreateTime => self.max_timestamp.unwrap_or(header.max_timestamp),
                TimestampType::LogAppendTime => header.max_timestamp,
            },
            ..header
        };
        if let Some(horizon) = horizon {
            changed.attributes |= DELETE_HORIZON_BIT;
            changed.base_timestamp = horizon;
        }
        Ok(rebuild(changed, &self.payload(horizon)?))
    }

    fn payload(&self, horizon: Option<TimestampMs>) -> Result<Vec<u8>, Error> {
        let header = &self.batch.header;
        let unreadable = |source: io::Error| Error::Record {
            base_offset: header.base_offset,
            source: source.into(),
        };

        // A zstd frame begins with its size, which the new timestamps change.
        let plain_bytes = if horizon.is_some() {
            let size = io::copy(&mut self.kept(horizon)?, &mut io::sink()).map_err(unreadable)?;
            usize::try_from(size).unwrap_or(usize::MAX)
        } else {
            self.kept_bytes
        };

        let levels = CompressionLevels::default();
        header
            .compression()?
            .compress_stream(levels, self.kept(horizon)?, plain_bytes, PAYLOAD_BYTES_MAX)
            .and_then(|payload| payload.ok_or_else(|| io::ErrorKind::FileTooLarge.into()))
            .map_err(unreadable)
    }

    fn kept(&self, horizon: Option<TimestampMs>) -> Result<KeptRecords<'_>, Error> {
        Ok(KeptRecords {
            records: self.batch.records()?,
            are_kept: self.are_kept.iter(),
            base_offset: self.batch.header.base_offset,
            horizon,
            unread: Bytes::new(),
        })
    }
}

/// The encoded records that a filter has kept, as a stream.
struct KeptRecords<'a> {
    records: Records,
    are_kept: slice::Iter<'a, bool>,
    base_offset: Offset,
    horizon: Option<TimestampMs>,
    /// The rest of the current record.
    unread: Bytes,
}

impl KeptRecords<'_> {
    fn timed_from(&self, record: &Record, horizon: TimestampMs) -> Bytes {
        let offset = record.offset.0.wrapping_sub(self.base_offset.0);
        let offset = i32::try_from(offset).expect("it was read from 32 bits");
        let timestamp = record.timestamp.0.wrapping_sub(horizon.0);
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let mut bytes = Vec::new();
        write_record(&mut bytes, offset, timestamp, key, value, &record.headers);
        bytes.into()
    }
}

impl BufRead for KeptRecords<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty()
            && let Some(next) = self.records.next_with_bytes()
        {
            let (record, bytes) = next.map_err(io::Error::other)?;
            if self.are_kept.next() == Some(&true) {
                self.unread =
                    self.horizon.map_or(bytes, |horizon| self.timed_from(&record, horizon));
            }
        }
        Ok(&self.unread)
    }

    fn consume(&mut self, count: usize) {
        self.unread.advance(count);
    }
}

impl Read for KeptRecords<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() && !self.fill_buf()?.is_empty() {
            let count = self.unread.len().min(buffer.len() - filled);
            self.unread.copy_to_slice(&mut buffer[filled..filled + count]);
            filled += count;
        }
        Ok(filled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::compression::{Compression, DECOMPRESSED_BYTES_MAX};

    fn all(batch: &RecordBatch) -> Vec<Record> {
        batch.records().unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn records_that_straddle_pieces_are_filtered_whole() {
        let mut builder = BatchBuilder::new().base_offset(Offset(7));
        for (time, size) in (0..).zip([3 << 20, 0, 1 << 20, 5, 9 << 20, 200, 3 << 20]) {
            builder = builder.record(TimestampMs(time), Some(b"key"), Some(&vec![1; size]));
        }
        let is_kept = |record: &Record| record.offset.0 % 2 == 1;
        let mut expected = all(&builder.build_batch());
        expected.retain(is_kept);

        for compression in Compression::ALL {
            let batch = builder.clone().compression(compression).build_batch();
            for horizon in [None, Some(TimestampMs(1 << 40))] {
                let kept = batch.filtered(is_kept).unwrap().build(horizon).unwrap();
                assert!(all(&kept) == expected, "{compression}, {horizon:?}");
                assert_eq!(kept.header.delete_horizon(), horizon);
            }
        }
    }

    #[test]
    fn batch_beyond_the_limit_of_decompression_is_filtered() {
        let value = vec![0; 1 << 20];
        let one = BatchBuilder::new()
            .compression(Compression::Zstd)
            .record(TimestampMs(1), Some(b"key"), Some(&value))
            .build_batch();
        let count = DECOMPRESSED_BYTES_MAX / value.len() + 1;
        let header = BatchHeader { record_count: count.try_into().unwrap(), ..one.header };
        let batch = rebuild(header, &one.payload().repeat(count));

        let mut seen = 0;
        let last = batch.filtered(|_| {
            seen += 1;
            seen == count
        });
        assert!(all(&last.unwrap().build(None).unwrap()) == all(&one));
    }

    #[test]
    fn damage_in_a_later_piece_is_an_error() {
        let one = BatchBuilder::new()
            .compression(Compression::Zstd)
            .record(TimestampMs(1), None, Some(&vec![0; 1 << 20]))
            .build_batch();
        let payload = one.payload().repeat(6);
        for record_count in [5, 7] {
            let batch = rebuild(BatchHeader { record_count, ..one.header }, &payload);
            assert!(batch.filtered(|_| true).is_err(), "{record_count}");
        }
    }
}
