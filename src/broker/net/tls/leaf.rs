//! Lets webpki check two kinds of leaf certificates that Java accepts but browsers do not: X.509
//! version 1 certificates, and certificates with CA:TRUE.
//!
//! webpki gets a copy of the certificate that is rewritten to version 3 and has no basic
//! constraints. It checks the copy's chain, dates, names and purposes as usual. The issuer's
//! signature is verified over the original bytes, from which the copy is derived. Without basic
//! constraints, a copy can never be accepted as an issuer.

use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode, Encode, Tagged};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The version field of an X.509 version 3 certificate, in DER.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

/// The object identifier of the basic constraints extension, 2.5.29.19, in DER.
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 85, 29, 19];

/// A peer's own certificate.
#[derive(Debug)]
pub(super) struct Leaf<'a> {
    /// The certificate in a form that webpki accepts.
    pub(super) der: CertificateDer<'a>,
    /// Present if `der` is a rewritten copy.
    signed: Option<SignedParts>,
}

/// The part of a certificate that its issuer signs (`tbsCertificate`), in both forms.
#[derive(Debug)]
struct SignedParts {
    copied: Vec<u8>,
    original: Vec<u8>,
}

impl<'a> Leaf<'a> {
    /// Rewrites a certificate that has version 1 or CA:TRUE. Any other certificate, including a
    /// malformed one, stays unchanged.
    pub(super) fn new(der: &'a [u8]) -> Leaf<'a> {
        Leaf::rewrite(der).unwrap_or(Leaf { der: der.into(), signed: None })
    }

    fn rewrite(der: &[u8]) -> Option<Leaf<'a>> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let original: &[u8] = parsed.tbs_certificate.as_ref();
        let extensions;
        let mut fields = Vec::<AnyRef<'_>>::from_der(original).ok()?;
        if parsed.version() == X509Version::V1 && parsed.extensions().is_empty() {
            fields.insert(0, AnyRef::from_der(VERSION_3).ok()?);
        } else if parsed.is_ca() {
            let extensions_field = fields.pop()?;
            let mut kept = Vec::<AnyRef<'_>>::from_der(extensions_field.value()).ok()?;
            kept.retain(|extension| !extension.value().starts_with(BASIC_CONSTRAINTS));
            extensions = kept.to_der().ok()?;
            fields.push(AnyRef::new(extensions_field.tag(), &extensions).ok()?);
        } else {
            return None;
        }
        let copied = fields.to_der().ok()?;
        let mut parts = Vec::<AnyRef<'_>>::from_der(der).ok()?;
        *parts.first_mut()? = AnyRef::from_der(&copied).ok()?;
        let der = parts.to_der().ok()?.into();
        Some(Leaf { der, signed: Some(SignedParts { copied, original: original.to_vec() }) })
    }
}

/// Wraps an algorithm, so that a signature on the leaf's copy is verified over the original.
#[derive(Debug)]
pub(super) struct OverOriginal<'a> {
    pub(super) leaf: &'a Leaf<'a>,
    pub(super) algorithm: &'static dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = match &self.leaf.signed {
            Some(SignedParts { copied, original }) if copied == message => original,
            _ => message,
        };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
