//! Refuses a change of a share group's start offsets that a forwarding mirror would undo.
//!
//! Nothing about a share group is forwarded, so a group that has moved here leaves its old start
//! offsets at the source. The sync copies those wherever the group has a lower offset, or none.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::{TopicId, TopicIdPartition};
use raft::{MetadataImage, MirrorName};

use crate::api::groups::{GroupError, is_from_mirror};
use crate::mirrors::standby::forwarding::source_admin::{QUERY_WAIT, SourceAdmin, until_failover};
use crate::request::context::RequestContext;

/// Checks a change in the `topics`. `is_undone_by` gets each of the source's offsets in them.
pub(in crate::api) async fn check_lasts(
    context: &RequestContext,
    group: &str,
    topics: Vec<&str>,
    is_undone_by: &(dyn Fn(TopicIdPartition, i64) -> bool + Sync),
) -> Result<(), GroupError> {
    if is_from_mirror(context) {
        return Ok(());
    }
    let broker = &context.broker;
    let by_mirror = forwarded_topics(&broker.host.image(), group, topics);
    for (mirror, topics) in by_mirror {
        let query = async {
            let source = SourceAdmin::of(&broker.host, &broker.mirrors, &mirror).await?;
            source.share_offsets(group, &topics).await
        };
        let found = until_failover(&broker.host, &mirror, QUERY_WAIT, Box::pin(query)).await;
        let Some(Ok(offsets)) = found else {
            let message = format!("The source of mirror '{mirror}' did not respond. Try again.");
            return Err(GroupError::new(ErrorCode::CoordinatorLoadInProgress, message));
        };
        if offsets.into_iter().any(|(partition, offset)| is_undone_by(partition, offset)) {
            let message = format!(
                "Mirror '{mirror}' would replace these offsets with those that the share group \
                 has at its source. Send the request to the source first, and then repeat it on \
                 this cluster."
            );
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
    }
    Ok(())
}

/// The topics in which a forwarding mirror copies the group's offsets, with their ids.
fn forwarded_topics<'a>(
    image: &MetadataImage,
    group: &str,
    names: Vec<&'a str>,
) -> BTreeMap<MirrorName, BTreeMap<&'a str, TopicId>> {
    let mut by_mirror: BTreeMap<MirrorName, BTreeMap<_, _>> = BTreeMap::new();
    for name in names {
        if let Some(topic) = image.topics.by_name(name)
            && !image.is_gone_at_source(topic.id)
            && let Some(mirror) = image.forwarding_mirror(topic)
        {
            by_mirror.entry(mirror.clone()).or_default().insert(name, topic.id);
        }
    }
    by_mirror.retain(|mirror, _| {
        image.group_patterns(mirror).is_some_and(|patterns| patterns.matches(group))
    });
    by_mirror
}
