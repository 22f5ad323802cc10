//! Tells the broker's list of moving consumers what happens on a client's connection.

use std::sync::Arc;

use protocol::api::Request;

use super::{Error, is_client};
use crate::request::broker::Broker;
use crate::request::context::{RequestContext, displacing_demotion};
use crate::request::displaced::{ClientConnection, ClientKey};

/// Fails if the connection could undo its consumer's move to another cluster.
pub(super) fn check_request(context: &RequestContext, request: &Request) -> Result<(), Error> {
    let Some(connection) = context.connection.as_ref().filter(|_| is_client(context)) else {
        return Ok(());
    };
    let client_id = context.client_id.as_deref().unwrap_or_default();
    let client = ClientKey::new(context.session.address, client_id);
    let consumers = &context.broker.displaced_clients.moving_consumers;
    if consumers.must_close(connection, client, request, context.broker.host.clock.now()) {
        return Err(Error::Displaced);
    }
    Ok(())
}

/// Reports the close of a connection when it is dropped, even while a Fetch is still waiting.
pub(super) struct CloseGuard {
    broker: Arc<Broker>,
    connection: Arc<ClientConnection>,
}

impl CloseGuard {
    pub(super) fn new(context: &RequestContext) -> Option<CloseGuard> {
        let connection = context.connection.clone()?;
        Some(CloseGuard { broker: Arc::clone(&context.broker), connection })
    }
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        let now = self.broker.host.clock.now();
        let consumers = &self.broker.displaced_clients.moving_consumers;
        consumers.on_close(
            &self.connection,
            |topics| displacing_demotion(&self.broker, topics),
            now,
        );
    }
}
