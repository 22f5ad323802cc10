//! Avro schemas.
//!
//! `apache-avro` reads and writes the binary encoding, but is given only a schema's layout, with
//! generated names. It would refuse names and defaults that Java has stored in registries, and
//! drop the custom properties of primitive types. The rest of a schema is kept in `Definition`s.

mod compatibility;
mod decode;
mod defaults;
mod encode;
mod inline;
mod logical;
mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io::Read;

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, Name, ResolvedSchema, UuidSchema};
use json_comments::CommentSettings;
use serde_json::Value;

use self::rewrite::{AliasOrder, rewrite};
use crate::document::SchemaDocument;
use crate::{Dependency, Error, Incompatibility};

/// The nesting limit of values, in which unions and references count as levels. In a debug build,
/// the library's decoder takes over 30 KB of stack for each level, and a thread has 2 MB.
const MAX_DEPTH: usize = 40;
/// Limits the memory of one value. Nulls take no bytes, so a small record can hold billions.
const MAX_VALUE_BYTES: usize = 32 << 20;

pub(crate) struct AvroSchema {
    text: String,
    identity: String,
    dependencies: Vec<Dependency>,
    /// The layouts of the dependencies, followed by that of the schema itself.
    layouts: Vec<Schema>,
    /// For comparisons: the same with the logical types that we do not convert, if there are any.
    declared_layouts: Option<Vec<Schema>>,
    /// The named types, by their generated names.
    definitions: HashMap<String, Definition>,
}

/// The attributes of a record, an enum or a fixed type that its layout leaves out.
#[derive(Default, PartialEq)]
struct Definition {
    full_name: String,
    /// Full names.
    aliases: Vec<String>,
    /// A record's fields or an enum's symbols, in the order of the layout.
    members: Vec<Member>,
    /// Indexes into `members`, by name.
    positions: HashMap<String, usize>,
}

#[derive(Default, PartialEq)]
struct Member {
    name: String,
    aliases: Vec<String>,
    default: Option<Value>,
}

/// Looks up the types of one schema.
struct Types<'a> {
    root: &'a Schema,
    resolved: ResolvedSchema<'a>,
    definitions: &'a HashMap<String, Definition>,
}

impl AvroSchema {
    pub fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, Error> {
        let mut rewritten = rewrite(&without_comments(text), dependencies, AliasOrder::Declared)?;
        let mut converted = rewritten.layouts.clone();
        logical::remove_unconverted(&mut converted);
        let declared = Some(rewritten.layouts).filter(|declared| *declared != converted);
        let layouts = parse_layouts(converted)?;
        let text = rewritten.document.to_string();
        rewritten.document.sort_keys();
        Ok(Self {
            text,
            identity: rewritten.document.to_string(),
            dependencies: dependencies.to_vec(),
            layouts,
            declared_layouts: declared.and_then(|declared| parse_layouts(declared).ok()),
            definitions: rewritten.definitions,
        })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// The text with custom properties and aliases in sorted order.
    pub fn normalized_text(&self) -> String {
        rewrite(&self.identity, &self.dependencies, AliasOrder::Sorted)
            .map_or_else(|_| self.text.clone(), |sorted| sorted.document.to_string())
    }

    pub fn resolved_text(&self) -> Result<String, Error> {
        inline::inline(&self.text, &self.dependencies)
    }

    pub fn check_new(&self) -> Result<(), Error> {
        self.check_names()?;
        if let Some(misfit) = defaults::find_misfit(&self.types()) {
            return Err(Error::schema(misfit));
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), Error> {
        let names = self.definitions.values().map(|named| &named.full_name);
        if let Some(name) = names.filter(|name| Name::new(*name).is_err()).min() {
            return Err(Error::schema(format!(
                "{name} is not a valid Avro name: use only letters, digits and underscores \
                 between the dots, and do not begin with a digit"
            )));
        }
        let members = self.definitions.values().flat_map(|named| &named.members);
        match members.map(|member| &member.name).filter(|name| !is_member_name(name)).min() {
            None => Ok(()),
            Some(name) => Err(Error::schema(format!(
                "{name} is not a valid name for an Avro field or symbol: use only letters, \
                 digits and underscores, and do not begin with a digit"
            ))),
        }
    }

    pub fn check_reads(&self, writer: &Self) -> Vec<Incompatibility> {
        let [reader, writer] = [self, writer].map(|schema| {
            schema.types_of(schema.declared_layouts.as_ref().unwrap_or(&schema.layouts))
        });
        compatibility::check(&reader, &writer)
    }

    pub fn encode(&self, value: &Value) -> Result<Vec<u8>, Error> {
        encode::encode(self.types(), value).map_err(Error::InvalidValue)
    }

    pub fn decode(&self, data: &[u8]) -> Result<SchemaDocument, Error> {
        decode::decode(self, data).map_err(|reason| {
            Error::InvalidRecord(format!("cannot decode the record as Avro: {reason}"))
        })
    }

    fn types(&self) -> Types<'_> {
        self.types_of(&self.layouts)
    }

    fn types_of<'a>(&'a self, layouts: &'a [Schema]) -> Types<'a> {
        Types {
            root: layouts.last().expect("the schema has a layout"),
            resolved: ResolvedSchema::new_with_schemata(layouts.iter().collect())
                .expect("the names were resolved when the schema was parsed"),
            definitions: &self.definitions,
        }
    }
}

impl<'a> Types<'a> {
    fn resolve(&self, schema: &'a Schema) -> &'a Schema {
        if let Schema::Ref { name } = schema { self.resolved.get_names()[name] } else { schema }
    }

    fn definition(&self, name: &Name) -> &'a Definition {
        &self.definitions[name.name()]
    }

    /// The name that identifies a branch of a union in Avro's JSON encoding.
    fn label(&self, schema: &Schema) -> &'a str {
        match schema.name() {
            Some(name) => &self.definition(name).full_name,
            None => base_type(schema),
        }
    }
}

/// Like Java, this allows the letters of any script.
fn is_member_name(name: &str) -> bool {
    !name.starts_with(char::is_numeric)
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
}

fn parse_layouts(all: Value) -> Result<Vec<Schema>, Error> {
    let Schema::Record(all) = Schema::parse(all).map_err(Error::schema)? else {
        unreachable!("the layouts are the fields of a record");
    };
    let layouts: Vec<_> = all.fields.into_iter().map(|field| field.schema).collect();
    ResolvedSchema::new_with_schemata(layouts.iter().collect()).map_err(Error::schema)?;
    Ok(layouts)
}

/// Replaces comments with spaces. They are not JSON, but Java's parser allows them, so schema
/// files often have some. A text that this cannot read is returned as is, for the parser's error.
pub fn without_comments(text: &str) -> String {
    let mut stripped = String::new();
    let mut reader = CommentSettings::c_style().strip_comments(text.as_bytes());
    if reader.read_to_string(&mut stripped).is_err() {
        return text.to_owned();
    }
    // The library also replaces the line breaks within a comment, and errors name lines.
    for (index, line_break) in text.match_indices('\n') {
        stripped.replace_range(index..=index, line_break);
    }
    stripped
}

/// The name of a type, disregarding its logical type.
fn base_type(schema: &Schema) -> &'static str {
    match schema {
        Schema::Null => "null",
        Schema::Boolean => "boolean",
        Schema::Int | Schema::Date | Schema::TimeMillis => "int",
        Schema::Long
        | Schema::TimeMicros
        | Schema::TimestampMillis
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMillis
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => "long",
        Schema::Float => "float",
        Schema::Double => "double",
        Schema::String | Schema::Uuid(UuidSchema::String) => "string",
        Schema::Bytes
        | Schema::BigDecimal
        | Schema::Decimal(_)
        | Schema::Uuid(_)
        | Schema::Fixed(_)
        | Schema::Duration(_) => fixed_size(schema).map_or("bytes", |_| "fixed"),
        Schema::Array(_) => "array",
        Schema::Map(_) => "map",
        Schema::Union(_) => "union",
        Schema::Record(_) => "record",
        Schema::Enum(_) => "enum",
        Schema::Ref { .. } => "reference",
    }
}

fn fixed_size(schema: &Schema) -> Option<usize> {
    let (Schema::Fixed(fixed)
    | Schema::Duration(fixed)
    | Schema::Uuid(UuidSchema::Fixed(fixed))
    | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. })) = schema
    else {
        return None;
    };
    Some(fixed.size)
}

/// Splits a full name into its namespace, which may be empty, and its simple name.
fn split_name(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}
