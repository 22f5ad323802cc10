//! What happens when a client wants a new topic whose name a mirror reserves.
//!
//! It is never created automatically. Metadata has no place for the reason, so each broker
//! remembers the names for the mirror's check. CreateTopics succeeds, unless the source has the
//! topic: applications such as Kafka Streams create all that they need, and mean that one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use mirror::names::name_fault;
use protocol::error_code::ErrorCode;
use protocol::ids::{NodeId, TopicName};
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::{CreateTopicsRequest, DescribeMirrorDetailsResponse};
use raft::{Listing, MetadataImage, MirrorName, Site};

use super::certificates;
use crate::mirrors::client_queries;
use crate::mirrors::reserved_names::{ReservedNames, SourceTopics};
use crate::request::broker::Broker;

/// A broker or a source that takes longer only keeps names out of a warning.
const BROKER_TIMEOUT: Duration = Duration::from_secs(1);
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes from the `missing` topics those that must not be created automatically.
pub fn refuse_automatic(broker: &Broker, image: &MetadataImage, missing: &mut Vec<&TopicName>) {
    let reserved = ReservedNames::new(image);
    missing.retain(|name| {
        let Some(mirror) = reserved.mirror_of(name) else { return true };
        // A mirror that forwards writes has its source create the topic.
        if image.mirror_policy(mirror).owner == Site::Here
            && let Some(handle) = broker.mirrors.get(mirror)
        {
            handle.shared().refused_names.insert(name);
        }
        false
    });
}

/// Adds the names that this broker has refused to its response for another one.
pub fn with_own(
    broker: &Broker,
    mut response: DescribeMirrorDetailsResponse,
) -> DescribeMirrorDetailsResponse {
    for mirror in &mut response.mirrors {
        mirror.reserved_topics = of_this_broker(broker, &mirror.mirror_name);
    }
    response
}

/// The names that any broker has recently refused, that are still reserved, and that neither
/// cluster has.
pub async fn of_all_brokers(broker: &Broker, mirror: &str) -> Vec<String> {
    let host = &broker.host;
    let image = host.image();
    let has_patterns = image.topic_patterns(mirror).is_some_and(|own| !own.include.is_empty());
    if !has_patterns
        || !image.is_mirror_running(mirror)
        || image.mirror_policy(mirror).owner == Site::Source
    {
        return Vec::new();
    }

    let mut queries = Vec::new();
    for peer in image.cluster.unfenced().filter(|peer| peer.id != host.node_id()) {
        queries.push(of_peer(broker, peer.id, mirror));
    }
    let mut names = join_all(queries).await.concat();
    names.extend(of_this_broker(broker, mirror));

    let reserved = ReservedNames::of_mirrors(&image, |name| name == mirror);
    names.retain(|name| is_new(&image, mirror, name) && reserved.mirror_of(name).is_some());
    if names.is_empty() {
        return names;
    }

    // An exclusion would be the wrong advice for a topic that only waits to be copied.
    let names: BTreeSet<_> = names.iter().map(|name| TopicName::from(name.as_str())).collect();
    let query = async {
        let context = client_queries::context(host, &broker.mirrors, mirror).await.ok()?;
        client_queries::missing_topics(&context, names).await.ok()
    };
    let missing = tokio::time::timeout(SOURCE_TIMEOUT, Box::pin(query)).await.ok().flatten();
    missing.iter().flatten().map(ToString::to_string).collect()
}

/// Whether a topic does not exist here, and is no deleted copy, which only a start brings back.
fn is_new(image: &MetadataImage, mirror: &str, name: &str) -> bool {
    image.topics.by_name(name).is_none()
        && image.mirrors.listing(mirror, name) != Some(Listing::Excluded)
}

fn of_this_broker(broker: &Broker, mirror: &str) -> Vec<String> {
    let handle = broker.mirrors.get(mirror);
    handle.map(|handle| handle.shared().refused_names.recent()).unwrap_or_default()
}

async fn of_peer(broker: &Broker, node: NodeId, mirror: &str) -> Vec<String> {
    let mirrors = vec![mirror.to_owned()];
    let report = certificates::request_report(&broker.host, node, mirrors, BROKER_TIMEOUT).await;
    report.into_iter().flat_map(|mirror| mirror.reserved_topics).collect()
}

/// Takes the topics that a mirror's source has, or may have, out of a request, and returns their
/// results. The mirror begins to copy those that it has, so that the client finds them.
pub async fn take_existing(
    broker: &Broker,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let host = &broker.host;
    let mut results: Vec<CreatableTopicResult> = Vec::new();
    for (mirror, names) in new_topics_by_mirror(&host.image(), request) {
        let topics = Box::pin(SourceTopics::find(host, &broker.mirrors, &mirror, names)).await;
        if !request.validate_only {
            Box::pin(topics.start_copies()).await;
        }

        results.extend(topics.found.iter().map(|name| {
            let message = format!(
                "Topic '{name}' already exists at the source of mirror '{mirror}', which copies \
                 it to this cluster."
            );
            refusal(name, ErrorCode::TopicAlreadyExists, message)
        }));
        results.extend(topics.undecided.iter().map(|name| {
            let message = format!(
                "The source of mirror '{mirror}' has not said whether it has topic '{name}', \
                 which the mirror would copy. Try again. If this persists, check the mirror, or \
                 add the topic to mirror.topics.exclude."
            );
            refusal(name, ErrorCode::RequestTimedOut, message)
        }));
    }

    let refused: BTreeSet<&String> = results.iter().map(|result| &result.name).collect();
    request.topics.retain(|topic| !refused.contains(&topic.name));
    results
}

fn refusal(name: &TopicName, code: ErrorCode, message: String) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_string(),
        error_code: code.code(),
        error_message: Some(message),
        ..CreatableTopicResult::default()
    }
}

/// The request's new topics that a mirror would copy. One that forwards writes passes the request
/// on to its source instead.
fn new_topics_by_mirror(
    image: &MetadataImage,
    request: &CreateTopicsRequest,
) -> BTreeMap<MirrorName, Vec<TopicName>> {
    let reserved = ReservedNames::new(image);
    let mut by_mirror: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in request.topics.iter().filter(|topic| topic.mirror_info.is_none()) {
        let name = &topic.name;
        if name_fault(name).is_none()
            && let Some(mirror) = reserved.mirror_of(name)
            && image.mirror_policy(mirror).owner == Site::Here
            && is_new(image, mirror, name)
        {
            by_mirror.entry(mirror.clone()).or_default().push(TopicName::from(name.as_str()));
        }
    }
    by_mirror
}
