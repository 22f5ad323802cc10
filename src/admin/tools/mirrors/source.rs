//! Connects the tool itself to a mirror's source, with the settings in `--mirror-config`.

use std::path::Path;

use anyhow::{Context, Result};
use client::settings::ClientSettings;
use config::MirrorConfig;
use net::Client;
use operations::source::OtherCluster;

use crate::properties::read_mirror_properties;

/// Makes a client with these settings for the brokers at these comma-separated addresses.
pub type ConnectToSource<'a> = &'a dyn Fn(&ClientSettings, &str) -> Client;

/// Builds a client that connects to the source with the same settings as the mirror would.
pub(super) fn client(connect: ConnectToSource<'_>, config: &Path, action: &str) -> Result<Client> {
    let settings = MirrorConfig::from_settings(&read_mirror_properties(config)?)
        .with_context(|| config.display().to_string())?;
    let servers: Vec<_> = settings.bootstrap_servers.iter().map(ToString::to_string).collect();
    let client_id = format!("kafka-mirrors-{action}");
    Ok(connect(&ClientSettings { client_id, security: settings.security }, &servers.join(",")))
}

/// The error message for a `config` file that points to a cluster other than the mirror's source.
pub(super) fn other_cluster_text(other: &OtherCluster, config: &Path) -> String {
    let OtherCluster { mirror, found, expected } = other;
    let config = config.display();
    format!("{config} leads to cluster {found}, but the source of mirror {mirror} is {expected}")
}
