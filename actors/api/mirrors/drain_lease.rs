//! StopMirrorTopics with a DrainLeaseMs, which every live broker gets. The controller takes no
//! part, so a lease outlasts its election.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::messages::{
    LeaseMirrorDrainRequest, LeaseMirrorDrainResponse, StopMirrorTopicsRequest,
    StopMirrorTopicsResponse,
};
use raft::MetadataImage;

use crate::host::Host;
use crate::host::peers::Plane;

/// Short, because a silent broker must not delay the next renewal for the others.
const DEADLINE: Duration = Duration::from_secs(1);

/// Leases the topics that the request would stop, unless that would fail for one of them.
pub(super) async fn everywhere(
    host: &Host,
    request: &StopMirrorTopicsRequest,
) -> StopMirrorTopicsResponse {
    let image = host.image();
    let response = match image.decide_stop_mirror_topics(request) {
        Ok(decision) => decision.response,
        Err(error) => StopMirrorTopicsResponse {
            error_code: error.code(),
            error_message: Some(error.to_string()),
            ..StopMirrorTopicsResponse::default()
        },
    };
    if response.topics.is_empty() || response.topics.iter().any(|topic| topic.error_code != 0) {
        return response;
    }
    let lease = &LeaseMirrorDrainRequest {
        topics: response.topics.iter().map(|topic| topic.name.clone()).collect(),
        lease_ms: request.drain_lease_ms,
        closes_port: request.redirect_clients,
        hold_writes: request.hold_writes,
        image_version: host.image_version().cast_signed(),
    };
    let brokers = Vec::from_iter(image.cluster.unfenced().map(|broker| broker.id));
    let calls = brokers.into_iter().map(|node| async move {
        let link = host.peers.link(node, Plane::Data);
        if let Err(error) = link.call(lease.clone().into(), DEADLINE).await {
            tracing::debug!(%node, %error, "a broker did not get the lease of a drain");
        }
    });
    join_all(calls).await;
    response
}

/// Handles a LeaseMirrorDrain request.
pub async fn here(host: &Host, request: &LeaseMirrorDrainRequest) -> LeaseMirrorDrainResponse {
    let duration = Duration::from_millis(u64::try_from(request.lease_ms).unwrap_or(0));
    let has_caught_up =
        |_: &MetadataImage| host.image_version().cast_signed() >= request.image_version;
    if !duration.is_zero() || host.wait_for_image(DEADLINE, has_caught_up).await {
        let image = host.image();
        let topics = request.topics.iter().filter_map(|name| {
            let topic = image.topics.by_name(name)?;
            let mirror = &topic.mirror.as_ref()?.mirror;
            Some((topic.id, request.closes_port.then(|| mirror.clone())))
        });
        host.drains.lease(topics, duration, request.hold_writes);
    }
    LeaseMirrorDrainResponse::default()
}
