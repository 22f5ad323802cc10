//! Converts records from and to Protobuf's JSON mapping.
//!
//! A record begins with the position of its message in the file: a count, and then an index for
//! each level of nesting, all as zigzag varints. A count of zero stands for the first message.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{self, DecodeContext, WireType};
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, Value,
};
use serde_json::Value as Json;

use super::declarations::all_messages;
use super::display::{self, FindMessage};
use crate::ANY_MESSAGE;
use crate::document::SchemaDocument;

/// The library recurses for each level, and does not count the levels inside an `Any`.
const DEPTH_MAX: usize = 64;
/// Limits the memory of a decoded record, in which two bytes can stand for a whole message.
const DECODED_BYTES_MAX: usize = 128 << 20;
/// Estimates of what a decoded message and a decoded value take.
const MESSAGE_BYTES: usize = 1024;
const VALUE_BYTES: usize = 128;

pub(super) fn encode(
    file: &FileDescriptor,
    name: Option<&str>,
    json: &Json,
) -> Result<Vec<u8>, String> {
    let descriptor = find_message(file, name)?;
    check_json_depth(json, 0)?;
    let message = DynamicMessage::deserialize(descriptor.clone(), json).map_err(|error| {
        format!("{}{}: {error}", descriptor.name(), faulty_path(&descriptor, json))
    })?;
    Inspector::default().check_message(&message, 0)?;
    // A path alternates between the kind of a declaration and its index.
    let mut indexes: Vec<i32> = descriptor.path().iter().skip(1).step_by(2).copied().collect();
    if indexes == [0] {
        indexes.clear();
    }
    let mut bytes = Vec::new();
    encoding::encode_varint(indexes.len() as u64 * 2, &mut bytes);
    for index in indexes {
        encoding::encode_varint(u64::from(index.unsigned_abs()) * 2, &mut bytes);
    }
    bytes.extend(message.encode_to_vec());
    Ok(bytes)
}

pub(super) fn decode(
    file: &FileDescriptor,
    mut bytes: &[u8],
    find: FindMessage<'_>,
) -> Result<SchemaDocument, String> {
    let descriptor = read_indexes(file, &mut bytes)
        .ok_or("the record's message indexes match no message of its schema")?;
    display::convert(descriptor, bytes, find)
}

/// The full name of the message in an `Any`.
pub(super) fn packed_name(any: &Any) -> &str {
    any.type_url.rsplit('/').next().unwrap_or_default()
}

/// `name` may leave out the package.
fn find_message(file: &FileDescriptor, name: Option<&str>) -> Result<MessageDescriptor, String> {
    let first = file.messages().next().ok_or("the schema declares no message")?;
    let Some(name) = name else { return Ok(first) };
    let qualified = format!("{}.{name}", file.package_name());
    let find = |name| {
        file.parent_pool()
            .get_message_by_name(name)
            .filter(|message| message.parent_file() == *file)
    };
    find(name).or_else(|| find(&qualified)).ok_or_else(|| {
        let messages = all_messages(file);
        let declared = messages.iter().filter(|message| !message.is_map_entry());
        let names: Vec<_> = declared.map(MessageDescriptor::full_name).collect();
        format!("the schema has no message {name}: use one of {}", names.join(", "))
    })
}

fn read_indexes(file: &FileDescriptor, bytes: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || {
        let zigzag =
            encoding::decode_varint(bytes).ok().filter(|zigzag| zigzag.is_multiple_of(2))?;
        usize::try_from(zigzag / 2).ok()
    };
    let count = next()?;
    let mut message = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    for _ in 1..count {
        let child = message.child_messages().nth(next()?)?;
        message = child;
    }
    Some(message).filter(|message| !message.is_map_entry())
}

/// The path of the first field that cannot be converted, which the library's errors leave out.
fn faulty_path(message: &MessageDescriptor, json: &Json) -> String {
    for (name, value) in json.as_object().into_iter().flatten() {
        let field = message.get_field_by_json_name(name).or(message.get_field_by_name(name));
        let Some(field) = field else { break };
        let alone: Json = [(name.clone(), value.clone())].into_iter().collect();
        if DynamicMessage::deserialize(message.clone(), &alone).is_err() {
            let inner = field.kind().as_message().map(|inner| faulty_path(inner, value));
            return format!(".{name}{}", inner.unwrap_or_default());
        }
    }
    String::new()
}

fn check_json_depth(json: &Json, depth: usize) -> Result<(), String> {
    check_depth(depth)?;
    let members = json.as_object().into_iter().flat_map(|object| object.values());
    let mut children = json.as_array().into_iter().flatten().chain(members);
    children.try_for_each(|child| check_json_depth(child, depth + 1))
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > DEPTH_MAX {
        return Err(format!("the value is nested over {DEPTH_MAX} deep"));
    }
    Ok(())
}

/// Checks what the library does not: depth, memory and required fields.
#[derive(Default)]
pub(super) struct Inspector {
    decoded_bytes: usize,
    /// The length of each enum's longest symbol.
    symbol_bytes: HashMap<String, usize>,
}

impl Inspector {
    pub(super) fn decode(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage, String> {
        self.measure(&descriptor, &mut &*bytes, depth)?;
        let message =
            DynamicMessage::decode(descriptor, bytes).map_err(|error| error.to_string())?;
        self.check_message(&message, depth)?;
        Ok(message)
    }

    /// Estimates the memory of a message before it is decoded.
    fn measure(
        &mut self,
        message: &MessageDescriptor,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), String> {
        check_depth(depth)?;
        self.charge(MESSAGE_BYTES)?;
        for field in message.fields() {
            let default = field.field_descriptor_proto().default_value();
            let value_bytes = self.value_bytes(&field.kind());
            self.charge(field.name().len() + default.len() + value_bytes)?;
        }
        let malformed = |_| format!("the data is not a valid {}", message.full_name());
        while !bytes.is_empty() {
            let (number, wire_type) = encoding::decode_key(bytes).map_err(malformed)?;
            if wire_type == WireType::EndGroup {
                break;
            }
            let start = *bytes;
            encoding::skip_field(wire_type, number, bytes, DecodeContext::default())
                .map_err(malformed)?;
            let mut data = &start[..start.len() - bytes.len()];
            if wire_type == WireType::LengthDelimited {
                encoding::decode_varint(&mut data).map_err(malformed)?;
            }
            let kind = message.get_field(number).map(|field| field.kind());
            let extension = kind.is_none().then(|| message.get_extension(number)).flatten();
            self.charge(extension.as_ref().map_or(0, |extension| extension.full_name().len()))?;
            let kind = kind.or(extension.map(|extension| extension.kind()));
            if let Some(Kind::Message(inner)) = &kind {
                self.measure(inner, &mut data, depth + 1)?;
            } else if matches!(kind, Some(Kind::String | Kind::Bytes)) {
                self.charge(VALUE_BYTES + data.len())?;
            } else {
                let value_bytes = kind.map_or(VALUE_BYTES, |kind| self.value_bytes(&kind));
                self.charge(value_bytes.saturating_mul(data.len().max(1)))?;
            }
        }
        Ok(())
    }

    /// JSON spells out the symbol of an enum's value, which takes one byte in the record.
    fn value_bytes(&mut self, kind: &Kind) -> usize {
        let Some(symbols) = kind.as_enum() else { return VALUE_BYTES };
        let known = self.symbol_bytes.entry(symbols.full_name().to_owned());
        let longest = known.or_insert_with(|| {
            symbols.values().map(|symbol| symbol.name().len()).max().unwrap_or(0)
        });
        VALUE_BYTES + *longest
    }

    fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.decoded_bytes = self.decoded_bytes.saturating_add(bytes);
        if self.decoded_bytes > DECODED_BYTES_MAX {
            return Err("the record has too many values to be shown as JSON".to_owned());
        }
        Ok(())
    }

    fn check_message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), String> {
        check_depth(depth)?;
        let descriptor = message.descriptor();
        if let Some(field) =
            descriptor.fields().find(|field| field.is_required() && !message.has_field(field))
        {
            return Err(format!("the required field {} is missing", field.full_name()));
        }
        if descriptor.full_name() == ANY_MESSAGE {
            let any: Any = message.transcode_to().map_err(|error| error.to_string())?;
            if let Some(packed) = descriptor.parent_pool().get_message_by_name(packed_name(&any)) {
                self.decode(packed, &any.value, depth + 1)?;
            }
        }
        for (_, value) in message.fields() {
            self.check_value(value, depth)?;
        }
        for (_, value) in message.extensions() {
            self.check_value(value, depth)?;
        }
        Ok(())
    }

    fn check_value(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        if let Value::Message(message) = value {
            return self.check_message(message, depth + 1);
        }
        let entries = value.as_map().into_iter().flat_map(|map| map.values());
        for element in value.as_list().into_iter().flatten().chain(entries) {
            self.check_value(element, depth)?;
        }
        Ok(())
    }
}
