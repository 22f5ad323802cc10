//! The envelope of records in internal topics: a key starts with an `int16` record type, a value
//! with an `int16` version.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use protocol::messages::Message;

use crate::machine::UnreadableRecord;

/// Maximum length of a string in a key: key schemas are not flexible, so lengths are `int16`.
pub(crate) const KEY_STRING_BYTES_MAX: usize = 32_767;

/// Room for most keys and values, so that their buffer need not grow field by field.
const USUAL_BYTES: usize = 96;

/// A group id up to this length may be repeated for any number of partitions.
const ORDINARY_ID_BYTES: usize = 255;

/// How many bytes a longer id may add to the keys of one request. For a commit, Kafka allows far
/// less.
const LONG_ID_BYTES_MAX: usize = 8 << 20;

/// Whether the keys for this many partitions, which each repeat the group's id, would be out of
/// proportion to a request that names it once.
#[must_use]
pub fn repeats_too_much(group_id: &str, partitions: usize) -> bool {
    group_id.len().saturating_sub(ORDINARY_ID_BYTES).saturating_mul(partitions) > LONG_ID_BYTES_MAX
}

/// Encodes a key. `version` selects the schema version and is not written.
///
/// Panics if a string is longer than [`KEY_STRING_BYTES_MAX`]; commands check that on arrival.
pub(crate) fn key<M: Message>(record_type: i16, version: i16, fields: &M) -> Bytes {
    prefixed(record_type, version, fields)
}

/// Encodes a value.
///
/// Panics like [`key`].
pub(crate) fn value<M: Message>(version: i16, fields: &M) -> Bytes {
    prefixed(version, version, fields)
}

fn prefixed<M: Message>(prefix: i16, version: i16, fields: &M) -> Bytes {
    let mut out = BytesMut::with_capacity(USUAL_BYTES);
    out.put_i16(prefix);
    fields.encode(&mut out, version).expect("strings of a record were bounded by the command");
    out.freeze()
}

/// Splits off the leading `int16` of a key or value; returns −1 and no fields if it is too short.
pub fn split(bytes: &Bytes) -> (i16, Bytes) {
    let mut rest = bytes.clone();
    if rest.len() < 2 {
        return (-1, Bytes::new());
    }
    let prefix = rest.get_i16();
    (prefix, rest)
}

/// Decodes the fields after the leading `int16`.
pub fn read<M: Message>(
    record_type: i16,
    version: i16,
    fields: Bytes,
) -> Result<M, UnreadableRecord> {
    M::from_bytes(fields, version)
        .map_err(|error| UnreadableRecord::Malformed { record_type, reason: error.to_string() })
}

/// Decodes a value: its version, then its fields.
pub fn read_value<M: Message>(record_type: i16, bytes: &Bytes) -> Result<M, UnreadableRecord> {
    let (version, fields) = split(bytes);
    read(record_type, version, fields)
}

/// Decodes a whole record, whose key has the given version. A tombstone has no value.
pub fn read_record<K: Message, V: Message>(
    key_version: i16,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(K, Option<V>), UnreadableRecord> {
    let (record_type, fields) = split(key);
    let key = read(record_type, key_version, fields)?;
    Ok((key, value.map(|value| read_value(record_type, value)).transpose()?))
}
