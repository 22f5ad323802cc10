//! Finds a record of a batch by its timestamp. Keeps no record, and decompresses none after that.

use std::io::BufRead;

use super::{BatchHeader, Error, HEADER_BYTES, RecordBatch};
use crate::ids::{Offset, TimestampMs};
use crate::record::RecordScan;

impl RecordBatch {
    /// The first record, from the offset `from` on, whose timestamp is at least `timestamp`. Gives
    /// up once it has decompressed more than `limit` bytes.
    pub fn first_record_at(
        &self,
        timestamp: TimestampMs,
        from: Offset,
        limit: usize,
    ) -> Result<Option<(TimestampMs, Offset)>, Error> {
        let header = &self.header;
        let Some(unpacker) = self.unpacker()? else {
            return search(header, &self.bytes[HEADER_BYTES..], timestamp, from);
        };

        let mut unpacker = unpacker.with_limit(limit);
        search(header, &mut unpacker, timestamp, from).map_err(|error| {
            unpacker
                .check_limit()
                .map_or_else(|source| header.compression_error(source), |()| error)
        })
    }
}

fn search(
    header: &BatchHeader,
    plain: impl BufRead,
    timestamp: TimestampMs,
    from: Offset,
) -> Result<Option<(TimestampMs, Offset)>, Error> {
    let base_offset = header.base_offset;
    let mut scan = RecordScan::new(plain, header.record_count);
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
