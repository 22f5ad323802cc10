//! Checks the credentials for a mirror's source before its settings are stored.

use crate::host::Host;
use crate::mirrors::source;

/// Checks that this broker can read the certificates and secrets in a mirror's settings.
pub async fn check_files(host: &Host, config: &config::MirrorConfig) -> Result<(), String> {
    if let Some(tls) = &config.security.tls {
        let checked = source::tls_connector(host, tls.clone()).check_stores().await;
        checked.map_err(|error| format!("The source's TLS settings are not usable: {error}."))?;
    }
    if let Some(sasl) = &config.security.sasl {
        let checked = source::check_login(host, sasl).await;
        checked.map_err(|error| format!("The brokers cannot use the login: {error}."))?;
    }
    Ok(())
}
