//! Reports to the controller the topic ids that a source has assigned when it was upgraded.

use std::collections::BTreeSet;

use protocol::ids::TopicId;
use protocol::messages::RecordMirrorStatusRequest;
use protocol::messages::record_mirror_status_request::SourceTopicId;

use crate::mirrors::context::MirrorContext;
use crate::mirrors::history;
use crate::mirrors::source::scan::MetadataScan;

/// The maximum number of ids in one request. The next sync records the rest.
const IDS_MAX: usize = 5_000;

/// Records the source's id for each topic in `mirroring` that has no source id yet.
///
/// Only a topic that is still mirroring is known not to have been recreated at the source.
/// Fetchers compare the logs whenever they reconnect, and a recreated topic fails that comparison.
pub(super) async fn record_first(
    context: &MirrorContext,
    scan: &MetadataScan,
    mirroring: &BTreeSet<TopicId>,
) {
    let verified = scan.first_ids().iter().filter(|(local_id, _)| mirroring.contains(local_id));
    let source_topic_ids: Vec<SourceTopicId> = verified
        .take(IDS_MAX)
        .map(|(local_id, source_id)| SourceTopicId {
            topic_id: local_id.0,
            source_id: source_id.0,
        })
        .collect();
    if source_topic_ids.is_empty() {
        return;
    }
    let mirror = context.mirror().to_owned();
    tracing::info!(mirror, topics = source_topic_ids.len(), "the source now has topic ids");
    let status = RecordMirrorStatusRequest { mirror, source_topic_ids, ..Default::default() };
    history::record_status(&context.host, status).await;
}
