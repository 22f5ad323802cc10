//! Decides whether to trust a client's certificate. As in Java, one that is itself in the
//! truststore needs no issuer.

use std::sync::Arc;

use config::{ClientAuth, ListenerTls};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::provider;
use super::stores::{self, StoreError};

#[derive(Debug)]
struct ClientVerifier {
    trusted: Vec<CertificateDer<'static>>,
    /// Names all of them to clients, and verifies the signatures of handshakes.
    handshakes: Arc<dyn ClientCertVerifier>,
    /// Verifies chains; `None` if the truststore has only certificates of single clients.
    authorities: Option<Arc<dyn ClientCertVerifier>>,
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
    let verifier = |includes: fn(&[u8]) -> bool| {
        let mut issuers = RootCertStore::empty();
        issuers.add_parsable_certificates(trusted.iter().filter(|one| includes(one)).cloned());
        WebPkiClientVerifier::builder_with_provider(Arc::new(issuers), provider(&config.tls))
            .build()
    };
    let (handshakes, authorities) = (verifier(|_| true)?, verifier(is_authority).ok());
    let is_required = config.client_auth == ClientAuth::Required;
    Ok(Arc::new(ClientVerifier { trusted, handshakes, authorities, is_required }))
}

/// Whether the certificate may sign others. A trusted client could otherwise take any name.
fn is_authority(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, one)| one.is_ca() || one.version() == X509Version::V1)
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
        if self.trusted.contains(end_entity) {
            return Ok(ClientCertVerified::assertion());
        }
        let authorities = self.authorities.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        authorities.verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.handshakes.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.handshakes.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.handshakes.supported_verify_schemes()
    }
}
