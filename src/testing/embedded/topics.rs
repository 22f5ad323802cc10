//! Creates topics through a node of this process, out of reach of the faults set for clients.

use std::str::FromStr;
use std::time::Duration;

use actors::host::Host;
use actors::host::peers::Plane;
use client::admin::topics::new_topic;
use config::Properties;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A topic to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// `num.partitions` if absent.
    pub partitions: Option<u32>,
    /// `default.replication.factor` if absent.
    pub replicas: Option<usize>,
    pub settings: Properties,
}

impl NewTopic {
    pub(crate) fn new(name: impl Into<String>, partitions: u32) -> NewTopic {
        NewTopic { name: name.into(), partitions: Some(partitions), ..NewTopic::default() }
    }

    pub(crate) fn creatable(&self) -> CreatableTopic {
        let partitions = self.partitions.map_or(-1, |count| count.try_into().unwrap_or(i32::MAX));
        let replicas = self.replicas.map_or(-1, |count| count.try_into().unwrap_or(i16::MAX));
        let settings = self.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        new_topic(&self.name, partitions, replicas, &settings.collect::<Vec<_>>())
    }
}

/// Parses `NAME[:PARTITIONS[:KEY=VALUE,...]]`.
impl FromStr for NewTopic {
    type Err = String;

    fn from_str(text: &str) -> Result<NewTopic, Self::Err> {
        const USAGE: &str = "write NAME, NAME:PARTITIONS or NAME:PARTITIONS:KEY=VALUE,..., as in \
                             users:1:cleanup.policy=compact";
        let mut parts = text.splitn(3, ':');
        let name = parts.next().unwrap_or_default().to_owned();
        let partitions = parts.next().map(str::parse).transpose().map_err(|_| USAGE)?;
        let mut settings: Vec<(String, String)> = Vec::new();
        for item in parts.flat_map(|list| list.split(',')) {
            match item.split_once('=') {
                Some((key, value)) => settings.push((key.trim().into(), value.trim().into())),
                // The value is itself a list, as in cleanup.policy=compact,delete.
                None => settings.last_mut().ok_or(USAGE)?.1.extend([",", item.trim()]),
            }
        }
        for (key, value) in &settings {
            config::check_topic_setting(key, value).map_err(|fault| fault.to_string())?;
        }
        Ok(NewTopic { name, partitions, replicas: None, settings: settings.into_iter().collect() })
    }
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
    let name = &refused.name;
    let code = refused.error_code;
    let why = refused.error_message.as_deref().unwrap_or(ErrorCode::from_code(code).message());
    Err(Error::Refused { code, message: format!("cannot create topic '{name}': {why}") })
}

fn unavailable(cause: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("cannot create topics: {cause}"))
}
