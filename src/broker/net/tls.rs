//! TLS to other clusters, with no fallback to plain text; `context` covers a node's own listeners.
//! Certificates and keys are reread for each connection, so that renewed ones take effect without
//! a restart.

pub(crate) mod authority;
mod client_verifier;
pub(crate) mod context;
mod curves;
mod java_store;
mod leaf;
mod legacy_key;
mod pem;
mod stores;
mod stream;
mod subject;
mod trust;
pub(crate) mod validity;
mod verifier;

use std::io;
use std::sync::Arc;

use config::{HostPort, TlsConfig, TlsVersion};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, SupportedProtocolVersion};
use tokio::io::AsyncWriteExt;

use crate::peer_link::BoxFuture;
use crate::secrets::{SecretAccess, SecretError};
use crate::stream::{BoxedStream, Connector};
use crate::task::spawn_blocking;
use stores::StoreError;
use stream::{TlsStream, buffered};
use trust::Trust;
use validity::Validity;
use verifier::Verifier;

/// Opens TLS connections over those of another connector.
pub struct TlsConnector {
    under: Arc<dyn Connector>,
    config: TlsConfig,
    trusts_system: bool,
    /// Without it, placeholders are not replaced.
    secrets: Option<SecretAccess>,
}

impl TlsConnector {
    /// Trusts the certificates in the configured truststore, or those of the system without one.
    pub fn new(under: Arc<dyn Connector>, config: TlsConfig) -> TlsConnector {
        let trusts_system = config.truststore.is_none();
        TlsConnector { under, config, trusts_system, secrets: None }
    }

    /// Replaces the placeholders in the settings for each connection.
    #[must_use]
    pub fn with_secrets(self, access: SecretAccess) -> TlsConnector {
        TlsConnector { secrets: Some(access), ..self }
    }

    /// Trusts the system's certificates too, for a peer outside of the cluster.
    pub(crate) fn trusting_system(self) -> TlsConnector {
        TlsConnector { trusts_system: true, ..self }
    }

    /// Checks that the certificates and keys can be read here, and that their passwords are
    /// needed.
    ///
    /// # Errors
    /// If a store is unusable.
    pub async fn check_stores(&self) -> io::Result<()> {
        self.prepare().await?;
        let config = self.current_config().await?;
        let checked = spawn_blocking(move || stores::check_passwords(&config)).await?;
        checked.map_err(io::Error::other)
    }

    /// Until when the keystore and the truststore are valid, as far as the settings name them.
    ///
    /// # Errors
    /// The keystore cannot be read.
    pub async fn validities(&self) -> io::Result<Vec<Validity>> {
        let TlsConfig { keystore, truststore, .. } = self.current_config().await?;
        spawn_blocking(move || {
            let own = keystore.as_ref().map(stores::identity).transpose();
            let chain = own.map_err(io::Error::other)?.map(|(chain, _)| chain);
            Ok(Validity::of_stores(&chain.unwrap_or_default(), truststore.as_ref()))
        })
        .await?
    }

    /// Until when the certificate that a server shows to a new connection is valid. Returns `None`
    /// if the handshake fails.
    pub async fn server_validity(&self, address: &str) -> Option<Validity> {
        let config = self.prepare().await.ok()?;
        let (mut stream, validity) = handshake(&*self.under, address, config).await.ok()?;
        // Kafka logs a connection that ends without a closing message.
        drop(stream.shutdown().await);
        validity
    }

    async fn current_config(&self) -> io::Result<TlsConfig> {
        match &self.secrets {
            Some(access) => access.resolve(&self.config).await.map_err(io::Error::other),
            None => Ok(self.config.clone()),
        }
    }

    async fn prepare(&self) -> io::Result<Arc<ClientConfig>> {
        let config = self.current_config().await?;
        let trusts_system = self.trusts_system;
        let prepared = spawn_blocking(move || client_config(&config, trusts_system)).await?;
        prepared.map(Arc::new).map_err(io::Error::other)
    }
}

impl Connector for TlsConnector {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move { connect(&*self.under, address, self.prepare().await?).await })
    }
}

async fn connect(
    under: &dyn Connector,
    address: &str,
    config: Arc<ClientConfig>,
) -> io::Result<BoxedStream> {
    let (stream, _) = handshake(under, address, config).await?;
    Ok(stream)
}

/// Performs the TLS handshake. Returns the stream and the validity of the server's certificate.
async fn handshake(
    under: &dyn Connector,
    address: &str,
    config: Arc<ClientConfig>,
) -> io::Result<(BoxedStream, Option<Validity>)> {
    let host = address.parse::<HostPort>().map_err(io::Error::other)?.host;
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let stream = buffered(under.connect(address).await?);
    let stream = tokio_rustls::TlsConnector::from(config).connect(name, stream).await?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let validity = certificate.and_then(|der| Validity::parse("keystore", der));
    Ok((Box::new(TlsStream(stream)), validity))
}

/// Why the peer cannot be trusted, or does not trust us; `None` if the error means neither.
pub(crate) fn authentication_fault(error: &io::Error) -> Option<String> {
    let inner = error.get_ref()?;
    if inner.is::<StoreError>() || inner.is::<SecretError>() {
        return Some(inner.to_string());
    }
    inner.downcast_ref::<rustls::Error>().map(explain)
}

/// Whether an [`authentication_fault`] lies with the peer, and not with our own certificate.
pub(crate) fn is_peer_unverified(error: &io::Error) -> bool {
    // A server may mean our certificate with these too.
    let ambiguous = [
        AlertDescription::AccessDenied,
        AlertDescription::CertificateExpired,
        AlertDescription::CertificateRevoked,
        AlertDescription::UnsupportedCertificate,
        AlertDescription::HandshakeFailure,
    ];
    let fault = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    fault.is_some_and(|fault| {
        let rustls::Error::AlertReceived(alert) = fault else { return true };
        !REFUSED_CERTIFICATE.contains(alert) && !ambiguous.contains(alert)
    })
}

fn explain(error: &rustls::Error) -> String {
    if let rustls::Error::InvalidCertificate(fault) = error
        // A renewed issuer often keeps its name: then only the signature is wrong.
        && matches!(fault, CertificateError::UnknownIssuer | CertificateError::BadSignature)
    {
        "no trusted certificate has signed the peer's certificate: add the issuer's certificate \
         to the truststore"
            .to_owned()
    } else if let rustls::Error::AlertReceived(alert) = error
        && REFUSED_CERTIFICATE.contains(alert)
    {
        format!("the peer does not accept our certificate: check the keystore ({error})")
    } else if let rustls::Error::InvalidMessage(_) = error {
        "the peer does not use TLS: check the port and security.protocol".to_owned()
    } else {
        trust::reason(error)
    }
}

/// How servers say that they refuse a client's certificate.
const REFUSED_CERTIFICATE: [AlertDescription; 5] = [
    AlertDescription::CertificateRequired,
    AlertDescription::BadCertificate,
    AlertDescription::UnknownCA,
    AlertDescription::CertificateUnknown,
    AlertDescription::DecryptError,
];

/// Reads the stores. Blocks.
pub(crate) fn client_config(
    config: &TlsConfig,
    trusts_system: bool,
) -> Result<ClientConfig, StoreError> {
    let mut provider = provider(config);
    // Listeners lack it: it is slow, and anyone could choose it before a login.
    provider.kx_groups.push(&curves::P521Group);
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&versions(config))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(server_verifier(config, trusts_system)?));
    match &config.keystore {
        Some(keystore) => {
            let own = SingleCertAndKey::from(stores::certified_key(keystore)?);
            Ok(builder.with_client_cert_resolver(Arc::new(own)))
        }
        None => Ok(builder.with_no_client_auth()),
    }
}

fn server_verifier(config: &TlsConfig, trusts_system: bool) -> Result<Verifier, StoreError> {
    let mut trusted = config.truststore.as_ref().map_or(Ok(Vec::new()), stores::trusted)?;
    if trusts_system {
        trusted.extend(stores::trusted_by_system(trusted.is_empty())?);
    }
    Ok(Verifier { trust: Trust::new(trusted), check_hostname: config.check_hostname })
}

fn provider(config: &TlsConfig) -> CryptoProvider {
    let mut provider = curves::ring_provider();
    provider.signature_verification_algorithms = *curves::ALGORITHMS;
    if !config.cipher_suites.is_empty() {
        provider
            .cipher_suites
            .retain(|suite| config.cipher_suites.contains(&java_name(suite.suite())));
    }
    provider
}

fn versions(config: &TlsConfig) -> Vec<&'static SupportedProtocolVersion> {
    let versions = config.versions.iter().map(|version| match version {
        TlsVersion::V1_2 => &rustls::version::TLS12,
        TlsVersion::V1_3 => &rustls::version::TLS13,
    });
    versions.collect()
}

/// Java's name of a cipher suite.
fn java_name(suite: rustls::CipherSuite) -> String {
    format!("{suite:?}").replace("TLS13_", "TLS_")
}

#[cfg(test)]
pub(crate) mod tests;
