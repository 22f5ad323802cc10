//! The seed records of a topic, which are written as JSON, inline or in files.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::record::RecordHeader;
use ring::digest::{SHA256, digest};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::DeclaredTopic;
use super::place::{Error, Place};
use super::subjects::TopicSchema;
use super::yaml::Node;

const KEYS: [&str; 4] = ["key", "value", "headers", "partition"];
const EXPECTED: &str = r#"expected a record such as {"key": "a", "value": {"id": 1}}"#;

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// A record that a topic starts with.
#[derive(Debug, Clone)]
pub struct SeedRecord {
    pub key: Value,
    pub value: Value,
    /// Until the schema is registered, its id in these bytes is 0.
    pub(crate) key_bytes: Option<Bytes>,
    pub(crate) value_bytes: Option<Bytes>,
    pub(crate) headers: Vec<RecordHeader>,
    pub(crate) partition: Option<u16>,
    pub(crate) place: Place,
}

impl SeedRecord {
    /// Recognises the record after a restart, wherever it is in the file and whatever its schema.
    pub(crate) fn fingerprint(&self) -> u64 {
        let headers = self.headers.iter().map(|header| (&*header.key, header.value.as_deref()));
        let content = json!([self.key, self.value, Vec::from_iter(headers), self.partition]);
        let hash = digest(&SHA256, content.to_string().as_bytes());
        u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    pub(super) fn payload_bytes(&self) -> usize {
        let headers = self.headers.iter().flat_map(|one| one.value.iter().chain([&one.key]));
        self.key_bytes.iter().chain(&self.value_bytes).chain(headers).map(Bytes::len).sum()
    }

    fn parse(text: &str, place: Place, topic: &DeclaredTopic) -> Result<SeedRecord, Error> {
        let members: Members = serde_json::from_str(text).map_err(|_| place.error(EXPECTED))?;
        if let Some(unknown) = members.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(place.error(format!("{EXPECTED}, but found the key '{unknown}'")));
        }
        if !members.contains_key("value") {
            return Err(place.error("expected a 'value' in this record, or null for a tombstone"));
        }
        let member = |name: &str| members.get(name).map_or("null", |raw| raw.get());
        let encoded = |name: &str, schema: Option<&TopicSchema>| {
            encode(member(name), schema)
                .map_err(|error| place.error(format!("cannot encode the {name}: {error}")))
        };
        let (key, key_bytes) = encoded("key", topic.key_schema.as_ref())?;
        let (value, value_bytes) = encoded("value", topic.value_schema.as_ref())?;
        let headers = headers(member("headers"))
            .map_err(|_| place.error("expected a map of NAME: VALUE for 'headers'"))?;
        let partition = serde_json::from_str(member("partition"))
            .map_err(|_| place.error("expected the number of a partition for 'partition'"))?;
        Ok(SeedRecord { key, value, key_bytes, value_bytes, headers, partition, place })
    }
}

/// Without a schema, a string becomes its text, and other JSON stays as it was written.
fn encode(text: &str, schema: Option<&TopicSchema>) -> anyhow::Result<(Value, Option<Bytes>)> {
    let value: Value = serde_json::from_str(text)?;
    let bytes = match schema {
        _ if value.is_null() => None,
        Some(TopicSchema { schema, message, .. }) => {
            Some(schema.encode_text(0, message.as_deref(), text)?)
        }
        None => Some(value.as_str().unwrap_or(text).into()),
    };
    Ok((value, bytes.map(Bytes::from)))
}

fn headers(text: &str) -> anyhow::Result<Vec<RecordHeader>> {
    let members: Option<Members> = serde_json::from_str(text)?;
    let header = |(key, value): (String, &RawValue)| {
        Ok(RecordHeader { key: key.into(), value: encode(value.get(), None)?.1 })
    };
    members.into_iter().flatten().map(header).collect()
}

/// Reads a list of records and files of records, or the name of one such file.
pub(super) fn read(list: &Node, topic: &DeclaredTopic) -> Result<Vec<SeedRecord>, Error> {
    if list.is_scalar() {
        return read_file(list, topic);
    }
    let mut records = Vec::new();
    for item in list.items() {
        if let Some(name) = item.get("file") {
            item.check_keys(&["file"])?;
            records.extend(read_file(name, topic)?);
        } else {
            records.push(SeedRecord::parse(&item.json(), item.place.clone(), topic)?);
        }
    }
    Ok(records)
}

/// Reads a JSON array of records, or records that follow each other, as in JSON Lines.
fn read_file(name: &Node, topic: &DeclaredTopic) -> Result<Vec<SeedRecord>, Error> {
    let (start, text) = name.place.read(name.text("a file name")?)?;
    let items: Result<Vec<&RawValue>, _> = match text.trim_start().starts_with('[') {
        true => serde_json::from_str(&text),
        false => serde_json::Deserializer::from_str(&text).into_iter().collect(),
    };
    let items = items.map_err(|error| {
        start.at_line(error.line()).error(format!("this is not valid JSON: {error}"))
    })?;
    let (mut records, mut line, mut counted) = (Vec::new(), 1, 0);
    for item in items {
        // Each item is a slice of the text.
        let position = item.get().as_ptr().addr() - text.as_ptr().addr();
        line += text[counted..position].matches('\n').count();
        counted = position;
        records.push(SeedRecord::parse(item.get(), start.at_line(line), topic)?);
    }
    Ok(records)
}
