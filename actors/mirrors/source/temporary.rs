//! Recognizes the temporary errors in a source's responses. Such an error says nothing about the
//! source, and the fields beside it hold only defaults: no partitions, no id, an offset of -1.

use std::fmt::Display;

use mirror::SourceError;
use protocol::error_code::ErrorCode;
use protocol::messages::MetadataResponse;
use protocol::messages::metadata_response::MetadataResponseTopic;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;

/// Whether the same request may get a result soon. Clients also retry after an unknown topic, but
/// that error does say something about the source, and callers confirm it by their own rules.
pub fn is_temporary(code: i16) -> bool {
    let code = ErrorCode::from_code(code);
    (code.is_retriable() && code != ErrorCode::UnknownTopicOrPartition)
        || code == ErrorCode::RebootstrapRequired
}

/// The error for a code other than zero, in the response to a request for `subject`.
pub fn source_error(subject: impl Display, code: i16) -> SourceError {
    let reason = format!("{subject}: {}", ErrorCode::from_code(code).message());
    if is_temporary(code) {
        SourceError::Temporary { reason }
    } else {
        SourceError::Other { reason }
    }
}

/// Fails if a code is temporary. The caller interprets all other codes.
pub fn rule_out(subject: impl Display, code: i16) -> Result<(), SourceError> {
    if is_temporary(code) { Err(source_error(subject, code)) } else { Ok(()) }
}

/// Fails if a Metadata response is an error as a whole.
pub fn check_metadata(metadata: &MetadataResponse) -> Result<(), SourceError> {
    // A source whose own topics have become mirror topics sends this error with complete metadata.
    // This mirror is then part of a chain.
    let is_complete = metadata.error_code == ErrorCode::RebootstrapRequired.code()
        && !metadata.topics.is_empty();
    if metadata.error_code == 0 || is_complete {
        return Ok(());
    }
    Err(source_error("the source's metadata", metadata.error_code))
}

/// Whether a partition of the topic has no leader, or may have none.
pub fn may_lack_leader(topic: &MetadataResponseTopic) -> bool {
    is_temporary(topic.error_code)
        || topic.partitions.iter().any(|partition| partition.leader_id < 0)
}

/// Gives a group the temporary error of any of its partitions. Otherwise the group would seem to
/// have no offset there.
pub fn propagate_partition_error(group: &mut OffsetFetchResponseGroup) {
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    let found = partitions.map(|partition| partition.error_code).find(|code| is_temporary(*code));
    if group.error_code == 0 {
        group.error_code = found.unwrap_or(0);
    }
}
