//! Reports to the controller, which keeps the history of each mirror partition and the status of
//! each mirror.

use std::sync::Arc;
use std::time::Duration;

use protocol::messages::record_mirror_events_request::PartitionEvent;
use protocol::messages::{RecordMirrorEventsRequest, RecordMirrorStatusRequest};

use crate::host::Host;
use crate::host::controller_client;

/// Timeout for finding and calling the controller.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for a status is shorter, because an operator may be waiting.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Events per request.
const EVENTS_MAX: usize = 1_000;

/// Best effort: callers report again until the image shows their events.
pub(super) async fn report(host: Arc<Host>, events: Vec<PartitionEvent>) {
    for events in events.chunks(EVENTS_MAX) {
        let request =
            RecordMirrorEventsRequest { broker_id: host.node_id().0, events: events.to_vec() };
        if let Err(error) = controller_client::call(&host, request.into(), TIMEOUT).await {
            return tracing::debug!(%error, "could not record events of mirror partitions");
        }
    }
}

/// Sends a mirror's status to the controller. A failure is only logged, because the next
/// sync or check sends the status again.
pub(crate) async fn record_status(host: &Arc<Host>, status: RecordMirrorStatusRequest) {
    if let Err(error) = controller_client::call(host, status.into(), STATUS_TIMEOUT).await {
        tracing::debug!(%error, "could not record the status of a mirror");
    }
}
