//! Checks the signature and claims of a JSON Web Token (RFC 7519), as in KIP-768.

use std::time::{Duration, UNIX_EPOCH};

use config::JwtConfig;
use serde_json::Value;

use super::jwks::KeySet;
use super::{LoginError, signatures};

/// Maximum length of a token's header in base64. It is parsed before anything is verified.
const HEADER_BYTES_MAX: usize = 16 * 1024;

/// Checks the tokens of one listener.
#[derive(Debug)]
pub(super) struct TokenValidator {
    config: JwtConfig,
    /// `None` if tokens are unsigned.
    keys: Option<KeySet>,
}

impl TokenValidator {
    pub(super) fn new(config: JwtConfig) -> TokenValidator {
        let keys = config.jwks.clone().map(|location| KeySet::new(location, config.jwks_refresh));
        TokenValidator { keys, config }
    }

    /// The token's user, and how long the token remains valid.
    pub(super) async fn validate(&self, token: &str) -> Result<(String, Duration), LoginError> {
        let [header, claims, signature] = token.splitn(4, '.').collect::<Vec<_>>()[..] else {
            return Err(invalid("it is not a JWT"));
        };
        let signed = &token[..header.len() + 1 + claims.len()];
        let header = Some(header).filter(|text| text.len() <= HEADER_BYTES_MAX).and_then(json);
        let header = header.ok_or_else(|| invalid("it is not a JWT"))?;
        self.check_signature(&header, signed, signature).await?;
        let claims = json(claims).ok_or_else(|| invalid("it is malformed"))?;
        check_claim(&claims, "aud", &self.config.audiences, "it is for another audience")?;
        check_claim(&claims, "iss", self.config.issuer.as_slice(), "it is from another issuer")?;
        let claim = &self.config.user_claim;
        let user = claims[claim].as_str().filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| invalid(format!("its claim '{claim}' names no user")))?;
        Ok((user.to_owned(), self.lifetime(&claims)?))
    }

    async fn check_signature(
        &self,
        header: &Value,
        signed: &str,
        signature: &str,
    ) -> Result<(), LoginError> {
        if !header["crit"].is_null() {
            return Err(invalid("its header has critical extensions"));
        }
        let Some(keys) = &self.keys else {
            let is_unsigned = header["alg"] == "none" && signature.is_empty();
            return is_unsigned
                .then_some(())
                .ok_or_else(|| invalid("no keys are set to check it"));
        };
        let algorithm = header["alg"].as_str().filter(|name| *name != "none");
        let (algorithm, signature) = algorithm
            .zip(signatures::decode(signature))
            .ok_or_else(|| invalid("it is not a signed JWT"))?;
        // A token without a key id may be signed with any of the keys.
        let keys = keys.find(algorithm, header["kid"].as_str()).await?;
        if keys.iter().any(|key| key.has_signed(signed.as_bytes(), &signature)) {
            Ok(())
        } else {
            Err(invalid("no key of the issuer has signed it"))
        }
    }

    /// The time until the token expires or, after that, what is left of the allowed clock skew.
    fn lifetime(&self, claims: &Value) -> Result<Duration, LoginError> {
        let time = |name: &str| {
            let time = claims[name]
                .as_f64()
                .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            time.ok_or_else(|| malformed(name))
        };
        let now = UNIX_EPOCH.elapsed().map_err(|_| invalid("this node's clock is wrong"))?;
        let expiry = time("exp")?;
        let skew = self.config.clock_skew;
        if !claims["nbf"].is_null() && time("nbf")?.saturating_sub(now) > skew {
            return Err(invalid("it is not valid yet"));
        }
        let left = expiry.checked_sub(now).or_else(|| skew.checked_sub(now - expiry));
        left.ok_or_else(|| invalid("it has expired"))
    }
}

/// Checks that a claim is or lists one of the expected values, if there are any.
fn check_claim(
    claims: &Value,
    name: &str,
    expected: &[String],
    otherwise: &str,
) -> Result<(), LoginError> {
    let claim = &claims[name];
    let given = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    if expected.is_empty()
        || given.iter().any(|value| expected.iter().any(|wanted| value == wanted))
    {
        return Ok(());
    }
    Err(if claim.is_null() { malformed(name) } else { invalid(otherwise) })
}

fn json(part: &str) -> Option<Value> {
    serde_json::from_slice(&signatures::decode(part)?).ok()
}

fn invalid(reason: impl Into<String>) -> LoginError {
    LoginError::Token(reason.into())
}

fn malformed(claim: &str) -> LoginError {
    invalid(format!("its claim '{claim}' is missing or malformed"))
}
