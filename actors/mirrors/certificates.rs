//! Finds out when certificates expire: those of this node's listeners, and those with
//! which its mirrors connect to their sources.

use std::time::Duration;

use tokio::time::Instant;

use crate::host::Host;
use crate::host::security::{Certificate, CertificateUse};
use crate::mirrors::source;

/// Tools describe a mirror several times a second, and opening a store can be expensive.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);

/// Leaves out stores that cannot be read, because every connection reports those.
pub async fn of_node(host: &Host) -> Vec<Certificate> {
    let cached = host.security.last_certificates.lock().clone();
    if let Some((_, found)) = cached.filter(|(time, _)| time.elapsed() < CACHE_LIFETIME) {
        return found;
    }
    let mut found = host.security.certificates().await;
    let image = host.image();
    let mirrors = image.mirror_names().filter(|_| host.config.roles.broker);
    for mirror in mirrors.map(|name| name.to_string()).collect::<Vec<_>>() {
        let tls = image.mirror_config(&mirror).ok().and_then(|config| config.security.tls);
        let Some(tls) = tls else { continue };
        let validities = source::tls_connector(host, tls).validities().await.unwrap_or_default();
        found.extend(CertificateUse::Mirror(mirror).with(validities));
    }
    *host.security.last_certificates.lock() = Some((Instant::now(), found.clone()));
    found
}
