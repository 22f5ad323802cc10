//! Takes an accepted connection through its TLS handshake and its login, on the listener's login
//! threads, and then to the runtime that serves it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use net::task;
use net::{BoxFuture, Stream};

use crate::connection::Connection;
use crate::request::broker::Broker;
use crate::request::context::RequestContext;
use crate::request::listener_purpose::ListenerPurpose;
use crate::request::session::Session;
use crate::runtime::login_threads::{self, LoggedIn, LoginThreads, PeerKind};
use crate::runtime::tasks::AbortOnDrop;

/// How long a client may take for the handshake.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection to its end. Must be called on the data runtime.
pub(super) async fn serve(
    connection: Connection<impl Stream + 'static>,
    threads: Arc<LoginThreads>,
) {
    let broker = Arc::clone(&connection.broker);
    let name = Arc::clone(&connection.listener_name);
    let host = &broker.host;
    let purpose = connection.listener;
    let address = connection.peer.ip();
    let mut serving: BoxFuture<'static, ()> = Box::pin(secure_and_run(connection));
    let peer_kind = if host.security.tls(&name).is_some()
        || broker.sasl_listeners.contains_key(&*name)
    {
        // Counted here, so that the limit holds however busy the login threads are.
        let authenticated = tokio::select! {
            biased;
            rest = threads.run(address, serving) => rest,
            () = broker.budgets.pending_logins.until_evicted(&name, address, &host.clock) => None,
        };
        let Some(LoggedIn { peer_kind, rest }) = authenticated else { return };
        serving = Box::pin(rest);
        peer_kind
    } else {
        peer_kind(&broker, purpose, &name, Session::anonymous(address))
    };
    // Only nodes may use the time of Raft's thread.
    if purpose != ListenerPurpose::Controller || peer_kind != PeerKind::Node {
        serving.await;
    } else if let Err(error) =
        AbortOnDrop::new(task::spawn_on(&host.runtimes.control, serving)).await
    {
        tracing::debug!(%error, "a connection to the controller listener was aborted");
    }
}

/// Runs a connection, over TLS if its listener has that.
async fn secure_and_run(connection: Connection<impl Stream + 'static>) {
    let Some(tls) = connection.broker.host.security.tls(&connection.listener_name).cloned() else {
        // Boxed, so that connections with TLS do not hold its space too.
        return Box::pin(connection.run()).await;
    };
    let Connection { broker, listener, listener_name, stream, peer, closed } = connection;
    let accepted = closed.run_until_cancelled(Box::pin(tls.accept(stream, TIMEOUT))).await;
    match accepted {
        Some(Ok((stream, user))) => {
            let session = match user {
                Some(user) => Session::of_user(&user, peer.ip()),
                None => Session::anonymous(peer.ip()),
            };
            if !broker.sasl_listeners.contains_key(&*listener_name) {
                let peer_kind = peer_kind(&broker, listener, &listener_name, session.clone());
                login_threads::leave(peer_kind).await;
            }
            let secured = Connection { broker, listener, listener_name, stream, peer, closed };
            Box::pin(secured.run_as(session)).await;
        }
        // Health checks connect and hang up.
        Some(Err(error))
            if [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind()) => {}
        Some(Err(error)) => {
            broker.host.log_limits.handshakes.admit(broker.host.clock.now(), |suppressed| {
                let listener = &*listener_name;
                tracing::warn!(%peer, listener, suppressed, "a TLS handshake failed: {error}");
            });
        }
        None => {}
    }
}

fn peer_kind(
    broker: &Arc<Broker>,
    listener: ListenerPurpose,
    name: &Arc<str>,
    session: Session,
) -> PeerKind {
    let context =
        RequestContext::of_client(Arc::clone(broker), listener, Arc::clone(name), session.address);
    RequestContext { session: Arc::new(session), ..context }.access().peer_kind()
}
