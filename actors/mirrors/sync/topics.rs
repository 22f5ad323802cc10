//! Starts topics that appeared at the source and match the mirror's patterns. The controller
//! checks them again, in case an operator was faster.
//!
//! A topic that exists here is never taken over: it may have records of its own, and clients.

use config::{MirrorConfig, StartPosition};
use mirror::patterns::TopicPatterns;
use mirror::problem::Problem;
use mirror::sync_step::SyncStep;
use protocol::ids::TopicName;
use protocol::messages::forward_request::{TopicConfig, TopicConfigs};
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::{StartMirroringRequest, StartMirroringResponse};
use raft::{ExplicitSettings, MetadataImage};

use super::denials;
use crate::host::controller_client::{self, ForwardingInfo};
use crate::mirrors::context::{CALL_TIMEOUT, MirrorContext};
use crate::mirrors::error::{Error, expect, join_errors, refusal};
use crate::mirrors::settings::{effective, to_copy};
use crate::mirrors::source::copy_ranges::{RangeQuery, copy_starts, is_compacted};
use crate::mirrors::source::scan::{MetadataScan, TopicListing};
use crate::mirrors::source::{self, SOURCE_TIMEOUT, TopicSettings};
use crate::mirrors::start_parts::parts;
use crate::mirrors::unmirrored;

pub(super) async fn sync(
    context: &MirrorContext,
    config: &MirrorConfig,
    scan: &MetadataScan,
) -> Result<(), Error> {
    let patterns = TopicPatterns::new(&config.topics_include, &config.topics_exclude)?;
    let position = start_position(context, config);
    if position != StartPosition::Earliest {
        // A topic that is left out now would later be copied with its whole history.
        scan.check_complete(|name| patterns.matches(name))?;
    }
    join_errors(start(context, position, &patterns, &scan.listing()).await?)
}

/// The start position is for the topics that a new mirror finds. Those that appear later have no
/// history to leave out, and must not lose what is written until they are discovered.
fn start_position(context: &MirrorContext, config: &MirrorConfig) -> StartPosition {
    let last_sync =
        context.shared.syncs.steps().get(&SyncStep::Topics).and_then(|step| step.last_success);
    let has_topics = context.host.image().mirror_topics(context.mirror()).next().is_some();
    if has_topics || last_sync.is_some() { StartPosition::Earliest } else { config.start_position }
}

/// Starts the listed topics that are new, and returns an error for each that was refused.
pub(super) async fn start(
    context: &MirrorContext,
    position: StartPosition,
    patterns: &TopicPatterns,
    listing: &TopicListing,
) -> Result<Vec<Error>, Error> {
    let image = context.host.image();
    let new = unmirrored::new_topics(listing, &image, context.mirror(), patterns);
    if new.is_empty() {
        return Ok(Vec::new());
    }
    Box::pin(denials::prepare_discovery(context)).await?;
    tracing::info!(mirror = context.mirror(), topics = new.len(), "new topics at the source");
    let names = new.iter().map(|(name, _)| (*name).clone()).collect();
    let client = context.client.clone();
    let found =
        source::mirrored_configs(client, &image, context.mirror(), names, SOURCE_TIMEOUT).await?;
    let mut topics = Vec::new();
    let mut errors = Vec::new();
    for (name, listed) in new {
        match found.get(name) {
            Some(Ok(_)) => topics.push(StartMirrorTopic {
                topic_id: listed.topic_id.0,
                topic_name: name.to_string(),
                num_partitions: listed.partitions,
            }),
            Some(Err(error)) => {
                let topic = name.to_string();
                let cause = error.problem().into();
                errors.push(Problem::TopicSettingsRefused { topic, cause }.into());
            }
            None => errors.push(Problem::TopicSettingsMissing { topic: name.to_string() }.into()),
        }
    }
    let mirror_name = context.mirror().to_owned();
    let late: Vec<_> = topics
        .iter()
        .filter(|topic| {
            let settings = found.get(&TopicName::from(&*topic.topic_name));
            matches!(settings, Some(Ok(settings)) if !is_compacted(settings))
        })
        .collect();
    let client = &context.client;
    let now = context.host.clock.wall_time();
    let ranges = RangeQuery { client, position, now, with_sizes: false }.run(&late).await;
    let copy_starts = copy_starts(&ranges?);
    let request = StartMirroringRequest { mirror_name, topics, copy_starts, ..Default::default() };
    for part in parts(request, &image) {
        errors.extend(create(context, part, &found).await?);
    }
    Ok(errors)
}

/// Sends the controller the request that creates topics, with the settings that they have at the
/// source.
async fn create(
    context: &MirrorContext,
    request: StartMirroringRequest,
    settings: &TopicSettings,
) -> Result<Vec<Error>, Error> {
    let host = &context.host;
    let defaults = effective(&ExplicitSettings::new(), host.settings().broker());
    let topic_configs = request
        .topics
        .iter()
        .filter_map(|topic| {
            let theirs =
                settings.get(&TopicName::from(topic.topic_name.as_str()))?.as_ref().ok()?;
            let configs = to_copy(theirs, &defaults).into_iter();
            let configs = configs.map(|(name, value)| TopicConfig { name, value }).collect();
            Some(TopicConfigs { topic: topic.topic_name.clone(), configs })
        })
        .collect();
    let forwarding =
        ForwardingInfo { for_mirror: true, topic_configs, ..ForwardingInfo::default() };
    let response: StartMirroringResponse =
        expect(controller_client::forward(host, forwarding, &request.into()).await)?;
    // The next steps of this sync include the new topics.
    let is_in_image = |image: &MetadataImage| {
        response
            .topics
            .iter()
            .all(|result| result.error_code != 0 || image.topics.by_name(&result.name).is_some())
    };
    host.wait_for_image(CALL_TIMEOUT, is_in_image).await;
    let results = response.topics.iter();
    let refused = results
        .filter_map(|result| {
            refusal(&result.name, result.error_code, result.error_message.as_ref())
        })
        .collect();
    topic_errors(response.error_code, response.error_message, refused)
}

/// The errors of single topics, unless the whole command was refused.
fn topic_errors(
    code: i16,
    message: Option<String>,
    refused: Vec<Error>,
) -> Result<Vec<Error>, Error> {
    match code {
        0 => Ok(refused),
        code => Err(Problem::CommandRefused {
            message: message.unwrap_or_else(|| format!("error {code}")),
        }
        .into()),
    }
}
