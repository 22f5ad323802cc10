//! Finds a record of a batch by its timestamp. Keeps no record, and decompresses none after that.

use std::io::BufRead;

use super::{BatchHeader, Error, HEADER_BYTES, RecordBatch};
use crate::compression::{Origin, Unpacker};
use crate::ids::{Offset, TimestampMs};
use crate::record::RecordScan;

/// The bytes that a quick search decompresses before it gives up: a tenth of a millisecond, or a
/// few times the cost of handing the search to another thread.
const QUICK_PLAIN_BYTES_MAX: usize = 128 * 1024;

impl RecordBatch {
    /// The most decompressed bytes that a search or a validation holds in memory.
    pub fn decoder_bytes(&self) -> usize {
        let compression = self.header.compression();
        compression.map_or(0, |compression| compression.decoder_bytes(&self.bytes[HEADER_BYTES..]))
    }

    /// The first record, from the offset `from` on, whose timestamp is at least `timestamp`. Gives
    /// up once it has decompressed more than `limit` bytes.
    pub fn first_record_at(
        &self,
        timestamp: TimestampMs,
        from: Offset,
        limit: usize,
    ) -> Result<Option<(TimestampMs, Offset)>, Error> {
        let header = &self.header;
        let Some(unpacker) = self.unpacker(Origin::Log)? else {
            return search(header, &self.bytes[HEADER_BYTES..], timestamp, from);
        };

        let mut unpacker = unpacker.with_limit(limit);
        search(header, &mut unpacker, timestamp, from).map_err(|error| {
            unpacker
                .check_limit()
                .map_or_else(|source| header.compression_error(source), |()| error)
        })
    }

    /// The record of [`Self::first_record_at`], if little work finds it. Subtracts that work from
    /// `effort_left`, in the unit of [`super::validate_if_quick`]. After `None`, only the full
    /// search can tell whether there is such a record.
    pub fn first_record_if_quick(
        &self,
        timestamp: TimestampMs,
        from: Offset,
        effort_left: &mut usize,
    ) -> Option<(TimestampMs, Offset)> {
        let compression = self.header.compression().ok()?;
        let unpacker = Unpacker::new(compression, self.payload(), Origin::Log).ok()?;
        if unpacker.effort() > *effort_left {
            return None;
        }

        let mut unpacker = unpacker.with_limit(QUICK_PLAIN_BYTES_MAX.min(*effort_left));
        let found = search(&self.header, &mut unpacker, timestamp, from);
        *effort_left = effort_left.saturating_sub(unpacker.effort());
        found.ok().flatten()
    }
}

fn search(
    header: &BatchHeader,
    plain: impl BufRead,
    timestamp: TimestampMs,
    from: Offset,
) -> Result<Option<(TimestampMs, Offset)>, Error> {
    let base_offset = header.base_offset;
    let mut scan = RecordScan::new(plain, header.record_count, Origin::Log);
    while let Some(shape) =
        scan.next_shape().map_err(|source| Error::Record { base_offset, source })?
    {
        let time = header.timestamp_of(&shape);
        let offset = Offset(base_offset.0.wrapping_add(i64::from(shape.offset_delta)));
        if time >= timestamp && offset >= from {
            return Ok(Some((time, offset)));
        }
    }
    Ok(None)
}
