//! Decides whether a truststore vouches for a certificate, for servers and clients alike. As in
//! Java, one that is itself in the truststore needs no issuer, and only authorities can sign.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::curves::ALGORITHMS;
use super::leaf::{Leaf, OverOriginal};

/// Signature algorithms whose hash is broken.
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
        let signers = trusted.iter().filter(|der| parse(der).is_some_and(|it| is_authority(&it)));
        authorities.add_parsable_certificates(signers.cloned());
        Trust { trusted, authorities }
    }

    /// Checks a peer's chain, but not its host name. Returns whether it has name constraints.
    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<bool, Error> {
        if let Some(advice) = parse(own).as_ref().and_then(weak_key) {
            return Err(refusal(advice).into());
        }
        if self.trusted.contains(own) {
            return Ok(false);
        }
        let leaf = &Leaf::new(own);
        let adapted = Vec::from_iter(
            ALGORITHMS.all.iter().map(|&algorithm| OverOriginal { leaf, algorithm }),
        );
        let algorithms =
            Vec::from_iter(adapted.iter().map(|it| it as &dyn SignatureVerificationAlgorithm));
        // webpki ignores the key usage of issuers.
        let signers = issuers.iter().filter(|der| parse(der).is_some_and(|it| is_authority(&it)));
        let signers = Vec::from_iter(signers.cloned());
        let roots = &self.authorities.roots;
        let verified = EndEntityCert::try_from(&leaf.der).and_then(|leaf| {
            let path =
                leaf.verify_for_usage(&algorithms, roots, &signers, now, usage, None, None)?;
            let is_constrained = path.intermediate_certificates().any(|it| constrains(&it.der()));
            Ok(is_constrained || path.anchor().name_constraints.is_some())
        });
        verified.map_err(|error| self.explain(&error, own, issuers).into())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the library's list of errors is open")]
    fn explain(
        &self,
        error: &webpki::Error,
        own: &[u8],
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
        self.advice(own, issuers).map_or(general, refusal)
    }

    /// What to change about a refused chain, where webpki's error would not say.
    fn advice(&self, own: &[u8], issuers: &[CertificateDer<'_>]) -> Option<String> {
        let sent = issuers.iter().filter_map(|der| parse(der));
        // Nothing depends on the signature of a root.
        let chain = Vec::from_iter(parse(own).into_iter().chain(sent).filter(|it| !is_root(it)));
        let mut signers = issuers.iter().chain(&self.trusted).filter_map(|der| parse(der));
        chain.iter().find_map(weak_signature).or_else(|| {
            signers.find_map(|signer| {
                chain.iter().find(|it| it.issuer().as_raw() == signer.subject().as_raw())?;
                let advice = "is not an authority: an issuer needs CA:TRUE and keyCertSign";
                weak_key(&signer)
                    .or_else(|| (!is_authority(&signer)).then(|| about(&signer, advice)))
            })
        })
    }
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// Whether the certificate may sign others. A trusted peer could otherwise take any name.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    // This version cannot say. Java lets all of them sign, and OpenSSL only roots.
    if certificate.version() == X509Version::V1 {
        return is_root(certificate);
    }
    let usage = certificate.key_usage();
    certificate.is_ca() && usage.is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign()))
}

fn constrains(issuer: &[u8]) -> bool {
    parse(issuer).is_none_or(|it| !matches!(it.name_constraints(), Ok(None)))
}

fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == certificate.subject().as_raw()
}

/// What to do about the certificate's key, if that is too short.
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

/// Why peers may refuse this certificate of our own chain, whoever has signed it.
pub(super) fn flaw(der: &[u8]) -> Option<String> {
    let certificate = parse(der)?;
    let dates = certificate.validity();
    if !dates.is_valid() {
        let (from, to) = (dates.not_before, dates.not_after);
        return Some(about(&certificate, &format!("is valid only from {from} to {to}: renew it")));
    }
    weak_key(&certificate).or(weak_signature(&certificate).filter(|_| !is_root(&certificate)))
}

/// A stranger chooses the subject, so it is shortened and escaped.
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
