//! Encodes JSON as Avro.
//!
//! A field that is left out gets its default. A union's value is either plain, and takes the first
//! branch that fits, or names its branch as in `{"long": 1}`. Bytes are a string with one
//! character for each byte, as in Avro's own JSON encoding.

use std::collections::HashMap;

use apache_avro::schema::RecordSchema;
use apache_avro::types::Value as Datum;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Decimal, Schema, Uuid};
use serde_json::{Map, Value};

use super::logical::{Temporal, parse_decimal};
use super::{MAX_DEPTH, MAX_VALUE_BYTES, Member, Types, base_type, fixed_size, split_name};
use crate::document::{describe, shorten};
use crate::numbers::{EXACT_DIGITS, significant_digits};

const MAX_LISTED_NAMES: usize = 12;

pub(super) struct AvroEncoder<'a> {
    types: &'a Types<'a>,
    depth: usize,
    /// Includes the union branches that did not fit, so it limits the time as well.
    spent_bytes: usize,
    /// Defaults never wrap unions, and give logical types as their base types.
    is_in_default: bool,
}

pub(super) struct Mismatch {
    /// Such as `.lines[2].price`.
    path: String,
    problem: String,
}

type Outcome = Result<Datum, Mismatch>;

pub(super) fn encode(types: Types<'_>, value: &Value) -> Result<Vec<u8>, String> {
    let datum =
        AvroEncoder::new(&types).convert(types.root, value).map_err(|mismatch| match mismatch
            .path
            .trim_start_matches('.')
        {
            "" => mismatch.problem,
            path => format!("field {path}: {}", mismatch.problem),
        })?;
    // Confluent's serializers write a record that consists only of bytes without their length.
    if let (Schema::Bytes, Datum::Bytes(bytes)) = (types.root, &datum) {
        return Ok(bytes.clone());
    }
    GenericDatumWriter::builder(types.root)
        .resolved_schemata(types.resolved)
        .validate(false)
        .build()
        .and_then(|writer| writer.write_value_to_vec(datum))
        .map_err(|error| error.to_string())
}

impl<'a> AvroEncoder<'a> {
    pub fn new(types: &'a Types<'a>) -> Self {
        Self { types, depth: 0, spent_bytes: 0, is_in_default: false }
    }

    pub fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent_bytes += bytes;
        if self.spent_bytes > MAX_VALUE_BYTES {
            return Err("the value is too large or too complex".to_owned());
        }
        Ok(())
    }

    pub fn convert(&mut self, schema: &'a Schema, value: &Value) -> Outcome {
        self.spend(size_of::<Datum>() + value.as_str().map_or(0, str::len))?;
        if self.depth == MAX_DEPTH {
            return Err(format!("the value is nested more than {MAX_DEPTH} levels deep").into());
        }
        self.depth += 1;
        let outcome = match (schema, value) {
            (Schema::Ref { .. }, _) => self.convert(self.types.resolve(schema), value),
            (Schema::Union(union), _) => self.union(union.variants(), value),
            (Schema::Record(record), Value::Object(fields)) => self.record(record, fields),
            (Schema::Array(array), Value::Array(items)) => self.array(&array.items, items),
            (Schema::Map(map), Value::Object(entries)) => self.map(&map.types, entries),
            _ => self
                .scalar(schema, value)
                .ok_or_else(|| Mismatch::expected(&self.expectation(schema), value)),
        };
        self.depth -= 1;
        if let Schema::Decimal(decimal) = schema
            && !self.is_in_default
        {
            // A short decimal can take many bytes.
            self.spend(decimal.precision.get() + fixed_size(schema).unwrap_or(0))?;
        }
        outcome
    }

    fn array(&mut self, schema: &'a Schema, items: &[Value]) -> Outcome {
        let mut data = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let datum = self.convert(schema, item);
            data.push(datum.map_err(|mismatch| mismatch.below(&format!("[{index}]")))?);
        }
        Ok(Datum::Array(data))
    }

    fn map(&mut self, schema: &'a Schema, entries: &Map<String, Value>) -> Outcome {
        let mut data = HashMap::new();
        for (key, value) in entries {
            self.spend(key.len())?;
            let datum = self.convert(schema, value).map_err(|mismatch| mismatch.in_field(key))?;
            data.insert(key.clone(), datum);
        }
        Ok(Datum::Map(data))
    }

    fn record(&mut self, record: &'a RecordSchema, given: &Map<String, Value>) -> Outcome {
        let definition = self.types.definition(&record.name);
        for key in given.keys() {
            self.spend(key.len())?;
            if !self.is_in_default && !definition.positions.contains_key(key) {
                let known = list(definition.members.iter().map(|member| &*member.name));
                let problem =
                    format!("{} has no such field; it has {known}", definition.full_name);
                return Err(Mismatch::from(problem).in_field(key));
            }
        }
        let mut data = Vec::new();
        for (field, member) in record.fields.iter().zip(&definition.members) {
            let datum = match given.get(&member.name) {
                Some(value) => self.convert(&field.schema, value),
                None => self.default(&field.schema, member),
            };
            let datum = datum.map_err(|mismatch| mismatch.in_field(&member.name))?;
            data.push((field.name.clone(), datum));
        }
        Ok(Datum::Record(data))
    }

    pub fn default(&mut self, schema: &'a Schema, field: &Member) -> Outcome {
        let Some(default) = &field.default else {
            let expected = self.expectation(self.types.resolve(schema));
            return Err(format!("it is missing and has no default; expected {expected}").into());
        };
        let was_in_default = std::mem::replace(&mut self.is_in_default, true);
        let mut outcome = self.convert(schema, default);
        self.is_in_default = was_in_default;
        if !was_in_default && let Err(mismatch) = &mut outcome {
            mismatch.problem.insert_str(0, "it is missing, and its default is unusable: ");
        }
        outcome
    }

    /// Interprets `{"name": value}` as the index of a branch and its value.
    pub fn named_branch<'v>(
        &self,
        branches: &[Schema],
        value: &'v Value,
    ) -> Option<(usize, &'v Value)> {
        let wrapper = value.as_object().filter(|object| object.len() == 1)?;
        let (name, inner) = wrapper.iter().next()?;
        let labels = || branches.iter().map(|branch| self.types.label(branch));
        let index = labels()
            .position(|label| label == name)
            .or_else(|| labels().position(|label| split_name(label).1 == name))?;
        Some((index, inner))
    }

    fn union(&mut self, branches: &'a [Schema], value: &Value) -> Outcome {
        self.spend(branches.len())?;
        let named = self.named_branch(branches, value).filter(|_| !self.is_in_default);
        let plain = (0..branches.len())
            .filter(|index| matches!(branches[*index], Schema::Null) == value.is_null())
            .map(|index| (index, value));
        let mut mismatches = Vec::new();
        for (index, value) in named.into_iter().chain(plain) {
            match self.convert(&branches[index], value) {
                Ok(datum) => {
                    let index = u32::try_from(index).expect("the number of types is limited");
                    return Ok(Datum::Union(index, Box::new(datum)));
                }
                Err(mismatch) => {
                    self.spend(mismatch.problem.len() + mismatch.path.len())?;
                    mismatches.push(mismatch);
                }
            }
        }
        if named.is_none() && mismatches.len() > 1 {
            // Only these branches accepted the kind of value, and failed at a part of it.
            mismatches.retain(|mismatch| !mismatch.path.is_empty());
        }
        if named.is_some() || mismatches.len() == 1 {
            return Err(mismatches.swap_remove(0));
        }
        let mut mismatch = Mismatch::expected(&self.choices(branches), value);
        if !mismatches.is_empty() {
            mismatch.problem += " that fits none; write {\"TYPE\": value} to see why";
        }
        Err(mismatch)
    }

    fn scalar(&self, schema: &Schema, value: &Value) -> Option<Datum> {
        let temporal = Temporal::of(schema).filter(|_| !self.is_in_default);
        let integer = || value.as_i64().or_else(|| temporal.as_ref()?.parse(value.as_str()?));
        Some(match base_type(schema) {
            "null" if value.is_null() => Datum::Null,
            "boolean" => Datum::Boolean(value.as_bool()?),
            "int" => Datum::Int(integer()?.try_into().ok()?),
            "long" => Datum::Long(integer()?),
            "float" => {
                let wide = floating_point(value)?;
                let narrow: f32 = wide.to_string().parse().ok()?;
                (narrow.is_finite() == wide.is_finite()).then_some(Datum::Float(narrow))?
            }
            "double" => Datum::Double(floating_point(value)?),
            "string" => Datum::String(value.as_str()?.to_owned()),
            "bytes" if matches!(schema, Schema::Decimal(_)) => {
                // Schemas often give zero as an empty default, which the library refuses.
                let bytes = self.bytes(schema, value)?;
                Datum::Decimal(Decimal::new(if bytes.is_empty() { vec![0] } else { bytes }).ok()?)
            }
            "bytes" => Datum::Bytes(self.bytes(schema, value)?),
            "fixed" => {
                let bytes = self.bytes(schema, value)?;
                Datum::Fixed(fixed_size(schema).filter(|size| *size == bytes.len())?, bytes)
            }
            "enum" => {
                let positions = &self.types.definition(schema.name()?).positions;
                let position = *positions.get(value.as_str()?)?;
                Datum::Enum(position.try_into().ok()?, String::new())
            }
            _ => return None,
        })
    }

    fn bytes(&self, schema: &Schema, value: &Value) -> Option<Vec<u8>> {
        let size = fixed_size(schema);
        match (schema, value) {
            (Schema::Decimal(decimal), Value::Number(number)) if !self.is_in_default => {
                let text = number.to_string();
                let is_exact = !number.is_f64() || significant_digits(&text) <= EXACT_DIGITS;
                parse_decimal(&text, decimal, size).filter(|_| is_exact)
            }
            (Schema::Decimal(decimal), Value::String(text)) if !self.is_in_default => {
                parse_decimal(text, decimal, size)
            }
            (Schema::Uuid(_), Value::String(text)) if !self.is_in_default => {
                Some(Uuid::parse_str(text).ok()?.as_bytes().to_vec())
            }
            _ => value.as_str()?.chars().map(|byte| u8::try_from(byte).ok()).collect(),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other types are named")]
    fn expectation(&self, schema: &Schema) -> String {
        const BYTES: &str = "bytes, as a string of the characters \\u0000 to \\u00ff";
        if let Some(temporal) = Temporal::of(schema) {
            let expected = if self.is_in_default { "a whole number" } else { temporal.example() };
            return expected.to_owned();
        }
        match schema {
            Schema::Null => "null".to_owned(),
            Schema::Int => "a whole number of 32 bits".to_owned(),
            Schema::Long => "a whole number".to_owned(),
            Schema::Bytes => BYTES.to_owned(),
            Schema::Decimal(_) | Schema::Uuid(_) if self.is_in_default => BYTES.to_owned(),
            Schema::Fixed(fixed) => format!("{} {BYTES}", fixed.size),
            Schema::Uuid(_) => "a UUID".to_owned(),
            Schema::Decimal(decimal) if decimal.precision.get() <= EXACT_DIGITS => format!(
                "a number with at most {} digits before the point and {} after it",
                decimal.precision.get() - decimal.scale,
                decimal.scale
            ),
            Schema::Decimal(decimal) => format!(
                "a number with at most {} digits before the point and {} after it (in quotes if \
                 it has more than {EXACT_DIGITS} digits)",
                decimal.precision.get() - decimal.scale,
                decimal.scale
            ),
            Schema::Array(_) => "an array".to_owned(),
            Schema::Map(_) | Schema::Record(_) => "an object".to_owned(),
            Schema::Union(union) => self.choices(union.variants()),
            Schema::Enum(named) => {
                let symbols = &self.types.definition(&named.name).members;
                format!("one of {}", list(symbols.iter().map(|symbol| &*symbol.name)))
            }
            _ => format!("a {}", base_type(schema)),
        }
    }

    fn choices(&self, branches: &[Schema]) -> String {
        let labels = branches.iter().map(|branch| self.types.label(branch));
        format!("one of the types {}", list(labels))
    }
}

impl Mismatch {
    fn expected(expected: &str, found: &Value) -> Self {
        format!("expected {expected}, but found {}", describe(found)).into()
    }

    fn below(mut self, step: &str) -> Self {
        self.path.insert_str(0, step);
        self
    }

    fn in_field(self, name: &str) -> Self {
        self.below(&format!(".{}", shorten(name)))
    }
}

impl From<String> for Mismatch {
    fn from(problem: String) -> Self {
        Self { path: String::new(), problem }
    }
}

fn floating_point(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
        _ => value.as_f64(),
    }
}

fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut listed: Vec<_> = names.by_ref().take(MAX_LISTED_NAMES).collect();
    listed.extend(names.next().map(|_| "and more"));
    if listed.is_empty() { "none".to_owned() } else { listed.join(", ") }
}
