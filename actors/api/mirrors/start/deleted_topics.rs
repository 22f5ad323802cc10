//! Keeps a failback from bringing back a topic that was deleted here before the failover. The
//! source still has its copy, which is read-only and waits for the deletion delay.

use std::collections::BTreeSet;

use mirror::loss::TopicLoss;
use protocol::messages::StartMirroringRequest;
use protocol::messages::describe_mirror_details_response::DescribedMirrorTopic;

use crate::host::Host;
use crate::mirrors::source::{self, loops};

/// The source's copies of deleted topics, if the request starts a topic that is not active yet.
/// A source that does not describe its mirrors has none.
pub(super) async fn find(host: &Host, request: &StartMirroringRequest) -> BTreeSet<String> {
    let image = host.image();
    let mirror = &request.mirror_name;
    let is_active =
        |name: &str| image.topics.by_name(name).is_some_and(|topic| topic.is_active_in(mirror));
    let Ok(config) = image.mirror_config(mirror) else { return BTreeSet::new() };
    if request.topics.iter().all(|topic| is_active(&topic.topic_name)) {
        return BTreeSet::new();
    }

    let client = source::client(host, &config, mirror);
    let mirrors = loops::source_mirrors(host, &client).await.unwrap_or_default();
    // If this cluster was rebuilt, the source's mirror knows it by another id.
    let failed_over = mirrors.others.iter().filter(|mirror| {
        mirror.topics.iter().all(|topic| is_deleted_copy(topic) || !loops::is_active(topic))
    });
    let topics = mirrors.from_here.iter().chain(failed_over).flat_map(|mirror| &mirror.topics);
    let deleted = topics.filter(|topic| is_deleted_copy(topic) && !is_active(&topic.topic_name));
    deleted.map(|topic| topic.topic_name.clone()).collect()
}

fn is_deleted_copy(topic: &DescribedMirrorTopic) -> bool {
    loops::is_active(topic)
        && topic.partitions.iter().any(|partition| {
            TopicLoss::decode(partition.source_loss).is_some_and(TopicLoss::is_deletion)
        })
}
