//! Validates the records of a Produce request against Kafka's rules for magic 2 before they get
//! offsets, with an error code for each rule. Checks that need producer state or the log are made
//! elsewhere.
//!
//! The order of the checks decides which code a batch with several faults gets:
//!
//! 1. exactly one batch, of magic 2, zstd only from Produce v7 on (KIP-110);
//! 2. base offset 0, size within `max.message.bytes`, checksum;
//! 3. record count and last offset agree, no control batch, a sequence with a producer id;
//! 4. every record: its length and offset, a key on a compacted topic, a timestamp within bounds;
//! 5. size again, if the topic's `compression.type` made the leader recompress.
//!
//! Kafka rebuilds a compressed batch whose inner offsets have gaps, which clients before 0.11
//! sent; here such a batch is refused. So is a compressed record with a wrong length: Kafka's
//! broker overlooks that, and its consumers then stop at it.

use bytes::Bytes;

use super::{BatchHeader, Error, HEADER_BYTES, MAGIC, RecordBatch, Split, TimestampType, split};
use crate::compression::{
    self, Compression, CompressionLevels, DECOMPRESSED_BYTES_MAX, Origin, Unpacker,
};
use crate::error_code::ErrorCode;
use crate::ids::{Offset, TimestampMs};
use crate::record::{RecordScan, RecordShape};

const ZSTD_PRODUCE_VERSION_MIN: i16 = 7;
/// How many bad records of a batch the response lists at most.
const RECORD_REFUSALS_MAX: usize = 1_000;

/// The rules for a client's batches, from the topic's settings and the request's version.
#[derive(Clone, Copy, Debug)]
pub struct ProduceRules {
    /// The version of the Produce request, from 3.
    pub produce_version: i16,
    /// `max.message.bytes`: the largest batch, in bytes.
    pub max_message_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// Whether `cleanup.policy` has compact: records must have keys.
    pub compacted: bool,
    /// The codec that `compression.type` demands; `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// The levels for a batch whose codec has to change.
    pub compression_levels: CompressionLevels,
    /// `max.decompressed.message.bytes`: the longest record of a compressed batch, in bytes.
    pub decompressed_record_bytes_max: i64,
    /// The broker's time.
    pub now: TimestampMs,
}

impl Default for ProduceRules {
    /// Kafka's defaults, for the newest Produce request, at time 0.
    fn default() -> ProduceRules {
        ProduceRules {
            produce_version: i16::MAX,
            max_message_bytes: 1_048_588,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compacted: false,
            compression: None,
            compression_levels: CompressionLevels::default(),
            decompressed_record_bytes_max: i64::MAX,
            now: TimestampMs(0),
        }
    }
}

/// A valid client batch, ready to be appended except for offset and leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The client's bytes, untouched unless timestamps or compression had to change.
    pub batch: RecordBatch,
    /// The offset delta of the record that has the batch's max timestamp.
    pub max_timestamp_delta: i32,
}

/// A fault in one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// A record of a compacted topic must have a key.
    #[error("a compacted topic does not accept a record without a key")]
    KeyMissing,
    /// The timestamp is too far from the broker's time.
    #[error("timestamp {timestamp} is not within {earliest} and {latest}")]
    TimestampOutOfRange {
        /// The record's timestamp.
        timestamp: TimestampMs,
        /// The earliest allowed.
        earliest: TimestampMs,
        /// The latest allowed.
        latest: TimestampMs,
    },
    /// The producer set a timestamp type that only brokers set.
    #[error("a producer may not set the timestamp type to LogAppendTime")]
    AppendTimeSet,
}

/// A refused record and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusedRecord {
    /// The record's number in the batch, from 0.
    pub index: i32,
    /// What is wrong.
    pub fault: RecordFault,
}

/// Why a client's records are not appended.
#[derive(Debug, thiserror::Error)]
pub enum RefusedBatch {
    /// There is no complete batch.
    #[error("a Produce request must have one record batch per partition; this one has none")]
    NoBatch,
    /// There is more than one batch.
    #[error("a Produce request must have exactly one record batch per partition")]
    ManyBatches,
    /// A format from before Kafka 0.11.
    #[error("a Produce request must have records of magic 2, not {magic}")]
    OldMagic {
        /// 0 or 1.
        magic: i8,
    },
    /// zstd in a Produce request before version 7.
    #[error("Produce version {version} does not allow zstd, version 7 does")]
    ZstdTooEarly {
        /// The request's version.
        version: i16,
    },
    /// The base offset is not 0.
    #[error("the base offset of a produced batch must be 0, not {base_offset}")]
    BaseOffset {
        /// The base offset that the client set.
        base_offset: Offset,
    },
    /// The batch is larger than the topic allows.
    #[error("the batch has {size} bytes, the topic's max.message.bytes is {max}")]
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// The topic's limit.
        max: usize,
    },
    /// The batch outgrew the topic's limit while it was recompressed, so its size is not known.
    #[error(
        "with the topic's compression.type, the batch has more than its max.message.bytes of {max}"
    )]
    TooLargeRecompressed {
        /// The topic's limit.
        max: usize,
    },
    /// A client wrote a control batch.
    #[error("clients may not write control records")]
    Control,
    /// A producer id without a sequence.
    #[error("producer {producer_id} wrote a batch with the sequence {sequence}")]
    NoSequence {
        producer_id: i64,
        /// The base sequence, which is below 0.
        sequence: i32,
    },
    /// The records' offsets are not 0, 1, 2, ….
    #[error("record {index} has the offset delta {offset_delta}")]
    OffsetGap {
        /// The record's number in the batch, from 0.
        index: i32,
        /// Its offset − the base offset.
        offset_delta: i32,
    },
    /// Records that the topic does not accept.
    #[error("{} records are refused, the first at {}: {}",
        .records.len(), .records[0].index, .records[0].fault)]
    Records {
        /// The refused records, at least one.
        records: Vec<RefusedRecord>,
    },
    /// The bytes are not a batch, or are damaged.
    #[error(transparent)]
    Batch(#[from] Error),
}

impl RefusedBatch {
    /// The matching Kafka error code.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            RefusedBatch::NoBatch
            | RefusedBatch::ManyBatches
            | RefusedBatch::OldMagic { .. }
            | RefusedBatch::BaseOffset { .. }
            | RefusedBatch::Control
            | RefusedBatch::NoSequence { .. }
            | RefusedBatch::OffsetGap { .. } => ErrorCode::InvalidRecord,
            RefusedBatch::ZstdTooEarly { .. } => ErrorCode::UnsupportedCompressionType,
            RefusedBatch::TooLarge { .. } | RefusedBatch::TooLargeRecompressed { .. } => {
                ErrorCode::MessageTooLarge
            }
            RefusedBatch::Records { records } => {
                if records.iter().all(|record| record.fault == RecordFault::KeyMissing) {
                    ErrorCode::InvalidRecord
                } else {
                    ErrorCode::InvalidTimestamp
                }
            }
            RefusedBatch::Batch(error) => match error {
                Error::Torn { .. }
                | Error::TooSmall { .. }
                | Error::UnknownMagic { .. }
                | Error::WrongChecksum { .. } => ErrorCode::CorruptMessage,
                Error::UnknownCompression { .. } => ErrorCode::UnsupportedCompressionType,
                Error::OldMagic { .. }
                | Error::WrongOffsets { .. }
                | Error::Compression { .. }
                | Error::Record { .. } => ErrorCode::InvalidRecord,
            },
        }
    }

    /// The records to list in the response, each with a message (from Produce v8 on).
    #[must_use]
    pub fn records(&self) -> &[RefusedRecord] {
        match self {
            RefusedBatch::Records { records } => records,
            RefusedBatch::NoBatch
            | RefusedBatch::ManyBatches
            | RefusedBatch::OldMagic { .. }
            | RefusedBatch::ZstdTooEarly { .. }
            | RefusedBatch::BaseOffset { .. }
            | RefusedBatch::TooLarge { .. }
            | RefusedBatch::TooLargeRecompressed { .. }
            | RefusedBatch::Control
            | RefusedBatch::NoSequence { .. }
            | RefusedBatch::OffsetGap { .. }
            | RefusedBatch::Batch(_) => &[],
        }
    }
}

/// The result of [`validate_if_quick`].
pub enum QuickValidation {
    /// The batch to append, or why it is refused.
    Done(Result<ValidatedBatch, RefusedBatch>),
    /// The rest may take long.
    Unfinished(Box<UnfinishedValidation>),
}

/// A well-formed batch whose records have yet to be checked.
pub struct UnfinishedValidation {
    batch: RecordBatch,
    rules: ProduceRules,
    /// Has the records that are decompressed already.
    unpacker: Option<Unpacker>,
}

/// Validates a batch in one go, however long that takes.
#[cfg(test)]
pub(super) fn validate_produced(
    records: &Bytes,
    rules: &ProduceRules,
) -> Result<ValidatedBatch, RefusedBatch> {
    UnfinishedValidation::begin(records, rules)?.finish(DECOMPRESSED_BYTES_MAX)
}

/// Checks the records that a client sent for one partition, and makes the changes that the topic's
/// settings demand. Holds at most a few MiB of decompressed records, besides the decoder's block;
/// a batch that needs no change keeps the client's bytes.
///
/// It goes only as far as `effort_left` allows, and subtracts what it has used. Decompressing one
/// byte is the unit of effort. A small batch may stand for gigabytes.
pub fn validate_if_quick(
    records: &Bytes,
    rules: &ProduceRules,
    effort_left: &mut usize,
) -> QuickValidation {
    let begun = UnfinishedValidation::begin(records, rules)
        .and_then(|mut validation| Ok((validation.prepare(effort_left)?, validation)));
    match begun {
        Ok((true, validation)) => QuickValidation::Done(validation.finish(DECOMPRESSED_BYTES_MAX)),
        Ok((false, validation)) => QuickValidation::Unfinished(Box::new(validation)),
        Err(refusal) => QuickValidation::Done(Err(refusal)),
    }
}

impl UnfinishedValidation {
    fn begin(records: &Bytes, rules: &ProduceRules) -> Result<Self, RefusedBatch> {
        let batch = only_batch(records, rules)?;
        check_bytes(&batch, rules)?;
        check_header(&batch.header)?;
        Ok(UnfinishedValidation { batch, rules: *rules, unpacker: None })
    }

    /// Decompresses within `effort_left`. Returns whether that also covers the rest of the work.
    fn prepare(&mut self, effort_left: &mut usize) -> Result<bool, Error> {
        let mut plain_bytes = self.batch.bytes.len() - HEADER_BYTES;
        self.unpacker = self.batch.unpacker(Origin::Producer)?;
        if let Some(unpacker) = &mut self.unpacker {
            if unpacker.effort() > *effort_left {
                return Ok(false);
            }

            let is_complete = unpacker.unpack_ahead(*effort_left);
            plain_bytes = unpacker.total();
            *effort_left = effort_left.saturating_sub(unpacker.effort());
            if !is_complete.map_err(|source| self.batch.header.compression_error(source))? {
                return Ok(false);
            }
        }

        let levels = self.rules.compression_levels;
        let effort = self.new_compression().map_or(0, |new| new.effort(levels, plain_bytes));
        let Some(left) = effort_left.checked_sub(effort) else { return Ok(false) };
        *effort_left = left;
        Ok(true)
    }

    /// See [`RecordBatch::decoder_bytes`].
    pub fn decoder_bytes(&self) -> usize {
        self.batch.decoder_bytes()
    }

    /// Frees the decoder and the records that it has decompressed, for a validation that has to
    /// wait. It will then start over.
    pub fn release_memory(&mut self) {
        self.unpacker = None;
    }

    /// Completes the validation. Refuses records that decompress to more than `limit` bytes.
    pub fn finish(self, limit: usize) -> Result<ValidatedBatch, RefusedBatch> {
        let new_compression = self.new_compression();
        let UnfinishedValidation { batch, rules, unpacker } = self;
        let header = &batch.header;
        let unpacker =
            if unpacker.is_some() { unpacker } else { batch.unpacker(Origin::Producer)? };
        let mut unpacker = unpacker.map(|unpacker| unpacker.with_limit(limit));

        let scanned = if let Some(unpacker) = &mut unpacker {
            if new_compression.is_some() {
                unpacker.keep_if_small();
            }
            let scan = RecordScan::new(&mut *unpacker, header.record_count, Origin::Producer)
                .with_record_bytes_max(rules.decompressed_record_bytes_max);
            let scanned = scan_records(header, scan, &rules);
            unpacker.check_limit().map_err(|source| header.compression_error(source))?;
            scanned?
        } else {
            let plain = &batch.bytes[HEADER_BYTES..];
            let scan = RecordScan::new(plain, header.record_count, Origin::Producer);
            scan_records(header, scan, &rules)?
        };

        let batch = if let Some(new) = new_compression {
            batch.with_payload(new, &recompressed(&batch, unpacker, new, &rules)?)
        } else {
            drop(unpacker);
            batch
        };
        set_timestamps(batch, &scanned, &rules)
    }

    /// The compression that the topic demands, if the batch has another.
    fn new_compression(&self) -> Option<Compression> {
        self.rules.compression.filter(|new| self.batch.header.compression().ok() != Some(*new))
    }
}

/// The batch's records with the compression `new`. Takes the unpacker that has read all of them,
/// to free it before the next decoder or the new batch needs memory.
fn recompressed(
    batch: &RecordBatch,
    unpacker: Option<Unpacker>,
    new: Compression,
    rules: &ProduceRules,
) -> Result<Vec<u8>, RefusedBatch> {
    let levels = rules.compression_levels;
    let Some(unpacker) = unpacker else {
        return Ok(new.compress_at(levels, &batch.bytes[HEADER_BYTES..]));
    };
    if let Some(plain) = unpacker.kept() {
        return Ok(new.compress_at(levels, plain));
    }

    let plain_bytes = unpacker.total();
    drop(unpacker);

    let header = &batch.header;
    let compression = header.compression()?;
    let max = rules.max_message_bytes;
    let payload =
        Unpacker::new(compression, batch.payload(), Origin::Producer).and_then(|plain| {
            let plain = plain.with_limit(plain_bytes);
            new.compress_stream(levels, plain, plain_bytes, max.saturating_sub(HEADER_BYTES))
                .map_err(|source| compression::Error::Corrupt { compression, source })
        });
    payload
        .map_err(|source| header.compression_error(source))?
        .ok_or(RefusedBatch::TooLargeRecompressed { max })
}

fn only_batch(records: &Bytes, rules: &ProduceRules) -> Result<RecordBatch, RefusedBatch> {
    let mut batches = split(records.clone());
    let batch = next_complete(&mut batches)?.ok_or(RefusedBatch::NoBatch)?;
    let compression = batch.header.compression()?;
    if compression == Compression::Zstd && rules.produce_version < ZSTD_PRODUCE_VERSION_MIN {
        return Err(RefusedBatch::ZstdTooEarly { version: rules.produce_version });
    }
    match next_complete(&mut batches)? {
        Some(_) => Err(RefusedBatch::ManyBatches),
        None => Ok(batch),
    }
}

/// The next complete batch. A torn tail is ignored, as in Kafka, which trims it.
fn next_complete(batches: &mut Split) -> Result<Option<RecordBatch>, RefusedBatch> {
    match batches.next() {
        None | Some(Err(Error::Torn { .. })) => Ok(None),
        Some(Ok(batch)) => Ok(Some(batch)),
        Some(Err(Error::OldMagic { magic, .. })) => Err(RefusedBatch::OldMagic { magic }),
        Some(Err(error)) => Err(RefusedBatch::Batch(error)),
    }
}

fn check_bytes(batch: &RecordBatch, rules: &ProduceRules) -> Result<(), RefusedBatch> {
    if batch.header.base_offset != Offset::ZERO {
        return Err(RefusedBatch::BaseOffset { base_offset: batch.header.base_offset });
    }
    check_size(batch, rules)?;
    Ok(batch.verify_crc()?)
}

fn check_size(batch: &RecordBatch, rules: &ProduceRules) -> Result<(), RefusedBatch> {
    let size = batch.bytes.len();
    let max = rules.max_message_bytes;
    if size > max {
        return Err(RefusedBatch::TooLarge { size, max });
    }
    Ok(())
}

fn check_header(header: &BatchHeader) -> Result<(), RefusedBatch> {
    let offsets = i64::from(header.last_offset_delta) + 1;
    if offsets <= 0 || header.record_count <= 0 || offsets != i64::from(header.record_count) {
        return Err(RefusedBatch::Batch(Error::WrongOffsets {
            base_offset: header.base_offset,
            record_count: header.record_count,
            last_offset_delta: header.last_offset_delta,
        }));
    }
    if header.is_control() {
        return Err(RefusedBatch::Control);
    }
    if header.has_producer_id() && header.base_sequence.0 < 0 {
        let producer_id = header.producer_id.0;
        let sequence = header.base_sequence.0;
        return Err(RefusedBatch::NoSequence { producer_id, sequence });
    }
    Ok(())
}

struct Scanned {
    max_timestamp: TimestampMs,
    max_timestamp_delta: i32,
}

fn scan_records<R: std::io::BufRead>(
    header: &BatchHeader,
    mut scan: RecordScan<R>,
    rules: &ProduceRules,
) -> Result<Scanned, RefusedBatch> {
    let base_offset = header.base_offset;
    let mut scanned = Scanned { max_timestamp: TimestampMs::NONE, max_timestamp_delta: -1 };
    let mut refused = Vec::new();
    let mut index = 0;
    while let Some(shape) =
        scan.next_shape().map_err(|source| Error::Record { base_offset, source })?
    {
        if shape.offset_delta != index {
            return Err(RefusedBatch::OffsetGap { index, offset_delta: shape.offset_delta });
        }
        let timestamp = header.timestamp_of(&shape);
        if let Some(fault) = record_fault(header, &shape, timestamp, rules)
            && refused.len() < RECORD_REFUSALS_MAX
        {
            refused.push(RefusedRecord { index, fault });
        }
        if timestamp > scanned.max_timestamp {
            scanned.max_timestamp = timestamp;
            scanned.max_timestamp_delta = index;
        }
        index += 1;
    }

    if refused.is_empty() { Ok(scanned) } else { Err(RefusedBatch::Records { records: refused }) }
}

fn record_fault(
    header: &BatchHeader,
    shape: &RecordShape,
    timestamp: TimestampMs,
    rules: &ProduceRules,
) -> Option<RecordFault> {
    if rules.compacted && !shape.has_key {
        return Some(RecordFault::KeyMissing);
    }
    if rules.timestamp_type == TimestampType::CreateTime && timestamp != TimestampMs::NONE {
        let earliest = TimestampMs(rules.now.0.saturating_sub(rules.timestamp_before_max_ms));
        let latest = TimestampMs(rules.now.0.saturating_add(rules.timestamp_after_max_ms));
        let within = earliest <= timestamp && timestamp <= latest;
        return (!within).then_some(RecordFault::TimestampOutOfRange {
            timestamp,
            earliest,
            latest,
        });
    }
    (header.timestamp_type() == TimestampType::LogAppendTime).then_some(RecordFault::AppendTimeSet)
}

/// Gives the batch the topic's type of timestamp and the true largest one, as the last step.
fn set_timestamps(
    mut batch: RecordBatch,
    scanned: &Scanned,
    rules: &ProduceRules,
) -> Result<ValidatedBatch, RefusedBatch> {
    let (max_timestamp, max_timestamp_delta) = match rules.timestamp_type {
        TimestampType::CreateTime => (scanned.max_timestamp, scanned.max_timestamp_delta),
        TimestampType::LogAppendTime => (rules.now, batch.header.last_offset_delta),
    };
    let timestamps = (batch.header.timestamp_type(), batch.header.max_timestamp);
    if timestamps != (rules.timestamp_type, max_timestamp) {
        batch = batch.with_timestamps(rules.timestamp_type, max_timestamp);
    }

    check_size(&batch, rules)?;
    debug_assert_eq!(batch.bytes[super::MAGIC_AT], MAGIC.cast_unsigned());
    Ok(ValidatedBatch { batch, max_timestamp_delta })
}
