//! Starts mirror topics, and previews that. The broker that gets the request looks up names and
//! patterns on the source, with the configs of new topics; the controller does the rest.
//!
//! If all topics have an id and a partition count, the client has resolved the request, as
//! KIP-1279's own tool does. Its patterns are then stored but not resolved again, and its
//! partition counts are compared with the source's.

mod deleted_topics;
mod listing;
mod permissions;
mod position;
mod rewinds;
mod settings;
pub(crate) mod truncations;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mirror::patterns::{PatternSet, TopicPatterns};
use mirror::problem::Problem;
use mirror::{MirroringState, SourceError};
use protocol::api::Request;
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::ids::TopicName;
use protocol::messages::forward_request::TopicConfigs;
use protocol::messages::preview_mirror_start_response::StartPreview;
use protocol::messages::start_mirror_topics_request::StartMirrorTopic;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;
use protocol::messages::{
    PreviewMirrorStartRequest, PreviewMirrorStartResponse, StartMirrorTopicsRequest,
    StartMirrorTopicsResponse, StartMirroringRequest, StartMirroringResponse,
};
use raft::{MetadataImage, MirrorDesired};
use tokio::time::Instant;

use self::position::{Sizes, StartRanges};
use self::settings::StartSettings;
use super::{admin, retry, states};
use crate::error::Error;
use crate::host::controller_client::{self, ForwardingInfo};
use crate::host::peers::typed_response;
use crate::mirrors::MirrorHandle;
use crate::mirrors::source::loops;
use crate::mirrors::source::scan::TopicListing;
use crate::mirrors::start_parts::parts;
use crate::request::context::RequestContext;

/// Timeout for each of the two requests to the source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The shorter timeout for topics that exist here, which can start while the source is down.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the mirror's actor, and how often to check.
const HANDLE_TIMEOUT: Duration = Duration::from_secs(5);
const HANDLE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why the whole request or one topic is refused.
#[derive(Debug, Clone)]
struct StartError {
    code: i16,
    message: String,
}

impl StartError {
    fn new(code: ErrorCode, message: impl Into<String>) -> StartError {
        StartError { code: code.code(), message: message.into() }
    }

    /// Fails if the controller has refused the whole request.
    fn check(code: i16, message: Option<String>) -> Result<(), StartError> {
        match code {
            0 => Ok(()),
            _ => Err(StartError { code, message: message.unwrap_or_default() }),
        }
    }

    fn result(self, name: String) -> MirrorTopicResult {
        MirrorTopicResult {
            name,
            error_code: self.code,
            error_message: Some(self.message),
            notes: Vec::new(),
        }
    }
}

impl From<Error> for StartError {
    fn from(error: Error) -> StartError {
        StartError { code: error.code().code(), message: error.to_string() }
    }
}

/// The request for the controller, and the topics that this broker has already refused.
#[derive(Debug)]
struct Prepared {
    request: StartMirroringRequest,
    settings: StartSettings,
    refused: Vec<MirrorTopicResult>,
}

/// Whether the controller starts the topics, or only says whether it would.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Start,
    Preview,
}

/// Handles a StartMirrorTopics request.
pub async fn start_mirror_topics(
    context: &RequestContext,
    request: StartMirrorTopicsRequest,
) -> StartMirrorTopicsResponse {
    let mirror_name = request.mirror_name.clone();
    let StartMirroringResponse { throttle_time_ms, error_code, error_message, topics } =
        start(context, request.into()).await;
    StartMirrorTopicsResponse { throttle_time_ms, error_code, error_message, mirror_name, topics }
}

/// Handles a StartMirroring request.
pub async fn start(
    context: &RequestContext,
    request: StartMirroringRequest,
) -> StartMirroringResponse {
    match Box::pin(try_start(context, request)).await {
        Ok(topics) => StartMirroringResponse { topics, ..Default::default() },
        Err(error) => StartMirroringResponse {
            error_code: error.code,
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}

/// Handles a PreviewMirrorStart request.
pub async fn preview(
    context: &RequestContext,
    request: &PreviewMirrorStartRequest,
) -> PreviewMirrorStartResponse {
    match Box::pin(try_preview(context, request)).await {
        Ok(topics) => PreviewMirrorStartResponse { topics, ..Default::default() },
        Err(error) => PreviewMirrorStartResponse {
            error_code: error.code,
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}

async fn try_start(
    context: &RequestContext,
    request: StartMirroringRequest,
) -> Result<Vec<MirrorTopicResult>, StartError> {
    let mirror = request.mirror_name.clone();
    let local_records = if request.discard_local_records && !request.keep_local_records {
        retry::LocalRecords::Discard
    } else {
        retry::LocalRecords::Keep
    };
    let Prepared { mut request, settings, refused } =
        prepare(context, request, Purpose::Start).await?;
    let ranges =
        Box::pin(StartRanges::find(context, &request, &settings.compacted, Sizes::Skip)).await?;
    request.copy_starts = ranges.copy_starts();
    let requested = request.topics.iter().map(|topic| &topic.topic_name);
    let mut to_retry = retry::already_active(context, &mirror, requested);
    let redirects = request.redirect_clients;
    let mut results = submit(context, request, settings, Purpose::Start).await?;
    ranges.add_notes(&mut results);
    let done = results.iter().filter(|topic| topic.error_code == 0);
    let started: BTreeSet<String> = done.map(|topic| topic.name.clone()).collect();
    let redirects_port = redirects && !started.is_empty() && all_succeeded(&results);
    admin::wait_until_seen(&context.broker.host, |image| {
        !(redirects_port && image.mirrors.port_leads_to_destination(&mirror))
            && started.iter().all(|name| {
                image.topics.by_name(name).is_some_and(|topic| topic.is_active_in(&mirror))
            })
    })
    .await;
    // The controller may have refused some, for lack of a permission.
    to_retry.retain(|name| started.contains(name));
    // Consent to delete what the source never had is not stored, so every leader has to get it.
    if local_records == retry::LocalRecords::Discard {
        to_retry = started.into_iter().collect();
    }
    retry::retry_on_all_leaders(context, to_retry, local_records).await;
    results.extend(refused);
    Ok(results)
}

async fn try_preview(
    context: &RequestContext,
    preview: &PreviewMirrorStartRequest,
) -> Result<Vec<StartPreview>, StartError> {
    let Prepared { mut request, settings, refused } =
        prepare(context, preview.to_start(), Purpose::Preview).await?;
    let sizes = if preview.estimate_sizes { Sizes::Estimate } else { Sizes::Skip };
    let ranges =
        Box::pin(StartRanges::find(context, &request, &settings.compacted, sizes)).await?;
    request.copy_starts = ranges.copy_starts();
    let mut results = submit(context, request, settings, Purpose::Preview).await?;
    ranges.add_notes(&mut results);
    let mut topics: Vec<_> = results.into_iter().map(StartPreview::from).collect();
    ranges.add_sizes(&mut topics);
    truncations::add(context, &preview.mirror_name, &mut topics).await;
    Box::pin(rewinds::add(context, &preview.mirror_name, &mut topics)).await;
    topics.extend(refused.into_iter().map(StartPreview::from));
    Ok(topics)
}

/// Sends the topics to the controller, split into requests of a limited size.
async fn submit(
    context: &RequestContext,
    request: StartMirroringRequest,
    mut settings: StartSettings,
    purpose: Purpose,
) -> Result<Vec<MirrorTopicResult>, StartError> {
    Box::pin(permissions::protect(context, &request, purpose)).await?;
    let mut configs: BTreeMap<String, TopicConfigs> =
        settings.configs.drain(..).map(|configs| (configs.topic.clone(), configs)).collect();
    let mut results = Vec::new();
    let mut parts = parts(request, &context.broker.host.image()).into_iter();
    while let Some(mut part) = parts.next() {
        // Clients move with the last part, if no topic has failed.
        part.redirect_clients &= parts.len() == 0 && all_succeeded(&results);
        let names: Vec<_> = part.topics.iter().map(|topic| topic.topic_name.clone()).collect();
        let configs = names.iter().filter_map(|name| configs.remove(name)).collect();
        match forward(context, part, configs, purpose).await {
            Ok(decided) => results.extend(decided),
            // Nothing was started, so the whole request fails.
            Err(refusal) if results.is_empty() => return Err(refusal),
            Err(refusal) => {
                results.extend(names.into_iter().map(|name| refusal.clone().result(name)));
            }
        }
    }
    settings.warn(&mut results);
    Ok(results)
}

fn all_succeeded(results: &[MirrorTopicResult]) -> bool {
    results.iter().all(|result| result.error_code == 0)
}

async fn forward(
    context: &RequestContext,
    part: StartMirroringRequest,
    topic_configs: Vec<TopicConfigs>,
    purpose: Purpose,
) -> Result<Vec<MirrorTopicResult>, StartError> {
    let forwarding = ForwardingInfo { topic_configs, ..context.forwarding() };
    let request = match purpose {
        Purpose::Start => Request::from(part),
        Purpose::Preview => Request::from(part.into_preview()),
    };
    let response = controller_client::forward(&context.broker.host, forwarding, &request).await?;
    match purpose {
        Purpose::Start => {
            let response: StartMirroringResponse = typed_response(response)?;
            StartError::check(response.error_code, response.error_message)?;
            Ok(response.topics)
        }
        Purpose::Preview => {
            let response: PreviewMirrorStartResponse = typed_response(response)?;
            StartError::check(response.error_code, response.error_message)?;
            Ok(response.topics.into_iter().map(Into::into).collect())
        }
    }
}

/// Looks up on the source what the client did not resolve, and refuses what cannot start.
async fn prepare(
    context: &RequestContext,
    mut request: StartMirroringRequest,
    purpose: Purpose,
) -> Result<Prepared, StartError> {
    let image = context.broker.host.image();
    let patterns = patterns(&image, &request)?;
    // The work for a topic grows with its partitions, so it is done only once.
    let mut seen = BTreeSet::new();
    request.topics.retain(|topic| seen.insert(topic.topic_name.clone()));
    let unresolved = request.topics.iter().any(|topic| !is_resolved(topic));
    let resolve_patterns =
        !request.include_patterns.is_empty() && (request.topics.is_empty() || unresolved);
    let mut refused = Vec::new();
    let mut deleted = BTreeSet::new();
    if let Some(listing) = list_source(context, &request, resolve_patterns, purpose).await? {
        refused = resolve_names(&mut request.topics, &listing);
        if resolve_patterns {
            check_matching(&listing, &patterns)?;
            add_matching(&mut request.topics, &listing, &patterns);
            let hidden = listing::hidden(context, &request.mirror_name, &listing, &patterns);
            let hidden = Box::pin(hidden).await?;
            // Those that the request names have been refused above.
            refused.extend(hidden.into_iter().filter(|topic| !seen.contains(&topic.name)));
        }
        deleted = Box::pin(deleted_topics::find(&context.broker.host, &request)).await;
    }
    request.topics.retain(|topic| !deleted.contains(&topic.topic_name));
    refused.extend(deleted.intersection(&seen).map(|name| refusal_of_deleted(name)));
    request.deleted_topics = deleted.into_iter().filter(|name| patterns.matches(name)).collect();

    let mut settings = StartSettings::read(context, &request).await?;
    let unreadable: BTreeSet<&str> = settings.refused.iter().map(|result| &*result.name).collect();
    request.topics.retain(|topic| !unreadable.contains(&*topic.topic_name));
    refused.append(&mut settings.refused);
    let mut prepared = Prepared { request, settings, refused };
    prepared.refuse_invalid_states(context).await;
    prepared.refuse_loops(context).await;
    // Clients move only if every topic starts.
    prepared.request.redirect_clients &= prepared.refused.is_empty();
    Ok(prepared)
}

/// Lists the request's topics at the source, or all topics. The source has to respond unless the
/// request is resolved and creates no partition, because a partition cannot be removed again.
async fn list_source(
    context: &RequestContext,
    request: &StartMirroringRequest,
    lists_all: bool,
    purpose: Purpose,
) -> Result<Option<TopicListing>, StartError> {
    let image = context.broker.host.image();
    let exists_at_destination = |topic: &StartMirrorTopic| {
        let ours = image.topics.by_name(&topic.topic_name);
        ours.is_some_and(|ours| ours.partition_count() >= topic.num_partitions)
    };
    let is_optional = !lists_all
        && request.topics.iter().all(|topic| is_resolved(topic) && exists_at_destination(topic));
    let names = request.topics.iter().map(|topic| TopicName::from(topic.topic_name.as_str()));
    let names = (!lists_all).then(|| names.collect());
    let timeout = if is_optional { OPTIONAL_TIMEOUT } else { SOURCE_TIMEOUT };
    match Box::pin(listing::list(context, &request.mirror_name, names, timeout, purpose)).await {
        Ok(listing) => Ok(Some(listing)),
        Err(_) if is_optional => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_resolved(topic: &StartMirrorTopic) -> bool {
    !topic.topic_id.is_nil() && topic.num_partitions > 0
}

/// The mirror on this broker. Waits for one that was just created or is restarting.
async fn handle(context: &RequestContext, mirror: &str) -> Result<MirrorHandle, StartError> {
    let deadline = Instant::now() + HANDLE_TIMEOUT;
    loop {
        if let Some(handle) = context.broker.mirrors.get(mirror) {
            return Ok(handle);
        }
        if Instant::now() >= deadline {
            let message = format!("mirror '{mirror}' is starting on this broker; try again");
            return Err(StartError::new(ErrorCode::CoordinatorNotAvailable, message));
        }
        tokio::time::sleep(HANDLE_POLL_INTERVAL).await;
    }
}

/// The request's patterns, without what the mirror excludes once they are stored.
fn patterns(
    image: &MetadataImage,
    request: &StartMirroringRequest,
) -> Result<TopicPatterns, StartError> {
    let include = &request.include_patterns;
    let exclude = &request.exclude_patterns;
    let config = image
        .mirror_config_after_start(&request.mirror_name, include, exclude)
        .map_err(|error| StartError { code: error.code(), message: error.to_string() })?;
    TopicPatterns::new(include, &config.topics_exclude)
        .map_err(|error| StartError::new(ErrorCode::InvalidConfig, error.to_string()))
}

/// Fills in ids and partition counts. Removes and refuses the topics for which that fails.
fn resolve_names(
    topics: &mut Vec<StartMirrorTopic>,
    listing: &TopicListing,
) -> Vec<MirrorTopicResult> {
    let mut refused = Vec::new();
    topics.retain_mut(|topic| {
        let Err(refusal) = resolve_name(topic, listing) else { return true };
        refused.push(refusal.result(topic.topic_name.clone()));
        false
    });
    refused
}

fn resolve_name(topic: &mut StartMirrorTopic, listing: &TopicListing) -> Result<(), StartError> {
    let name = TopicName::from(topic.topic_name.as_str());
    let Some(found) = listing.topics.get(&name) else {
        return match listing.refused.get(&name) {
            Some(error) if *error != SourceError::TopicDeleted => Err(refusal_of(error)),
            Some(_) | None => {
                let message = format!("topic '{name}' does not exist at the source");
                Err(StartError::new(ErrorCode::UnknownTopicOrPartition, message))
            }
        };
    };
    if topic.num_partitions > found.partitions {
        let message = format!(
            "the request gives topic '{name}' {} partitions, but it has only {} at the source",
            topic.num_partitions, found.partitions
        );
        return Err(StartError::new(ErrorCode::InvalidPartitions, message));
    }
    // The controller compares a given id with that of the topic here.
    if topic.topic_id.is_nil() {
        topic.topic_id = found.topic_id.0;
    }
    topic.num_partitions = found.partitions;
    Ok(())
}

/// Fails if a matching topic has a temporary error, so that the start does not leave it out.
fn check_matching(listing: &TopicListing, patterns: &TopicPatterns) -> Result<(), StartError> {
    for (name, error) in &listing.refused {
        if matches!(error, SourceError::Temporary { .. }) && patterns.matches(name) {
            return Err(refusal_of(error));
        }
    }
    Ok(())
}

/// Adds the topics that match the patterns. Internal topics must be requested by name.
fn add_matching(
    topics: &mut Vec<StartMirrorTopic>,
    listing: &TopicListing,
    patterns: &TopicPatterns,
) {
    let named: BTreeSet<String> = topics.iter().map(|topic| topic.topic_name.clone()).collect();
    for (name, found) in &listing.topics {
        if !found.internal && !named.contains(&**name) && patterns.matches(name) {
            topics.push(StartMirrorTopic {
                topic_id: found.topic_id.0,
                topic_name: name.to_string(),
                num_partitions: found.partitions,
            });
        }
    }
}

fn refusal_of_deleted(name: &str) -> MirrorTopicResult {
    let message = format!(
        "the source has only a read-only copy of topic '{name}', which was deleted; to bring it \
         back, first stop it by its name in the source's mirror"
    );
    StartError::new(ErrorCode::UnknownTopicOrPartition, message).result(name.to_owned())
}

/// Converts an error of the source for the client.
fn refusal_of(error: &SourceError) -> StartError {
    let code = match error {
        SourceError::Unreachable { .. } => {
            return StartError::new(
                ErrorCode::BrokerNotAvailable,
                "the source cluster does not answer: check that it is running and that the \
                 mirror's bootstrap.servers and security.protocol are correct, and then run the \
                 command again",
            );
        }
        // On this path, it means that the mirror's actor is gone.
        SourceError::NotLeader => {
            return StartError::new(
                ErrorCode::CoordinatorNotAvailable,
                "the mirror is restarting; try again",
            );
        }
        SourceError::Temporary { .. } => ErrorCode::LeaderNotAvailable,
        SourceError::LeaderUnreachable { .. } => ErrorCode::BrokerNotAvailable,
        SourceError::NotAuthorized { .. } => ErrorCode::TopicAuthorizationFailed,
        SourceError::NotAuthenticated { .. } => ErrorCode::SaslAuthenticationFailed,
        SourceError::ClusterChanged { .. } => ErrorCode::InconsistentClusterId,
        SourceError::TopicDeleted => ErrorCode::UnknownTopicOrPartition,
        SourceError::TopicRecreated { .. } => ErrorCode::InconsistentTopicId,
        SourceError::OldFormat => ErrorCode::UnsupportedForMessageFormat,
        SourceError::SettingsNotDescribed
        | SourceError::OversizedBatch(_)
        | SourceError::Other { .. } => ErrorCode::InvalidRequest,
    };
    StartError::new(code, error.to_string())
}

impl Prepared {
    /// Refuses stopped topics of this mirror that have a partition whose state does not allow a
    /// start. The error names the partition and its state. Active topics succeed unchanged, and
    /// the controller refuses what a race lets through.
    async fn refuse_invalid_states(&mut self, context: &RequestContext) {
        let mirror = self.request.mirror_name.clone();
        let names = self.request.topics.iter().map(|topic| topic.topic_name.as_str());
        let accepts = MirroringState::accepts_start;
        let stopped = MirrorDesired::Stopped;
        let unfit = states::unfit(context, &mirror, names, stopped, accepts).await;
        let refusals = unfit.into_iter().map(|(name, (partition, state))| {
            let message = format!(
                "partition {partition} of topic '{name}' is {state}; stop the topic and wait \
                 until every partition is STOPPED, then start it again"
            );
            (name, message)
        });
        self.refuse(refusals.collect());
    }

    /// Refuses topics that the source copies from here, or whose loop its ACLs would hide. If a
    /// cluster is only silent, or one behind the source hides its mirrors, the start only warns.
    async fn refuse_loops(&mut self, context: &RequestContext) {
        let host = &context.broker.host;
        let image = host.image();
        let mirror = self.request.mirror_name.clone();
        let names = self.request.topics.iter().map(|topic| &topic.topic_name);
        // Another cluster can only copy what exists here. A topic that is active was checked.
        let inactive = names.filter(|name| {
            image.topics.by_name(name).is_some_and(|topic| {
                topic
                    .mirror
                    .as_ref()
                    .is_none_or(|membership| membership.desired != MirrorDesired::Active)
            })
        });
        let inactive: BTreeSet<String> = inactive.cloned().collect();
        let Ok(config) = image.mirror_config(&mirror) else { return };
        if inactive.is_empty() {
            return;
        }
        let loops = loops::find(host, &mirror, &config, inactive).await;
        let waived = PatternSet::new(&config.check_exclude).unwrap_or_default();
        let mut refusals = BTreeMap::new();
        for name in loops.hidden_by_source.into_iter().filter(|name| !waived.matches(name)) {
            let message = format!(
                "the check of topic '{name}' for a loop of mirrors could not run: grant the \
                 mirror's user Describe on the source's mirrors, or waive the check by adding \
                 the topic to mirror.check.exclude"
            );
            refusals.insert(name, message);
        }

        for (name, cause) in loops.unchecked {
            if !waived.matches(&name) && !refusals.contains_key(&name) {
                self.settings.add_warning(name, Problem::LoopsUnchecked { cause: cause.into() });
            }
        }

        for (name, path) in loops.paths {
            let message = format!(
                "mirroring topic '{name}' would create a loop: {path}; stop it in one of these \
                 mirrors first"
            );
            refusals.insert(name, message);
        }
        self.refuse(refusals);
    }

    /// Refuses topics because of partitions' states, here or at the source.
    fn refuse(&mut self, refusals: BTreeMap<String, String>) {
        self.request.topics.retain(|topic| !refusals.contains_key(&topic.topic_name));
        let code = MirrorErrorCode::InvalidMirrorStates.code();
        let refused = refusals.into_iter();
        self.refused
            .extend(refused.map(|(name, message)| StartError { code, message }.result(name)));
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::TopicId;
    use raft::{ConfigRecord, MetadataRecord, ResourceKind};
    use uuid::Uuid;

    use super::*;
    use crate::mirrors::source::scan::ListedTopic;

    fn listing(topics: &[(&str, u128, bool)]) -> TopicListing {
        let topics = topics.iter().map(|(name, id, internal)| {
            let topic_id = TopicId(Uuid::from_u128(*id));
            let listed = ListedTopic { topic_id, partitions: 3, internal: *internal };
            (TopicName::from(*name), listed)
        });
        TopicListing { topics: topics.collect(), ..TopicListing::default() }
    }

    fn named(name: &str) -> StartMirrorTopic {
        StartMirrorTopic { topic_name: name.to_owned(), ..StartMirrorTopic::default() }
    }

    /// An image with the mirror `m`.
    fn image(exclude: Option<&str>) -> MetadataImage {
        let mut image = MetadataImage::default();
        let exclude = exclude.map(|patterns| ("mirror.topics.exclude", patterns));
        for (key, value) in exclude.into_iter().chain([("bootstrap.servers", "a:1")]) {
            let record = ConfigRecord {
                resource: ResourceKind::Mirror,
                name: "m".to_owned(),
                key: key.to_owned(),
                value: Some(value.to_owned()),
            };
            image.replay(&MetadataRecord::Config(record)).unwrap();
        }
        image
    }

    fn request(include: &[&str], exclude: &[&str]) -> StartMirroringRequest {
        StartMirroringRequest {
            mirror_name: "m".to_owned(),
            include_patterns: include.iter().map(|p| (*p).to_owned()).collect(),
            exclude_patterns: exclude.iter().map(|p| (*p).to_owned()).collect(),
            ..StartMirroringRequest::default()
        }
    }

    #[test]
    fn names_are_resolved_and_missing_ones_refused() {
        let mut listing = listing(&[("a", 1, false)]);
        let permission = "DESCRIBE on topic c".to_owned();
        listing.refused.insert(TopicName::from("b"), SourceError::TopicDeleted);
        listing.refused.insert(TopicName::from("c"), SourceError::NotAuthorized { permission });
        let mut topics = vec![named("a"), named("b"), named("c")];
        let refused = resolve_names(&mut topics, &listing);
        assert_eq!(topics.len(), 1);
        assert_eq!((topics[0].topic_id, topics[0].num_partitions), (Uuid::from_u128(1), 3));
        let codes: Vec<i16> = refused.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, [3, 29]);
        assert!(refused[1].error_message.as_ref().unwrap().contains("DESCRIBE on topic c"));
    }

    #[test]
    fn patterns_skip_named_excluded_and_internal_topics() {
        let listing = listing(&[
            ("__consumer_offsets", 9, true),
            ("orders", 1, false),
            ("orders-eu", 2, false),
            ("tmp-1", 3, false),
        ]);
        let patterns = patterns(&image(None), &request(&[".*"], &["tmp-.*"])).unwrap();
        let mut topics = vec![named("orders")];
        add_matching(&mut topics, &listing, &patterns);
        let names: Vec<&str> = topics.iter().map(|topic| topic.topic_name.as_str()).collect();
        assert_eq!(names, ["orders", "orders-eu"]);
    }

    #[test]
    fn include_pattern_removes_the_identical_exclude_pattern() {
        let kept = patterns(&image(Some("tmp-.*")), &request(&["tmp-.*", "__x"], &[])).unwrap();
        assert!(kept.matches("tmp-1") && kept.matches("__x"));
        let default = patterns(&image(None), &request(&["__x"], &[])).unwrap();
        assert!(!default.matches("__x"));
        let bad = patterns(&image(None), &request(&["a("], &[])).unwrap_err();
        assert_eq!(bad.code, ErrorCode::InvalidConfig.code());
    }
}
