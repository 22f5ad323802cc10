//! Passes requests from the cluster's nodes to the controller. A node that does not lead the
//! quorum refuses them.

use protocol::api::{ApiKey, Request, Response};
use protocol::messages::ForwardRequest;

use super::context::RequestContext;
use super::describe_quorum;

/// Handles a client's request that another node has forwarded.
pub async fn on_forward(context: &RequestContext, request: ForwardRequest) -> Response {
    if request.api_key == ApiKey::DescribeQuorum.as_i16() {
        // It decides nothing, so it does not queue behind changes that wait for their commit.
        return describe_quorum::on_forwarded(&context.broker.host, request.api_version).into();
    }
    submit(context, request).await
}

/// Handles a request for the quorum leader, or refuses it if this node is not the leader.
pub async fn submit(context: &RequestContext, request: impl Into<Request>) -> Response {
    let request = request.into();
    let key = request.api_key();
    let decided = context.broker.controller.submit(request).await;
    decided.unwrap_or_else(|error| Response::refusal(key, error.code().code(), &error.to_string()))
}
