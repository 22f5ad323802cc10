//! Stops mirror topics, and previews that. A stop contacts no coordinator and not the source: an
//! operator must always be able to fail over.

use std::collections::BTreeSet;

use mirror::MirroringState;
use protocol::messages::describe_mirror_details_response::DescribedMirrorPartition;
use protocol::messages::preview_mirror_stop_response::TopicBacklog;
use protocol::messages::stop_mirror_topics_response::MirrorTopicResult;
use protocol::messages::{
    DescribeMirrorDetailsRequest, PreviewMirrorStopRequest, PreviewMirrorStopResponse,
    StopMirrorTopicsRequest, StopMirrorTopicsResponse, StopMirroringRequest,
    StopMirroringResponse,
};
use raft::{MetadataImage, MirrorDesired};

use super::{describe, is_writable, wait_for_desired};
use crate::api::admin;
use crate::request::context::RequestContext;

const ENDS_PUSH_BACK: &str = "a stop ends the push-back, and allows writes here. Make sure that \
                              no application runs on the source.";

/// Handles a StopMirrorTopics request.
pub async fn standard(
    context: &RequestContext,
    request: StopMirrorTopicsRequest,
) -> StopMirrorTopicsResponse {
    let mirror_name = request.mirror_name.clone();
    let StopMirroringResponse { throttle_time_ms, error_code, error_message, topics } =
        stop(context, request.into()).await;
    StopMirrorTopicsResponse { throttle_time_ms, error_code, error_message, mirror_name, topics }
}

/// Handles a StopMirroring request.
pub async fn stop(
    context: &RequestContext,
    request: StopMirroringRequest,
) -> StopMirroringResponse {
    let host = &context.broker.host;
    let mirror = request.mirror_name.clone();
    let redirects = request.redirect_clients;
    let before = host.image();
    let mut response: StopMirroringResponse = admin::forward(context, request).await;
    mark_earlier_stops(&before, &mut response.topics);
    let stopped = Vec::from_iter(succeeded(&response.topics));
    wait_for_desired(context, &stopped, MirrorDesired::Stopped).await;
    if redirects && !stopped.is_empty() && stopped.len() == response.topics.len() {
        admin::wait_until_seen(host, |image| image.mirrors.port_leads_here(&mirror)).await;
    }
    response
}

/// Handles a PreviewMirrorStop request.
pub async fn preview(
    context: &RequestContext,
    request: PreviewMirrorStopRequest,
) -> PreviewMirrorStopResponse {
    let mirror_names = vec![request.mirror_name.clone()];
    let before = context.broker.host.image();
    let mut response: PreviewMirrorStopResponse = admin::forward(context, request).await;
    mark_earlier_stops(&before, &mut response.topics);
    let request = DescribeMirrorDetailsRequest { mirror_names, ..Default::default() };
    let described = describe::describe(&context.broker, request).await;
    let stopped = BTreeSet::from_iter(succeeded(&response.topics));
    for topic in described.mirrors.into_iter().flat_map(|mirror| mirror.topics) {
        if stopped.contains(topic.topic_name.as_str()) {
            let records_not_copied = records_not_copied(&topic.partitions).unwrap_or(-1);
            response.backlogs.push(TopicBacklog { name: topic.topic_name, records_not_copied });
        }
    }
    response
}

fn succeeded(results: &[MirrorTopicResult]) -> impl Iterator<Item = &str> {
    results.iter().filter(|result| result.error_code == 0).map(|result| result.name.as_str())
}

/// Marks the topics that were stopped before the request, and warns if it ends their push-back.
fn mark_earlier_stops(before: &MetadataImage, results: &mut [MirrorTopicResult]) {
    for result in results {
        let Some(topic) = before.topics.by_name(&result.name) else { continue };
        result.was_stopped = is_writable(topic);
        if result.was_stopped && topic.is_opened_by_stop() {
            result.error_message.get_or_insert_with(|| ENDS_PUSH_BACK.to_owned());
        }
    }
}

/// How many records the source is known to have that are not copied yet. `None` if the source
/// never reported the end of a partition.
fn records_not_copied(rows: &[DescribedMirrorPartition]) -> Option<i64> {
    let mut total = 0_i64;
    for row in rows.iter().filter(|row| row.state != MirroringState::Stopped.name()) {
        if row.source_offset < 0 || row.destination_offset < 0 {
            return None;
        }
        total = total.saturating_add((row.source_offset - row.destination_offset).max(0));
    }
    Some(total)
}
