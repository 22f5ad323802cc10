//! Decodes primitive types, checking every length against the remaining input and charging all
//! memory for a message to a budget before reserving it. It never panics, and returns records and
//! `bytes` fields as slices of the input instead of copies.

use crate::error::Error;
use bytes::Bytes;
use uuid::Uuid;

/// The memory budget of a message per byte of input, in bytes.
pub const BUDGET_PER_BYTE: usize = 8;

/// The memory budget that every message gets in addition, however short it is, in bytes.
pub const BUDGET_BASE: usize = 4096;

/// The most memory that a legal message needs per byte of input, in bytes. The densest is a
/// response to a start of topics with names of one letter, which needs 37.
pub const LEGAL_PER_BYTE: usize = 40;

/// The maximum length of a string on the wire, in bytes.
pub const STRING_BYTES_MAX: usize = 0x7fff;

/// A cursor over one frame.
#[derive(Debug, Clone)]
pub struct Reader {
    input: Bytes,
    position: usize,
    budget: usize,
    entries: usize,
    entries_max: usize,
}

impl Reader {
    /// Reads from the start of `input`, with a memory budget based on its length.
    pub fn new(input: impl Into<Bytes>) -> Reader {
        let input = input.into();
        let budget = input.len().saturating_mul(BUDGET_PER_BYTE).saturating_add(BUDGET_BASE);
        Reader { input, position: 0, budget, entries: 0, entries_max: usize::MAX }
    }

    /// Gives the reader enough memory for any legal message of the remaining length.
    #[must_use]
    pub fn with_legal_budget(self) -> Reader {
        let bytes = self.legal_budget();
        self.with_budget(bytes)
    }

    /// The most memory that a legal message of the remaining length needs, in bytes.
    pub fn legal_budget(&self) -> usize {
        self.remaining().saturating_mul(LEGAL_PER_BYTE).saturating_add(BUDGET_BASE)
    }

    /// Sets the memory budget.
    #[must_use]
    pub fn with_budget(self, bytes: usize) -> Reader {
        Reader { budget: bytes, ..self }
    }

    /// The remaining memory budget, in bytes.
    pub fn budget(&self) -> usize {
        self.budget
    }

    /// Sets a limit for [`Reader::entries`].
    #[must_use]
    pub fn with_entries_max(self, entries_max: usize) -> Reader {
        Reader { entries_max, ..self }
    }

    /// How many list entries and tagged fields have been announced so far, at any depth.
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Bytes not yet read.
    pub fn remaining(&self) -> usize {
        self.input.len() - self.position
    }

    /// The next byte, without consuming it.
    pub fn peek(&self) -> Option<u8> {
        self.input.get(self.position).copied()
    }

    /// Checks that no bytes follow the message.
    ///
    /// # Errors
    ///
    /// [`Error::TrailingBytes`] if there are any.
    pub fn finish(&self) -> Result<(), Error> {
        match self.remaining() {
            0 => Ok(()),
            remaining => Err(Error::TrailingBytes { remaining }),
        }
    }

    fn require(&self, needed: usize) -> Result<(), Error> {
        let remaining = self.remaining();
        if needed > remaining {
            return Err(Error::Truncated { needed, remaining });
        }
        Ok(())
    }

    /// Charges memory to the budget, before it is reserved.
    fn charge(&mut self, needed: usize) -> Result<(), Error> {
        match self.budget.checked_sub(needed) {
            Some(left) => {
                self.budget = left;
                Ok(())
            }
            None => Err(Error::BudgetExceeded { needed, left: self.budget }),
        }
    }

    fn count_entries(&mut self, count: usize) -> Result<(), Error> {
        self.entries = self.entries.saturating_add(count);
        if self.entries > self.entries_max {
            return Err(Error::TooManyEntries { entries_max: self.entries_max });
        }
        Ok(())
    }

    fn array_of<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let slice = &self.input[self.position..];
        match slice.first_chunk::<N>() {
            Some(chunk) => {
                self.position += N;
                Ok(*chunk)
            }
            None => Err(Error::Truncated { needed: N, remaining: slice.len() }),
        }
    }

    /// One byte; anything but 0 is true, as in Kafka.
    pub fn bool(&mut self) -> Result<bool, Error> {
        Ok(self.i8()? != 0)
    }

    /// A signed byte.
    pub fn i8(&mut self) -> Result<i8, Error> {
        Ok(i8::from_be_bytes(self.array_of()?))
    }

    /// A big-endian 16-bit integer.
    pub fn i16(&mut self) -> Result<i16, Error> {
        Ok(i16::from_be_bytes(self.array_of()?))
    }

    /// A big-endian unsigned 16-bit integer.
    pub fn u16(&mut self) -> Result<u16, Error> {
        Ok(u16::from_be_bytes(self.array_of()?))
    }

    /// A big-endian 32-bit integer.
    pub fn i32(&mut self) -> Result<i32, Error> {
        Ok(i32::from_be_bytes(self.array_of()?))
    }

    /// A big-endian 64-bit integer.
    pub fn i64(&mut self) -> Result<i64, Error> {
        Ok(i64::from_be_bytes(self.array_of()?))
    }

    /// A big-endian double.
    pub fn f64(&mut self) -> Result<f64, Error> {
        Ok(f64::from_be_bytes(self.array_of()?))
    }

    /// Sixteen bytes.
    pub fn uuid(&mut self) -> Result<Uuid, Error> {
        Ok(Uuid::from_bytes(self.array_of()?))
    }

    /// An unsigned variable-length integer of at most 5 bytes.
    pub fn unsigned_varint(&mut self) -> Result<u32, Error> {
        let value = self.unsigned(5)?;
        u32::try_from(value).map_err(|_| Error::VarintTooLong { bytes_max: 5 })
    }

    /// A zigzag variable-length 32-bit integer.
    pub fn varint(&mut self) -> Result<i32, Error> {
        let value = self.unsigned_varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// A zigzag variable-length 64-bit integer.
    pub fn varlong(&mut self) -> Result<i64, Error> {
        let value = self.unsigned(10)?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    fn unsigned(&mut self, bytes_max: usize) -> Result<u64, Error> {
        let mut value = 0_u64;
        for index in 0..bytes_max {
            let [byte] = self.array_of::<1>()?;
            let bits = u64::from(byte & 0x7f);
            let shift = 7 * index;
            if shift > 57 && bits >> (64 - shift) != 0 {
                return Err(Error::VarintTooLong { bytes_max });
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Error::VarintTooLong { bytes_max })
    }

    /// A length or count, flexible or not; `None` for null.
    fn length(&mut self, flexible: bool) -> Result<Option<usize>, Error> {
        let length =
            if flexible { i64::from(self.unsigned_varint()?) - 1 } else { i64::from(self.i32()?) };
        Self::present(length)
    }

    fn string_length(&mut self, flexible: bool) -> Result<Option<usize>, Error> {
        let length =
            if flexible { i64::from(self.unsigned_varint()?) - 1 } else { i64::from(self.i16()?) };
        Self::present(length)
    }

    fn present(length: i64) -> Result<Option<usize>, Error> {
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(Error::Null { length }),
        }
    }

    /// The next `length` bytes, shared with the input.
    pub fn slice(&mut self, length: usize) -> Result<Bytes, Error> {
        self.require(length)?;
        let slice = self.input.slice(self.position..self.position + length);
        self.position += length;
        Ok(slice)
    }

    /// A string.
    pub fn string(&mut self, flexible: bool) -> Result<String, Error> {
        self.nullable_string(flexible)?.ok_or(Error::Null { length: -1 })
    }

    /// A string or null.
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<String>, Error> {
        let Some(length) = self.string_length(flexible)? else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(Error::TooLong { length, length_max: STRING_BYTES_MAX });
        }
        self.require(length)?;
        self.charge(length)?;
        let text = std::str::from_utf8(&self.input[self.position..self.position + length])
            .map_err(|error| Error::InvalidUtf8 { valid_up_to: error.valid_up_to() })?
            .to_owned();
        self.position += length;
        Ok(Some(text))
    }

    /// Bytes, shared with the input.
    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes, Error> {
        self.nullable_bytes(flexible)?.ok_or(Error::Null { length: -1 })
    }

    /// Bytes or null, shared with the input.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, Error> {
        match self.length(flexible)? {
            Some(length) => self.slice(length).map(Some),
            None => Ok(None),
        }
    }

    /// The count of a list; `None` for null. Charges the memory of all its elements.
    pub fn count(&mut self, flexible: bool, element_bytes: usize) -> Result<Option<usize>, Error> {
        let Some(count) = self.length(flexible)? else { return Ok(None) };
        let remaining = self.remaining();
        if count > remaining {
            return Err(Error::CountTooLarge { count, remaining });
        }
        self.count_entries(count)?;
        self.charge(count.saturating_mul(element_bytes))?;
        Ok(Some(count))
    }

    /// The tagged fields at the end of a struct.
    pub fn tagged_fields(&mut self) -> Result<TaggedFields, Error> {
        let left = self.unsigned_varint()?;
        self.count_entries(left as usize)?;
        Ok(TaggedFields { left, current: None })
    }

    /// Skips the tagged fields of a struct that defines none.
    pub fn skip_tagged_fields(&mut self) -> Result<(), Error> {
        let mut tags = self.tagged_fields()?;
        while tags.next(self)?.is_some() {
            tags.skip(self);
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
struct Tag {
    tag: u32,
    start: usize,
    size: usize,
}

/// Walks over the tagged fields of one struct, in order.
#[derive(Debug)]
pub struct TaggedFields {
    left: u32,
    current: Option<Tag>,
}

impl TaggedFields {
    /// The next field's tag; `None` after the last. The previous field must have been read to its
    /// end.
    ///
    /// # Errors
    ///
    /// If a tag is not above the previous one, a size exceeds the input, or the previous field did
    /// not have its declared size.
    pub fn next(&mut self, input: &mut Reader) -> Result<Option<u32>, Error> {
        if let Some(Tag { tag, start, size }) = self.current
            && input.position - start != size
        {
            return Err(Error::TagSize { tag, size, taken: input.position - start });
        }
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let tag = input.unsigned_varint()?;
        if let Some(previous) = self.current
            && tag <= previous.tag
        {
            return Err(Error::TagOrder { tag, previous: previous.tag });
        }
        let size = input.unsigned_varint()?;
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        input.require(size)?;
        self.current = Some(Tag { tag, start: input.position, size });
        Ok(Some(tag))
    }

    /// Skips the current field.
    pub fn skip(&mut self, input: &mut Reader) {
        if let Some(Tag { start, size, .. }) = self.current {
            input.position = start + size;
        }
    }
}

#[cfg(test)]
mod tests;
