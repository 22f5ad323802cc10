//! The purpose of a listener. The settings decide it; the purpose decides which APIs it serves.

/// Who may connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerPurpose {
    /// Clients only.
    Client,
    /// The brokers of the cluster, and clients too if the settings give them no other listener.
    InterBroker,
    /// Raft and the controller; never advertised to clients.
    Controller,
}
