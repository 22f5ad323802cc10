//! Decides which StopMirrorTopics requests are audited. Drains and push-backs send many a second,
//! and only those that change a phase matter.

use protocol::ids::PartitionIndex;
use protocol::messages::StopMirrorTopicsRequest;
use protocol::messages::stop_mirror_topics_request::PushBackUpdate;
use raft::{MetadataImage, StopState};

use crate::request::context::RequestContext;

/// Whether a request stops topics, or begins or ends a phase of a drain or a push-back.
pub fn changes_phase(context: &RequestContext, request: &StopMirrorTopicsRequest) -> bool {
    let host = &context.broker.host;
    let image = host.image();
    if request.is_push_back {
        return request.topics.iter().any(|topic| {
            topic.push_back.iter().any(|update| is_new_phase(&image, &topic.topic_name, update))
        });
    }
    if request.drain_lease_ms < 0 {
        return !request.validate_only;
    }
    let Ok(decision) = image.decide_stop_mirror_topics(request) else { return false };
    let requested = (request.drain_lease_ms > 0).then_some(request.redirect_clients);
    let results = &decision.response.topics;
    let mut topics = results.iter().filter_map(|it| image.topics.by_name(&it.name));
    results.iter().all(|it| it.error_code == 0)
        && topics.any(|topic| host.drains.closes_port(topic.id) != requested)
}

fn is_new_phase(image: &MetadataImage, topic: &str, update: &PushBackUpdate) -> bool {
    let index = PartitionIndex(update.partition_index);
    let partition = image.topics.by_name(topic).and_then(|topic| topic.partitions.get(&index));
    let stored = partition.and_then(|partition| match &partition.stop {
        StopState::Stopped(stop) => stop.push_back.as_ref(),
        _ => None,
    });
    // An update with an old version only reads.
    update.version > stored.map_or(0, |it| it.version)
        && stored.is_none_or(|it| it.phase.code() != update.phase)
}
