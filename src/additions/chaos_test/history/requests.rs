//! Reads the requests of the journal.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use chaos_api::{PartitionEntry, RequestEntry};
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::TopicPartition;

/// The errors with which the test refuses a write. Clients do not simply repeat such a write.
pub const REFUSAL: ErrorCode = ErrorCode::InvalidRecord;
pub const TOO_LARGE: ErrorCode = ErrorCode::MessageTooLarge;

pub fn is_refused(request: &RequestEntry) -> bool {
    has_error(request, REFUSAL) || has_error(request, TOO_LARGE)
}

/// The name of an error code in the journal and in rules, such as `INVALID_RECORD`.
pub fn error_name(code: ErrorCode) -> &'static str {
    static NAMES: LazyLock<BTreeMap<ErrorCode, String>> = LazyLock::new(|| {
        let codes = ErrorCode::ALL.iter();
        codes.map(|code| (*code, client::error_code_name(code))).collect()
    });
    &NAMES[&code]
}

pub fn has_error(request: &RequestEntry, code: ErrorCode) -> bool {
    request.error.as_deref() == Some(error_name(code))
}

pub fn is_api(request: &RequestEntry, api: ApiKey) -> bool {
    request.api == api.name()
}

pub fn is_commit(request: &RequestEntry) -> bool {
    is_api(request, ApiKey::OffsetCommit) || is_api(request, ApiKey::TxnOffsetCommit)
}

pub fn is_delivery(request: &RequestEntry) -> bool {
    (is_api(request, ApiKey::Fetch) || is_api(request, ApiKey::ShareFetch)) && request.responded
}

pub fn is_write(request: &RequestEntry) -> bool {
    is_api(request, ApiKey::Produce)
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
    partition: &'a TopicPartition,
) -> impl Iterator<Item = &'a PartitionEntry> {
    let entries = request.partitions.iter();
    entries.filter(|entry| {
        entry.partition == Some(partition.partition.0) && entry.topic == partition.topic.as_str()
    })
}

/// The offset that was committed, looked up or first fetched in a partition.
pub fn offset_in(request: &RequestEntry, partition: &TopicPartition) -> Option<i64> {
    entries_for(request, partition).find_map(|entry| entry.offset)
}

/// Whether a leader has later stored other records at the offsets of an acknowledged write.
pub fn is_overwritten_by(write: &RequestEntry, later: &RequestEntry) -> bool {
    let is_reused = |entry: &PartitionEntry| {
        let offset = partition_of(entry).and_then(|partition| offset_in(later, &partition));
        offset.is_some_and(|offset| offset < entry.offsets().end)
    };
    is_write(later)
        && is_acknowledged(write)
        && later.time_ms > ended_ms(write)
        && write.partitions.iter().any(is_reused)
}
