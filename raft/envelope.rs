//! Encodes and decodes the values of the metadata store and the Raft calls: bincode inside a
//! checked envelope. Works on slices only, allocates no more than the input justifies, and never
//! accepts trailing bytes.
//!
//! ```text
//! offset  width  field
//!      0      1  magic    0x48
//!      1      2  kind     what the payload is, see [`EnvelopeKind`]; big endian, as are all below
//!      3      2  version  of the payload's layout, from 1
//!      5      4  length   of the payload in bytes
//!      9      4  crc32c   over bytes 0..9 and the payload
//!     13      n  payload  bincode 1.3.3: variable-length integers, little endian
//! ```

use bincode::Options;
use crc_fast::{CrcAlgorithm, Digest};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first byte of every envelope.
pub const MAGIC: u8 = 0x48;

const KIND: usize = 1;
const VERSION: usize = KIND + 2;
const LENGTH: usize = VERSION + 2;
const CRC: usize = LENGTH + 4;

/// Bytes before the payload.
pub const HEADER_BYTES: usize = CRC + 4;

/// The type of an envelope's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeKind {
    /// One entry of the Raft log.
    Entry = 1,
    /// The last vote.
    Vote = 2,
    /// A log id: the last committed or the last purged entry.
    LogId = 3,
    /// The Raft id the store belongs to.
    Identity = 4,
    /// Which snapshot file is the current one.
    SnapshotIndex = 5,
    /// A snapshot file.
    Snapshot = 6,
    /// A Raft call from another node.
    Request = 7,
    /// The response to a Raft call.
    Response = 8,
    /// How far a member's store has progressed.
    Progress = 9,
    /// Committed records, for a node that does not vote.
    Records = 10,
    /// The SCRAM credentials that a new cluster begins with.
    InitialUsers = 11,
}

impl EnvelopeKind {
    /// The number on disk and on the wire: never reuse one.
    fn code(self) -> u16 {
        self as u16
    }
}

/// Why bytes are not a valid envelope. Deterministic: reading them again gives the same error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Fewer bytes than the header, or than the header announces.
    #[error("the envelope has {actual} bytes, expected {expected}")]
    Length {
        /// Bytes present.
        actual: usize,
        /// Bytes that the header announces.
        expected: usize,
    },
    /// The first byte is not [`MAGIC`].
    #[error("the envelope starts with {actual:#04x}, expected {MAGIC:#04x}")]
    Magic {
        /// The byte found.
        actual: u8,
    },
    /// The envelope holds another kind of value.
    #[error("the envelope is of kind {actual}, expected {expected:?}")]
    WrongKind {
        /// The kind found.
        actual: u16,
        /// The kind requested.
        expected: EnvelopeKind,
    },
    /// The payload was written by a newer release, or its version is 0.
    #[error("{kind:?} has version {actual}, this release reads up to {known}")]
    Version {
        /// The type of the payload.
        kind: EnvelopeKind,
        /// The version found.
        actual: u16,
        /// The newest version known here.
        known: u16,
    },
    /// The bytes changed since they were written.
    #[error("the checksum of {kind:?} is {actual:#010x}, its header says {stored:#010x}")]
    Checksum {
        /// The type of the payload.
        kind: EnvelopeKind,
        /// Computed from the bytes.
        actual: u32,
        /// Found in the header.
        stored: u32,
    },
    /// The payload is longer than the caller allows.
    #[error("{kind:?} has {actual} bytes, the limit is {limit}")]
    TooLong {
        /// The type of the payload.
        kind: EnvelopeKind,
        actual: usize,
        /// The longest allowed.
        limit: usize,
    },
    /// The payload is not what its kind says.
    #[error("{kind:?} cannot be read: {reason}")]
    Payload {
        /// The type of the payload.
        kind: EnvelopeKind,
        /// bincode's message.
        reason: String,
    },
}

/// Encodes `value` into an envelope. `limit` is the maximum size of the payload.
///
/// # Errors
/// [`Error::TooLong`] past `limit` or 2³² − 1 bytes, [`Error::Payload`] if serde refuses the
/// value.
pub fn encode<T: Serialize>(
    kind: EnvelopeKind,
    version: u16,
    value: &T,
    limit: usize,
) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; HEADER_BYTES];
    codec()
        .serialize_into(&mut bytes, value)
        .map_err(|error| Error::Payload { kind, reason: error.to_string() })?;
    let length = bytes.len() - HEADER_BYTES;
    let length_field = u32::try_from(length)
        .ok()
        .filter(|_| length <= limit)
        .ok_or(Error::TooLong { kind, actual: length, limit })?;
    bytes[0] = MAGIC;
    bytes[KIND..VERSION].copy_from_slice(&kind.code().to_be_bytes());
    bytes[VERSION..LENGTH].copy_from_slice(&version.to_be_bytes());
    bytes[LENGTH..CRC].copy_from_slice(&length_field.to_be_bytes());
    let crc = checksum(&bytes);
    bytes[CRC..HEADER_BYTES].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes)
}

/// Decodes a value of `kind` whose payload has a version up to `version`.
///
/// # Errors
/// Every variant of [`Error`].
pub fn decode<T: DeserializeOwned>(
    kind: EnvelopeKind,
    version: u16,
    bytes: &[u8],
    limit: usize,
) -> Result<T, Error> {
    let payload = open(kind, version, bytes, limit)?;
    let codec = codec().with_limit(u64::try_from(limit).unwrap_or(u64::MAX));
    codec.deserialize(payload).map_err(|error| Error::Payload { kind, reason: error.to_string() })
}

/// Checks the header and returns the payload.
fn open(kind: EnvelopeKind, version: u16, bytes: &[u8], limit: usize) -> Result<&[u8], Error> {
    if bytes.len() < HEADER_BYTES {
        return Err(Error::Length { actual: bytes.len(), expected: HEADER_BYTES });
    }
    if bytes[0] != MAGIC {
        return Err(Error::Magic { actual: bytes[0] });
    }
    let actual = u16::from_be_bytes([bytes[KIND], bytes[KIND + 1]]);
    if actual != kind.code() {
        return Err(Error::WrongKind { actual, expected: kind });
    }
    let found = u16::from_be_bytes([bytes[VERSION], bytes[VERSION + 1]]);
    if found == 0 || found > version {
        return Err(Error::Version { kind, actual: found, known: version });
    }
    let length = usize::try_from(be_u32(bytes, LENGTH)).unwrap_or(usize::MAX);
    if length > limit {
        return Err(Error::TooLong { kind, actual: length, limit });
    }
    let expected = HEADER_BYTES.saturating_add(length);
    if bytes.len() != expected {
        return Err(Error::Length { actual: bytes.len(), expected });
    }
    let stored = be_u32(bytes, CRC);
    let actual = checksum(bytes);
    if stored != actual {
        return Err(Error::Checksum { kind, actual, stored });
    }
    Ok(&bytes[HEADER_BYTES..])
}

fn be_u32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_be_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}

/// Covers everything but the checksum's own four bytes. `bytes` holds at least a header.
fn checksum(bytes: &[u8]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(&bytes[..CRC]);
    digest.update(&bytes[HEADER_BYTES..]);
    u32::try_from(digest.finalize()).expect("a CRC-32 has 32 bits")
}

fn codec() -> impl Options {
    bincode::DefaultOptions::new().reject_trailing_bytes()
}

#[cfg(test)]
mod tests;
