//! Adapts requests to the cluster that gets them. Other implementations of KIP-1279 get that
//! proposal's form of a request if it has one. Our other operations fail there by their API key.

use std::collections::BTreeSet;
use std::time::Duration;

use client::admin::{Admin, CONNECT_TIMEOUT};
use client::check_mirror;
use client::{Error, Result};
use mirror::MirroringState;
use mirror::patterns::{PatternSet, TopicPatterns};
use net::{Client, Dialect};
use protocol::api::{Request, Response};
use protocol::error_code::{ErrorCode, MirrorErrorCode};
use protocol::messages::stop_mirror_topics_request::StopMirrorTopic;
use protocol::messages::{ListMirrorsRequest, StopMirrorTopicsRequest};

use super::admin::MirrorAdmin;
use super::request::TopicRequest;

/// Kafka's internal topics.
const INTERNAL_TOPICS: &str = "__.*";

/// Whether the cluster mirrors, but is not Heliograph.
pub async fn is_foreign(client: &Client) -> Result<bool> {
    Ok(client.dialect(CONNECT_TIMEOUT).await? == Dialect::Kip1279)
}

/// Sends a mirroring request. A description covers the whole cluster. Fails only if the request
/// has failed as a whole.
pub(super) async fn send(admin: &Admin, mut request: Request) -> Result<Response> {
    let client = admin.client();
    let timeout = admin.timeout();
    let dialect = client.dialect(CONNECT_TIMEOUT).await?;
    if dialect != Dialect::Heliograph
        && let Request::DescribeMirrorDetails(describe) = request
    {
        return checked(describe_foreign(client, describe.mirror_names, timeout).await?);
    }
    if dialect == Dialect::Kip1279 {
        if request.api_key().is_mirror_extension() {
            return Err(Error::NeedsHeliograph(request.api_key()));
        }
        if let Request::StopMirrorTopics(stop) = &mut request {
            resolve_patterns(client, stop, timeout).await?;
        }
    }
    checked(admin.deliver(request).await?)
}

/// Rewords [`Error::NeedsHeliograph`] to name the `action` that other implementations lack.
pub(super) fn only_heliograph(error: Error, action: &str) -> Error {
    let Error::NeedsHeliograph(_) = error else { return error };
    Error::Failed(format!("only Heliograph's brokers {action}"))
}

/// KIP-1279 describes an unknown mirror like an empty one, so ListMirrors must tell them apart.
async fn describe_foreign(
    client: &Client,
    names: Vec<String>,
    timeout: Duration,
) -> Result<Response> {
    let mut response = client.describe_mirrors(names, timeout).await?;
    if let Response::DescribeMirrorDetails(described) = &mut response
        && let [mirror] = &mut described.mirrors[..]
        && mirror.error_code == 0
        && mirror.topics.is_empty()
        && let Response::ListMirrors(list) =
            client.call_any(ListMirrorsRequest::default(), timeout).await?
        && list.error_code == 0
        && !list.mirrors.iter().any(|listed| listed.mirror_name == mirror.mirror_name)
    {
        mirror.error_code = MirrorErrorCode::UnknownMirror.code();
    }
    Ok(response)
}

/// Adds the topics that a stop's patterns match, which KIP-1279 leaves to the client.
async fn resolve_patterns(
    client: &Client,
    stop: &mut StopMirrorTopicsRequest,
    timeout: Duration,
) -> Result<()> {
    let patterns = match PatternSet::new(&stop.patterns) {
        Ok(patterns) if patterns.is_empty() => return Ok(()),
        Ok(patterns) => patterns,
        Err(error) => {
            return check_mirror("", ErrorCode::InvalidConfig.code(), Some(&error.to_string()));
        }
    };
    let response = client.describe_mirrors(vec![stop.mirror_name.clone()], timeout).await?;
    let Response::DescribeMirrorDetails(described) = response else { return Ok(()) };
    let codes = described.mirrors.iter().map(|mirror| mirror.error_code);
    for code in codes.chain([described.error_code]) {
        check_mirror("", code, Some("the mirror's topics cannot be listed: name them"))?;
    }
    for topic in described.mirrors.into_iter().flat_map(|mirror| mirror.topics) {
        let topic_name = topic.topic_name;
        let runs = topic.partitions.iter().any(|row| row.state != MirroringState::Stopped.name());
        let is_named = stop.topics.iter().any(|named| named.topic_name == topic_name);
        if runs && !is_named && patterns.matches(&topic_name) {
            stop.topics.push(StopMirrorTopic { topic_name, ..Default::default() });
        }
    }
    Ok(())
}

/// Fails with a response's top-level error, unless that only repeats a more precise one.
fn checked(response: Response) -> Result<Response> {
    macro_rules! check_codes {
        ($($plain:ident),*; $($with_topics:ident),*) => {
            $(if let Response::$plain(body) = &response {
                check_mirror("", body.error_code, body.error_message.as_deref())?;
            })*
            $(if let Response::$with_topics(body) = &response
                && !body.topics.iter().any(|topic| topic.error_code == body.error_code)
            {
                check_mirror("", body.error_code, body.error_message.as_deref())?;
            })*
        };
    }
    if matches!(&response, Response::CopyMirrorOffsets(copy) if copy.problem.is_some()) {
        return Ok(response);
    }
    check_codes!(
        CreateMirror, DeleteMirror, ListMirrors, DescribeMirrorDetails, CheckMirror,
        CheckMirrorSource, CopyMirrorOffsets, CountStopRemovals, UpdateBackfill,
        StageMirrorTopics, DescribeStagedTopics, SwapMirrorTopics, BindMirrorSource,
        FreezeMirrorTopics, MoveMirrorGroups;
        StartMirrorTopics, StopMirrorTopics, PauseMirrorTopics, ResumeMirrorTopics,
        StartMirroring, PreviewMirrorStart, StopMirroring, PreviewMirrorStop, LeaseMirrorDrain,
        AttachMirrorTopics
    );
    Ok(response)
}

/// The exclude patterns of a start on a foreign cluster. The KIP's reference broker drops its
/// default when it stores patterns, and would then take over its own internal topics.
pub(super) fn exclusions(request: &TopicRequest<'_>) -> Vec<String> {
    let mut exclude = request.exclude.to_vec();
    let patterns = &request.topics.patterns;
    if !patterns.is_empty() && !patterns.iter().any(|pattern| pattern.starts_with("__")) {
        exclude.push(INTERNAL_TOPICS.to_owned());
    }
    exclude
}

/// The topics of a foreign cluster that a start might truncate: those that it names or matches,
/// unless the mirror copies them already.
pub(super) async fn topics_at_risk(
    admin: &MirrorAdmin,
    request: &TopicRequest<'_>,
) -> Result<BTreeSet<String>> {
    let patterns = TopicPatterns::new(&request.topics.patterns, request.exclude)?;
    let listed = admin.metadata(None).await?;
    let names = listed.topics.into_iter().filter_map(|topic| topic.name);
    let rows = admin.describe(Some(request.mirror)).await?;
    let is_mirrored = |name: &String| {
        let mut own = rows.iter().filter(|row| row.topic == *name).peekable();
        own.peek().is_some()
            && own.all(|row| row.is(MirroringState::Mirroring) || row.is(MirroringState::Paused))
    };
    let is_requested =
        |name: &String| request.topics.literals.contains(name) || patterns.matches(name);
    Ok(names.filter(|name| is_requested(name) && !is_mirrored(name)).collect())
}
