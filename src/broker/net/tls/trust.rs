//! Decides whether a truststore vouches for a certificate, for servers and clients alike. As in
//! Java, a certificate that is itself in the truststore needs no issuer, and only certificate
//! authorities can sign others.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::curves::ALGORITHMS;
use super::leaf::{Leaf, OverOriginal};

/// The object identifiers of signature algorithms whose hash is broken, with that hash's name.
const WEAK_SIGNATURES: [(&str, &str); 3] = [
    ("1.2.840.113549.1.1.4", "MD5"),
    ("1.2.840.113549.1.1.5", "SHA-1"),
    ("1.2.840.10045.4.1", "SHA-1"),
];

/// The certificates of a truststore.
#[derive(Debug)]
pub(super) struct Trust {
    trusted: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
}

impl Trust {
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>) -> Trust {
        let mut authorities = RootCertStore::empty();
        let signers = trusted.iter().filter(|der| parse(der).as_ref().is_some_and(is_authority));
        authorities.add_parsable_certificates(signers.cloned());
        Trust { trusted, authorities }
    }

    /// Checks a peer's certificate chain, but not its host name. Returns whether an issuer in the
    /// chain has name constraints.
    pub(super) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<bool, Error> {
        if let Some(advice) = parse(end_entity).as_ref().and_then(weak_key) {
            return Err(refusal(advice).into());
        }
        if self.trusted.contains(end_entity) {
            return Ok(false);
        }
        let leaf = &Leaf::new(end_entity);
        let adapted: Vec<_> =
            ALGORITHMS.all.iter().map(|&algorithm| OverOriginal { leaf, algorithm }).collect();
        let algorithms: Vec<_> = adapted
            .iter()
            .map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm)
            .collect();
        // webpki ignores the key usage of issuers, so it gets only those that may sign.
        let signers = issuers.iter().filter(|der| parse(der).as_ref().is_some_and(is_authority));
        let signers: Vec<_> = signers.cloned().collect();
        let roots = &self.authorities.roots;
        let verified = EndEntityCert::try_from(&leaf.der).and_then(|leaf| {
            let path =
                leaf.verify_for_usage(&algorithms, roots, &signers, now, usage, None, None)?;
            let is_constrained =
                path.intermediate_certificates().any(|issuer| has_name_constraints(&issuer.der()));
            Ok(is_constrained || path.anchor().name_constraints.is_some())
        });
        verified.map_err(|error| self.explain(&error, end_entity, issuers).into())
    }

    /// Converts webpki's error, and replaces it with advice where there is any.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the library's list of errors is open")]
    fn explain(
        &self,
        error: &webpki::Error,
        end_entity: &[u8],
        issuers: &[CertificateDer<'_>],
    ) -> CertificateError {
        let general = match *error {
            webpki::Error::CertExpired { time, not_after } => {
                return CertificateError::ExpiredContext { time, not_after };
            }
            webpki::Error::CertNotValidYet { time, not_before } => {
                return CertificateError::NotValidYetContext { time, not_before };
            }
            webpki::Error::RequiredEkuNotFoundContext(_) => {
                let advice = "the certificate's extended key usage does not allow this: a server \
                              needs serverAuth, and a client clientAuth";
                return refusal(advice.to_owned());
            }
            webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
            webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
            _ => refusal(format!("the certificate chain is not valid ({error})")),
        };
        self.advice(end_entity, issuers).map_or(general, refusal)
    }

    /// Explains how to fix a refused chain, for the faults that webpki's error does not name.
    fn advice(&self, end_entity: &[u8], issuers: &[CertificateDer<'_>]) -> Option<String> {
        let sent = issuers.iter().filter_map(|der| parse(der));
        // Leave out root certificates, because their own signatures are never checked.
        let chain: Vec<_> = parse(end_entity)
            .into_iter()
            .chain(sent)
            .filter(|certificate| !is_root(certificate))
            .collect();
        if let Some(advice) = chain.iter().find_map(weak_signature) {
            return Some(advice);
        }
        for signer in issuers.iter().chain(&self.trusted).filter_map(|der| parse(der)) {
            let subject = signer.subject().as_raw();
            if !chain.iter().any(|certificate| certificate.issuer().as_raw() == subject) {
                continue;
            }
            if let Some(advice) = weak_key(&signer) {
                return Some(advice);
            }
            if !is_authority(&signer) {
                let advice = "is not an authority: an issuer needs CA:TRUE and keyCertSign";
                return Some(about(&signer, advice));
            }
        }
        None
    }
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// Whether the certificate may sign others. Without this check, any trusted peer could issue
/// itself a certificate for another name.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    // Version 1 has no CA flag. Java lets all such certificates sign; OpenSSL allows only roots.
    if certificate.version() == X509Version::V1 {
        return is_root(certificate);
    }
    let Ok(usage) = certificate.key_usage() else { return false };
    certificate.is_ca() && usage.is_none_or(|usage| usage.value.key_cert_sign())
}

fn has_name_constraints(issuer: &[u8]) -> bool {
    parse(issuer).is_none_or(|certificate| !matches!(certificate.name_constraints(), Ok(None)))
}

fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == certificate.subject().as_raw()
}

/// Returns advice if the certificate has an RSA key that is too short.
pub(super) fn weak_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let PublicKey::RSA(key) = certificate.public_key().parsed().ok()? else { return None };
    let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
    let advice = "which is too weak: issue it again with a key of at least 2048 bits";
    (bits < 2048).then(|| about(certificate, &format!("has an RSA key of {bits} bits, {advice}")))
}

fn weak_signature(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = certificate.signature_algorithm.algorithm.to_id_string();
    let (_, hash) = WEAK_SIGNATURES.into_iter().find(|(id, _)| *id == algorithm)?;
    let advice = format!("is signed with {hash}, which can be forged: sign it again with SHA-256");
    Some(about(certificate, &advice))
}

/// Checks a certificate of our own chain. Returns a reason for which peers may refuse it even if
/// they trust its issuer.
pub(super) fn flaw(der: &[u8]) -> Option<String> {
    let certificate = parse(der)?;
    let dates = certificate.validity();
    if !dates.is_valid() {
        let from = dates.not_before;
        let to = dates.not_after;
        return Some(about(&certificate, &format!("is valid only from {from} to {to}: renew it")));
    }
    let signature_advice = if is_root(&certificate) { None } else { weak_signature(&certificate) };
    weak_key(&certificate).or(signature_advice)
}

/// Prefixes `text` with the certificate's subject. The subject is untrusted input, so it is
/// truncated and escaped.
fn about(certificate: &X509Certificate<'_>, text: &str) -> String {
    let subject: String = certificate.subject().to_string().chars().take(100).collect();
    format!("the certificate {subject:?} {text}")
}

fn refusal(reason: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(reason))))
}

/// The text of an error. rustls would show this file's refusals in their debug format.
pub(super) fn reason(error: &Error) -> String {
    if let Error::InvalidCertificate(CertificateError::Other(refusal)) = error {
        return refusal.to_string();
    }
    if let Error::InvalidCertificate(fault) = error
        && let CertificateError::NotValidForNameContext { expected, presented } = fault
        && presented.is_empty()
    {
        return format!(
            "the certificate is not valid for name {:?}: it lists no hosts, and its CN does not \
             count as this one. Issue it again with the host as a subjectAltName",
            expected.to_str()
        );
    }
    error.to_string()
}
