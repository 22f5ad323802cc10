//! Encodes the input with its topics' schemas, and decodes results by their schema ids.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use anyhow::{Context, Result};
use embedded::cluster::Cluster;
use embedded::file::TopicSchema;
use protocol::record::Record;
use schemas::Error::InvalidRecord;
use schemas::{Guid, GuidHeader, Schema, schema_id};
use serde_json::Value;

/// The schema of a topic's keys or values.
#[derive(Debug)]
pub struct SchemaEncoder {
    id: i32,
    schema: Arc<Schema>,
    message: Option<String>,
}

impl SchemaEncoder {
    /// Looks up what the cluster has registered for a declared schema.
    pub fn new(cluster: &Cluster, declared: &TopicSchema) -> Result<SchemaEncoder> {
        let registry = cluster.registry().context("the schema registry does not run")?;
        let subject = declared.subject.clone();
        let latest = registry.read(move |state| {
            let id = state.versions(&subject).last().map(|version| version.id);
            id.map(|id| Ok((id, state.schema(id)?))).transpose()
        });
        let latest = cluster.block_on(async || latest.await)?;
        let (id, schema) =
            latest.with_context(|| format!("{} has no schema", declared.subject))?;
        Ok(SchemaEncoder { id, schema, message: declared.message.clone() })
    }

    #[cfg(test)]
    pub fn of_schema(schema: Schema) -> SchemaEncoder {
        SchemaEncoder { id: 1, schema: Arc::new(schema), message: None }
    }

    /// Encodes JSON. If the schema is that of a string, the text needs no quotes.
    pub fn encode(&self, text: &str) -> Result<Vec<u8>> {
        let encode = |json: &str| self.schema.encode_text(self.id, self.message.as_deref(), json);
        let encoded = encode(text).map_err(anyhow::Error::from);
        // A schema without a type would accept a faulty object as a string.
        if text.trim_start().starts_with(['{', '[']) {
            return encoded;
        }
        encoded.or_else(|error| encode(&Value::from(text).to_string()).map_err(|_| error))
    }
}

/// The schemas that some records name. An id has none if the registry does not know it: a plain
/// number can also begin with the bytes of an id.
#[derive(Debug, Default)]
pub struct SchemaDecoder {
    schemas: BTreeMap<i32, Option<Arc<Schema>>>,
    ids: BTreeMap<Guid, i32>,
}

impl SchemaDecoder {
    /// If a header names a known schema by its guid, puts that schema's id before the key or the
    /// value, as in the usual format. It can fail during a fault.
    pub async fn resolve_guids(&mut self, cluster: &Cluster, record: &mut Record) -> Result<()> {
        let Some(registry) = cluster.registry() else { return Ok(()) };
        let parts = [(GuidHeader::KEY, &mut record.key), (GuidHeader::VALUE, &mut record.value)];
        for (name, part) in parts {
            let header = record.headers.iter().rfind(|header| header.key == name);
            let header = header.and_then(|header| GuidHeader::parse(header.value.as_ref()?));
            let Some((header @ GuidHeader { guid, .. }, data)) = header.zip(part.as_mut()) else {
                continue;
            };
            if !self.ids.contains_key(&guid) {
                let id = registry.read(move |state| Ok(state.id_of_guid(guid))).await?;
                self.ids.extend(id.map(|id| (guid, id)));
            }
            if let Some(id) = self.ids.get(&guid) {
                *data = header.with_id(*id, data).into();
            }
        }
        Ok(())
    }

    /// Looks up the schemas of these records' keys and values. It can fail during a fault.
    pub async fn learn(&mut self, cluster: &Cluster, records: &[Record]) -> Result<()> {
        let Some(registry) = cluster.registry() else { return Ok(()) };
        // An unknown id may have been registered since.
        self.schemas.retain(|_, schema| schema.is_some());
        let parts = records.iter().flat_map(|record| record.key.iter().chain(&record.value));
        for id in parts.filter_map(|part| schema_id(part)) {
            if let Entry::Vacant(entry) = self.schemas.entry(id) {
                entry.insert(registry.read(move |state| Ok(state.schema(id).ok())).await?);
            }
        }
        Ok(())
    }

    /// A key or a value as JSON.
    pub fn decode(&self, part: &[u8]) -> Result<String, schemas::Error> {
        let id = schema_id(part).ok_or_else(|| {
            InvalidRecord("it does not begin with the id of a schema".to_owned())
        })?;
        let schema = self.schemas.get(&id).and_then(Option::as_ref);
        let schema =
            schema.ok_or_else(|| InvalidRecord(format!("the registry has no schema {id}")))?;
        Ok(schema.decode(part)?.to_string())
    }
}
