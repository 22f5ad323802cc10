//! Decides whether to trust a client's certificate.

use std::sync::Arc;

use config::{ClientAuth, ListenerTls};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::leaf::Leaf;
use super::provider;
use super::stores::{self, StoreError};
use super::trust::Trust;

#[derive(Debug)]
struct ClientVerifier {
    trust: Trust,
    /// Names the trusted certificates to clients, and verifies the signatures of handshakes.
    handshakes: Arc<dyn ClientCertVerifier>,
    is_required: bool,
}

/// Reads the truststore if the listener requests certificates. Blocks.
pub(super) fn client_verifier(
    config: &ListenerTls,
) -> Result<Arc<dyn ClientCertVerifier>, StoreError> {
    if config.client_auth == ClientAuth::None {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let trusted = config.tls.truststore.as_ref().map_or(Ok(Vec::new()), stores::trusted)?;
    let mut issuers = RootCertStore::empty();
    issuers.add_parsable_certificates(trusted.iter().cloned());
    let handshakes =
        WebPkiClientVerifier::builder_with_provider(issuers.into(), provider(&config.tls).into())
            .build()?;
    let is_required = config.client_auth == ClientAuth::Required;
    Ok(Arc::new(ClientVerifier { trust: Trust::new(trusted), handshakes, is_required }))
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.handshakes.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, now, webpki::KeyUsage::client_auth())?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.handshakes.verify_tls12_signature(message, &Leaf::new(certificate).der, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.handshakes.verify_tls13_signature(message, &Leaf::new(certificate).der, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.handshakes.supported_verify_schemes()
    }
}
