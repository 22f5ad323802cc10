//! Decides whether to trust a server's certificate, as Java does, so that a truststore that works
//! for Kafka's clients works here.
//!
//! A certificate that lists no host names may name the host as its subject. This file verifies no
//! signatures itself.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::curves::ALGORITHMS;
use super::leaf::Leaf;
use super::trust::Trust;

/// Checks the certificates of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    pub(super) check_hostname: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_constrained =
            self.trust.verify(end_entity, intermediates, now, webpki::KeyUsage::server_auth())?;
        if self.check_hostname {
            let leaf = Leaf::new(end_entity);
            let certificate = ParsedCertificate::try_from(&leaf.der)?;
            verify_server_name(&certificate, server_name).or_else(|error| {
                // webpki applies name constraints only to the listed names.
                let is_named = !is_constrained && is_subject(end_entity, server_name);
                if is_named { Ok(()) } else { Err(error) }
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &Leaf::new(certificate).der, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &Leaf::new(certificate).der, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// True if the certificate lists no host names, and its subject is this host. Keytool makes such
/// certificates unless configured otherwise.
fn is_subject(certificate: &CertificateDer<'_>, server_name: &ServerName<'_>) -> bool {
    let (ServerName::DnsName(host), Ok((_, certificate))) =
        (server_name, X509Certificate::from_der(certificate))
    else {
        return false;
    };
    let lists_hosts = match certificate.subject_alternative_name() {
        Ok(Some(names)) => {
            names.value.general_names.iter().any(|name| matches!(name, GeneralName::DNSName(_)))
        }
        Ok(None) => false,
        Err(_) => true,
    };
    let mut names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    !lists_hosts && names.any(|name| covers(name, host.as_ref()))
}

/// True if the name is the host's, or `*.` and the host's domain.
fn covers(name: &str, host: &str) -> bool {
    let domain = host.split_once('.').map(|(_, domain)| domain);
    match name.strip_prefix("*.") {
        Some(wanted) => domain.is_some_and(|domain| domain.eq_ignore_ascii_case(wanted)),
        None => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_one_label() {
        for (name, host, expected) in [
            ("Kafka.example.com", "kafka.example.com", true),
            ("*.example.com", "kafka.example.com", true),
            ("*.example.com", "a.kafka.example.com", false),
            ("*.example.com", "example.com", false),
            ("kafka", "kafka.example.com", false),
        ] {
            assert_eq!(covers(name, host), expected, "{name} {host}");
        }
    }
}
