//! Decides which attached topics a start replaces with mirror topics that have the source's id.
//! That deletes their logs, so each leader first verifies that the source has all its records.

use std::collections::BTreeSet;

use protocol::ids::TopicId;
use protocol::messages::StartMirroringRequest;
use protocol::messages::preview_mirror_start_response::StartPreview;
use protocol::messages::start_mirror_topics_response::MirrorTopicResult;

use super::truncations;
use crate::request::context::RequestContext;

/// Fills in the topics that the request replaces. Removes those that cannot be verified now, and
/// returns their errors.
///
/// A topic whose records the source no longer has completely is not replaced. It keeps its id and
/// starts like any stopped topic, so that its records are discarded only with consent.
pub(super) async fn choose(
    context: &RequestContext,
    request: &mut StartMirroringRequest,
) -> Vec<MirrorTopicResult> {
    let image = context.broker.host.image();
    let mirror = &request.mirror_name;
    let candidates = request.topics.iter().filter(|requested| {
        let topic = image.topics.by_name(&requested.topic_name);
        topic.is_some_and(|topic| image.is_replaceable(mirror, topic, TopicId(requested.topic_id)))
    });
    let mut previews: Vec<StartPreview> = candidates
        .map(|requested| StartPreview { name: requested.topic_name.clone(), ..Default::default() })
        .collect();
    truncations::add(context, mirror, &mut previews).await;

    let verified = previews.iter().filter(|preview| loses_nothing(preview));
    request.replaced_topics = verified.map(|preview| preview.name.clone()).collect();
    previews.retain(|preview| preview.error_code != 0);
    let unverified = BTreeSet::from_iter(previews.iter().map(|preview| &preview.name));
    request.topics.retain(|topic| !unverified.contains(&topic.topic_name));
    request.redirect_clients &= unverified.is_empty();
    previews.into_iter().map(MirrorTopicResult::from).collect()
}

fn loses_nothing(preview: &StartPreview) -> bool {
    preview.error_code == 0
        && preview.records_to_truncate == 0
        && preview.records_deleted_at_source == 0
}
