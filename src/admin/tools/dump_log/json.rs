//! JSON objects whose fields keep the order they are added in, as Kafka's tools print them, and
//! records of internal topics as such objects.

use std::fmt;

use protocol::ids::TopicId;
use protocol::inspect::{Inspect, Value};
use serde::Serialize;

/// A JSON object.
pub(super) struct Object(String);

impl Object {
    /// An empty object.
    pub(super) fn new() -> Object {
        Object(String::new())
    }

    /// Adds a field.
    pub(super) fn field(self, name: &str, value: impl Serialize) -> Object {
        let value = serde_json::to_string(&value).expect("plain values can be written as JSON");
        self.json(name, value)
    }

    /// Adds a field if `condition` holds, for example if the version has it.
    pub(super) fn field_if(self, condition: bool, name: &str, value: impl Serialize) -> Object {
        if condition { self.field(name, value) } else { self }
    }

    /// Adds a field that is JSON itself.
    pub(super) fn json(mut self, name: &str, value: impl fmt::Display) -> Object {
        if !self.0.is_empty() {
            self.0.push(',');
        }
        self.0.push_str(&format!("\"{name}\":{value}"));
        self
    }
}

impl fmt::Display for Object {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{{{}}}", self.0)
    }
}

/// A JSON array.
pub(super) fn array(items: impl Iterator<Item = impl fmt::Display>) -> String {
    let items: Vec<String> = items.map(|item| item.to_string()).collect();
    format!("[{}]", items.join(","))
}

/// A record's type, key and value.
pub(super) type DecodedRecord = (i16, Object, Option<Object>);

/// Kafka's JSON lacks a tagged field that has its default, and the fields that only we have.
fn is_left_out(record_type: i16, name: &str, json: &str) -> bool {
    match (record_type, name) {
        (3, "metadata_hash") | (_, "assignment_timestamp") => json == "0",
        (_, "assignment_epochs" | "last_assignment_configs") => json == "[]",
        (_, "delivery_complete_count" | "last_mirrored_offset") => json == "-1",
        (0, "truncation" | "origin") => true,
        (17, _) => name.ends_with("topology_epoch") && json == "-1",
        _ => false,
    }
}

/// A key, a value or a part of one, with the names and the order of its schema's fields.
pub(super) fn object(record_type: i16, message: &dyn Inspect) -> Object {
    let mut object = Object::new();
    let Value::Struct(fields) = message.inspect() else { return object };
    for (name, field) in fields {
        let json = json(record_type, field);
        if !is_left_out(record_type, name, &json) {
            let mut words = name.split('_');
            let first = words.next().unwrap_or_default().to_owned();
            let name =
                words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..]);
            object = object.json(&name, json);
        }
    }
    object
}

fn json(record_type: i16, field: &dyn Inspect) -> String {
    match field.inspect() {
        Value::Null | Value::Bytes => "null".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Id(id) => format!("\"{}\"", TopicId(id)),
        Value::Text(text) => serde_json::Value::from(text).to_string(),
        Value::List(len, entry) => array((0..len).map(|index| json(record_type, entry(index)))),
        Value::Struct(_) => object(record_type, field).to_string(),
    }
}
