//! Checks whether the source would accept forwarded writes, so that the operator learns of a
//! missing right before a producer fails.

use protocol::messages::{MetadataRequest, MetadataResponse};
use raft::acl::Operation;

use super::{SOURCE_DEADLINE, SyncContext, expect};
use crate::mirrors::error::Error;
use crate::mirrors::source::survey::metadata_request;

/// The problem that checks and descriptions report if the mirror may not write to a topic.
pub const NEEDS_WRITE: &str = "the mirror's user needs WRITE at the source to forward writes";

/// The topics that forward writes, although the mirror's user may not write to them at the
/// source.
pub(super) async fn denied(context: &SyncContext) -> Result<Vec<String>, Error> {
    let image = context.host.image();
    let topics =
        image.mirror_topics(context.mirror()).filter(|topic| image.forwards_writes(topic.id));
    let names: Vec<_> = topics.map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let request = MetadataRequest {
        include_topic_authorized_operations: true,
        ..metadata_request(Some(&names))
    };
    let response: MetadataResponse =
        expect(context.client.call_any(request, SOURCE_DEADLINE).await)?;
    let described: Vec<_> =
        response.topics.into_iter().filter(|topic| topic.error_code == 0).collect();
    if described.iter().any(|topic| topic.topic_authorized_operations < 0) {
        return Err(Error::RightsNotReported);
    }
    let write_bit = 1 << Operation::Write.code();
    let denied =
        described.into_iter().filter(|topic| topic.topic_authorized_operations & write_bit == 0);
    Ok(denied.filter_map(|topic| topic.name).collect())
}

/// Records in each topic's status whether the source denies writes. If the source does not
/// respond, the status stays as it is.
pub(super) async fn note(context: &SyncContext) {
    let Ok(mut denied) = denied(context).await else { return };
    denied.sort_unstable();
    for topic in context.host.image().mirror_topics(context.mirror()) {
        let is_denied = denied.binary_search_by_key(&topic.name.as_str(), String::as_str).is_ok();
        context.shared.syncs.edit_topic(topic.id, |status| status.is_write_denied = is_denied);
    }
}
