//! Filters the records of a batch for compaction. The batch keeps its offsets, sequences and
//! producer, and each record its bytes, except that its timestamp is stored relative to the delete
//! horizon once the batch has one.

use bytes::Bytes;

use super::{
    BatchHeader, COMPRESSION_MASK, DELETE_HORIZON_BIT, Error, RecordBatch, TimestampType, rebuild,
};
use crate::compression::Compression;
use crate::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use crate::record::{Record, Records, write_record};

/// Some of the records of a batch.
#[derive(Clone, Debug)]
pub struct FilteredBatch<'a> {
    batch: &'a RecordBatch,
    /// The records as they are encoded in the batch. Parsed, they could take 32 times the memory.
    kept: Bytes,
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
        let mut kept = Vec::new();
        let mut count = 0;
        let mut max_timestamp = None;
        let mut has_tombstone = false;
        while let Some(record) = records.next_with_bytes() {
            let (record, bytes) =
                record.map_err(|source| Error::Record { base_offset, source })?;
            if keep(&record) {
                kept.extend_from_slice(&bytes);
                count += 1;
                max_timestamp = max_timestamp.max(Some(record.timestamp));
                has_tombstone |= record.value.is_none();
            }
        }
        Ok(FilteredBatch { batch: self, kept: kept.into(), count, max_timestamp, has_tombstone })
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
        self.kept.is_empty()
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
        let records = match horizon {
            Some(horizon) => self.timed_from(horizon).into(),
            None => self.kept.clone(),
        };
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
        let compression = header.compression()?;
        if compression == Compression::None {
            return Ok(rebuild(changed, &records));
        }
        Ok(rebuild(changed, &compression.compress(&records)))
    }

    fn timed_from(&self, horizon: TimestampMs) -> Vec<u8> {
        let header = &self.batch.header;
        let is_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        let append_time = is_append_time.then_some(header.max_timestamp);
        let kept = Records::new(
            self.kept.clone(),
            self.count,
            Offset::ZERO,
            header.base_timestamp,
            append_time,
        );
        let mut records = Vec::with_capacity(self.kept.len());
        for record in kept {
            let record = record.expect("it was read before");
            let offset = i32::try_from(record.offset.0).expect("it was read from 32 bits");
            let timestamp = record.timestamp.0.wrapping_sub(horizon.0);
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            write_record(&mut records, offset, timestamp, key, value, &record.headers);
        }
        records
    }
}
