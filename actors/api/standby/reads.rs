//! How a failback affects the requests that read a log.

use protocol::error_code::ErrorCode;
use protocol::ids::TopicId;
use raft::{MetadataImage, MirrorStop, ResourceKind};
use storage::{Error as LogError, ReadMode, ReadView, TimestampedOffset};

/// Keeps consumers away from a topic whose logs are about to be swapped. Other nodes may already
/// have applied the swap, and so give them offsets of the new logs.
///
/// # Errors
/// NOT_LEADER_OR_FOLLOWER, which every client retries.
pub fn check_unsealed(image: &MetadataImage, topic_id: TopicId) -> Result<(), ErrorCode> {
    if image.is_sealed(topic_id) { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(()) }
}

/// Whether the mirror forwards transactions, and its stop writes nothing but their markers. The
/// source writes as many markers before any record is backfilled, so a consumer that stays behind
/// ours skips no acknowledged record. If it were sent back, it would process records twice.
pub fn only_ends_forwarded(image: &MetadataImage, stop: &MirrorStop) -> bool {
    image.has_transactional_ids(&stop.mirror)
        && config::defers_pid_reset(image.configs.settings(ResourceKind::Mirror, &stop.mirror))
}

/// The time of the last write, with the end of what was committed.
pub fn last_write(view: &ReadView, mode: ReadMode) -> Result<Option<TimestampedOffset>, LogError> {
    if matches!(mode, ReadMode::CachedOnly) {
        return Err(LogError::WouldBlock);
    }
    let offset = view.high_watermark();
    let leader_epoch = view.serving().leader_epoch;
    Ok(view.last_write().map(|timestamp| TimestampedOffset { timestamp, offset, leader_epoch }))
}
