//! Reads the requests of the journal.

use chaos_api::{PartitionEntry, RequestEntry};
use protocol::ids::TopicPartition;

/// The errors with which the test refuses a write. Clients do not simply repeat such a write.
pub const REFUSAL: &str = "INVALID_RECORD";
pub const TOO_LARGE: &str = "MESSAGE_TOO_LARGE";

pub fn is_refused(request: &RequestEntry) -> bool {
    matches!(request.error.as_deref(), Some(REFUSAL | TOO_LARGE))
}

pub fn is_commit(request: &RequestEntry) -> bool {
    matches!(&*request.api, "OffsetCommit" | "TxnOffsetCommit")
}

pub fn is_delivery(request: &RequestEntry) -> bool {
    matches!(&*request.api, "Fetch" | "ShareFetch") && request.responded
}

pub fn is_write(request: &RequestEntry) -> bool {
    request.api == "Produce"
}

pub fn is_write_to(request: &RequestEntry, topic: &str) -> bool {
    is_write(request) && request.partitions.iter().any(|entry| entry.topic == topic)
}

/// Whether its client has learned that it has succeeded.
pub fn is_acknowledged(request: &RequestEntry) -> bool {
    request.responded && request.error.is_none()
}

pub fn ended_ms(request: &RequestEntry) -> f64 {
    request.time_ms + request.duration_ms
}

pub fn partition_of(entry: &PartitionEntry) -> Option<TopicPartition> {
    Some(TopicPartition::new(&*entry.topic, entry.partition?))
}

/// A share fetch can have several entries for one partition.
pub fn entries_for<'a>(
    request: &'a RequestEntry,
    at: &'a TopicPartition,
) -> impl Iterator<Item = &'a PartitionEntry> {
    let entries = request.partitions.iter();
    entries.filter(|entry| {
        entry.partition == Some(at.partition.0) && entry.topic == at.topic.as_str()
    })
}

/// The offset that was committed, looked up or first fetched in a partition.
pub fn offset_in(request: &RequestEntry, at: &TopicPartition) -> Option<i64> {
    entries_for(request, at).find_map(|entry| entry.offset)
}

/// Whether a leader has later stored other records at the offsets of an acknowledged write.
pub fn is_overwritten_by(write: &RequestEntry, later: &RequestEntry) -> bool {
    let is_reused = |entry: &PartitionEntry| {
        let offset = partition_of(entry).and_then(|at| offset_in(later, &at));
        offset.is_some_and(|offset| offset < entry.offsets().end)
    };
    is_write(later)
        && is_acknowledged(write)
        && later.time_ms > ended_ms(write)
        && write.partitions.iter().any(is_reused)
}
