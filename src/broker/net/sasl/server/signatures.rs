//! The public keys of a token issuer, and the signature algorithms of RFC 7518 that they verify.
//! There are no symmetric ones, with which everyone who can read the keys could sign.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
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

/// A shorter modulus verifies nothing.
const RSA_BYTES_MIN: usize = 2048 / 8;

/// Why a JSON Web Key cannot verify tokens.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnusableKey {
    #[error("its 'kty' and 'crv' are not RSA, P-256, P-384, P-521 or Ed25519")]
    Type,
    #[error("its '{0}' is missing, or is not base64")]
    Number(&'static str),
    #[error("it has fewer than 2048 bits")]
    Weak,
    #[error("its 'use' is not 'sig'")]
    Use,
    #[error("its 'alg' is not a signature algorithm for its type")]
    Algorithm,
}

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
    /// One for each algorithm that a JSON Web Key allows.
    pub(super) fn from_jwk(jwk: &Value) -> Result<Vec<PublicKey>, UnusableKey> {
        let allows = |field: &str, value: &str| jwk[field].is_null() || jwk[field] == value;
        if !allows("use", "sig") {
            return Err(UnusableKey::Use);
        }

        let number = |name, width| number(jwk, name, width).ok_or(UnusableKey::Number(name));
        let point = |width| -> Result<Vec<u8>, UnusableKey> {
            Ok([vec![4], number("x", width)?, number("y", width)?].concat())
        };
        let [kind, curve] = ["kty", "crv"].map(|name| jwk[name].as_str().unwrap_or_default());
        let mut uses = match (kind, curve) {
            ("RSA", _) => {
                let key = RsaPublicKeyComponents { n: number("n", 0)?, e: number("e", 0)? };
                if key.n.len() < RSA_BYTES_MIN {
                    return Err(UnusableKey::Weak);
                }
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
            _ => return Err(UnusableKey::Type),
        };
        uses.retain(|(algorithm, _)| allows("alg", algorithm));
        if uses.is_empty() {
            return Err(UnusableKey::Algorithm);
        }

        let id = jwk["kid"].as_str().map(str::to_owned);
        let keys = uses.into_iter().map(|(algorithm, material)| PublicKey {
            id: id.clone(),
            algorithm,
            material,
        });
        Ok(keys.collect())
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

/// A number of a key, with at least `width` bytes. Kafka's library takes both alphabets of base64,
/// and skips other characters. Some issuers write a sign byte, and others leave out leading zeros.
fn number(jwk: &Value, name: &str, width: usize) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);

    let mut text = jwk[name].as_str()?.split('=').next()?.replace('-', "+").replace('_', "/");
    text.retain(|letter| letter.is_ascii_alphanumeric() || "+/".contains(letter));
    let bytes = GeneralPurpose::new(&STANDARD, LENIENT).decode(text).ok()?;
    let digits: Vec<_> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
    Some([vec![0; width.saturating_sub(digits.len())], digits].concat())
}

/// Decodes a part of a token. As in Java, it may be padded.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_STANDARD;
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_may_have_either_alphabet_and_line_breaks() {
        for text in ["-_8", "+/8=", "+/\r\n8=\n", "APv/"] {
            assert_eq!(number(&json!({"n": text}), "n", 0), Some(vec![0xfb, 0xff]), "{text}");
        }
    }

    #[test]
    fn unusable_key_has_a_reason() {
        let modulus = BASE64_STANDARD.encode([0xff; 256]);
        let key_with = |name: &str, value: &str| {
            let mut jwk = json!({"kty": "RSA", "n": modulus, "e": "AQAB"});
            jwk[name] = value.into();
            PublicKey::from_jwk(&jwk).map(|keys| keys.len())
        };

        assert_eq!(key_with("alg", "RS256"), Ok(1));
        assert_eq!(key_with("alg", "ES256"), Err(UnusableKey::Algorithm));
        assert_eq!(key_with("use", "enc"), Err(UnusableKey::Use));
        assert_eq!(key_with("kty", "oct"), Err(UnusableKey::Type));
        assert_eq!(key_with("n", "AQAB"), Err(UnusableKey::Weak));
        assert_eq!(key_with("e", "A"), Err(UnusableKey::Number("e")));
    }
}
