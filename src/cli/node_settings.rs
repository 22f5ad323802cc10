//! Reads a node's properties file, for the commands that take one.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use config::{BrokerConfig, Profile, Properties};
use tools::properties::{faults, jaas, providers, read_unresolved};

/// Reads and validates a file, with `overrides` on top.
///
/// # Errors
/// The file cannot be read, or has faults: one line for each.
pub fn read(file: &Path, overrides: &Properties) -> Result<BrokerConfig> {
    let mut settings = read_unresolved(file)?;
    settings.extend(overrides.clone());
    resolve(file, settings)
}

/// Adds the secrets that the settings of `file` refer to, and validates them.
///
/// # Errors
/// A secret cannot be read, or the settings have faults: one line for each.
pub fn resolve(file: &Path, settings: Properties) -> Result<BrokerConfig> {
    let mut settings = providers::resolve(settings).with_context(|| file.display().to_string())?;
    jaas::complete(&mut settings, config::missing_node_logins)?;
    BrokerConfig::from_settings(settings, Profile::Server).map_err(|error| faults(file, &error))
}

/// Checks a cluster id. As in Kafka, it is any text that fits a string of the wire format.
///
/// # Errors
/// It is empty or too long.
pub fn cluster_id(text: &str) -> Result<String> {
    ensure!(
        i16::try_from(text.len()).is_ok_and(|length| length > 0),
        "a cluster id has 1 to 32767 bytes: 'heliograph kafka-storage random-uuid' prints one"
    );
    Ok(text.to_owned())
}
