//! `/api/schemas` and `/api/schema`: the subjects in the registry of a development cluster.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chaos_api::{Error, ErrorKind};
use registry::{Registry, Version};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::query::{Filter, OfTopic, Paging, Parameters};
use crate::{Console, Reply};

pub const NO_REGISTRY: &str =
    "the console has no schema registry: 'heliograph dev --schema-registry' starts one";

/// Short enough that a list of records is still in time without its schemas.
const REGISTRY_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Serialize, ToSchema)]
pub struct SubjectList {
    total: usize,
    /// The latest version of each.
    subjects: Vec<SubjectVersion>,
}

#[derive(Serialize, ToSchema)]
struct SubjectVersion {
    subject: String,
    version: i32,
    id: i32,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    format: &'static str,
    /// The existing topic that the subject is named after.
    topic: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct VersionQuery {
    subject: String,
    /// By default the latest.
    version: Option<i32>,
}

#[derive(Serialize, ToSchema)]
pub struct SubjectDetails {
    schema: SubjectVersion,
    text: String,
    references: Vec<SchemaReference>,
    /// All that are not deleted, oldest first.
    versions: Vec<i32>,
}

#[derive(Serialize, ToSchema)]
struct SchemaReference {
    name: String,
    subject: String,
    version: i32,
}

/// Lists the subjects of the schema registry by name.
#[utoipa::path(get, path = "/api/schemas", operation_id = "schemas",
    params(OfTopic, Filter, Paging),
    responses(
        (status = 200, description = "A page of subjects", body = SubjectList),
        (status = "default", description = "Why it failed", body = Error),
    )
)]
pub async fn list(
    console: State<Console>,
    Parameters(OfTopic { topic }): Parameters<OfTopic>,
    Parameters(filter): Parameters<Filter>,
    Parameters(paging): Parameters<Paging>,
) -> Reply<SubjectList> {
    let latest = move |state: &registry::RegistryState| {
        let mut subjects = state.subjects();
        let matches = filter.matcher();
        subjects.retain(|subject| {
            matches(subject) && (topic.is_none() || topic_of(subject) == topic.as_deref())
        });
        let (total, page) = paging.page(subjects)?;
        let versions = page.iter().filter_map(|subject| state.versions(subject).pop());
        Ok::<_, Error>((total, versions.collect::<Vec<_>>()))
    };
    let (total, page) = read(require(&console)?, latest).await??;
    let subjects = page.iter().map(|version| SubjectVersion::new(&console, version)).collect();
    Ok(Json(SubjectList { total, subjects }))
}

/// Returns one version of a subject.
#[utoipa::path(get, path = "/api/schema", operation_id = "schema", params(VersionQuery), responses(
    (status = 200, description = "The schema", body = SubjectDetails),
    (status = "default", description = "Why it failed", body = Error),
))]
pub async fn describe(
    console: State<Console>,
    Parameters(VersionQuery { subject, version }): Parameters<VersionQuery>,
) -> Reply<SubjectDetails> {
    let unknown = ErrorKind::NoMatch.because(match version {
        Some(version) => format!("there is no version {version} of the subject '{subject}'"),
        None => format!("there is no subject '{subject}'"),
    });
    let all = read(require(&console)?, move |state| state.versions(&subject)).await?;
    let is_wanted = |stored: &&Version| version.is_none_or(|wanted| wanted == stored.version);
    let found = all.iter().rfind(is_wanted).ok_or(unknown)?;
    let references = found.references.iter().map(|reference| SchemaReference {
        name: reference.name.clone(),
        subject: reference.subject.clone(),
        version: reference.version,
    });
    Ok(Json(SubjectDetails {
        schema: SubjectVersion::new(&console, found),
        text: found.text.to_string(),
        references: references.collect(),
        versions: all.iter().map(|stored| stored.version).collect(),
    }))
}

/// Queries the state of the registry, and fails only if the registry is unavailable.
pub async fn read<T: Send + 'static>(
    registry: &Registry,
    query: impl FnOnce(&registry::RegistryState) -> T + Send + 'static,
) -> Result<T, Error> {
    let reading = Box::pin(registry.read(move |state| Ok(query(state))));
    match tokio::time::timeout(REGISTRY_TIMEOUT, reading).await {
        Ok(result) => result.map_err(|error| ErrorKind::Failed.because(error.message)),
        Err(_) => Err(ErrorKind::TimedOut.because(
            "the schema registry does not respond. Look for active faults in the Actors view.",
        )),
    }
}

fn require(console: &Console) -> Result<&Registry, Error> {
    console.registry().ok_or_else(|| ErrorKind::NoMatch.because(NO_REGISTRY))
}

/// Serializers name a subject `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`.
pub fn topic_of(subject: &str) -> Option<&str> {
    subject.rsplit_once('-').map(|(topic, _)| topic)
}

impl SubjectVersion {
    fn new(console: &Console, version: &Version) -> SubjectVersion {
        let image = console.chaos.newest_image().unwrap_or_default();
        let topic = topic_of(&version.subject).and_then(|name| image.topics.by_name(name));
        SubjectVersion {
            subject: version.subject.clone(),
            version: version.version,
            id: version.id,
            format: version.format.name(),
            topic: topic.map(|topic| topic.name.to_string()),
        }
    }
}
