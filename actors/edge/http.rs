//! The node's HTTP port: its pages, and when the node counts as ready. Unlike the ports for
//! clients it answers from the start, so that it can say why the node is not ready. It changes
//! nothing.

use std::sync::Arc;

use net::{AcceptLimits, Accepted, TextPage};

use super::sockets::Sockets;
use crate::connection::broker::Broker;
use crate::host::Host;
use crate::metrics;
use crate::runtimes::AbortOnDrop;

/// Connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 32;

/// Serves the pages until the sockets are closed or the guard is dropped.
///
/// # Errors
/// The port was taken between binding and listening, or no file descriptor is left.
pub fn serve(broker: Arc<Broker>, sockets: &Sockets) -> Result<Option<AbortOnDrop>, net::Error> {
    let Some(socket) = sockets.http() else { return Ok(None) };
    broker.host.set_http_address(socket.address());
    let listener = socket.listen(broker.host.config.network.listen_backlog)?;
    let closed = sockets.closed().clone();
    let accepting = tokio::spawn(async move {
        let connections_closed = closed.clone();
        let serve = move |accepted: Accepted| {
            let Accepted { stream, permit, .. } = accepted;
            let (broker, closed) = (Arc::clone(&broker), connections_closed.clone());
            tokio::spawn(async move {
                let pages = |path| page(Arc::clone(&broker), path);
                closed.run_until_cancelled(net::serve_page(stream, pages)).await;
                drop(permit);
            });
        };
        closed
            .run_until_cancelled(listener.accept(AcceptLimits::new(CONNECTIONS_MAX), serve))
            .await;
        // The port is free when nobody holds the socket any longer.
        drop(socket);
    });
    Ok(Some(AbortOnDrop::new(accepting)))
}

async fn page(broker: Arc<Broker>, path: String) -> Option<TextPage> {
    match path.as_str() {
        "/metrics" => Some(match metrics::text(&broker).await {
            Ok(text) => TextPage::new(metrics::CONTENT_TYPE, text),
            Err(error) => TextPage::unavailable(&error.to_string()),
        }),
        "/healthz" => Some(TextPage::line("ok")),
        "/readyz" => Some(match why_not_ready(&broker.host) {
            None => TextPage::line("ready"),
            Some(why) => TextPage::unavailable(&why),
        }),
        _ => None,
    }
}

/// Why clients cannot use this node now; `None` if they can.
pub fn why_not_ready(host: &Host) -> Option<String> {
    let image = host.image();
    if !host.config.roles.broker {
        let has_leader = host.consensus().is_some_and(|own| own.has_leader());
        let is_ready = has_leader && image.cluster.id().is_some();
        return (!is_ready).then(|| "not ready: the quorum has no leader".to_owned());
    }
    // The image may still have the registration from before a restart.
    let registered = image.cluster.broker(host.node_id());
    let Some(broker) = registered.filter(|broker| broker.epoch == host.broker_epoch()) else {
        return Some("not ready: this node is not registered yet".to_owned());
    };
    if broker.in_controlled_shutdown {
        return Some("not ready: this node is shutting down".to_owned());
    }
    if broker.fenced {
        return Some("not ready: the controller has fenced this node".to_owned());
    }
    // A node that is cut off never learns that it was fenced.
    let silent = host.clock.now().0 - host.heartbeat_answered.get().0;
    let session = crate::clock::millis(host.config.timing.broker_session);
    (silent > session)
        .then(|| format!("not ready: no controller has answered for {} s", silent / 1_000))
}
