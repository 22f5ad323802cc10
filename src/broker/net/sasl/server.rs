//! The server side of the SASL mechanisms: takes a client's messages and says who it is. It knows
//! no Kafka request, compares secrets in constant time, and puts none into an error.

mod jwks;
mod jwt;
mod scram;
mod signatures;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::{LoginCheck, ScramCredential, ScramMechanism, Secret};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use jwt::TokenValidator;
use scram::Challenge;

/// The response to an OAUTHBEARER client whose token is refused (RFC 7628, section 3.2.2).
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Why a login fails. The text is for the server's log, not for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// A message does not have the mechanism's syntax.
    #[error("the client's message is not valid")]
    Malformed,
    /// The user is unknown, or has another password.
    #[error("unknown user or wrong password")]
    Credentials,
    /// The authorization id is not the user's own name.
    #[error("the client asks to act as another user")]
    Impersonation,
    /// A SCRAM login with a delegation token (KIP-48).
    #[error("delegation tokens are not supported")]
    DelegationToken,
    /// A token's signature or claims are not accepted.
    #[error("the token is not valid: {0}")]
    Token(String),
    /// The token may be valid, so the client should try again.
    #[error("the keys at 'sasl.oauthbearer.jwks.endpoint.url' cannot be loaded: {0}")]
    KeysUnavailable(String),
}

/// The state of one login. Clone a new one for each login: the clones share what is cached.
#[derive(Debug, Clone)]
pub struct SaslServer(State);

#[derive(Debug, Clone)]
enum State {
    Plain(Arc<BTreeMap<String, Secret>>),
    ScramFirst(ScramMechanism),
    ScramFinal(Box<Challenge>),
    Token(Arc<TokenValidator>),
    /// The client has to acknowledge that its token is refused.
    TokenRefused(LoginError),
}

/// How a login continues after a message.
#[derive(Debug)]
pub enum LoginProgress {
    /// The client has to send another message.
    Next(SaslServer),
    /// The client has proved who it is.
    Complete {
        /// Never empty.
        user: String,
        /// How long its credential remains valid, if that expires.
        lifetime: Option<Duration>,
    },
}

impl SaslServer {
    /// A login before its first message.
    pub fn new(check: LoginCheck) -> SaslServer {
        SaslServer(match check {
            LoginCheck::Plain(users) => State::Plain(Arc::new(users)),
            LoginCheck::Scram(mechanism) => State::ScramFirst(mechanism),
            LoginCheck::OAuthBearer(config) => {
                State::Token(Arc::new(TokenValidator::new(*config)))
            }
        })
    }

    /// Returns the reply to a client's message. `credential_of` looks up a SCRAM user.
    ///
    /// # Errors
    /// The login has failed.
    pub async fn step(
        self,
        message: &[u8],
        credential_of: impl FnOnce(&str, ScramMechanism) -> ScramCredential,
    ) -> Result<(String, LoginProgress), LoginError> {
        let message = std::str::from_utf8(message).map_err(|_| LoginError::Malformed)?;
        let next = |state| LoginProgress::Next(SaslServer(state));
        let complete = |user| LoginProgress::Complete { user, lifetime: None };
        Ok(match self.0 {
            State::Plain(users) => (String::new(), complete(check_password(&users, message)?)),
            State::ScramFirst(mechanism) => {
                let challenge = Challenge::new(mechanism, message, credential_of)?;
                (challenge.message(), next(State::ScramFinal(Box::new(challenge))))
            }
            State::ScramFinal(challenge) => (challenge.verify(message)?, complete(challenge.user)),
            State::Token(validator) => match check_token(&validator, message).await {
                Err(error @ LoginError::Token(_)) => {
                    (INVALID_TOKEN.to_owned(), next(State::TokenRefused(error)))
                }
                checked => (String::new(), checked?),
            },
            State::TokenRefused(error) => return Err(error),
        })
    }
}

/// PLAIN (RFC 4616). Returns the user.
fn check_password(users: &BTreeMap<String, Secret>, message: &str) -> Result<String, LoginError> {
    let [acting_as, user, password] = message.splitn(4, '\0').collect::<Vec<_>>()[..] else {
        return Err(LoginError::Malformed);
    };
    // Hashes have one length, so the comparison reveals nothing about the password's.
    let hash = |text: &str| digest(&SHA256, text.as_bytes());
    let expected = hash(users.get(user).map_or("", Secret::reveal));
    let is_equal = bool::from(hash(password).as_ref().ct_eq(expected.as_ref()));
    if !is_equal || user.is_empty() || password.is_empty() {
        return Err(LoginError::Credentials);
    }
    check_acting_as(acting_as, user).map(|()| user.to_owned())
}

/// OAUTHBEARER (RFC 7628), which requires that unknown extensions are ignored.
async fn check_token(
    validator: &TokenValidator,
    message: &str,
) -> Result<LoginProgress, LoginError> {
    let (acting_as, pairs) = split_header(message)?;
    let auth = pairs.split('\u{1}').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
    let bearer = auth.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (_, token) = bearer.ok_or(LoginError::Malformed)?;
    let (user, lifetime) = validator.validate(token.trim()).await?;
    check_acting_as(&acting_as, &user)?;
    Ok(LoginProgress::Complete { user, lifetime: Some(lifetime) })
}

fn check_acting_as(acting_as: &str, user: &str) -> Result<(), LoginError> {
    if acting_as.is_empty() || acting_as == user { Ok(()) } else { Err(LoginError::Impersonation) }
}

/// Returns the authorization id of a GS2 header without channel binding (RFC 5801), and the rest.
fn split_header(message: &str) -> Result<(String, &str), LoginError> {
    let ["n" | "y", id, rest] = message.splitn(3, ',').collect::<Vec<_>>()[..] else {
        return Err(LoginError::Malformed);
    };
    let name =
        if id.is_empty() { id } else { id.strip_prefix("a=").ok_or(LoginError::Malformed)? };
    Ok((unescaped(name), rest))
}

fn unescaped(name: &str) -> String {
    name.replace("=2C", ",").replace("=3D", "=")
}

#[cfg(test)]
mod tests;
