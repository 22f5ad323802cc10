//! Lookups through a [`ReadView`]: offsets by timestamp, the last records of a range, and aborted
//! transactions. Never changes the log.

use std::ops::Range;
use std::sync::Arc;

use protocol::batch::{self, BatchHeader};
use protocol::compression::{self, Compression, DECOMPRESSED_BYTES_MAX};
use protocol::ids::{LeaderEpoch, Offset, TimestampMs};

use super::{ReadUpTo, ReadView};
use crate::aborted::AbortedTransaction;
use crate::disk::ReadMode;
use crate::error::Error;
use crate::scan::{FoundBatch, Scan};
use crate::segment::Segment;

/// The largest compressed batch that a thread which must not block reads in order to search it.
const QUICK_BATCH_BYTES_MAX: usize = 16 * 1024;

/// What a search by time may spend on compressed batches.
#[derive(Debug, Clone, Copy)]
pub struct SearchLimits {
    /// The bytes that searches which must not block may still decompress.
    pub effort_left: usize,
    /// The memory of a decoder.
    pub decoder_bytes_max: usize,
}

impl Default for SearchLimits {
    /// Decompresses only if it may block, and then with any amount of memory.
    fn default() -> SearchLimits {
        SearchLimits { effort_left: 0, decoder_bytes_max: usize::MAX }
    }
}

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The record's timestamp.
    pub timestamp: TimestampMs,
    pub offset: Offset,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// The aborted transactions of these segments with records in `from..to`.
pub(super) fn aborted_in(
    segments: &[Arc<Segment>],
    from: Offset,
    to: Offset,
) -> Vec<AbortedTransaction> {
    let first = segments.partition_point(|segment| segment.base <= from).saturating_sub(1);
    let mut found = Vec::new();
    for segment in segments.iter().skip(first) {
        if segment.with_aborted(|aborted| aborted.collect(from, to, &mut found)) {
            break;
        }
    }
    found
}

impl ReadView {
    /// The first record, from the log's start on, whose timestamp is at least `timestamp`, if it
    /// lies below the bound of `up_to`. Decompresses one batch, up to that record, but only if it
    /// may block.
    /// It stays within `limits`, from which it subtracts its effort.
    ///
    /// # Errors
    /// As [`ReadView::read`], and [`Error::DecoderTooLarge`].
    pub fn offset_for_timestamp_within(
        &self,
        timestamp: TimestampMs,
        up_to: ReadUpTo,
        mode: ReadMode,
        limits: &mut SearchLimits,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.retry_on_truncation(|_| {
            self.find_timestamp(timestamp, self.log_start(), self.bound(up_to), mode, limits)
        })
    }

    /// The offset of [`Self::offset_for_timestamp_within`], or the start of its batch if the
    /// search would take more than `decoder_bytes_max` of memory.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn start_for_timestamp(
        &self,
        timestamp: TimestampMs,
        up_to: ReadUpTo,
        mode: ReadMode,
        decoder_bytes_max: usize,
    ) -> Result<Option<Offset>, Error> {
        let limits = &mut SearchLimits { effort_left: 0, decoder_bytes_max };
        match self.offset_for_timestamp_within(timestamp, up_to, mode, limits) {
            Err(Error::DecoderTooLarge { from, .. }) => {
                Ok((from < self.bound(up_to)).then_some(from))
            }
            found => Ok(found?.map(|found| found.offset)),
        }
    }

    /// The first batch of a producer whose largest timestamp is at least `timestamp`, even if it
    /// is deleted or not committed. Reads only headers. May block.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::CorruptBatch`] if the disk fails.
    pub fn first_batch_since(&self, timestamp: TimestampMs) -> Result<Option<BatchHeader>, Error> {
        self.retry_on_truncation(|_| {
            let mode = ReadMode::MayBlock;
            let segments = self.segments();
            for segment in segments.iter().filter(|segment| segment.max_timestamp() >= timestamp) {
                let position = self.position_before(segment, timestamp, mode)?;
                let mut scan =
                    Scan::headers(segment, &self.files, position, segment.bytes(), mode);
                while let Some(found) = scan.next()? {
                    if found.header.max_timestamp >= timestamp && !found.header.is_control() {
                        return Ok(Some(found.header));
                    }
                }
            }
            Ok(None)
        })
    }

    /// The first record with the largest timestamp below the bound of `up_to`; `None` if no record
    /// there has a timestamp. Ignores concurrent appends. As in Kafka, a deleted record counts
    /// until its segment is removed.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn max_timestamp(
        &self,
        up_to: ReadUpTo,
        mode: ReadMode,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.max_timestamp_within(up_to, mode, &mut SearchLimits::default())
    }

    /// As [`Self::max_timestamp`], with the limits of [`Self::offset_for_timestamp_within`].
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn max_timestamp_within(
        &self,
        up_to: ReadUpTo,
        mode: ReadMode,
        limits: &mut SearchLimits,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.retry_on_truncation(|_| {
            let bound = self.bound(up_to);
            let segments = self.segments();
            let mut largest = TimestampMs::NONE;
            for (at, segment) in
                segments.iter().enumerate().filter(|(_, segment)| segment.base < bound)
            {
                let is_whole = segments.get(at + 1).is_some_and(|next| next.base <= bound);
                largest = largest.max(if is_whole {
                    segment.max_timestamp()
                } else {
                    self.largest_below(segment, bound, mode)?
                });
            }

            if largest > TimestampMs::NONE {
                self.find_timestamp(largest, Offset::ZERO, bound, mode, limits)
            } else {
                Ok(None)
            }
        })
    }

    /// The first offset in `range` of the last batch there that has records; `None` if no record
    /// is left in the range.
    ///
    /// # Errors
    /// As [`ReadView::read`].
    pub fn last_records(
        &self,
        range: &Range<Offset>,
        mode: ReadMode,
    ) -> Result<Option<Offset>, Error> {
        self.retry_on_truncation(|_| {
            let segments = self.segments();
            let below = segments.partition_point(|segment| segment.base < range.end);
            for segment in segments[..below].iter().rev() {
                let last = self.last_batch_before(segment, range.end, mode)?;
                let last = last.filter(|header| header.next_offset() > range.start);
                if last.is_some() || segment.base <= range.start {
                    return Ok(last.map(|header| header.base_offset.max(range.start)));
                }
            }
            Ok(None)
        })
    }

    /// The last batch with records that begins before `end`.
    fn last_batch_before(
        &self,
        segment: &Segment,
        end: Offset,
        mode: ReadMode,
    ) -> Result<Option<BatchHeader>, Error> {
        let position = segment.with_indexes(&self.files, mode, |indexes| {
            let before = indexes.offsets.lookup(Offset(end.0 - 1));
            before.map_or(0, |entry| u64::from(entry.position))
        })?;
        // Compaction may have emptied all batches after the index entry.
        for position in [position, 0] {
            let mut scan = Scan::headers(segment, &self.files, position, segment.bytes(), mode);
            let mut last = None;
            while let Some(found) = scan.next()?.filter(|found| found.header.base_offset < end) {
                if found.header.record_count > 0 {
                    last = Some(found.header);
                }
                // Damage above the range must not keep a follower from comparing its records.
                if found.header.next_offset() >= end {
                    break;
                }
            }
            if last.is_some() || position == 0 {
                return Ok(last);
            }
        }
        Ok(None)
    }

    /// The largest timestamp of a segment's batches that end below `bound`.
    pub(super) fn largest_below(
        &self,
        segment: &Segment,
        bound: Offset,
        mode: ReadMode,
    ) -> Result<TimestampMs, Error> {
        let (mut largest, position) = segment.with_indexes(&self.files, mode, |indexes| {
            // Each offset entry was added together with the largest timestamp so far.
            let Some(batch) = indexes.offsets.lookup(Offset(bound.0 - 1)) else {
                return (TimestampMs::NONE, 0);
            };
            let end = Offset(segment.base.0.saturating_add(i64::from(batch.relative) + 1));
            let largest = indexes.times.last_below(end).map(|entry| entry.timestamp);
            (largest.unwrap_or(TimestampMs::NONE), u64::from(batch.position))
        })?;
        let mut scan = Scan::headers(segment, &self.files, position, segment.bytes(), mode);
        while let Some(found) = scan.next()?.filter(|found| found.header.next_offset() <= bound) {
            if found.header.record_count > 0 {
                largest = largest.max(found.header.max_timestamp);
            }
        }
        Ok(largest)
    }

    fn find_timestamp(
        &self,
        timestamp: TimestampMs,
        from: Offset,
        bound: Offset,
        mode: ReadMode,
        limits: &mut SearchLimits,
    ) -> Result<Option<TimestampedOffset>, Error> {
        let segments = self.segments();
        for segment in segments.iter().filter(|segment| segment.max_timestamp() >= timestamp) {
            let found = self.record_at(&segments, segment, timestamp, from, mode, limits)?;
            if let Some(found) = found {
                return Ok(Some(found).filter(|found| found.offset < bound));
            }
        }
        Ok(None)
    }

    /// The aborted transactions with records in `from..to`.
    #[must_use]
    pub fn aborted_transactions(&self, from: Offset, to: Offset) -> Vec<AbortedTransaction> {
        aborted_in(&self.segments(), from, to)
    }

    /// Where in `segment` the search for `timestamp` begins.
    fn position_before(
        &self,
        segment: &Segment,
        timestamp: TimestampMs,
        mode: ReadMode,
    ) -> Result<u64, Error> {
        segment.with_indexes(&self.files, mode, |indexes| {
            // This entry is strictly older, so the batch comes after it.
            let before = TimestampMs(timestamp.0.saturating_sub(1));
            let offset = indexes.times.lookup(before).map(|entry| entry.offset);
            offset
                .and_then(|offset| indexes.offsets.lookup(offset))
                .map_or(0, |entry| u64::from(entry.position))
        })
    }

    fn record_at(
        &self,
        segments: &[Arc<Segment>],
        segment: &Segment,
        timestamp: TimestampMs,
        from: Offset,
        mode: ReadMode,
        limits: &mut SearchLimits,
    ) -> Result<Option<TimestampedOffset>, Error> {
        let position = self.position_before(segment, timestamp, mode)?;
        let mut scan = Scan::headers(segment, &self.files, position, segment.bytes(), mode);
        while let Some(found) = scan.next()? {
            if found.header.max_timestamp < timestamp {
                continue;
            }

            let positions = found.position..found.end();
            let next_offset = found.header.next_offset();
            self.check_old(segments, segment, positions, next_offset, mode)?;
            self.check_place(segments, segment, &found, mode)?;
            if next_offset <= from {
                continue;
            }
            self.check_epoch(segment, &found.header)?;

            let leader_epoch = found.header.leader_epoch;
            let record = first_record_at(&mut scan, &found, timestamp, from, mode, limits)?;
            if let Some((timestamp, offset)) = record {
                return Ok(Some(TimestampedOffset { timestamp, offset, leader_epoch }));
            }
        }
        Ok(None)
    }
}

/// The first record of a batch, from the offset `from` on, whose timestamp is at least
/// `timestamp`.
fn first_record_at(
    scan: &mut Scan<'_>,
    found: &FoundBatch,
    timestamp: TimestampMs,
    from: Offset,
    mode: ReadMode,
    limits: &mut SearchLimits,
) -> Result<Option<(TimestampMs, Offset)>, Error> {
    if mode == ReadMode::MayBlock || matches!(found.header.compression(), Ok(Compression::None)) {
        let batch = scan.checked(found)?;
        let bytes_max = limits.decoder_bytes_max;
        // A window takes memory only as far as it is filled.
        let is_large = bytes_max < DECOMPRESSED_BYTES_MAX && batch.decoder_bytes() > bytes_max;
        let limit = if is_large { bytes_max } else { DECOMPRESSED_BYTES_MAX };
        return match batch.first_record_at(timestamp, from, limit) {
            Err(batch::Error::Compression {
                source: compression::Error::TooLarge { .. }, ..
            }) if is_large => {
                Err(Error::DecoderTooLarge { from: from.max(found.header.base_offset), bytes_max })
            }
            record => record.map_err(Error::from_batch_error),
        };
    }

    // A small batch may take seconds to unpack. Unless a little work finds the record in the first
    // one, it counts as not cached.
    if found.header.size_in_bytes() > QUICK_BATCH_BYTES_MAX.min(limits.effort_left) {
        return Err(Error::WouldBlock);
    }

    let record =
        scan.checked(found)?.first_record_if_quick(timestamp, from, &mut limits.effort_left);
    record.map(Some).ok_or(Error::WouldBlock)
}
