//! A client's id and its security settings.

use config::SourceSecurity;
use net::{Client, ClientOptions};

/// The settings of a client's connections.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    /// `client.id`.
    pub client_id: String,
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    pub security: SourceSecurity,
}

impl ClientSettings {
    /// Without TLS or a login.
    pub fn plain(client_id: &str) -> ClientSettings {
        ClientSettings { client_id: client_id.to_owned(), security: SourceSecurity::default() }
    }

    /// A client for the brokers at these comma-separated addresses. Does not connect yet.
    pub fn client(&self, bootstrap: &str) -> Client {
        Client::new(self.options(bootstrap))
    }

    /// The options of such a client.
    pub fn options(&self, bootstrap: &str) -> ClientOptions {
        let addresses = bootstrap.split(',').map(|address| address.trim().to_owned()).collect();
        let seed = u64::from(std::process::id());
        ClientOptions::new(addresses, &self.client_id, seed).secured(&self.security)
    }
}
