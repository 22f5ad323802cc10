//! The public keys of a token issuer, and the signature algorithms of RFC 7518 that they verify.
//! There are no symmetric ones, with which everyone who can read the keys could sign.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

static RSA: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];

/// A key, with one algorithm that it may be used with.
#[derive(Debug, Clone)]
pub(super) struct PublicKey {
    pub(super) id: Option<String>,
    pub(super) algorithm: &'static str,
    material: Material,
}

#[derive(Debug, Clone)]
enum Material {
    Rsa(&'static RsaParameters, RsaPublicKeyComponents<Vec<u8>>),
    Curve(&'static dyn VerificationAlgorithm, Vec<u8>),
    P521(Vec<u8>),
}

impl PublicKey {
    /// One for each algorithm that a JSON Web Key allows; `None` if its type is unknown.
    pub(super) fn from_jwk(jwk: &Value) -> Option<Vec<PublicKey>> {
        // Some issuers write a sign byte, and others leave out leading zeros.
        let number = |name: &str, width: usize| {
            let bytes = decode(jwk[name].as_str()?)?;
            let digits: Vec<_> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
            Some([vec![0; width.saturating_sub(digits.len())], digits].concat())
        };
        let point = |width| Some([vec![4], number("x", width)?, number("y", width)?].concat());
        let mut uses = match (jwk["kty"].as_str()?, jwk["crv"].as_str().unwrap_or_default()) {
            ("RSA", _) => {
                let key = RsaPublicKeyComponents { n: number("n", 0)?, e: number("e", 0)? };
                RSA.map(|(name, padding)| (name, Material::Rsa(padding, key.clone()))).to_vec()
            }
            ("EC", "P-256") => {
                vec![("ES256", Material::Curve(&signature::ECDSA_P256_SHA256_FIXED, point(32)?))]
            }
            ("EC", "P-384") => {
                vec![("ES384", Material::Curve(&signature::ECDSA_P384_SHA384_FIXED, point(48)?))]
            }
            ("EC", "P-521") => vec![("ES512", Material::P521(point(66)?))],
            ("OKP", "Ed25519") => {
                vec![("EdDSA", Material::Curve(&signature::ED25519, number("x", 32)?))]
            }
            _ => return None,
        };
        let allows = |field: &str, value: &str| jwk[field].is_null() || jwk[field] == value;
        uses.retain(|(algorithm, _)| allows("use", "sig") && allows("alg", algorithm));
        let id = jwk["kid"].as_str().map(str::to_owned);
        let keys = uses.into_iter().map(|(algorithm, material)| PublicKey {
            id: id.clone(),
            algorithm,
            material,
        });
        Some(keys.collect())
    }

    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            Material::Rsa(padding, key) => key.verify(padding, message, signature).is_ok(),
            Material::Curve(algorithm, point) => {
                UnparsedPublicKey::new(*algorithm, point).verify(message, signature).is_ok()
            }
            Material::P521(point) => p521::ecdsa::VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| {
                    key.verify(message, &p521::ecdsa::Signature::from_slice(signature)?)
                })
                .is_ok(),
        }
    }
}

/// Decodes a part of a token or a key. As in Java, it may be padded.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
