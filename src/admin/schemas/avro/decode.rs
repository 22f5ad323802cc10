//! Decodes Avro into readable JSON, which encodes to the same value again.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;

use apache_avro::Schema;
use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Datum;
use apache_avro::util::{max_allocation_bytes, max_decode_recursion_depth};
use serde_json::Value;

use super::encode::AvroEncoder;
use super::logical::{Temporal, format_decimal};
use super::{AvroSchema, MAX_DEPTH, MAX_VALUE_BYTES, Types};
use crate::document::SchemaDocument;
use crate::numbers::floating_point;

/// Roughly the least memory that a JSON object takes.
const OBJECT_BYTES: usize = 512;

struct Decoder<'a> {
    types: &'a Types<'a>,
    /// Finds out whether a union's plain value is ambiguous, and counts the memory.
    encoder: AvroEncoder<'a>,
}

pub(super) fn decode(schema: &AvroSchema, mut data: &[u8]) -> Result<SchemaDocument, String> {
    // The library has these limits only for the whole process, and keeps the first values.
    max_allocation_bytes(MAX_VALUE_BYTES);
    max_decode_recursion_depth(MAX_DEPTH);
    let types = schema.types();
    // Confluent's serializers write a record that consists only of bytes without their length.
    let datum = if matches!(types.root, Schema::Bytes) {
        Datum::Bytes(std::mem::take(&mut data).to_vec())
    } else {
        GenericDatumReader::builder(types.root)
            .resolved_writer_schemata(schema.types().resolved)
            .build()
            .and_then(|reader| reader.read_value(&mut data))
            .map_err(|error| explain(error.details()))?
    };
    if !data.is_empty() {
        return Err("it is longer than its schema says".to_owned());
    }
    let mut decoder = Decoder { types: &types, encoder: AvroEncoder::new(&types) };
    decoder.convert(types.root, &datum)
}

/// Replaces the library's advice to change its limits, which a user cannot follow.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other messages are clear")]
fn explain(error: &Details) -> String {
    let is_truncated = error.source().is_some_and(|source| source.is::<io::Error>());
    match error {
        _ if is_truncated => "it is shorter than its schema says".to_owned(),
        Details::MemoryAllocation { .. } => "the value is too large".to_owned(),
        Details::DecodeRecursionLimit { maximum } => {
            format!("the value is nested more than {maximum} levels deep")
        }
        _ => error.to_string(),
    }
}

impl<'a> Decoder<'a> {
    fn convert(&mut self, schema: &'a Schema, datum: &Datum) -> Result<SchemaDocument, String> {
        let value = match (self.types.resolve(schema), datum) {
            (Schema::Record(record), Datum::Record(data)) => {
                let members = &self.types.definition(&record.name).members;
                let mut object = Vec::new();
                for ((field, member), (_, datum)) in record.fields.iter().zip(members).zip(data) {
                    self.encoder.spend(member.name.len())?;
                    object.push((member.name.clone(), self.convert(&field.schema, datum)?));
                }
                SchemaDocument::Object(object)
            }
            (Schema::Map(map), Datum::Map(data)) => {
                let mut object = Vec::new();
                for (key, datum) in data.iter().collect::<BTreeMap<_, _>>() {
                    object.push((key.clone(), self.convert(&map.types, datum)?));
                }
                SchemaDocument::Object(object)
            }
            (Schema::Array(array), Datum::Array(data)) => {
                let items = data.iter().map(|datum| self.convert(&array.items, datum));
                SchemaDocument::Array(items.collect::<Result<_, _>>()?)
            }
            (Schema::Union(union), Datum::Union(index, datum)) => {
                return self.union(union.variants(), *index as usize, datum);
            }
            (Schema::Enum(named), Datum::Enum(index, _)) => {
                let symbols = &self.types.definition(&named.name).members;
                symbols[*index as usize].name.as_str().into()
            }
            (Schema::Decimal(decimal), Datum::Decimal(unscaled)) => {
                let text = format_decimal(unscaled, decimal);
                SchemaDocument::String(text.ok_or("a decimal has too many digits")?)
            }
            (schema, _) => SchemaDocument::scalar(
                scalar(schema, datum).ok_or("a value has an unexpected type")?,
            ),
        };
        let is_object = matches!(value, SchemaDocument::Object(_));
        let overhead = if is_object { OBJECT_BYTES } else { size_of::<Value>() };
        self.encoder.spend(overhead + value.as_str().map_or(0, str::len))?;
        Ok(value)
    }

    /// Names the branch only if the plain value could be taken for another branch. Among several
    /// records, that is always so for a reader: their types often say which event has happened.
    fn union(
        &mut self,
        branches: &'a [Schema],
        index: usize,
        datum: &Datum,
    ) -> Result<SchemaDocument, String> {
        self.encoder.spend(branches.len())?;
        let document = self.convert(&branches[index], datum)?;
        let value = document.to_value();
        let mut earlier =
            branches[..index].iter().filter(|branch| !matches!(branch, Schema::Null));
        let is_record =
            |branch: &'a Schema| matches!(self.types.resolve(branch), Schema::Record(_));
        let records = branches.iter().filter(|branch| is_record(branch)).count();
        let is_ambiguous = (records > 1 && is_record(&branches[index]))
            || self.encoder.named_branch(branches, &value).is_some()
            || earlier.any(|branch| self.encoder.convert(branch, &value).is_ok());
        let label = self.types.label(&branches[index]);
        self.encoder.spend(label.len())?;
        Ok(if is_ambiguous {
            SchemaDocument::Object(vec![(label.to_owned(), document)])
        } else {
            document
        })
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "layouts have no other scalars")]
fn scalar(schema: &Schema, datum: &Datum) -> Option<Value> {
    let integer = |number: i64| {
        let text = Temporal::of(schema).and_then(|temporal| temporal.format(number));
        text.map_or(number.into(), Value::String)
    };
    Some(match datum {
        Datum::Null => Value::Null,
        Datum::Boolean(value) => Value::Bool(*value),
        Datum::Int(number) | Datum::Date(number) | Datum::TimeMillis(number) => {
            integer((*number).into())
        }
        Datum::Long(number)
        | Datum::TimeMicros(number)
        | Datum::TimestampMillis(number)
        | Datum::TimestampMicros(number)
        | Datum::TimestampNanos(number)
        | Datum::LocalTimestampMillis(number)
        | Datum::LocalTimestampMicros(number)
        | Datum::LocalTimestampNanos(number) => integer(*number),
        Datum::Float(number) => floating_point(number),
        Datum::Double(number) => floating_point(number),
        Datum::String(text) => text.as_str().into(),
        Datum::Uuid(uuid) => uuid.to_string().into(),
        Datum::Bytes(bytes) | Datum::Fixed(_, bytes) => {
            Value::String(bytes.iter().copied().map(char::from).collect())
        }
        _ => return None,
    })
}
