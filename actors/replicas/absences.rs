//! Keeps a replica of a mirrored or stopped topic from missing tombstones and markers while it is
//! out of sync. A copied one can expire at once, because it keeps the source's time of expiry.
//!
//! None expires while a replica is away ([`holds_back_expiry`]). After a while, the leader has the
//! controller record the absence instead. Compaction then goes on, and the replica compares its
//! keys with the leader's before it rejoins the ISR (`deleted_keys.rs`).

use std::sync::Arc;
use std::time::Duration;

use protocol::ids::TopicIdPartition;
use raft::{MetadataImage, MirrorEventKind, PartitionImage};

use super::ReplicasState;
use crate::host::Host;
use crate::partition::mirror::holes::{self, holds_back_expiry};
use crate::runtime::tasks::AbortOnDrop;

/// A replica is waited for as long as `delete.retention.ms`, within these limits. So a restart
/// usually needs no comparison.
const WAIT_MS_MIN: i64 = 1_000;
const WAIT_MS_MAX: i64 = 600_000;

/// Runs a task for as long as this node leads a partition whose absent replicas are not recorded.
pub(super) fn watch_if_due(
    state: &mut ReplicasState,
    image: &MetadataImage,
    id: TopicIdPartition,
) {
    let leader = image.logs().partition(id).and_then(|partition| partition.leader);
    if leader != Some(state.host.node_id()) || !holes::has_unrecorded_absence(image, id) {
        state.absences.remove(&id);
    } else if !state.absences.contains_key(&id) {
        let task = state.tasks.spawn_background(record_later(Arc::clone(&state.host), id));
        state.absences.insert(id, AbortOnDrop::new(task));
    }
}

async fn record_later(host: Arc<Host>, id: TopicIdPartition) {
    let name = host.image().logs().by_id(id.topic_id).map(|topic| topic.name.clone());
    let Some(name) = name else { return };

    loop {
        let wait_ms = host.settings().topic(&name).delete_retention_ms;
        let wait_ms = wait_ms.clamp(WAIT_MS_MIN, WAIT_MS_MAX).unsigned_abs();
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        let is_compacted = host.settings().topic(&name).cleanup_policy.compact;
        if !is_compacted || !holds_back_expiry(&host.image(), id) {
            continue;
        }

        let event = MirrorEventKind::ReplicasAway.event(id, host.clock.wall_time());
        let is_recorded = |partition: &PartitionImage| !partition.has_unrecorded_absence();
        if let Err(error) = Box::pin(holes::record(&host, id, event, is_recorded)).await {
            tracing::debug!(partition = %id, %error, "an absent replica is not recorded yet");
        }
    }
}
