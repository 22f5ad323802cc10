//! Has the controller record the ids that topics got at the source in an upgrade.

use std::collections::BTreeSet;

use protocol::ids::TopicId;
use protocol::messages::RecordMirrorStatusRequest;
use protocol::messages::record_mirror_status_request::SourceTopicId;

use super::SyncContext;
use crate::mirrors::source::survey::Survey;
use crate::mirrors::watch;

/// Ids per request; the next sync records the others.
const IDS_MAX: usize = 5_000;

/// Only the ids of topics that are `mirroring` are accepted: fetchers compare the logs whenever
/// they reconnect, and a topic that was created again fails there.
pub(super) async fn record_first(
    context: &SyncContext,
    survey: &Survey,
    mirroring: &BTreeSet<TopicId>,
) {
    let agreeing = survey.first_ids().iter().filter(|(here, _)| mirroring.contains(here));
    let source_topic_ids: Vec<SourceTopicId> = agreeing
        .take(IDS_MAX)
        .map(|(here, at_source)| SourceTopicId { topic_id: here.0, source_id: at_source.0 })
        .collect();
    if source_topic_ids.is_empty() {
        return;
    }
    let mirror = context.mirror().to_owned();
    tracing::info!(mirror, topics = source_topic_ids.len(), "the source now has topic ids");
    let status = RecordMirrorStatusRequest { mirror, source_topic_ids, ..Default::default() };
    watch::record(&context.host, status).await;
}
