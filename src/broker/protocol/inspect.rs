//! Reads the fields of any message by name, for code that treats all APIs alike.

use bytes::Bytes;
use uuid::Uuid;

/// A message, or a part of one.
pub trait Inspect {
    /// The value, whose fields or entries can be inspected in turn.
    fn inspect(&self) -> Value<'_>;
}

/// A field's name in snake case, and its content.
pub type Field<'a> = (&'static str, &'a dyn Inspect);

/// The wire types.
pub enum Value<'a> {
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    Id(Uuid),
    Text(&'a str),
    /// A byte string. Its content is not exposed, because it holds records or credentials.
    Bytes,
    /// A list's length, and a function that returns the entry at an index.
    List(usize, Box<dyn 'a + Fn(usize) -> &'a dyn Inspect>),
    Struct(Vec<Field<'a>>),
}

macro_rules! scalars {
    ($($kind:ty => $variant:ident),*) => {$(
        impl Inspect for $kind {
            fn inspect(&self) -> Value<'_> {
                Value::$variant((*self).into())
            }
        }
    )*};
}

scalars!(bool => Bool, f64 => Float, Uuid => Id);
scalars!(i8 => Integer, i16 => Integer, u16 => Integer, i32 => Integer, i64 => Integer);

impl Inspect for String {
    fn inspect(&self) -> Value<'_> {
        Value::Text(self)
    }
}

impl Inspect for Bytes {
    fn inspect(&self) -> Value<'_> {
        Value::Bytes
    }
}

impl<T: Inspect> Inspect for Option<T> {
    fn inspect(&self) -> Value<'_> {
        self.as_ref().map_or(Value::Null, Inspect::inspect)
    }
}

impl<T: Inspect> Inspect for Vec<T> {
    fn inspect(&self) -> Value<'_> {
        Value::List(self.len(), Box::new(move |index| &self[index] as &dyn Inspect))
    }
}

/// Pairs a struct's values with their space-separated `names`. One string and one call keep the
/// generated code for each struct small.
#[inline(never)]
fn fields<'a>(names: &'static str, values: &[&'a dyn Inspect]) -> Value<'a> {
    Value::Struct(names.split(' ').zip(values.iter().copied()).collect())
}

#[allow(clippy::too_many_lines, reason = "generated: one arm for each API")]
mod generated {
    use super::{Inspect, Value, fields};

    include!(concat!(env!("OUT_DIR"), "/inspect.rs"));
}
