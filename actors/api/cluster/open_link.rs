//! OpenLink (key 1008, version 0), with which another node turns a connection into a link.

use protocol::error_code::ErrorCode;
use protocol::messages::{OpenLinkRequest, OpenLinkResponse};

use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;

/// Handles an OpenLink request.
pub(crate) fn open(context: &RequestContext, request: &OpenLinkRequest) -> OpenLinkResponse {
    let code = if request.node_id != context.broker.host.node_id().0 {
        ErrorCode::RebootstrapRequired
    } else if request.is_stream && context.listener != ListenerPurpose::InterBroker {
        // A controller's listener serves no records, and may be secured differently.
        ErrorCode::InvalidRequest
    } else {
        ErrorCode::None
    };
    OpenLinkResponse { error_code: code.code(), is_stream: request.is_stream }
}
