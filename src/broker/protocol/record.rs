//! Encodes and decodes the records of a batch of magic 2: the bytes after the batch header, once
//! decompressed. It never allocates for a length that the bytes cannot hold.
//!
//! ```text
//! varint   length of what follows
//! int8     attributes, unused
//! varlong  timestamp − the batch's base timestamp
//! varint   offset − the batch's base offset
//! varint   key length, −1 for null; key
//! varint   value length, −1 for null; value
//! varint   number of headers; each: varint key length, key, varint value length (−1 null), value
//! ```
//!
//! All varints are zigzag, as in protocol buffers. As in Kafka, any negative length means null.
//! Only a producer's records must have the right length of their own: Kafka does not check that of
//! a compressed record before it stores it.

use std::io::{self, BufRead};

use bytes::{Buf, Bytes};

use crate::compression::{Origin, Pieces};
use crate::ids::{Offset, TimestampMs};

/// The key and value of a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The key: UTF-8 by Kafka's rule, not checked here.
    pub key: Bytes,
    /// The value, or null.
    pub value: Option<Bytes>,
}

/// One record as a consumer sees it. Its bytes are shared with the batch unless that is
/// compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's position in its partition.
    pub offset: Offset,
    /// The time of creation, or of the append if the batch uses append time.
    pub timestamp: TimestampMs,
    /// The key, or null.
    pub key: Option<Bytes>,
    /// The value, or null: a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// The headers in their order.
    pub headers: Vec<RecordHeader>,
}

/// Why records could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes end before the last announced record does.
    #[error("record {index} of {count} ends before its last byte")]
    Truncated {
        /// The record's number in the batch, from 0.
        index: i32,
        /// How many records the batch announces.
        count: i32,
    },
    /// A record's own length does not match its fields.
    #[error("record {index} announces {announced} bytes but has {actual}")]
    WrongLength {
        /// The record's number in the batch, from 0.
        index: i32,
        /// The record's length field.
        announced: i64,
        /// The actual length of its fields.
        actual: i64,
    },
    /// A record of a compressed batch is longer than the topic allows.
    #[error(
        "record {index} has {announced} bytes, the topic's max.decompressed.message.bytes is {max}"
    )]
    TooLong {
        /// The record's number in the batch, from 0.
        index: i32,
        /// The record's length field.
        announced: i64,
        /// The topic's limit.
        max: i64,
    },
    /// A length or count that is negative, or a varint that is too long.
    #[error("record {index} has an impossible {what}")]
    Impossible {
        /// The record's number in the batch, from 0.
        index: i32,
        what: &'static str,
    },
    /// Bytes follow the last announced record.
    #[error("bytes follow the last of {count} records")]
    Trailing {
        /// How many records the batch announces.
        count: i32,
    },
    /// The compressed data is damaged.
    #[error("the records cannot be read: {0}")]
    Read(#[from] io::Error),
}

/// The facts that a scan gathers about a record without keeping its key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordShape {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) has_key: bool,
}

/// The records of one batch in order. Ends after the first error.
#[derive(Debug)]
pub struct Records {
    rest: Bytes,
    /// What follows `rest`.
    pieces: Option<Box<Pieces>>,
    index: i32,
    count: i32,
    base_offset: Offset,
    base_timestamp: TimestampMs,
    append_time: Option<TimestampMs>,
}

impl Records {
    /// The `count` records in `plain`, the decompressed bytes. With `append_time` every record has
    /// that timestamp.
    pub(crate) fn new(
        plain: Bytes,
        count: i32,
        base_offset: Offset,
        base_timestamp: TimestampMs,
        append_time: Option<TimestampMs>,
    ) -> Records {
        let pieces = None;
        Records { rest: plain, pieces, index: 0, count, base_offset, base_timestamp, append_time }
    }

    pub(crate) fn followed_by(self, pieces: Option<Box<Pieces>>) -> Records {
        Records { pieces, ..self }
    }

    /// The next record, and its bytes in the decompressed batch.
    pub(crate) fn next_with_bytes(&mut self) -> Option<Result<(Record, Bytes), Error>> {
        let next = self.begin_next()?;
        Some(next.map(|(record, size)| (record, self.rest.split_to(size))))
    }

    /// Counts the next record, and returns it with its size. The caller takes that off `rest`.
    fn begin_next(&mut self) -> Option<Result<(Record, usize), Error>> {
        let next = self.read_across_pieces().transpose()?;
        if next.is_ok() {
            self.index += 1;
        } else {
            self.index = self.count;
            self.rest = Bytes::new();
            self.pieces = None;
        }
        Some(next)
    }

    fn read_across_pieces(&mut self) -> Result<Option<(Record, usize)>, Error> {
        loop {
            let outcome = if self.index < self.count {
                match self.read_next() {
                    Ok(found) => return Ok(Some(found)),
                    Err(error) => Err(error),
                }
            } else if self.rest.is_empty() {
                Ok(None)
            } else {
                return Err(Error::Trailing { count: self.count });
            };

            // The end of a piece looks like a damaged record, or like the end of the batch.
            let Some(pieces) = self.pieces.take() else { return outcome };
            (self.rest, self.pieces) = pieces.append_to(&self.rest).map_err(io::Error::other)?;
        }
    }

    fn read_next(&self) -> Result<(Record, usize), Error> {
        let mut cursor = Cursor { bytes: &self.rest, position: 0 };
        let fault = |fault: ParseFault| fault.at(self.index, self.count);
        if cursor.varint("length").map_err(fault)? < 0 {
            return Err(fault(ParseFault::Impossible("length")));
        }
        cursor.take(1).map_err(fault)?;
        let timestamp_delta = cursor.varlong("timestamp").map_err(fault)?;
        let offset_delta = cursor.varint("offset").map_err(fault)?;
        let slice = |range| self.rest.slice(range);
        let key = cursor.nullable("key length").map_err(fault)?.map(slice);
        let value = cursor.nullable("value length").map_err(fault)?.map(slice);
        let headers = read_headers(&mut cursor, &self.rest).map_err(fault)?;
        let timestamp = self
            .append_time
            .unwrap_or(TimestampMs(self.base_timestamp.0.wrapping_add(timestamp_delta)));
        let offset = Offset(self.base_offset.0.wrapping_add(i64::from(offset_delta)));
        Ok((Record { offset, timestamp, key, value, headers }, cursor.position))
    }
}

impl Iterator for Records {
    type Item = Result<Record, Error>;

    fn next(&mut self) -> Option<Result<Record, Error>> {
        let next = self.begin_next()?;
        Some(next.map(|(record, size)| {
            self.rest.advance(size);
            record
        }))
    }
}

/// The maximum number of headers in a record. Empty ones compress to nothing, but each takes 64
/// bytes of memory wherever the record is read.
const HEADERS_MAX: usize = 100_000;

fn read_headers(cursor: &mut Cursor<'_>, bytes: &Bytes) -> Result<Vec<RecordHeader>, ParseFault> {
    let count = cursor.varint("header count")?;
    let count = usize::try_from(count).map_err(|_| ParseFault::Impossible("header count"))?;
    if count > HEADERS_MAX || count > cursor.remaining() / 2 {
        return Err(ParseFault::Impossible("header count"));
    }
    let mut headers = Vec::with_capacity(count);
    for _ in 0..count {
        let key = cursor.nullable("header key length")?;
        let key = key.ok_or(ParseFault::Impossible("header key length"))?;
        let value = cursor.nullable("header value length")?;
        headers.push(RecordHeader {
            key: bytes.slice(key),
            value: value.map(|range| bytes.slice(range)),
        });
    }
    Ok(headers)
}

/// An error without its place in the batch, which the caller adds.
enum ParseFault {
    Truncated,
    Impossible(&'static str),
    Read(io::Error),
}

impl ParseFault {
    fn at(self, index: i32, count: i32) -> Error {
        match self {
            ParseFault::Truncated => Error::Truncated { index, count },
            ParseFault::Impossible(what) => Error::Impossible { index, what },
            ParseFault::Read(error) => Error::Read(error),
        }
    }
}

struct Cursor<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl Cursor<'_> {
    fn remaining(&self) -> usize {
        self.bytes.len() - self.position
    }

    fn take(&mut self, count: usize) -> Result<std::ops::Range<usize>, ParseFault> {
        if count > self.remaining() {
            return Err(ParseFault::Truncated);
        }
        let start = self.position;
        self.position += count;
        Ok(start..self.position)
    }

    fn nullable(
        &mut self,
        what: &'static str,
    ) -> Result<Option<std::ops::Range<usize>>, ParseFault> {
        let length = usize::try_from(self.varint(what)?).ok();
        length.map(|length| self.take(length)).transpose()
    }
}

/// A source of record bytes: memory or a decompressor.
trait Source {
    fn origin(&self) -> Origin;

    fn byte(&mut self) -> Result<u8, ParseFault>;

    // Validation reads six of these per record, and the calls cost as much as the reading.
    #[inline(always)]
    fn varlong(&mut self, what: &'static str) -> Result<i64, ParseFault> {
        let mut bits = 0u64;
        for shift in (0..70).step_by(7) {
            let byte = self.byte()?;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(unzigzag(bits));
            }
        }
        Err(ParseFault::Impossible(what))
    }

    /// As in Java, the bits beyond 32 in the fifth byte are lost.
    #[inline(always)]
    fn varint(&mut self, what: &'static str) -> Result<i32, ParseFault> {
        // Earlier builds accepted as many bytes as in a varlong.
        let bits_max = if self.origin() == Origin::Producer { 35 } else { 70 };
        let mut bits = 0u32;
        for shift in (0..bits_max).step_by(7) {
            let byte = self.byte()?;
            bits |= u32::from(byte & 0x7f).unbounded_shl(shift);
            if byte & 0x80 == 0 {
                return Ok((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
            }
        }
        Err(ParseFault::Impossible(what))
    }
}

impl Source for Cursor<'_> {
    fn origin(&self) -> Origin {
        Origin::Log
    }

    fn byte(&mut self) -> Result<u8, ParseFault> {
        let byte = *self.bytes.get(self.position).ok_or(ParseFault::Truncated)?;
        self.position += 1;
        Ok(byte)
    }
}

/// Scans records without keeping them, for validation in constant memory.
pub(crate) struct RecordScan<R> {
    input: R,
    origin: Origin,
    consumed: i64,
    index: i32,
    count: i32,
    record_bytes_max: i64,
}

impl<R: BufRead> RecordScan<R> {
    /// Scans the `count` records in `input`.
    pub(crate) fn new(input: R, count: i32, origin: Origin) -> RecordScan<R> {
        RecordScan { input, origin, consumed: 0, index: 0, count, record_bytes_max: i64::MAX }
    }

    /// Fails at a record that announces more bytes than this, before decompressing it.
    pub(crate) fn with_record_bytes_max(self, record_bytes_max: i64) -> RecordScan<R> {
        RecordScan { record_bytes_max, ..self }
    }

    /// The next record; `None` after the last one, if no bytes follow it.
    #[inline]
    pub(crate) fn next_shape(&mut self) -> Result<Option<RecordShape>, Error> {
        let RecordScan { origin, consumed, index, count, record_bytes_max, .. } = *self;
        let buffered = self.input.fill_buf()?;
        if index >= count {
            return if buffered.is_empty() { Ok(None) } else { Err(Error::Trailing { count }) };
        }

        // Most records lie within the buffer. A scan of that slice stays in registers, which is
        // several times as fast as asking a decompressor for each byte.
        let mut in_buffer =
            RecordScan { input: buffered, origin, consumed, index, count, record_bytes_max };
        let shape = if let Ok(shape) = in_buffer.read_record() {
            let record_bytes = buffered.len() - in_buffer.input.len();
            self.consumed = in_buffer.consumed;
            self.input.consume(record_bytes);
            shape
        } else {
            self.read_across_buffers()?
        };

        self.index += 1;
        Ok(Some(shape))
    }

    /// Reads a record that continues beyond the buffer, or finds out what is wrong with it.
    #[cold]
    fn read_across_buffers(&mut self) -> Result<RecordShape, Error> {
        self.read_record()
    }

    // This and the functions that it calls are inlined, or the scan would have to be in memory.
    #[inline(always)]
    fn read_record(&mut self) -> Result<RecordShape, Error> {
        let index = self.index;
        let count = self.count;
        let announced = i64::from(self.varint("length").map_err(|fault| fault.at(index, count))?);
        if announced > self.record_bytes_max {
            return Err(Error::TooLong { index, announced, max: self.record_bytes_max });
        }

        let start = self.consumed;
        let shape = self.read_shape(announced).map_err(|fault| fault.at(index, count))?;
        let actual = self.consumed - start;
        if actual != announced && self.origin == Origin::Producer {
            return Err(Error::WrongLength { index, announced, actual });
        }
        Ok(shape)
    }

    #[inline(always)]
    fn read_shape(&mut self, announced: i64) -> Result<RecordShape, ParseFault> {
        if announced < 0 {
            return Err(ParseFault::Impossible("length"));
        }
        let (end, headers_max) = match self.origin {
            Origin::Producer => (self.consumed + announced, HEADERS_MAX),
            Origin::Log => (i64::MAX, usize::MAX),
        };
        self.byte()?;
        let timestamp_delta = self.varlong("timestamp")?;
        let offset_delta = self.varint("offset")?;
        let has_key = self.skip_nullable("key length", end)?;
        self.skip_nullable("value length", end)?;
        let headers = self.varint("header count")?;
        let is_possible = usize::try_from(headers).is_ok_and(|count| count <= headers_max)
            && i64::from(headers) <= (end - self.consumed) / 2;
        if !is_possible {
            return Err(ParseFault::Impossible("header count"));
        }
        for _ in 0..headers {
            if !self.skip_nullable("header key length", end)? {
                return Err(ParseFault::Impossible("header key length"));
            }
            self.skip_nullable("header value length", end)?;
        }
        Ok(RecordShape { timestamp_delta, offset_delta, has_key })
    }

    /// Skips length-prefixed bytes, or returns false if they are null. Never goes beyond the
    /// record's `end`.
    #[inline(always)]
    fn skip_nullable(&mut self, what: &'static str, end: i64) -> Result<bool, ParseFault> {
        let length = self.varint(what)?;
        let Ok(mut left) = usize::try_from(length) else { return Ok(false) };
        if i64::from(length) > end - self.consumed {
            return Err(ParseFault::Impossible(what));
        }
        while left > 0 {
            let available = self.input.fill_buf().map_err(ParseFault::Read)?.len();
            if available == 0 {
                return Err(ParseFault::Truncated);
            }
            let step = available.min(left);
            self.input.consume(step);
            left -= step;
        }
        self.consumed += i64::from(length);
        Ok(true)
    }
}

impl<R: BufRead> Source for RecordScan<R> {
    #[inline(always)]
    fn origin(&self) -> Origin {
        self.origin
    }

    #[inline(always)]
    fn byte(&mut self) -> Result<u8, ParseFault> {
        let byte = *self
            .input
            .fill_buf()
            .map_err(ParseFault::Read)?
            .first()
            .ok_or(ParseFault::Truncated)?;
        self.input.consume(1);
        self.consumed += 1;
        Ok(byte)
    }
}

/// Appends one record in its wire format.
pub(crate) fn write_record(
    out: &mut Vec<u8>,
    offset_delta: i32,
    timestamp_delta: i64,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader],
) {
    let mut body =
        Vec::with_capacity(32 + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len));
    body.push(0);
    write_varlong(&mut body, timestamp_delta);
    write_varlong(&mut body, i64::from(offset_delta));
    write_nullable(&mut body, key);
    write_nullable(&mut body, value);
    write_varlong(&mut body, length(headers.len()));
    for header in headers {
        write_nullable(&mut body, Some(&header.key));
        write_nullable(&mut body, header.value.as_deref());
    }
    write_varlong(out, length(body.len()));
    out.extend_from_slice(&body);
}

fn write_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            write_varlong(out, length(bytes.len()));
            out.extend_from_slice(bytes);
        }
        None => write_varlong(out, -1),
    }
}

fn write_varlong(out: &mut Vec<u8>, value: i64) {
    let mut bits = zigzag(value);
    while bits >= 0x80 {
        let [low, ..] = bits.to_le_bytes();
        out.push(low | 0x80);
        bits >>= 7;
    }
    let [low, ..] = bits.to_le_bytes();
    out.push(low);
}

fn length(bytes: usize) -> i64 {
    i64::try_from(bytes).expect("bytes in memory are fewer than 2^63")
}

fn zigzag(value: i64) -> u64 {
    (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned()
}

fn unzigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn header() -> impl Strategy<Value = RecordHeader> {
        (any::<Vec<u8>>(), any::<Option<Vec<u8>>>()).prop_map(|(key, value)| RecordHeader {
            key: key.into(),
            value: value.map(Bytes::from),
        })
    }

    #[test]
    fn varlongs_have_known_bytes() {
        let written = |value| {
            let mut out = Vec::new();
            write_varlong(&mut out, value);
            out
        };
        assert_eq!(written(0), [0]);
        assert_eq!(written(-1), [1]);
        assert_eq!(written(63), [0x7e]);
        assert_eq!(written(-65), [0x81, 0x01]);
        assert_eq!(written(i64::MAX), [0xfe, 255, 255, 255, 255, 255, 255, 255, 255, 1]);
    }

    #[test]
    fn a_header_count_beyond_the_bytes_is_refused_before_allocation() {
        // length 10, attributes, deltas 0, null key and value, then 2^30 headers.
        let bytes = [20, 0, 0, 0, 1, 1, 0x80, 0x80, 0x80, 0x80, 0x08];
        let mut records =
            Records::new(Bytes::copy_from_slice(&bytes), 1, Offset(0), TimestampMs(0), None);
        let error = records.next().unwrap().unwrap_err();
        assert!(matches!(error, Error::Impossible { what: "header count", .. }), "{error}");
        assert!(records.next().is_none());
        assert!(RecordScan::new(&bytes[..], 1, Origin::Producer).next_shape().is_err());
    }

    #[test]
    fn scan_has_the_same_result_wherever_the_buffer_ends() {
        fn scan(input: impl BufRead) -> Result<Vec<RecordShape>, String> {
            let mut scan = RecordScan::new(input, 3, Origin::Producer);
            let shapes = std::iter::from_fn(|| scan.next_shape().transpose());
            shapes.collect::<Result<_, _>>().map_err(|error| error.to_string())
        }

        let headers = [RecordHeader { key: "name".into(), value: None }];
        let mut intact = Vec::new();
        write_record(&mut intact, 0, 1_000, Some(b"key"), Some(b"value"), &[]);
        write_record(&mut intact, 1, -1, None, None, &headers);
        write_record(&mut intact, 2, 0, None, Some(b"last"), &[]);
        assert_eq!(scan(&intact[..]).unwrap().len(), 3);

        let damaged = (0..intact.len()).map(|position| {
            let mut bytes = intact.clone();
            bytes[position] ^= 0x82;
            bytes
        });
        for bytes in damaged.chain([intact.clone()]) {
            for capacity in 1..bytes.len() {
                let buffered = io::BufReader::with_capacity(capacity, &bytes[..]);
                assert_eq!(scan(buffered), scan(&bytes[..]), "{capacity} of {bytes:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn record_round_trips(
            offset_delta in 0..i32::MAX,
            timestamp_delta: i64,
            key: Option<Vec<u8>>,
            value: Option<Vec<u8>>,
            headers in proptest::collection::vec(header(), 0..4),
        ) {
            let mut out = Vec::new();
            write_record(
                &mut out, offset_delta, timestamp_delta, key.as_deref(), value.as_deref(),
                &headers,
            );
            let mut scan = RecordScan::new(&out[..], 1, Origin::Producer);
            let shape = scan.next_shape().unwrap().unwrap();
            prop_assert_eq!(
                shape, RecordShape { timestamp_delta, offset_delta, has_key: key.is_some() }
            );
            prop_assert!(scan.next_shape().unwrap().is_none());
            let mut records = Records::new(out.into(), 1, Offset(7), TimestampMs(9), None);
            let record = records.next().unwrap().unwrap();
            prop_assert_eq!(record.offset, Offset(7 + i64::from(offset_delta)));
            prop_assert_eq!(record.timestamp.0, 9i64.wrapping_add(timestamp_delta));
            prop_assert_eq!(record.key.map(Vec::from), key);
            prop_assert_eq!(record.value.map(Vec::from), value);
            prop_assert_eq!(record.headers, headers);
            prop_assert!(records.next().is_none());
        }

        #[test]
        fn the_scan_and_the_reader_agree_on_hostile_bytes(
            bytes in proptest::collection::vec(prop_oneof![0u8..24, any::<u8>()], 0..60),
            count in 0..4,
        ) {
            let all: Result<Vec<_>, _> =
                Records::new(bytes.clone().into(), count, Offset(0), TimestampMs(0), None)
                    .collect();
            let mut scan = RecordScan::new(&bytes[..], count, Origin::Log);
            let scanned = loop {
                match scan.next_shape() {
                    Ok(Some(_)) => {}
                    Ok(None) => break true,
                    Err(_) => break false,
                }
            };
            prop_assert_eq!(all.is_ok(), scanned);
        }
    }
}
