//! Authorization on a controller: its listener opens before it has the current ACLs, and it gets
//! requests that brokers forward for their clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use protocol::Reader;
use protocol::api::{ApiKey, Request, Response};
use protocol::error_code::ErrorCode;
use protocol::messages::{ForwardRequest, ForwardResponse};

use super::authorize;
use crate::api::cluster::quorum;
use crate::error::{ActorRefusal, Error};
use crate::host::Host;
use crate::host::controller_client::{codec_error, wait_until_applied};
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::session::Session;

/// How long a request waits for a voter that is catching up.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// Marks the ACLs as loaded if this voter has applied all committed metadata, or does so soon.
pub(super) async fn load_acls(broker: &Broker) {
    let host = &broker.host;
    let applied = tokio::time::timeout(LOAD_TIMEOUT, wait_until_applied(host));
    if leads(host) || (host.quorum_leader().is_some() && applied.await == Ok(true)) {
        broker.has_loaded_acls.store(true, Ordering::Release);
    }
}

fn leads(host: &Host) -> bool {
    host.consensus().is_some_and(|own| own.leadership().borrow().ready)
}

/// Serves a forwarded request with the permissions of its sender. The broker has checked it too,
/// but perhaps with older ACLs or other settings.
pub(in crate::api) async fn on_forward(
    context: &RequestContext,
    forward: ForwardRequest,
) -> Response {
    let is_enforced = context.broker.host.config.authorizer.is_some();
    let Some(principal) = forward.principal.as_deref().filter(|_| is_enforced).map(Arc::from)
    else {
        return quorum::on_forward(context, forward).await;
    };
    Box::pin(serve_as(principal, context, forward)).await.unwrap_or_else(quorum::refuse_forward)
}

async fn serve_as(
    principal: Arc<str>,
    context: &RequestContext,
    forward: ForwardRequest,
) -> Result<Response, Error> {
    if !leads(&context.broker.host) {
        return Err(ActorRefusal::NotController.into());
    }
    let invalid = || Error::from_code(ErrorCode::InvalidRequest);
    let address = forward.client_host.parse().map_err(|_| invalid())?;
    let session = Arc::new(Session { principal, ..Session::anonymous(address) });
    let version = forward.api_version;
    let sender = RequestContext { session, version, ..context.clone() };
    // A retry gets the first response, even if the request removed the permission that it needed.
    let is_retry = context.broker.host.newest_image().responses.get(forward.request_id).is_some();
    if is_retry || sender.access().is_unrestricted() {
        return Ok(quorum::on_forward(context, forward).await);
    }
    let key = ApiKey::from_i16(forward.api_key).ok_or_else(invalid)?;
    let mut reader = Reader::new(forward.body.clone()).with_legal_budget();
    let request = Request::decode(key, version, &mut reader).map_err(codec_error)?;
    let (rest, refusals) = authorize(&sender, request).await;
    let mut served = None;
    let mut body = BytesMut::new();
    if let Some(rest) = rest {
        rest.encode(version, &mut body).map_err(codec_error)?;
        let rest = ForwardRequest { body: body.split().freeze(), ..forward };
        match quorum::on_forward(context, rest).await {
            Response::Forward(part) if part.error_code == 0 && !refusals.0.is_empty() => {
                let mut reader = Reader::new(part.body).with_legal_budget();
                served = Some(Response::decode(key, version, &mut reader).map_err(codec_error)?);
            }
            whole => return Ok(whole),
        }
    }
    refusals.merge(served).ok_or_else(invalid)?.encode(version, &mut body).map_err(codec_error)?;
    Ok(ForwardResponse { error_code: 0, body: body.freeze() }.into())
}
