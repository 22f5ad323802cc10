//! Parses and compares Avro, Protobuf and JSON schemas, and converts records to and from JSON.
//!
//! A record has the wire format of Confluent's serializers: a zero byte, the schema's id in four
//! big-endian bytes, and the data. Neither schemas nor records are trusted, so every recursion
//! has a limit, and no file or URL is ever opened.

mod avro;
mod document;
mod header;
mod json;
mod nearest;
mod numbers;
mod protobuf;
#[cfg(test)]
mod testing;

use std::fmt::{self, Display};
use std::str::FromStr;
use std::sync::Arc;

pub use apache_avro::Uuid as Guid;
use prost_reflect::MessageDescriptor;
use serde_json::Value;

use crate::avro::AvroSchema;
pub use crate::avro::without_comments;
use crate::document::SchemaDocument;
pub use crate::header::GuidHeader;
use crate::json::JsonSchema;
pub use crate::nearest::NearestTargets;
use crate::protobuf::ProtobufSchema;
pub use crate::protobuf::{may_declare_message, protobuf_imports};

/// The Protobuf message that holds a message of any other type.
pub const ANY_MESSAGE: &str = "google.protobuf.Any";

const MAGIC_BYTE: u8 = 0;
/// The magic byte and the id.
const HEADER_BYTES: usize = 5;

type FindSchema<'a> = &'a mut dyn FnMut(&str) -> Option<Arc<Schema>>;

/// A valid schema, with its references resolved.
pub struct Schema(Parsed);

enum Parsed {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

/// Whether Confluent's registry takes two schemas for one without normalizing them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    Same,
    Different,
    /// That depends on how it would have printed them.
    Unknown,
}

/// Confluent's `compatibilityPolicy`, which affects only JSON Schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Strict,
    /// Assumes that the writer of an open object has written only the properties that it declares.
    Lenient,
}

/// A schema that another one refers to.
#[derive(Clone, Debug)]
pub struct Dependency {
    /// An Avro type's name, the path of a Protobuf import, or the URL in a `$ref`.
    pub name: String,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Lines are counted from 1.
    #[error("{message}")]
    InvalidSchema { message: String, line: Option<usize> },
    /// The text of a record cannot be parsed. The message includes the line and the column.
    #[error("it is not JSON: {message}")]
    NotJson { message: String, column: usize },
    /// A JSON value does not match the schema.
    #[error("{0}")]
    InvalidValue(String),
    /// A record's bytes do not match the schema.
    #[error("{0}")]
    InvalidRecord(String),
}

/// A reason why one schema may be unable to read what another one wrote.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incompatibility {
    #[error("{0}")]
    Breaking(String),
    /// No rule covers the change, so it must not be called compatible.
    #[error("{0}")]
    CannotJudge(String),
}

impl Schema {
    /// `dependencies` must include the indirect ones, each before the schemas that use it.
    /// A Protobuf schema is either text or a descriptor in base64.
    pub fn parse(format: Format, text: &str, dependencies: &[Dependency]) -> Result<Self, Error> {
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, dependencies)?.into()),
            Format::Protobuf => {
                Parsed::Protobuf(ProtobufSchema::parse(text, dependencies)?.into())
            }
            Format::Json => Parsed::Json(JsonSchema::parse(text, dependencies)?.into()),
        }))
    }

    /// Refuses what is tolerated only in schemas that another registry has stored.
    pub fn check_new(&self) -> Result<(), Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.check_new(),
            Parsed::Json(schema) => schema.check_new(),
            Parsed::Protobuf(schema) => schema.check_new(),
        }
    }

    pub fn format(&self) -> Format {
        match &self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that the registry stores and returns. Parsing it gives the same text again.
    pub fn text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
        }
    }

    /// The text that the registry stores and compares for `normalize=true`.
    pub fn normalized_text(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized_text(),
            Parsed::Protobuf(schema) => schema.normalized_text(),
            Parsed::Json(schema) => schema.normalized_text(),
        }
    }

    /// Two schemas with the same references differ at most in spelling if this is equal.
    pub fn identity(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.identity(),
            Parsed::Protobuf(schema) => schema.identity(),
            Parsed::Json(schema) => schema.identity(),
        }
    }

    /// Compares the spelling with that of a stored schema, if the identity is the same.
    pub fn spelling(&self, stored: &Self) -> Option<Spelling> {
        (self.identity() == stored.identity()).then(|| match (&self.0, &stored.0) {
            _ if self.text() == stored.text() => Spelling::Same,
            (Parsed::Protobuf(schema), Parsed::Protobuf(stored)) => schema.spelling(stored),
            // Karapace sorts the keys of the JSON schemas that it stores.
            (Parsed::Json(_), _) if stored.text() == stored.identity() => Spelling::Unknown,
            (Parsed::Json(_), _) => Spelling::Different,
            _ => Spelling::Same,
        })
    }

    /// The text for `format=resolved`, in which an Avro schema includes the referenced types.
    pub fn resolved_text(&self) -> Result<String, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.resolved_text(),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(self.text().to_owned()),
        }
    }

    /// A Protobuf schema's descriptor in base64, for `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Returns nothing if this schema can read every record that `writer` can write.
    pub fn check_reads(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.check_reads(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.check_reads(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.check_reads(writer, policy),
            _ => vec![Incompatibility::Breaking(format!(
                "a schema of type {} cannot read records of type {}",
                self.format().name(),
                writer.format().name()
            ))],
        }
    }

    /// Encodes JSON text as a whole record. Only a float or a double rounds a number.
    /// `message` names a Protobuf message; the default is the first one.
    pub fn encode_text(
        &self,
        id: i32,
        message: Option<&str>,
        text: &str,
    ) -> Result<Vec<u8>, Error> {
        let document = SchemaDocument::parse_value(text)?;
        let value = document.to_value();
        let mut record = self.encode(id, message, &value)?;

        if self.format() == Format::Json {
            record.truncate(HEADER_BYTES);
            record.extend(document.to_string().into_bytes());
            return Ok(record);
        }

        let probe = document.to_value_with(numbers::probe_literal);
        if probe != value && self.encode(id, message, &probe).is_err() {
            return Err(Error::InvalidValue(format!(
                "a number with more than {} digits could be rounded: put it in quotes",
                numbers::EXACT_DIGITS
            )));
        }
        Ok(record)
    }

    /// For text, use [`Self::encode_text`], because parsing it into a [`Value`] rounds numbers.
    pub fn encode(&self, id: i32, message: Option<&str>, value: &Value) -> Result<Vec<u8>, Error> {
        let data = match (&self.0, message) {
            (Parsed::Protobuf(schema), _) => schema.encode(message, value)?,
            (Parsed::Avro(schema), None) => schema.encode(value)?,
            (Parsed::Json(schema), None) => schema.encode(value)?,
            (Parsed::Avro(_) | Parsed::Json(_), Some(message)) => {
                return Err(Error::InvalidValue(format!(
                    "only Protobuf schemas have messages, so leave out the message {message}"
                )));
            }
        };
        Ok([&[MAGIC_BYTE][..], &id.to_be_bytes(), &data].concat())
    }

    /// Decodes a whole record into a value that [`Self::encode`] accepts.
    pub fn decode(&self, record: &[u8]) -> Result<Value, Error> {
        Ok(self.decode_document(record, &mut |_| None)?.to_value())
    }

    /// Decodes a whole record into one line of JSON. Fields have the order of the schema, or with
    /// JSON Schema that of the record. `find` returns a schema with the Protobuf message of a
    /// given name, for an `Any` whose type this schema does not import.
    pub fn decode_text(&self, record: &[u8], find: FindSchema<'_>) -> Result<String, Error> {
        Ok(self.decode_document(record, find)?.to_string())
    }

    fn decode_document(
        &self,
        record: &[u8],
        find: FindSchema<'_>,
    ) -> Result<SchemaDocument, Error> {
        let (_, data) = split_record(record).ok_or_else(|| {
            Error::InvalidRecord("the record does not begin with a schema id".to_owned())
        })?;
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(data),
            Parsed::Protobuf(schema) => schema.decode(data, &mut |name| find(name)?.message(name)),
            Parsed::Json(_) => SchemaDocument::parse_bytes(data)
                .map_err(|why| Error::InvalidRecord(format!("the record is not JSON: {why}"))),
        }
    }

    /// Whether this schema or one of its imports has the Protobuf message with this full name.
    pub fn has_message(&self, full_name: &str) -> bool {
        self.message(full_name).is_some()
    }

    /// The Protobuf message that a subject is named after, as in `TOPIC-RECORD` or `RECORD`.
    pub fn message_of_subject<'a>(&self, subject: &'a str) -> Option<&'a str> {
        subject.rsplit('-').next().filter(|name| self.has_message(name))
    }

    fn message(&self, full_name: &str) -> Option<MessageDescriptor> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        schema.message(full_name)
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.format().name(), self.text())
    }
}

impl Format {
    /// The value of `schemaType` in the registry's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl FromStr for Format {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        [Self::Avro, Self::Protobuf, Self::Json]
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                Error::schema(format!(
                    "the schema type must be AVRO, PROTOBUF or JSON, not {name}"
                ))
            })
    }
}

impl Dependency {
    /// Drops the error's line, which is not a line of the schema that is being parsed.
    fn blame(&self, error: &Error) -> Error {
        Error::schema(format!("in the reference {}: {error}", self.name))
    }
}

impl Incompatibility {
    fn too_complex() -> Self {
        Self::CannotJudge("the schemas are too complex to compare".to_owned())
    }
}

impl Error {
    /// A mistake in a schema whose line is unknown.
    pub fn schema(message: impl Display) -> Self {
        Self::InvalidSchema { message: message.to_string(), line: None }
    }
}

/// The id of a record's schema, if the record begins like the wire format.
pub fn schema_id(record: &[u8]) -> Option<i32> {
    split_record(record).map(|(id, _)| id)
}

fn split_record(record: &[u8]) -> Option<(i32, &[u8])> {
    let (id, data) = record.strip_prefix(&[MAGIC_BYTE])?.split_first_chunk()?;
    Some((i32::from_be_bytes(*id), data))
}
