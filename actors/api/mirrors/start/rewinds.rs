//! Adds to the preview of a mirror's start the groups whose offsets the start would rewind.

use std::sync::Arc;
use std::time::Duration;

use mirror::problem::Problem;
use protocol::ids::{PartitionIndex, TopicIdPartition};
use protocol::messages::preview_mirror_start_response::{GroupRewind, StartPreview};
use raft::acl::{Operation, ResourceType};
use tokio::time::timeout;

use crate::mirrors::context::MirrorContext;
use crate::mirrors::offsets::rewinds::{self, PlannedStart, Rewind, Rewinds};
use crate::request::context::RequestContext;

/// Time limit for reading the offsets on both clusters.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the rewound groups to `results`, whose truncations must already be filled in. If the
/// offsets cannot be read, this sets `rewinds_error` and leaves the error codes unchanged.
pub(super) async fn add(context: &RequestContext, mirror: &str, results: &mut [StartPreview]) {
    let image = context.broker.host.image();
    let mut start = PlannedStart::default();
    let mut affected = Vec::new();
    for result in results.iter_mut().filter(|result| result.error_code == 0) {
        let Some(topic) = image.topics.by_name(&result.name) else { continue };
        if topic.is_active_in(mirror) && result.truncations.is_empty() {
            continue;
        }
        start.topics.insert(topic.id);
        for truncation in &result.truncations {
            let partition = PartitionIndex(truncation.partition_index);
            let id = TopicIdPartition { topic_id: topic.id, partition };
            start.truncations.insert(id, truncation.offset);
        }
        affected.push((topic.id, result));
    }
    if affected.is_empty() {
        return;
    }
    let predicted = timeout(TIMEOUT, Box::pin(predict(context, mirror, &start))).await;
    let predicted = predicted.unwrap_or(Err(Problem::OffsetsTimedOut));
    let access = context.access();
    for (topic_id, result) in affected {
        match &predicted {
            Ok(rewinds) => {
                let groups = rewinds.get(&topic_id).into_iter().flatten();
                result.rewinds.extend(groups.map(|(group, rewind)| {
                    let is_visible =
                        access.allows(Operation::Describe, ResourceType::Group, group);
                    let group_id = is_visible.then(|| group.clone());
                    let Rewind { distance, loses_progress } = *rewind;
                    GroupRewind { group_id, distance, loses_progress }
                }));
            }
            Err(error) => result.rewinds_error = Some(error.encode()),
        }
    }
}

async fn predict(
    context: &RequestContext,
    mirror: &str,
    start: &PlannedStart,
) -> Result<Rewinds, Problem> {
    let handle =
        super::handle(context, mirror).await.map_err(|error| Problem::other(error.message))?;
    let client = handle.source_client(TIMEOUT).await.ok_or(Problem::Restarting)?;
    let host = Arc::clone(&context.broker.host);
    let shared = Arc::clone(handle.shared());
    rewinds::predict(&MirrorContext { host, shared, client }, start)
        .await
        .map_err(|error| error.problem())
}
