//! AttachMirrorTopics, FreezeMirrorTopics and UpdateBackfill: the controller stores the topics and
//! the checkpoints of a backfill.

use protocol::ids::PartitionIndex;
use protocol::messages::update_backfill_request::BackfillUpdate;
use protocol::messages::{
    AttachMirrorTopicsRequest, AttachMirrorTopicsResponse, FreezeMirrorTopicsRequest,
    FreezeMirrorTopicsResponse, UpdateBackfillRequest, UpdateBackfillResponse,
};
use raft::MetadataImage;

use crate::api::admin;
use crate::request::context::RequestContext;

/// Handles an AttachMirrorTopics request.
pub async fn attach(
    context: &RequestContext,
    request: AttachMirrorTopicsRequest,
) -> AttachMirrorTopicsResponse {
    admin::forward(context, request).await
}

/// Handles a FreezeMirrorTopics request.
pub async fn freeze(
    context: &RequestContext,
    request: FreezeMirrorTopicsRequest,
) -> FreezeMirrorTopicsResponse {
    admin::forward(context, request).await
}

/// Handles an UpdateBackfill request.
pub async fn update(
    context: &RequestContext,
    request: UpdateBackfillRequest,
) -> UpdateBackfillResponse {
    admin::forward(context, request).await
}

/// Whether a request moves a partition to another phase. Only such requests are audited, because
/// a backfill stores many checkpoints a second.
pub fn changes_phase(context: &RequestContext, request: &UpdateBackfillRequest) -> bool {
    let image = context.broker.host.image();
    request.topics.iter().any(|topic| {
        topic.partitions.iter().any(|update| is_new_phase(&image, &topic.topic_name, update))
    })
}

fn is_new_phase(image: &MetadataImage, topic: &str, update: &BackfillUpdate) -> bool {
    let index = PartitionIndex(update.partition_index);
    let partition = image.topics.by_name(topic).and_then(|topic| topic.partitions.get(&index));
    let stored = partition.and_then(|partition| partition.backfill());
    // An update with an old version only reads.
    match stored {
        Some(stored) => update.version > stored.version && update.phase != stored.phase.code(),
        None => update.version > 0,
    }
}
