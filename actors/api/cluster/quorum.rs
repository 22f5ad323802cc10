//! Passes requests from the cluster's nodes to the controller. A node that does not lead the
//! quorum refuses them. Also the requests that change the voters (KIP-853).

use bytes::BytesMut;
use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, ForwardRequest,
    ForwardResponse, JoinQuorumRequest, JoinQuorumResponse, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
};

use super::describe_quorum;
use crate::controller::decide::IncomingRequest;
use crate::controller::requests::ForController;
use crate::error::{ActorRefusal, Error};
use crate::host::controller_client::codec_error;
use crate::request::context::RequestContext;

// `on_forward` serves these without a decision of the controller.
impl ForController for DescribeQuorumRequest {}
impl ForController for AddRaftVoterRequest {}
impl ForController for RemoveRaftVoterRequest {}

/// Handles a client's request that another node has forwarded.
pub async fn on_forward(context: &RequestContext, request: ForwardRequest) -> Response {
    if request.api_key == ApiKey::DescribeQuorum.as_i16() {
        // It decides nothing, so it does not queue behind changes that wait for their commit.
        return describe_quorum::on_forwarded(&context.broker.host, request.api_version).into();
    }
    if [ApiKey::AddRaftVoter, ApiKey::RemoveRaftVoter]
        .map(ApiKey::as_i16)
        .contains(&request.api_key)
    {
        return change_voters(context, request).await.unwrap_or_else(refuse_forward);
    }
    submit(context, request).await
}

/// The response to a forwarded request that was not served.
pub fn refuse_forward(error: Error) -> Response {
    ForwardResponse { error_code: error.code().code(), ..ForwardResponse::default() }.into()
}

/// Handles a controller's JoinQuorum request.
pub async fn join(context: &RequestContext, request: &JoinQuorumRequest) -> JoinQuorumResponse {
    let (error_code, error_message) =
        outcome(context.broker.controller.voters.join(request).await);
    JoinQuorumResponse { error_code, error_message }
}

/// Handles a forwarded change of the voters, which is made of Raft's own entries, not of records.
async fn change_voters(
    context: &RequestContext,
    forward: ForwardRequest,
) -> Result<Response, Error> {
    let version = forward.api_version;
    let voters = &context.broker.controller.voters;
    let incoming = IncomingRequest::open(forward.into())?;
    let response = match incoming.request() {
        Request::AddRaftVoter(request) => {
            let (error_code, error_message) = outcome(voters.add(request).await);
            Response::from(AddRaftVoterResponse { throttle_time_ms: 0, error_code, error_message })
        }
        Request::RemoveRaftVoter(request) => {
            let (error_code, error_message) = outcome(voters.remove(request).await);
            RemoveRaftVoterResponse { throttle_time_ms: 0, error_code, error_message }.into()
        }
        _ => return Err(Error::from_code(ErrorCode::InvalidRequest)),
    };
    // The forwarding node sends it again, to the next leader.
    if response.error_code() == ErrorCode::NotController.code() {
        return Err(ActorRefusal::NotController.into());
    }
    let mut body = BytesMut::new();
    response.encode(version, &mut body).map_err(codec_error)?;
    Ok(ForwardResponse { error_code: 0, body: body.freeze() }.into())
}

fn outcome(result: Result<(), Error>) -> (i16, Option<String>) {
    result.map_or_else(|error| (error.code().code(), Some(error.to_string())), |()| (0, None))
}

/// Handles a request for the quorum leader, or refuses it if this node is not the leader.
pub async fn submit(context: &RequestContext, request: impl ForController) -> Response {
    let request: Request = request.into();
    let decided = context.broker.controller.submit(request.clone()).await;
    decided.unwrap_or_else(|error| request.refused_whole(error.code().code(), &error.to_string()))
}
