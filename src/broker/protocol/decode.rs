//! Decodes the fields of messages in place, for the generated code.
//!
//! There are thousands of fields, so the generated code for each is kept to a call and a branch.
//! To achieve that, the decoders are never inlined, the caller neither moves nor drops a value,
//! and errors are boxed so that a result fits into a register.

use bytes::Bytes;
use uuid::Uuid;

use crate::error::Error;
use crate::reader::Reader;

/// The result of decoding a field in place.
pub type Decoded = Result<(), Box<Error>>;

/// A type that the fields of messages can have.
pub trait Decode {
    /// Replaces `self`, which must have its default value, with the next value in the input.
    fn read(&mut self, input: &mut Reader, version: i16, flexible: bool) -> Decoded;
}

macro_rules! primitives {
    ($($kind:ty => $read:expr,)*) => {$(
        impl Decode for $kind {
            #[inline(never)]
            fn read(&mut self, input: &mut Reader, _version: i16, flexible: bool) -> Decoded {
                let read: fn(&mut Reader, bool) -> Result<Self, Error> = $read;
                *self = read(input, flexible)?;
                Ok(())
            }
        }
    )*};
}

primitives! {
    bool => |input, _| input.bool(),
    i8 => |input, _| input.i8(),
    i16 => |input, _| input.i16(),
    u16 => |input, _| input.u16(),
    i32 => |input, _| input.i32(),
    i64 => |input, _| input.i64(),
    f64 => |input, _| input.f64(),
    Uuid => |input, _| input.uuid(),
    String => Reader::string,
    Option<String> => Reader::nullable_string,
    Bytes => Reader::bytes,
    Option<Bytes> => Reader::nullable_bytes,
}

impl<T: Decode + Default> Decode for Vec<T> {
    #[inline(never)]
    fn read(&mut self, input: &mut Reader, version: i16, flexible: bool) -> Decoded {
        let count = required_count(input, flexible, size_of::<T>())?;
        read_elements(self, count, input, version, flexible)
    }
}

impl<T: Decode + Default> Decode for Option<Vec<T>> {
    #[inline(never)]
    fn read(&mut self, input: &mut Reader, version: i16, flexible: bool) -> Decoded {
        let Some(count) = input.count(flexible, size_of::<T>())? else {
            *self = None;
            return Ok(());
        };
        read_elements(self.get_or_insert_default(), count, input, version, flexible)
    }
}

/// Reads the length of a list that must not be null.
#[inline(never)]
fn required_count(
    input: &mut Reader,
    flexible: bool,
    element_bytes: usize,
) -> Result<usize, Box<Error>> {
    Ok(input.count(flexible, element_bytes)?.ok_or(Error::Null { length: -1 })?)
}

fn read_elements<T: Decode + Default>(
    list: &mut Vec<T>,
    count: usize,
    input: &mut Reader,
    version: i16,
    flexible: bool,
) -> Decoded {
    list.reserve_exact(count);
    for _ in 0..count {
        list.push_mut(T::default()).read(input, version, flexible)?;
    }
    Ok(())
}

/// Skips the tagged fields of a struct that defines none.
#[inline(never)]
pub fn skip_tags(input: &mut Reader) -> Decoded {
    Ok(input.skip_tagged_fields()?)
}
