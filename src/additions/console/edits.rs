//! `/api/edit`: all that the console changes in topics and groups. Only a development cluster
//! accepts it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actors::process::internal_client::{self, Routing};
use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chaos_api::{Command, Error, ErrorKind, NewRecord, Report};
use client::admin::Admin;
use client::admin::fetch::Isolation;
use client::admin::group::commits::{Commits, Committer, GroupCommit};
use client::admin::offsets::{OffsetSpec, topic_names};
use client::text::plural;
use futures_util::future::BoxFuture;
use mirror::offset_ownership::Ruling;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use registry::{Registry, RegistryState};
use schemas::Schema;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::scan::best_broker;
use crate::subjects::topic_of;
use crate::{
    CLIENT_ID, Console, Reply, failed, groups, run_blocking, subjects, take_turn, topics,
};

/// Time limit for one request with its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Edit {
    /// Keys and values are text. If they have a subject, the text is JSON, and is encoded with
    /// the latest version.
    Write {
        topic: String,
        // The audit log omits the content of a field with this name.
        records: Vec<NewRecord>,
        /// Writes the text as it is, even if the topic has schemas.
        #[serde(default)]
        raw: bool,
        /// By default `TOPIC-key`, if that exists.
        key_subject: Option<String>,
        /// By default `TOPIC-value`. A topic that has subjects `TOPIC-RECORD` instead needs it.
        value_subject: Option<String>,
        /// The message of a Protobuf schema: by default the one in the subject's name, or else the
        /// first.
        key_message: Option<String>,
        value_message: Option<String>,
    },
    /// The brokers' defaults apply to what is absent.
    CreateTopic {
        topic: String,
        partitions: Option<i32>,
        replicas: Option<i16>,
        #[serde(default)]
        settings: BTreeMap<String, String>,
    },
    /// Deletes the records of a topic, whether or not they have been consumed.
    EmptyTopic { topic: String },
    /// Moves a group that has no members.
    ResetOffsets {
        group: String,
        /// By default every topic in which the group has offsets.
        topic: Option<String>,
        to: ResetTarget,
    },
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResetTarget {
    Earliest,
    Latest,
    /// The first record at or after this time, or else the end.
    TimeMs(i64),
}

#[derive(Clone, Copy)]
enum RecordPart {
    Key,
    Value,
}

impl fmt::Display for RecordPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        })
    }
}

struct RegisteredSchema {
    id: i32,
    schema: Arc<Schema>,
}

/// The schemas that the registry has for either the keys or the values of a topic.
#[derive(Default)]
struct SchemaLookup {
    latest: Option<RegisteredSchema>,
    /// One of the subjects `TOPIC-RECORD`, if the values have such subjects.
    record_subject: Option<String>,
}

/// Encodes either the keys or the values of a topic.
struct Encoder {
    part: RecordPart,
    schema: Option<RegisteredSchema>,
    message: Option<String>,
    /// One of the subjects `TOPIC-RECORD`, if the values have such subjects.
    record_subject: Option<String>,
}

/// Writes records, creates or empties a topic, or resets a group's offsets. A server refuses it.
#[utoipa::path(post, path = "/api/edit", operation_id = "edit", request_body = Edit, responses(
    (status = 200, description = "What was changed", body = Report),
    (status = "default", description = "Why it failed", body = Error),
))]
pub async fn apply(
    State(console): State<Console>,
    edit: Result<Json<Edit>, JsonRejection>,
) -> Reply<Report> {
    if !console.chaos.has_controls() {
        let why = "only the console of 'heliograph dev' changes topics and groups";
        return Err(ErrorKind::Forbidden.because(why).into());
    }
    // The extractor demands a JSON content type, which no HTML form can send.
    let Json(edit) = edit.map_err(|error| ErrorKind::Invalid.because(error.body_text()))?;
    if let Edit::Write { topic, .. } | Edit::EmptyTopic { topic } = &edit
        && console.is_internal(topic)
    {
        let why = format!("'{topic}' is an internal topic, which the console does not change");
        return Err(ErrorKind::Invalid.because(why).into());
    }
    let _turn = take_turn(&console.shared.changes).await?;
    Ok(Json(carry_out(&console, edit).await?))
}

fn carry_out(console: &Console, edit: Edit) -> BoxFuture<'_, Result<Report, Error>> {
    match edit {
        Edit::Write {
            topic,
            records,
            raw,
            key_subject,
            value_subject,
            key_message,
            value_message,
        } => Box::pin(async move {
            let registry = if raw { None } else { console.registry() };
            let keys =
                Encoder::new(registry, &topic, RecordPart::Key, key_subject, key_message).await?;
            let values =
                Encoder::new(registry, &topic, RecordPart::Value, value_subject, value_message)
                    .await?;
            write_records(console, topic, records, keys, values).await
        }),
        Edit::CreateTopic { topic, partitions, replicas, settings } => {
            Box::pin(create_topic(console, topic, partitions, replicas, settings))
        }
        Edit::EmptyTopic { topic } => console.chaos.empty_topic(topic),
        Edit::ResetOffsets { group, topic, to } => {
            Box::pin(reset_offsets(console, group, topic, to))
        }
    }
}

async fn write_records(
    console: &Console,
    topic: String,
    records: Vec<NewRecord>,
    keys: Encoder,
    values: Encoder,
) -> Result<Report, Error> {
    let records = run_blocking(move || encode(records, &keys, &values)).await??;
    console.chaos.execute(Command::Produce { topic, records, base64: true }).await
}

async fn create_topic(
    console: &Console,
    topic: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    settings: BTreeMap<String, String>,
) -> Result<Report, Error> {
    let creatable = CreatableTopic {
        name: topic.clone(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.unwrap_or(-1),
        configs: settings
            .into_iter()
            .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
            .collect(),
        ..CreatableTopic::default()
    };
    let created = Box::pin(admin(console).create_topic(creatable)).await;
    if let Err(client::Error::Refused { message: Some(message), .. }) = created {
        return Err(failed(message));
    }
    created.map_err(failed)?;
    Ok(vec![format!("topic/{topic}")].into())
}

fn admin(console: &Console) -> Admin {
    let client = internal_client::client(console.chaos.cluster(), CLIENT_ID, Routing::AsAddressed);
    Admin::new(client, REQUEST_TIMEOUT)
}

/// Returns the records in base64.
fn encode(
    mut records: Vec<NewRecord>,
    keys: &Encoder,
    values: &Encoder,
) -> Result<Vec<NewRecord>, Error> {
    for record in &mut records {
        record.key = record.key.as_ref().map(|text| keys.encode(text)).transpose()?;
        record.value = record.value.as_ref().map(|text| values.encode(text)).transpose()?;
        for text in record.headers.values_mut() {
            *text = STANDARD.encode(&text);
        }
    }
    Ok(records)
}

/// Returns the latest version of a subject, or `None` if there is no such subject.
fn latest_schema(state: &RegistryState, subject: &str) -> Result<Option<RegisteredSchema>, Error> {
    let Some(id) = state.versions(subject).last().map(|latest| latest.id) else {
        return Ok(None);
    };
    let schema = state.schema(id).map_err(|error| failed(error.message))?;
    Ok(Some(RegisteredSchema { id, schema }))
}

/// Returns one of the topic's subjects for values, if it has any.
fn any_value_subject(state: &RegistryState, topic: &str) -> Option<String> {
    let mut subjects = state.subjects().into_iter();
    subjects.find(|subject| topic_of(subject) == Some(topic) && !subject.ends_with("-key"))
}

async fn look_up_schemas(
    registry: &Registry,
    topic: String,
    part: RecordPart,
    subject: String,
) -> Result<SchemaLookup, Error> {
    subjects::read(registry, move |state| -> Result<SchemaLookup, Error> {
        let latest = latest_schema(state, &subject)?;
        let record_subject = match part {
            RecordPart::Key => None,
            RecordPart::Value => any_value_subject(state, &topic),
        };
        Ok(SchemaLookup { latest, record_subject })
    })
    .await?
}

impl Encoder {
    async fn new(
        registry: Option<&Registry>,
        topic: &str,
        part: RecordPart,
        chosen_subject: Option<String>,
        message: Option<String>,
    ) -> Result<Encoder, Error> {
        let subject = chosen_subject.clone().unwrap_or_else(|| format!("{topic}-{part}"));
        let SchemaLookup { latest: schema, record_subject } = match registry {
            Some(registry) => {
                look_up_schemas(registry, topic.to_owned(), part, subject.clone()).await?
            }
            None => SchemaLookup::default(),
        };
        if schema.is_none() && chosen_subject.is_some() {
            let why = format!("there is no subject '{subject}', or 'raw' ignores it");
            return Err(ErrorKind::Invalid.because(why));
        }
        if schema.is_none() && message.is_some() {
            let why = format!("the {part} is written without a schema: omit '{part}_message'");
            return Err(ErrorKind::Invalid.because(why));
        }
        let message = message
            .or_else(|| Some(schema.as_ref()?.schema.message_of_subject(&subject)?.to_owned()));
        Ok(Encoder { part, schema, message, record_subject })
    }

    fn encode(&self, text: &str) -> Result<String, Error> {
        if let (None, Some(example)) = (&self.schema, &self.record_subject) {
            let why =
                format!("choose the value's subject, such as '{example}', or ignore the schemas");
            return Err(ErrorKind::Invalid.because(why));
        }
        let Some(RegisteredSchema { id, schema }) = &self.schema else {
            return Ok(STANDARD.encode(text));
        };
        let invalid = |why| ErrorKind::Invalid.because(format!("the {} {why}", self.part));
        match schema.encode_text(*id, self.message.as_deref(), text) {
            Ok(bytes) => Ok(STANDARD.encode(bytes)),
            Err(schemas::Error::NotJson { message, .. }) => {
                Err(invalid(format!("must be JSON, with strings in double quotes: {message}")))
            }
            Err(error) => Err(invalid(format!("does not fit its schema: {error}"))),
        }
    }
}

/// The response to a commit has no room for a reason. `mirror` copies one of the group's topics.
fn refused_reset(error: &client::Error, group: &str, mirror: Option<&str>) -> Error {
    let Some(mirror) = mirror else { return failed(error) };
    let advice = if error.code() == Some(Ruling::Refuse.code()) {
        "Reset them on the source"
    } else if error.code() == Some(Ruling::Retry.code()) {
        "The source does not respond, or a drain or a stop is running. Try again later"
    } else {
        return failed(error);
    };
    failed(format!(
        "the mirror '{mirror}' copies this group's offsets, and its source owns them until the \
         topics are stopped. {advice}, or first move the group here with `kafka-mirrors --stop \
         --groups {group} --mirror {mirror}`"
    ))
}

/// Returns the new offsets, such as `orders-0@42`.
async fn reset_offsets(
    console: &Console,
    id: String,
    topic: Option<String>,
    to: ResetTarget,
) -> Result<Report, Error> {
    let end = OffsetSpec::Latest(Isolation::Uncommitted);
    let target = match to {
        ResetTarget::Earliest => OffsetSpec::Earliest,
        ResetTarget::Latest => end,
        // Negative times have special meanings in the protocol.
        ResetTarget::TimeMs(time) => OffsetSpec::Timestamp(time.max(0)),
    };
    let admin = admin(console);
    let image = best_broker(console)?.host.image();
    let unknown = |what| ErrorKind::NoMatch.because(format!("there is no {what}"));
    let found = Box::pin(groups::read_group(&admin, &id)).await.map_err(failed)?;
    let (group, committed) = found.ok_or_else(|| unknown(format!("group '{id}'")))?;
    if !group.members.is_empty() {
        let members = plural(group.members.len(), "member");
        return Err(failed(format!("the group has {members}: stop its consumers first")));
    }
    let mut partitions = Vec::new();
    for name in topic.map_or_else(|| topic_names(committed.keys()), |topic| vec![topic]) {
        let topic = image.topics.by_name(&name);
        let topic = topic.ok_or_else(|| unknown(format!("topic '{name}'")))?;
        partitions.extend(topics::partitions(topic));
    }
    if partitions.is_empty() {
        return Err(failed("the group has committed no offsets, so there is nothing to reset"));
    }
    let ends = Box::pin(admin.offsets(&partitions, end)).await.map_err(failed)?;
    let targets = Box::pin(admin.offsets(&partitions, target)).await.map_err(failed)?;
    let mirror = partitions.iter().find_map(|partition| {
        let topic = image.topics.by_name(&partition.topic).filter(|topic| topic.is_read_only())?;
        topics::mirror(topic)
    });
    let mut commits = Commits::new();
    for partition in partitions {
        let no_leader =
            || failed(format!("no offset was changed, because {partition} has no leader"));
        let offset = *targets.get(&partition).ok_or_else(no_leader)?;
        let end = *ends.get(&partition).ok_or_else(no_leader)?;
        let offset = if offset < 0 { end } else { offset };
        commits.insert(partition, GroupCommit { offset, leader_epoch: -1 });
    }
    let handle = admin.group(&id).of_type(group.group_type);
    let committed = Box::pin(handle.commit(&Committer::OUTSIDER, &commits)).await;
    committed.map_err(|error| refused_reset(&error, &id, mirror.as_deref()))?;
    Ok(commits
        .iter()
        .map(|(partition, commit)| format!("{partition}@{}", commit.offset))
        .collect::<Vec<_>>()
        .into())
}
