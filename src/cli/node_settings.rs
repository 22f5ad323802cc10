//! Reads a node's properties file, for the commands that take one.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use config::{BrokerConfig, Profile, Properties};

/// Reads and validates a file, with `overrides` on top.
///
/// # Errors
/// The file cannot be read, or has faults: one line for each.
pub fn read(file: &Path, overrides: &Properties) -> Result<BrokerConfig> {
    let mut settings = read_properties(file)?;
    settings.extend(overrides.clone());
    BrokerConfig::from_settings(settings, Profile::Server).map_err(|error| faults(file, &error))
}

/// Reads a file without validating its settings.
///
/// # Errors
/// The file cannot be read, or is not a properties file.
pub fn read_properties(file: &Path) -> Result<Properties> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    // Java's own encoding for these files is ISO 8859-1.
    let text = String::from_utf8(bytes)
        .unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect());
    config::parse_properties(&text).map_err(|error| faults(file, &error))
}

/// The faults of a file, one on each line.
pub fn faults(file: &Path, error: &config::Error) -> anyhow::Error {
    let lines: Vec<String> =
        error.faults().iter().map(|fault| format!("{}: {fault}", file.display())).collect();
    anyhow!(lines.join("\n"))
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
