//! Converts a message to Protobuf's JSON mapping. The library would order the fields by number,
//! and refuse the whole message for one `Any` of a type that its file does not import.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};

use super::records::{Inspector, packed_name};
use crate::ANY_MESSAGE;
use crate::document::SchemaDocument;
use crate::numbers::floating_point;

/// Limits the searches of the registry for one record.
const SEARCHES_MAX: usize = 16;

/// Finds a message by its full name in other schemas.
pub(crate) type FindMessage<'a> = &'a mut dyn FnMut(&str) -> Option<MessageDescriptor>;

struct Converter<'a> {
    inspector: Inspector,
    find: FindMessage<'a>,
    found: BTreeMap<String, Option<MessageDescriptor>>,
}

/// Fields have the names and the order that the schema gives them, and are shown even if they are
/// zero or empty.
pub(super) fn convert(
    descriptor: MessageDescriptor,
    bytes: &[u8],
    find: FindMessage<'_>,
) -> Result<SchemaDocument, String> {
    let mut inspector = Inspector::default();
    let message = inspector.decode(descriptor, bytes, 0)?;
    Converter { inspector, find, found: BTreeMap::new() }.message(&message, 0)
}

impl Converter<'_> {
    fn message(
        &mut self,
        message: &DynamicMessage,
        depth: usize,
    ) -> Result<SchemaDocument, String> {
        let descriptor = message.descriptor();
        if descriptor.full_name() == ANY_MESSAGE {
            return self.any(message, depth);
        }
        if has_own_form(&descriptor) {
            let json = serde_json::to_string(message)
                .map_err(|error| format!("the record cannot be shown as JSON: {error}"))?;
            let mut document =
                SchemaDocument::parse_value(&json).map_err(|error| error.to_string())?;
            // The library has the keys of a `Struct` in random order.
            document.sort_keys();
            return Ok(document);
        }
        let declared = descriptor.descriptor_proto().field.iter();
        let mut entries = Vec::new();
        for field in declared.filter_map(|field| descriptor.get_field_by_name(field.name())) {
            if !field.supports_presence() || message.has_field(&field) {
                let value = self.value(&message.get_field(&field), &field.kind(), depth)?;
                entries.push((field.name().to_owned(), value));
            }
        }
        for (extension, value) in message.extensions() {
            let value = self.value(value, &extension.kind(), depth)?;
            entries.push((extension.json_name().to_owned(), value));
        }
        Ok(SchemaDocument::Object(entries))
    }

    fn any(&mut self, message: &DynamicMessage, depth: usize) -> Result<SchemaDocument, String> {
        let any: Any = message.transcode_to().map_err(|error| error.to_string())?;
        let name = packed_name(&any);
        let payload = match message.descriptor().parent_pool().get_message_by_name(name) {
            // The inspector has checked it together with the envelope.
            Some(imported) => DynamicMessage::decode(imported, any.value.as_slice()).ok(),
            // The producer may have used another type of the same name.
            None => self
                .search(name)
                .and_then(|found| self.inspector.decode(found, &any.value, depth + 1).ok()),
        };
        let mut entries = vec![("@type".to_owned(), any.type_url.as_str().into())];
        let Some(payload) = payload else {
            entries.push((
                "@base64".into(),
                SchemaDocument::String(BASE64_STANDARD.encode(any.value)),
            ));
            return Ok(SchemaDocument::Object(entries));
        };
        let content = self.message(&payload, depth + 1)?;
        if has_own_form(&payload.descriptor()) {
            entries.push(("value".to_owned(), content));
        } else if let SchemaDocument::Object(fields) = content {
            entries.extend(fields);
        }
        Ok(SchemaDocument::Object(entries))
    }

    fn search(&mut self, name: &str) -> Option<MessageDescriptor> {
        if self.found.len() < SEARCHES_MAX && !self.found.contains_key(name) {
            let well_known = DescriptorPool::global().get_message_by_name(name);
            self.found.insert(name.to_owned(), well_known.or_else(|| (self.find)(name)));
        }
        self.found.get(name)?.clone()
    }

    fn value(
        &mut self,
        value: &Value,
        kind: &Kind,
        depth: usize,
    ) -> Result<SchemaDocument, String> {
        let scalar: serde_json::Value = match value {
            Value::Message(message) => return self.message(message, depth + 1),
            Value::List(items) => {
                let items = items.iter().map(|item| self.value(item, kind, depth));
                return items.collect::<Result<_, _>>().map(SchemaDocument::Array);
            }
            Value::Map(map) => {
                let entry = kind.as_message().ok_or("a map has no type for its entries")?;
                let kind = entry.map_entry_value_field().kind();
                let mut entries = Vec::new();
                for (key, value) in map.iter().collect::<BTreeMap<_, _>>() {
                    entries.push((key_text(key), self.value(value, &kind, depth)?));
                }
                return Ok(SchemaDocument::Object(entries));
            }
            Value::Bool(value) => (*value).into(),
            Value::I32(number) => (*number).into(),
            Value::U32(number) => (*number).into(),
            Value::I64(number) => number.to_string().into(),
            Value::U64(number) => number.to_string().into(),
            Value::F32(number) => floating_point(number),
            Value::F64(number) => floating_point(number),
            Value::String(text) => text.as_str().into(),
            Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes).into(),
            Value::EnumNumber(number) => match kind
                .as_enum()
                .and_then(|all| all.get_value(*number))
            {
                Some(symbol) if symbol.full_name() == "google.protobuf.NULL_VALUE" => ().into(),
                Some(symbol) => symbol.name().into(),
                None => (*number).into(),
            },
        };
        Ok(SchemaDocument::scalar(scalar))
    }
}

/// The well-known types, such as `Timestamp`, have special forms in JSON.
fn has_own_form(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(value) => value.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
