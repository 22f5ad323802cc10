//! Checks the signature and claims of a JSON Web Token (RFC 7519), as in KIP-768.

use std::time::{Duration, UNIX_EPOCH};

use config::JwtConfig;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, Validation};
use serde_json::Value;

use super::jwks::KeySet;
use super::{LoginError, signatures};

/// Maximum length of a token's header in base64. It is parsed before anything is verified.
const HEADER_BYTES_MAX: usize = 16 * 1024;

/// Checks the tokens of one listener.
#[derive(Debug)]
pub(super) struct TokenValidator {
    config: JwtConfig,
    keys: KeySet,
}

impl TokenValidator {
    pub(super) fn new(config: JwtConfig) -> TokenValidator {
        signatures::install();
        TokenValidator { keys: KeySet::new(config.jwks.clone(), config.jwks_refresh), config }
    }

    /// The token's user, and how long the token remains valid.
    pub(super) async fn validate(&self, token: &str) -> Result<(String, Duration), LoginError> {
        let is_small = token.find('.').is_some_and(|length| length <= HEADER_BYTES_MAX);
        let header = is_small.then(|| jsonwebtoken::decode_header(token).ok()).flatten();
        let (algorithm, key_id) =
            header.map(|it| (it.alg, it.kid)).ok_or_else(|| invalid("it is not a signed JWT"))?;
        let keys = self.keys.find(algorithm, key_id.as_deref()).await?;
        let validation = self.validation(algorithm);
        // A token without a key id may be signed with any of the keys.
        let decoded = keys
            .iter()
            .map(|key| jsonwebtoken::decode::<Value>(token, key, &validation))
            .find(|it| !matches!(it, Err(error) if *error.kind() == ErrorKind::InvalidSignature))
            .ok_or_else(|| invalid("no key of the issuer has signed it"))?;
        let claims = decoded.map_err(|error| explain(&error))?.claims;
        let claim = &self.config.user_claim;
        let user = claims[claim].as_str().filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| invalid(format!("its claim '{claim}' names no user")))?;
        let lifetime = self.lifetime(&claims).ok_or_else(|| invalid("it has expired"))?;
        Ok((user.to_owned(), lifetime))
    }

    fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        validation.leeway = self.config.clock_skew.as_secs();
        validation.validate_nbf = true;
        validation.validate_aud = !self.config.audiences.is_empty();
        if validation.validate_aud {
            validation.set_audience(&self.config.audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if let Some(issuer) = &self.config.issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        validation
    }

    /// The time until the token expires or, after that, what is left of the allowed clock skew.
    fn lifetime(&self, claims: &Value) -> Option<Duration> {
        let expiry = Duration::try_from_secs_f64(claims["exp"].as_f64()?).ok()?;
        let now = UNIX_EPOCH.elapsed().ok()?;
        expiry.checked_sub(now).or_else(|| self.config.clock_skew.checked_sub(now - expiry))
    }
}

fn invalid(reason: impl Into<String>) -> LoginError {
    LoginError::Token(reason.into())
}

/// The library's own messages may quote the token.
#[expect(clippy::wildcard_enum_match_arm, reason = "the library's list of errors is open")]
fn explain(error: &Error) -> LoginError {
    match error.kind() {
        ErrorKind::ExpiredSignature => invalid("it has expired"),
        ErrorKind::ImmatureSignature => invalid("it is not valid yet"),
        ErrorKind::InvalidAudience => invalid("it is for another audience"),
        ErrorKind::InvalidIssuer => invalid("it is from another issuer"),
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            invalid(format!("its claim '{name}' is missing or malformed"))
        }
        _ => invalid("it is malformed"),
    }
}
