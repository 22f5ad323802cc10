//! Finds out whether the source would accept forwarded writes, before a client has to.

use protocol::messages::{MetadataRequest, MetadataResponse};
use raft::acl::Operation;

use super::{SOURCE_DEADLINE, SyncContext, expect};
use crate::mirrors::source::survey::metadata_request;

pub const NEEDS_WRITE: &str = "the mirror's user needs WRITE at the source to forward writes";

/// The topics that forward writes, although the mirror's user may not write to them.
pub(super) async fn denied(context: &SyncContext) -> Result<Vec<String>, String> {
    let image = context.host.image();
    let topics = image.mirror_topics(context.mirror()).filter(|it| image.forwards_writes(it.id));
    let names = Vec::from_iter(topics.map(|topic| topic.name.clone()));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let request = MetadataRequest {
        include_topic_authorized_operations: true,
        ..metadata_request(Some(&names))
    };
    let response: MetadataResponse =
        expect(context.client.call_any(request, SOURCE_DEADLINE).await)?;
    let found = Vec::from_iter(response.topics.into_iter().filter(|it| it.error_code == 0));
    if found.iter().any(|topic| topic.topic_authorized_operations < 0) {
        return Err("the source does not report the rights of the mirror's user".to_owned());
    }
    let write = 1 << Operation::Write.code();
    let denied = found.into_iter().filter(|it| it.topic_authorized_operations & write == 0);
    Ok(denied.filter_map(|topic| topic.name).collect())
}

/// Notes those topics for descriptions. Without a response, the earlier notes stay.
pub(super) async fn note(context: &SyncContext) {
    let Ok(mut denied) = denied(context).await else { return };
    denied.sort_unstable();
    for topic in context.host.image().mirror_topics(context.mirror()) {
        let is_denied = denied.binary_search_by_key(&topic.name.as_str(), String::as_str).is_ok();
        context.shared.syncs.edit_topic(topic.id, |status| status.is_write_denied = is_denied);
    }
}
