//! OpenLink (key 1008, version 0), with which another node turns a connection into a link.

use protocol::error_code::ErrorCode;
use protocol::messages::{OpenLinkRequest, OpenLinkResponse};

use crate::request::context::RequestContext;

/// Handles an OpenLink request.
pub(crate) fn open(context: &RequestContext, request: &OpenLinkRequest) -> OpenLinkResponse {
    let is_this_node = request.node_id == context.broker.host.node_id().0;
    let code = if is_this_node { ErrorCode::None } else { ErrorCode::RebootstrapRequired };
    OpenLinkResponse { error_code: code.code(), is_stream: request.is_stream }
}
