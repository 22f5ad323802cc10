//! Which UpdateBackfill requests are audited. The controller stores the checkpoints of a backfill.

use protocol::ids::PartitionIndex;
use protocol::messages::UpdateBackfillRequest;
use protocol::messages::update_backfill_request::BackfillUpdate;
use raft::MetadataImage;

use crate::request::context::RequestContext;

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
