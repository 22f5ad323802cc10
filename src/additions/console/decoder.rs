//! Turns keys and values that name a schema into JSON. It blocks, so it runs on the threads that
//! decode batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use chaos_api::{Error, ErrorKind};
use net::task;
use parking_lot::Mutex;
use protocol::record::Record;
use registry::{Registry, RegistryState};
use schemas::{Format, Guid, GuidHeader, Schema, may_declare_message};
use serde::Serialize;
use tokio::runtime::Handle;
use utoipa::ToSchema;

use crate::{Console, subjects};

/// An error may quote the record.
const FAILURE_BYTES_MAX: usize = 500;

/// Decodes the records of one response, and looks each schema up once.
pub struct PayloadDecoder {
    registry: Option<Registry>,
    schemas: Mutex<BTreeMap<i32, Result<Arc<Schema>, String>>>,
    /// The id for each guid, if the registry has one.
    ids: Mutex<BTreeMap<Guid, Option<i32>>>,
    /// By the name of a Protobuf message.
    payload_schemas: Mutex<BTreeMap<String, Option<Arc<Schema>>>>,
    /// Once the registry has failed to respond, no further lookup waits for it.
    outage: OnceLock<Error>,
}

/// The schema that the first bytes of a key or value name.
#[derive(Serialize, ToSchema)]
pub struct SchemaUse {
    id: i32,
    /// `AVRO`, `PROTOBUF` or `JSON`; null if the schema is unknown.
    format: Option<&'static str>,
    /// Why the bytes are not decoded.
    failure: Option<String>,
}

/// A key or value that begins with a schema's id.
pub struct DecodedPayload {
    pub schema: SchemaUse,
    /// It stays text, because JavaScript would round 64-bit numbers.
    pub json: Option<String>,
}

impl PayloadDecoder {
    pub fn new(console: &Console) -> PayloadDecoder {
        let registry = console.registry().cloned();
        PayloadDecoder {
            registry,
            schemas: Mutex::default(),
            ids: Mutex::default(),
            payload_schemas: Mutex::default(),
            outage: OnceLock::new(),
        }
    }

    /// Why the registry could not be used, if it was needed.
    pub fn outage(&self) -> Option<&Error> {
        self.outage.get()
    }

    /// Decodes a key or a value whose schema may be named by the record's header `header_name`.
    pub fn decode_part(
        &self,
        record: &Record,
        header_name: &[u8],
        bytes: &[u8],
    ) -> Option<DecodedPayload> {
        let header = record.headers.iter().rfind(|header| header.key == header_name);
        let Some(header) = header.and_then(|header| GuidHeader::parse(header.value.as_ref()?))
        else {
            return self.decode(bytes);
        };
        let guid = header.guid;
        let id = *self
            .ids
            .lock()
            .entry(guid)
            .or_insert_with(|| self.read(move |state| state.id_of_guid(guid)).ok()?);
        self.decode(&header.with_id(id?, bytes))
    }

    /// Returns `None` if the bytes name no schema.
    fn decode(&self, bytes: &[u8]) -> Option<DecodedPayload> {
        // A small 64-bit integer begins like a record of schema 0.
        let id = schemas::schema_id(bytes).filter(|id| *id > 0)?;
        let schema = self.schemas.lock().entry(id).or_insert_with(|| self.look_up(id)).clone();
        let format = schema.as_ref().ok().map(|schema| schema.format().name());
        let json = schema.and_then(|schema| {
            let decoded = schema.decode_text(bytes, &mut |message| self.payload_schema(message));
            decoded.map_err(|error| error.to_string())
        });
        let failure = json
            .as_ref()
            .err()
            .map(|why| why[..why.floor_char_boundary(FAILURE_BYTES_MAX)].to_owned());
        Some(DecodedPayload { schema: SchemaUse { id, format, failure }, json: json.ok() })
    }

    fn look_up(&self, id: i32) -> Result<Arc<Schema>, String> {
        self.read(move |state| state.schema(id))?.map_err(|error| error.message)
    }

    /// The schema for what is in a Protobuf `Any`.
    fn payload_schema(&self, message: &str) -> Option<Arc<Schema>> {
        let name = message.to_owned();
        let search = || self.read(move |state| schema_with_message(state, &name)).ok()?;
        self.payload_schemas.lock().entry(message.to_owned()).or_insert_with(search).clone()
    }

    fn read<T: Send + 'static>(
        &self,
        query: impl FnOnce(&RegistryState) -> T + Send + 'static,
    ) -> Result<T, String> {
        let registry = self.registry.clone().ok_or(subjects::NO_REGISTRY)?;
        if let Some(outage) = self.outage() {
            return Err(outage.message.clone());
        }
        // A shutdown cancels a task, whereas a timer that this thread polls would panic.
        let lookup = task::spawn(async move { subjects::read(&registry, query).await });
        let found = Handle::current()
            .block_on(lookup)
            .unwrap_or_else(|_| Err(ErrorKind::Failed.because("the cluster is stopping")));
        found.map_err(|outage| self.outage.get_or_init(|| outage).message.clone())
    }
}

/// The newest schema that declares a Protobuf message, among the subjects' latest versions.
fn schema_with_message(state: &RegistryState, name: &str) -> Option<Arc<Schema>> {
    let latest = state.subjects().into_iter().filter_map(|subject| state.versions(&subject).pop());
    let candidates = latest.filter(|version| {
        version.format == Format::Protobuf && may_declare_message(&version.text, name)
    });
    let ids = candidates.map(|version| version.id).collect::<BTreeSet<_>>().into_iter().rev();
    ids.filter_map(|id| state.schema(id).ok()).find(|schema| schema.has_message(name))
}
