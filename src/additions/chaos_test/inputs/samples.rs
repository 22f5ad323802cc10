//! The records that the input is made from.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use client::admin::topics::TopicDescription;
use client::producer::partitioner::partition_of_key;
use embedded::cluster::Cluster;
use embedded::file::DeclaredTopic;
use serde_json::{Map, Value};

use super::times;
use crate::encoding::SchemaEncoder;
use crate::ids::{self, ID_PLACEHOLDER, Number, UUID_PLACEHOLDER};
use crate::plan::{InputTopic, TestPlan};

const DEFAULT_VALUE: &str = r#"{"id":"{id}"}"#;

/// The pattern for some of the input records.
#[derive(Debug, Default)]
pub struct InputSample {
    pub topic: String,
    key: Option<String>,
    value: String,
    /// Names the sample in errors.
    origin: String,
    /// How many partitions its topic has at first.
    pub partitions: i32,
    key_schema: Option<SchemaEncoder>,
    value_schema: Option<SchemaEncoder>,
}

impl InputSample {
    /// Reads the samples of all input topics, or those of the requests, which have no topic.
    pub fn read_all(plan: &TestPlan) -> Result<Vec<InputSample>> {
        if plan.requests.is_some() {
            let lines = read_lines(plan, plan.samples.as_deref(), "--samples ")?;
            return Ok(lines
                .into_iter()
                .map(|(value, origin)| InputSample { value, origin, ..InputSample::default() })
                .collect());
        }
        let mut samples = Vec::new();
        for InputTopic { topic, samples: path } in &plan.inputs {
            for (line, origin) in read_lines(plan, path.as_deref(), &format!("--input {topic}="))?
            {
                let split = line.split_once('\t').map(|(key, value)| (Some(key), value));
                let (key, value) = split.unwrap_or((None, &line));
                let topic = topic.clone();
                let key = key.map(str::to_owned);
                let value = value.to_owned();
                samples.push(InputSample { topic, key, value, origin, ..InputSample::default() });
            }
        }
        if plan.has_same_ids {
            // A join matches the records of one key, so no key may be used twice.
            let has_uuids = samples.iter().any(|sample| sample.has(UUID_PLACEHOLDER))
                && !samples.iter().any(|sample| sample.has(ID_PLACEHOLDER));
            let unique = if has_uuids { UUID_PLACEHOLDER } else { ID_PLACEHOLDER };
            for sample in &mut samples {
                sample.key.get_or_insert_with(|| unique.to_owned());
            }
        }
        Ok(samples)
    }

    #[cfg(test)]
    pub fn of_value(value: &str, value_schema: Option<SchemaEncoder>) -> InputSample {
        InputSample { value: value.to_owned(), value_schema, ..InputSample::default() }
    }

    pub fn has_value_schema(&self) -> bool {
        self.value_schema.is_some()
    }

    pub fn has_key_schema(&self) -> bool {
        self.key_schema.is_some()
    }

    /// Whether the user has said anything about its keys.
    pub fn has_own_keys(&self) -> bool {
        self.key.is_some() || self.has_key_schema()
    }

    /// Whether its value is nothing but the id.
    pub fn is_bare(&self) -> bool {
        [ID_PLACEHOLDER, UUID_PLACEHOLDER].contains(&self.value.trim())
    }

    fn has(&self, placeholder: &str) -> bool {
        self.key.iter().chain([&self.value]).any(|text| text.contains(placeholder))
    }

    /// Takes its topic's partitions and schemas from the cluster, and checks that it fits them.
    pub fn bind(
        &mut self,
        cluster: &Cluster,
        (created, declared): (&[TopicDescription], &[DeclaredTopic]),
        id: &str,
    ) -> Result<()> {
        let topic = created.iter().find(|topic| topic.name == self.topic);
        let count = topic.and_then(|topic| topic.partitions.len().try_into().ok());
        self.partitions = count.with_context(|| format!("{} was not created", self.topic))?;
        if let Some(topic) = declared.iter().find(|input| input.topic.name == self.topic) {
            let encoder = |schema| SchemaEncoder::new(cluster, schema);
            self.key_schema = topic.key_schema.as_ref().map(encoder).transpose()?;
            self.value_schema = topic.value_schema.as_ref().map(encoder).transpose()?;
        }
        if let Err(error) = self.encoded_value(id) {
            ensure!(
                self.encoded_value("1").is_err(),
                "{error:#}. An id has 16 digits: put {{id}} into a string, a long or the key"
            );
            let as_uuid = ids::fill(&self.value.replace(ID_PLACEHOLDER, UUID_PLACEHOLDER), id);
            ensure!(self.encode_value(&as_uuid).is_err(), "{error:#}. Write {{uuid}} for {{id}}");
            return Err(error);
        }
        self.encode_key(&self.key(id).unwrap_or_else(|| generated_key(0))).map(drop)
    }

    pub fn encode_key(&self, key: &str) -> Result<Vec<u8>> {
        let Some(schema) = &self.key_schema else { return Ok(key.into()) };
        let InputSample { origin, topic, .. } = self;
        schema.encode(key).map_err(|error| match self.key {
            Some(_) => anyhow!("{origin} does not fit the key_schema of {topic}: {error}"),
            None => anyhow!(
                "{origin} has no key, and the key_schema of {topic} does not take \"{key}\": \
                 begin each sample with a key and a tab"
            ),
        })
    }

    pub fn encoded_value(&self, id: &str) -> Result<Vec<u8>> {
        self.encode_value(&self.value(id))
    }

    pub fn encode_value(&self, value: &str) -> Result<Vec<u8>> {
        let Some(schema) = &self.value_schema else { return Ok(value.into()) };
        let InputSample { origin, topic, .. } = self;
        let encoded = schema.encode(value);
        encoded.with_context(|| format!("{origin} does not fit the value_schema of {topic}"))
    }

    /// As Kafka's Java client chooses it. A key stays in its partition when the topic grows.
    pub fn partition_of(&self, key: &str) -> i32 {
        // A key that cannot be encoded is reported when its record is written.
        let bytes = self.encode_key(key).unwrap_or_else(|_| key.into());
        let count = usize::try_from(self.partitions).unwrap_or(1);
        partition_of_key(&bytes, count).try_into().unwrap_or_default()
    }

    /// A key that fits its topic, but that no valid record has.
    pub fn unused_key(&self, number: Number) -> Option<String> {
        // No id of a run begins with 1.
        let own = self.key(&format!("1{number:015}")).filter(|_| self.fixed_key().is_none());
        [format!("unused-{number}")]
            .into_iter()
            .chain(own)
            .find(|key| self.encode_key(key).is_ok())
    }

    /// Its key, if that is the same for all its records.
    pub fn fixed_key(&self) -> Option<&str> {
        self.key.as_deref().filter(|key| !ids::has_placeholder(key))
    }

    pub fn key(&self, id: &str) -> Option<String> {
        self.key.as_ref().map(|key| ids::fill(key, id))
    }

    pub fn value(&self, id: &str) -> String {
        ids::fill(&self.value, id)
    }

    /// Its value with earlier times. `None` if it has no time.
    pub fn older_value(&self, id: &str, age: Duration) -> Option<String> {
        times::older(&self.value, age).map(|value| ids::fill(&value, id))
    }

    /// Whether its encoded value is a JSON object with fields.
    pub fn is_json_object(&self, id: &str) -> bool {
        let value = self.encoded_value(id).unwrap_or_default();
        let fields = serde_json::from_slice::<Map<String, Value>>(&value);
        value.starts_with(b"{") && fields.is_ok_and(|fields| !fields.is_empty())
    }
}

/// The lines of the file that an `option` names, each with its name for errors.
fn read_lines(plan: &TestPlan, path: Option<&str>, option: &str) -> Result<Vec<(String, String)>> {
    let Some(path) = path else {
        let origin = format!("without {option}FILE, the sample {DEFAULT_VALUE}");
        return Ok(vec![(DEFAULT_VALUE.to_owned(), origin)]);
    };
    let lines = lines_of(path).with_context(|| format!("{option}{path}"))?;
    ensure!(!lines.is_empty(), "{path} has no records: write one on each line");

    let sample = |(number, line): (usize, String)| {
        ensure!(
            ids::has_placeholder(&line) || plan.verify.is_some() || plan.has_id_outside_samples(),
            "line {number} of {path} has no {{id}}: each line is one record, and needs {{id}} \
             or {{uuid}} in a field that reaches the result"
        );
        Ok((line, format!("line {number} of {path}")))
    };
    lines.into_iter().map(sample).collect()
}

/// The lines of a file that are not blank, with their numbers.
fn lines_of(path: &str) -> Result<Vec<(usize, String)>> {
    let text = config::decode_text(&std::fs::read(path)?)?;
    let lines = config::numbered_lines(&text).filter(|(_, line)| !line.trim().is_empty());
    Ok(lines.map(|(number, line)| (number, line.to_owned())).collect())
}

/// One of the keys for the samples that have none.
pub fn generated_key(index: usize) -> String {
    format!("key-{index}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_have_no_byte_order_mark_and_no_line_ends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}{\"a\":1}\r\n\r\n{\"a\":2}\r\n").unwrap();

        let lines = lines_of(file.path().to_str().unwrap()).unwrap();

        assert_eq!(lines, [(1, r#"{"a":1}"#.to_owned()), (3, r#"{"a":2}"#.to_owned())]);
    }
}
