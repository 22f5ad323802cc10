//! The requests between nodes that lead to an automatic failover, and its status for clients.

use std::sync::Arc;

use mirror::standby::automatic_failover::{AutomaticFailoverStatus, Evidence};
use mirror::standby::recovery_point::has_direct_writers;
use protocol::api::Response;
use protocol::error_code::ErrorCode;
use protocol::ids::NodeId;
use protocol::messages::{
    FailOverMirrorRequest, PollSourceSilenceRequest, PollSourceSilenceResponse,
};

use crate::api::audit;
use crate::api::cluster::quorum;
use crate::api::mirrors::describe;
use crate::coordinators::locate::mirror_coordinator;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;

/// Stands for the operator in the audit log. No login has a principal of this type.
const PRINCIPAL: &str = "System:automatic-failover";

/// `None` if the mirror has no `mirror.failover.after.ms`.
pub fn status(broker: &Broker, mirror: &str) -> Option<AutomaticFailoverStatus> {
    let image = broker.host.image();
    let after_ms = image.failover_after_ms(mirror)?;
    let now = broker.host.clock.now();
    Some(image.suspended_failover(mirror).unwrap_or_else(|| match broker.mirrors.get(mirror) {
        Some(handle) => handle.shared().standby.failover.lock().status(after_ms, now),
        None => mirror::standby::automatic_failover::Monitor::default().status(after_ms, now),
    }))
}

/// Handles a PollSourceSilence request.
pub async fn poll(
    broker: &Arc<Broker>,
    request: PollSourceSilenceRequest,
) -> PollSourceSilenceResponse {
    let PollSourceSilenceRequest { mirror, coordinator_id, evidence, status } = request;
    let host = &broker.host;
    let image = broker.host.image();
    let is_coordinator = mirror_coordinator(&image, &mirror) == Some(NodeId(coordinator_id));
    let Some(handle) = broker.mirrors.get(mirror.as_str()).filter(|_| is_coordinator) else {
        let error_code = ErrorCode::NotCoordinator.code();
        return PollSourceSilenceResponse { error_code, ..Default::default() };
    };
    let shared = handle.shared();
    let mut response = PollSourceSilenceResponse {
        silent_ms: shared.standby.silent_ms(&broker.host.clock),
        ..Default::default()
    };
    let is_due = response.silent_ms >= status.after_ms;
    if let Some(status) =
        AutomaticFailoverStatus::from_wire(status).filter(|_| coordinator_id != host.node_id().0)
    {
        let mut monitor = shared.standby.failover.lock();
        monitor.evidence = Evidence::from_wire(evidence);
        monitor.set_status(status, host.clock.now());
    }
    if is_due {
        let rows = describe::led_here(broker, &image, &[mirror]).await;
        response.has_direct_writers = rows.values().any(has_direct_writers);
    }
    response
}

/// Handles a FailOverMirror request. The audit log shows it as the stop that it makes.
pub async fn fail_over(context: &RequestContext, request: FailOverMirrorRequest) -> Response {
    let mirror = request.mirror.clone();
    let duration_ms = request.duration_ms;
    let stop = context.broker.host.image().failover_stop(&mirror).into();
    let mut line = audit::line_of(PRINCIPAL, context, &stop);
    line.on_authorized();
    let response = quorum::submit(context, request).await;
    audit::finish(&context.broker, line, &response);
    if response.error_code() == 0 {
        tracing::warn!(
            mirror,
            duration_ms,
            "failed over automatically. Keep applications away from the source, and see \
             'heliograph standby status'"
        );
    }
    response
}
