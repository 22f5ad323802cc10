//! Which records a replica refuses because of full disks. The rules for the whole partition are in
//! `raft/metadata/image/full_disks.rs`, and the log directory guards its reserve by itself.

use std::collections::BTreeSet;

use protocol::batch;
use protocol::ids::{NodeId, TopicIdPartition};
use raft::MetadataImage;
use storage::LogConfig;

use super::ReplicaAppend;
use crate::error::{ActorRefusal, Error};
use crate::host::Host;

/// How much of a full disk's reserve a follower may use to get back into the ISR.
const BACKLOG_BYTES_MAX: i64 = 8 << 20;

/// The error for new records, if the image shows that the partition lacks space.
pub(crate) fn refusal(image: &MetadataImage, id: TopicIdPartition) -> Option<ActorRefusal> {
    if !image.lacks_space(id) {
        return None;
    }
    let brokers = image.full_replicas(image.logs().partition(id)?).collect();
    Some(ActorRefusal::DiskFull { brokers })
}

/// Whether a follower copies nothing, because its disk is full and enough others have space.
pub(super) fn has_stopped_copying(
    image: &MetadataImage,
    id: TopicIdPartition,
    follower: NodeId,
) -> bool {
    image.logs().partition(id).is_some_and(|partition| partition.has_full_disk(follower))
        && !image.lacks_space(id)
}

/// Estimates the size of the committed records that a follower lacks, from those it has fetched.
fn backlog_bytes(append: &ReplicaAppend) -> i64 {
    let last = batch::whole_headers(&append.batches).last();
    let fetched = last.map_or(1, |header| header.next_offset().since(append.fetched_from));
    let missing = append.high_watermark.since(append.fetched_from);
    let bytes = i64::try_from(append.batches.len()).unwrap_or(i64::MAX);
    bytes.saturating_mul(missing) / fetched.max(1)
}

/// Whether a follower with a full disk may use its reserve: only if the partition depends on it,
/// and if it can catch up that way.
pub(super) fn may_use_reserve(
    image: &MetadataImage,
    id: TopicIdPartition,
    follower: NodeId,
    append: &ReplicaAppend,
) -> bool {
    if image.logs().partition(id).is_some_and(|partition| partition.is_in_sync(follower)) {
        !has_stopped_copying(image, id, follower)
    } else {
        image.lacks_space(id) && backlog_bytes(append) <= BACKLOG_BYTES_MAX
    }
}

/// Whether this node's disk has no space for new records of a log with these settings.
pub(super) fn is_full(host: &Host, config: &LogConfig) -> bool {
    host.log_dir().is_ok_and(|logs| logs.space().refuses(config.priority))
}

pub(super) fn check_own_space(host: &Host, config: &LogConfig) -> Result<(), Error> {
    if is_full(host, config) {
        let brokers = BTreeSet::from([host.node_id()]);
        return Err(ActorRefusal::DiskFull { brokers }.into());
    }
    Ok(())
}
