//! Completes a round trip, for which a mirror must know what its source has copied from here:
//!
//! - Once the source mirrors a stopped topic, the topic keeps no more tombstones for that.
//! - A source that was rebuilt has another cluster id. A start accepts it if it has taken over the
//!   mirror's topics from here, because it then has the same topics and records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mirror::MirroringState;
use mirror::patterns::PatternSet;
use protocol::messages::describe_mirror_details_response::DescribedMirrorTopic;
use protocol::messages::record_mirror_status_request::ReturnedTopic;
use protocol::messages::{RecordMirrorStatusRequest, RecordSourceClusterIdRequest};
use raft::{MetadataImage, TopicImage};

use super::context::{CALL_TIMEOUT, MirrorContext};
use super::history;
use super::source::{self, loops};
use crate::host::{Host, controller_client};

/// How long this broker's image may take to show a new cluster id.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Has the controller record the stopped topics that the source has mirrored back.
pub(super) async fn sync(context: &MirrorContext) {
    let MirrorContext { host, client, .. } = context;
    let mirror = context.mirror();
    let image = host.image();
    let is_awaited = |topic: &TopicImage| {
        image.keeps_tombstones(topic.id)
            && host.settings().log_config(&topic.name).compaction.is_some()
    };
    if !image.has_mirror_ownership_formats()
        || !image.mirror_topics(mirror).any(|topic| is_awaited(topic))
    {
        return;
    }

    // Until the source has said so, the tombstones stay.
    let copies = loops::copies_from_here(host, client).await.unwrap_or_default();
    let returned = copies.iter().filter_map(|copy| {
        let topic = image.topics.by_name(&copy.topic_name)?;
        let stopped_at_ms = topic.last_stop_time().0;
        (is_awaited(topic) && has_caught_up(copy, topic.partitions.len()))
            .then_some(ReturnedTopic { topic_id: topic.id.0, stopped_at_ms })
    });
    let returned_topics: Vec<_> = returned.collect();
    if !returned_topics.is_empty() {
        let mirror = mirror.to_owned();
        let status = RecordMirrorStatusRequest { mirror, returned_topics, ..Default::default() };
        history::record_status(host, status).await;
    }
}

/// Whether all partitions of a copy have caught up. It then needs only the tombstones that any
/// mirror needs, and repairs its keys if it misses some.
fn has_caught_up(copy: &DescribedMirrorTopic, partitions: usize) -> bool {
    copy.partitions.len() == partitions
        && copy.partitions.iter().all(|partition| {
            partition.state == MirroringState::Mirroring.name()
                && partition.lag >= 0
                && !partition.copy_incomplete
        })
}

/// Whether the cluster to which a mirror's address leads has taken over all topics that the mirror
/// has stopped and does not exclude. One that has only some, or still copies, may be a third one.
pub(crate) async fn is_source_rebuilt(host: &Host, mirror: &str) -> bool {
    let image = host.image();
    let Ok(config) = image.mirror_config(mirror) else { return false };
    let Ok(excluded) = PatternSet::new(&config.topics_exclude) else { return false };
    let topics = image.protected_topics(mirror).filter(|topic| !excluded.matches(&topic.name));
    let topics: BTreeSet<&str> = topics.map(|topic| topic.name.as_str()).collect();
    if topics.is_empty() || !image.has_stopped_all(mirror) {
        return false;
    }

    let client = source::client(host, &config, mirror);
    let copies = loops::copies_from_here(host, &client).await.unwrap_or_default();
    let stopped = copies.iter().filter(|copy| !loops::is_active(copy));
    topics.is_subset(&stopped.map(|copy| copy.topic_name.as_str()).collect())
}

/// Makes the cluster `found` the source of a mirror. Returns whether that has worked.
pub(crate) async fn accept_rebuilt_source(host: &Arc<Host>, mirror: &str, found: &str) -> bool {
    tracing::info!(mirror, cluster_id = found, "the source was rebuilt from this cluster");
    let request = RecordSourceClusterIdRequest {
        mirror: mirror.to_owned(),
        cluster_id: found.to_owned(),
        is_rebuilt: true,
    };
    if let Err(error) = controller_client::call(host, request.into(), CALL_TIMEOUT).await {
        tracing::warn!(mirror, %error, "the source's new cluster id may not be recorded");
    }
    let is_recorded =
        |image: &MetadataImage| image.mirrors.source_cluster_id(mirror) == Some(found);
    host.wait_for_image(IMAGE_TIMEOUT, is_recorded).await
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;

    use super::*;

    #[test]
    fn copy_has_caught_up_only_if_every_partition_is_known_to() {
        let partition = |state: MirroringState, lag, copy_incomplete| DescribedMirrorPartition {
            state: state.name().to_owned(),
            lag,
            copy_incomplete,
            ..DescribedMirrorPartition::default()
        };
        let busy = partition(MirroringState::Mirroring, 3, false);
        for (second, expected) in [
            (Some(busy.clone()), true),
            (None, false),
            (Some(partition(MirroringState::Mirroring, 3, true)), false),
            (Some(partition(MirroringState::Mirroring, -1, false)), false),
            (Some(partition(MirroringState::Preparing, 0, false)), false),
        ] {
            let partitions = [busy.clone()].into_iter().chain(second).collect();
            let copy = DescribedMirrorTopic { partitions, ..DescribedMirrorTopic::default() };
            assert_eq!(has_caught_up(&copy, 2), expected, "{copy:?}");
        }
    }
}
