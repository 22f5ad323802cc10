//! The records of `_schemas`, in the JSON format of Confluent's registry and Karapace.
//!
//! Compaction compares the bytes of keys, so their fields are written in Confluent's order.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use schemas::Guid;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::error::{Error, STORE_FAILED};
use crate::guid::guid;
use crate::state::Version;

/// The fields of a schema that only clients interpret. Confluent calls them its data contract.
pub(crate) const CONTRACT_FIELDS: [&str; 2] = ["metadata", "ruleSet"];

pub(crate) type Object = Map<String, Value>;

/// One record of `_schemas`.
#[derive(Clone, Debug)]
pub struct Record {
    pub key: Vec<u8>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}

/// A schema's use of another schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// An Avro type's full name, a Protobuf import, or the URL in a JSON `$ref`.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// The change that a record makes. A subject of `None` stands for the whole registry.
pub(crate) enum RegistryChange {
    PutVersion(Version),
    RemoveVersion { subject: String, version: i32 },
    SoftDeleteSubject { subject: String, up_to_version: i32 },
    RemoveSoftDeleted { subject: Option<String> },
    SetConfig { subject: Option<String>, config: Option<Object> },
    SetMode { subject: Option<String>, mode: Option<String> },
    Nothing,
}

impl Record {
    pub(crate) fn schema(version: &Version) -> Record {
        let mut value = version.to_json();
        value.as_object_mut().and_then(|fields| fields.remove("guid"));
        value["deleted"] = version.is_deleted.into();
        // An archived schema has other references than those from which its guid was computed.
        if version.guid != guid(&version.text, &version.references, &version.contract) {
            value["md5"] = BASE64_STANDARD.encode(version.guid).into();
        }
        if version.is_purged {
            value["purged"] = true.into();
        }
        Record { value: Some(value.to_string().into()), ..Record::tombstone(version) }
    }

    pub(crate) fn tombstone(version: &Version) -> Record {
        let subject = json!(version.subject);
        let version = version.version;
        let key =
            format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#);
        Record { key: key.into(), value: None }
    }

    pub(crate) fn delete_subject(subject: &str, up_to_version: i32) -> Record {
        let value = json!({"version": up_to_version});
        Record::of_subject("DELETE_SUBJECT", Some(subject), Some(value))
    }

    pub(crate) fn config(subject: Option<&str>, config: Option<Object>) -> Record {
        Record::of_subject("CONFIG", subject, config.map(Value::Object))
    }

    pub(crate) fn mode(subject: Option<&str>, mode: Option<&str>) -> Record {
        Record::of_subject("MODE", subject, mode.map(|mode| json!({"mode": mode})))
    }

    fn of_subject(keytype: &str, subject: Option<&str>, mut value: Option<Value>) -> Record {
        if let (Some(subject), Some(value)) = (subject, &mut value) {
            value["subject"] = subject.into();
        }
        let subject =
            subject.map_or(String::new(), |name| format!(r#""subject":{},"#, json!(name)));
        let key = format!(r#"{{"keytype":"{keytype}",{subject}"magic":0}}"#);
        Record { key: key.into(), value: value.map(|value| value.to_string().into()) }
    }
}

impl RegistryChange {
    pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<RegistryChange, Error> {
        let key = parse_object(key)?;
        let keytype = string(&key, "keytype")?;
        // Contexts follow from the names of subjects.
        if matches!(keytype.as_str(), "NOOP" | "CONTEXT") {
            return Ok(RegistryChange::Nothing);
        }
        let subject = string(&key, "subject").ok();
        // Karapace also reads an empty value as a tombstone.
        let value = value.filter(|bytes| !matches!(*bytes, b"" | b"null"));
        Ok(match (keytype.as_str(), value.map(parse_object).transpose()?) {
            ("SCHEMA", Some(value)) => RegistryChange::PutVersion(decode_version(&value)?),
            ("SCHEMA", None) => RegistryChange::RemoveVersion {
                subject: string(&key, "subject")?,
                version: number(&key, "version")?,
            },
            ("DELETE_SUBJECT", Some(value)) => RegistryChange::SoftDeleteSubject {
                subject: string(&key, "subject")?,
                up_to_version: number(&value, "version")?,
            },
            ("DELETE_SUBJECT" | "CLEAR_SUBJECT", None) => RegistryChange::Nothing,
            ("CLEAR_SUBJECT", Some(_)) => RegistryChange::RemoveSoftDeleted { subject },
            ("CONFIG", value) => {
                RegistryChange::SetConfig { subject, config: value.map(decode_config) }
            }
            ("MODE", value) => {
                let mode = value.map(|value| string(&value, "mode")).transpose()?;
                RegistryChange::SetMode { subject, mode }
            }
            _ => return Err(unreadable(&format!("its key type {keytype} is unknown"))),
        })
    }
}

fn decode_version(value: &Object) -> Result<Version, Error> {
    let format = value.get("schemaType").and_then(Value::as_str).unwrap_or("AVRO");
    let text = string(value, "schema")?;
    let contract = contract(value);
    let references = references(value).map_err(|error| unreadable(&error.to_string()))?;
    // Confluent's registry stores the hash if it has encrypted a part of the metadata.
    let hash = value.get("md5").and_then(|hash| BASE64_STANDARD.decode(hash.as_str()?).ok());
    let stored_guid = hash.and_then(|hash| Guid::from_slice(&hash).ok());
    Ok(Version {
        subject: string(value, "subject")?,
        version: number(value, "version")?,
        id: number(value, "id")?,
        format: format.parse().map_err(|_| unreadable(&format!("{format} is no schema type")))?,
        guid: stored_guid.unwrap_or_else(|| guid(&text, &references, &contract)),
        text: text.into(),
        references,
        contract,
        is_deleted: value.get("deleted") == Some(&Value::Bool(true)),
        is_purged: value.get("purged") == Some(&Value::Bool(true)),
    })
}

fn decode_config(mut value: Object) -> Object {
    value.retain(|name, field| {
        !field.is_null() && !matches!(name.as_str(), "subject" | "offset" | "ts")
    });
    value
}

/// The references of a schema in a record or a request.
pub(crate) fn references(schema: &Object) -> Result<Vec<Reference>, serde_json::Error> {
    let references = schema.get("references").filter(|references| !references.is_null());
    references.map_or(Ok(Vec::new()), Vec::deserialize)
}

/// The metadata and the rules of a schema in a record or a request.
pub(crate) fn contract(schema: &Object) -> Object {
    let fields = CONTRACT_FIELDS.iter().filter_map(|name| schema.get_key_value(*name));
    let fields = fields.filter(|(_, field)| !field.is_null());
    fields.map(|(name, field)| (name.clone(), field.clone())).collect()
}

/// Whether a field says anything. Clients send unused fields as null, false or empty.
pub(crate) fn is_set(field: &Value) -> bool {
    match field {
        Value::Null => false,
        Value::Bool(is_true) => *is_true,
        Value::Number(_) => true,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

fn parse_object(bytes: &[u8]) -> Result<Object, Error> {
    serde_json::from_slice(bytes).map_err(|error| unreadable(&error.to_string()))
}

fn string(object: &Object, name: &str) -> Result<String, Error> {
    let text = object.get(name).and_then(Value::as_str).map(str::to_owned);
    text.ok_or_else(|| unreadable(&format!("'{name}' is not a string")))
}

fn number(object: &Object, name: &str) -> Result<i32, Error> {
    let number = object.get(name).and_then(|field| i32::try_from(field.as_i64()?).ok());
    number.ok_or_else(|| unreadable(&format!("'{name}' is not a 32-bit integer")))
}

fn unreadable(reason: &str) -> Error {
    Error::new(STORE_FAILED, format!("The record cannot be read: {reason}."))
}
