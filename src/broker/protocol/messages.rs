//! All messages, generated from the tables in `schemas/`: one module per message, one struct for
//! all its versions. Only `encode` and `decode` depend on the version.

use crate::error::Error;
use crate::reader::Reader;
use bytes::{Bytes, BytesMut};
use std::ops::RangeInclusive;

/// A message on the wire or in an internal topic.
pub trait Message: Sized {
    /// Kafka's name.
    const NAME: &'static str;
    /// The versions that the codec supports.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields; `i16::MAX` if there is none.
    const FLEXIBLE_FROM: i16;

    /// Appends the message in this version.
    ///
    /// # Errors
    ///
    /// If the version is out of range, lacks a field that is set and must not be dropped, or
    /// cannot encode a null or a length. `out` then holds part of the message.
    fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), Error>;

    /// Decodes the message in this version and leaves the bytes after it unread.
    ///
    /// # Errors
    ///
    /// If the version is out of range, or the bytes are not this message.
    fn decode(input: &mut Reader, version: i16) -> Result<Self, Error>;

    /// Encodes the message in this version into a buffer of its own.
    ///
    /// # Errors
    ///
    /// As [`Message::encode`].
    fn to_bytes(&self, version: i16) -> Result<Bytes, Error> {
        let mut out = BytesMut::new();
        self.encode(&mut out, version)?;
        Ok(out.freeze())
    }

    /// Decodes a message that must fill all of `input`.
    ///
    /// # Errors
    ///
    /// As [`Message::decode`], or if bytes follow the message.
    fn from_bytes(input: impl Into<Bytes>, version: i16) -> Result<Self, Error> {
        let mut input = Reader::new(input);
        let message = Self::decode(&mut input, version)?;
        input.finish()?;
        Ok(message)
    }
}

pub use generated::*;

#[allow(
    unused_variables,
    unused_mut,
    clippy::all,
    reason = "generated: one shape for all messages"
)]
mod generated {
    use super::Message;
    use crate::decode::{Decode, Decoded, skip_tags};
    use crate::error::Error;
    use crate::reader::Reader;
    use crate::writer::{
        Chunks, TaggedFields, put_array_len, put_bytes, put_fixed, put_null_array, put_null_bytes,
        put_null_string, put_records, put_string, put_text,
    };
    use bytes::{Bytes, BytesMut};
    use std::ops::RangeInclusive;
    use uuid::Uuid;

    /// A struct inside a message, encoded in the message's version.
    trait Struct {
        fn write(
            &self,
            out: &mut BytesMut,
            version: i16,
            chunks: &mut Chunks,
        ) -> Result<(), Error>;
    }

    fn chunks<M: Message + Struct>(
        message: &M,
        mut out: BytesMut,
        version: i16,
    ) -> Result<Vec<Bytes>, Error> {
        check_version::<M>(version)?;
        let mut chunks = Some(Vec::new());
        Struct::write(message, &mut out, version, &mut chunks)?;
        let mut chunks = chunks.unwrap_or_default();
        chunks.push(out.freeze());
        Ok(chunks)
    }

    impl ProduceRequest {
        /// Encodes the message after the bytes in `out`, as chunks that share its records.
        pub(crate) fn chunks(&self, out: BytesMut, version: i16) -> Result<Vec<Bytes>, Error> {
            chunks(self, out, version)
        }
    }

    impl FetchResponse {
        /// Encodes the message after the bytes in `out`, as chunks that share its records.
        pub(crate) fn chunks(&self, out: BytesMut, version: i16) -> Result<Vec<Bytes>, Error> {
            chunks(self, out, version)
        }
    }

    impl ShareFetchResponse {
        /// Encodes the message after the bytes in `out`, as chunks that share its records.
        pub(crate) fn chunks(&self, out: BytesMut, version: i16) -> Result<Vec<Bytes>, Error> {
            chunks(self, out, version)
        }
    }

    fn check_version<M: Message>(version: i16) -> Result<(), Error> {
        if M::VERSIONS.contains(&version) {
            return Ok(());
        }
        let first = *M::VERSIONS.start();
        let last = *M::VERSIONS.end();
        Err(Error::UnsupportedVersion { message: M::NAME, version, first, last })
    }

    fn not_in_version(message: &'static str, field: &'static str, version: i16) -> Error {
        Error::FieldNotInVersion { message, field, version }
    }

    fn null_not_allowed(field: &'static str, version: i16) -> Error {
        Error::NullNotAllowed { field, version }
    }

    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}
