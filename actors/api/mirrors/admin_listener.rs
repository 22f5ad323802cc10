//! Restricts the administration of mirrors to the listeners in `mirror.admin.listeners`.

use config::HostPort;

use crate::request::context::RequestContext;

/// The request came in on a listener that the setting does not name.
#[derive(Debug, thiserror::Error)]
pub enum WrongListener {
    #[error("mirrors are not administered over this listener: connect to the admin port, {0}")]
    AdminPortAt(HostPort),
    #[error("mirrors are not administered over this listener: see mirror.admin.listeners")]
    NoAdminPort,
}

/// Checks that mirrors may be administered over the caller's listener. The setting applies even
/// where brokers and clients share a listener. This process itself uses no listener.
pub fn check(context: &RequestContext) -> Result<(), WrongListener> {
    let host = &context.broker.host;
    if host.config.mirror_admin_listeners.is_empty() || context.is_on_admin_listener() {
        return Ok(());
    }
    Err(host.admin_address().map_or(WrongListener::NoAdminPort, WrongListener::AdminPortAt))
}
