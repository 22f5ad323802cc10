//! Lists the source's topics for a start, which may find that the source was rebuilt.

use std::time::Duration;

use mirror::SourceError;
use mirror::patterns::TopicPatterns;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicName;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;

use super::{Purpose, SOURCE_TIMEOUT, StartError, handle, refusal_of};
use crate::mirrors::round_trip::{accept_rebuilt_source, is_source_rebuilt};
use crate::mirrors::source::scan::TopicListing;
use crate::request::context::RequestContext;

/// Lists the named topics, or all. A preview changes nothing, so it accepts no other cluster.
pub(super) async fn list(
    context: &RequestContext,
    name: &str,
    topics: Option<Vec<TopicName>>,
    timeout: Duration,
    purpose: Purpose,
) -> Result<TopicListing, StartError> {
    let host = &context.broker.host;
    let mirror = handle(context, name).await?;
    let error = match mirror.list_topics(topics.clone(), timeout).await {
        Ok(listing) => return Ok(listing),
        Err(error) => error,
    };
    let SourceError::ClusterChanged { found, .. } = &error else { return Err(refusal_of(&error)) };
    if !is_source_rebuilt(host, name).await {
        return Err(refusal_of(&error));
    }

    if purpose == Purpose::Preview {
        let message = format!(
            "the source was rebuilt from this cluster, and is now cluster {found}. A start \
             accepts that cluster, and only then can the logs be compared"
        );
        return Err(StartError::new(ErrorCode::InconsistentClusterId, message));
    }
    if !accept_rebuilt_source(host, name, found).await {
        return Err(refusal_of(&error));
    }

    // The mirror reconnects for the new id, which may interrupt the next request.
    match mirror.list_topics(topics.clone(), timeout).await {
        Ok(listing) => Ok(listing),
        Err(_) => mirror.list_topics(topics, timeout).await.map_err(|error| refusal_of(&error)),
    }
}

/// Refuses the running topics that match the patterns, and that the mirror's user may no longer
/// describe. A `listing` of all topics omits them, just like deleted ones.
pub(super) async fn hidden(
    context: &RequestContext,
    name: &str,
    listing: &TopicListing,
    patterns: &TopicPatterns,
) -> Result<Vec<MirrorTopicResult>, StartError> {
    let image = context.broker.host.image();
    let unlisted: Vec<_> = image
        .followed_topics(name)
        .map(|topic| topic.name.clone())
        .filter(|topic| patterns.matches(topic) && !listing.topics.contains_key(topic))
        .collect();
    if unlisted.is_empty() {
        return Ok(Vec::new());
    }

    let mirror = handle(context, name).await?;
    let named = mirror.list_topics(Some(unlisted), SOURCE_TIMEOUT).await;
    let refused = named.map_err(|error| refusal_of(&error))?.refused.into_iter();
    let denied = refused.filter(|(_, error)| matches!(error, SourceError::NotAuthorized { .. }));
    Ok(denied.map(|(topic, error)| refusal_of(&error).result(topic.to_string())).collect())
}
