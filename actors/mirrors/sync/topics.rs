//! Starts topics that appeared at the source and match the mirror's patterns, and stops those that
//! are excluded now. Owns which ones; the commands are those of an operator.
//!
//! A topic that exists here is never taken over: it may have records of its own, and clients.

use std::collections::BTreeSet;

use config::MirrorConfig;
use mirror::patterns::TopicPatterns;
use protocol::api::{Request, Response};
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::stop_mirror_topics_request::StopMirrorTopic;
use protocol::messages::{
    StartMirrorTopicsRequest, StartMirrorTopicsResponse, StopMirrorTopicsRequest,
    StopMirrorTopicsResponse,
};
use raft::{Listing, MetadataImage};

use super::{SyncContext, expect, join_errors, refusal};
use crate::mirrors::source::survey::{Survey, TopicListing};
use crate::mirrors::unmirrored;
use crate::peers::Plane;

pub(super) async fn sync(
    context: &SyncContext,
    config: &MirrorConfig,
    survey: &Survey,
) -> Result<(), String> {
    let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude)
        .map_err(|error| error.to_string())?;
    let started = start(context, config, &patterns, &survey.listing()).await;
    let stopped = stop(context, &patterns).await;
    let errors = [started, stopped].map(|result| result.unwrap_or_else(|error| vec![error]));
    join_errors(errors.concat())
}

async fn start(
    context: &SyncContext,
    config: &MirrorConfig,
    patterns: &TopicPatterns,
    source: &TopicListing,
) -> Result<Vec<String>, String> {
    let image = context.host.image();
    let new = unmirrored::new_topics(source, &image, context.mirror(), patterns);
    if new.is_empty() {
        return Ok(Vec::new());
    }
    tracing::info!(mirror = context.mirror(), topics = new.len(), "new topics at the source");
    let topics = new.into_iter().map(|(name, listed)| StartMirrorTopic {
        topic_id: listed.topic_id.0,
        topic_name: name.to_string(),
        num_partitions: listed.partitions,
    });
    // With its patterns, the request marks none of the topics as started by name.
    let excluded: BTreeSet<&String> = config.topics_exclude.iter().collect();
    let include = config.topics_include.iter().filter(|pattern| !excluded.contains(pattern));
    let request = StartMirrorTopicsRequest {
        mirror_name: context.mirror().to_owned(),
        topics: topics.collect(),
        include_patterns: include.cloned().collect(),
        ..StartMirrorTopicsRequest::default()
    };
    let answer: StartMirrorTopicsResponse = command(context, request.into()).await?;
    let results = answer.topics.iter();
    let refused = results
        .filter_map(|one| refusal(&one.name, one.error_code, one.error_message.as_ref()))
        .collect();
    errors(answer.error_code, answer.error_message, refused)
}

async fn stop(context: &SyncContext, patterns: &TopicPatterns) -> Result<Vec<String>, String> {
    let image = context.host.image();
    let excluded = image.active_topics(context.mirror()).filter(|topic| {
        patterns.exclude.matches(&topic.name)
            && !is_explicit(&image, context.mirror(), &topic.name)
    });
    let topics: Vec<StopMirrorTopic> = excluded
        .map(|topic| StopMirrorTopic { topic_id: topic.id.0, topic_name: topic.name.to_string() })
        .collect();
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    tracing::info!(mirror = context.mirror(), topics = topics.len(), "topics are excluded now");
    let mirror_name = context.mirror().to_owned();
    let request =
        StopMirrorTopicsRequest { mirror_name, topics, ..StopMirrorTopicsRequest::default() };
    let answer: StopMirrorTopicsResponse = command(context, request.into()).await?;
    let results = answer.topics.iter();
    let refused = results
        .filter_map(|one| refusal(&one.name, one.error_code, one.error_message.as_ref()))
        .collect();
    errors(answer.error_code, answer.error_message, refused)
}

fn is_explicit(image: &MetadataImage, mirror: &str, topic: &str) -> bool {
    image.mirrors.listing(mirror, topic) == Some(Listing::Explicit)
}

/// Sends a command to this broker, which handles it like an operator's.
async fn command<R: TryFrom<Response, Error = protocol::Error>>(
    context: &SyncContext,
    request: Request,
) -> Result<R, String> {
    let link = context.host.peers.link(context.host.node_id(), Plane::Data);
    expect(link.call(request, context.host.config.network.request_timeout).await)
}

/// The errors of single topics, unless the whole command was refused.
fn errors(
    code: i16,
    message: Option<String>,
    refused: Vec<String>,
) -> Result<Vec<String>, String> {
    match code {
        _ if code == 0 || !refused.is_empty() => Ok(refused),
        code => Err(message.unwrap_or_else(|| format!("error {code}"))),
    }
}
