//! LeaseMirrorDrain: the broker that gets the request passes the lease on to every live broker.
//! The controller takes no part, so a lease survives the election of a new one.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::messages::{
    ApplyDrainLeaseRequest, ApplyDrainLeaseResponse, LeaseMirrorDrainRequest,
    LeaseMirrorDrainResponse, MoveMirrorGroupsRequest,
};
use raft::MetadataImage;

use crate::host::Host;
use crate::host::drains::LeaseTerms;
use crate::host::peers::Plane;
use crate::request::context::RequestContext;

/// Short, because a silent broker must not delay the next renewal for the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a request begins or ends a drain, or changes what it does to the bootstrap port. Only
/// such requests are audited, because a drain renews its lease every second.
pub fn is_change(context: &RequestContext, request: &LeaseMirrorDrainRequest) -> bool {
    let host = &context.broker.host;
    let image = host.image();
    let response = preview(&image, request);
    let requested = (request.lease_ms > 0).then_some(request.closes_port);
    let mut topics = response.topics.iter().filter_map(|topic| image.topics.by_name(&topic.name));
    let changes_group = request.group_ids.iter().any(|group| {
        host.drains.is_draining_group(&request.mirror_name, group) != requested.is_some()
    });
    is_granted(request, &response)
        && (changes_group
            || topics.any(|topic| host.drains.closes_port(topic.id, request.run_id) != requested))
}

/// Checks the stop or the move that follows the drain. Each topic has the result of its stop.
fn preview(image: &MetadataImage, request: &LeaseMirrorDrainRequest) -> LeaseMirrorDrainResponse {
    let topics = if request.group_ids.is_empty() {
        image.preview_mirror_stop(&request.to_stop().into_preview()).map(|preview| preview.topics)
    } else {
        let group_move = MoveMirrorGroupsRequest {
            mirror_name: request.mirror_name.clone(),
            group_ids: request.group_ids.clone(),
            ..MoveMirrorGroupsRequest::default()
        };
        image.check_group_move(&group_move).map(|_| Vec::new())
    };
    match topics {
        Ok(topics) => LeaseMirrorDrainResponse { topics, ..Default::default() },
        Err(error) => LeaseMirrorDrainResponse {
            error_code: error.code(),
            error_message: Some(error.to_string()),
            ..LeaseMirrorDrainResponse::default()
        },
    }
}

fn is_granted(request: &LeaseMirrorDrainRequest, response: &LeaseMirrorDrainResponse) -> bool {
    let is_empty = request.group_ids.is_empty() && response.topics.is_empty();
    !is_empty
        && response.error_code == 0
        && response.topics.iter().all(|topic| topic.error_code == 0)
}

/// Handles a LeaseMirrorDrain request.
pub async fn lease_mirror_drain(
    host: &Host,
    request: &LeaseMirrorDrainRequest,
) -> LeaseMirrorDrainResponse {
    let image = host.image();
    let response = preview(&image, request);
    if !is_granted(request, &response) {
        return response;
    }
    let lease = &ApplyDrainLeaseRequest {
        topics: response.topics.iter().map(|topic| topic.name.clone()).collect(),
        lease_ms: request.lease_ms,
        closes_port: request.closes_port,
        hold_writes: request.hold_writes,
        run_id: request.run_id,
        sequence: request.sequence,
        mirror_name: request.mirror_name.clone(),
        group_ids: request.group_ids.clone(),
        image_version: host.image_version().cast_signed(),
    };
    let brokers: Vec<_> = image.cluster.unfenced().map(|broker| broker.id).collect();
    let calls = brokers.into_iter().map(|node| async move {
        let link = host.peers.link(node, Plane::Data);
        if let Err(error) = link.call(lease.clone().into(), TIMEOUT).await {
            tracing::debug!(%node, %error, "a broker did not get the lease of a drain");
        }
    });
    join_all(calls).await;
    response
}

/// Handles an ApplyDrainLease request.
pub async fn apply_drain_lease(
    host: &Host,
    request: &ApplyDrainLeaseRequest,
) -> ApplyDrainLeaseResponse {
    let duration = Duration::from_millis(u64::try_from(request.lease_ms).unwrap_or(0));
    let has_caught_up =
        |_: &MetadataImage| host.image_version().cast_signed() >= request.image_version;
    // A lease ends only once this broker knows of the stop or move that has followed the drain.
    if !duration.is_zero() || host.wait_for_image(TIMEOUT, has_caught_up).await {
        let image = host.image();
        let topics = request.topics.iter().filter_map(|name| {
            let topic = image.topics.by_name(name)?;
            let mirror = &topic.mirror.as_ref()?.mirror;
            Some((topic.id, request.closes_port.then(|| mirror.clone())))
        });
        let terms = LeaseTerms {
            run_id: request.run_id,
            sequence: request.sequence,
            duration,
            holds_writes: request.hold_writes,
        };
        host.drains.lease(topics, terms);
        host.drains.lease_groups(&request.mirror_name, &request.group_ids, terms);
    }
    ApplyDrainLeaseResponse::default()
}
