//! Generates the Rust code of the messages: one module per message with its structs, their
//! defaults, `write` and `read`. The generated code calls the primitives in the crate's `decode`
//! and `writer`.

use crate::schema::{Field, Kind, Message, Type, Versions};
use std::fmt::Write;

/// One struct of a message, with the versions in which it can occur.
pub struct Struct<'a> {
    pub name: &'a str,
    pub versions: Versions,
    pub fields: &'a [Field],
}

/// Converts a camel-case name to snake case.
pub fn snake(name: &str) -> String {
    let mut out = String::new();
    let mut previous_lower = false;
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            if previous_lower {
                out.push('_');
            }
            out.push(letter.to_ascii_lowercase());
        } else {
            out.push(letter);
        }
        previous_lower = !letter.is_ascii_uppercase();
    }
    out
}

/// A field's name in Rust.
pub fn field_name(field: &Field) -> String {
    let name = snake(&field.name);
    match name.as_str() {
        "type" | "match" | "move" | "ref" | "use" | "where" => format!("r#{name}"),
        _ => name,
    }
}

/// Whether a struct is defined by another message; see `imports.rs`.
pub fn is_imported(struct_name: &str) -> bool {
    struct_name.contains("::")
}

/// The structs that a message defines, the message itself first.
pub fn structs(message: &Message) -> Vec<Struct<'_>> {
    let mut all =
        vec![Struct { name: &message.name, versions: message.versions, fields: &message.fields }];
    collect(&message.fields, message.versions, &mut all);
    for common in message.structs.iter().filter(|common| !is_imported(&common.name)) {
        let versions = common.versions.intersect(message.versions);
        all.push(Struct { name: &common.name, versions, fields: &common.fields });
        collect(&common.fields, versions, &mut all);
    }
    all
}

fn collect<'a>(fields: &'a [Field], within: Versions, all: &mut Vec<Struct<'a>>) {
    for field in fields.iter().filter(|field| !field.fields.is_empty()) {
        let versions = field.versions.intersect(within);
        let name = field.kind.struct_name().expect("only a struct has fields");
        all.push(Struct { name, versions, fields: &field.fields });
        collect(&field.fields, versions, all);
    }
}

/// The Rust condition that `version` is in `inner`, given that it is in `outer`; `None` if it
/// always is.
pub fn condition(inner: Versions, outer: Versions) -> Option<String> {
    let inner = inner.intersect(outer);
    if inner.is_empty() {
        return Some("false".to_owned());
    }
    match (inner.first > outer.first, inner.last < outer.last) {
        (false, false) => None,
        (true, false) => Some(format!("version >= {}", inner.first)),
        (false, true) => Some(format!("version <= {}", inner.last)),
        (true, true) => Some(format!("({}..={}).contains(&version)", inner.first, inner.last)),
    }
}

/// The Rust type of a field, without its nullability.
fn bare_type(kind: &Type) -> String {
    match kind {
        Type::Bool => "bool".to_owned(),
        Type::Int8 => "i8".to_owned(),
        Type::Int16 => "i16".to_owned(),
        Type::Uint16 => "u16".to_owned(),
        Type::Int32 => "i32".to_owned(),
        Type::Int64 => "i64".to_owned(),
        Type::Float64 => "f64".to_owned(),
        Type::Uuid => "Uuid".to_owned(),
        Type::String => "String".to_owned(),
        Type::Bytes | Type::Records => "Bytes".to_owned(),
        Type::Struct(name) => name.clone(),
        Type::Array(element) => format!("Vec<{}>", bare_type(element)),
    }
}

fn rust_type(field: &Field) -> String {
    if field.nullable.is_empty() {
        bare_type(&field.kind)
    } else {
        format!("Option<{}>", bare_type(&field.kind))
    }
}

/// The Rust expression of a field's default.
pub fn default_value(field: &Field) -> String {
    let text = field.default.as_deref();
    let nullable = !field.nullable.is_empty();
    // A default must be valid in every version.
    let is_null = field.kind == Type::Records && field.nullable == field.versions;
    if nullable && (text == Some("null") || is_null) {
        return "None".to_owned();
    }
    let value = match (&field.kind, text) {
        (Type::Bool, text) => text.unwrap_or("false").to_owned(),
        (Type::Float64, text) => format!("{}f64", text.unwrap_or("0")),
        (Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Int64, text) => {
            text.unwrap_or("0").to_owned()
        }
        (Type::String, Some(text)) => format!("String::from({text:?})"),
        (Type::String, None) => "String::new()".to_owned(),
        (Type::Uuid, _) => "Uuid::nil()".to_owned(),
        (Type::Bytes | Type::Records, _) => "Bytes::new()".to_owned(),
        (Type::Array(_), _) => "Vec::new()".to_owned(),
        (Type::Struct(name), _) => format!("{name}::default()"),
    };
    if nullable { format!("Some({value})") } else { value }
}

/// The Rust condition that a field differs from its default.
fn is_set(field: &Field) -> String {
    let name = field_name(field);
    let default = default_value(field);
    match (default.as_str(), &field.kind) {
        ("None", _) => format!("self.{name}.is_some()"),
        ("false", _) => format!("self.{name}"),
        ("Vec::new()" | "String::new()" | "Bytes::new()", _) => format!("!self.{name}.is_empty()"),
        _ => format!("self.{name} != {default}"),
    }
}

/// All messages as Rust source.
pub fn messages(messages: &[Message]) -> String {
    let mut out = String::new();
    for message in messages {
        let module = snake(&message.name);
        line(&mut out, &format!("/// {}: versions {}.", message.name, message.versions));
        line(&mut out, &format!("pub mod {module} {{"));
        line(&mut out, "use super::*;");
        for each in structs(message) {
            emit_struct(&mut out, message, &each);
        }
        emit_message(&mut out, message);
        line(&mut out, "}");
        line(&mut out, &format!("pub use {module}::{};", message.name));
    }
    out
}

pub fn line(out: &mut String, text: &str) {
    writeln!(out, "{text}").expect("writing to a String cannot fail");
}

fn emit_struct(out: &mut String, message: &Message, each: &Struct<'_>) {
    line(out, &format!("/// In versions {} of {}.", each.versions, message.name));
    line(out, "#[derive(Debug, Clone, PartialEq)]");
    line(out, &format!("pub struct {} {{", each.name));
    for field in each.fields {
        line(out, &format!("/// {}.", describe(field)));
        line(out, &format!("pub {}: {},", field_name(field), rust_type(field)));
    }
    line(out, "}");
    line(out, &format!("impl Default for {0} {{ fn default() -> Self {{ {0} {{", each.name));
    for field in each.fields {
        line(out, &format!("{}: {},", field_name(field), default_value(field)));
    }
    line(out, "} } }");
    line(out, &format!("impl Struct for {} {{", each.name));
    emit_write(out, message, each);
    line(out, &format!("}}\nimpl Decode for {} {{", each.name));
    emit_read(out, each);
    line(out, "}");
    if message.kind == Kind::Response {
        emit_refused(out, each);
    }
}

/// Generates `refused`, which turns a response into an error. A struct with an error code gets the
/// code and loses its lists and texts; the fields that name it stay, so that the client knows what
/// was refused.
fn emit_refused(out: &mut String, each: &Struct<'_>) {
    line(out, &format!("impl {} {{", each.name));
    line(out, "/// A copy with this code wherever the version has one, and without its content.");
    line(out, "pub fn refused(&self, code: i16, version: i16) -> Self {");
    line(out, "let mut this = Self::default();");
    let code = each.fields.iter().find(|field| field.is_error_code());
    let has_code = code.map(|field| condition(field.versions, each.versions));
    let mut coded =
        code.map(|field| format!("this.{} = code;", field_name(field))).unwrap_or_default();
    let mut open = String::new();
    for field in each.fields {
        let name = field_name(field);
        let inside = condition(field.versions, each.versions);
        let copy = format!("this.{name} = self.{name}.clone();");
        let is_content = !matches!(field.kind, Type::Array(_) | Type::Struct(_))
            && !matches!(field.kind, Type::Bytes | Type::Records);
        if is_content && !field.is_error_code() && !is_text(field) {
            coded.push_str(&guarded(inside.as_deref(), &copy));
        }
        let has_items = matches!(&field.kind, Type::Array(element)
            if matches!(**element, Type::Struct(_)));
        let refuse_items = if has_items && field.nullable.is_empty() {
            format!(
                "this.{name} = \
                 self.{name}.iter().map(|item| item.refused(code, version)).collect();"
            )
        } else if has_items {
            format!(
                "this.{name} = self.{name}.as_ref().map(|list| \
                 list.iter().map(|item| item.refused(code, version)).collect());"
            )
        } else {
            copy
        };
        open.push_str(&guarded(inside.as_deref(), &refuse_items));
    }
    match has_code {
        None => line(out, &open),
        Some(None) => line(out, &coded),
        Some(Some(inside)) => line(out, &format!("if {inside} {{ {coded} }} else {{ {open} }}")),
    }
    line(out, "this\n}\n}");
}

/// Whether a field is a text for humans, which may be truncated.
fn is_text(field: &Field) -> bool {
    field.kind == Type::String && matches!(field.name.as_str(), "ErrorMessage" | "Reason")
}

fn describe(field: &Field) -> String {
    let mut text = format!("`{}`: {}, versions {}", field.name, field.kind, field.versions);
    if !field.nullable.is_empty() {
        text.push_str(&format!(", null in {}", field.nullable));
    }
    if let Some(tag) = field.tag {
        text.push_str(&format!(", tag {tag}"));
    }
    if let Some(default) = &field.default {
        text.push_str(&format!(", default {default}"));
    }
    if field.ignorable {
        text.push_str(", ignorable");
    }
    text.replace('[', "\\[").replace(']', "\\]")
}

fn emit_message(out: &mut String, message: &Message) {
    let flexible = if message.flexible.is_empty() {
        "i16::MAX".to_owned()
    } else {
        message.flexible.first.to_string()
    };
    let Versions { first, last } = message.versions;
    line(out, &format!("impl Message for {} {{", message.name));
    line(out, &format!("const NAME: &'static str = {:?};", message.name));
    line(out, &format!("const VERSIONS: RangeInclusive<i16> = {first}..={last};"));
    line(out, &format!("const FLEXIBLE_FROM: i16 = {flexible};"));
    line(
        out,
        "fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), Error> {
            check_version::<Self>(version)?;
            Struct::write(self, out, version, &mut None)
        }
        fn decode(input: &mut Reader, version: i16) -> Result<Self, Error> {
            check_version::<Self>(version)?;
            let mut this = Self::default();
            this.read(input, version, version >= Self::FLEXIBLE_FROM).map_err(|error| *error)?;
            Ok(this)
        }",
    );
    line(out, "}");
}

fn flexible_let(out: &mut String, message: &Message, each: &Struct<'_>) {
    let expression = condition(message.flexible, each.versions).unwrap_or("true".to_owned());
    line(out, &format!("let flexible = {expression};"));
}

fn tagged<'a>(each: &Struct<'a>) -> Vec<&'a Field> {
    let mut fields: Vec<&Field> = each.fields.iter().filter(|field| field.tag.is_some()).collect();
    fields.sort_by_key(|field| field.tag);
    fields
}

fn emit_write(out: &mut String, message: &Message, each: &Struct<'_>) {
    line(out, "fn write(&self, out: &mut BytesMut, version: i16, chunks: &mut Chunks)");
    line(out, "-> Result<(), Error> {");
    flexible_let(out, message, each);
    for field in each.fields {
        let inside = condition(field.versions, each.versions);
        if let Some(inside) = &inside
            && !field.ignorable
        {
            let set = is_set(field);
            let refuse = format!(
                "if !({inside}) && {set} {{ return Err(not_in_version({:?}, {:?}, version)); }}",
                each.name, field.name
            );
            line(out, &refuse);
        }
        if field.tag.is_none() {
            let write = write_field(field, each.versions, "out");
            line(out, &guarded(inside.as_deref(), &write));
        }
    }
    let tagged = tagged(each);
    line(out, "if flexible {");
    if tagged.is_empty() {
        line(out, "put_fixed(out, [0]);");
    } else {
        line(out, "let mut tags = TaggedFields::new();");
        for field in tagged {
            let tag = field.tag.expect("filtered by it");
            let write = write_field(field, each.versions, "out");
            // A tagged field is preceded by its length, so it is written in one piece.
            let write = format!("let chunks: &mut Chunks = &mut None; {write}");
            let put = format!(
                "if {} {{ tags.put({tag}, &|out| {{ {write} Ok(()) }})?; }}",
                is_set(field)
            );
            line(out, &guarded(condition(field.versions, each.versions).as_deref(), &put));
        }
        line(out, "tags.finish(out);");
    }
    line(out, "}\nOk(())\n}");
}

/// Statements that run only if there is no condition, or if it holds.
pub fn guarded(condition: Option<&str>, body: &str) -> String {
    match condition {
        None => body.to_owned(),
        Some(condition) => format!("if {condition} {{ {body} }}"),
    }
}

/// How a type encodes null.
#[derive(PartialEq)]
enum Form {
    String,
    Bytes,
    Array,
    Struct,
}

fn form(kind: &Type) -> Form {
    if kind == &Type::String {
        Form::String
    } else if matches!(kind, Type::Array(_)) {
        Form::Array
    } else if matches!(kind, Type::Struct(_)) {
        Form::Struct
    } else {
        Form::Bytes
    }
}

/// The byte that stands for a null struct. Under a tag, Kafka writes it as an unsigned varint.
fn null_struct(field: &Field) -> i8 {
    if field.tag.is_some() { 0 } else { -1 }
}

/// Statements that write one field in a version where it exists.
fn write_field(field: &Field, within: Versions, out: &str) -> String {
    let name = field_name(field);
    let place = format!("self.{name}");
    let write = |place: &str| {
        if is_text(field) {
            return format!("put_text({out}, flexible, {place}.as_str())?;");
        }
        write_value(&field.kind, place, out)
    };
    if field.nullable.is_empty() {
        return write(&place);
    }
    let inside = field.versions.intersect(within);
    let present = write("value");
    let some = if form(&field.kind) == Form::Struct {
        format!("put_fixed({out}, [1]); {present}")
    } else {
        present.clone()
    };
    let null = match form(&field.kind) {
        Form::Struct => format!("put_fixed({out}, i8::to_be_bytes({}));", null_struct(field)),
        Form::String => format!("put_null_string({out}, flexible);"),
        Form::Array => format!("put_null_array({out}, flexible);"),
        Form::Bytes => format!("put_null_bytes({out}, flexible);"),
    };
    let nullable =
        format!("match &{place} {{ Some(value) => {{ {some} }} None => {{ {null} }} }}");
    match condition(field.nullable, inside) {
        None => nullable,
        Some(condition) => format!(
            "if {condition} {{ {nullable} }} else {{ let value = \
             {place}.as_ref().ok_or_else(|| null_not_allowed({:?}, version))?; {present} }}",
            field.name
        ),
    }
}

fn write_value(kind: &Type, place: &str, out: &str) -> String {
    let copied =
        if place == "value" || place == "item" { format!("*{place}") } else { place.to_owned() };
    match kind {
        Type::Bool => format!("put_fixed({out}, [u8::from({copied})]);"),
        Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Int64 | Type::Float64 => {
            format!("put_fixed({out}, {place}.to_be_bytes());")
        }
        Type::Uuid => format!("put_fixed({out}, {place}.into_bytes());"),
        Type::String => format!("put_string({out}, flexible, {place}.as_str())?;"),
        Type::Bytes => format!("put_bytes({out}, flexible, {place}.as_ref())?;"),
        Type::Records => format!("put_records({out}, flexible, &{place}, chunks)?;"),
        Type::Struct(_) => format!("{place}.write({out}, version, chunks)?;"),
        Type::Array(element) => {
            let write = write_value(element, "item", out);
            format!(
                "put_array_len({out}, flexible, {place}.len())?; \
                 for item in {place}.iter() {{ {write} }}"
            )
        }
    }
}

fn emit_read(out: &mut String, each: &Struct<'_>) {
    line(out, "fn read(&mut self, input: &mut Reader, version: i16, flexible: bool) -> Decoded {");
    for field in each.fields.iter().filter(|field| field.tag.is_none()) {
        let read = read_field(field, each.versions);
        line(out, &guarded(condition(field.versions, each.versions).as_deref(), &read));
    }
    let tagged = tagged(each);
    line(out, "if flexible {");
    if tagged.is_empty() {
        line(out, "skip_tags(input)?;");
    } else {
        line(out, "let mut tags = input.tagged_fields()?;");
        line(out, "while let Some(tag) = tags.next(input)? { match tag {");
        for field in tagged {
            let tag = field.tag.expect("filtered by it");
            let guard = match condition(field.versions, each.versions) {
                None => String::new(),
                Some(condition) => format!(" if {condition}"),
            };
            let read = read_field(field, each.versions);
            line(out, &format!("{tag}{guard} => {{ {read} }}"));
        }
        line(out, "_ => tags.skip(input),\n} }");
    }
    line(out, "}\nOk(())\n}");
}

/// The statement that reads one field in a version where it exists.
fn read_field(field: &Field, within: Versions) -> String {
    let place = format!("self.{}", field_name(field));
    let read = |place: &str| format!("{place}.read(input, version, flexible)?;");
    if field.nullable.is_empty() {
        return read(&place);
    }
    let present = read(&format!("{place}.get_or_insert_default()"));
    let nullable = if form(&field.kind) == Form::Struct {
        let null = null_struct(field);
        format!("if input.i8()? <= {null} {{ {place} = None; }} else {{ {present} }}")
    } else {
        read(&place)
    };
    match condition(field.nullable, field.versions.intersect(within)) {
        None => nullable,
        Some(condition) => format!("if {condition} {{ {nullable} }} else {{ {present} }}"),
    }
}
