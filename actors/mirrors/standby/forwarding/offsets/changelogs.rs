//! Keeps a new instance of a Kafka Streams application out of its group until the application's
//! changelogs have been copied. It gets the source's offsets, so it needs the source's state too.
//!
//! Holding back the offsets would not be enough: Streams reads the ends of its changelogs as soon
//! as it has its tasks. A classic join lists no changelogs, so they are recognised by name.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::standby::offset_call::OffsetFailure;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicIdPartition;
use raft::{MetadataImage, MirrorName};
use tokio::time::{sleep, timeout};

use super::reads::{LOG_WAIT_PAUSE, remove_reached, source_ends};
use super::{TIMEOUT, context_of};
use crate::host::Host;
use crate::limits::log_limit::Shortened;
use crate::mirrors::RunningMirrors;

/// Waits until a group's forwarded changelogs have all records that their source has now.
///
/// # Errors
/// A retriable code, if a copy stays behind or the source does not report where its log ends.
pub(crate) async fn await_copies(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    group_id: &str,
) -> Result<(), ErrorCode> {
    let image = host.image();
    for mirror in host.standby.offset_owners.mirrors_of(&image, group_id) {
        let ids = changelogs(host, &image, &mirror, group_id);
        if ids.is_empty() {
            continue;
        }
        let copying = Box::pin(catch_up(host, mirrors, &mirror, &ids));
        if !timeout(TIMEOUT, copying).await.unwrap_or(false) {
            let message = "a Streams application cannot join its group yet, because the source \
                           may have newer records in its changelogs";
            let limit = &host.standby.log_limit;
            limit.admit((group_id, message), host.clock.now(), || {
                tracing::warn!(%mirror, group = ?Shortened(group_id), "{message}");
            });
            return Err(OffsetFailure::RETRY);
        }
    }
    Ok(())
}

/// The partitions of a mirror's forwarded topics with a name like `GROUP-STORE-changelog`.
fn changelogs(
    host: &Host,
    image: &Arc<MetadataImage>,
    mirror: &MirrorName,
    group_id: &str,
) -> BTreeSet<TopicIdPartition> {
    let topics = image.mirror_topics(mirror).filter(|topic| {
        let rest = topic.name.as_str().strip_prefix(group_id);
        rest.is_some_and(|rest| rest.starts_with('-') && rest.ends_with("-changelog"))
            && host.standby.offset_owners.of(image, group_id, topic.id).is_some()
    });
    let ids = topics.flat_map(|topic| {
        let topic_id = topic.id;
        topic.partitions.keys().map(move |&partition| TopicIdPartition { topic_id, partition })
    });
    ids.collect()
}

/// Waits for the logs here to reach the source's ends. Returns false if one of those is unknown.
async fn catch_up(
    host: &Arc<Host>,
    mirrors: &RunningMirrors,
    mirror: &MirrorName,
    ids: &BTreeSet<TopicIdPartition>,
) -> bool {
    let Some(context) = context_of(host, mirrors, mirror).await else { return false };
    let mut ends = source_ends(&context, &host.image(), ids).await;
    if !ids.iter().all(|id| ends.contains_key(id)) {
        return false;
    }
    loop {
        remove_reached(host, &mut ends).await;
        if ends.is_empty() {
            return true;
        }
        sleep(LOG_WAIT_PAUSE).await;
    }
}
