//! Encodes primitive types: strings, bytes and lists in both encodings, variable-length integers,
//! tagged fields. It enforces the length limits. The generated code calls it in thousands of
//! places, where inlining would double that code.

use crate::error::Error;
use crate::reader::STRING_BYTES_MAX;
use bytes::{BufMut, Bytes, BytesMut};

/// The maximum length that can be encoded, in bytes or elements.
const LENGTH_MAX: usize = 0x7fff_fffe;

/// Appends a value of fixed length, such as a big-endian integer.
#[inline(never)]
pub fn put_fixed<const N: usize>(out: &mut BytesMut, bytes: [u8; N]) {
    out.extend_from_slice(&bytes);
}

/// Appends an unsigned variable-length integer.
pub fn put_unsigned_varint(out: &mut BytesMut, value: u32) {
    put_unsigned(out, u64::from(value));
}

/// Appends a zigzag variable-length 32-bit integer.
#[cfg(test)]
pub fn put_varint(out: &mut BytesMut, value: i32) {
    put_unsigned(out, u64::from(((value << 1) ^ (value >> 31)).cast_unsigned()));
}

/// Appends a zigzag variable-length 64-bit integer.
#[cfg(test)]
pub fn put_varlong(out: &mut BytesMut, value: i64) {
    put_unsigned(out, ((value << 1) ^ (value >> 63)).cast_unsigned());
}

fn put_unsigned(out: &mut BytesMut, mut value: u64) {
    loop {
        let [.., low] = value.to_be_bytes();
        if value < 0x80 {
            return out.put_u8(low);
        }
        out.put_u8(low | 0x80);
        value >>= 7;
    }
}

fn check_length(length: usize, length_max: usize) -> Result<u32, Error> {
    match u32::try_from(length) {
        Ok(short) if length <= length_max => Ok(short),
        _ => Err(Error::TooLong { length, length_max }),
    }
}

/// Appends a string.
///
/// # Errors
///
/// If the string is longer than 32,767 bytes.
#[inline(never)]
pub fn put_string(out: &mut BytesMut, flexible: bool, text: &str) -> Result<(), Error> {
    let length = check_length(text.len(), STRING_BYTES_MAX)?;
    if flexible {
        put_unsigned_varint(out, length + 1);
    } else {
        out.put_u16(u16::try_from(length).expect("a string's length fits 15 bits"));
    }
    out.put_slice(text.as_bytes());
    Ok(())
}

/// Appends a text for humans, such as an error message. It may quote what a client sent, so it is
/// truncated to the maximum length of a string.
///
/// # Errors
///
/// None; the signature is that of [`put_string`].
#[inline(never)]
pub fn put_text(out: &mut BytesMut, flexible: bool, text: &str) -> Result<(), Error> {
    put_string(out, flexible, &text[..text.floor_char_boundary(STRING_BYTES_MAX)])
}

/// Appends a null string.
#[inline(never)]
pub fn put_null_string(out: &mut BytesMut, flexible: bool) {
    if flexible { out.put_u8(0) } else { out.put_i16(-1) }
}

/// Appends the length of `bytes` or records, or the count of a list.
///
/// # Errors
///
/// If the length does not fit into 31 bits.
#[inline(never)]
pub fn put_array_len(out: &mut BytesMut, flexible: bool, length: usize) -> Result<(), Error> {
    let length = check_length(length, LENGTH_MAX)?;
    if flexible {
        put_unsigned_varint(out, length + 1);
    } else {
        out.put_u32(length);
    }
    Ok(())
}

/// Appends a null list.
#[inline(never)]
pub fn put_null_array(out: &mut BytesMut, flexible: bool) {
    if flexible { out.put_u8(0) } else { out.put_i32(-1) }
}

/// Appends bytes.
///
/// # Errors
///
/// If the length does not fit into 31 bits.
#[inline(never)]
pub fn put_bytes(out: &mut BytesMut, flexible: bool, bytes: &[u8]) -> Result<(), Error> {
    put_array_len(out, flexible, bytes.len())?;
    out.put_slice(bytes);
    Ok(())
}

/// The chunks before the buffer being written, if records are to be shared; `None` to copy them.
pub type Chunks = Option<Vec<Bytes>>;

/// Appends records. If they are shared, the contents of `out` move to `chunks` ahead of them.
///
/// # Errors
///
/// If the length does not fit into 31 bits.
pub fn put_records(
    out: &mut BytesMut,
    flexible: bool,
    records: &Bytes,
    chunks: &mut Chunks,
) -> Result<(), Error> {
    put_array_len(out, flexible, records.len())?;
    match chunks {
        Some(chunks) if !records.is_empty() => {
            chunks.extend([out.split().freeze(), records.clone()]);
        }
        Some(_) | None => out.put_slice(records),
    }
    Ok(())
}

/// Appends null bytes or records.
pub fn put_null_bytes(out: &mut BytesMut, flexible: bool) {
    put_null_array(out, flexible);
}

/// Collects the tagged fields of one struct, because their count is written first.
#[derive(Debug, Default)]
pub struct TaggedFields {
    count: u32,
    body: BytesMut,
}

impl TaggedFields {
    /// Starts without fields, and without allocating.
    pub fn new() -> TaggedFields {
        TaggedFields::default()
    }

    /// Adds a field; tags must come in ascending order.
    ///
    /// # Errors
    ///
    /// If writing the field fails.
    #[inline(never)]
    pub fn put(
        &mut self,
        tag: u32,
        write: &dyn Fn(&mut BytesMut) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut field = BytesMut::new();
        write(&mut field)?;
        put_unsigned_varint(&mut self.body, tag);
        put_unsigned_varint(&mut self.body, check_length(field.len(), LENGTH_MAX)?);
        self.body.extend_from_slice(&field);
        self.count += 1;
        Ok(())
    }

    /// Appends the count and all fields.
    #[inline(never)]
    pub fn finish(self, out: &mut BytesMut) {
        put_unsigned_varint(out, self.count);
        out.extend_from_slice(&self.body);
    }
}
