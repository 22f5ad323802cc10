//! Creates topics through a node of this process, out of reach of the faults set for clients.

use std::str::FromStr;
use std::time::Duration;

use actors::host::Host;
use actors::host::peers::Plane;
use client::admin::topics::new_topic;
use client::text::plural;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A topic to create, with the cluster's default replication factor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// `num.partitions` if absent.
    pub partitions: Option<u32>,
}

impl NewTopic {
    pub(crate) fn creatable(&self) -> CreatableTopic {
        let partitions = self.partitions.map_or(-1, |count| count.try_into().unwrap_or(i32::MAX));
        new_topic(&self.name, partitions, -1, &[])
    }
}

impl FromStr for NewTopic {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NewTopic, Self::Err> {
        let Some((name, count)) = text.split_once(':') else {
            return Ok(NewTopic { name: text.to_owned(), partitions: None });
        };
        let count = count.parse().map_err(|_| "write NAME or NAME:PARTITIONS, as in orders:6")?;
        Ok(NewTopic { name: name.to_owned(), partitions: Some(count) })
    }
}

/// Creates those of the topics that no earlier run has created.
///
/// # Errors
/// The same as for [`create`].
pub async fn create_missing(host: &Host, topics: &[NewTopic]) -> Result<()> {
    let (image, mut missing) = (host.image(), Vec::new());
    for topic in topics {
        let existing = image.topics.by_name(&topic.name).map(|found| found.partition_count());
        match (existing, topic.partitions) {
            (None, _) => missing.push(topic.clone()),
            (Some(has), Some(wanted)) if has.unsigned_abs() != wanted => tracing::warn!(
                "topic {} already exists, and keeps {} instead of {wanted}",
                topic.name,
                plural(has, "partition")
            ),
            (Some(_), _) => {}
        }
    }
    if missing.is_empty() { Ok(()) } else { create(host, &missing).await }
}

/// Creates topics in one request.
///
/// # Errors
/// [`Error::Refused`] for the first topic that the cluster refuses, and [`Error::Unavailable`] if
/// the node does not respond.
pub async fn create(host: &Host, topics: &[NewTopic]) -> Result<()> {
    let topics = topics.iter().map(NewTopic::creatable).collect();
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let link = host.peers.link(host.node_id(), Plane::Data);
    let response = link.call(request.into(), TIMEOUT).await.map_err(unavailable)?;
    let response = CreateTopicsResponse::try_from(response).map_err(unavailable)?;
    let Some(refused) = response.topics.iter().find(|topic| topic.error_code != 0) else {
        return Ok(());
    };
    let (name, code) = (&refused.name, refused.error_code);
    let why = refused.error_message.as_deref().unwrap_or(ErrorCode::from_code(code).message());
    Err(Error::Refused { code, message: format!("cannot create topic '{name}': {why}") })
}

fn unavailable(cause: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("cannot create topics: {cause}"))
}
