//! JSON that keeps the order of its keys and the digits of its numbers, as a stored schema must.

use std::collections::HashMap;
use std::fmt::{self, Display};

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Error;
use crate::numbers::parse_literal;

const MAX_DEPTH: usize = 128;
const MAX_QUOTED_CHARS: usize = 80;

#[derive(Clone)]
pub(crate) enum SchemaDocument {
    /// A number, a boolean or null, as it was written.
    Literal(String),
    String(String),
    Array(Vec<SchemaDocument>),
    Object(Vec<(String, SchemaDocument)>),
}

impl SchemaDocument {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let raw = serde_json::from_str(text).map_err(|error| Error::InvalidSchema {
            message: format!("the schema is not valid JSON: {error}"),
            line: Some(error.line()),
        })?;
        Self::from_raw(raw, 0).map_err(Error::schema)
    }

    /// Parses the JSON of a record.
    pub fn parse_value(text: &str) -> Result<Self, Error> {
        Self::parse_bytes(text.as_bytes())
            .map_err(|error| Error::NotJson { message: error.to_string(), column: error.column() })
    }

    pub fn parse_bytes(json: &[u8]) -> serde_json::Result<Self> {
        // This comes first because its errors have the right position, and mention no schema.
        serde_json::from_slice::<Value>(json)?;
        Self::from_raw(serde_json::from_slice(json)?, 0)
    }

    fn from_raw(raw: &RawValue, depth: usize) -> serde_json::Result<Self> {
        if depth > MAX_DEPTH {
            let message = format!("the schema is nested more than {MAX_DEPTH} levels deep");
            return Err(serde::de::Error::custom(message));
        }
        let text = raw.get();
        Ok(if text.starts_with('{') {
            let mut entries = Vec::new();
            for (key, raw) in serde_json::Deserializer::from_str(text).deserialize_map(Entries)? {
                entries.push((key, Self::from_raw(raw, depth + 1)?));
            }
            Self::Object(entries)
        } else if text.starts_with('[') {
            let mut items = Vec::new();
            for raw in serde_json::from_str::<Vec<&RawValue>>(text)? {
                items.push(Self::from_raw(raw, depth + 1)?);
            }
            Self::Array(items)
        } else if text.starts_with('"') {
            Self::String(serde_json::from_str(text)?)
        } else {
            // Refuses a number that is out of range.
            serde_json::from_str::<Value>(text)?;
            Self::Literal(text.to_owned())
        })
    }

    /// `value` must be neither an array nor an object.
    pub fn scalar(value: Value) -> Self {
        let Value::String(text) = value else { return Self::Literal(value.to_string()) };
        Self::String(text)
    }

    /// Empty unless this is an object.
    pub fn entries(&self) -> &[(String, Self)] {
        match self {
            Self::Object(entries) => entries,
            Self::Literal(_) | Self::String(_) | Self::Array(_) => &[],
        }
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        let (_, value) = self.entries().iter().find(|(name, _)| name == key)?;
        Some(value)
    }

    pub fn get_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            Self::Literal(_) | Self::Array(_) | Self::Object(_) => None,
        }
    }

    pub fn sort_keys(&mut self) {
        match self {
            Self::Literal(_) | Self::String(_) => {}
            Self::Array(items) => {
                for item in items {
                    item.sort_keys();
                }
            }
            Self::Object(entries) => {
                entries.sort_unstable_by(|left, right| left.0.cmp(&right.0));
                for (_, value) in entries {
                    value.sort_keys();
                }
            }
        }
    }

    pub fn to_value(&self) -> Value {
        self.to_value_with(parse_literal)
    }

    pub fn to_value_with(&self, literal: fn(&str) -> Value) -> Value {
        let convert = |part: &Self| part.to_value_with(literal);
        match self {
            Self::Literal(text) => literal(text),
            Self::String(text) => text.as_str().into(),
            Self::Array(items) => items.iter().map(convert).collect(),
            Self::Object(entries) => {
                entries.iter().map(|(key, value)| (key.clone(), convert(value))).collect()
            }
        }
    }
}

impl From<&str> for SchemaDocument {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

/// Writes JSON without whitespace.
impl Display for SchemaDocument {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Literal(text) => out.write_str(text),
            Self::String(_) => self.to_value().fmt(out),
            Self::Array(items) => {
                out.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(out, "{}{item}", comma(index))?;
                }
                out.write_str("]")
            }
            Self::Object(entries) => {
                out.write_str("{")?;
                for (index, (key, value)) in entries.iter().enumerate() {
                    write!(out, "{}{}:{value}", comma(index), Value::from(key.as_str()))?;
                }
                out.write_str("}")
            }
        }
    }
}

/// Reads an object's entries in order. As in Java, the last value of a repeated key wins.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        let mut positions = HashMap::new();
        while let Some(entry) = map.next_entry::<String, _>()? {
            let position = *positions.entry(entry.0.clone()).or_insert(entries.len());
            match entries.get_mut(position) {
                Some(earlier) => *earlier = entry,
                None => entries.push(entry),
            }
        }
        Ok(entries)
    }
}

/// Truncates untrusted text for a message.
pub(crate) fn shorten(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Describes a value of any size in a few words.
pub(crate) fn describe(value: &Value) -> String {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => format!("{:?}", shorten(text)),
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::parse;
    use crate::{Error, Format};

    #[test]
    fn text_that_is_not_json_has_another_error_than_a_wrong_value() {
        let schema = parse(Format::Avro, "'int'", &[]).unwrap();
        let error = schema.encode_text(1, None, "[1, x]").unwrap_err();
        assert!(matches!(error, Error::NotJson { column: 5, .. }), "{error:?}");
        let error = schema.encode_text(1, None, "[1, 2]").unwrap_err();
        assert!(matches!(error, Error::InvalidValue(_)), "{error:?}");
    }
}
