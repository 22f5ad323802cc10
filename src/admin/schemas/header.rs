//! Reads the header in which Confluent's serializers can name a schema by its guid.
//!
//! The header has the byte 1, the guid's 16 bytes, and for Protobuf the message's indexes. The key
//! or the value then has only the data.

use crate::{Guid, MAGIC_BYTE};

const GUID_MAGIC_BYTE: u8 = 1;

/// A header that names the schema of a key or a value.
#[derive(Clone, Copy, Debug)]
pub struct GuidHeader<'a> {
    pub guid: Guid,
    indexes: &'a [u8],
}

impl<'a> GuidHeader<'a> {
    pub const KEY: &'static [u8] = b"__key_schema_id";
    pub const VALUE: &'static [u8] = b"__value_schema_id";

    pub fn parse(value: &'a [u8]) -> Option<Self> {
        let (guid, indexes) = value.strip_prefix(&[GUID_MAGIC_BYTE])?.split_first_chunk()?;
        Some(Self { guid: Guid::from_bytes(*guid), indexes })
    }

    /// The same key or value in the usual wire format, which begins with the schema's id.
    pub fn with_id(&self, id: i32, data: &[u8]) -> Vec<u8> {
        [&[MAGIC_BYTE][..], &id.to_be_bytes(), self.indexes, data].concat()
    }
}
