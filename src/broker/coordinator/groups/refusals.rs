//! The error responses to JoinGroup and SyncGroup, which classic and consumer groups send.

use protocol::error_code::ErrorCode;
use protocol::messages::{JoinGroupResponse, SyncGroupResponse};

use super::GroupResponse;

/// The first version in which the protocol's name may be null.
const NULL_PROTOCOL_VERSION: i16 = 7;

/// The generation in error responses.
const NO_GENERATION: i32 = -1;

/// A JoinGroup response with an error.
pub(super) fn join_refusal(api_version: i16, member_id: &str, code: ErrorCode) -> GroupResponse {
    let protocol_name = (api_version < NULL_PROTOCOL_VERSION).then(String::new);
    GroupResponse::JoinGroup(JoinGroupResponse {
        error_code: code.code(),
        generation_id: NO_GENERATION,
        protocol_type: None,
        protocol_name,
        member_id: member_id.to_owned(),
        ..JoinGroupResponse::default()
    })
}

/// A SyncGroup response with an error.
pub(super) fn sync_refusal(code: ErrorCode) -> GroupResponse {
    GroupResponse::SyncGroup(SyncGroupResponse {
        error_code: code.code(),
        ..SyncGroupResponse::default()
    })
}
