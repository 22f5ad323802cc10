//! Reads the JAAS file that `KAFKA_OPTS` names, as Kafka's scripts make Java do.

use std::path::Path;

use anyhow::{Context, Result};
use config::{JaasFile, MissingLogin, Properties};

/// The system property that names the file.
pub const FILE_PROPERTY: &str = "java.security.auth.login.config";

/// Adds the login modules that the settings lack. The file is read only if they lack any.
///
/// # Errors
/// The file cannot be read, or is not valid.
pub fn complete(
    settings: &mut Properties,
    find_missing: fn(&Properties) -> Vec<MissingLogin>,
) -> Result<()> {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    let defined =
        options.split_whitespace().filter_map(|it| it.strip_prefix("-D")?.split_once('='));
    let system: Properties = defined.map(|(name, value)| (name.into(), value.into())).collect();
    let Some(path) = system.get(FILE_PROPERTY) else { return Ok(()) };
    let missing = find_missing(settings);
    if missing.is_empty() {
        return Ok(());
    }
    // Java also takes a URL, and a second equals sign for "only this file".
    let path = path.trim_start_matches('=').trim_start_matches("file:");
    let context = || format!("the JAAS file {path} in KAFKA_OPTS");
    let text = super::read_text(Path::new(path)).context("the JAAS file in KAFKA_OPTS")?;
    let file = JaasFile::parse(&text).with_context(context)?;
    for login in &missing {
        settings.extend(file.setting(login, &system).with_context(context)?);
    }
    Ok(())
}
