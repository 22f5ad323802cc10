//! Deletes topics. No deletion is ever sent to a mirror's source, so that one command cannot
//! destroy both copies of a topic.
//!
//! The controller refuses to delete a topic whose writes are forwarded, because the client would
//! believe that the source's topic is gone. This broker then queries the source, and repeats the
//! request with the mirror's authority for the topics that the source no longer has.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicName};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use raft::{MetadataImage, MirrorName};

use super::{forward, refuse};
use crate::host::controller_client::{self, Forwarding};
use crate::host::peers::typed;
use crate::mirrors::forwarding::source_admin::{QUERY_WAIT, SourceAdmin, until_failover};
use crate::request::context::RequestContext;

/// A topic that the controller has kept, because its writes are forwarded.
struct KeptTopic {
    name: TopicName,
    id: TopicId,
    /// The index of its result in the response.
    position: usize,
}

pub(super) async fn delete_topics(
    context: &RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let timeout_ms = request.timeout_ms;
    let mut response: DeleteTopicsResponse = forward(context, request).await;
    let kept = kept_topics(&context.broker.host.image(), &response);
    for (mirror, topics) in kept {
        let gone = Box::pin(missing_at_source(context, &mirror, topics)).await;
        if !gone.is_empty() {
            Box::pin(delete_copies(context, &gone, timeout_ms, &mut response)).await;
        }
    }
    response
}

fn kept_topics(
    image: &MetadataImage,
    response: &DeleteTopicsResponse,
) -> BTreeMap<MirrorName, Vec<KeptTopic>> {
    let mut by_mirror: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (position, result) in response.responses.iter().enumerate() {
        let topic = match &result.name {
            Some(name) => image.topics.by_name(name),
            None => image.topics.visible_by_id(TopicId(result.topic_id)),
        };
        if result.error_code == ErrorCode::PolicyViolation.code()
            && let Some(topic) = topic
            && let Some(mirror) = image.forwarding_mirror(topic)
        {
            let kept = KeptTopic { name: topic.name.clone(), id: topic.id, position };
            by_mirror.entry(mirror.clone()).or_default().push(kept);
        }
    }
    by_mirror
}

/// A source that does not respond may still have all the topics.
async fn missing_at_source(
    context: &RequestContext,
    mirror: &str,
    mut topics: Vec<KeptTopic>,
) -> Vec<KeptTopic> {
    let broker = &context.broker;
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    let query = async {
        SourceAdmin::of(&broker.host, &broker.mirrors, mirror).await?.missing_topics(names).await
    };
    match until_failover(&broker.host, mirror, QUERY_WAIT, Box::pin(query)).await {
        Some(Ok(missing)) => topics.retain(|topic| missing.contains(&topic.name)),
        failure => {
            tracing::debug!(mirror, ?failure, "the source has not confirmed a deletion");
            topics.clear();
        }
    }
    topics
}

/// Replaces the refusals of these topics in `response`. The request names ids, because the copy of
/// a new topic may have one of the names by now. It still needs the caller's permissions.
async fn delete_copies(
    context: &RequestContext,
    copies: &[KeptTopic],
    timeout_ms: i32,
    response: &mut DeleteTopicsResponse,
) {
    let topics = copies.iter().map(|copy| DeleteTopicState { name: None, topic_id: copy.id.0 });
    let request =
        DeleteTopicsRequest { topics: topics.collect(), timeout_ms, ..Default::default() }.into();
    let forwarding = Forwarding { for_mirror: true, ..context.forwarding() };
    let outcome = controller_client::forward(&context.broker.host, forwarding, &request).await;
    let repeated: DeleteTopicsResponse =
        outcome.and_then(typed).unwrap_or_else(|error| refuse(context, &request, &error));
    response.throttle_time_ms = response.throttle_time_ms.max(repeated.throttle_time_ms);
    let by_id = BTreeMap::from_iter(copies.iter().map(|copy| (copy.id.0, copy)));
    for mut result in repeated.responses {
        if let Some(copy) = by_id.get(&result.topic_id) {
            result.name = Some(copy.name.to_string());
            response.responses[copy.position] = result;
        }
    }
}
