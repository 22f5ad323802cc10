//! The schema registry, in a build that has it: its start, and the schemas of a cluster's file.

mod registration;
mod subjects;

use actors::process::chaos::Chaos;
use actors::process::dev::ClientAccess;
pub use registry::{Options, Registry, TOPIC};
use tokio::sync::RwLockWriteGuard;

pub(crate) use self::registration::register;
pub(crate) use self::subjects::{Subject, read_subjects};
use crate::security::{self, Security};

/// The options of a registry that is reached and secured like the nodes.
///
/// # Errors
/// The machine's name is needed, and unknown.
pub fn options(security: &Security, clients: &ClientAccess, port: u16) -> anyhow::Result<Options> {
    let by_default = if clients.containers.is_some() { "" } else { "localhost" };
    Ok(Options {
        listen: clients.listen.as_deref().unwrap_or(by_default).to_owned(),
        advertise: clients.advertise.clone().map_or_else(|| security::bound_host(clients), Ok)?,
        port,
        tls: security.protocol.has_tls(),
        users: security.users.clone(),
        other_hosts: security::hosts(clients)?,
        is_mirrored: false,
    })
}

pub(crate) async fn start(chaos: &Chaos, options: Options) -> anyhow::Result<Registry> {
    Registry::start(chaos, options).await.map_err(|error| anyhow::Error::msg(error.message))
}

/// Deletes all subjects. Clients wait until the result is dropped.
pub(crate) async fn reset(registry: &Registry) -> anyhow::Result<RwLockWriteGuard<'_, ()>> {
    let hold = registry.hold_clients().await;
    registry.change(|state| Ok(state.decide_reset())).await?;
    Ok(hold)
}
