//! A record before it is written.

use bytes::Bytes;
use protocol::ids::TimestampMs;
use protocol::record::RecordHeader;

/// An upper bound for the lengths, deltas and attributes of a record, and of a header.
const RECORD_OVERHEAD_BYTES: usize = 20;
const HEADER_OVERHEAD_BYTES: usize = 6;

/// A record without a partition and an offset.
#[derive(Debug, PartialEq, Eq)]
pub struct ProducerRecord {
    pub timestamp: TimestampMs,
    pub headers: Vec<RecordHeader>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

impl ProducerRecord {
    /// The bytes of its key, value and headers.
    pub fn payload_bytes(&self) -> usize {
        let headers =
            self.headers.iter().map(|header| header.key.len() + length(header.value.as_ref()));
        length(self.key.as_ref()) + length(self.value.as_ref()) + headers.sum::<usize>()
    }

    /// An upper bound for its size in a batch.
    pub fn size(&self) -> usize {
        self.payload_bytes() + RECORD_OVERHEAD_BYTES + self.headers.len() * HEADER_OVERHEAD_BYTES
    }
}

fn length(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(0, Bytes::len)
}
