//! Guards the connections of a SASL listener. Until a client has logged in, it gets small frames,
//! a short timeout, and no other API than ApiVersions and those of the login.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use net::{Frame, FrameReader, LoginError};
use protocol::api::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::{PREFIX_BYTES, request_frame};
use protocol::messages::{ApiVersionsResponse, SaslAuthenticateRequest};
use tokio::io::AsyncRead;
use tokio::sync::mpsc;

use super::cost::{self, request_account};
use super::holding::Holding;
use super::{Error, InFlight, QueuePosition, begin};
use crate::request::context::RequestContext;
use crate::request::login::{Login, LoginFailure, LoginStage};
use crate::request::session::Session;
use crate::request::started::{ClientReply, StartedRequest};
use crate::request::throttle::ConnectionThrottle;
use crate::runtime::login_threads;

/// How long a client has for its first login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Stands for the version of a SaslAuthenticate response of which only the message is sent.
pub(super) const BARE_VERSION: i16 = -1;

/// Requires a login of a new connection, if its listener uses SASL. The returned future completes
/// only if the login is overdue.
pub(super) fn require_login<R: AsyncRead + Unpin>(
    context: &mut RequestContext,
    frames: &mut FrameReader<R>,
) -> impl Future<Output = Error> + use<R> {
    if let Some(listener) = context.broker.sasl_listeners.get(&*context.listener_name) {
        frames.set_limits(
            listener.config.frame_bytes_max,
            listener.budget.account(context.session.owner()),
        );
        context.login = Some(Arc::new(Login::new(Arc::clone(listener))));
    }
    let login = context.login.clone();
    async move {
        if let Some(login) = login {
            tokio::select! {
                biased;
                () = login.succeeded.notified() => {}
                () = tokio::time::sleep(LOGIN_TIMEOUT) => {
                    return Error::NoLogin { for_ms: LOGIN_TIMEOUT.as_millis() };
                }
            }
        }
        std::future::pending().await
    }
}

/// Handles a frame that [`Login::admits`] did not admit. It is finished before the next one is
/// read, so no request can overtake a login. Breaks if the connection is to be closed.
///
/// # Errors
/// The frame is malformed.
pub(super) async fn on_frame<R: AsyncRead + Unpin>(
    frame: Frame,
    key: Option<ApiKey>,
    context: &mut RequestContext,
    frames: &mut FrameReader<R>,
    queue: &mpsc::Sender<Box<InFlight>>,
    holding: &Holding,
) -> Result<ControlFlow<()>, Error> {
    let login = context.login.clone().expect("only a login holds frames back");
    let is_first = login.user().is_none();
    let mut response = respond(&login, frame, key, context, holding).await?;
    let mut flow = ControlFlow::Continue(());
    if let LoginStage::Failed(failure) = login.stage() {
        flow = ControlFlow::Break(());
        report(context, &failure);
        // Clients retry after a closed connection, but give up after an error code.
        let is_temporary =
            matches!(failure, LoginFailure::Refused(LoginError::KeysUnavailable(_)));
        response = response.filter(|response| !is_temporary && response.version != BARE_VERSION);
        tokio::time::sleep(login.listener.config.failure_delay).await;
    } else if let Some(user) = login.user().filter(|_| is_first) {
        context.session = Arc::new(Session::of_user(user, context.session.address));
        let account = request_account(context);
        frames.set_limits(cost::frame_bytes_max(context), account);
        login_threads::leave(context.access().peer_kind()).await;
    }
    let Some(response) = response else { return Ok(ControlFlow::Break(())) };
    Ok(queue.send(Box::new(response)).await.map_or(ControlFlow::Break(()), |()| flow))
}

/// Runs the request if it fits the stage of the login. Other requests are not even decoded.
async fn respond(
    login: &Login,
    mut frame: Frame,
    key: Option<ApiKey>,
    context: &RequestContext,
    holding: &Holding,
) -> Result<Option<InFlight>, Error> {
    use ApiKey::{ApiVersions, SaslAuthenticate, SaslHandshake};
    let stage = login.stage();
    let unthrottled = ConnectionThrottle::default();
    let is_bare = matches!(stage, LoginStage::Exchange { is_bare: true, .. });
    match (stage, key) {
        _ if is_bare => {
            let request = SaslAuthenticateRequest { auth_bytes: frame.bytes }.into();
            let wrapped = request_frame(&request, 0, 0, None).map_err(Error::Header)?;
            frame.bytes = wrapped.slice(PREFIX_BYTES..);
        }
        (LoginStage::Start, Some(ApiVersions | SaslHandshake))
        | (LoginStage::Exchange { .. }, Some(SaslHandshake | SaslAuthenticate))
        | (LoginStage::LoggedIn { .. }, Some(SaslHandshake)) => {}
        (LoginStage::LoggedIn { .. }, Some(SaslAuthenticate)) if login.admits(None) => {}
        (LoginStage::Exchange { .. }, Some(ApiVersions)) => {
            login.fail(LoginFailure::OutOfOrder);
            let error_code = ErrorCode::IllegalSaslState.code();
            let refusal = ApiVersionsResponse { error_code, ..Default::default() }.into();
            let request =
                begin(frame, context, holding, &unthrottled, QueuePosition::First).await?;
            return Ok(Some(InFlight { started: StartedRequest::Done(refusal), ..request }));
        }
        (stage, _) => {
            let has_expired = matches!(stage, LoginStage::LoggedIn { .. });
            login.fail(if has_expired { LoginFailure::Expired } else { LoginFailure::OutOfOrder });
            return Ok(None);
        }
    }
    let request = begin(frame, context, holding, &unthrottled, QueuePosition::First).await?;
    let ClientReply::Response(response) = request.started.finish().await else { return Ok(None) };
    let version = if is_bare { BARE_VERSION } else { request.version };
    Ok(Some(InFlight { version, started: StartedRequest::Done(response), ..request }))
}

/// The line has no text from the client: people type passwords in place of their names.
fn report(context: &RequestContext, failure: &LoginFailure) {
    let host = &context.broker.host;
    host.log_limits.logins.admit(host.clock.now(), |suppressed| {
        tracing::warn!(
            client_host = %context.session.address, listener = %context.listener_name, suppressed,
            "a client failed to authenticate: {failure}"
        );
    });
}

#[cfg(test)]
mod tests;
