//! Computes a schema's guid as Confluent's registry does. Its topic does not store guids, but
//! mirrored records name them.

use schemas::Guid;
use serde_json::Value;

use crate::record::{Object, Reference};

/// The fields that enter the guid, in their order.
const METADATA_FIELDS: [&str; 3] = ["tags", "properties", "sensitive"];
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
const RULE_FIELDS: [&str; 11] = [
    "name",
    "doc",
    "kind",
    "mode",
    "type",
    "tags",
    "params",
    "expr",
    "onSuccess",
    "onFailure",
    "disabled",
];

/// The MD5 hash of everything that makes up a schema.
pub(crate) fn guid(text: &str, references: &[Reference], contract: &Object) -> Guid {
    let mut bytes = text.as_bytes().to_vec();
    for Reference { name, subject, version } in references {
        bytes.extend([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
    }
    if let Some(metadata) = contract.get("metadata") {
        bytes.push(1);
        for name in &METADATA_FIELDS {
            append(&mut bytes, &metadata[name]);
        }
    }
    if let Some(rules) = contract.get("ruleSet") {
        bytes.push(1);
        for rule in RULE_LISTS.iter().filter_map(|name| rules[name].as_array()).flatten() {
            for name in &RULE_FIELDS {
                append(&mut bytes, &rule[name]);
            }
        }
        append(&mut bytes, &rules["enableOnlyAt"]);
    }
    Guid::from_bytes(md5::compute(bytes).0)
}

fn append(bytes: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null | Value::Bool(false) => {}
        Value::Bool(true) => bytes.push(1),
        Value::Number(number) => bytes.extend(number.to_string().as_bytes()),
        Value::String(text) => bytes.extend(text.as_bytes()),
        Value::Array(items) => {
            for item in items {
                append(bytes, item);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                bytes.extend(name.as_bytes());
                append(bytes, field);
            }
        }
    }
}
